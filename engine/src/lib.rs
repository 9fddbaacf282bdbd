//! A replicated storage engine: many Raft groups over io_uring, one executor per core, nothing shared.
//!
//! An [`Engine`] is one node of a cluster. It runs its shards on threads of its own and needs no runtime of
//! the caller's. Each group replicates one machine: Redis's keys, a [`Map`], a [`Machine`] or a [`StateMachine`].
//! A [`Group`] is the handle to one, usable from any
//! thread and any executor, on every node:
//!
//! ```no_run
//! use ringraft::Engine;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let engine = Engine::builder(1, "./data")
//!     .peer(1, "127.0.0.1:7101".parse()?)
//!     .peer(2, "127.0.0.1:7201".parse()?)
//!     .peer(3, "127.0.0.1:7301".parse()?)
//!     .client("127.0.0.1:6101".parse()?)
//!     .start_kv()?;
//! # drop(engine);
//! # Ok(()) }
//! ```
//!
//! A program that needs no Redis can depend on `ringraft-embed` instead, which has the same paths and builds far less.

#[cfg(feature = "cli")]
#[doc(inline)]
pub use cli;
#[doc(inline)]
pub use embed::*;

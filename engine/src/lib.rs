#![doc = include_str!("overview.md")]
//! This package can also serve Redis's commands:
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

//! A replicated storage engine: many Raft groups over io_uring, one executor per core, nothing shared.
//!
//! An [`Engine`] is one node of a cluster. It runs its shards on threads of its own and needs no runtime of
//! the caller's. Each group replicates one [`StateMachine`]; a [`Group`] is the handle to one, usable from any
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

mod access;
mod address;
mod addresses;
mod admin;
#[doc(hidden)]
pub mod app;
mod budget;
mod builder;
mod calls;
#[cfg(feature = "cli")]
pub mod cli;
pub mod compat;
mod completion;
mod directory;
mod engine;
mod error;
mod fatal;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod group;
mod health;
mod http;
pub mod kv;
mod level;
mod local;
pub mod map;
mod members;
mod membership;
mod metrics;
pub mod node;
mod options;
pub mod ordered;
mod placement;
mod ready;
mod recovering;
pub mod resp;
mod setup;
mod shard;
#[cfg(feature = "simulation")]
pub mod simulation;
mod skip;
mod snapshot_life;
mod status;
mod tls;
mod wire;

pub use address::{Address, Peer};
pub use builder::Builder;
pub use compat as state_machine;
pub use compat::{
    Applied, CheckEntry, Decided, Frozen, IsDeleted, KeyCount, NotYet, Progress, RestoreError, SaveSink,
    Saved, Simple, SimpleMachine, StateMachine,
};
pub use directory::missing::MissingNode;
pub use directory::transfers::{Direction, TransferStatus};
pub use engine::Engine;
pub use error::{
    AddMemberError, MembersError, ProposeError, QueryError, RemoveMemberError, SkipError, StartError,
    TransferError, UpgradeError,
};
pub use fatal::{Fatal, FatalHook};
pub use group::{COMMAND_BYTES_MAX, Group};
pub use level::Level;
pub use local::LocalCluster;
pub use map::{Batch, Map, MapError};
pub use members::{Member, MemberState};
pub use options::{Kind, Mib, Options, SETTINGS, Setting};
pub use ordered::{Entry, Handle, Items, Machine, Ordered, Prefix, Tx, View};
pub use raft::{
    Config, EntryId, FollowerState, FollowerStatus, GroupId, Index, NodeId, Role, Standing, Term,
};
pub use ready::{ReadyError, Waiting};
pub use resp::Redirect;
pub use status::{EngineStatus, GroupStatus};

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
pub mod cli;

// The modules among these are lists too, in `ringraft-embed` and `ringraft-client`.
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use embed::fuzzing;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub use embed::simulation;
#[doc(inline)]
pub use embed::{
    AddMemberError, Address, Applied, BackupError, Batch, Builder, COMMAND_BYTES_MAX, CheckEntry, Client,
    Config, ConnectError, Connector, Cursor, Database, Decided, Direction, Engine, EngineStatus, Entry,
    EntryId, Event, Events, Fatal, FatalHook, FollowerState, FollowerStatus, FormatError, Frozen, Group,
    GroupId, GroupStatus, Handle, Index, IsDeleted, Items, Key, KeyCount, KeyPrefix, KeyRange, Kind, Lease,
    Level, LocalCluster, Lock, Machine, Map, MapError, Member, MemberState, MembersError, Metric,
    MetricValue, Mib, MissingNode, NodeId, NotYet, Older, OpenError, Options, Ordered, Peer, Prefix,
    Progress, ProposeError, QueryError, Read, Reader, ReadyError, Redirect, RegroupError, RemoveMemberError,
    ReplayError, RestoreError, Role, Rows, SETTINGS, SaveSink, Saved, Secret, Setting, Simple, SimpleMachine,
    SkipError, Snapshot, Standing, StartError, StateMachine, Table, Term, Test, Transaction, TransferError,
    TransferStatus, Tx, UpgradeError, View, Waiting, WatchError, WrongMachine, kv, map, node, ordered, resp,
    state_machine, wait,
};

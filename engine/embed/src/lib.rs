#![cfg_attr(not(doctest), doc = include_str!("overview.md"))] // the package `ringraft` runs its examples
//! This package has the paths of the crate `ringraft`, and builds no Redis, Lua or command line:
//!
//! ```toml
//! ringraft = { package = "ringraft-embed", version = "0.3", features = ["ring"] }
//! ```
//!
//! The feature `ring` or `aws-lc-rs` chooses the provider of TLS. Without one, a node refuses passwords, secrets and certificates.

mod engine;
mod error;
mod exports;
mod link;
mod port;

pub use ::node::backup::BackupError;
pub use ::node::base::address::{Address, Peer};
pub use ::node::base::error::{SkipError, StartError};
pub use ::node::base::fatal::{Fatal, FatalHook};
pub use ::node::base::level::Level;
pub use ::node::directory::missing::MissingNode;
pub use ::node::directory::transfers::{Direction, TransferStatus};
pub use ::node::members::{Member, MemberState};
pub use ::node::observe::metrics::{Metric, MetricValue};
pub use ::node::observe::status::{EngineStatus, GroupStatus};
pub use ::node::options::{Kind, Mib, Options, SETTINGS, Secret, Setting};
pub use client::{
    Batch, COMMAND_BYTES_MAX, Client, ConnectError, Connector, Cursor, Event, Events, FormatError, Group,
    Key, KeyPrefix, KeyRange, Lease, Lock, Map, MapError, Older, ProposeError, QueryError, Read, Reader,
    ReplayError, Rows, Snapshot, Table, Test, Transaction, WatchError, WrongMachine, map, wait,
};
pub use engine::{Builder, Database, Engine, LocalCluster, OpenError, ReadyError, Waiting};
pub use error::{AddMemberError, MembersError, RegroupError, RemoveMemberError, TransferError, UpgradeError};
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use exports::fuzzing;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub use exports::simulation;
#[cfg(feature = "redis")]
pub use exports::{kv, resp};
pub use exports::{node, ordered, state_machine};
pub use net::slot::Redirect;
pub use ordered::{Entry, Handle, Items, Machine, Ordered, Prefix, Tx, View};
pub use raft::{
    Config, EntryId, FollowerState, FollowerStatus, GroupId, Index, NodeId, Role, Standing, Term,
};
pub use state_machine::{
    Applied, CheckEntry, Decided, Frozen, IsDeleted, KeyCount, NotYet, Progress, RestoreError, SaveSink,
    Saved, Simple, SimpleMachine, StateMachine,
};

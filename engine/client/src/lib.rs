//! The part of ringraft that builds on any system, as it needs no io_uring. Its items have the same paths in `ringraft` and
//! `ringraft-embed`, which can also run a node.
//!
//! - A [`Map`] is an ordered key-value map with transactions, snapshots, leases, locks and watches.
//! - A [`Machine`] is a program's own commands over ordered keys, and a [`Handle`] calls it.
//! - A [`Test`] runs either without a cluster, a disk or a real clock.
//! - A [`Client`] gives the same handles to a program that is no member of the cluster.
//!
//! ```
//! use std::time::Duration;
//! use ringraft_client::{Map, Test, map::MapMachine};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let test = Test::new(MapMachine);      // in production: Client::to(addresses).connect().await?
//! let map = Map::new(test.group());
//! let lease = map.lease(Duration::from_secs(10)).wait()?;
//! map.put_leased("workers/7", "10.0.0.7", &lease).wait()?;
//! lease.abandon();                       // as if this program had crashed
//! test.advance(Duration::from_secs(10));
//! assert_eq!(map.get("workers/7").wait()?, None);
//! # Ok(()) }
//! ```

mod error;
mod group;
#[doc(hidden)]
pub mod link;
pub mod map;
mod remote;
mod testing;

pub use error::{ProposeError, QueryError, WatchError, WrongMachine};
pub use group::{COMMAND_BYTES_MAX, Event, Events, Group, Handle};
pub use link::tasks::wait;
pub use machine::{
    Entry, FormatError, Items, Key, KeyPrefix, KeyRange, Machine, NotYet, Older, Prefix, Read, Rows, Table,
    Tx, View,
};
pub use map::{Batch, Cursor, Lease, Lock, Map, MapError, Reader, Snapshot, Transaction};
pub use raft::{EntryId, GroupId, Index, Term};
#[cfg(feature = "tls")]
#[doc(hidden)]
pub use remote::trust;
#[doc(hidden)]
pub use remote::wire;
pub use remote::{Client, ConnectError, Connector};
pub use testing::{ReplayError, Test};

//! A map that grows: its keys lie in *ranges*, each a group, which split and merge. docs/internals/map.md has the whole picture.
//!
//! | file | holds |
//! |---|---|
//! | `routes.rs` | the ranges as a caller knows them, and what it asks a coordinator |
//! | `router.rs` | the link that takes each call of a handle to its range |
//! | `order.rs` | the order of the writes to one key |
//! | `following.rs` | a watch that follows its keys |
//! | `parts.rs` | a command over several ranges, as one part for each |
//! | `attempts.rs` | the transactions of a node: their attempts, snapshots over ranges, and the end of leases |
//! | `gathering.rs`, `committing.rs` | the commands that share a transaction, and that transaction |
//! | `spread.rs` | whether a spread map can begin to grow |
//! | `coordination.rs` | what the front of a shard does for those, and for moves |

#[cfg(feature = "node")]
mod attempts;
#[cfg(feature = "node")]
mod committing;
#[cfg(feature = "node")]
mod coordination;
pub(super) mod following;
#[cfg(feature = "node")]
mod gathering;
mod order;
#[cfg(feature = "node")]
mod parts;
mod router;
pub(super) mod routes;
#[cfg(feature = "node")]
mod spread;

#[cfg(feature = "node")]
pub use coordination::Coordination;
pub use router::Router;

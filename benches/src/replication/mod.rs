//! Our Raft core beside the crate `raft` (raft-rs): the same operations on the same groups, in one process.

mod bare;
pub mod compare;
mod raw_node;
mod storage;

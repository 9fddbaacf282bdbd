//! The tools that look into the log and the snapshots of a node.

pub mod log;
pub mod snapshot;
pub mod stopped;

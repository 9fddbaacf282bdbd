//! A compaction merges neighbouring runs of a checkpoint into one, in steps that each write one file.
//!
//! `policy` chooses the runs. The group's shard keeps the `progress`, and any thread can run a `step`. Each step leaves a valid
//! checkpoint, so the inputs are deleted as the compaction passes them.

pub(crate) mod error;
pub(crate) mod extract;
pub(crate) mod merge;
pub(crate) mod output;
pub(crate) mod policy;
pub(crate) mod progress;
pub(crate) mod step;

//! The parts that a write passes, and the segment files. `Log` drives them.
//!
//! - `batch`: the open batch, with its bodies, checksums and directory.
//! - `pipeline`: the writes in flight, and the newest durable batch.
//! - `disk_full`: retries writes that a full disk refused.
//!
//! Space is reclaimed by:
//!
//! - `segments`: creates and reuses segment files, counts their live bytes, picks compaction candidates.
//! - `relocate`: copies the live entries out of those candidates.
//! - `damaged`: the records that cannot be copied.
//! - `checkpoint`: writes the state of all groups, after which empty segments are reused.
//! - `segment_index`: lists the live records of complete segments, so that a start need not scan them.
//!
//! `mutants` holds seeded bugs, which run only in tests.

pub(crate) mod batch;
pub(crate) mod checkpoint;
pub(crate) mod damaged;
pub(crate) mod disk_full;
mod mutants;
pub(crate) mod pipeline;
pub(crate) mod relocate;
pub(crate) mod segment_index;
pub(crate) mod segments;

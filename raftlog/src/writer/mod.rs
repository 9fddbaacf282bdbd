//! The writer: puts the records of a turn into one batch, writes it durably, and manages the segment files.
//!
//! A write passes these files in order:
//!
//! - `append`: adds a group's entries, hard state or snapshot to the open batch, and to the index.
//! - `batch`: the open batch, with its bodies, checksums and directory.
//! - `issue`: gives a closed batch its segment, offset and header, and rolls to the next segment.
//! - `pipeline`: the writes in flight, and the newest durable batch.
//!
//! They use:
//!
//! - `buffers`: the memory of a batch, and the pool that recycles it.
//! - `disk_full`: retries writes that a full disk refused.
//!
//! Space is reclaimed by:
//!
//! - `segments`: creates and reuses segment files, counts their live bytes, picks compaction candidates.
//! - `relocate`: copies the live entries out of those candidates.
//! - `checkpoint`: writes the state of all groups, after which empty segments are reused.
//! - `segment_index`: lists the live records of complete segments, so that a start need not scan them.
//!
//! `mutants` holds seeded bugs, which run only in tests.

mod append;
pub(crate) mod batch;
pub(crate) mod buffers;
pub(crate) mod checkpoint;
pub(crate) mod disk_full;
pub(crate) mod issue;
mod mutants;
pub(crate) mod pipeline;
pub(crate) mod relocate;
pub(crate) mod segment_index;
pub(crate) mod segments;

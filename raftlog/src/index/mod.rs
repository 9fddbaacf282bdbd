//! The index: knows in memory which batch holds each live entry, and reads entries back.
//!
//! - `groups`: the table of all groups.
//! - `group`: one group's cursors, hard state and records; append, truncate and compact.
//! - `records`: the queue that holds one group's records.
//! - `cache`: recent batches, kept while their entries are still to be applied or sent.
//! - `read`: reads entries from the cache or the disk, and verifies them.
//! - `extents`: merges nearby disk reads, and shares them between groups.
//! - `scrub`: reads old entries in the background to find damage, and tracks damaged records.

pub(crate) mod cache;
pub(crate) mod extents;
pub(crate) mod group;
pub(crate) mod groups;
pub(crate) mod read;
pub(crate) mod records;
pub(crate) mod scrub;

//! The index: knows in memory which batch holds each live entry, and reads entries back.
//!
//! - `groups`: the table of all groups.
//! - `group`: one group's cursors, hard state and records; append, truncate and compact.
//! - `records`: the queue that holds one group's records.
//! - `cache`: recent batches, kept while their entries are still to be applied or sent.
//! - `read`: finds entries in the bodies of records, and verifies them.
//! - `extents`: merges nearby disk reads, and shares them between groups.
//! - `scrub`: the jobs that read old entries to find damage.

pub(crate) mod cache;
pub(crate) mod extents;
pub(crate) mod group;
pub(crate) mod groups;
pub(crate) mod read;
pub(crate) mod records;
pub(crate) mod scrub;

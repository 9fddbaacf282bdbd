//! Compaction: older files are merged into the file that a flush writes. So one kind of job names, records and
//! publishes files.

pub(crate) mod merge;
pub(crate) mod plan;

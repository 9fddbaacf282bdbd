//! What is stored, as FORMAT.md describes it: the fixed-layout parts of a `file`, the file's `name`, its `tombstones`, and
//! the `manifest` that lists the files of a checkpoint in the log.

pub(crate) mod file;
pub(crate) mod manifest;
pub(crate) mod name;
pub(crate) mod tombstones;

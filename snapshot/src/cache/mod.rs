//! The block cache. Files are mapped, and a shard reads only blocks that are resident: loaded and verified.
//!
//! A lookup that misses notes the block (`lookups`). The shard turns the notes into a round of loads (`blocks`), the
//! crate's `loader` runs it on a thread that may wait (`pager`), and the request runs again.

pub(crate) mod blocks;
pub(crate) mod lookups;
pub(crate) mod open_file;
mod page_checks;
pub(crate) mod pager;
pub(crate) mod readers;
#[cfg(any(test, feature = "simulation"))]
pub(crate) mod simulated;

//! The store: for each group an ordered map from bytes to bytes, as large as the disk.
//!
//! Each folder imports only those listed above it:
//!
//! | folder | what it has |
//! |---|---|
//! | `format` | what is stored: a file's structs, its [`SnapshotName`], and the [`Manifest`] of a checkpoint's files |
//! | `machine` | what a state machine implements to be saved: [`Frozen`], [`CheckEntry`] |
//! | `folder` | [`Folder`] knows the files of a shard, their users, and which may go |
//! | `file` | the sorted file: written by [`Builder`], searched by [`SortedFile`], passed through by [`FileStream`] |
//! | `compaction` | which runs are merged, the [`Step`]s of a [`Compaction`], and the [`Extract`] of some keys for another group |
//! | `cache` | [`BlockCache`] knows which blocks are resident |
//! | `store` | [`Store`], the map: a memtable, an immutable memtable and cached rows above the files |
//! | `loader` | [`Loader`] opens the files of a checkpoint for a store, and loads blocks into the cache |
//! | `flush` | [`Flush`] writes an immutable memtable to a new file |
//! | [`transfer`] | moves a file to a peer, within a [`RateLimit`] |
//!
//! The shard says when each of these works. Nothing here knows what keys mean, and only the mapping of files is unsafe.

mod begun;
mod cache;
mod compaction;
mod error;
mod file;
mod flush;
mod folder;
mod format;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod loader;
mod machine;
mod mmap;
mod store;
pub mod transfer;

#[doc = include_str!("../FORMAT.md")]
pub mod format_spec {}

#[cfg(test)]
mod tests;

pub use cache::blocks::{BlockCache, Load};
pub use cache::lookups::{Attempts, Lookups, NotYet, PausedLook};
pub use cache::pager::Pager;
pub use compaction::error::FlushError;
pub use compaction::extract::{Extract, ExtractTerms, HeldCheckpoint, KeySpan, Sieve};
pub use compaction::merge::{Located, Merge, runs_of};
pub use compaction::output::{Rest, SLICE_BYTES};
pub use compaction::policy::{Form, Merges, Reach, pressure_of, room_to_merge, sizes_of};
pub use compaction::progress::{Compacted, Compaction};
pub use compaction::step::{Step, Stepped, Terms};
pub use error::SnapshotError;
pub use file::block::{Block, Item};
pub use file::builder::{BuildSpec, Builder, Finished, ItemError, Room};
pub use file::hash::is_same;
pub use file::key_blocks::Brief;
pub use file::layout::Summary;
pub use file::reader::{CheckPass, FileReader, SortedFile};
pub use file::stream::{Blocks, FileStream, Scan};
pub use flush::{Flush, Flushed, SMALL_FILE_BYTES};
pub use folder::limits::Limits;
pub use folder::registry::{FileStatus, Refused, Use};
pub use folder::{DAMAGED_SUFFIX, Folder, Guard, OpenReport, Slot};
pub use format::file::{
    BLOCK_BYTES, CHUNK_BYTES, Encoding, KEY_BYTES_MAX, MEMBERSHIP_BYTES_MAX, PAGE_BYTES, VALUE_BYTES_MAX,
    VERSION,
};
pub use format::manifest::{
    FILES_MAX, FileReference, MANIFEST_BYTES_MAX, Manifest, ManifestError, RELEASED_FILES_MAX, Run,
};
pub use format::name::{NameError, SnapshotName, Stage};
pub use format::tombstones::{RangeTombstones, is_deleted};
pub use loader::{Loader, OpenMode, Pause};
pub use machine::frozen::{CheckEntry, Frozen, IsDeleted, Progress, RestoreError, SaveSink};
pub use machine::panics::caught;
pub use mmap::Map;
pub use store::saved::{Saved, Version};
pub use store::{
    Changes, Ends, Footprint, Items, Layers, Loan, Maintenance, OnMiss, PARTITIONS, Partitioning, Parts,
    ReadSnapshot, Seen, Spot, Spots, Store, ValueMut,
};
pub use transfer::rate::{RateLimit, TRANSFER_BURST_BYTES, TRANSFER_BYTES_PER_SECOND};

#[cfg(not(target_endian = "little"))]
compile_error!("the file format is little-endian, and its structs are used as they lie in memory");

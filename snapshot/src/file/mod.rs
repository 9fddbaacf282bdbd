//! The sorted file: immutable, with the bytes that FORMAT.md describes.
//!
//! Lookups and ranges read it in place, from a mapping (`reader`). Compaction, transfers and tools pass through it
//! once (`stream`): they read the disk itself, so they evict no block and find damage that a cached page would hide.

pub(crate) mod aside;
pub(crate) mod block;
pub(crate) mod block_builder;
pub(crate) mod block_states;
pub(crate) mod builder;
pub(crate) mod checksums;
pub(crate) mod compression;
pub(crate) mod filter;
pub(crate) mod hash;
pub(crate) mod index;
pub(crate) mod index_builder;
pub(crate) mod key_blocks;
pub(crate) mod layout;
pub(crate) mod order;
pub(crate) mod output;
pub(crate) mod pins;
pub(crate) mod places;
pub(crate) mod reader;
pub(crate) mod stream;

// The model checker builds `block_states` once more, with its own locks and atomics.
use std::sync;

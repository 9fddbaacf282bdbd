//! The blocks of a file as the cache sees them: their places, their weights, and their eviction.

use std::borrow::Cow;
use std::ops::{Deref, Range};
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::error::SnapshotError;
use crate::file::block::{Block, Item};
use crate::file::block_states::Decompressed;
use crate::file::compression;
use crate::file::reader::{Section, SortedFile, block_range};
use crate::format::file::IndexEntry;

/// A decompressed block, or the copy of an index, counts as this multiple of its size: the system cannot take its memory back.
pub(crate) const COPY_WEIGHT: usize = 3;

/// What a block counts for in the cache.
pub(super) fn charge_of(entry: &IndexEntry) -> usize {
    entry.plain_bytes() * if entry.is_compressed() { COPY_WEIGHT } else { 1 }
}

/// A search for a resident block to check passes this many others.
const SAMPLED_BLOCKS_MAX: usize = 256;

/// What a file knows of the pages below its raw blocks.
pub(crate) struct PageCheck<B> {
    /// Whether a range of the file can be read without the disk.
    are_cached: fn(&B, Range<usize>) -> bool,
    /// The blocks that the system has taken back, as far as they were found since the last [`PageCheck::take_lost`].
    lost: AtomicU64,
}

impl<B> PageCheck<B> {
    pub fn new(are_cached: fn(&B, Range<usize>) -> bool) -> PageCheck<B> {
        PageCheck { are_cached, lost: 0.into() }
    }

    pub fn take_lost(&self) -> u64 {
        self.lost.swap(0, Relaxed)
    }
}

impl<B: Deref<Target = [u8]>> SortedFile<B> {
    /// Whether a resident block can be read without the disk. If the system has taken a page of it back, it is evicted.
    #[cold]
    pub(super) fn check_pages(&self, number: usize, entry: &IndexEntry) -> bool {
        if entry.is_compressed() || (self.pages.are_cached)(self.bytes(), block_range(entry)) {
            return true;
        }
        runtime::mark!("cache.page_lost");
        self.pages.lost.fetch_add(self.blocks.evict(number, charge_of(entry)).into(), Relaxed);
        false
    }

    /// Checks the pages of the resident block at or soon behind `place`, which is taken modulo the number of blocks.
    pub(crate) fn sample_pages(&self, place: usize) {
        let (Some(first), true) = (place.checked_rem(self.blocks.len()), self.has_section(Section::Index))
        else {
            return;
        };
        if let Some(number) = (first..first + SAMPLED_BLOCKS_MAX).find(|number| self.blocks.has(*number))
            && let Ok(Some(place)) = self.place(number)
        {
            self.check_pages(number, &place.entry);
        }
    }

    /// Evicts blocks, going round from block `hand` on, until `bytes` of them are evicted or each was looked at
    /// twice: first those that were not used since it came by. Adds the ranges that whole pages of are no longer needed, and answers
    /// how many bytes were evicted, and where to go on; `None` at the end of the file.
    pub fn evict_blocks(
        &self,
        hand: usize,
        bytes: u64,
        ranges: &mut Vec<Range<usize>>,
    ) -> (u64, Option<usize>) {
        if !self.has_section(Section::Index) {
            return (self.evict_first(ranges), None);
        }
        let Ok(index) = self.index() else { return (0, None) };
        let mut evicted = 0;
        for number in (hand..index.all_len()).filter(|number| self.blocks.has(*number)) {
            if evicted >= bytes {
                return (evicted, Some(number));
            }
            evicted += self.pass(number, &index.entry(number), ranges);
        }
        (evicted, None)
    }

    /// Before the index is resident no other block is.
    fn evict_first(&self, ranges: &mut Vec<Range<usize>>) -> u64 {
        let first = self.blocks.has(0).then(|| self.first_place().ok()?).flatten();
        first.map_or(0, |first| self.pass(0, &first.entry, ranges))
    }

    /// Has the hand pass a block, and returns the bytes that it has evicted.
    fn pass(&self, number: usize, entry: &IndexEntry, ranges: &mut Vec<Range<usize>>) -> u64 {
        if !self.blocks.pass(number, charge_of(entry)) {
            return 0;
        }
        match (ranges.last_mut(), block_range(entry)) {
            _ if entry.is_compressed() => {}
            (Some(last), block) if last.end == block.start => last.end = block.end,
            (_, block) => ranges.push(block),
        }
        charge_of(entry) as u64
    }
}

/// Where a block is and what it must be, for any thread.
#[derive(Clone, Copy, Debug)]
pub struct BlockPlace {
    pub(crate) entry: IndexEntry,
    pub(crate) is_key_block: bool,
}

impl BlockPlace {
    /// Where it is in the file.
    pub fn range(&self) -> Range<usize> {
        block_range(&self.entry)
    }

    /// What it counts for in the cache.
    pub fn charge(&self) -> u64 {
        charge_of(&self.entry) as u64
    }

    /// Checks the block, whose bytes these are: its checksum, its directory, and each item's shape and what `check` says of it.
    ///
    /// # Errors
    ///
    /// `Corrupt`; `Item`, with what `check` said.
    pub fn check(
        &self,
        bytes: &[u8],
        path: &Path,
        mut check: impl FnMut(Item<'_>) -> Result<(), String>,
    ) -> Result<Decompressed, SnapshotError> {
        let bytes = compression::read(bytes, &self.entry).map_err(|damage| damage.of(path))?;
        let block = Block::decode(&bytes, &self.entry).map_err(|damage| damage.of(path))?;
        if !self.entry.is_compressed() {
            block.check_directory().map_err(|damage| damage.of(path))?;
        }
        for item in block.items().take_while(|_| !self.is_key_block) {
            let item = item.map_err(|damage| damage.of(path))?;
            check(item).map_err(|reason| SnapshotError::Item { path: path.to_path_buf(), reason })?;
        }
        Ok(matches!(bytes, Cow::Owned(_)).then(|| bytes[..].into()))
    }
}

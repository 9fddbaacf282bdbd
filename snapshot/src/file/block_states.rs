//! Which blocks of a file are in memory, as far as its reader knows: brought there and found sound. The system may take pages
//! back all the same when it runs short; as those that are read often are the last it takes, a reader that keeps its count
//! below what the system can spare does not meet that.

use std::borrow::Cow;
use std::cell::Cell;
use std::cell::RefCell;
use std::ops::{Deref, Range};
use std::path::Path;
use std::sync::Arc;

use crate::error::SnapshotError;
use crate::file::block::{Block, Item};
use crate::file::compression;
use crate::file::reader::{Section, SortedFile, block_range};
use crate::format::file::IndexEntry;

/// A decompressed block, or the copy of an index, counts as this multiple of its size: the system cannot take its memory back.
pub(crate) const COPY_WEIGHT: usize = 3;

/// What a block counts for in the cache.
fn charge_of(entry: &IndexEntry) -> usize {
    entry.plain_bytes() * if entry.is_compressed() { COPY_WEIGHT } else { 1 }
}

/// The raw form of a compressed block. A raw block is read from its file.
pub(crate) type Decompressed = Option<Arc<[u8]>>;

/// What is known of one block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// It may be on disk only, and may have rotted there.
    Missing,
    /// It is sound, and was not used since the hand came by.
    Resident,
    /// It is sound and was used.
    Used,
}

/// The blocks of one file.
#[derive(Debug)]
pub(crate) struct BlockStates {
    states: Box<[Cell<State>]>,
    missing: Cell<usize>,
    bytes: Cell<u64>,
    decompressed: RefCell<foldhash::HashMap<usize, Arc<[u8]>>>,
}

impl BlockStates {
    pub fn new(blocks: usize) -> BlockStates {
        let states = vec![Cell::new(State::Missing); blocks].into();
        BlockStates {
            states,
            missing: Cell::new(blocks),
            bytes: Cell::new(0),
            decompressed: RefCell::default(),
        }
    }

    /// How many blocks there are.
    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// Whether a block is resident, which is about to be read.
    pub fn use_block(&self, number: usize) -> bool {
        let state = &self.states[number];
        let is_resident = state.get() != State::Missing;
        if is_resident {
            state.set(State::Used);
        }
        is_resident
    }

    /// Whether a block is resident; one that the file does not have is not.
    pub fn has(&self, number: usize) -> bool {
        self.states.get(number).is_some_and(|state| state.get() != State::Missing)
    }

    /// A block is resident now.
    pub fn set(&self, number: usize, entry: &IndexEntry, block: Decompressed) {
        if self.states[number].replace(State::Used) == State::Missing {
            self.missing.set(self.missing.get() - 1);
            self.bytes.set(self.bytes.get() + charge_of(entry) as u64);
            self.decompressed.borrow_mut().extend(block.map(|block| (number, block)));
        }
    }

    pub fn decompressed(&self, number: usize) -> Decompressed {
        self.decompressed.borrow().get(&number).cloned()
    }

    /// The hand comes by a block: one that was not used since is evicted (true), others have their mark taken off.
    pub fn pass(&self, number: usize, entry: &IndexEntry) -> bool {
        let state = &self.states[number];
        match state.get() {
            State::Missing => false,
            State::Used => {
                state.set(State::Resident);
                false
            }
            State::Resident => {
                state.set(State::Missing);
                self.missing.set(self.missing.get() + 1);
                self.bytes.set(self.bytes.get() - charge_of(entry) as u64);
                let mut decompressed = self.decompressed.borrow_mut();
                if decompressed.remove(&number).is_some() && decompressed.len() < decompressed.capacity() / 8
                {
                    decompressed.shrink_to_fit();
                }
                true
            }
        }
    }

    /// The first block from `number` on that is not resident.
    pub fn next_missing(&self, number: usize) -> Option<usize> {
        let rest = self.states.get(number..)?;
        rest.iter().position(|state| state.get() == State::Missing).map(|at| number + at)
    }

    /// How many blocks are not resident.
    pub fn missing(&self) -> usize {
        self.missing.get()
    }

    /// How many bytes are.
    pub fn bytes(&self) -> u64 {
        self.bytes.get()
    }
}

impl<B: Deref<Target = [u8]>> SortedFile<B> {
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
        if !self.blocks.pass(number, entry) {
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

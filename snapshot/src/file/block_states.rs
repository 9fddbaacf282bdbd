//! Which blocks of a file are *resident*: loaded and verified. Any thread may read them while the file's shard loads and evicts.
//!
//! The system may take the pages of a raw block back all the same. While it does so, a block is trusted for one *period* after a check of its pages.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};

use super::sync::RwLock;
use super::sync::atomic::{AtomicU16, AtomicUsize};

/// The raw form of a compressed block. A raw block is read from its file.
pub(crate) type Decompressed = Option<Arc<[u8]>>;

/// The states of a block. A missing one may have rotted on the disk. A used one was read since the clock's hand came by.
const MISSING: u16 = 0;
const RESIDENT: u16 = 1;
const USED: u16 = 2;
/// The other bits of a block's state are the period in which its pages were last seen.
const STATE_BITS: u16 = RESIDENT | USED;
/// In this period no page is checked.
const UNCHECKED: u16 = 0;

/// The blocks of one file. A hit in a raw block takes no lock.
#[derive(Debug)]
pub(crate) struct BlockStates {
    states: Box<[AtomicU16]>,
    period: AtomicU16,
    missing: AtomicUsize,
    bytes: AtomicUsize,
    /// Its lock also covers each change from or to [`MISSING`], with the counts.
    decompressed: RwLock<foldhash::HashMap<usize, Arc<[u8]>>>,
}

impl BlockStates {
    pub fn new(blocks: usize) -> BlockStates {
        BlockStates {
            states: (0..blocks).map(|_| MISSING.into()).collect(),
            period: UNCHECKED.into(),
            missing: blocks.into(),
            bytes: 0.into(),
            decompressed: RwLock::default(),
        }
    }

    /// How many blocks there are.
    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// Whether a block is resident, which is about to be read. `has_pages` is asked at its first use in a period.
    #[inline]
    pub fn use_block(&self, number: usize, has_pages: impl FnOnce() -> bool) -> bool {
        let (state, period) = (&self.states[number], self.period.load(Relaxed));
        match state.load(Relaxed) {
            seen if seen == period | USED => true,
            MISSING => false,
            seen => {
                (period == UNCHECKED || seen & !STATE_BITS == period || has_pages())
                    && state.compare_exchange(seen, period | USED, Relaxed, Relaxed) != Err(MISSING)
            }
        }
    }

    /// Begins the next period, or without `checks` ends the checks.
    pub fn begin_period(&self, checks: bool) {
        let next = self.period.load(Relaxed).checked_add(STATE_BITS + 1).unwrap_or(STATE_BITS + 1);
        self.period.store(if checks { next } else { UNCHECKED }, Relaxed);
    }

    /// Whether a block is resident; one that the file does not have is not.
    pub fn has(&self, number: usize) -> bool {
        self.states.get(number).is_some_and(|state| state.load(Relaxed) != MISSING)
    }

    /// Makes a block resident, which counts for `bytes` in the cache.
    pub fn set(&self, number: usize, bytes: usize, block: Decompressed) {
        let mut decompressed = self.decompressed.write().unwrap_or_else(PoisonError::into_inner);
        if self.states[number].swap(self.period.load(Relaxed) | USED, Relaxed) == MISSING {
            self.missing.fetch_sub(1, Relaxed);
            self.bytes.fetch_add(bytes, Relaxed);
            decompressed.extend(block.map(|block| (number, block)));
        }
    }

    pub fn decompressed(&self, number: usize) -> Decompressed {
        self.decompressed.read().unwrap_or_else(PoisonError::into_inner).get(&number).cloned()
    }

    /// Has the hand pass a block of `bytes`. A used one loses its mark, and another is evicted, which returns true.
    pub fn pass(&self, number: usize, bytes: usize) -> bool {
        self.change(number, bytes, |seen| if seen & STATE_BITS == USED { seen ^ STATE_BITS } else { MISSING })
    }

    /// Evicts a block of `bytes`, used or not. False: it was missing, or another thread has just found its pages.
    pub fn evict(&self, number: usize, bytes: usize) -> bool {
        self.change(number, bytes, |_| MISSING)
    }

    /// Gives a resident block its next state, unless a reader uses it meanwhile. True: that has evicted it.
    fn change(&self, number: usize, bytes: usize, next: impl FnOnce(u16) -> u16) -> bool {
        let (state, mut decompressed) =
            (&self.states[number], self.decompressed.write().unwrap_or_else(PoisonError::into_inner));
        let seen = state.load(Relaxed);
        let next = next(seen);
        if seen == MISSING || state.compare_exchange(seen, next, Relaxed, Relaxed).is_err() || next != MISSING
        {
            return false;
        }
        self.missing.fetch_add(1, Relaxed);
        self.bytes.fetch_sub(bytes, Relaxed);
        if decompressed.remove(&number).is_some() && decompressed.len() < decompressed.capacity() / 8 {
            decompressed.shrink_to_fit();
        }
        true
    }

    /// The first block from `number` on that is not resident.
    pub fn next_missing(&self, number: usize) -> Option<usize> {
        (number..self.len()).find(|number| !self.has(*number))
    }

    /// How many blocks are not resident.
    pub fn missing(&self) -> usize {
        self.missing.load(Relaxed)
    }

    /// What the resident ones count for.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed) as u64
    }
}

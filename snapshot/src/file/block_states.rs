//! Which blocks of a file are *resident*: loaded and verified. Any thread may read them while the file's shard loads and evicts.
//!
//! The system may take pages back all the same. It takes those that are read often last, so a cache within the free memory does not meet that.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};

use super::sync::RwLock;
use super::sync::atomic::{AtomicU8, AtomicUsize};

/// The raw form of a compressed block. A raw block is read from its file.
pub(crate) type Decompressed = Option<Arc<[u8]>>;

/// The states of a block. A missing one may have rotted on the disk. A used one was read since the clock's hand came by.
const MISSING: u8 = 0;
const RESIDENT: u8 = 1;
const USED: u8 = 2;

/// The blocks of one file. A hit in a raw block takes no lock.
#[derive(Debug)]
pub(crate) struct BlockStates {
    states: Box<[AtomicU8]>,
    missing: AtomicUsize,
    bytes: AtomicUsize,
    /// Its lock also covers each change from or to [`MISSING`], with the counts.
    decompressed: RwLock<foldhash::HashMap<usize, Arc<[u8]>>>,
}

impl BlockStates {
    pub fn new(blocks: usize) -> BlockStates {
        BlockStates {
            states: (0..blocks).map(|_| MISSING.into()).collect(),
            missing: blocks.into(),
            bytes: 0.into(),
            decompressed: RwLock::default(),
        }
    }

    /// How many blocks there are.
    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// Whether a block is resident, which is about to be read.
    #[inline]
    pub fn use_block(&self, number: usize) -> bool {
        let state = &self.states[number];
        match state.load(Relaxed) {
            RESIDENT => state.compare_exchange(RESIDENT, USED, Relaxed, Relaxed) != Err(MISSING),
            other => other == USED,
        }
    }

    /// Whether a block is resident; one that the file does not have is not.
    pub fn has(&self, number: usize) -> bool {
        self.states.get(number).is_some_and(|state| state.load(Relaxed) != MISSING)
    }

    /// Makes a block resident, which counts for `bytes` in the cache.
    pub fn set(&self, number: usize, bytes: usize, block: Decompressed) {
        let mut decompressed = self.decompressed.write().unwrap_or_else(PoisonError::into_inner);
        if self.states[number].swap(USED, Relaxed) == MISSING {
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
        let (state, mut decompressed) =
            (&self.states[number], self.decompressed.write().unwrap_or_else(PoisonError::into_inner));
        if state.compare_exchange(USED, RESIDENT, Relaxed, Relaxed).is_ok()
            || state.compare_exchange(RESIDENT, MISSING, Relaxed, Relaxed).is_err()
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

//! The running hash of a machine's writes. A leader puts the hash after each entry into a later tick, so that every replica,
//! and every later replay, can name the first entry at which its own writes differ.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::call::changes::Written;
use crate::state::Writes;

/// A tick is due this long after an entry.
const DELAY_MS: u64 = 1000;
/// With this many hashes it is due at once.
const HASHES_DUE: usize = 4096;
/// Older hashes are dropped. A difference among them then shows at a later entry.
const HASHES_MAX: usize = 1 << 17;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Audit {
    hash: u32,
    /// The entries that the hash covers.
    count: u64,
    /// The index and the hash of the last of them, which no tick has had yet.
    unchecked: VecDeque<(u64, u32)>,
    /// Since when those wait for a tick.
    since_ms: u64,
    /// A replica that differs keeps no more hashes, so it does not make the others look wrong when it leads.
    pub(super) differs_at: Option<u64>,
}

impl Audit {
    /// The hash after an entry with these writes, and these encoded changes behind them.
    pub(super) fn hash_with(&self, writes: &Writes, changes: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.hash);
        for (kind, first, second) in Written::all_of(writes).map(Written::fields) {
            let shape = u64::from(kind) << 62 | (first.len() as u64) << 31 | second.len() as u64;
            [&shape.to_le_bytes(), first, second].into_iter().for_each(|bytes| hasher.update(bytes));
        }
        hasher.update(changes);
        hasher.finalize()
    }

    pub(super) fn add(&mut self, index: u64, hash: u32, unix_ms: u64) {
        (self.hash, self.count) = (hash, self.count + 1);
        match self.unchecked.len() {
            _ if self.differs_at.is_some() => return,
            0 => self.since_ms = unix_ms,
            HASHES_MAX.. => drop(self.unchecked.pop_front()),
            _ => {}
        }
        self.unchecked.push_back((index, hash));
    }

    pub(super) fn due_ms(&self) -> u64 {
        match self.unchecked.len() {
            0 => u64::MAX,
            HASHES_DUE.. => 0,
            _ => self.since_ms.saturating_add(DELAY_MS),
        }
    }

    /// The count of the entries before the unchecked ones.
    fn checked(&self) -> u64 {
        self.count.saturating_sub(self.unchecked.len() as u64)
    }

    pub(super) fn encode_hashes(&self, out: &mut Vec<u8>) {
        out.extend(self.checked().to_le_bytes());
        out.extend(self.unchecked.iter().flat_map(|(_, hash)| hash.to_le_bytes()));
    }

    /// Compares the unchecked hashes with those of a tick.
    pub(super) fn compare(&mut self, hashes: &[u8], unix_ms: u64) {
        let Some((first, hashes)) = hashes.split_first_chunk() else { return };
        self.since_ms = unix_ms;
        for (number, theirs) in (u64::from_le_bytes(*first)..u64::MAX).zip(hashes.as_chunks::<4>().0) {
            while self.checked() < number && self.unchecked.pop_front().is_some() {}
            if self.checked() == number
                && let Some((index, own)) = self.unchecked.pop_front()
                && own.to_le_bytes() != *theirs
            {
                (self.differs_at, self.unchecked) = (Some(index), VecDeque::new());
            }
        }
    }
}

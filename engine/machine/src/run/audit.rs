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
/// A replica keeps its hash before the last multiple of each of these powers of two. Replicas that have
/// applied different numbers of entries then still share some index, under any load.
const MARK_SHIFTS: [u32; 6] = [3, 6, 9, 12, 15, 18];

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
    /// The index of the last entry that the hash covers, or 0 if there was none since the start.
    #[serde(skip)]
    last_index: u64,
    /// For each of [`MARK_SHIFTS`], an index and the hash behind that entry. The index 0 stands for none.
    #[serde(skip)]
    marks: [(u64, u32); MARK_SHIFTS.len()],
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
        if (index ^ self.last_index) >> MARK_SHIFTS[0] != 0 {
            self.mark(index);
        }
        (self.hash, self.count, self.last_index) = (hash, self.count + 1, index);
        match self.unchecked.len() {
            _ if self.differs_at.is_some() => return,
            0 => self.since_ms = unix_ms,
            HASHES_MAX.. => drop(self.unchecked.pop_front()),
            _ => {}
        }
        self.unchecked.push_back((index, hash));
    }

    /// Keeps the present hash for each multiple that the next entry, `index`, passes.
    fn mark(&mut self, index: u64) {
        for (mark, shift) in self.marks.iter_mut().zip(MARK_SHIFTS) {
            let multiple = index >> shift << shift;
            if self.last_index > 0 && multiple > self.last_index {
                *mark = (multiple - 1, self.hash);
            }
        }
    }

    /// Some indexes, each with the hash behind that entry. `applied` is the last entry that was applied.
    pub(super) fn hashes(&self, applied: u64) -> Vec<(u64, u32)> {
        self.marks.into_iter().filter(|(index, _)| *index > 0).chain([(applied, self.hash)]).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_at_different_entries_share_an_index_and_agree_on_its_hash() {
        // Every third entry has no hash, and the hash behind an entry is its index.
        let after = |indexes: std::ops::RangeInclusive<u64>| {
            let (mut audit, last) = (Audit::default(), *indexes.end());
            indexes
                .filter(|index| index % 3 != 0)
                .for_each(|index| audit.add(index, u32::try_from(index).unwrap(), 0));
            audit.hashes(last)
        };
        assert_eq!(after(1..=700), [(695, 695), (639, 638), (511, 511), (700, 700)]);
        assert_eq!(after(1..=650), [(647, 647), (639, 638), (511, 511), (650, 650)]);
        assert_eq!(after(641..=643), [(643, 643)], "a start from a checkpoint knows no earlier hash");
    }
}

//! The size of a span of keys, and where it divides. Both are estimated from memory alone: from some items of the memtables, and the indexes of the files.

use super::layers::Store;
use super::memtable::Memtable;
use crate::format::tombstones::Span;

/// About this many keys of each memtable stand for it, and this many of each file.
const OF_MEMTABLE: usize = 512;
const OF_FILE: usize = 64;

fn has((start, end): Span<'_>, key: &[u8]) -> bool {
    start <= key && end.is_none_or(|end| key < end)
}

impl Store {
    /// The memtables with keys that its open files lack.
    fn tables(&self) -> impl Iterator<Item = &Memtable> {
        let frozen = self.immutable.iter().map(|immutable| &*immutable.table);
        let sealed = self.sealed_tables().iter().map(|sealed| &*sealed.table);
        let rows = self.rows.files.is_none().then_some(&self.rows.table);
        [&self.memtable].into_iter().chain(frozen).chain(sealed).chain(rows)
    }

    /// About how many bytes the keys of a span take. A key counts once for each layer that has it.
    pub fn bytes_within(&self, span: Span<'_>) -> u64 {
        let sampled = self.tables().flat_map(|table| table.sample(OF_MEMTABLE));
        self.rows.visible_bytes(span)
            + sampled.filter(|(key, _)| has(span, key)).map(|(_, bytes)| bytes).sum::<u64>()
    }

    /// Some keys of a span, ascending. Each comes with the bytes that it stands for.
    pub fn landmarks<'s>(&'s self, span: Span<'s>) -> Vec<(&'s [u8], u64)> {
        let mut landmarks = Vec::from_iter(self.tables().flat_map(|table| table.sample(OF_MEMTABLE)));
        for open in self.rows.files.iter().flat_map(|files| files.files_within(span)) {
            let mut keys = open.file.first_keys(OF_FILE);
            keys.extend(keys.is_empty().then(|| open.first_key()));
            let bytes = open.reference.plain_bytes / keys.len() as u64;
            keys.retain(|key| !self.rows.tombstones.hide(key, open.index()));
            landmarks.extend(keys.into_iter().map(|key| (key, bytes)));
        }
        landmarks.retain(|(key, _)| has(span, key));
        landmarks.sort_unstable();
        landmarks
    }
}

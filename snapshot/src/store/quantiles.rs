//! The size of a span of keys, and where it divides. Both are estimated from memory alone: from some items of the memtables, and the indexes of the files.

use super::layers::Store;
use super::memtable::{Memtable, Sought};
use crate::format::tombstones::Span;

/// About this many keys of each memtable stand for it, and this many for all files of a span.
const SAMPLES: usize = 512;

fn has((start, end): Span<'_>, key: &[u8]) -> bool {
    start <= key && end.is_none_or(|end| key < end)
}

impl Store {
    /// The memtables with keys that its open files lack, newest first.
    fn tables(&self) -> impl Iterator<Item = &Memtable> {
        let frozen = self.immutable.iter().map(|immutable| &*immutable.table);
        let sealed = self.sealed_tables().iter().rev().map(|sealed| &*sealed.table);
        let rows = self.rows.files.is_none().then_some(&self.rows.table);
        [&self.memtable].into_iter().chain(sealed).chain(frozen).chain(rows)
    }

    /// Whether one of the newest memtables has a value or a tombstone for a key.
    fn is_in_tables(&self, count: usize, key: &[u8]) -> bool {
        let sought = Sought::new(&self.hashes, key);
        self.tables().take(count).any(|table| table.get_shared(&sought).is_some())
    }

    /// Some keys of a span, ascending. Each comes with the bytes that it stands for. A key counts only in its newest layer, so that
    /// overwrites do not change their sum.
    pub fn landmarks<'s>(&'s self, span: Span<'s>) -> Vec<(&'s [u8], u64)> {
        let mut samples = Vec::new();
        for (newer, table) in self.tables().enumerate() {
            samples.extend(
                table.sample(SAMPLES).filter(|(key, _)| has(span, key) && !self.is_in_tables(newer, key)),
            );
        }
        let within = || {
            self.rows.files.iter().flat_map(|files| files.files_within(span).map(move |open| (files, open)))
        };
        let all_bytes: u64 = within().map(|(_, open)| open.bytes_within(span)).sum();
        for (files, open) in within() {
            let plain_bytes = open.reference.plain_bytes;
            let count = u128::from(plain_bytes) * SAMPLES as u128 / u128::from(all_bytes.max(1));
            let mut keys = open.file.first_keys(usize::try_from(count).unwrap_or(usize::MAX).max(1));
            keys.extend(keys.is_empty().then(|| open.first_key()));
            let bytes = plain_bytes / keys.len() as u64;
            keys.retain(|key| {
                has(span, key)
                    && !self.rows.tombstones.hide(key, open.index())
                    && !self.is_in_tables(usize::MAX, key)
                    && !files.version.has_newer(open, key)
            });
            samples.extend(keys.into_iter().map(|key| (key, bytes)));
        }
        samples.sort_unstable();
        samples
    }
}

//! The changes of one command. The command sees them at once; they go into the store together, or not at all.

use std::collections::BTreeMap;
use std::ops::Bound;

use raft::Index;

use super::layers::{Store, UNCOMMITTED};
use super::walk::Way;
use super::walk::{Ends, Items, Source, end_of, start_of};
use crate::cache::lookups::NotYet;
use crate::file::reader::Detail;
use crate::format::tombstones::{DELETED, RangeTombstones, is_deleted};

/// A range with more entries than this gets a range tombstone. Smaller ones are deleted key by key.
const FEW_ENTRIES: usize = 32;
/// The same while the store has many range tombstones: a millisecond of work.
const FEW_ENTRIES_CROWDED: usize = 1024;
/// They stand in the head, which is one value. Beyond this size every range is deleted key by key.
const TOMBSTONES_BYTES_MAX: usize = crate::format::file::VALUE_BYTES_MAX / 2;

/// Changes above a store.
#[derive(Debug, Default)]
pub struct Changes {
    keys: BTreeMap<Vec<u8>, Vec<u8>>,
    ranges: RangeTombstones,
}

impl Changes {
    /// The value of a key, with these changes.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn get<'a>(&'a self, store: &'a Store, key: &[u8]) -> Result<Option<&'a [u8]>, NotYet> {
        match self.keys.get(key) {
            Some(value) => Ok((!is_deleted(value)).then_some(value)),
            None if self.ranges.hiding(key, Index::ZERO).is_some() => Ok(None),
            None => store.get(key),
        }
    }

    /// The keys of a range, with these changes.
    pub fn range<'a>(&'a self, store: &'a Store, ends: Ends<'_>, descending: bool) -> Items<'a> {
        store.range_below(Some((Source::Changes(&self.keys), &self.ranges)), ends, Way::of(descending))
    }

    /// Gives a key a value, whose first byte is not zero.
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.keys.insert(key, value);
    }

    /// Deletes a key, if it is there.
    pub fn delete(&mut self, key: Vec<u8>) {
        self.keys.insert(key, DELETED.to_vec());
    }

    /// Deletes the keys of a range. It reads the first few of them, however many there are.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn delete_range(&mut self, store: &Store, ends: Ends<'_>) -> Result<(), NotYet> {
        let (start, end) = (start_of(ends.0), end_of(ends.1));
        let bytes = store.range_tombstones().bytes()
            + self.ranges.bytes()
            + start.len()
            + end.as_ref().map_or(0, Vec::len);
        let few = match bytes {
            0..RangeTombstones::BYTES_MAX => FEW_ENTRIES,
            RangeTombstones::BYTES_MAX..TOMBSTONES_BYTES_MAX => FEW_ENTRIES_CROWDED,
            _ => usize::MAX - 1,
        };
        let entries: Vec<_> = store
            .range_below(Some((Source::Changes(&self.keys), &self.ranges)), ends, Way::Up(Detail::Briefs))
            .entries()
            .take(few + 1)
            .collect::<Result<_, _>>()?;
        if entries.len() <= few {
            let live = entries.into_iter().filter(|(_, value)| !is_deleted(value));
            let keys: Vec<Vec<u8>> = live.map(|(key, _)| key.to_vec()).collect();
            keys.into_iter().for_each(|key| self.delete(key));
            return Ok(());
        }
        let span = (Bound::Included(&start[..]), end.as_deref().map_or(Bound::Unbounded, Bound::Excluded));
        while let Some(key) = self.keys.range::<[u8], _>(span).next().map(|(key, _)| key.clone()) {
            self.keys.remove(&key);
        }
        self.ranges.add((&start, end.as_deref()), UNCOMMITTED);
        Ok(())
    }

    /// Makes the changes, as those of the entry `index`.
    pub fn commit(self, store: &mut Store, index: Index) {
        self.ranges.iter().for_each(|(span, _)| store.delete_span(span, index));
        for (key, value) in self.keys {
            if is_deleted(&value) { store.delete(&key) } else { store.put(&key, (&value, b""), |_| ()) }
        }
    }
}

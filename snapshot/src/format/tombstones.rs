//! What stands for deleted keys: a tombstone for one key, or one for a whole range.
//!
//! A range tombstone has the index of the entry that deleted the range, and hides the keys of every layer that stands
//! at an earlier entry. Compaction drops those keys; the tombstone goes when no such file is left.

use std::collections::BTreeMap;
use std::ops::Bound;

use raft::Index;

/// The value of a deleted key. The first byte of any other value is not zero.
pub(crate) const DELETED: &[u8] = &[0, 0];

/// Whether a file's value says that its key was deleted.
#[inline]
pub fn is_deleted(value: &[u8]) -> bool {
    value.first().is_none_or(|first| *first == 0)
}

/// The keys from the first up to, and without, the second; `None`: all that follow.
pub type Span<'k> = (&'k [u8], Option<&'k [u8]>);

/// The range tombstones of a store. No two overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeTombstones {
    by_start: BTreeMap<Vec<u8>, Tombstone>,
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Tombstone {
    end: Option<Vec<u8>>,
    index: Index,
}

impl Tombstone {
    fn reaches(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| key < end)
    }

    fn bytes(&self, start: &[u8]) -> usize {
        size_of::<u64>() + 2 * size_of::<u32>() + start.len() + self.end.as_ref().map_or(0, Vec::len)
    }
}

impl RangeTombstones {
    /// Beyond this size a compaction is to drop them, and only very large ranges get one: each flush writes all range tombstones.
    pub const BYTES_MAX: usize = 256 << 10;

    /// The length of the encoded form.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Span<'_>, Index)> {
        self.by_start
            .iter()
            .map(|(start, tombstone)| ((&start[..], tombstone.end.as_deref()), tombstone.index))
    }

    /// The index of the newest.
    pub fn newest(&self) -> Index {
        self.iter().map(|(_, index)| index).max().unwrap_or_default()
    }

    /// Whether a key of the layer that stands at the entry `layer` is deleted.
    pub fn hide(&self, key: &[u8], layer: Index) -> bool {
        self.hiding(key, layer).is_some()
    }

    /// The range that hides a key of the layer that stands at the entry `layer`.
    #[inline]
    pub(crate) fn hiding(&self, key: &[u8], layer: Index) -> Option<Span<'_>> {
        if self.by_start.is_empty() {
            return None;
        }
        let (start, tombstone) = self.last_before(Bound::Included(key))?;
        (tombstone.index > layer && tombstone.reaches(key)).then_some((start, tombstone.end.as_deref()))
    }

    /// Whether one of them may hide a key of a range.
    #[inline]
    pub(crate) fn touch(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
        let start = if let Bound::Included(key) | Bound::Excluded(key) = from { key } else { &[] };
        !self.by_start.is_empty() && self.last_before(to).is_some_and(|(_, last)| last.reaches(start))
    }

    /// The parts of `span` that are deleted already, each with its entry.
    pub(crate) fn within<'a>(&'a self, (start, end): Span<'a>) -> impl Iterator<Item = (Span<'a>, Index)> {
        let before =
            self.by_start.range::<[u8], _>((Bound::Unbounded, end.map_or(Bound::Unbounded, Bound::Excluded)));
        before.rev().take_while(move |(_, older)| older.reaches(start)).map(move |(first, older)| {
            let last = older.end.as_deref().into_iter().chain(end).min();
            ((start.max(&first[..]), last), older.index)
        })
    }

    fn last_before(&self, end: Bound<&[u8]>) -> Option<(&Vec<u8>, &Tombstone)> {
        self.by_start.range::<[u8], _>((Bound::Unbounded, end)).next_back()
    }

    /// Adds the newest, for a span that is not empty. Older ones keep what lies outside of it.
    pub(crate) fn add(&mut self, (start, end): Span<'_>, index: Index) {
        while let Some((first, older)) = self.last_before(end.map_or(Bound::Unbounded, Bound::Excluded))
            && older.reaches(start)
        {
            let (first, older) = (first.clone(), older.clone());
            self.by_start.remove(&first);
            self.bytes -= older.bytes(&first);
            if *first < *start {
                self.insert((&first, Some(start)), older.index);
            }
            if let Some(end) = end.filter(|end| older.reaches(end)) {
                self.insert((end, older.end.as_deref()), older.index);
            }
        }
        self.insert((start, end), index);
    }

    fn insert(&mut self, (start, end): Span<'_>, index: Index) {
        let tombstone = Tombstone { end: end.map(<[u8]>::to_vec), index };
        self.bytes += tombstone.bytes(start);
        self.by_start.insert(start.to_vec(), tombstone);
    }

    /// Drops those for which `is_needed` does not hold.
    pub(crate) fn prune(&mut self, is_needed: impl Fn(Span<'_>, Index) -> bool) {
        self.by_start
            .retain(|start, tombstone| is_needed((start, tombstone.end.as_deref()), tombstone.index));
        self.bytes = self.by_start.iter().map(|(start, tombstone)| tombstone.bytes(start)).sum();
    }

    /// Appends the form that FORMAT.md describes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        for ((start, end), index) in self.iter() {
            out.extend_from_slice(&index.0.to_le_bytes());
            for key in [start, end.unwrap_or_default()] {
                out.extend_from_slice(&u32::try_from(key.len()).expect("keys are short").to_le_bytes());
                out.extend_from_slice(key);
            }
        }
    }

    /// What [`encode`](Self::encode) wrote; `None`: other bytes.
    pub fn decode(mut bytes: &[u8]) -> Option<RangeTombstones> {
        fn key(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
            let (len, rest) = bytes.split_first_chunk()?;
            rest.split_at_checked(u32::from_le_bytes(*len) as usize)
        }
        let mut all = RangeTombstones::default();
        while !bytes.is_empty() {
            let (index, rest) = bytes.split_first_chunk()?;
            let (start, rest) = key(rest)?;
            let (end, rest) = key(rest)?;
            let end = Some(end).filter(|end| !end.is_empty());
            let overlaps = all.last_before(Bound::Unbounded).is_some_and(|(_, last)| last.reaches(start));
            if overlaps || end.is_some_and(|end| end <= start) {
                return None;
            }
            all.insert((start, end), Index(u64::from_le_bytes(*index)));
            bytes = rest;
        }
        Some(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_hidden_by_the_newest_range_that_has_it() {
        let mut rng = fastrand::Rng::with_seed(1);
        let (mut all, mut deleted_at) = (RangeTombstones::default(), [0; 64]);
        for index in 1..2000 {
            let start = rng.u8(..63);
            let end = (rng.u8(..20) > 0).then(|| [(start + rng.u8(1..9)).min(63)]);
            all.add((&[start], end.as_ref().map(|end| &end[..])), Index(index));
            deleted_at[start.into()..end.map_or(64, |[end]| end.into())].fill(index);
            let layer = index.saturating_sub(rng.u64(..20));
            all.prune(|_, at| at.0 > index.saturating_sub(20));
            for (key, at) in (0..).zip(deleted_at) {
                assert_eq!(all.hiding(&[key], Index(layer)).is_some(), at > layer, "{key} in {all:?}");
            }
            let mut bytes = Vec::new();
            all.encode(&mut bytes);
            assert_eq!((bytes.len(), RangeTombstones::decode(&bytes).as_ref()), (all.bytes(), Some(&all)));
            let at = rng.usize(..bytes.len());
            bytes[at] ^= 1 << rng.u8(..8);
            assert_ne!(RangeTombstones::decode(&bytes).as_ref(), Some(&all));
        }
    }

    #[test]
    fn the_encoded_form_is_pinned() {
        let (mut all, mut bytes) = (RangeTombstones::default(), Vec::new());
        all.add((b"a", None), Index(7));
        all.add((b"a", Some(b"bc")), Index(9));
        all.encode(&mut bytes);
        assert_eq!(bytes, b"\x09\0\0\0\0\0\0\0\x01\0\0\0a\x02\0\0\0bc\x07\0\0\0\0\0\0\0\x02\0\0\0bc\0\0\0\0");
    }
}

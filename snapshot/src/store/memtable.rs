//! Keys with their values in memory: a hash table that is cut into segments, each of which holds a range of keys.
//!
//! So a lookup costs what it does in a hash table, and a walk in order has one segment sorted at a time, which remembers its order. One big
//! table would also stop the shard for 460 ms when it grows at 917,504 keys; a segment that is full is split in two, which takes some tens
//! of microseconds.

use std::cell::Cell;
use std::hash::{BuildHasher, Hasher};
use std::ops::Bound;

use foldhash::fast::SeedableRandomState;
use smallvec::SmallVec;

use super::item::{Item, Parts};
use super::segment::{ITEM_BYTES, LEN_MAX, Segment};
use crate::file::hash::prefix;
use crate::format::tombstones::Span;

/// What an item takes in a file beside its key and value, about.
const SAVED_ITEM_BYTES: u64 = 24;

/// About how much memory so many items would take that take `saved_bytes` in files.
pub(super) fn bytes_of_saved(items: u64, saved_bytes: u64) -> u64 {
    saved_bytes.saturating_add(items.saturating_mul(ITEM_BYTES - SAVED_ITEM_BYTES))
}

/// How many keys are [touched](Memtable::touch) at a time: with more, the first ones would be pushed out of the processor's caches again.
const TOUCHED_MAX: usize = 16;

/// The number of recent lookups whose segments are remembered.
const HINTS: usize = 32;

/// A key, hashed once for all layers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sought<'k> {
    pub(super) key: &'k [u8],
    pub(super) spot: Spot,
}

/// Where to look for a key.
#[derive(Clone, Copy, Debug)]
pub struct Spot {
    hash: u32,
    /// The first eight bytes of the key, which compare as the keys do where they differ.
    prefix: u64,
}

/// Some spots, in most cases without an allocation.
pub type Spots = SmallVec<[Spot; TOUCHED_MAX]>;

impl<'k> Sought<'k> {
    #[inline]
    pub(super) fn new(hashes: &SeedableRandomState, key: &'k [u8]) -> Sought<'k> {
        let mut hasher = hashes.build_hasher();
        hasher.write(key);
        Sought { key, spot: Spot { hash: (hasher.finish() >> 32) as u32, prefix: prefix(key) } }
    }

    pub(super) fn item(&self, value: Option<Parts<'_>>) -> Item {
        Item::new(self.key, value)
    }
}

/// A memtable.
#[derive(Debug, Default)]
pub(super) struct Memtable {
    /// With which key each segment's range begins, ascending; the first of all with the empty one.
    starts: Vec<Box<[u8]>>,
    /// Their prefixes: most searches end here.
    prefixes: Vec<u64>,
    segments: Vec<Segment>,
    /// The segments of recent lookups, by their hashes. A command reads and writes the same few keys, which were touched before.
    hints: [Cell<u32>; HINTS],
    len: usize,
    bytes: u64,
}

/// The items of a segment that is replaced or dropped.
fn drain(segment: &mut Segment) -> Vec<(Spot, Item)> {
    segment
        .drain()
        .into_iter()
        .map(|(hash, item)| (Spot { hash, prefix: prefix(item.key()) }, item))
        .collect()
}

impl Memtable {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// About how much memory the items take.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// About what the items take in a file.
    pub(super) fn saved_bytes(&self) -> u64 {
        self.bytes - self.len as u64 * (ITEM_BYTES - SAVED_ITEM_BYTES)
    }

    /// The item of a key.
    #[inline]
    pub(super) fn get(&self, sought: &Sought<'_>) -> Option<&Item> {
        self.segments.get(self.segment_of(sought.spot, sought.key))?.get(sought.spot.hash, sought.key)
    }

    /// Has the items at these spots brought into the processor's caches, and leaves the spots that have none. One short
    /// loop after the other: a processor that waits for memory goes on, but only some hundred instructions far.
    pub(super) fn touch(&self, spots: &mut Spots) {
        if self.is_empty() {
            return;
        }
        // Where several segments begin alike this may be another one: then nothing is gained.
        let segment = |spot: &Spot| {
            let at = self.prefixes.partition_point(|start| *start <= spot.prefix).saturating_sub(1);
            self.hint(*spot).set(u32::try_from(at).unwrap_or(0));
            at
        };
        type Few<T> = SmallVec<[T; TOUCHED_MAX]>;
        let segments: Few<_> = spots.iter().map(|spot| (&self.segments[segment(spot)], spot.hash)).collect();
        segments.iter().for_each(|(segment, hash)| segment.touch(*hash));
        let slots: Few<_> = segments.iter().map(|(segment, hash)| segment.guess(*hash)).collect();
        let items: Few<_> =
            segments.iter().zip(slots).map(|((segment, _), slot)| Some(segment.item(slot?))).collect();
        items.iter().flatten().for_each(|item| item.touch());
        let mut items = items.iter();
        spots.retain(|_| items.next().is_some_and(Option::is_none));
    }

    /// Changes the item of a key, if there is one.
    #[inline]
    pub(super) fn edit<R>(&mut self, sought: &Sought<'_>, edit: impl FnOnce(&mut Item) -> R) -> Option<R> {
        let at = self.segment_of(sought.spot, sought.key);
        self.with_segment(at, |segment| segment.edit(sought.spot.hash, sought.key, edit))?
    }

    /// Changes a segment, and keeps the totals.
    #[inline]
    fn with_segment<R>(&mut self, at: usize, change: impl FnOnce(&mut Segment) -> R) -> Option<R> {
        let segment = self.segments.get_mut(at)?;
        let (len, bytes) = (self.len - segment.len(), self.bytes - segment.bytes());
        let result = change(segment);
        (self.len, self.bytes) = (len + segment.len(), bytes + segment.bytes());
        Some(result)
    }

    /// Sets the value of a key that has an item, and answers what `look` makes of the value before.
    #[inline]
    pub(super) fn set<R>(
        &mut self,
        sought: &Sought<'_>,
        value: Option<Parts<'_>>,
        look: impl FnOnce(Option<&[u8]>) -> R,
    ) -> Option<R> {
        self.edit(sought, |item| {
            let seen = look(item.value());
            item.set(value);
            seen
        })
    }

    /// Adds a key that is not there yet.
    pub(super) fn insert(&mut self, spot: Spot, item: Item) {
        if self.segments.is_empty() {
            self.starts.push(Box::default());
            self.prefixes.push(0);
            self.segments.push(Segment::new(std::iter::empty()));
        }
        let mut at = self.segment_of(spot, item.key());
        if self.segments[at].len() == LEN_MAX {
            self.split(at);
            at = self.segment(spot.prefix, item.key());
        }
        self.with_segment(at, |segment| segment.insert(spot.hash, item));
    }

    /// Takes a key out.
    pub(super) fn remove(&mut self, sought: &Sought<'_>) -> Option<Item> {
        let at = self.segment_of(sought.spot, sought.key);
        let item = self.with_segment(at, |segment| segment.remove(sought.spot.hash, sought.key))??;
        if self.segments[at].len() == 0 {
            self.take_segments(at..at + 1);
        }
        Some(item)
    }

    /// Frees the orders that a flush has left. Each write would keep them up to date for a while.
    pub(super) fn forget_order(&mut self) {
        self.segments.iter_mut().for_each(Segment::forget_order);
    }

    /// Takes out the items of the last segment.
    pub(super) fn pop_segment(&mut self) -> Vec<(Spot, Item)> {
        let all = self.segments.len();
        self.take_segments(all.saturating_sub(1)..all).first_mut().map(drain).unwrap_or_default()
    }

    /// Frees the segment at `hand`, and moves the hand over the next one, round and round.
    pub(super) fn evict_segment(&mut self, hand: &mut usize) {
        let at = *hand % self.segments.len();
        self.take_segments(at..at + 1);
        *hand = at + 1;
    }

    /// Takes the keys of a span out. Whole segments are answered, to be freed later.
    pub(super) fn take_span(&mut self, (start, end): Span<'_>) -> Vec<Segment> {
        let Some(all) = self.segments.len().checked_sub(1) else { return Vec::new() };
        let (first, last) =
            (self.segment(prefix(start), start), end.map_or(all, |end| self.segment(prefix(end), end)));
        for at in [first, last] {
            self.with_segment(at, |segment| {
                let mut items = segment.drain();
                items.retain(|(_, item)| item.key() < start || end.is_some_and(|end| item.key() >= end));
                *segment = Segment::new(items.into_iter());
            });
        }
        let keeps = |at: usize| usize::from(self.segments[at].len() > 0);
        let from = first + keeps(first);
        self.take_segments(from..from.max(last + 1 - keeps(last)))
    }

    /// Takes all keys out, to be freed later.
    pub(super) fn take_all(&mut self) -> Vec<Segment> {
        std::mem::take(self).segments
    }

    fn take_segments(&mut self, range: std::ops::Range<usize>) -> Vec<Segment> {
        self.starts.drain(range.clone());
        self.prefixes.drain(range.clone());
        if !self.starts.is_empty() {
            (self.starts[0], self.prefixes[0]) = (Box::default(), 0);
        }
        let taken: Vec<Segment> = self.segments.drain(range).collect();
        self.len -= taken.iter().map(Segment::len).sum::<usize>();
        self.bytes -= taken.iter().map(Segment::bytes).sum::<u64>();
        taken
    }

    /// The items of a range of keys, in order.
    pub(super) fn range(&self, (from, to): (Bound<&[u8]>, Bound<&[u8]>)) -> Range<'_> {
        let (first, end) = match (from, to) {
            _ if self.is_empty() => (Place::default(), Place::default()),
            (from, to) => (
                match from {
                    Bound::Unbounded => Place::default(),
                    Bound::Included(key) => self.place(key, false),
                    Bound::Excluded(key) => self.place(key, true),
                },
                match to {
                    Bound::Unbounded => Place { segment: self.segments.len() - 1, at: usize::MAX },
                    Bound::Included(key) => self.place(key, true),
                    Bound::Excluded(key) => self.place(key, false),
                },
            ),
        };
        Range { segments: &self.segments, first, end }
    }

    /// The item that stands `count` places behind the first one from a key on. `None` also if tombstones may lie on the way.
    pub(super) fn nth(&self, from: &[u8], mut count: usize) -> Option<&Item> {
        let segments = self.segments.get(self.segment(prefix(from), from)..)?;
        for segment in segments.iter().take_while(|segment| !segment.has_tombstones) {
            let order = segment.order();
            // The search would wait for one line of the processor's cache after the other.
            order.iter().step_by(8).for_each(|place| _ = std::hint::black_box(*place));
            let rest = &order[segment.rank(order, from)..];
            match rest.get(count) {
                Some(place) => return Some(segment.item(place.slot())),
                None => count -= rest.len(),
            }
        }
        None
    }

    /// Where a key stands, or would, or what is behind it.
    fn place(&self, key: &[u8], is_behind: bool) -> Place {
        let segment = self.segment(prefix(key), key);
        let of = &self.segments[segment];
        let order = of.order();
        let at = of.rank(order, key);
        // A walk begins here. Its first items come to the processor's caches together, not one after the other.
        order[at..].iter().take(TOUCHED_MAX).for_each(|place| of.item(place.slot()).touch());
        let is_there = is_behind && order.get(at).is_some_and(|place| of.item(place.slot()).key() == key);
        Place { segment, at: at + usize::from(is_there) }
    }

    fn hint(&self, spot: Spot) -> &Cell<u32> {
        &self.hints[spot.hash as usize % HINTS]
    }

    /// Like [`Memtable::segment`], without a search if the hint is right.
    #[inline]
    fn segment_of(&self, spot: Spot, key: &[u8]) -> usize {
        let at = self.hint(spot).get() as usize;
        if let Some([start, later @ ..]) = self.prefixes.get(at..)
            && *start < spot.prefix
            && later.first().is_none_or(|end| spot.prefix < *end)
        {
            return at;
        }
        let at = self.segment(spot.prefix, key);
        self.hint(spot).set(u32::try_from(at).unwrap_or(0));
        at
    }

    /// The segment whose range has a key; none has this number where there is no segment.
    #[inline]
    fn segment(&self, prefix: u64, key: &[u8]) -> usize {
        let behind = self.prefixes.partition_point(|start| *start <= prefix);
        let mut at = behind.wrapping_sub(1);
        // Of those that begin alike the whole keys tell.
        if self.prefixes.get(at) == Some(&prefix) && *self.starts[at] > *key {
            let first = self.prefixes.partition_point(|start| *start < prefix);
            at = first + self.starts[first..behind].partition_point(|start| **start <= *key);
            at = at.wrapping_sub(1);
        }
        at
    }

    /// Moves the upper half of a segment's range to a new one behind it.
    fn split(&mut self, at: usize) {
        let mut items = drain(&mut self.segments[at]);
        let half = items.len() / 2;
        items.select_nth_unstable_by(half, |a, b| {
            a.0.prefix.cmp(&b.0.prefix).then_with(|| a.1.key().cmp(b.1.key()))
        });
        self.prefixes.insert(at + 1, items[half].0.prefix);
        self.starts.insert(at + 1, items[half].1.key().into());
        let mut items = items.into_iter().map(|(spot, item)| (spot.hash, item));
        self.segments[at] = Segment::new(items.by_ref().take(half));
        self.segments.insert(at + 1, Segment::new(items));
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Place {
    segment: usize,
    /// In the segment's order.
    at: usize,
}

/// The items of a range of keys.
#[derive(Clone, Debug)]
pub(super) struct Range<'t> {
    segments: &'t [Segment],
    first: Place,
    /// Behind the last.
    end: Place,
}

impl<'t> Iterator for Range<'t> {
    type Item = &'t Item;

    fn next(&mut self) -> Option<&'t Item> {
        loop {
            if self.first.segment > self.end.segment {
                return None;
            }
            let segment = self.segments.get(self.first.segment)?;
            let order = segment.order();
            let end = if self.first.segment == self.end.segment { self.end.at } else { usize::MAX };
            if self.first.at < end.min(order.len()) {
                self.first.at += 1;
                return Some(segment.item(order[self.first.at - 1].slot()));
            }
            self.first = Place { segment: self.first.segment + 1, at: 0 };
        }
    }
}

impl<'t> DoubleEndedIterator for Range<'t> {
    fn next_back(&mut self) -> Option<&'t Item> {
        loop {
            if self.first.segment > self.end.segment {
                return None;
            }
            let segment = self.segments.get(self.end.segment)?;
            let order = segment.order();
            let at = self.end.at.min(order.len());
            let first = if self.first.segment == self.end.segment { self.first.at } else { 0 };
            if at > first {
                self.end.at = at - 1;
                return Some(segment.item(order[at - 1].slot()));
            }
            let Some(before) = self.end.segment.checked_sub(1) else {
                self.end.at = 0;
                return None;
            };
            self.end = Place { segment: before, at: usize::MAX };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    type Model = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

    fn owned(item: &Item) -> (Vec<u8>, Option<Vec<u8>>) {
        (item.key().to_vec(), item.value().map(<[u8]>::to_vec))
    }

    /// Keys that begin alike, and keys that do not.
    fn random_key(rng: &mut fastrand::Rng) -> Vec<u8> {
        let number = rng.u32(..5000);
        match number % 4 {
            0 => number.to_le_bytes().to_vec(),
            1 => b"a".repeat(rng.usize(..30)),
            _ => format!("user:profile:{number}").into_bytes(),
        }
    }

    #[test]
    fn a_memtable_agrees_with_a_sorted_map() {
        let mut rng = fastrand::Rng::with_seed(1);
        let hashes = SeedableRandomState::default();
        let (mut table, mut model) = (Memtable::default(), Model::new());
        for step in 0..40_000_u32 {
            let key = random_key(&mut rng);
            let sought = Sought::new(&hashes, &key);
            let value = (rng.u8(..9) > 0).then(|| vec![b'v'; rng.usize(..20)]);
            let parts = value.as_deref().map(|value| value.split_at(value.len() / 2));
            let before = model.get(&key).cloned();
            assert_eq!(table.get(&sought).map(|item| owned(item).1), before, "step {step}");
            if rng.u8(..4) == 0 {
                assert_eq!(table.remove(&sought).map(|item| owned(&item).1), before);
                model.remove(&key);
                continue;
            }
            if step % 2 == 0 {
                table.remove(&sought);
                table.insert(sought.spot, sought.item(parts));
            } else {
                let seen = table.set(&sought, parts, |seen| seen.map(<[u8]>::to_vec));
                assert_eq!(seen, before);
                if seen.is_none() {
                    table.insert(sought.spot, sought.item(parts));
                }
            }
            model.insert(key, value);
            if step % 50 == 0 {
                let (a, b) = (random_key(&mut rng), random_key(&mut rng));
                let (from, to) = if a < b { (a, b) } else { (b, a) };
                let ends = [Bound::Included(&from[..]), Bound::Excluded(&from)][rng.usize(..2)];
                let ends = (
                    ends,
                    [Bound::Included(&to[..]), Bound::Excluded(&to), Bound::Unbounded][rng.usize(..3)],
                );
                if from == to {
                    continue;
                }
                let expected =
                    || model.range::<[u8], _>(ends).map(|(key, value)| (key.clone(), value.clone()));
                assert!(table.range(ends).map(owned).eq(expected()), "step {step}");
                assert!(table.range(ends).rev().map(owned).eq(expected().rev()), "step {step}");
            }
        }
        assert_eq!(table.len, model.len());
        let bytes: usize =
            model.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len)).sum();
        assert_eq!(table.bytes(), bytes as u64 + model.len() as u64 * ITEM_BYTES);
        assert!(table.segments.len() > 4, "segments were split");
        assert!(table.segments.iter().all(|segment| segment.len() <= LEN_MAX));
        let middle = model.keys().nth(model.len() / 2).unwrap().clone();
        let start = model.keys().nth(7).unwrap().clone();
        assert!(!table.take_span((&start, Some(&middle))).is_empty());
        model.retain(|key, _| *key < start || *key >= middle);
        assert!(table.range((Bound::Unbounded, Bound::Unbounded)).map(owned).eq(model));
        while !table.pop_segment().is_empty() {}
        assert_eq!(
            (table.len, table.bytes(), table.range((Bound::Unbounded, Bound::Unbounded)).count()),
            (0, 0, 0)
        );
    }

    #[test]
    fn touching_leaves_what_is_not_there() {
        let hashes = SeedableRandomState::default();
        let mut table = Memtable::default();
        let keys: Vec<[u8; 1]> = (0..100).map(|number| [number]).collect();
        let spots = || keys.iter().map(|key| Sought::new(&hashes, key).spot).collect::<Spots>();
        let mut all = spots();
        table.touch(&mut all);
        assert_eq!(all.len(), 100);
        keys.iter()
            .step_by(2)
            .for_each(|key| table.insert(Sought::new(&hashes, key).spot, Item::new(key, None)));
        table.touch(&mut all);
        let odd = spots().into_iter().skip(1).step_by(2).map(|spot| spot.hash);
        assert!(all.iter().map(|spot| spot.hash).eq(odd));
    }
}

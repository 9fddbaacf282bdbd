//! Keys with their values in memory: a hash table that is cut into segments, each of which holds a range of keys.
//!
//! So a lookup costs what it does in a hash table, and a walk in order has one segment sorted at a time, which remembers its order. One big
//! table would also stop the shard for 460 ms when it grows at 917,504 keys; a segment that is full is split in two, which takes some tens
//! of microseconds.
//!
//! The segments belong to one partition, or to 64 by the application's [`Partitioning`]. Partitions share no item.

mod cursor;
mod lent;
mod partition;

use std::hash::{BuildHasher, Hasher};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use foldhash::fast::SeedableRandomState;
use smallvec::SmallVec;

pub(super) use self::cursor::Cursor;
pub(super) use self::lent::LentTable;
use self::partition::{Partition, drain};
use super::item::{Item, Parts};
use super::segment::{ITEM_BYTES, LEN_MAX, Segment};
use crate::file::hash::prefix;
use crate::format::tombstones::Span;

/// The number of partitions of a store that has more than one.
pub const PARTITIONS: usize = 64;

/// How a store divides its keys in memory. Files know no partitions.
#[derive(Clone, Copy, Debug)]
pub struct Partitioning {
    /// The place of the byte that is a key's partition, modulo [`PARTITIONS`]. A key without that byte belongs to the first.
    ///
    /// It must not depend on later bytes. So the keys that agree up to that byte, a *stretch*, are one range of one partition.
    pub place: fn(&[u8]) -> usize,
    /// A memtable is divided when it has this many items. A walk through a smaller one would often have to merge partitions.
    pub from_items: usize,
}

/// What an item takes in a file beside its key and value, about.
const SAVED_ITEM_BYTES: u64 = 24;

/// About how much memory so many items would take that take `saved_bytes` in files.
pub(super) fn bytes_of_saved(items: u64, saved_bytes: u64) -> u64 {
    saved_bytes.saturating_add(items.saturating_mul(ITEM_BYTES - SAVED_ITEM_BYTES))
}

/// How many keys are [touched](Memtable::touch) at a time: with more, the first ones would be pushed out of the processor's caches again.
pub(super) const TOUCHED_MAX: usize = 16;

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
pub type Spots = SmallVec<Spot, TOUCHED_MAX>;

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
    /// There is none before the first item.
    partitions: Vec<Partition>,
    partitioning: Option<Partitioning>,
    /// The [`Partitioning::place`], once it is divided.
    place: Option<fn(&[u8]) -> usize>,
    /// The segments of recent lookups, by their hashes. A command reads and writes the same few keys, which were touched before.
    hints: [AtomicU32; HINTS],
    len: usize,
    bytes: u64,
}

/// The numbers of a partition and of a segment in it.
type Address = (usize, usize);

impl Memtable {
    pub(super) fn new(partitioning: Option<Partitioning>) -> Memtable {
        Memtable { partitioning, ..Memtable::default() }
    }

    /// Returns all of it, and leaves an empty one with the same partitioning.
    pub(super) fn take(&mut self) -> Memtable {
        std::mem::replace(self, Memtable::new(self.partitioning))
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The first item from a segment and a slot on, in a memtable of one partition. `place` moves behind it.
    pub(super) fn next_unsorted(&self, place: &mut (usize, usize)) -> Option<&Item> {
        loop {
            match self.partitions.first()?.segments.get(place.0)?.next_unsorted(&mut place.1) {
                None => *place = (place.0 + 1, 0),
                item => return item,
            }
        }
    }

    /// The keys of about `count` items, each with the bytes that it stands for. Tombstones stand for nothing.
    pub(super) fn sample(&self, count: usize) -> impl Iterator<Item = (&[u8], u64)> {
        let stride = self.len.div_ceil(count).max(1);
        self.partitions.iter().flat_map(|partition| &partition.segments).flat_map(move |segment| {
            let (mut slot, each) = (0, segment.len().div_ceil(stride).max(1));
            let next = move |_| segment.next_unsorted(&mut slot).inspect(|_| slot += stride - 1);
            let items = (0..each).map_while(next);
            items.filter_map(move |item| {
                let bytes = (item.key().len() + item.value()?.len()) as u64 + SAVED_ITEM_BYTES;
                Some((item.key(), bytes * segment.len() as u64 / each as u64))
            })
        })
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
        let (number, at) = self.address_of(sought.spot, sought.key)?;
        self.partitions[number].segments[at].get(sought.spot.hash, sought.key)
    }

    /// The same in a memtable that threads may share. It leaves no hint, for whose cache line they would contend.
    #[inline]
    pub(super) fn get_shared(&self, sought: &Sought<'_>) -> Option<&Item> {
        let partition = self.partitions.get(self.partition_of(sought.key))?;
        partition
            .segments
            .get(partition.segment(sought.spot.prefix, sought.key))?
            .get(sought.spot.hash, sought.key)
    }

    /// Has the items at these spots brought into the processor's caches, and leaves the spots that have none. One short
    /// loop after the other: a processor that waits for memory goes on, but only some hundred instructions far.
    #[expect(clippy::big_endian_bytes, reason = "a prefix compares as its key does")]
    pub(super) fn touch<const LEAVES_HINTS: bool>(&self, spots: &mut Spots) {
        if self.is_empty() {
            return;
        }
        let (all, mut left) = (&mut spots[..], 0);
        for start in (0..all.len()).step_by(TOUCHED_MAX) {
            let (mut segments, mut slots) = ([None; TOUCHED_MAX], [None; TOUCHED_MAX]);
            for (segment, spot) in segments.iter_mut().zip(&all[start..]) {
                // Where the prefix does not tell, this may be another segment: then nothing is gained.
                let partition = &self.partitions[self.partition_of(&spot.prefix.to_be_bytes())];
                let at = partition.prefixes.partition_point(|start| *start <= spot.prefix).saturating_sub(1);
                if LEAVES_HINTS {
                    self.hint(*spot).store(u32::try_from(at).unwrap_or(0), Relaxed);
                }
                *segment = partition.segments.get(at).inspect(|segment| segment.touch(spot.hash));
            }
            for ((slot, segment), spot) in slots.iter_mut().zip(&segments).zip(&all[start..]) {
                *slot = segment
                    .and_then(|segment| segment.guess(spot.hash))
                    .inspect(|slot| runtime::prefetch(*slot));
            }
            for (slot, at) in slots.iter().zip(start..all.len()) {
                match slot {
                    Some(Some(item)) => item.touch(),
                    _ => (all[left], left) = (all[at], left + 1),
                }
            }
        }
        spots.truncate(left);
    }

    /// Changes the item of a key, if there is one.
    #[inline]
    pub(super) fn edit<R>(&mut self, sought: &Sought<'_>, edit: impl FnOnce(&mut Item) -> R) -> Option<R> {
        let address = self.address_of(sought.spot, sought.key)?;
        self.with_segment(address, |segment| segment.edit(sought.spot.hash, sought.key, edit))
    }

    /// Changes a segment, and keeps the totals.
    #[inline]
    fn with_segment<R>(&mut self, (number, at): Address, change: impl FnOnce(&mut Segment) -> R) -> R {
        let segment = &mut self.partitions[number].segments[at];
        let (len, bytes) = (self.len - segment.len(), self.bytes - segment.bytes());
        let result = change(segment);
        (self.len, self.bytes) = (len + segment.len(), bytes + segment.bytes());
        result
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
        if self.place.is_none()
            && let Some(Partitioning { place, from_items }) = self.partitioning
            && self.len >= from_items
        {
            self.divide(place);
        }
        let (number, mut at) = self.address_of(spot, item.key()).unwrap_or_else(|| {
            let number = self.partition_of(item.key());
            self.partitions.resize_with(self.partitions.len().max(1), Partition::default);
            self.partitions[number] = Partition::new();
            (number, 0)
        });
        let partition = &mut self.partitions[number];
        if partition.segments[at].len() == LEN_MAX {
            partition.split(at);
            at = partition.segment(spot.prefix, item.key());
        }
        self.with_segment((number, at), |segment| segment.insert(spot.hash, item));
    }

    /// Takes an item of the layer above. A tombstone that then hides nothing is dropped.
    pub(super) fn absorb(&mut self, spot: Spot, newer: Item) {
        let Some(mut item) = self.remove(&Sought { key: newer.key(), spot }) else {
            return self.insert(spot, newer);
        };
        item.replace(newer);
        if item.is_live() || item.covers() {
            self.insert(spot, item);
        }
    }

    /// Moves its items from one partition into all.
    #[cold]
    fn divide(&mut self, place: fn(&[u8]) -> usize) {
        let mut segments = self.take_all();
        self.place = Some(place);
        self.partitions.resize_with(PARTITIONS, Partition::default);
        segments.iter_mut().flat_map(drain).for_each(|(spot, item)| self.insert(spot, item));
    }

    /// Takes a key out.
    pub(super) fn remove(&mut self, sought: &Sought<'_>) -> Option<Item> {
        let (number, at) = self.address_of(sought.spot, sought.key)?;
        let item = self.with_segment((number, at), |segment| segment.remove(sought.spot.hash, sought.key))?;
        if self.partitions[number].segments[at].len() == 0 {
            self.take_segments(number, at..at + 1);
        }
        Some(item)
    }

    /// Frees the orders that a flush has left. Each write would keep them up to date for a while.
    pub(super) fn forget_order(&mut self) {
        self.partitions
            .iter_mut()
            .flat_map(|partition| &mut partition.segments)
            .for_each(Segment::forget_order);
    }

    /// Takes out the items of one segment.
    pub(super) fn pop_segment(&mut self) -> Vec<(Spot, Item)> {
        let Some(number) = self.partitions.iter().rposition(|partition| !partition.segments.is_empty())
        else {
            return Vec::new();
        };
        let all = self.partitions[number].segments.len();
        drain(&mut self.take_segments(number, all - 1..all)[0])
    }

    /// Frees the segment at `hand`, which goes round the partitions and their segments.
    pub(super) fn evict_segment(&mut self, hand: &mut usize) {
        while !self.is_empty() {
            let (number, round) = (*hand % self.partitions.len(), *hand / self.partitions.len());
            *hand += 1;
            if let Some(at) = round.checked_rem(self.partitions[number].segments.len()) {
                return drop(self.take_segments(number, at..at + 1));
            }
        }
    }

    /// Takes the keys of a span out. Whole segments are answered, to be freed later.
    pub(super) fn take_span(&mut self, (start, end): Span<'_>) -> Vec<Segment> {
        let mut taken = Vec::new();
        let only = self
            .stretch_of(start)
            .zip(end)
            .filter(|(stretch, end)| end.starts_with(stretch))
            .map(|_| self.partition_of(start));
        for number in (0..self.partitions.len()).filter(|number| only.is_none_or(|only| only == *number)) {
            let Some([first, last]) = self.partitions[number].segments_of((start, end)) else { continue };
            let [keeps_first, keeps_last] = [first, last].map(|at| {
                self.with_segment((number, at), |segment| {
                    let mut items = segment.drain();
                    items.retain(|(_, item)| item.key() < start || end.is_some_and(|end| item.key() >= end));
                    *segment = Segment::new(items.into_iter());
                    usize::from(segment.len() > 0)
                })
            });
            let from = first + keeps_first;
            taken.extend(self.take_segments(number, from..from.max(last + 1 - keeps_last)));
        }
        taken
    }

    /// Takes all keys out, to be freed later.
    pub(super) fn take_all(&mut self) -> Vec<Segment> {
        self.take().partitions.into_iter().flat_map(|partition| partition.segments).collect()
    }

    fn take_segments(&mut self, number: usize, range: std::ops::Range<usize>) -> Vec<Segment> {
        let taken = self.partitions[number].take_segments(range);
        self.len -= taken.iter().map(Segment::len).sum::<usize>();
        self.bytes -= taken.iter().map(Segment::bytes).sum::<u64>();
        taken
    }

    /// The item that stands `count` places behind the first one from a key on. `None` also beyond that key's stretch, or if tombstones may
    /// lie on the way.
    pub(super) fn nth(&self, from: &[u8], count: usize) -> Option<&Item> {
        let stretch = self.stretch_of(from)?;
        self.partitions
            .get(self.partition_of(from))?
            .nth(from, count)
            .filter(|item| item.key().starts_with(stretch))
    }

    /// The first bytes of a key that only keys of its partition begin with, if it has such.
    fn stretch_of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        key.get(..self.place.map_or(0, |place| place(key) + 1))
    }

    #[inline]
    fn partition_of(&self, key: &[u8]) -> usize {
        self.place.and_then(|place| key.get(place(key))).map_or(0, |byte| usize::from(*byte) % PARTITIONS)
    }

    fn hint(&self, spot: Spot) -> &AtomicU32 {
        &self.hints[spot.hash as usize % HINTS]
    }

    /// The segment whose range has a key, without a search if the hint is right.
    #[inline]
    fn address_of(&self, spot: Spot, key: &[u8]) -> Option<Address> {
        let number = self.partition_of(key);
        let (partition, at) = (self.partitions.get(number)?, self.hint(spot).load(Relaxed) as usize);
        if let Some([start, later @ ..]) = partition.prefixes.get(at..)
            && *start < spot.prefix
            && later.first().is_none_or(|end| spot.prefix < *end)
        {
            return Some((number, at));
        }
        let at = partition.segment(spot.prefix, key);
        self.hint(spot).store(u32::try_from(at).ok()?, Relaxed);
        Some((number, at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::ops::Bound::{self, Unbounded};
    use std::ops::RangeBounds;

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
        compare_with_map(None);
    }

    #[test]
    fn a_divided_memtable_agrees_with_a_sorted_map() {
        compare_with_map(Some(Partitioning {
            place: |key| match key.first() {
                Some(b'u') => 13,
                Some(b'a') => 5,
                _ => 0,
            },
            from_items: 500,
        }));
    }

    fn compare_with_map(partitioning: Option<Partitioning>) {
        let mut rng = fastrand::Rng::with_seed(1);
        let hashes = SeedableRandomState::default();
        let (mut table, mut model) = (Memtable::new(partitioning), Model::new());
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
                let is_within = |item: &&Item| RangeBounds::<[u8]>::contains(&ends, item.key());
                assert!(
                    table.walk(ends.0, ends.1, false).take_while(is_within).map(owned).eq(expected()),
                    "step {step}"
                );
                assert!(
                    table.walk(ends.1, ends.0, true).take_while(is_within).map(owned).eq(expected().rev()),
                    "step {step}"
                );
            }
        }
        assert_eq!(table.len, model.len());
        let bytes: usize =
            model.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len)).sum();
        assert_eq!(table.bytes(), bytes as u64 + model.len() as u64 * ITEM_BYTES);
        assert_eq!(table.partitions.len(), partitioning.map_or(1, |_| PARTITIONS));
        assert!(table.partitions.iter().any(|partition| partition.segments.len() > 1), "segments were split");
        let middle = model.keys().nth(model.len() / 2).unwrap().clone();
        let start = model.keys().nth(7).unwrap().clone();
        assert!(!table.take_span((&start, Some(&middle))).is_empty());
        model.retain(|key, _| *key < start || *key >= middle);
        assert!(table.walk(Unbounded, Unbounded, false).map(owned).eq(model));
        while !table.pop_segment().is_empty() {}
        assert_eq!((table.len, table.bytes(), table.walk(Unbounded, Unbounded, false).count()), (0, 0, 0));
    }

    #[test]
    fn touching_leaves_what_is_not_there() {
        let hashes = SeedableRandomState::default();
        let mut table = Memtable::default();
        let keys: Vec<[u8; 1]> = (0..100).map(|number| [number]).collect();
        let spots = || keys.iter().map(|key| Sought::new(&hashes, key).spot).collect::<Spots>();
        let mut all = spots();
        table.touch::<true>(&mut all);
        assert_eq!(all.len(), 100);
        keys.iter()
            .step_by(2)
            .for_each(|key| table.insert(Sought::new(&hashes, key).spot, Item::new(key, None)));
        table.touch::<true>(&mut all);
        let odd = spots().into_iter().skip(1).step_by(2).map(|spot| spot.hash);
        assert!(all.iter().map(|spot| spot.hash).eq(odd));
    }
}

//! The records of one group, in the order of their entries, in one allocation.

use std::ops::{Deref, DerefMut, Range};

use raft::{Index, Term};

use crate::BatchSeq;

/// The initial capacity.
const ROOM_MIN: usize = 4;

/// Consecutive entries of one term in one batch: the unit of the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// Its first entry.
    pub(crate) first: Index,
    /// Live entries from `first` on; fewer than the body holds once `cut`.
    pub(crate) count: u32,
    /// Some entries at the end of the body were truncated.
    pub(crate) cut: bool,
    /// The record was relocated, so it is in a newer segment than its neighbours.
    pub(crate) moved: bool,
    /// There are configurations among its entries.
    pub(crate) memberships: bool,
    /// The term of all its entries.
    pub(crate) term: Term,
    /// The batch that holds it. The segment map gives the batch's location.
    pub(crate) batch: BatchSeq,
    /// Where the body starts, from the start of its batch.
    pub(crate) body_offset: u32,
    /// The size of the whole body.
    pub(crate) body_bytes: u32,
}

impl Record {
    /// Its last live entry.
    #[inline]
    pub(crate) fn last(&self) -> Index {
        Index(self.first.0 + u64::from(self.count) - 1)
    }
}

/// A slice of records that grows at its end and shrinks at both ends. Unlike a `VecDeque` it can read the
/// memory after its last element, which allows a prefetch. With a thousand active groups, that memory is
/// rarely in the CPU's cache.
#[derive(Debug, Default)]
pub(crate) struct Records {
    places: Box<[Record]>,
    /// `places[begin..end]` are in use.
    begin: u32,
    end: u32,
}

impl Deref for Records {
    type Target = [Record];

    #[inline]
    fn deref(&self) -> &[Record] {
        &self.places[self.begin as usize..self.end as usize]
    }
}

impl DerefMut for Records {
    #[inline]
    fn deref_mut(&mut self) -> &mut [Record] {
        &mut self.places[self.begin as usize..self.end as usize]
    }
}

impl Records {
    /// Reads the memory that the next push overwrites.
    #[inline]
    pub(crate) fn peek_next(&self) -> Option<Record> {
        self.places.get(self.end as usize).copied()
    }

    #[inline]
    pub(crate) fn push(&mut self, record: Record) {
        if self.end as usize == self.places.len() {
            self.make_room();
        }
        self.places[self.end as usize] = record;
        self.end += 1;
    }

    /// Moves the records to the front, or doubles the capacity if more than half is in use. So each push
    /// moves at most one record on average.
    #[cold]
    fn make_room(&mut self) {
        if self.len() > self.places.len() / 2 || self.places.is_empty() {
            self.grow(0);
        } else {
            self.places.copy_within(self.begin as usize.., 0);
            (self.begin, self.end) = (0, self.end - self.begin);
        }
    }

    /// Doubles the capacity, and leaves `free` places before the first record.
    fn grow(&mut self, free: usize) {
        let mut larger = vec![Record::default(); ROOM_MIN.max(self.places.len() * 2)];
        larger[free..free + self.len()].copy_from_slice(self);
        let place = |place: usize| u32::try_from(place).expect("fewer records than a log has blocks");
        (self.begin, self.end) = (place(free), place(free + self.len()));
        self.places = larger.into();
    }

    pub(crate) fn pop_last(&mut self) -> Option<Record> {
        let last = self.last().copied()?;
        self.end -= 1;
        Some(last)
    }

    pub(crate) fn pop_first(&mut self) -> Option<Record> {
        let first = self.first().copied()?;
        self.begin += 1;
        Some(first)
    }

    /// Replaces the records in `dead`, which may be empty, by `record`. Shifts the shorter side, because
    /// replay inserts relocated records near the front.
    pub(crate) fn replace(&mut self, dead: Range<usize>, record: Record) {
        if dead.is_empty() && (self.begin == 0 || self.end as usize == self.places.len()) {
            self.grow(self.places.len() / 2 + 1);
        }
        let (begin, end) = (self.begin as usize, self.end as usize);
        let count = u32::try_from(dead.len()).expect("no more than there are");
        if dead.start < end - begin - dead.end {
            self.places.copy_within(begin..begin + dead.start, begin + dead.len() - 1);
            self.begin = self.begin + count - 1;
        } else {
            self.places.copy_within(begin + dead.end..end, begin + dead.start + 1);
            self.end = self.end + 1 - count;
        }
        self[dead.start] = record;
    }

    pub(crate) fn clear(&mut self) {
        (self.begin, self.end) = (0, 0);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    fn record(first: u64) -> Record {
        Record { first: Index(first), count: 1, ..Record::default() }
    }

    /// Random operations, compared with a `VecDeque`.
    #[test]
    fn it_is_a_queue() {
        let mut random = 1_u64;
        for _ in 0..50 {
            let (mut records, mut model) = (Records::default(), VecDeque::new());
            for number in 0..1000 {
                random =
                    random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                match random >> 60 {
                    0..=8 => {
                        records.push(record(number));
                        model.push_back(record(number));
                    }
                    9..=12 => assert_eq!(records.pop_first(), model.pop_front()),
                    13 => assert_eq!(records.pop_last(), model.pop_back()),
                    14 if !model.is_empty() => {
                        let at = (random >> 32) as usize % model.len();
                        let to = (at + 2).min(model.len());
                        records.replace(at..to, record(number));
                        model.drain(at..to);
                        model.insert(at, record(number));
                    }
                    _ if number % 97 == 0 => {
                        records.clear();
                        model.clear();
                    }
                    _ => {}
                }
                assert!(records.iter().eq(&model));
            }
            assert!(records.places.len() <= 1024);
        }
    }

    #[test]
    fn one_that_is_compacted_as_it_grows_keeps_its_memory() {
        let mut records = Records::default();
        for number in 0..10_000 {
            records.push(record(number));
            if records.len() > 24 {
                records.pop_first();
            }
        }
        assert_eq!((records.places.len(), records.len(), records[0].first), (64, 24, Index(9976)));
        assert!(records.peek_next().is_some_and(|old| old.first < Index(9976)) || records.end == 64);
    }
}

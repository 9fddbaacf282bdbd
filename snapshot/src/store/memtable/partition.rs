//! One partition of a memtable: segments in the order of their keys.

use std::ops::Bound;

use super::{Spot, TOUCHED_MAX};
use crate::file::hash::prefix;
use crate::format::tombstones::Span;
use crate::store::item::Item;
use crate::store::segment::Segment;

/// A partition. None of its segments stays empty.
#[derive(Debug, Default)]
pub(super) struct Partition {
    /// With which key each segment's range begins, ascending; the first of all with the empty one.
    starts: Vec<Box<[u8]>>,
    /// Their prefixes: most searches end here.
    pub(super) prefixes: Vec<u64>,
    pub(super) segments: Vec<Segment>,
}

/// The items of a segment that is replaced or dropped.
pub(super) fn drain(segment: &mut Segment) -> Vec<(Spot, Item)> {
    segment
        .drain()
        .into_iter()
        .map(|(hash, item)| (Spot { hash, prefix: prefix(item.key()) }, item))
        .collect()
}

impl Partition {
    /// A partition that is about to get its first item.
    pub(super) fn new() -> Partition {
        Partition {
            starts: vec![Box::default()],
            prefixes: vec![0],
            segments: vec![Segment::new(std::iter::empty())],
        }
    }

    pub(super) fn take_segments(&mut self, range: std::ops::Range<usize>) -> Vec<Segment> {
        self.starts.drain(range.clone());
        self.prefixes.drain(range.clone());
        if !self.starts.is_empty() {
            (self.starts[0], self.prefixes[0]) = (Box::default(), 0);
        }
        self.segments.drain(range).collect()
    }

    /// The first and the last segment of a span, if it has keys here.
    pub(super) fn segments_of(&self, (start, end): Span<'_>) -> Option<[usize; 2]> {
        self.range((Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded))).next()?;
        Some([
            self.segment(prefix(start), start),
            end.map_or(self.segments.len() - 1, |end| self.segment(prefix(end), end)),
        ])
    }

    /// The items of a range of keys, in order.
    pub(super) fn range(&self, (from, to): (Bound<&[u8]>, Bound<&[u8]>)) -> Range<'_> {
        let (first, end) = match (from, to) {
            _ if self.segments.is_empty() => (Place::default(), Place::default()),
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
        let is_there = is_behind && order.get(at).is_some_and(|place| of.item(place.slot()).key() == key);
        Place { segment, at: at + usize::from(is_there) }
    }

    /// The segment whose range has a key; none has this number where there is no segment.
    #[inline]
    pub(super) fn segment(&self, prefix: u64, key: &[u8]) -> usize {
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
    pub(super) fn split(&mut self, at: usize) {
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
#[derive(Clone, Debug, Default)]
pub(super) struct Range<'t> {
    segments: &'t [Segment],
    first: Place,
    /// Behind the last.
    end: Place,
}

impl Range<'_> {
    /// Fetches its first items into the processor's caches together, not one after the other.
    pub(super) fn touch(&self) {
        if let Some(segment) = self.segments.get(self.first.segment) {
            segment.order()[self.first.at..]
                .iter()
                .take(TOUCHED_MAX)
                .for_each(|place| segment.item(place.slot()).touch());
        }
    }
}

impl<'t> Iterator for Range<'t> {
    type Item = &'t Item;

    #[inline]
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

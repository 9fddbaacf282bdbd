//! A walk through all partitions of a memtable. It reads one stretch after the other while they follow closely, and then merges all partitions.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

use smallvec::SmallVec;

use super::partition::{Partition, Range};
use super::{Memtable, PARTITIONS};
use crate::store::item::Item;

/// A walk looks for its next key in this many stretches, each at the cost of one seek, before it seeks in all partitions.
const TRIED_STRETCHES: usize = 4;

/// The items from a key on, ascending or descending.
pub(in crate::store) struct Cursor<'t> {
    descending: bool,
    state: State<'t>,
}

enum State<'t> {
    /// No other partition has keys for the walk.
    Alone(Range<'t>),
    /// No other partition has keys that begin with `stretch`.
    InStretch { items: Range<'t>, stretch: SmallVec<u8, 24>, table: &'t Memtable },
    /// The next item and the further ones of each partition, and their order.
    Merging(Vec<(&'t Item, Range<'t>)>, BinaryHeap<(Rank<'t>, usize)>),
}

/// A key. The greatest rank comes first in a walk.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank<'t> {
    Up(Reverse<&'t [u8]>),
    Down(&'t [u8]),
}

fn rank(item: &Item, descending: bool) -> Rank<'_> {
    if descending { Rank::Down(item.key()) } else { Rank::Up(Reverse(item.key())) }
}

fn seek<'t>(partition: &'t Partition, first: Bound<&[u8]>, descending: bool) -> Range<'t> {
    partition.range(if descending { (Unbounded, first) } else { (first, Unbounded) })
}

#[inline]
fn step<'t>(items: &mut Range<'t>, descending: bool) -> Option<&'t Item> {
    if descending { items.next_back() } else { items.next() }
}

fn key_of(end: Bound<&[u8]>) -> Option<&[u8]> {
    if let Included(key) | Excluded(key) = end { Some(key) } else { None }
}

impl Memtable {
    /// The items from `first` on. The caller must stop at `last`, beyond which some are missing.
    pub(in crate::store) fn walk(
        &self,
        first: Bound<&[u8]>,
        last: Bound<&[u8]>,
        descending: bool,
    ) -> Cursor<'_> {
        let all = &self.partitions[..];
        let of = |number: usize| {
            let items =
                all.get(number).map(|partition| seek(partition, first, descending)).unwrap_or_default();
            // Ends that differ only in their last bytes have few items between them.
            let is_narrow = matches!((key_of(first), key_of(last)), (Some([from @ .., _]), Some([to @ .., _])) if from.len() > 4 && from == to);
            if !descending && !is_narrow {
                items.touch();
            }
            items
        };
        let state = match self.stretch_of(key_of(first).unwrap_or_default()) {
            None => State::merging(all, first, descending),
            Some([]) => State::Alone(of(0)),
            Some(stretch @ [.., byte]) => {
                let items = of(usize::from(*byte) % PARTITIONS);
                match key_of(last).is_some_and(|last| last.starts_with(stretch)) {
                    true => State::Alone(items),
                    false => State::InStretch { items, stretch: SmallVec::from(stretch), table: self },
                }
            }
        };
        Cursor { descending, state }
    }
}

impl<'t> State<'t> {
    fn merging(all: &'t [Partition], first: Bound<&[u8]>, descending: bool) -> State<'t> {
        runtime::mark!("store.merges_partitions");
        let ranges = all.iter().map(|partition| seek(partition, first, descending));
        let nexts =
            Vec::from_iter(ranges.filter_map(|mut items| Some((step(&mut items, descending)?, items))));
        let order = nexts.iter().map(|(item, _)| rank(item, descending)).zip(0..).collect();
        State::Merging(nexts, order)
    }

    /// The ascending walk from the stretch `first` on, if that or one of the next has a key.
    fn in_near_stretch(table: &'t Memtable, first: &[u8]) -> Option<State<'t>> {
        let mut stretch = SmallVec::from(first);
        for byte in (*first.last()?..=u8::MAX).take(TRIED_STRETCHES) {
            *stretch.last_mut()? = byte;
            table.stretch_of(&stretch).filter(|own| own.len() == first.len())?;
            let items = seek(&table.partitions[usize::from(byte) % PARTITIONS], Included(&stretch), false);
            if items.clone().next().is_some_and(|item| item.key().starts_with(&stretch)) {
                return Some(State::InStretch { items, stretch, table });
            }
        }
        None
    }

    /// The walk beyond all keys that begin with `stretch`.
    fn beyond(table: &'t Memtable, stretch: &[u8], descending: bool) -> State<'t> {
        let all = &table.partitions;
        match stretch.iter().rposition(|byte| *byte < u8::MAX) {
            _ if descending => State::merging(all, Excluded(stretch), true),
            Some(at) if !runtime::mutant!("store.walk_ends_with_stretch") => {
                let first = [&stretch[..at], &[stretch[at] + 1]].concat();
                State::in_near_stretch(table, &first)
                    .unwrap_or_else(|| State::merging(all, Included(&first), false))
            }
            _ => State::Alone(Range::default()),
        }
    }
}

impl Cursor<'_> {
    /// Fetches the next items of an ascending walk into the processor's caches.
    pub(in crate::store) fn touch(&self) {
        if let State::Alone(items) | State::InStretch { items, .. } = &self.state {
            items.touch();
        }
    }
}

impl<'t> Iterator for Cursor<'t> {
    type Item = &'t Item;

    #[inline]
    fn next(&mut self) -> Option<&'t Item> {
        loop {
            match &mut self.state {
                State::Alone(items) => return step(items, self.descending),
                State::InStretch { items, stretch, table } => match step(items, self.descending) {
                    Some(item) if item.key().starts_with(stretch) => return Some(item),
                    _ => self.state = State::beyond(table, stretch, self.descending),
                },
                State::Merging(nexts, order) => {
                    let mut first = order.peek_mut()?;
                    let (item, items) = &mut nexts[first.1];
                    let Some(next) = step(items, self.descending) else {
                        PeekMut::pop(first);
                        return Some(item);
                    };
                    first.0 = rank(next, self.descending);
                    return Some(std::mem::replace(item, next));
                }
            }
        }
    }
}

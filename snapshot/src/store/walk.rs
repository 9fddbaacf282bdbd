//! A range of keys through several layers.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::rc::Rc;

use raft::Index;

use super::memtable::{self, Memtable};
use super::tombstones::{DELETED, RangeTombstones, is_deleted};
use crate::cache::lookups::{Lookups, NotYet};
use crate::cache::open_file::{Miss, OpenFile};
use crate::cache::pager::Bytes;
use crate::file::reader::{Access, FileItems, FileItemsBack};

/// The ends of a range of keys.
pub type Ends<'k> = (Bound<&'k [u8]>, Bound<&'k [u8]>);

type Pair<'a> = (&'a [u8], &'a [u8]);

/// The first key of a range that begins so.
pub(super) fn start_of(from: Bound<&[u8]>) -> Vec<u8> {
    match from {
        Unbounded => Vec::new(),
        Included(key) => key.to_vec(),
        Excluded(key) => [key, &[0]].concat(),
    }
}

/// The first key behind a range that ends so.
pub(super) fn end_of(to: Bound<&[u8]>) -> Option<Vec<u8>> {
    match to {
        Unbounded => None,
        Included(key) => Some(start_of(Excluded(key))),
        Excluded(key) => Some(key.to_vec()),
    }
}

/// Sorted keys, some of them with a tombstone for a value.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Changes(&'a BTreeMap<Vec<u8>, Vec<u8>>),
    Memtable(&'a Memtable),
    File(&'a Rc<OpenFile>, Access),
}

enum Cursor<'a> {
    Changes(btree_map::Range<'a, Vec<u8>, Vec<u8>>),
    Memtable(memtable::Range<'a>),
    Up(FileItems<'a, Bytes>, &'a Rc<OpenFile>),
    Down(FileItemsBack<'a, Bytes>, &'a Rc<OpenFile>),
}

impl<'a> Source<'a> {
    fn seek(self, first: Bound<&[u8]>, descending: bool) -> Result<Cursor<'a>, Miss> {
        let ends = if descending { (Unbounded, first) } else { (first, Unbounded) };
        match self {
            Source::Changes(changes) => Ok(Cursor::Changes(changes.range::<[u8], _>(ends))),
            Source::Memtable(table) => Ok(Cursor::Memtable(table.range(ends))),
            Source::File(open, access) => {
                let cursor = if descending {
                    open.file
                        .items_below_by(end_of(first).as_deref(), access)
                        .map(|items| Cursor::Down(items, open))
                } else {
                    open.file.items_from_by(&start_of(first), access).map(|items| Cursor::Up(items, open))
                };
                cursor.map_err(|error| Miss::of(error, open))
            }
        }
    }
}

impl<'a> Cursor<'a> {
    #[inline]
    fn next(&mut self, descending: bool) -> Result<Option<Pair<'a>>, Miss> {
        let (item, open) = match self {
            Cursor::Changes(changes) => {
                let next = if descending { changes.next_back() } else { changes.next() };
                return Ok(next.map(|(key, value)| (&key[..], &value[..])));
            }
            Cursor::Memtable(items) => {
                let next = if descending { items.next_back() } else { items.next() };
                return Ok(next.map(|item| (item.key(), item.value().unwrap_or(DELETED))));
            }
            Cursor::Up(items, open) => (items.next(), open),
            Cursor::Down(items, open) => (items.next(), open),
        };
        Ok(item.transpose().map_err(|error| Miss::of(error, open))?.map(|item| (item.key, item.value)))
    }
}

struct Layer<'a> {
    source: Source<'a>,
    /// The entry that it stands at, for range tombstones.
    index: Index,
    cursor: Cursor<'a>,
    next: Option<Pair<'a>>,
}

/// What the layers of a walk share.
struct Course<'a> {
    last: Bound<Vec<u8>>,
    descending: bool,
    /// Of the store, and of a command under way.
    tombstones: [Option<&'a RangeTombstones>; 2],
}

impl<'a> Course<'a> {
    #[inline]
    fn is_before(&self, key: &[u8], other: &[u8]) -> bool {
        if self.descending { key > other } else { key < other }
    }

    #[inline]
    fn reaches(&self, key: &[u8]) -> bool {
        match &self.last {
            Unbounded => true,
            Included(last) => !self.is_before(last, key),
            Excluded(last) => self.is_before(key, last),
        }
    }

    /// Finds a layer's next key. A deleted range is passed in one step.
    #[inline]
    fn advance(&self, layer: &mut Layer<'a>) -> Result<(), Miss> {
        layer.next = None;
        while let Some(pair) = layer.cursor.next(self.descending)?.filter(|(key, _)| self.reaches(key)) {
            let behind =
                match self.tombstones.iter().flatten().find_map(|all| all.hiding(pair.0, layer.index)) {
                    Some((start, _)) if self.descending => Excluded(start),
                    Some((_, Some(end))) => Included(end),
                    Some((_, None)) => break,
                    None => {
                        layer.next = Some(pair);
                        break;
                    }
                };
            runtime::mark!("store.range_passed");
            layer.cursor = layer.source.seek(behind, self.descending)?;
        }
        Ok(())
    }
}

/// Keys in order, ascending or descending, each with its newest value.
///
/// The first [`NotYet`] is the last item.
pub struct Items<'a> {
    /// Newest first.
    layers: Vec<Layer<'a>>,
    course: Course<'a>,
    lookups: Option<&'a Lookups>,
    /// A block of each file that cannot go on: one round loads them all.
    misses: Vec<Miss>,
    passed_bytes: usize,
}

impl<'a> Items<'a> {
    /// A walk through `sources`, the newest first, each with the entry that it stands at. Misses are told to `lookups`.
    pub(super) fn new(
        sources: impl Iterator<Item = (Source<'a>, Index)>,
        (from, to): Ends<'_>,
        descending: bool,
        tombstones: [Option<&'a RangeTombstones>; 2],
        lookups: Option<&'a Lookups>,
    ) -> Items<'a> {
        let (first, last) = if descending { (to, from) } else { (from, to) };
        let course = Course { last: last.map(<[u8]>::to_vec), descending, tombstones };
        let (mut layers, mut misses) = (Vec::new(), Vec::new());
        for (source, index) in sources {
            let layer = source.seek(first, descending).and_then(|cursor| {
                let mut layer = Layer { source, index, cursor, next: None };
                course.advance(&mut layer).map(|()| layer)
            });
            match layer {
                Ok(layer) => layers.extend(layer.next.is_some().then_some(layer)),
                Err(miss) => misses.push(miss),
            }
        }
        Items { layers, course, lookups, misses, passed_bytes: 0 }
    }

    /// The next key, also a deleted one.
    fn next_entry(&mut self) -> Option<Result<Pair<'a>, NotYet>> {
        if !self.misses.is_empty() {
            self.layers.clear();
            let misses = std::mem::take(&mut self.misses);
            let Some(lookups) = self.lookups else { return Some(Err(NotYet)) };
            return lookups.walk_missed(misses, self.passed_bytes, self.course.descending).err().map(Err);
        }
        if self.lookups.is_some_and(Lookups::has_given_up) && !self.layers.is_empty() {
            self.layers.clear();
            return Some(Err(NotYet));
        }
        let nexts = self.layers.iter().enumerate().filter_map(|(at, layer)| Some((layer.next?, at)));
        let ((key, value), newest) = nexts
            .reduce(|first, other| if self.course.is_before(other.0.0, first.0.0) { other } else { first })?;
        for (older, layer) in self.layers[newest..].iter_mut().enumerate() {
            if let Some((_, value)) = layer.next.filter(|(other, _)| older == 0 || *other == key) {
                self.passed_bytes += key.len() + value.len();
                if let Err(miss) = self.course.advance(layer) {
                    self.misses.push(miss);
                }
            }
        }
        Some(Ok((key, value)))
    }

    /// All keys, also deleted ones.
    pub(super) fn entries(mut self) -> impl Iterator<Item = Result<Pair<'a>, NotYet>> {
        std::iter::from_fn(move || self.next_entry())
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Result<(&'a [u8], &'a [u8]), NotYet>;

    fn next(&mut self) -> Option<Self::Item> {
        std::iter::from_fn(|| self.next_entry())
            .find(|entry| !entry.is_ok_and(|(_, value)| is_deleted(value)))
    }
}

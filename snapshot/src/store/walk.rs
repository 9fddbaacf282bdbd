//! A range of keys through several layers.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

use raft::Index;

use super::memtable::{self, Memtable};
use super::sealed::Sealed;
use crate::cache::lookups::{Lookups, NotYet};
use crate::cache::open_file::{Miss, OpenFile};
use crate::cache::pager::Bytes;
use crate::file::hash::compare;
use crate::file::key_blocks::Brief;
use crate::file::reader::{Detail, Reader};
use crate::file::reader::{FileItems, FileItemsBack};
use crate::format::tombstones::Span;
use crate::format::tombstones::{DELETED, RangeTombstones, is_deleted};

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

/// The direction of a walk, and what it reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Up(Detail),
    Down,
}

impl Way {
    pub(super) fn of(descending: bool) -> Way {
        if descending { Way::Down } else { Way::Up(Detail::Values) }
    }
}

/// Sorted keys, some of them with a tombstone for a value.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Changes(&'a BTreeMap<Vec<u8>, Vec<u8>>),
    Memtable(&'a Memtable),
    /// Files that follow each other by their keys.
    Run(&'a [Arc<OpenFile>], Reader<'a>),
}

enum Cursor<'a> {
    Changes(btree_map::Range<'a, Vec<u8>, Vec<u8>>),
    /// With the number of its steps.
    Memtable(memtable::Cursor<'a>, usize),
    Up(FileItems<'a, Bytes>, &'a Arc<OpenFile>),
    Down(FileItemsBack<'a, Bytes>, &'a Arc<OpenFile>),
}

impl<'a> Source<'a> {
    /// Sealed memtables as the layers of a walk.
    pub(super) fn of_sealed(tables: &'a [Sealed]) -> impl Iterator<Item = (Source<'a>, Index)> {
        tables.iter().rev().map(|sealed| (Source::Memtable(&sealed.table), sealed.index))
    }

    /// The further files of a run, each with the key at which a walk enters it.
    fn next_files(&self, way: Way) -> impl Iterator<Item = (&'a [u8], Index)> + use<'a> {
        let run = if let Source::Run(run, _) = *self { run } else { &[] };
        (1..run.len()).map(move |step| match way {
            Way::Up(_) => (run[step].first_key(), run[step].index()),
            Way::Down => (run[run.len() - 1 - step].last_key(), run[run.len() - 1 - step].index()),
        })
    }

    /// A cursor from `first` on. A run then keeps only the files beyond that of the cursor, and that one.
    fn seek(
        &mut self,
        first: Bound<&[u8]>,
        &Course { ref last, way, .. }: &Course<'_>,
    ) -> Result<Cursor<'a>, Miss> {
        let ends = if way == Way::Down { (Unbounded, first) } else { (first, Unbounded) };
        match self {
            Source::Changes(changes) => Ok(Cursor::Changes(changes.range::<[u8], _>(ends))),
            Source::Memtable(table) => {
                Ok(Cursor::Memtable(table.walk(first, last.as_ref().map(Vec::as_slice), way == Way::Down), 0))
            }
            Source::Run(run, reader) => match way {
                Way::Up(detail) => {
                    let start = start_of(first);
                    *run = &run[run[..run.len() - 1].partition_point(|open| open.last_key() < &start[..])..];
                    let open = &run[0];
                    open.file
                        .items_from_by(&start, detail, *reader)
                        .map(|items| Cursor::Up(items, open))
                        .map_err(|error| Miss::of(error, open))
                }
                Way::Down => {
                    let end = end_of(first);
                    *run = &run[..=run[1..]
                        .partition_point(|open| end.as_deref().is_none_or(|end| open.first_key() < end))];
                    let open = &run[run.len() - 1];
                    open.file
                        .items_below_by(end.as_deref(), *reader)
                        .map(|items| Cursor::Down(items, open))
                        .map_err(|error| Miss::of(error, open))
                }
            },
        }
    }
}

impl<'a> Cursor<'a> {
    fn file(&self) -> Option<&'a OpenFile> {
        if let Cursor::Up(_, open) | Cursor::Down(_, open) = *self { Some(open) } else { None }
    }

    #[inline]
    fn next(&mut self, descending: bool) -> Result<Option<Pair<'a>>, Miss> {
        let (item, open) = match self {
            Cursor::Changes(changes) => {
                let next = if descending { changes.next_back() } else { changes.next() };
                return Ok(next.map(|(key, value)| (&key[..], &value[..])));
            }
            Cursor::Memtable(items, steps) => return Ok(next_in_memory(items, steps, descending)),
            Cursor::Up(items, open) => (items.next(), open),
            Cursor::Down(items, open) => (items.next(), open),
        };
        Ok(item.transpose().map_err(|error| Miss::of(error, open))?.map(|item| (item.key, item.value)))
    }
}

#[inline(always)] // its result would travel through memory
fn next_in_memory<'a>(
    items: &mut memtable::Cursor<'a>,
    steps: &mut usize,
    descending: bool,
) -> Option<Pair<'a>> {
    *steps += 1;
    if steps.is_multiple_of(memtable::TOUCHED_MAX) && !descending {
        items.touch();
    }
    items.next().map(|item| (item.key(), item.value().unwrap_or(DELETED)))
}

struct Layer<'a> {
    source: Source<'a>,
    /// The entry that it stands at, for range tombstones. Each file of a run has its own.
    index: Index,
    cursor: Cursor<'a>,
    next: Option<Pair<'a>>,
}

/// What the layers of a walk share.
struct Course<'a> {
    last: Bound<Vec<u8>>,
    way: Way,
    /// Of the store, and of a command under way, if any of them lies in the range.
    tombstones: [Option<&'a RangeTombstones>; 2],
}

impl<'a> Course<'a> {
    #[inline]
    fn is_before(&self, key: &[u8], other: &[u8]) -> bool {
        let order = compare(key, other);
        if self.way == Way::Down { order.is_gt() } else { order.is_lt() }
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
        loop {
            let behind = match layer.cursor.next(self.way == Way::Down)? {
                Some((key, _)) if !self.reaches(key) => return Ok(()),
                Some(pair) => match self.hiding(pair.0, layer) {
                    None => {
                        layer.next = Some(pair);
                        return Ok(());
                    }
                    Some(span) => self.behind(span, layer),
                },
                None => layer
                    .source
                    .next_files(self.way)
                    .next()
                    .map(|(key, _)| key)
                    .filter(|key| self.reaches(key))
                    .map(Included),
            };
            let Some(behind) = behind else { return Ok(()) };
            layer.cursor = layer.source.seek(behind, self)?;
        }
    }

    #[inline]
    fn hiding(&self, key: &[u8], layer: &Layer<'a>) -> Option<Span<'a>> {
        let mut lists = self.tombstones.iter().flatten();
        lists.find_map(|all| all.hiding(key, layer.cursor.file().map_or(layer.index, OpenFile::index)))
    }

    /// Where a layer goes on behind a deleted range. A further file may be newer than the deletion.
    fn behind(&self, (start, end): Span<'a>, layer: &Layer<'a>) -> Option<Bound<&'a [u8]>> {
        runtime::mark!("store.range_passed");
        let mut within = layer
            .source
            .next_files(self.way)
            .take_while(|(key, _)| start <= *key && end.is_none_or(|end| *key < end));
        let is_hidden = |key, file| {
            self.tombstones.iter().flatten().any(|all| all.hiding(key, file) == Some((start, end)))
        };
        match within.find(|(key, file)| !is_hidden(key, *file)) {
            Some((key, _)) => Some(Included(key)),
            None if self.way == Way::Down => Some(Excluded(start)),
            None => end.map(Included),
        }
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
    pub(super) misses: Vec<Miss>,
    passed_bytes: usize,
    /// The last value came from a key block.
    was_brief: bool,
}

impl<'a> Items<'a> {
    /// A walk through `sources`, the newest first, each with the entry that it stands at. Misses are told to `lookups`, or else kept.
    pub(super) fn new(
        sources: impl Iterator<Item = (Source<'a>, Index)>,
        (from, to): Ends<'_>,
        way: Way,
        tombstones: [Option<&'a RangeTombstones>; 2],
        lookups: Option<&'a Lookups>,
    ) -> Items<'a> {
        let (first, last) = if way == Way::Down { (to, from) } else { (from, to) };
        let tombstones = tombstones.map(|all| all.filter(|all| all.touch(from, to)));
        let course = Course { last: last.map(<[u8]>::to_vec), way, tombstones };
        let (mut layers, mut misses) = (Vec::new(), Vec::new());
        for (mut source, index) in
            sources.filter(|(source, _)| !matches!(source, Source::Memtable(table) if table.is_empty()))
        {
            let layer = source.seek(first, &course).and_then(|cursor| {
                let mut layer = Layer { source, index, cursor, next: None };
                course.advance(&mut layer).map(|()| layer)
            });
            match layer {
                Ok(layer) => layers.extend(layer.next.is_some().then_some(layer)),
                Err(miss) => misses.push(miss),
            }
        }
        Items { layers, course, lookups, misses, passed_bytes: 0, was_brief: false }
    }

    /// The next key, also a deleted one.
    pub(super) fn next_entry(&mut self) -> Option<Result<Pair<'a>, NotYet>> {
        if !self.misses.is_empty() {
            self.layers.clear();

            let Some(lookups) = self.lookups else { return Some(Err(NotYet)) };
            return lookups
                .walk_missed(
                    std::mem::take(&mut self.misses),
                    self.passed_bytes,
                    self.course.way == Way::Down,
                )
                .err()
                .map(Err);
        }
        if self.lookups.is_some_and(Lookups::has_given_up) && !self.layers.is_empty() {
            self.layers.clear();
            return Some(Err(NotYet));
        }
        let nexts = self.layers.iter().enumerate().filter_map(|(at, layer)| Some((layer.next?, at)));
        let ((key, value), newest) = nexts
            .reduce(|first, other| if self.course.is_before(other.0.0, first.0.0) { other } else { first })?;
        self.was_brief = self.course.way == Way::Up(Detail::Briefs)
            && self.layers[newest].cursor.file().is_some_and(|open| open.file.has_key_blocks());
        for (older, layer) in self.layers[newest..].iter_mut().enumerate() {
            if let Some((_, value)) =
                layer.next.filter(|(other, _)| older == 0 || compare(other, key).is_eq())
            {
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

    /// The keys that exist, of a walk for [`Detail::Briefs`].
    pub(super) fn briefs(mut self) -> impl Iterator<Item = Result<(&'a [u8], Brief<'a>), NotYet>> {
        std::iter::from_fn(move || Some(self.next()?.map(|(key, value)| (key, self.brief(value)))))
    }

    /// The same with `None` for each deleted key.
    pub(super) fn briefs_and_tombstones(
        mut self,
    ) -> impl Iterator<Item = Result<(&'a [u8], Option<Brief<'a>>), NotYet>> {
        std::iter::from_fn(move || {
            Some(
                self.next_entry()?.map(|(key, value)| (key, (!is_deleted(value)).then(|| self.brief(value)))),
            )
        })
    }

    /// The front of the last value.
    fn brief(&self, value: &'a [u8]) -> Brief<'a> {
        if self.was_brief { Brief::decode(value) } else { Brief::whole(value) }
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Result<(&'a [u8], &'a [u8]), NotYet>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        // One table in memory needs no merging, and misses no block.
        while let [Layer { cursor: Cursor::Memtable(items, steps), next, .. }] = &mut self.layers[..]
            && let ([None, None], None, []) = (self.course.tombstones, self.lookups, &self.misses[..])
        {
            let (key, value) = (*next)?;
            *next = next_in_memory(items, steps, self.course.way == Way::Down)
                .filter(|(key, _)| self.course.reaches(key));
            if !is_deleted(value) {
                return Some(Ok((key, value)));
            }
        }
        std::iter::from_fn(|| self.next_entry())
            .find(|entry| !entry.is_ok_and(|(_, value)| is_deleted(value)))
    }
}

//! The files of a group's snapshot, as its machine sees them.

use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

use raft::Index;
use smallvec::SmallVec;

use super::walk::Way;
use super::walk::{Items, Source};
use crate::cache::lookups::{Lookups, NotYet};
use crate::cache::open_file::{Miss, OpenFile};
use crate::cache::pager::Bytes;
use crate::error::SnapshotError;
use crate::file::hash::{key_hash, prefix};
use crate::file::pins::Pins;
use crate::file::reader::{Access, SortedFile};
use crate::file::reader::{Detail, Reader};
use crate::format::manifest::FileReference;
use crate::format::tombstones::RangeTombstones;
use crate::format::tombstones::Span;
use crate::machine::frozen::CheckEntry;

/// Background work has so many blocks loaded at a time: some milliseconds of reading.
pub(super) const BACKGROUND_BLOCKS: usize = 256;

/// A lookup asks the filters of this many runs together: about the reads that a processor has in flight.
const RUNS_AT_ONCE: usize = 8;

/// A value, and the entry that its file stands at.
pub(super) type Found<'a> = Option<(&'a [u8], Index)>;

/// The entries of a group's snapshot, read where they lie in its files: of each key the newest.
///
/// While a machine looks ahead or answers a query, not all of them are in memory. The engine loads
/// what was missing, drops what the machine said or that it panicked, and asks again. [`Saved::get`] answers then as if the key were not
/// there; [`Saved::try_get`] tells the two apart, so that `?` ends a query that would be dropped. In all other calls what is
/// missing is waited for. Should the files be found damaged, what is asked for seems not to be there, and the node ends before anybody
/// hears of that.
#[derive(Clone, Debug)]
pub struct Saved {
    pub(super) version: Arc<Version>,
    pub(super) lookups: Lookups,
    pins: Pins,
}

/// The open files of one checkpoint. Threads share it, and none of its files is deleted while it lives.
#[derive(Debug)]
pub struct Version {
    /// Newest first. The files of a run follow each other by their keys.
    runs: Vec<Vec<Arc<OpenFile>>>,
    /// For each run, the prefixes of the first keys of its files.
    prefixes: Vec<Vec<u64>>,
    items: u64,
    plain_bytes: u64,
}

impl Version {
    /// A reader for the calling thread, which loads missing blocks itself.
    pub fn reader(self: Arc<Version>) -> Saved {
        Saved { version: self, lookups: Lookups::default(), pins: Pins::default() }
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &Arc<OpenFile>> {
        self.runs.iter().flatten()
    }

    pub(super) fn sources<'a>(&'a self, reader: Reader<'a>) -> impl Iterator<Item = (Source<'a>, Index)> {
        self.runs.iter().map(move |run| (Source::Run(run, reader), run[0].index()))
    }

    /// The file of a run in whose range a key lies.
    #[inline]
    fn file_of(&self, run: usize, key: &[u8]) -> &Arc<OpenFile> {
        let (run, prefixes, wanted) = (&self.runs[run], &self.prefixes[run][1..], prefix(key));
        let (below, to) = (
            prefixes.partition_point(|first| *first < wanted),
            prefixes.partition_point(|first| *first <= wanted),
        );
        &run[below + run[1..][below..to].partition_point(|open| open.first_key() <= key)]
    }

    /// Whether the filter of a file that is newer than `open` lets a key pass.
    pub(super) fn has_newer(&self, open: &OpenFile, key: &[u8]) -> bool {
        let files = (0..self.runs.len()).map(|run| self.file_of(run, key));
        files.take_while(|other| !std::ptr::eq(&***other, open)).any(|newer| newer.file.passes_filter(key))
    }

    pub(super) fn search<'a>(&'a self, key: &[u8], reader: Reader<'a>) -> Result<Found<'a>, Miss> {
        let Some(oldest) = self.runs.len().checked_sub(1) else { return Ok(None) };
        let upper = if runtime::mutant!("store.reads_oldest_file") { 0 } else { oldest };
        if let found @ Some(_) = self.search_filtered(key, upper, reader)? {
            return Ok(found);
        }
        let open = self.file_of(oldest, key);
        let found = open.file.get_by(key, reader).map_err(|error| Miss::of(error, open))?;
        Ok(found.map(|value| (value, open.index())))
    }

    /// Searches the `upper` newest runs, and reads a block only if its filter may hold the key.
    #[inline]
    fn search_filtered<'a>(
        &'a self,
        key: &[u8],
        upper: usize,
        reader: Reader<'a>,
    ) -> Result<Found<'a>, Miss> {
        let hash = key_hash(key);
        for first in (0..upper).step_by(RUNS_AT_ONCE) {
            // The filters of several runs are found before any is read, so that the processor waits for their memory only once.
            let files = (first..upper.min(first + RUNS_AT_ONCE)).map(|run| self.file_of(run, key));
            let mut filters = SmallVec::<_, RUNS_AT_ONCE>::from_iter(files.map(|open| (open, None)));
            filters.iter_mut().for_each(|(open, filter)| *filter = open.file.filter_of_key(key, hash));
            filters.retain(|(_, filter)| filter.is_none_or(|filter| filter.may_hold(hash)));
            for (open, _) in filters {
                let found = open.file.get_filtered_by(key, reader).map_err(|error| Miss::of(error, open))?;
                if let Some(value) = found {
                    return Ok(Some((value, open.index())));
                }
            }
        }
        Ok(None)
    }
}

impl Saved {
    pub(crate) fn new(files: Vec<Arc<OpenFile>>, lookups: Lookups) -> Saved {
        let runs: Vec<Vec<_>> = files
            .chunk_by(|one, next| one.file.summary().precedes(next.file.summary()))
            .map(<[_]>::to_vec)
            .collect();
        let version = Version {
            prefixes: runs
                .iter()
                .map(|run| run.iter().map(|open| prefix(open.first_key())).collect())
                .collect(),
            runs,
            items: files.iter().map(|open| open.file.summary().items).fold(0, u64::saturating_add),
            plain_bytes: files.iter().map(|open| open.reference.plain_bytes).fold(0, u64::saturating_add),
        };
        Saved { version: Arc::new(version), lookups, pins: Pins::default() }
    }

    /// Newest first.
    pub(crate) fn files(&self) -> impl Iterator<Item = &Arc<OpenFile>> {
        self.version.files()
    }

    /// Its files, for another thread.
    #[doc(hidden)]
    pub fn version(&self) -> Arc<Version> {
        Arc::clone(&self.version)
    }

    /// The files that may have keys of a span.
    pub(super) fn files_within<'a>(
        &'a self,
        (start, end): Span<'a>,
    ) -> impl Iterator<Item = &'a Arc<OpenFile>> {
        self.version.runs.iter().flat_map(move |run| {
            run[run.partition_point(|open| open.last_key() < start)..]
                .iter()
                .take_while(move |open| end.is_none_or(|end| open.first_key() < end))
        })
    }

    /// Lets go of the decompressed blocks that were read.
    #[inline]
    pub(super) fn release_blocks(&mut self) {
        self.pins.release();
    }

    pub(super) fn plain_bytes(&self) -> u64 {
        self.version.plain_bytes
    }

    /// Maps files, newest first, for a tool that has verified them. Every lookup waits for its block.
    #[doc(hidden)]
    pub fn mapped(files: &[(PathBuf, FileReference)], check: CheckEntry) -> Result<Saved, SnapshotError> {
        let open = |(path, reference): &(PathBuf, FileReference)| {
            let bytes = Bytes::open(path, 0).map_err(|error| SnapshotError::io(path, "read", error))?;
            Ok(Arc::new(OpenFile {
                file: SortedFile::open(bytes, path)?,
                reference: *reference,
                check,
                guard: None,
            }))
        };
        Ok(Saved::new(files.iter().map(open).collect::<Result<_, SnapshotError>>()?, Lookups::default()))
    }

    /// The damage that a lookup in [mapped](Saved::mapped) files has met.
    #[doc(hidden)]
    pub fn take_damage(&self) -> Option<SnapshotError> {
        self.lookups.take_damage()
    }

    /// The newest value under a key, which may say that it [was deleted](crate::Frozen::changes). `None`: it is not there, or, in a
    /// query or a look ahead, [not in memory yet](Saved::try_get).
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.try_get(key).ok().flatten()
    }

    /// The newest value under a key, which may say that it [was deleted](crate::Frozen::changes).
    ///
    /// # Errors
    /// [`NotYet`], in queries and looks ahead only: whatever the machine answers, it is asked again.
    pub fn try_get(&self, key: &[u8]) -> Result<Option<&[u8]>, NotYet> {
        Ok(self.find(key)?.map(|(value, _)| value))
    }

    pub(super) fn find(&self, key: &[u8]) -> Result<Found<'_>, NotYet> {
        if self.lookups.has_given_up() {
            return Err(NotYet);
        }
        let found = self.search(key, self.lookups.access());
        self.lookups.count(found.is_err());
        found.or_else(|miss| self.lookups.missed(miss).map(|()| None))
    }

    /// The same in resident blocks. Nothing is loaded for it, and a new key seldom touches a block, whose pages may be gone.
    pub(super) fn find_resident(&self, key: &[u8]) -> Result<Found<'_>, NotYet> {
        let reader = Reader { access: Access::Resident, pins: &self.pins };
        self.version.search_filtered(key, self.version.runs.len(), reader).or_else(|miss| match miss {
            Miss::NotResident(..) => Err(NotYet),
            Miss::Damaged(_) => self.lookups.missed(miss).map(|()| None),
        })
    }

    fn search(&self, key: &[u8], access: Access) -> Result<Found<'_>, Miss> {
        self.version.search(key, Reader { access, pins: &self.pins })
    }

    /// Whether no lookup misses.
    pub(super) fn is_resident(&self) -> bool {
        self.files().all(|open| open.is_resident())
    }

    /// All keys from `key` on, ascending, each with its newest value. In a query or a look ahead it ends before what is not in memory
    /// yet; the machine is asked again then.
    pub fn entries_from<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        self.walk(key, None).entries().map_while(Result::ok)
    }

    /// The keys from `key` on that `tombstones` do not hide.
    pub(super) fn walk<'a>(&'a self, key: &[u8], tombstones: Option<&'a RangeTombstones>) -> Items<'a> {
        let ends = (Bound::Included(key), Bound::Unbounded);
        Items::new(
            self.sources(self.lookups.access()),
            ends,
            Way::Up(Detail::Values),
            [tombstones, None],
            Some(&self.lookups),
        )
    }

    /// The files as layers of a walk.
    pub(super) fn sources(&self, access: Access) -> impl Iterator<Item = (Source<'_>, Index)> {
        self.version.sources(Reader { access, pins: &self.pins })
    }

    /// Says whether what was looked at last was not all in memory. Does not keep the files. Of tests.
    #[doc(hidden)]
    pub fn has_missed(&self) -> impl Fn() -> bool + use<> {
        let lookups = self.lookups.clone();
        move || lookups.has_missed()
    }

    /// All entries but those of the ranges that the head names as `deleted`, and nothing is noted; `None` if some are damaged. Of tests, which watch.
    #[doc(hidden)]
    pub fn peek(&self, deleted: impl FnOnce(&[u8]) -> RangeTombstones) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
        let own = self.clone();
        let head = own.search(b"", Access::Peek).ok()?;
        let (all, tombstones) = ((Bound::Unbounded, Bound::Unbounded), head.map(|(head, _)| deleted(head)));
        Items::new(own.sources(Access::Peek), all, Way::Up(Detail::Values), [tombstones.as_ref(), None], None)
            .entries()
            .map(|entry| entry.ok().map(|(key, value)| (key.to_vec(), value.to_vec())))
            .collect()
    }

    /// The entry that the newest file stands at. Of tests.
    #[doc(hidden)]
    pub fn id(&self) -> Option<raft::EntryId> {
        self.files().next().map(|open| open.reference.name.id)
    }

    /// How long the files are, in bytes.
    pub fn bytes(&self) -> u64 {
        self.files().map(|open| open.reference.bytes).sum()
    }

    /// How many entries they have, counting each that newer ones hide.
    pub fn items(&self) -> u64 {
        self.version.items
    }

    /// Looks at what is in memory and nothing else, for background work that can go on later. `Err`: something was missing, which
    /// the engine loads now; what `look` came to then is to be taken for an attempt that stopped there.
    pub fn at_hand<R>(&self, look: impl FnOnce() -> R) -> Result<R, R> {
        self.lookups.resident_only(BACKGROUND_BLOCKS, look)
    }
}

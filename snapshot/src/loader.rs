//! Opens the files of a checkpoint and loads their blocks, beside the shard's turns.

use std::cell::Cell;
use std::future::Future;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use runtime::Disk;

use crate::cache::blocks::Copies;
use crate::cache::blocks::{BlockCache, Load};
use crate::cache::open_file::{Mapping, OpenFile, of_items};
use crate::cache::pager::{Bytes, Pager, Pages, Read, share_core};
use crate::compaction::merge::Merge;
use crate::compaction::output::SLICE_BYTES;
use crate::error::{Damage, SnapshotError};
use crate::file::block::Item;
use crate::file::places::PageCheck;
use crate::file::reader::Section;
use crate::file::reader::{CheckPass, SortedFile};
use crate::file::stream::FileStream;
use crate::folder::Folder;
use crate::folder::registry::Use;
use crate::format::file::{BLOCK_BYTES, PAGE_BYTES};
use crate::format::manifest::{FileReference, Manifest};
use crate::machine::frozen::CheckEntry;
use crate::store::saved::Saved;

/// Lets the shard's turns go first, for up to the given time while they have work. Background work awaits it
/// between two slices.
pub type Pause = Rc<dyn Fn(Duration) -> Pin<Box<dyn Future<Output = ()>>>>;

/// Files that are opened at a time. A join of up to 30 futures polls all of them, which the simulator's pauses need.
const OPENED_MAX: usize = 30;

/// The bytes that one job verifies while clients are served: under a millisecond of work.
const VERIFIED_BYTES: usize = 1 << 20;
/// The bytes of a job while the loader hurries. More, because each job costs a turn of the shard.
const VERIFIED_BYTES_HURRIED: usize = 8 << 20;
/// The bytes of a job that is followed by a rest.
const VERIFIED_BYTES_RESTING: usize = 512 << 10;

/// How the files of a checkpoint are opened.
#[derive(Clone, Copy, Debug)]
pub struct OpenMode {
    /// All blocks are loaded and verified. Else only the first of the newest file is, where a machine keeps its head.
    pub is_whole: bool,
    /// The core is left alone half of the time: peers serve for this node, maybe on the same machine.
    pub rests: bool,
}

/// Opens a shard's files and loads their blocks. Clones share the folder and the cache.
#[derive(Clone)]
pub struct Loader<D: Disk> {
    /// The files.
    pub folder: Folder<D>,
    /// Which of their blocks are resident.
    pub cache: Rc<BlockCache>,
    /// Awaited between two slices.
    pub pause: Pause,
    /// No client is served yet, or flushes must keep up.
    pub hurries: Rc<Cell<bool>>,
    /// Where the pages of the files come from.
    pub pager: Pager,
}

type File = SortedFile<Bytes>;

impl<D: Disk> Loader<D> {
    /// The loader of a shard that starts: it hurries, and never pauses.
    pub fn new(folder: Folder<D>, pager: Pager, cache_bytes_max: u64) -> Loader<D> {
        let pause: Pause = Rc::new(|_rest| Box::pin(std::future::ready(())));
        let cache = Rc::new(BlockCache::new(cache_bytes_max));
        Loader { folder, cache, pause, hurries: Rc::new(Cell::new(true)), pager }
    }

    /// How many files, and groups, are opened at a time. Whole files beside clients are read one after the other.
    pub fn opened_at_once(&self, mode: OpenMode) -> usize {
        let is_waited_for = self.hurries.get() && !mode.rests;
        if mode.is_whole && !is_waited_for { 1 } else { OPENED_MAX }
    }

    /// Opens the files of a checkpoint. Each entry passes `check` when its block is loaded.
    ///
    /// # Errors
    /// `Io`, `Corrupt` or `Mismatch`; `Item`, with what `check` said.
    pub async fn open(
        &self,
        manifest: &Manifest,
        check: CheckEntry,
        mode: OpenMode,
    ) -> Result<Saved, SnapshotError> {
        let files = files_of(manifest);
        let open = async |reference: &FileReference| {
            if let Some(open) = self.cache.find(reference) {
                return Ok::<_, SnapshotError>(open);
            }
            let open = self.open_file(*reference, check, mode, files.first() == Some(reference)).await?;
            Ok(self.cache.add(open, !mode.is_whole || self.fits()))
        };
        let mut opened = Vec::new();
        for some in files.chunks(self.opened_at_once(mode)) {
            opened.extend(try_join_all(some.iter().map(&open)).await?);
        }
        self.release_evicted().await?;
        Ok(Saved::new(opened, self.cache.lookups().clone()))
    }

    /// Whether the cache can hold all files of the shard.
    pub fn fits(&self) -> bool {
        self.folder.plain_bytes() <= self.cache.bytes_max()
    }

    /// Opens files of a running group. If they do not fit into the cache, it loads only indexes and filters, and so evicts nothing.
    ///
    /// # Errors
    /// As for [`Loader::open`].
    pub async fn open_new(&self, files: &[FileReference], check: CheckEntry) -> Result<Saved, SnapshotError> {
        let (mode, mut opened) = (OpenMode { is_whole: self.fits(), rests: false }, Vec::new());
        for reference in files {
            if let Some(open) = self.cache.find(reference) {
                opened.push(open);
                continue;
            }
            let open = self
                .cache
                .add(self.open_file(*reference, check, mode, opened.is_empty()).await?, mode.is_whole);
            if !open.file.has_section(Section::Filters) {
                let sections = [Section::Index, Section::Filters]
                    .map(|section| Load::new(Arc::clone(&open), Some(section)));
                self.load(&sections).await?;
                self.cache.loaded(&sections);
            }
            opened.push(open);
        }
        self.release_evicted().await?;
        Ok(Saved::new(opened, self.cache.lookups().clone()))
    }

    /// The files of a checkpoint, if all of them are open.
    pub fn opened(&self, manifest: &Manifest) -> Option<Saved> {
        let files = manifest.files().map(|file| self.cache.find(file)).collect::<Option<_>>()?;
        Some(Saved::new(files, self.cache.lookups().clone()))
    }

    /// The encoding of a file, if that is open.
    pub fn encoding_of(&self, file: &FileReference) -> Option<crate::Encoding> {
        self.cache.find(file).map(|open| open.file.summary().encoding)
    }

    /// Each step is a job of its own: of many files, the reads of all are under way before the first is waited for.
    async fn open_file(
        &self,
        reference: FileReference,
        check: CheckEntry,
        mode: OpenMode,
        is_newest: bool,
    ) -> Result<OpenFile, SnapshotError> {
        let path = self.folder.path(reference.name);
        // A newer checkpoint may have replaced it meanwhile.
        let gone = |gone| SnapshotError::io(&path, "use", io::Error::new(io::ErrorKind::NotFound, gone));
        let guard = self.folder.hold(reference.name, Use::Serving).map_err(gone)?;
        let mut file = self.open_ends(path, is_newest && !mode.is_whole).await?;
        file.expect(&reference)?;
        if mode.is_whole || file.bytes().map().is_none() {
            file = self.load_whole(file, check, mode.rests).await?;
        } else if is_newest {
            file = self.load_first_block(file, check).await?;
        }
        Ok(OpenFile { file, reference, check, guard: Some(Arc::new(guard)) })
    }

    async fn open_ends(&self, path: PathBuf, reads_front_ahead: bool) -> Result<File, SnapshotError> {
        let disk = self.folder.disk();
        let bytes = self.pager.open(disk, &path).await;
        let bytes = bytes.map_err(|error| SnapshotError::io(&path, "read", error))?;
        let ends = Read {
            ranges: bytes.ends().into(),
            bytes: bytes.clone(),
            path: path.clone(),
            pages: Pages::AtOnce,
        };
        let open = move || {
            let mut file = SortedFile::open(bytes, &path)?;
            file.pages = PageCheck::new(Bytes::is_cached);
            if reads_front_ahead {
                let front = 0..file.bytes().len().min(PAGE_BYTES + BLOCK_BYTES);
                let begun = file.bytes().read_ahead([front, file.first_entry_range()]);
                begun.map_err(|error| SnapshotError::io(&path, "read", error))?;
            }
            Ok(file)
        };
        self.pager.run(disk, vec![ends], false, open).await
    }

    async fn load_first_block(&self, file: File, check: CheckEntry) -> Result<File, SnapshotError> {
        let entry = (file.first_entry_range(), Pages::AtOnce);
        let (file, place) = self.step(file, entry, false, File::first_place).await?;
        let Some(place) = place else { return Ok(file) };
        let verify =
            move |file: &File| place.check(&file.bytes()[place.range()], file.path(), of_items(check));
        let (file, block) = self.step(file, (place.range(), Pages::AtOnce), false, verify).await?;
        file.set_resident(0, &place, block);
        Ok(file)
    }

    async fn load_whole(&self, file: File, check: CheckEntry, rests: bool) -> Result<File, SnapshotError> {
        let is_raw = !file.summary().encoding.compresses();
        let (hurries, fits) = (self.hurries.get(), is_raw && self.cache.has_room(file.bytes().len() as u64));
        let (bytes, rest) = match (rests, hurries) {
            (true, _) => (VERIFIED_BYTES_RESTING, Duration::ZERO),
            (false, true) => (VERIFIED_BYTES_HURRIED, Duration::ZERO),
            (false, false) => (VERIFIED_BYTES, runtime::REST),
        };
        let pages = match (hurries, fits) {
            (false, _) => Pages::Gently,
            (true, false) => Pages::AtOnce,
            (true, true) => Pages::Huge,
        };
        let begin = move |file: &File| {
            if fits && file.bytes().map().is_some_and(|map| !map.keep()) {
                tracing::trace!(path = %file.path().display(), "the system may take a snapshot file's memory back");
            }
            let pass = CheckPass::default();
            Ok(Some((file.next_checked(&pass, bytes)?, pass)))
        };
        let sections = (file.sections_range(), Pages::Huge);
        let (mut file, mut next) = self.step(file, sections, false, begin).await?;
        while let Some((range, mut pass)) = next {
            let verify = move |file: &File| {
                let more = file.check_some(&mut pass, bytes, of_items(check))?;
                Ok(more.then_some((file.next_checked(&pass, bytes)?, pass)))
            };
            (file, next) = self.step(file, (range, pages), rests, verify).await?;
            (self.pause)(rest).await;
        }
        Ok(file)
    }

    /// Runs a job on one range of a file that is being opened.
    async fn step<T: Send + 'static>(
        &self,
        file: File,
        (range, pages): (Range<usize>, Pages),
        rests: bool,
        job: impl FnOnce(&File) -> Result<T, SnapshotError> + Send + 'static,
    ) -> Result<(File, T), SnapshotError> {
        let reads = vec![read_of(&file, vec![range], pages)];
        self.pager
            .run(self.folder.disk(), reads, rests, move || job(&file).map(|result| (file, result)))
            .await
    }

    /// Reads and verifies one round of blocks, all at once. They count from [`BlockCache::loaded`] on.
    ///
    /// # Errors
    /// `Io` or `Corrupt`; `Item`, with what a machine's check said.
    pub async fn load(&self, loads: &[Load]) -> Result<(), SnapshotError> {
        self.release_evicted().await?;
        let (mut reads, mut jobs) = (Vec::new(), Vec::new());
        // Where the files exceed the cache, the system takes mapped pages back, and a shard would wait for its indexes.
        let mut room = if loads.iter().all(|load| load.section.is_none()) || self.fits() {
            0
        } else {
            self.cache.room_for_sections()
        };
        for load in loads {
            let (file, check) = (&load.open.file, load.open.check);
            let section = load.section.map(|section| file.section(section));
            let copied = section.map(|section| section.range()).filter(|range| range.len() as u64 <= room);
            room -= copied.as_ref().map_or(0, |range| range.len() as u64);
            let places: Vec<_> = load.blocks.values().copied().collect();
            let ranges =
                places.iter().map(|place| place.range()).chain(section.map(|section| section.range()));
            reads.push(read_of(file, ranges.collect(), Pages::AtOnce));
            let (bytes, path) = (file.bytes().clone(), file.path().to_path_buf());
            jobs.push(move || {
                section.map_or(Ok(()), |section| section.check(&bytes, &path))?;
                let blocks = places.iter().map(|place| {
                    share_core();
                    place.check(&bytes[place.range()], &path, of_items(check))
                });
                Ok(Copies {
                    section: copied.map(|range| bytes[range].into()),
                    blocks: blocks.collect::<Result<_, _>>()?,
                })
            });
        }
        let copies: Vec<Copies> = self
            .pager
            .run(self.folder.disk(), reads, false, move || jobs.into_iter().map(|job| job()).collect())
            .await?;
        loads.iter().zip(copies).for_each(|(load, copies)| *load.copies.borrow_mut() = copies);
        Ok(())
    }

    /// Whether [`collect`](Self::collect) has work.
    pub fn has_garbage(&self) -> bool {
        self.cache.has_closed() || self.folder.has_garbage()
    }

    /// Unmaps the closed files on a thread that may wait, and then has the folder [delete](Folder::collect) the unused ones.
    ///
    /// # Errors
    /// As for [`Folder::collect`].
    pub async fn collect(&self) -> Result<usize, SnapshotError> {
        let closed = self.cache.take_closed();
        if !closed.is_empty() {
            let close = move || {
                closed.into_iter().for_each(Mapping::close);
                Ok(())
            };
            self.pager.run(self.folder.disk(), Vec::new(), false, close).await?;
        }
        self.folder.collect().await
    }

    /// Gives the pages of evicted blocks back to the system.
    async fn release_evicted(&self) -> Result<(), SnapshotError> {
        let evicted = self.cache.take_evicted();
        if evicted.is_empty() {
            return Ok(());
        }
        let release = move || {
            for (bytes, ranges) in evicted {
                let Some(map) = bytes.map() else { continue };
                ranges.into_iter().for_each(|range| map.give_back(range));
            }
            Ok(())
        };
        self.pager.run(self.folder.disk(), Vec::new(), false, release).await
    }

    /// Hands every entry of a checkpoint to `take`, the oldest file first: for machines that hold their state themselves.
    ///
    /// # Errors
    /// `Io`, `Corrupt` or `Mismatch`; `Item`, with what `take` said.
    pub async fn read_entries(
        &self,
        manifest: &Manifest,
        mut take: impl FnMut(Item<'_>) -> Result<(), String>,
    ) -> Result<(), SnapshotError> {
        for reference in files_of(manifest).iter().rev() {
            let path = self.folder.path(reference.name);
            let mut scan = FileStream::scan_of(self.folder.disk(), &path, reference).await?;
            let (mut found, mut slice_bytes) = (0, 0);
            while let Some(blocks) = scan.next().await? {
                for item in blocks.items() {
                    let item = item?;
                    take(item).map_err(|reason| SnapshotError::Item { path: path.clone(), reason })?;
                    found += 1;
                    slice_bytes += item.key.len() + item.value.len();
                    if slice_bytes >= SLICE_BYTES {
                        slice_bytes = 0;
                        (self.pause)(runtime::REST).await;
                    }
                }
            }
            if found != scan.summary().items {
                return Err(Damage::new(reference.bytes, "the count of items is wrong").of(&path));
            }
        }
        Ok(())
    }

    /// Hands the newest entry of each key to `take`, in order, with the entry at which its file stands.
    ///
    /// # Errors
    /// As for [`Loader::read_entries`].
    pub async fn read_merged(
        &self,
        manifest: &Manifest,
        mut take: impl FnMut(Item<'_>, raft::Index) -> Result<(), String>,
    ) -> Result<(), SnapshotError> {
        let (mut merge, mut slice_bytes) =
            (Merge::open(self.folder.disk(), self.folder.located(&manifest.runs), b"").await?, 0);
        while let Some((item, file)) = merge.peek_with_file().await? {
            take(item, file).map_err(|reason| SnapshotError::Item {
                path: self.folder.path(manifest.runs[0][0].name),
                reason,
            })?;
            slice_bytes += item.key.len() + item.value.len();
            merge.pass();
            if slice_bytes >= SLICE_BYTES {
                slice_bytes = 0;
                (self.pause)(runtime::REST).await;
            }
        }
        Ok(())
    }
}

fn files_of(manifest: &Manifest) -> Vec<FileReference> {
    manifest
        .files()
        .copied()
        .take(if runtime::mutant!("restore.newest_file_only") { 1 } else { usize::MAX })
        .collect()
}

fn read_of(file: &File, ranges: Vec<Range<usize>>, pages: Pages) -> Read {
    Read { bytes: file.bytes().clone(), path: file.path().to_path_buf(), ranges, pages }
}

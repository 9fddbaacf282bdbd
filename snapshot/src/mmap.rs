//! Mapping a complete snapshot file, or a temporary one that only grows: the only unsafe code of this crate.
#![expect(unsafe_code, reason = "a mapping is only as safe as the file is still")]

use std::cell::Cell;
use std::fs;
use std::io;
use std::ops::{Deref, Range};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use memmap2::{Advice, Mmap, UncheckedAdvice};
use rustix::mm::{MlockFlags, mlock_with, munlock};

const EIO: i32 = 5;
const EFAULT: i32 = 14;
/// Of x86-64, and of most others.
const LARGE_PAGE_BYTES: usize = 2 << 20;
/// One part in so many of the memory that this process may use is left: what is kept cannot be taken back when it is short.
const LEFT_TO_OTHERS: u64 = 4;
/// This much more is left for a long reply and the work of one large request.
const LEFT_TO_REQUESTS_BYTES: u64 = 1 << 30;
/// Of more at a time the system begins to read a part only, without a word: at least `read_ahead_kb` of the disk, which is so much unless it
/// was changed.
const READ_AHEAD_BYTES: usize = 128 << 10;
/// So much is given up at a time: meanwhile no other thread of the process can get memory from the system.
const GIVEN_UP_BYTES: usize = 8 << 20;

/// A complete snapshot file in the address space.
///
/// Bytes that are not resident are read when they are touched, and the touching thread waits for the disk; if the
/// disk fails it dies of SIGBUS. So [`Map::populate`] is called on a thread that may wait, before a shard reads.
#[derive(Debug)]
pub struct Map {
    map: Mmap,
    is_kept: AtomicBool,
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) taken: simulated::TakenPages,
}

impl Map {
    /// Maps the whole file at `path` read-only, for access in random order. Opens files, so not on a shard's thread.
    ///
    /// The caller holds the file's [`Guard`](crate::Guard) for as long as the map lives.
    ///
    /// # Errors
    ///
    /// What the system says.
    pub fn open(path: &Path) -> io::Result<Map> {
        let file = fs::File::open(path)?;
        // SAFETY: the bytes under a `&[u8]` must not change. Complete snapshot files are never written again: they
        // are made under another name, synced, then renamed, and while a guard is held not deleted. Nobody else
        // writes in the data directory, which is locked.
        let map = unsafe { Mmap::map(&file)? };
        map.advise(Advice::Random)?;
        Ok(Map {
            map,
            is_kept: AtomicBool::new(false),
            #[cfg(any(test, feature = "simulation"))]
            taken: Default::default(),
        })
    }

    /// Has the system keep what of the file comes to memory until some of it is [given back](Map::give_back): else it may take pages
    /// back that were not touched for a while, and whoever reads them next waits for the disk. False: it may all the same, as this
    /// process may not lock as much (`ulimit -l`, or CAP_IPC_LOCK), or too little memory would be left to others.
    pub fn keep(&self) -> bool {
        let bytes = self.map.len();
        if !leaves_enough(bytes as u64) {
            return false;
        }
        // SAFETY: the range is that of the mapping, whose contents and rights stay as they are.
        let kept = unsafe { mlock_with(self.map.as_ptr().cast_mut().cast(), bytes, MlockFlags::ONFAULT) };
        self.is_kept.store(kept.is_ok(), Relaxed);
        kept.is_ok()
    }

    /// Whether the system has agreed to [keep](Map::keep) it.
    pub(crate) fn is_kept(&self) -> bool {
        self.is_kept.load(Relaxed)
    }

    /// The system may take back all of it again.
    fn give_up(&self) {
        if !self.is_kept.swap(false, Relaxed) {
            return;
        }
        for part in self.map.chunks(GIVEN_UP_BYTES) {
            // SAFETY: the range is within the mapping, whose contents and rights stay as they are.
            let given_up = unsafe { munlock(part.as_ptr().cast_mut().cast(), part.len()) };
            let _as_far_as_it_lets = given_up;
        }
    }

    /// Reads the pages of `range` into memory and waits until they are there, without the risk of a SIGBUS: run on a
    /// thread that may block. They may be evicted again, unless they are [kept](Map::keep).
    ///
    /// # Errors
    ///
    /// What the system says: EIO when the disk cannot read them, or the file has become shorter; EINVAL before Linux 5.14.
    pub fn populate(&self, range: Range<usize>) -> io::Result<()> {
        // For pages that are read in random order the system reads none ahead: asked for one by one they would come one by one.
        self.read_ahead(range.clone())?;
        self.await_pages(range)
    }

    /// The same for pages that are [on their way](Map::read_ahead).
    pub(crate) fn await_pages(&self, range: Range<usize>) -> io::Result<()> {
        self.map.advise_range(Advice::PopulateRead, range.start, range.len()).map_err(unreadable)
    }

    /// The same for bytes that are to stay in memory, in pages as large as the system has for files: a processor finds its way to
    /// more of them, so reads in random order are faster. What stands around the range comes with it, up to 2 MiB on each side.
    ///
    /// # Errors
    ///
    /// As for [`Map::populate`].
    pub fn populate_for_long(&self, range: Range<usize>) -> io::Result<()> {
        let start = range.start / LARGE_PAGE_BYTES * LARGE_PAGE_BYTES;
        let end = range.end.next_multiple_of(LARGE_PAGE_BYTES).min(self.map.len());
        let bytes = end.saturating_sub(start);
        let advise = |advice| self.map.advise_range(advice, start, bytes);
        if advise(Advice::HugePage).is_err() {
            return self.populate(range); // the system has none
        }
        // Where it has none for this file it reads it in order, as any other.
        let populated = advise(Advice::Sequential).and_then(|()| advise(Advice::PopulateRead));
        // If they are evicted later, who reads one block waits for that alone.
        advise(Advice::NoHugePage)?;
        advise(Advice::Random)?;
        populated.map_err(unreadable)
    }

    /// Whether all pages of `range` are in the system's cache at this moment. It waits for no disk. `None`: the system does not tell.
    pub(crate) fn is_cached(&self, range: Range<usize>) -> Option<bool> {
        let page_bytes = rustix::param::page_size();
        let bytes = self.map.get(range.start / page_bytes * page_bytes..range.end)?;
        let mut pages = vec![0_u8; bytes.len().div_ceil(page_bytes)];
        // SAFETY: the range is within the mapping and begins at a page, and `pages` has a byte for each of its pages.
        let refused =
            unsafe { libc::mincore(bytes.as_ptr().cast_mut().cast(), bytes.len(), pages.as_mut_ptr()) };
        (refused == 0).then(|| pages.iter().all(|page| page & 1 == 1))
    }

    /// Begins to read the pages of `range`, and waits for nothing.
    ///
    /// # Errors
    ///
    /// What the system says.
    pub fn read_ahead(&self, range: Range<usize>) -> io::Result<()> {
        range.clone().step_by(READ_AHEAD_BYTES).try_for_each(|start| {
            let bytes = READ_AHEAD_BYTES.min(range.end - start);
            self.map.advise_range(Advice::WillNeed, start, bytes)
        })
    }

    /// Takes the pages that are wholly in `range` out of the address space, as far as the system lets it. They are counted
    /// as this process's memory no more, and read again when they are touched.
    pub fn give_back(&self, range: Range<usize>) {
        let page_bytes = rustix::param::page_size();
        let (start, end) = (range.start.next_multiple_of(page_bytes), range.end / page_bytes * page_bytes);
        if start >= end {
            return;
        }
        self.give_up();
        // SAFETY: pages of a shared mapping of a file that does not change come back with the same bytes.
        let given = unsafe { self.map.unchecked_advise_range(UncheckedAdvice::DontNeed, start, end - start) };
        let _as_far_as_it_lets = given;
    }

    /// The same for all of its pages, a part at a time.
    pub(crate) fn give_back_all(&self) {
        let bytes = self.map.len();
        (0..bytes)
            .step_by(GIVEN_UP_BYTES)
            .for_each(|start| self.give_back(start..bytes.min(start + GIVEN_UP_BYTES)));
    }
}

impl Deref for Map {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.map
    }
}

/// A [`Spill`] is mapped, and written to the disk, in windows of this size.
const WINDOW_BYTES: usize = 16 << 20;

/// A file without a name, to which bytes are added and from which they are borrowed.
pub(crate) struct Spill {
    file: fs::File,
    windows: elsa::FrozenVec<Box<memmap2::MmapRaw>>,
    /// The used part of the last window.
    filled: Cell<usize>,
}

/// The place of some bytes in a [`Spill`].
pub(crate) struct Spilled {
    window: usize,
    range: Range<usize>,
}

impl Spill {
    pub fn create(dir: &Path) -> io::Result<Spill> {
        let file =
            fs::File::options().read(true).write(true).mode(0o600).custom_flags(libc::O_TMPFILE).open(dir)?;
        Ok(Spill { file, windows: elsa::FrozenVec::new(), filled: Cell::new(WINDOW_BYTES) })
    }

    /// Adds at most a window of bytes. It may wait for the disk.
    pub fn push(&self, bytes: &[u8]) -> io::Result<Spilled> {
        if self.filled.get() + bytes.len() > WINDOW_BYTES {
            let start = (self.windows.len() * WINDOW_BYTES) as u64;
            self.file.sync_data()?; // only clean pages can be taken back
            self.file.set_len(start + WINDOW_BYTES as u64)?;
            self.windows.push(Box::new(
                memmap2::MmapOptions::new().offset(start).len(WINDOW_BYTES).map_raw_read_only(&self.file)?,
            ));
            self.filled.set(0);
        }
        let (window, range) = (self.windows.len() - 1, self.filled.get()..self.filled.get() + bytes.len());
        self.file.write_all_at(bytes, (window * WINDOW_BYTES + range.start) as u64)?;
        self.filled.set(range.end);
        Ok(Spilled { window, range })
    }

    pub fn get(&self, Spilled { window, range }: &Spilled) -> &[u8] {
        assert!(
            range.end <= WINDOW_BYTES && (window + 1, range.end) <= (self.windows.len(), self.filled.get())
        );
        // SAFETY: the range is within a window, which is mapped as long as `self` lives. Writes go only behind `filled`, and the
        // file has no name by which another program could change it.
        unsafe { std::slice::from_raw_parts(self.windows[*window].as_ptr().add(range.start), range.len()) }
    }
}

/// Whether others, and this process for other things, can have enough of the memory there is if so many bytes are kept.
fn leaves_enough(bytes: u64) -> bool {
    let total = runtime::Limits::of_process().memory_bytes;
    runtime::memory_available().saturating_sub(bytes) >= total / LEFT_TO_OTHERS + LEFT_TO_REQUESTS_BYTES
}

/// Where a read would be a SIGBUS, the system speaks of a bad address (EFAULT), which says nothing to a reader.
fn unreadable(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(EFAULT) => io::Error::from_raw_os_error(EIO),
        _ => error,
    }
}

/// The simulated kernel's part in a mapping: it takes pages back.
#[cfg(any(test, feature = "simulation"))]
mod simulated {
    use std::collections::BTreeSet;
    use std::ops::Range;
    use std::sync::{Mutex, MutexGuard, PoisonError};

    use crate::format::file::PAGE_BYTES;

    /// The pages of a mapping that the simulated kernel has taken back. `None`: the file is a real one.
    #[derive(Debug, Default)]
    pub(crate) struct TakenPages(Mutex<Option<BTreeSet<usize>>>);

    fn pages_of(range: &Range<usize>) -> Range<usize> {
        range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES)
    }

    impl TakenPages {
        fn pages(&self) -> MutexGuard<'_, Option<BTreeSet<usize>>> {
            self.0.lock().unwrap_or_else(PoisonError::into_inner)
        }

        /// Has the pages of this range taken back, and no others.
        pub(crate) fn set(&self, range: Range<usize>) {
            *self.pages() = Some(pages_of(&range).collect());
        }

        /// Notes that a range was read from the disk.
        pub(crate) fn give_back(&self, range: &Range<usize>) {
            if let Some(taken) = &mut *self.pages() {
                pages_of(range).for_each(|page| _ = taken.remove(&page));
            }
        }

        pub(crate) fn has_any(&self, range: &Range<usize>) -> Option<bool> {
            self.pages().as_ref().map(|taken| taken.range(pages_of(range)).next().is_some())
        }
    }
}

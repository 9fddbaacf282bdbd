//! Maps files and has their pages read, on a thread that may wait for the disk.

use std::cell::Cell;
use std::ops::{Deref, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use runtime::{Context, Disk};

use crate::error::SnapshotError;
use crate::format::file::PAGE_BYTES;
use crate::mmap::Map;

/// Files up to this size are copied, not mapped: most files of many groups are small, and a process has 65,530 mappings.
const COPIED_BYTES_MAX: u64 = 64 << 10;

/// One read beside clients. The log's writes wait behind a read, 7 ms behind one of 2 MiB.
const GENTLE_READ_BYTES: usize = 128 << 10;

/// The longest rest after a job. A job that took longer has waited for the disk.
const REST_MAX: Duration = Duration::from_millis(2);

/// The bytes of a file. Clones share them.
#[derive(Clone, Debug)]
pub(crate) enum Bytes {
    Mapped(Arc<Map>),
    Copied(Arc<[u8]>),
}

impl Bytes {
    pub(crate) fn open(path: &Path, copied_bytes_max: u64) -> io::Result<Bytes> {
        if fs::metadata(path)?.len() > copied_bytes_max {
            match Map::open(path) {
                Ok(map) => return Ok(Bytes::Mapped(Arc::new(map))),
                Err(error) => {
                    tracing::warn!(%error, path = %path.display(), "cannot map a snapshot file: it is read into memory")
                }
            }
        }
        Ok(Bytes::Copied(fs::read(path)?.into()))
    }

    pub fn map(&self) -> Option<&Map> {
        match self {
            Bytes::Mapped(map) => Some(map),
            Bytes::Copied(_) => None,
        }
    }

    /// Whether a range can be read without the disk, as far as the system's cache tells.
    pub fn is_cached(&self, range: Range<usize>) -> bool {
        let Bytes::Mapped(map) = self else { return true };
        #[cfg(any(test, feature = "simulation"))]
        if let Some(has_taken) = map.taken.has_any(&range) {
            return !has_taken;
        }
        map.is_kept() || map.is_cached(range) != Some(false)
    }

    /// The header, and the footer with what stands before it.
    pub fn ends(&self) -> [Range<usize>; 2] {
        [0..PAGE_BYTES.min(self.len()), self.len().saturating_sub(2 * PAGE_BYTES)..self.len()]
    }

    /// Begins to read these ranges, and waits for none.
    pub fn read_ahead(&self, ranges: impl IntoIterator<Item = Range<usize>>) -> io::Result<()> {
        self.map().map_or(Ok(()), |map| ranges.into_iter().try_for_each(|range| map.read_ahead(range)))
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Bytes::Mapped(map) => map,
            Bytes::Copied(bytes) => bytes,
        }
    }
}

/// How pages are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pages {
    /// All reads are under way before the first is waited for.
    AtOnce,
    /// One small read after the other.
    Gently,
    /// In huge pages, with the bytes around them.
    Huge,
}

/// Ranges of a file that a job is about to touch.
pub(crate) struct Read {
    pub bytes: Bytes,
    pub path: PathBuf,
    pub ranges: Vec<Range<usize>>,
    pub pages: Pages,
}

impl Read {
    /// The ranges, with neighbours joined.
    fn joined(&self) -> impl Iterator<Item = Range<usize>> {
        let joined = self
            .ranges
            .chunk_by(|one, next| (one.end..=one.end.next_multiple_of(PAGE_BYTES)).contains(&next.start));
        joined.map(|some| some[0].start..some[some.len() - 1].end)
    }

    fn populate(&self) -> io::Result<()> {
        let Some(map) = self.bytes.map() else { return Ok(()) };
        self.joined().inspect(|_| share_core()).try_for_each(|range| match self.pages {
            Pages::AtOnce => map.await_pages(range),
            Pages::Huge => map.populate_for_long(range),
            Pages::Gently => (range.clone().step_by(GENTLE_READ_BYTES))
                .try_for_each(|start| map.populate(start..range.end.min(start + GENTLE_READ_BYTES))),
        })
    }

    fn failed(&self, error: io::Error) -> SnapshotError {
        SnapshotError::io(&self.path, "read", error)
    }
}

thread_local! {
/// The steps of the running job. Asking for a block, awaiting it and verifying it are one each.
static STEPS: Cell<u32> = const { Cell::new(0) };
}

/// A job of up to this many steps keeps its core.
const UNSHARED_STEPS: u32 = 150;

/// Counts a step, and has a long job offer its core to other threads. The system would let it run for milliseconds while a shard waits.
pub(crate) fn share_core() {
    STEPS.set(STEPS.get() + 1);
    if STEPS.get() > UNSHARED_STEPS && STEPS.get().is_multiple_of(8) {
        std::thread::yield_now();
    }
}

fn populate(reads: &[Read]) -> Result<(), SnapshotError> {
    STEPS.set(0);
    for read in reads.iter().filter(|read| read.pages == Pages::AtOnce) {
        read.bytes.read_ahead(read.joined().inspect(|_| share_core())).map_err(|error| read.failed(error))?;
    }
    reads.iter().try_for_each(|read| read.populate().map_err(|error| read.failed(error)))
}

/// Where the pages of a mapping come from.
#[derive(Clone)]
pub enum Pager {
    /// From the file system, on this shard's blocking thread.
    System(Context),
    /// From a copy of a simulated file, on the caller's thread. The simulated disk gives each read its time and its faults.
    #[cfg(any(test, feature = "simulation"))]
    Simulated,
}

#[cfg_attr(
    not(any(test, feature = "simulation")),
    expect(unused_variables, reason = "the system has its own way to the disk")
)]
impl Pager {
    /// The shard whose blocking thread reads real files.
    pub(crate) fn context(&self) -> Option<&Context> {
        match self {
            Pager::System(context) => Some(context),
            #[cfg(any(test, feature = "simulation"))]
            Pager::Simulated => None,
        }
    }

    /// The bytes of a file, whose ends are on their way to memory.
    pub(crate) async fn open(&self, disk: &impl Disk, path: &Path) -> io::Result<Bytes> {
        let open = |path: PathBuf, copied_bytes_max| {
            let bytes = Bytes::open(&path, copied_bytes_max)?;
            bytes.read_ahead(bytes.ends()).map(|()| bytes)
        };
        match self {
            Pager::System(context) => {
                let path = path.to_path_buf();
                context.blocking(move || open(path, COPIED_BYTES_MAX)).await
            }
            #[cfg(any(test, feature = "simulation"))]
            Pager::Simulated => (super::simulated::with_copy(disk, path, open).await)
                .inspect(|bytes| bytes.map().into_iter().for_each(|map| map.taken.set(0..0))),
        }
    }

    /// Reads pages, then runs a job that touches no others. With `rests` the core is then left alone for as long.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        disk: &impl Disk,
        reads: Vec<Read>,
        rests: bool,
        job: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
    ) -> Result<T, SnapshotError> {
        let run = move |reads: &[Read]| populate(reads).and_then(|()| job());
        match self {
            Pager::System(context) => {
                let run_and_rest = move || {
                    let began = Instant::now();
                    let result = run(&reads);
                    if rests {
                        std::thread::sleep(began.elapsed().min(REST_MAX));
                    }
                    result
                };
                context.blocking(run_and_rest).await
            }
            #[cfg(any(test, feature = "simulation"))]
            Pager::Simulated => {
                let files = reads.iter().map(|read| (&*read.path, &*read.bytes, &*read.ranges));
                super::simulated::read(disk, files).await?;
                for (map, ranges) in reads.iter().filter_map(|read| Some((read.bytes.map()?, &read.ranges))) {
                    ranges.iter().for_each(|range| map.taken.give_back(range));
                }
                run(&reads)
            }
        }
    }
}

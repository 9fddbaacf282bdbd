//! Merges nearby disk reads into extents, and shares them between groups.
//!
//! A batch holds entries of many groups, so one group's entries lie in small pieces. One read for each piece
//! takes one turn each. That is slower than a busy group writes, and a lagging replica would never catch up.
//!
//! Groups often lag together, and after a start all do. Without sharing, a start with sixteen groups reads
//! its log about eight times.

use std::{
    cell::RefCell,
    collections::VecDeque,
    future::Future,
    io,
    ops::Range,
    path::{Path, PathBuf},
    pin::Pin,
    rc::{Rc, Weak},
    time::Duration,
};

use futures_util::future::{FutureExt, Shared};
use raft::{GroupId, Time};
use runtime::{Buffer, File};

use crate::{ReadError, disk::salvage};

/// Pieces at most this far apart are read together: the extra bytes cost about as much as another read.
const DISTANCE_BYTES_MAX: u64 = 64 << 10;
/// The longest read of several pieces. One piece may be longer.
const EXTENT_BYTES_MAX: u64 = 256 << 10;
/// The limit for all extents of one read, unless a single piece is longer.
const EXTENTS_BYTES_MAX: u64 = 1 << 20;

/// The number of recent extents kept for other groups: 8 MiB at most.
const RECENT_MAX: usize = 32;

const EXPIRE_AFTER: Duration = Duration::from_secs(1);

/// A read that several futures may await.
type Read = Shared<Pin<Box<dyn Future<Output = Result<Buffer, Rc<io::Error>>>>>>;

/// The extents that were read last, or are being read. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct RecentExtents(Rc<RefCell<RecentState>>);

#[derive(Default)]
struct RecentState {
    extents: VecDeque<RecentExtent>,
    /// A lookup happened since the last check in [`RecentExtents::tick`].
    is_used: bool,
    check_at: Time,
}

struct RecentExtent {
    /// The group that read it. That group never gets it again, so its retry reads the disk.
    group: GroupId,
    /// Identifies the segment: the address is not reused while this reference exists.
    pin: Weak<()>,
    range: Range<u64>,
    read: Read,
}

impl RecentExtents {
    fn find(&self, group: GroupId, pin: &Rc<()>, range: &Range<u64>) -> Option<(Range<u64>, Read)> {
        let mut known = self.0.borrow_mut();
        known.is_used = true;
        let has = |known: &&RecentExtent| {
            known.group != group
                && std::ptr::eq(known.pin.as_ptr(), Rc::as_ptr(pin))
                && known.range.start <= range.start
                && range.end <= known.range.end
        };
        known.extents.iter().rev().find(has).map(|known| (known.range.clone(), known.read.clone()))
    }

    fn add(&self, group: GroupId, pin: &Rc<()>, range: Range<u64>, read: &Read) {
        let extents = &mut self.0.borrow_mut().extents;
        if extents.len() == RECENT_MAX {
            extents.pop_front();
        }
        extents.push_back(RecentExtent { group, pin: Rc::downgrade(pin), range, read: read.clone() });
    }

    /// Drops all extents after a second without a lookup.
    pub(crate) fn tick(&self, now: Time) {
        let mut known = self.0.borrow_mut();
        if now >= known.check_at {
            known.check_at = now + EXPIRE_AFTER;
            if !std::mem::take(&mut known.is_used) {
                known.extents = VecDeque::new();
            }
        }
    }

    fn forget(&self) {
        self.0.borrow_mut().extents.clear();
    }
}

/// The bytes of one record's body within an extent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    extent: usize,
    /// The offset in the file.
    pub(crate) offset: u64,
    bytes: usize,
}

struct Extent<F> {
    file: F,
    path: PathBuf,
    range: Range<u64>,
    /// Keeps the segment from being reused.
    pin: Rc<()>,
    /// The read, once this or another group has started it.
    read: Option<Read>,
    /// This read started the extent and has not counted its bytes yet.
    is_own: bool,
}

/// The extents of a read, in the order of their pieces.
pub(crate) struct Extents<F> {
    list: Vec<Extent<F>>,
    bytes: u64,
    group: GroupId,
    recent: RecentExtents,
    /// The bytes read from disk, without extents that other groups started.
    read_bytes: u64,
}

impl<F: File> Extents<F> {
    /// An empty list. Extents that other groups have in `recent` are not read again.
    pub(crate) fn new(group: GroupId, recent: RecentExtents) -> Extents<F> {
        Extents { list: Vec::new(), bytes: 0, group, recent, read_bytes: 0 }
    }

    /// Adds the piece of `bytes` at `offset` of a file. Returns `None` if that would exceed the limit of a
    /// read.
    pub(crate) fn add(
        &mut self,
        file: &F,
        path: &Path,
        pin: &Rc<()>,
        offset: u64,
        bytes: usize,
    ) -> Option<Span> {
        let piece = offset..offset + bytes as u64;
        let in_last = |last: &Extent<F>| {
            Rc::ptr_eq(&last.pin, pin) && last.range.start <= piece.start && piece.end <= last.range.end
        };
        if !self.list.last().is_some_and(in_last) {
            let (range, read) = match self.recent.find(self.group, pin, &piece) {
                Some((range, read)) => (range, Some(read)),
                None => (piece.clone(), None),
            };
            if read.is_some() || !self.extend_last(pin, &piece) {
                let more = range.end - range.start;
                if !self.list.is_empty() && self.bytes + more > EXTENTS_BYTES_MAX {
                    return None;
                }
                self.bytes += more;
                let (file, path, pin) = (file.clone(), path.to_owned(), Rc::clone(pin));
                self.list.push(Extent { file, path, range, pin, read, is_own: false });
            }
        }
        Some(Span { extent: self.list.len() - 1, offset, bytes })
    }

    fn extend_last(&mut self, pin: &Rc<()>, piece: &Range<u64>) -> bool {
        let Some(last) = self.list.last_mut() else { return false };
        let Range { start, end } = last.range;
        let extends = last.read.is_none()
            && Rc::ptr_eq(&last.pin, pin)
            && (end..=end + DISTANCE_BYTES_MAX).contains(&piece.start)
            && piece.end - start <= EXTENT_BYTES_MAX
            && self.bytes + (piece.end - end) <= EXTENTS_BYTES_MAX;
        if extends {
            self.bytes += piece.end - end;
            last.range.end = piece.end;
        }
        extends
    }

    /// Starts the reads of all extents that no other group has started.
    pub(crate) fn begin(&mut self) {
        for extent in self.list.iter_mut().filter(|extent| extent.read.is_none()) {
            let (file, pin, range) = (extent.file.clone(), Rc::clone(&extent.pin), extent.range.clone());
            let bytes = usize::try_from(range.end - range.start).expect("extents fit memory");
            let read: Pin<Box<dyn Future<Output = _>>> = Box::pin(async move {
                let read = file.read_at(range.start, bytes).await;
                drop(pin);
                read.map_err(Rc::new)
            });
            let read = read.shared();
            let _not_yet = read.clone().now_or_never();
            if bytes as u64 <= EXTENT_BYTES_MAX {
                self.recent.add(self.group, &extent.pin, extent.range.clone(), &read);
            }
            (extent.read, extent.is_own) = (Some(read), true);
        }
    }

    /// Whether the extent holds more than this piece.
    pub(crate) fn is_shared(&self, span: &Span) -> bool {
        let Range { start, end } = self.list[span.extent].range;
        end - start > span.bytes as u64
    }

    /// The path of the piece's file.
    pub(crate) fn path(&self, span: &Span) -> PathBuf {
        self.list[span.extent].path.clone()
    }

    /// Drops all recent extents after a failed read, so that a retry reads the disk.
    pub(crate) fn forget(&self) {
        self.recent.forget();
    }

    /// The bytes read from disk so far.
    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Waits for the piece's extent and returns the piece.
    ///
    /// From the first block that the disk cannot read, the piece is zeros. The caller's checks find that as
    /// damage.
    ///
    /// # Errors
    /// [`ReadError::Io`], if the disk fails otherwise.
    pub(crate) async fn body(&mut self, span: &Span) -> Result<Buffer, ReadError> {
        let is_shared = self.is_shared(span);
        let extent = &mut self.list[span.extent];
        let failed = |source| ReadError::Io { path: extent.path.clone(), offset: span.offset, source };
        let read = extent.read.clone().expect("all are begun before the first is asked for");
        match read.await {
            Ok(buffer) => {
                let start = usize::try_from(span.offset - extent.range.start).expect("extents fit memory");
                // A truncated file gives a short buffer, and the caller finds entries missing.
                let len = buffer.len();
                self.read_bytes += if std::mem::take(&mut extent.is_own) { len as u64 } else { 0 };
                return Ok(buffer.slice(start.min(len)..(start + span.bytes).min(len)));
            }
            // The bad block may be outside this piece, so read the piece alone.
            Err(error) if is_shared || runtime::is_unreadable(&error) => {}
            Err(error) => {
                let copy = error.raw_os_error().map(io::Error::from_raw_os_error);
                return Err(failed(copy.unwrap_or_else(|| error.kind().into())));
            }
        }
        let salvaged = salvage::read(&extent.file, span.offset, span.bytes, 1).await.map_err(failed)?;
        if let (Some(offset), Some(error)) = (salvaged.refused.first(), &salvaged.error) {
            let path = extent.path.display();
            tracing::error!(%path, offset, %error, "the disk cannot read this block: it counts as damaged");
        }
        self.read_bytes += salvaged.bytes.len() as u64;
        Ok(salvaged.bytes)
    }
}

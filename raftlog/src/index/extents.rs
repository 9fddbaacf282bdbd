//! What is near each other on the disk is read at once.
//!
//! A batch holds the entries of many groups, so what one group lacks lies in small pieces between those of others. A read
//! for each piece takes a turn for each: slower than a busy group writes, and whoever lags would never catch up.
//!
//! Groups that lag do so side by side, after a start all of them. So what one of them reads, or has read right before, is there for the
//! others, too: with sixteen groups a start read its log eight times over.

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

use crate::{ReadError, recovery::salvage};

/// Pieces that are no further apart are read together: to read so much more costs hardly more than another read.
const GAP_BYTES_MAX: u64 = 64 << 10;
/// The longest read of several pieces. One piece may be longer.
const EXTENT_BYTES_MAX: u64 = 256 << 10;
/// All extents of a read together, unless one piece alone is longer: so much a read may take off a disk for few entries.
const EXTENTS_BYTES_MAX: u64 = 1 << 20;

/// So many extents are there for others: 8 MiB at most.
const RECENT_MAX: usize = 32;

const FORGOTTEN_AFTER: Duration = Duration::from_secs(1);

/// A read that several wait for.
type Read = Shared<Pin<Box<dyn Future<Output = Result<Buffer, Rc<io::Error>>>>>>;

/// The extents that were read last, or are being read. Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct Recent(Rc<RefCell<Known>>);

#[derive(Default)]
struct Known {
    extents: VecDeque<KnownExtent>,
    /// Somebody asked for them since they were [looked at](Recent::tick).
    is_used: bool,
    look_at: Time,
}

struct KnownExtent {
    /// Whose entries were looked for: who asks again is given what the disk says then.
    group: GroupId,
    /// Of the segment: an address that is not given again while this lives.
    pin: Weak<()>,
    range: Range<u64>,
    read: Read,
}

impl Recent {
    fn find(&self, group: GroupId, pin: &Rc<()>, range: &Range<u64>) -> Option<(Range<u64>, Read)> {
        let mut known = self.0.borrow_mut();
        known.is_used = true;
        let has = |known: &&KnownExtent| {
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
        extents.push_back(KnownExtent { group, pin: Rc::downgrade(pin), range, read: read.clone() });
    }

    /// Frees them once nobody has asked for a second.
    pub(crate) fn tick(&self, now: Time) {
        let mut known = self.0.borrow_mut();
        if now >= known.look_at {
            known.look_at = now + FORGOTTEN_AFTER;
            if !std::mem::take(&mut known.is_used) {
                known.extents = VecDeque::new();
            }
        }
    }

    fn forget(&self) {
        self.0.borrow_mut().extents.clear();
    }
}

/// A piece of an extent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Spot {
    extent: usize,
    /// In the file.
    pub(crate) offset: u64,
    bytes: usize,
}

struct Extent<F> {
    file: F,
    path: PathBuf,
    range: Range<u64>,
    /// Keeps the segment from being reused.
    pin: Rc<()>,
    /// Begun already, by somebody else.
    read: Option<Read>,
    /// Its bytes are not counted yet, and nobody else counts them.
    is_own: bool,
}

/// The extents of a read, in the order of their pieces.
pub(crate) struct Extents<F> {
    list: Vec<Extent<F>>,
    bytes: u64,
    group: GroupId,
    recent: Recent,
    /// What is read for this alone.
    read_bytes: u64,
}

impl<F: File> Extents<F> {
    /// None yet. What others than `group` have in `recent` is not read again.
    pub(crate) fn new(group: GroupId, recent: Recent) -> Extents<F> {
        Extents { list: Vec::new(), bytes: 0, group, recent, read_bytes: 0 }
    }

    /// Adds the piece of `bytes` at `offset` of a file; none if the read is long enough without it.
    pub(crate) fn add(
        &mut self,
        file: &F,
        path: &Path,
        pin: &Rc<()>,
        offset: u64,
        bytes: usize,
    ) -> Option<Spot> {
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
        Some(Spot { extent: self.list.len() - 1, offset, bytes })
    }

    fn extend_last(&mut self, pin: &Rc<()>, piece: &Range<u64>) -> bool {
        let Some(last) = self.list.last_mut() else { return false };
        let Range { start, end } = last.range;
        let extends = last.read.is_none()
            && Rc::ptr_eq(&last.pin, pin)
            && (end..=end + GAP_BYTES_MAX).contains(&piece.start)
            && piece.end - start <= EXTENT_BYTES_MAX
            && self.bytes + (piece.end - end) <= EXTENTS_BYTES_MAX;
        if extends {
            self.bytes += piece.end - end;
            last.range.end = piece.end;
        }
        extends
    }

    /// Begins to read what nobody else does.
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

    /// Whether others' entries may be in the same extent.
    pub(crate) fn is_shared(&self, spot: &Spot) -> bool {
        let Range { start, end } = self.list[spot.extent].range;
        end - start > spot.bytes as u64
    }

    /// The file.
    pub(crate) fn path(&self, spot: &Spot) -> PathBuf {
        self.list[spot.extent].path.clone()
    }

    /// What was read was not what was written: who asks again is given what the disk says then.
    pub(crate) fn forget(&self) {
        self.recent.forget();
    }

    /// What was read so far.
    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// A piece, once its extent is read.
    ///
    /// Blocks of the piece that the disk cannot give back, for good, are zeros, and so is all behind the first of them: that is
    /// damage, and seen by whoever looks at what is in it.
    ///
    /// # Errors
    /// [`ReadError::Io`], if the disk fails otherwise.
    pub(crate) async fn body(&mut self, spot: &Spot) -> Result<Buffer, ReadError> {
        let is_shared = self.is_shared(spot);
        let extent = &mut self.list[spot.extent];
        let failed = |source| ReadError::Io { path: extent.path.clone(), offset: spot.offset, source };
        let read = extent.read.clone().expect("all are begun before the first is asked for");
        match read.await {
            Ok(buffer) => {
                let start = usize::try_from(spot.offset - extent.range.start).expect("extents fit memory");
                // A file that was cut ends early: then entries are missing, and that is seen.
                let len = buffer.len();
                self.read_bytes += if std::mem::take(&mut extent.is_own) { len as u64 } else { 0 };
                return Ok(buffer.slice(start.min(len)..(start + spot.bytes).min(len)));
            }
            // What the disk refuses may be somebody else's: each piece is asked for alone.
            Err(error) if is_shared || runtime::is_unreadable(&error) => {}
            Err(error) => {
                let copy = error.raw_os_error().map(io::Error::from_raw_os_error);
                return Err(failed(copy.unwrap_or_else(|| error.kind().into())));
            }
        }
        let salvaged = salvage::read(&extent.file, spot.offset, spot.bytes, 1).await.map_err(failed)?;
        if let (Some(offset), Some(error)) = (salvaged.refused.first(), &salvaged.error) {
            let path = extent.path.display();
            tracing::error!(%path, offset, %error, "the disk cannot read this block: it counts as damaged");
        }
        self.read_bytes += salvaged.bytes.len() as u64;
        Ok(salvaged.bytes)
    }
}

//! The log on a disk that runs out of space: how many ready files it keeps, and the reserve for removals.
//!
//! A *removal* is an entry that only takes data away. It may use room that other entries are refused, because
//! it is the way out of a full disk.

use super::Segments;
use crate::format::BLOCK_U64;

/// Removals leave at least this much of a segment: for their padding and seal, a snapshot and a checkpoint.
const KEPT_BYTES_MIN: u64 = 6 * BLOCK_U64;
/// A disk without room for a whole file gets this part of one.
pub(crate) const SMALL_SEGMENT_PARTS: u64 = 64;
/// A smaller file would hold hardly a removal.
const SMALL_BYTES_MIN: u64 = 16 * BLOCK_U64;

/// How much space the disk has left, as the owner of the log judges it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpace {
    /// The log keeps every file that it has made.
    #[default]
    Plenty,
    /// The log deletes the ready files that exceed [`segments_ready`](crate::Options::segments_ready).
    Tight,
    /// The log counts as full and takes only removals. It keeps one ready file, and leaves the rest of the
    /// disk to the snapshots that will free it.
    Low,
    /// The same, but no snapshot fits. The log deletes its last ready file too, if it can go on without it.
    Exhausted,
}

impl<F: runtime::File> Segments<F> {
    pub(crate) fn set_disk_space(&mut self, space: DiskSpace) {
        // A failure to create a file is explained by the shortage that ends here.
        self.failed &= !self.is_disk_low() || space >= DiskSpace::Low;
        self.disk_space = space;
    }

    pub(crate) fn is_disk_low(&self) -> bool {
        self.disk_space >= DiskSpace::Low
    }

    /// The room and the size of the active segment.
    fn active_room(&self) -> (u64, u64) {
        let active = self.live.values().next_back().filter(|_| !self.closed);
        active.map_or((0, 0), |segment| (segment.room(), segment.slot.file_bytes))
    }

    /// The room in the active segment and in the ready files.
    pub(super) fn room(&self) -> u64 {
        self.active_room().0 + self.ready_bytes()
    }

    fn ready_bytes(&self) -> u64 {
        self.ready.iter().map(|slot| slot.file_bytes).sum()
    }

    /// Whether the active segment is more than half full or too small, so that a ready file must follow it.
    pub(super) fn needs_next(&self) -> bool {
        self.lacks_file || self.active_room().0 <= self.new_bytes / 2
    }

    /// Whether the log moves on to its last ready file now, so that it can give back the active one instead.
    pub(crate) fn wants_early_roll(&self) -> bool {
        self.disk_space == DiskSpace::Exhausted
            && self.ready.front().is_some_and(|slot| slot.file_bytes >= self.new_bytes)
            && self.needs_next()
    }

    /// The size of the file to make now. It is small after a whole one has failed on a full disk, so that votes
    /// and removals go on. An exhausted disk keeps its last room for a start and a flush.
    pub(super) fn next_file_bytes(&self) -> u64 {
        if !self.failed || self.disk_space != DiskSpace::Low || self.lacks_file {
            return self.new_bytes;
        }
        let small_bytes = (self.new_bytes / SMALL_SEGMENT_PARTS).next_multiple_of(BLOCK_U64);
        small_bytes.max(SMALL_BYTES_MIN).min(self.new_bytes)
    }

    /// The most ready files that the log keeps.
    pub(super) fn ready_max(&self) -> usize {
        match self.disk_space {
            DiskSpace::Plenty => usize::MAX,
            DiskSpace::Tight => self.ready_wanted + usize::from(self.failed),
            DiskSpace::Low => 1,
            DiskSpace::Exhausted => usize::from(self.needs_next()),
        }
    }

    /// The size of the ready files less that of the wanted ones at their full size. A file counts while a job works on it.
    pub(crate) fn surplus_bytes(&self) -> i64 {
        let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        let in_jobs = self.filled_bytes + u64::from(self.deleting) * self.new_bytes;
        signed(self.ready_bytes() + in_jobs) - signed(self.ready_wanted as u64 * self.segment_bytes)
    }

    /// Whether `bytes` of removals leave a quarter of the last segment to votes and snapshots.
    pub(crate) fn reserve_holds(&self, bytes: u64) -> bool {
        let (room, file_bytes) = match self.ready.len() {
            0 => self.active_room(),
            2.. if self.ready[0].file_bytes == self.segment_bytes => return true,
            _ => (self.ready[0].file_bytes, self.ready[0].file_bytes),
        };
        bytes + KEPT_BYTES_MIN.max(file_bytes / 4) < room
    }
}

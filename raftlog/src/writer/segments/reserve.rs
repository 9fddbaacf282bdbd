//! The log on a disk that runs out of space: how many ready files it keeps, and the reserve for removals.
//!
//! A *removal* is an entry that only takes data away. It may use room that other entries are refused, because
//! it is the way out of a full disk.
//!
//! Each start needs a new file, and each removal a block or two. So the log never puts all free space into one file: it
//! makes smaller ones, and packs the entries of each into the next. The *last room* is the space that a start and the flush of an
//! emptied group need.

use raft::Time;

use super::{Segment, Segments};
use crate::format::BLOCK_U64;

/// Removals leave at least this much of a segment: for their padding and seal, a snapshot and a checkpoint.
const KEPT_BYTES_MIN: u64 = 6 * BLOCK_U64;
/// A relocation leaves this much of a segment: for its padding, the checkpoint that frees its source, and their seals.
const KEPT_BY_RELOCATION_BYTES: u64 = 4 * BLOCK_U64;
/// A small file is this part of a whole one.
const SMALL_SEGMENT_PARTS: u64 = 64;
/// A smaller file would hold hardly a removal.
const SMALL_BYTES_MIN: u64 = 16 * BLOCK_U64;
/// The smallest file of a start: a header, a batch and a seal.
const START_BYTES_MIN: u64 = 3 * BLOCK_U64;

/// A file that cannot be whole takes this part of the free space, so that the next one holds its entries.
const FREE_PARTS: u64 = 3;

fn small_bytes(whole_bytes: u64) -> u64 {
    (whole_bytes / SMALL_SEGMENT_PARTS).next_multiple_of(BLOCK_U64).max(SMALL_BYTES_MIN).min(whole_bytes)
}

/// The space for the flush of an emptied group.
fn flush_room_bytes(whole_bytes: u64) -> u64 {
    small_bytes(whole_bytes) / 2 * 3
}

/// The same with the file of a start.
fn last_room_bytes(whole_bytes: u64) -> u64 {
    flush_room_bytes(whole_bytes) + small_bytes(whole_bytes)
}

/// The free space in which a log with segments of `segment_bytes` keeps taking removals and starting. Other files must leave it.
#[must_use]
pub fn working_room_bytes(segment_bytes: u64) -> u64 {
    2 * last_room_bytes(segment_bytes)
}

/// The sizes that a new file may have. The disk's free space decides among them.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileSize {
    pub(super) wanted_bytes: u64,
    least_bytes: u64,
    /// The free space that even the least size must leave.
    left_bytes: u64,
    /// The size that a waiting batch needs, if the least size does not fit.
    urgent_bytes: Option<u64>,
}

impl FileSize {
    /// The size on a disk with `free_bytes`. `None`: no file fits.
    pub(super) fn within(self, free_bytes: u64) -> Option<u64> {
        if free_bytes >= self.wanted_bytes + working_room_bytes(self.wanted_bytes) {
            return Some(self.wanted_bytes);
        }
        let share_bytes = (free_bytes / FREE_PARTS).next_multiple_of(BLOCK_U64);
        let bytes = share_bytes.clamp(self.least_bytes, self.wanted_bytes);
        (bytes + self.left_bytes <= free_bytes).then_some(bytes)
    }

    /// The size to try. A batch that waits gets a try even without free space, since root may use blocks that do not count as free.
    pub(super) fn to_try(self, free_bytes: u64) -> Option<u64> {
        // The batch may be the checkpoint that frees all other files.
        let rest_bytes = (free_bytes / BLOCK_U64 * BLOCK_U64).saturating_sub(START_BYTES_MIN);
        let rest = self.urgent_bytes.filter(|bytes| *bytes <= rest_bytes).map(|_| rest_bytes);
        self.within(free_bytes).or(rest).or((self.left_bytes == 0).then_some(self.least_bytes))
    }
}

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
        if !self.is_disk_low() && space >= DiskSpace::Low {
            self.retry_at = Time(0); // a smaller file may fit
        }
        self.disk_space = space;
    }

    pub(crate) fn set_free_bytes(&mut self, free_bytes: Option<u64>) {
        self.free_bytes = free_bytes.unwrap_or(u64::MAX);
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
        self.waiting_bytes.is_some() || self.active_room().0 <= self.new_bytes / 2
    }

    /// Whether a whole ready file makes way for smaller ones, as it holds most of the room. A disk without any free space may not
    /// give the room back.
    fn splits_ready(&self) -> bool {
        let small_bytes = small_bytes(self.new_bytes);
        self.new_bytes > FREE_PARTS * small_bytes
            && (small_bytes..working_room_bytes(self.new_bytes)).contains(&self.free_bytes)
            && self.ready.front().is_some_and(|slot| slot.file_bytes >= self.new_bytes)
    }

    /// Whether the log moves on to its last ready file now, so that it can give back the active one instead.
    pub(crate) fn wants_early_roll(&self) -> bool {
        // Entries that fill the next file just as far would move back and forth without end.
        let is_packed = |active: &Segment<F>| active.has_moved && active.live_bytes > self.new_bytes / 4;
        self.disk_space == DiskSpace::Exhausted
            && self.ready.front().is_some_and(|slot| slot.file_bytes >= self.new_bytes)
            && self.needs_next()
            && !self.splits_ready()
            && !self.live.values().next_back().is_some_and(is_packed)
    }

    /// The size of the file to make now. Only a full disk gets one that is not whole, and only a batch that waits may take all
    /// free space.
    pub(super) fn next_file_size(&self) -> FileSize {
        let unmet = self.waiting_bytes.filter(|bytes| self.ready.iter().all(|slot| slot.file_bytes < *bytes));
        let (whole_bytes, small_bytes) =
            (self.new_bytes.max(unmet.unwrap_or(0)), small_bytes(self.new_bytes));
        if !self.is_disk_low() {
            let left_bytes = if self.waiting_bytes.is_some() { 0 } else { working_room_bytes(whole_bytes) };
            return FileSize {
                wanted_bytes: whole_bytes,
                least_bytes: whole_bytes,
                left_bytes,
                urgent_bytes: None,
            };
        }
        let least_bytes = self.waiting_bytes.unwrap_or(0).max(SMALL_BYTES_MIN).min(whole_bytes);
        FileSize {
            // A quota does not show in the free space, only in a failure.
            wanted_bytes: if self.failed { small_bytes.max(least_bytes) } else { whole_bytes },
            least_bytes,
            left_bytes: if self.waiting_bytes.is_some() { 0 } else { flush_room_bytes(whole_bytes) },
            urgent_bytes: self.waiting_bytes,
        }
    }

    /// The sizes that a start tries in turn for its file, whose first batches have `queued_bytes`.
    pub(crate) fn first_file_sizes(&self, queued_bytes: u64, free_bytes: u64) -> Vec<u64> {
        if self.live.is_empty() {
            return vec![self.new_bytes];
        }
        let with_batches =
            |bytes: u64| (bytes + queued_bytes).next_multiple_of(BLOCK_U64).min(self.new_bytes);
        let size = FileSize {
            wanted_bytes: self.new_bytes,
            least_bytes: with_batches(SMALL_BYTES_MIN),
            left_bytes: 0,
            urgent_bytes: None,
        };
        let last_bytes = with_batches(2 * BLOCK_U64);
        let first_bytes = size.to_try(free_bytes).expect("a start leaves no space free");
        let rest_bytes = last_bytes.max(free_bytes / BLOCK_U64 * BLOCK_U64);
        let smaller = [with_batches(small_bytes(self.new_bytes)), rest_bytes, last_bytes];
        [first_bytes].into_iter().chain(smaller.into_iter().filter(|bytes| *bytes < first_bytes)).collect()
    }

    /// The live bytes that may move into the rest of the active segment of a full disk. A fifth is for their records and padding.
    pub(super) fn packable_bytes(&self) -> u64 {
        if !self.is_disk_low() || runtime::mutant!("log.small_files_stay") {
            return 0;
        }
        self.active_room().0.saturating_sub(KEPT_BY_RELOCATION_BYTES) / 5 * 4
    }

    /// The most ready files that the log keeps.
    pub(super) fn ready_max(&self) -> usize {
        match self.disk_space {
            DiskSpace::Plenty => usize::MAX,
            DiskSpace::Tight => self.ready_wanted + usize::from(self.failed),
            DiskSpace::Low => 1,
            DiskSpace::Exhausted => usize::from(self.needs_next() && !self.splits_ready()),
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
        let holds = |(room, file_bytes): (u64, u64)| bytes + KEPT_BYTES_MIN.max(file_bytes / 4) < room;
        holds(self.active_room())
            || self.ready.front().is_some_and(|next| {
                self.ready.len() > 1 && next.file_bytes == self.segment_bytes
                    || holds((next.file_bytes, next.file_bytes))
            })
    }

    /// Whether `bytes` of removals leave the last room: outside the segment that they go into, or else within it.
    pub(crate) fn leaves_last_room(&self, bytes: u64) -> bool {
        let last_room_bytes = last_room_bytes(self.new_bytes);
        let stays_in_active = bytes + KEPT_BYTES_MIN <= self.active_room().0;
        let unused_bytes =
            self.free_bytes.saturating_add(if stays_in_active { self.ready_bytes() } else { 0 });
        unused_bytes >= last_room_bytes || self.reserve_holds(bytes + last_room_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_waiting_batch_tries_a_file_without_free_space() {
        let waiting = FileSize {
            wanted_bytes: 1 << 20,
            least_bytes: SMALL_BYTES_MIN,
            left_bytes: 0,
            urgent_bytes: Some(2 * BLOCK_U64),
        };
        assert_eq!(waiting.to_try(9 * BLOCK_U64), Some(6 * BLOCK_U64), "the rest is for a start");
        assert_eq!(waiting.to_try(0), Some(SMALL_BYTES_MIN));
        assert_eq!(FileSize { left_bytes: BLOCK_U64, ..waiting }.to_try(0), None);
    }
}

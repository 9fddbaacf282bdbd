//! The free space of the disk, and the reserve that lets a full disk be emptied. It does no I/O.
//!
//! Deleted keys give room back only through a flush or a compaction, which need room themselves. So the disk
//! counts as full while that room is still there: for all entries that are not flushed yet, and for the
//! files that a compaction of the largest group has in work.

use std::time::Duration;

use raft::Time;
use raftlog::DiskSpace;
use snapshot::SMALL_FILE_BYTES;

/// The disk is measured this often while it is written to or short of space.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
/// And this often otherwise, since other programs may fill it.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// After a flush found no room the disk counts as full for this long, which covers the next try. A quota
/// shows only in this way.
const FULL_AFTER_FAILURE: Duration = Duration::from_secs(7);

/// What the shards of a node will need of the disk, and can give back.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Needs {
    /// The entries in all logs.
    pub(super) entries_bytes: u64,
    /// The room for a compaction of this shard's largest group, and its unflushed entries.
    pub(super) largest_group_bytes: u64,
    /// What the flushes of all shards have written so far beside the entries and files that they replace.
    pub(super) flushed_bytes: u64,
    /// [`raftlog::Log::surplus_bytes`] of all logs, and of this shard's.
    pub(super) surplus_bytes: i64,
    pub(super) own_surplus_bytes: i64,
}

/// A shard's view of its disk.
#[derive(Debug)]
pub(super) struct Space {
    segment_bytes: u64,
    /// As last measured; `u64::MAX` if it is unknown.
    pub(super) free_bytes: u64,
    pub(super) verdict: DiskSpace,
    /// The free bytes from which the verdict is [`DiskSpace::Plenty`].
    pub(super) plenty_bytes: u64,
    /// The flushes still fit, and half a copy of the largest group.
    pub(super) has_half_reserve: bool,
    full_until: Time,
    /// Until then flushes merge no more than they must.
    cramped_until: Time,
    is_measuring: bool,
    /// When the last measurement began, and what the log had written then.
    measured: (Time, u64),
    /// The next one is due when the log has written this much.
    due_at_bytes: u64,
}

/// The size of the files that entries of `bytes` become, with their padding.
pub(super) fn file_bytes_of(bytes: u64) -> u64 {
    bytes + bytes / 4
}

impl Space {
    pub(super) fn new(segment_bytes: u64) -> Space {
        Space {
            segment_bytes,
            free_bytes: u64::MAX,
            verdict: DiskSpace::Plenty,
            plenty_bytes: 0,
            has_half_reserve: true,
            full_until: Time(0),
            cramped_until: Time(0),
            is_measuring: false,
            measured: (Time(0), 0),
            due_at_bytes: 0,
        }
    }

    /// The free bytes that flushes leave, for the log's small files and for the flush after FLUSHALL.
    pub(super) fn spared_bytes(&self) -> u64 {
        raftlog::working_room_bytes(self.segment_bytes).max(self.margin_bytes())
    }

    /// The part of the reserve that does not depend on the data.
    fn margin_bytes(&self) -> u64 {
        (self.segment_bytes / 16).max(SMALL_FILE_BYTES)
    }

    /// Whether a flush can write `bytes`.
    pub(super) fn holds(&self, now: Time, bytes: u64) -> bool {
        now >= self.cramped_until && bytes <= self.free_bytes.saturating_sub(self.spared_bytes())
    }

    /// Whether a round of flushes is due early, so that writes need not stop for it. The log has grown by
    /// `grown_bytes` since the last one.
    pub(super) fn wants_round(&self, grown_bytes: u64) -> bool {
        self.verdict == DiskSpace::Tight && grown_bytes >= self.segment_bytes / 2
    }

    /// True: a measurement is due, and counts as begun. `written_bytes` is the log's count.
    pub(super) fn begin_measuring(&mut self, now: Time, written_bytes: u64) -> bool {
        let is_idle = self.verdict == DiskSpace::Plenty && written_bytes == self.measured.1;
        let due_at = self.measured.0 + if is_idle { IDLE_INTERVAL } else { BUSY_INTERVAL };
        if self.is_measuring || now < due_at && written_bytes < self.due_at_bytes {
            return false;
        }
        (self.is_measuring, self.measured, self.due_at_bytes) = (true, (now, written_bytes), u64::MAX);
        true
    }

    /// Files were deleted, which matters if space is short.
    pub(super) fn note_deleted(&mut self) {
        if self.verdict != DiskSpace::Plenty {
            self.due_at_bytes = 0;
        }
    }

    /// A flush has found no room for its merge.
    pub(super) fn note_cramped(&mut self, now: Time) {
        self.cramped_until = now + FULL_AFTER_FAILURE;
    }

    /// A flush has found no room even without a merge.
    pub(super) fn note_failure(&mut self, now: Time) {
        self.note_cramped(now);
        (self.full_until, self.due_at_bytes) = (now + FULL_AFTER_FAILURE, 0);
    }

    /// Takes a measurement, and sets the verdict.
    pub(super) fn judge(&mut self, now: Time, free_bytes: Option<u64>, needs: Needs) {
        (self.is_measuring, self.free_bytes) = (false, free_bytes.unwrap_or(u64::MAX));
        let (margin_bytes, entries_bytes) = (self.margin_bytes(), file_bytes_of(needs.entries_bytes));
        let work_bytes = (entries_bytes + needs.largest_group_bytes).saturating_sub(needs.flushed_bytes);
        let work_bytes = if runtime::mutant!("room.no_reserve") { 0 } else { work_bytes };
        // A full disk needs a little more to count as free again, so that the verdict does not flap.
        let reserve_bytes = work_bytes + margin_bytes * if self.verdict >= DiskSpace::Low { 2 } else { 1 };
        let usable_bytes = self.free_bytes.saturating_add_signed(needs.surplus_bytes);
        let room_bytes = usable_bytes.checked_sub(reserve_bytes).filter(|_| now >= self.full_until);
        // The log of a full disk keeps one ready file less.
        let lent_bytes = needs.largest_group_bytes / 2 + self.segment_bytes;
        let left_bytes =
            self.free_bytes.saturating_add(lent_bytes).saturating_add_signed(needs.surplus_bytes);
        self.has_half_reserve = now >= self.full_until && left_bytes >= work_bytes + margin_bytes;
        let has_given_back = needs.own_surplus_bytes < 0;
        self.plenty_bytes = reserve_bytes + entries_bytes + 2 * self.segment_bytes;
        self.verdict = match room_bytes {
            None if has_given_back && self.free_bytes < self.spared_bytes() + SMALL_FILE_BYTES => {
                DiskSpace::Exhausted
            }
            None => DiskSpace::Low,
            Some(_) if self.free_bytes < self.plenty_bytes => DiskSpace::Tight,
            Some(_) => DiskSpace::Plenty,
        };
        let step_bytes = (room_bytes.unwrap_or(0) / 8).max(self.segment_bytes / 8);
        self.due_at_bytes = self.due_at_bytes.min(self.measured.1.saturating_add(step_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const SEGMENT: i64 = 64 << 20;
    const NOW: Time = Time(100_000_000);

    fn verdict(space: &mut Space, free_mib: u64, surplus_bytes: i64) -> DiskSpace {
        let needs = Needs {
            entries_bytes: 80 * MIB,
            largest_group_bytes: 96 * MIB,
            flushed_bytes: 0,
            surplus_bytes,
            own_surplus_bytes: surplus_bytes,
        };
        space.judge(NOW, Some(free_mib * MIB), needs);
        space.verdict
    }

    #[test]
    fn the_disk_is_full_while_the_flushes_and_one_compaction_still_fit() {
        let space = &mut Space::new(64 * MIB);
        assert_eq!(verdict(space, 1000, 0), DiskSpace::Plenty);
        assert_eq!(verdict(space, 200, 0), DiskSpace::Tight);
        assert_eq!(verdict(space, 136, SEGMENT), DiskSpace::Tight, "the log gives a segment back");
        assert_eq!(verdict(space, 199, 0), DiskSpace::Low);
        assert_eq!(
            verdict(space, 199 + 64, -SEGMENT),
            DiskSpace::Low,
            "the log's own segment is no new room"
        );
        assert_eq!(verdict(space, 200 + 64, -SEGMENT), DiskSpace::Low, "it does not flap");
        assert_eq!(verdict(space, 204 + 64, -SEGMENT), DiskSpace::Tight);
        assert_eq!(verdict(space, 0, 0), DiskSpace::Low, "one segment at a time");
        assert_eq!(verdict(space, 0, -SEGMENT), DiskSpace::Exhausted);
        assert_eq!(verdict(space, 5, -SEGMENT), DiskSpace::Exhausted);
        assert!(!space.holds(NOW, SMALL_FILE_BYTES), "since no flush fits");
    }

    #[test]
    fn half_of_the_reserve_holds_the_flushes_and_half_of_a_compaction() {
        let space = &mut Space::new(64 * MIB);
        for (free_mib, surplus_bytes) in [(152, -SEGMENT), (152 + 64, -2 * SEGMENT)] {
            verdict(space, free_mib, surplus_bytes);
            assert!(space.has_half_reserve);
            verdict(space, free_mib - 1, surplus_bytes);
            assert!(!space.has_half_reserve);
        }
    }

    #[test]
    fn a_failed_flush_makes_the_disk_full_whatever_it_reports() {
        let mut space = Space::new(64 * MIB);
        space.note_failure(NOW);
        space.judge(NOW, None, Needs::default());
        assert!(space.verdict == DiskSpace::Low && !space.holds(NOW, 1));
        space.judge(NOW + FULL_AFTER_FAILURE, None, Needs::default());
        assert_eq!(space.verdict, DiskSpace::Plenty);
    }

    #[test]
    fn the_disk_is_measured_more_often_the_nearer_its_end_is() {
        let mut space = Space::new(64 * MIB);
        assert!(space.begin_measuring(NOW, 0) && !space.begin_measuring(NOW, MIB));
        space.judge(NOW, Some(804 * MIB), Needs::default());
        assert!(!space.begin_measuring(NOW + BUSY_INTERVAL, 0) && !space.begin_measuring(NOW, 99 * MIB));
        assert!(space.begin_measuring(NOW, 100 * MIB));
        space.judge(NOW, Some(5 * MIB), Needs::default());
        assert!(space.begin_measuring(NOW, 108 * MIB));
    }
}

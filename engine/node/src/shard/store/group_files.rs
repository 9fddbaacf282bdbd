//! The dead bytes in each group's files, and when they are worth a compaction of their own. It does no I/O.
//!
//! A state machine counts the bytes that its memtable hides. A flush adds them to the dead bytes of the files,
//! and a merge takes off what it has dropped. The manifest keeps that number over a restart.

use std::time::Duration;

use raft::{Index, Time};
use snapshot::Manifest;
use snapshot::{Form, Merges, RELEASED_FILES_MAX};

/// A group is compacted once this part of its files is dead. The count leaves out some padding, so a fifth
/// keeps the promise of a quarter.
const DEAD_PARTS: u64 = 5;
/// The same on a full disk.
const DEAD_PARTS_WHEN_FULL: u64 = 32;
/// Fewer dead bytes wait for the next flush.
const DEAD_BYTES_MIN: u64 = 32 << 10;
/// A compaction begins when the group has not changed for this long, so that it does not copy keys which are
/// about to be deleted.
pub(super) const QUIET_FOR: Duration = Duration::from_secs(2);
/// It waits no longer than this, and this long after a failure.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);

/// The files of one group.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupFiles {
    /// Their size without compression, and on the disk.
    pub(super) bytes: u64,
    pub(super) stored_bytes: u64,
    /// The free space that a compaction of all of them needs.
    pub(super) room_bytes: u64,
    /// The size of the compaction that their sizes call for.
    pub(super) debt_bytes: u64,
    /// Those of them that newer files hide.
    dead_bytes: u64,
    /// The number of runs.
    pub(super) count: usize,
    waiting: Option<Waiting>,
    /// A flush is planned that merges all files, or has a compaction do so.
    pub(super) is_due: bool,
    /// That compaction is to begin, or runs.
    pub(super) awaits_compaction: bool,
    retry: Retry,
}

/// What the next compaction waits for after one has failed.
#[derive(Clone, Copy, Debug, Default)]
struct Retry {
    at: Time,
    /// It needs this much free space, or as much as lives.
    free_bytes: u64,
    /// It waits for neither once fewer bytes live.
    live_bytes: u64,
}

/// A compaction that waits for its group to become quiet.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    since: Time,
    /// The group's applied entry and hidden bytes, and when these changed last.
    seen: (Index, u64),
    changed_at: Time,
}

impl GroupFiles {
    /// `file_bytes_min` is the least size at which a compaction ends a file.
    pub(super) fn of(manifest: &Manifest, dead_bytes: u64, file_bytes_min: u64) -> GroupFiles {
        let (sizes, stored_bytes) = (snapshot::sizes_of(&manifest.runs), manifest.bytes());
        let due = Merges::BySize.of_compaction(&sizes, sizes.len(), Form::Raw).unwrap_or_default();
        GroupFiles {
            bytes: manifest.plain_bytes(),
            stored_bytes,
            room_bytes: snapshot::room_to_merge(
                &manifest.runs,
                Form::Raw.file_bytes(manifest, file_bytes_min),
            ),
            debt_bytes: sizes[due].iter().sum(),
            dead_bytes,
            count: sizes.len(),
            ..GroupFiles::default()
        }
    }

    /// Takes the files of a new checkpoint. A compaction goes on waiting, as a full disk flushes after each entry.
    pub(super) fn replace(&mut self, new: GroupFiles) {
        let (retry, awaits_compaction) =
            if new.count > 1 { (self.retry, self.awaits_compaction) } else { Default::default() };
        *self = GroupFiles { retry, awaits_compaction, waiting: self.waiting, ..new };
    }

    /// The dead bytes, with those that the memtable hides.
    pub(super) fn dead_bytes(&self, hidden_bytes: u64) -> u64 {
        self.dead_bytes.saturating_add(hidden_bytes).min(self.bytes)
    }

    /// The bytes that no newer file hides.
    pub(super) fn live_bytes(&self) -> u64 {
        self.bytes - self.dead_bytes(0)
    }

    /// Takes off the dead bytes that a compaction has dropped, and returns the rest.
    pub(super) fn drop_dead(&mut self, bytes: u64) -> u64 {
        self.dead_bytes = self.dead_bytes(0).saturating_sub(bytes);
        self.dead_bytes
    }

    /// Corrects a count that is far too low, as that of an older release's files is, by the size of the keys
    /// that live. Files are at most twice as large as their items.
    pub(super) fn note_live(&mut self, live_bytes: u64, hidden_bytes: u64) {
        if self.count > 1 {
            let explained_bytes = live_bytes.saturating_mul(2).saturating_add(hidden_bytes);
            self.dead_bytes = self.dead_bytes.max(self.bytes.saturating_sub(explained_bytes));
        }
    }

    /// Whether one part in `parts` is dead, and the rest may fit into `free_bytes`.
    fn is_worth_it(&self, now: Time, hidden_bytes: u64, parts: u64, free_bytes: u64) -> bool {
        let dead_bytes = self.dead_bytes(hidden_bytes);
        let live_bytes = self.bytes - dead_bytes;
        // A flush that hides half of what lives is worth it, because after deletes it cancels the running compaction.
        if self.awaits_compaction && hidden_bytes <= self.live_bytes().max(self.bytes / DEAD_PARTS) / 2 {
            return false;
        }
        let needed_bytes = (live_bytes / (self.bytes / self.stored_bytes.max(1)).max(1)).min(self.room_bytes);
        let has_waited = now >= self.retry.at && free_bytes >= self.retry.free_bytes.min(needed_bytes);
        let may_fit = needed_bytes / 2 <= free_bytes && (has_waited || live_bytes < self.retry.live_bytes);
        dead_bytes >= DEAD_BYTES_MIN.max(self.bytes / parts) && may_fit
    }

    /// Whether a checkpoint can have one file more.
    pub(super) fn has_room(&self) -> bool {
        self.count < RELEASED_FILES_MAX
    }

    /// Whether a flush that begins now merges all files.
    pub(super) fn merges_all(&self, now: Time, hidden_bytes: u64, free_bytes: u64) -> bool {
        self.is_due || self.is_worth_it(now, hidden_bytes, DEAD_PARTS, free_bytes)
    }

    /// Sets `is_due`. `seen` is the group's applied entry and the bytes that its memtable hides.
    pub(super) fn review(
        &mut self,
        now: Time,
        seen: (Index, u64),
        is_disk_full: bool,
        free_bytes: u64,
        kept_for: Duration,
    ) {
        let parts = if is_disk_full { DEAD_PARTS_WHEN_FULL } else { DEAD_PARTS };
        if !self.is_worth_it(now, seen.1, parts, free_bytes) {
            (self.waiting, self.is_due) = (None, false);
            return;
        }
        let waiting = self.waiting.get_or_insert(Waiting { since: now, seen, changed_at: now });
        if waiting.seen != seen {
            (waiting.seen, waiting.changed_at) = (seen, now);
        }
        let is_kept = !is_disk_full && now.saturating_sub(waiting.since) < kept_for;
        self.is_due |= !is_kept && (now >= waiting.changed_at + QUIET_FOR || now >= waiting.since + WAIT_MAX);
    }

    /// A compaction of all files has failed with `dead_bytes`. The next flushes go without it, until a quarter
    /// of the rest is dead too. If `too_few_bytes` were free, waiting alone does not help.
    pub(super) fn failed(&mut self, now: Time, dead_bytes: u64, too_few_bytes: Option<u64>) {
        let live_bytes = self.bytes.saturating_sub(dead_bytes) / 4 * 3;
        let free_bytes = too_few_bytes.map_or(0, |bytes| bytes.saturating_add(bytes / 4));
        (self.waiting, self.is_due) = (None, false);
        self.awaits_compaction = false;
        self.retry = Retry { at: now + WAIT_MAX, free_bytes, live_bytes };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn files(dead_bytes: u64) -> GroupFiles {
        GroupFiles {
            bytes: 100 * MIB,
            stored_bytes: 100 * MIB,
            room_bytes: 100 * MIB,
            dead_bytes,
            ..GroupFiles::default()
        }
    }

    /// The second at which a compaction is due, within two minutes.
    fn due_after(
        mut files: GroupFiles,
        seen: impl Fn(u64) -> (u64, u64),
        is_full: bool,
        free: u64,
    ) -> Option<u64> {
        (0..120).find(|second| {
            let (applied, hidden_bytes) = seen(*second);
            files.review(Time(second * 1_000_000), (Index(applied), hidden_bytes), is_full, free, QUIET_FOR);
            files.is_due
        })
    }

    #[test]
    fn a_dead_quarter_is_compacted_when_the_group_is_quiet_and_within_a_minute_if_it_never_is() {
        assert_eq!(due_after(files(0), |_| (7, 25 * MIB), false, u64::MAX), Some(2));
        assert_eq!(due_after(files(15 * MIB), |_| (7, 10 * MIB), false, u64::MAX), Some(2), "both count");
        assert_eq!(due_after(files(0), |_| (7, u64::MAX), false, 0), Some(2), "all is deleted");
        assert_eq!(due_after(files(0), |second| (second, 25 * MIB), false, u64::MAX), Some(30));
    }

    #[test]
    fn few_dead_bytes_stay_unless_the_disk_is_full() {
        assert_eq!(due_after(files(0), |_| (7, 10 * MIB), false, u64::MAX), None);
        assert_eq!(due_after(files(0), |_| (7, 10 * MIB), true, 100 * MIB), Some(2));
        assert_eq!(due_after(GroupFiles::default(), |_| (7, u64::MAX), true, u64::MAX), None, "no files");
    }

    #[test]
    fn files_without_a_count_are_judged_by_the_keys_that_live() {
        for (count, live_mib, dead_mib) in [(2, 10, 80), (2, 50, 0), (1, 10, 0)] {
            let mut files = GroupFiles { count, ..files(0) };
            files.note_live(live_mib * MIB, 0);
            assert_eq!(files.dead_bytes(0), dead_mib * MIB);
        }
    }

    #[test]
    fn a_compaction_that_cannot_fit_or_has_failed_waits() {
        assert_eq!(due_after(files(50 * MIB), |_| (7, 0), true, 10 * MIB), None);
        let mut failed = files(50 * MIB);
        failed.failed(Time(0), 50 * MIB, None);
        assert!(failed.merges_all(Time(1), 20 * MIB, u64::MAX), "much more is deleted");
        assert!(!failed.merges_all(Time(1), 0, u64::MAX));
        assert_eq!(due_after(failed, |_| (7, 0), false, u64::MAX), Some(32));
        failed.failed(Time(0), 50 * MIB, Some(30 * MIB));
        assert_eq!(due_after(failed, |_| (7, 0), true, 32 * MIB), None, "it would fill the disk again");
        assert_eq!(due_after(failed, |_| (7, 0), true, 40 * MIB), Some(32));
    }
}

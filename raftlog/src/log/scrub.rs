//! Finds and tracks damage while the log runs.
//!
//! The scrubber reads all entries of complete segments in regular passes, so that rot is found while peers
//! still have the entries. A damaged record is counted once, however it was found. Its segment is not
//! compacted until the record has been replaced.

use raft::{GroupId, Index, Time};
use runtime::Disk;

use super::Log;
use crate::{
    ReadError,
    index::{
        records::Record,
        scrub::{Scrub, ScrubJob, Scrubbed},
    },
    writer::damaged::DamagedRecord,
};

/// The most bytes that a job reads, unless a single record is larger.
const JOB_BYTES: usize = 1 << 20;
/// The first pass after a start is due after the scrub interval divided by this.
const FIRST_PASS_SOONER: u32 = 24;

impl<D: Disk> Log<D> {
    /// The next scrub job, if a pass is running or due and no job is out. The caller sets the pace of the jobs.
    pub fn scrub(&mut self, now: Time) -> Option<ScrubJob> {
        let every = self.options.scrub_every;
        self.scrub.passed.get_or_insert(now);
        let due = *self.scrub.due.get_or_insert(now + every / FIRST_PASS_SOONER);
        if now < due || self.scrub.running || self.pipeline.error().is_some() {
            return None;
        }
        let Some((group, first, last)) = self.next_scrub_range() else {
            self.stats.scrub_passes += 1;
            self.scrub = Scrub { due: Some(now + every), passed: Some(now), ..Scrub::default() };
            return None;
        };
        let read = Box::pin(self.read_for_maintenance(group, first, last, usize::MAX));
        self.scrub.running = true;
        Some(ScrubJob { group, last, read })
    }

    /// The pass's next range of entries in complete segments.
    fn next_scrub_range(&self) -> Option<(GroupId, Index, Index)> {
        let active_from = self.segments.live().next_back()?.first_batch();
        let (from, mut first) = self.scrub.next.unwrap_or_default();
        for (group, log) in self.groups.iter_from(from) {
            if group != from {
                first = Index::ZERO;
            }
            first = first.max(log.compacted.index.next());
            let (mut bytes, mut last) = (0, None);
            let complete = log.records_from(first).take_while(|record| record.batch < active_from);
            for record in complete {
                if bytes > 0 && bytes + record.body_bytes as usize > JOB_BYTES {
                    break;
                }
                bytes += record.body_bytes as usize;
                last = Some(record.last());
            }
            if let Some(last) = last {
                return Some((group, first, last));
            }
        }
        None
    }

    /// Takes the result of a [`ScrubJob`]. Returns the damage that it found, with its group.
    pub fn scrubbed(&mut self, scrubbed: Scrubbed) -> Option<(GroupId, ReadError)> {
        self.scrub.running = false;
        self.scrub.next = Some((scrubbed.group, scrubbed.last.next()));
        if let Err(ReadError::Damaged { group, index, .. }) = scrubbed.result {
            self.damaged(group, index);
        }
        match scrubbed.result {
            Ok(bytes) => {
                self.stats.scrubbed_bytes += bytes;
                self.scrub.pass_bytes += bytes;
                None
            }
            Err(error @ ReadError::Damaged { .. }) => {
                runtime::mark!("heal.scrub_finds");
                Some((scrubbed.group, error))
            }
            Err(ReadError::Io { path, offset, source }) => {
                tracing::warn!(path = %path.display(), offset, %source, "cannot look at a part of the log");
                None
            }
            Err(_) => None, // compacted or truncated meanwhile
        }
    }

    /// Notes that the entry at `index` of `group` was read and found damaged. Returns true the first time for
    /// each live record, and counts it in [`Stats::damages`](crate::Stats::damages).
    pub fn damaged(&mut self, group: GroupId, index: Index) -> bool {
        let found = self.groups.get(group).filter(|log| index > log.compacted.index);
        let Some(record) = found.and_then(|log| log.record_at(index)).copied() else { return false };
        let same = |damaged: &&mut DamagedRecord| damaged.group == group && is_same(&damaged.record, &record);
        if let Some(damaged) = self.damaged_records.records.iter_mut().find(same) {
            damaged.index = damaged.index.max(index);
            return false;
        }
        self.damaged_records.records.push(DamagedRecord { group, index, record });
        self.stats.damages += 1;
        true
    }

    /// Forgets the damaged records that a snapshot or other entries have replaced.
    pub(super) fn forget_healed(&mut self) {
        let groups = &self.groups;
        self.damaged_records.records.retain(|damaged| {
            let log = groups.get(damaged.group).filter(|log| damaged.index > log.compacted.index);
            let there = log.and_then(|log| log.record_at(damaged.index));
            there.is_some_and(|record| is_same(record, &damaged.record))
        });
    }
}

/// Whether both records point to the same bytes on disk.
fn is_same(one: &Record, other: &Record) -> bool {
    (one.batch, one.body_offset) == (other.batch, other.body_offset)
}

//! What the log reports about itself.

use raft::GroupId;
use runtime::Disk;

use super::Log;
use crate::{Stats, index::group::GroupLog};

impl<D: Disk> Log<D> {
    /// What the log did and holds.
    pub fn stats(&self) -> Stats {
        let mut stalled = self.stats.stalled;
        if let Some(since) = self.stalled_since {
            stalled.add(since, self.now);
        }
        let (times, reads) = (&self.pipeline.times, &self.reads);
        Stats {
            written: times.written,
            write_spread: times.spread,
            acked: times.acked,
            stalled,
            scrub_pass_bytes: self.scrub.pass_bytes,
            scrub_age_us: self.scrub.passed.map_or(0, |passed| self.now.0.saturating_sub(passed.0)),
            cache_hits: reads.hits.get(),
            cache_misses: reads.misses.get(),
            read_bytes: reads.bytes.get(),
            damaged_reads: reads.damaged.get(),
            failed_reads: reads.failed.get(),
            in_flight: self.pipeline.len(),
            unsynced_bytes: self.unsynced_bytes(),
            cache_bytes: self.cache.bytes(),
            segments_live: self.segments.live_len(),
            segments_ready: self.segments.ready_len(),
            segments_freed: self.segments.freed(),
            live_bytes: self.segments.live_bytes(),
            file_bytes: self.segments.file_bytes(),
            groups: self.groups.len(),
            is_full: self.is_full(),
            ..self.stats
        }
    }

    /// [`Stats::bytes`], cheap enough to ask for in every turn.
    pub fn written_bytes(&self) -> u64 {
        self.stats.bytes
    }

    /// The size of all entries it was given since it was opened.
    pub fn entries_bytes(&self) -> u64 {
        self.entries_bytes
    }

    /// At most `max` groups whose live entries hold the oldest segments, those that hold the very oldest first.
    /// Advice: snapshot and compact them, and segments become free.
    pub fn pinning(&self, max: usize) -> Vec<GroupId> {
        let active = self.segments.live().next_back().map_or(0, |segment| segment.seq);
        let oldest = |(group, log): (GroupId, &GroupLog)| {
            let segment = self.segments.segment_of(log.records().next()?.batch)?;
            (segment < active).then_some((segment, group))
        };
        let mut pinning: Vec<(u64, GroupId)> = self.groups.iter().filter_map(oldest).collect();
        pinning.sort_unstable();
        pinning.into_iter().take(max).map(|(_, group)| group).collect()
    }
}

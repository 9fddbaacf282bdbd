//! Runs entries before their time, only to request the blocks that they will miss. Those are then loaded together, and beside the sync.

use raft::{Check, Entry, EntryKind, Index};
use raftlog::{Cached, Log};
use runtime::{Buffer, Disk};
use snapshot::Lookups;

use super::Replica;
use super::reads::cold::PROBED_MAX;
use super::task::Ended;
use crate::app::Ahead;
use crate::base::health::Doing;
use crate::base::level::Level;

/// After a miss this many further entries are probed before they commit. Writes that miss nothing thus run once.
const ENTRIES_AFTER_MISS: u64 = 256;
/// The most that one turn probes.
const PROBED_BYTES_MAX: usize = 32 << 10;

impl Replica {
    /// Probes some entries of `bytes` behind the next one, which has missed a block.
    pub(super) fn probe_behind_miss(&mut self, bytes: &Buffer, level: Level, lookups: &Lookups) {
        runtime::mark!("apply.cold");
        self.unprobed.end = self.raft.last().0 + ENTRIES_AFTER_MISS;
        self.probe(vec![bytes.clone()], (self.raft.applied_index().next(), PROBED_MAX), level, lookups);
    }

    /// Probes the entries that are on their way to the disk, while writes miss blocks. Returns whether blocks are wanted.
    #[inline]
    pub(crate) fn probe_uncommitted<D: Disk>(
        &mut self,
        log: &Log<D>,
        level: Level,
        lookups: &Lookups,
    ) -> bool {
        if self.unprobed.is_empty()
            || self.is_busy()
            || self.has_stopped()
            || self.skips.needs_checks()
            || runtime::mutant!("write.loads_after_commit")
        {
            return false;
        }
        let (first, mut slices) = (self.raft.committed().next().max(Index(self.unprobed.start)), Vec::new());
        self.unprobed.start = first.0;
        if first > log.visible(self.group) {
            return false;
        }
        let Cached::Hit { last, .. } =
            log.cached(self.group, first, self.raft.last(), PROBED_BYTES_MAX, &mut slices)
        else {
            return false;
        };
        let before = lookups.wanted_bytes();
        self.probe(slices, (first.previous(), usize::MAX), level, lookups);
        let has_missed = lookups.wanted_bytes() > before;
        runtime::mark!("write.loads_ahead", has_missed);
        self.unprobed = last.0 + 1..if has_missed { last.0 + ENTRIES_AFTER_MISS } else { self.unprobed.end };
        has_missed
    }

    /// Probes up to `count` commands behind the entry `after`.
    fn probe(
        &mut self,
        slices: Vec<Buffer>,
        (after, count): (Index, usize),
        level: Level,
        lookups: &Lookups,
    ) {
        self.start_task(lookups, Doing::Applying(self.group, after), move |worker, lookups| {
            let all =
                slices.iter().flat_map(|bytes| raft::entries(bytes, Check::Shape).filter_map(Result::ok));
            for Entry { id, command, .. } in
                all.filter(|entry| entry.id.index > after && entry.kind == EntryKind::Command).take(count)
            {
                lookups.look_ahead(1, || {
                    worker.machine.inspect(|machine| machine.look_ahead(Ahead::Blocks(id, level, command)))
                });
            }
            Ended::Probed
        });
    }
}

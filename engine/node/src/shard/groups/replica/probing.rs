//! Runs writes before their time, only to request the blocks that they will miss.
//!
//! A committed entry that misses a block holds up its group. So while writes miss, a leader loads their blocks before it appends them,
//! and reads pass them meanwhile.

use raft::{Check, Entry, EntryKind};
use runtime::Buffer;
use snapshot::Lookups;

use super::Replica;
use super::reads::PROBED_MAX;
use super::states::ColdWrites;
use super::task::Ended;
use crate::app::Ahead;
use crate::base::health::Doing;
use crate::base::level::Level;
use crate::request::{Class, Kind, Offer, encoded};

/// The most writes whose blocks are loaded at a time.
const WRITES_MAX: usize = 256;

fn is_plain_write((head, _): &Offer<'_>) -> bool {
    head.kind == Kind::Write && head.reply_to.class() == Class::PlainWrite
}

impl Replica {
    #[inline]
    pub(crate) fn expects_cold_writes(&self) -> bool {
        self.cold_writes != ColdWrites::None
    }

    pub(crate) fn holds_cold_writes(&self) -> bool {
        matches!(self.cold_writes, ColdWrites::Loading(..))
    }

    /// Counts the probed writes that it has taken.
    pub(crate) fn note_loaded_led(&mut self, requests: &[Offer<'_>]) {
        if let ColdWrites::Expected { loaded, .. } = &mut self.cold_writes {
            *loaded = loaded.saturating_sub(requests.iter().copied().filter(is_plain_write).count());
        }
    }

    /// How many of these requests need not wait for blocks. It may start a task.
    pub(crate) fn count_loaded(&mut self, requests: &[Offer<'_>], level: Level, lookups: &Lookups) -> usize {
        let mut places = (0..requests.len()).filter(|place| is_plain_write(&requests[*place])).peekable();
        let writes = match self.cold_writes {
            _ if places.peek().is_none() => 0,
            // A decision lasts only for this turn, and may cover writes.
            _ if self.decisions.ready.is_some() => requests.len(),
            ColdWrites::Loading(..) => 0,
            ColdWrites::Expected { loaded: loaded @ 1.., .. } => loaded,
            ColdWrites::Expected { until, .. } if self.raft.last() < until => {
                let writes =
                    Vec::from_iter(places.clone().take(WRITES_MAX).map(|place| encoded(requests[place].1)));
                let (count, before) = (writes.len(), lookups.wanted_bytes());
                self.start_task(lookups, Doing::Reading(self.group), move |worker, lookups| {
                    for write in writes {
                        lookups.look_ahead(1, || {
                            worker.machine.inspect(|machine| machine.look_ahead(Ahead::Keys(level, &write)))
                        });
                    }
                    Ended::Probed
                });
                if self.is_busy() || lookups.wanted_bytes() > before {
                    runtime::mark!("write.loads_ahead");
                    self.cold_writes = ColdWrites::Loading(count, None);
                    return 0;
                }
                self.cold_writes = ColdWrites::Expected { loaded: count, until };
                count
            }
            ColdWrites::None | ColdWrites::Expected { .. } => {
                self.cold_writes = ColdWrites::None;
                requests.len()
            }
        };
        places.nth(writes).unwrap_or(requests.len())
    }

    /// Probes the entries of `bytes` behind the next one, which has missed a block.
    pub(super) fn probe_entries(&mut self, bytes: &Buffer, level: Level, lookups: &Lookups) {
        runtime::mark!("apply.cold");
        if !self.expects_cold_writes() && !runtime::mutant!("write.loads_after_commit") {
            self.cold_writes = ColdWrites::after_miss(0, self.raft.last());
        }
        let (bytes, next) = (bytes.clone(), self.raft.applied_index().next());
        self.start_task(lookups, Doing::Applying(self.group, next), move |worker, lookups| {
            let later = raft::entries(&bytes, Check::Shape).filter_map(Result::ok);
            let later = later.filter(|entry| entry.id.index > next && entry.kind == EntryKind::Command);
            for Entry { id, command, .. } in later.take(PROBED_MAX) {
                lookups.look_ahead(1, || {
                    worker.machine.inspect(|machine| machine.look_ahead(Ahead::Blocks(id, level, command)))
                });
            }
            Ended::Probed
        });
    }
}

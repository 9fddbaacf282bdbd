//! Short reads of other connections pass a long read whose task has paused. The state does not change until that task ends.

use raft::Time;
use raftlog::Log;
use runtime::Disk;
use snapshot::{Attempts, caught};

use super::Replica;
use super::leading::{Led, Writes};
use crate::app::{App, Matter, Ran};
use crate::request::{Kind, Offer, encoded};
use crate::shard::answers::Answers;

/// A longer query is not worth a look in each turn.
const QUERY_BYTES_MAX: usize = 4096;

impl Replica {
    /// Whether reads may pass now.
    pub(crate) fn is_passable(&self) -> bool {
        self.machine.shared().is_some()
            && self.reads.is_passable()
            && !self.has_locks()
            && self.raft.term_at(self.raft.applied_index()) == Some(self.raft.term())
            && !runtime::mutant!("read.long_holds_all")
    }

    /// Queues the first requests at a busy leader, as far as they can pass. Returns how many.
    #[cold]
    pub(crate) fn lead_passing<D: Disk>(
        &mut self,
        (now, unix_ms): (Time, Option<u64>),
        log: &mut Log<D>,
        requests: &[Offer<'_>],
    ) -> usize {
        let unix_ms = unix_ms.filter(|ms| self.clock().runs_steadily(now, *ms));
        let count = requests
            .iter()
            .take_while(|request| self.is_passable() && self.lets_pass(**request, unix_ms))
            .count();
        if count > 0 && self.lead(now, unix_ms, log, Writes::Logged, &requests[..count]) == Led::All {
            self.reads.note_admitted(count);
            count
        } else {
            0
        }
    }

    /// Whether a request is a short, independent read that needs no time entry.
    pub(crate) fn lets_pass(&self, (head, body): Offer<'_>, unix_ms: Option<u64>) -> bool {
        head.kind == Kind::Read
            && head.reply_to.is_independent()
            && self.leader().is_none_or(|leader| !leader.cold().has_lane_of(head.reply_to))
            && body.encoded_bytes() <= QUERY_BYTES_MAX
            && self
                .machine
                .shared()
                .zip(unix_ms)
                .is_some_and(|(machine, unix_ms)| can_pass(machine, &encoded(body), unix_ms))
    }

    /// Answers the reads that can pass. Those that are long or miss a block keep their places.
    #[cold]
    pub(crate) fn serve_passing(&mut self, answers: &mut Answers) {
        let Some(machine) = self.machine.shared().filter(|_| self.is_passable()) else { return };
        if let Some((id, _)) = self.raft.take_reads() {
            self.reads.confirm(id);
        }
        self.reads.pass_postponed(self.raft.applied_index(), |to, query, unix_ms| {
            if !can_pass(machine, query, unix_ms) {
                return false;
            }
            let ask = |out: &mut Vec<u8>| caught(|| machine.query_passing(query, out)).ok();
            answers.refuses_unasked(to)
                || !answers.are_full()
                    && matches!(answers.ask(to, &mut Attempts::default(), ask), Ran::Done | Ran::Unknown)
        });
    }
}

/// Whether a query is short, and meets no key that has expired by a time.
fn can_pass(machine: &dyn App, query: &[u8], unix_ms: u64) -> bool {
    let holds = || {
        machine.decide(unix_ms, Matter::Expiry(query)).is_empty()
            || runtime::mutant!("read.passes_beyond_deadline")
    };
    caught(|| machine.lets_pass(query) && holds()) == Ok(true)
}

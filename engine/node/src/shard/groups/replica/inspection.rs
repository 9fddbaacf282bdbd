//! A replica's invariants and queues, for the simulator.

use super::Replica;

impl Replica {
    /// Asserts what holds between turns.
    pub(crate) fn check(&self, is_dirty: bool) {
        assert_eq!(self.feed.is_some(), self.holding.is_placed(), "each holder can feed guests");
        // A dirty replica may not have followed its core yet.
        let may_lead = self.raft.is_leader() || is_dirty;
        assert!(
            may_lead || self.leader.is_none() && self.reads.is_empty(),
            "a leader's state ends with its term"
        );
        assert!(
            self.waiters.oldest().is_none_or(|entry| entry.index > self.raft.applied_index()),
            "an applied write is answered"
        );
        assert!(!self.reads.has_tentative(), "no answer leaves before its lease is checked");
        self.leader.iter().for_each(|leader| leader.parked().check());
        if self.has_locks() && !self.is_busy() {
            // A failed assertion must not count as a panic of the machine.
            let checked = self.machine.with_locks(|locks| snapshot::caught(|| locks.check()));
            checked.transpose().expect("the transactions keep their invariants");
        }
    }

    /// The counts that must be zero once no client waits for anything.
    pub(crate) fn leftovers(&self) -> [(&'static str, usize); 5] {
        [
            ("writes that wait to be applied", self.waiters.len()),
            ("reads", usize::from(!self.reads.is_empty())),
            ("reads in front of writes", usize::from(!self.deferred_reads.is_empty())),
            ("requests that wait for a lock", self.parked_count()),
            ("requests that wait for blocks", usize::from(self.has_cold_lanes())),
        ]
    }
}

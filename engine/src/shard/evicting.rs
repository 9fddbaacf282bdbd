//! `maxmemory` over all groups: the node adds up what their keys take, and their leaders evict.

use runtime::Disk;

use super::Shard;

impl<D: Disk> Shard<D> {
    /// Brings the node's sums up to date with what a replica has.
    pub(super) fn follow_dataset(&mut self, number: usize) {
        let replica = &mut self.replicas[number];
        let now = replica.machine.look(|machine| machine.dataset()).unwrap_or_default();
        let before = std::mem::replace(&mut replica.dataset, now);
        let metrics = self.directory.metrics(self.shard);
        for (sum, before, now) in [
            (&metrics.dataset_bytes, before.bytes, now.bytes),
            (&metrics.expiring_keys, before.expiring, now.expiring),
            (&metrics.groups_over_share, before.can_spare.into(), now.can_spare.into()),
        ] {
            sum.set(sum.get().wrapping_sub(before).wrapping_add(now));
        }
        metrics.evicted_keys.set(metrics.evicted_keys.get() + now.evicted.saturating_sub(before.evicted));
        metrics.count_lookups(now.hits.saturating_sub(before.hits), now.misses.saturating_sub(before.misses));
    }

    /// Tells a replica how much the node has now. It proposes an eviction in the next turn, if it leads and one is due.
    pub(super) fn offer_eviction(&mut self, number: usize) {
        let (tuning, replica) = (self.tuning(), &mut self.replicas[number]);
        let due_ms = replica.machine.change(|machine| {
            machine.tune(tuning);
            machine.due_ms()
        });
        replica.due_ms = due_ms.unwrap_or(u64::MAX);
        if tuning.excess_bytes() > 0
            && replica.due_ms == 0
            && replica.raft.is_leader()
            && replica.time.index.0 == 0
            && !self.log.is_stuck()
        {
            self.late.push(number);
            self.more = true;
        }
    }

    /// Tells all replicas of another limit. None evicts by it before the sums say who can spare keys.
    pub(super) fn retune(&mut self) {
        let tuning = redis::notice::Tuning { dataset_bytes: 0, ..self.tuning() };
        for number in 0..self.replicas.len() {
            self.replicas[number].machine.change(|machine| machine.tune(tuning));
            self.follow_dataset(number);
        }
    }

    pub(super) fn has_memory_limit(&self) -> bool {
        self.clients.setup_in_force().setup.settings.dataset_bytes_max > 0
    }

    /// Looks after the groups that apply nothing.
    pub(super) fn evict_if_due(&mut self) {
        (0..self.replicas.len()).for_each(|number| self.follow_dataset(number));
        if self.has_memory_limit() {
            (0..self.replicas.len()).for_each(|number| self.offer_eviction(number));
        }
    }
}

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
        metrics
            .dataset_bytes
            .set(metrics.dataset_bytes.get().wrapping_sub(before.bytes).wrapping_add(now.bytes));
        metrics
            .expiring_keys
            .set(metrics.expiring_keys.get().wrapping_sub(before.expiring).wrapping_add(now.expiring));
        metrics.evicted_keys.set(metrics.evicted_keys.get() + now.evicted.saturating_sub(before.evicted));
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
        {
            self.late.push(number);
            self.more = true;
        }
    }

    pub(super) fn has_memory_limit(&self) -> bool {
        self.clients.valid().setup.settings.dataset_bytes_max > 0
    }

    /// Both for the groups that apply nothing.
    pub(super) fn evict_if_due(&mut self) {
        (0..self.replicas.len()).for_each(|number| self.follow_dataset(number));
        if self.has_memory_limit() {
            (0..self.replicas.len()).for_each(|number| self.offer_eviction(number));
        }
    }
}

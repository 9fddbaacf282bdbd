//! The node's sums over the keys of all groups, and the limit that the setup may put on them.

use runtime::Disk;

use super::{Applier, conditions};
use crate::app::{Conditions, Counts, Dataset, KeyCount, Status};

impl<D: Disk> Applier<'_, D> {
    /// Brings the node's sums up to date with a replica's share.
    pub(super) fn follow_dataset(&mut self, number: usize, own: Dataset) {
        let now = self.groups.share_of(number, own);
        let replica = &mut self.groups[number];
        replica.hidden_bytes = replica.machine.hidden_bytes();

        let before = std::mem::replace(&mut replica.share, now);
        replica.dataset = own;
        if before == now {
            return;
        }
        self.groups.dataset.follow(&before, &now);
        let metrics = self.turn.metrics();
        for (sum, before, now) in [
            (&metrics.dataset_bytes, before.bytes, now.bytes),
            (&metrics.expiring_keys, before.expiring, now.expiring),
            (&metrics.awaited_keys, before.awaited[0], now.awaited[0]),
            (&metrics.awaited_streams, before.awaited[1], now.awaited[1]),
            (&metrics.groups_over_share, before.can_spare.into(), now.can_spare.into()),
        ] {
            sum.set(sum.get().wrapping_sub(before).wrapping_add(now));
        }
        metrics
            .expired_fields
            .set(metrics.expired_fields.get() + now.expired_fields.saturating_sub(before.expired_fields));
        metrics.evicted_keys.set(metrics.evicted_keys.get() + now.evicted.saturating_sub(before.evicted));
        metrics.count_lookups(now.hits.saturating_sub(before.hits), now.misses.saturating_sub(before.misses));
    }

    /// Brings the sums up to date with all replicas that are not busy.
    fn follow_datasets(&mut self) {
        for place in 0..self.groups.retired.len() {
            let number = self.groups.retired[place].1;
            let gone = Dataset {
                bytes: 0,
                expiring: 0,
                awaited: [0; 2],
                can_spare: false,
                slots: 0,
                ..self.groups[number].dataset
            };
            self.follow_dataset(number, gone);
        }
        for number in self.groups.numbers() {
            if !self.groups[number].is_busy() {
                self.follow_dataset(number, self.groups[number].machine.status().dataset);
            }
        }
        self.publish_dataset();
    }

    fn publish_dataset(&self) {
        self.turn
            .directory
            .shard(self.turn.shard)
            .dataset
            .publish(&self.groups.dataset, self.turn.metrics().dataset_bytes.get());
    }

    /// Under a limit, tells replicas the node's sums. A leader that must evict proposes that in the next turn.
    #[inline]
    pub(super) fn offer_eviction(&mut self, numbers: impl Iterator<Item = usize>) {
        if !self.turn.has_dataset_limit {
            return;
        }
        self.publish_dataset();
        let conditions = conditions(self.turn);
        let mut has_more = false;
        for number in numbers {
            let replica = &mut self.groups.replicas[number];
            if replica.is_busy() {
                continue;
            }
            replica.tune(self.turn, &conditions);
            let Status { due_ms, is_urgent, .. } = replica.machine.status();
            replica.due_ms = due_ms;
            if is_urgent && replica.raft.is_leader() && replica.time.index.0 == 0 && !self.log.is_disk_full()
            {
                self.groups.overdue.push(number);
                has_more = true;
            }
        }
        self.turn.has_more |= has_more;
    }

    /// Tells all replicas of new settings or a new level. None evicts until the sums say which groups can spare keys.
    pub(crate) fn retune(&mut self) {
        let conditions = Conditions { dataset_bytes: 0, ..conditions(self.turn) };
        for replica in &mut self.groups.replicas {
            replica.tune(self.turn, &conditions);
        }
        self.follow_datasets();
    }

    /// Updates the sums and offers eviction to all replicas, also to those that apply nothing.
    pub(crate) fn evict_if_due(&mut self) {
        self.follow_datasets();
        self.groups.dataset.review(self.turn.directory.shards.dataset().1);
        self.offer_eviction(self.groups.numbers());
    }

    /// Sets the gauges of keys and state. A busy replica counts with its last numbers.
    pub(crate) fn measure(&mut self) {
        let (mut states_bytes, mut keys, mut keys_led, mut expired, mut functions) = (0, 0, 0, 0, (0, 0));
        let mut databases = Vec::new();
        for replica in self.groups.replicas.iter_mut().filter(|replica| !replica.holding.is_retired()) {
            if !replica.is_busy() {
                let mut counts = Counts::default();
                let bytes = replica
                    .machine
                    .inspect(|machine| (machine.status(Some(&mut counts)), machine.memory_bytes()).1);
                if counts.differs_at != replica.measured.0.differs_at {
                    self.turn.directory.groups.publish_difference(replica.group, counts.differs_at);
                }
                replica.measured = (counts, bytes.unwrap_or(0));
            }
            let (own, bytes) = &replica.measured;
            let counts = replica.router.guest().map_or(own, |guest| &guest.bulletin.counts);
            let own_keys = counts.keys.unwrap_or(0);
            (states_bytes, keys, expired) = (states_bytes + bytes, keys + own_keys, expired + counts.expired);
            keys_led += if replica.raft.is_leader() { own_keys } else { 0 };
            functions = functions.max(counts.functions); // every group has all libraries
            KeyCount::add(&mut databases, &counts.databases);
        }
        let metrics = self.turn.metrics();
        metrics.states_bytes.set(states_bytes);
        metrics.keys.set(keys);
        metrics.keys_led.set(keys_led);
        metrics.expired_keys.set(expired);
        metrics.libraries.set(functions.0);
        metrics.functions.set(functions.1);
        self.turn.directory.shard(self.turn.shard).set_key_counts(databases);
    }
}

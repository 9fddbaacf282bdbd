//! The node's sums over the keys of all groups, and the limit that the setup may put on them.

use runtime::Disk;

use super::{Applier, conditions};
use crate::app::{Conditions, Dataset, KeyCount};
use crate::shard::groups::Replica;

impl<D: Disk> Applier<'_, D> {
    /// Brings the node's sums up to date with a replica's keys.
    #[inline]
    pub(super) fn follow_dataset(&mut self, number: usize, own: Dataset) {
        self.groups[number].set_dataset(own);
        self.groups.follow_share(self.turn, self.groups[number].group(), own);
    }

    /// Brings the sums up to date with all replicas that are not busy.
    fn follow_datasets(&mut self) {
        for group in self.groups.absent.clone() {
            self.groups.follow_share(self.turn, group, Dataset::default());
        }
        for number in self.groups.numbers() {
            if !self.groups[number].is_busy() {
                self.follow_dataset(number, self.groups[number].machine().status().dataset);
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
            if replica.must_evict() && !self.log.is_disk_full() {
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
        self.groups.dataset.review(self.turn.directory.shards.dataset().has_doubled_slots());
        self.offer_eviction(self.groups.numbers());
    }

    /// Sets the gauges of keys and state. A busy replica counts with its last numbers.
    pub(crate) fn measure(&mut self) {
        let (mut states_bytes, mut keys, mut keys_led, mut expired, mut functions) = (0, 0, 0, 0, (0, 0));
        let mut databases = Vec::new();
        for (_, group) in self.groups.hosted.iter() {
            let mut replica = group.replica().map(|number| &mut self.groups.replicas[number]);
            states_bytes += replica.as_mut().map_or(0, |replica| replica.measure(self.turn));
            let of_leader = group.router.guest().map(|guest| &guest.bulletin.counts);
            let Some(counts) = of_leader.or(replica.as_deref().map(Replica::counts)) else { continue };
            let own_keys = counts.keys.unwrap_or(0);
            (keys, expired) = (keys + own_keys, expired + counts.expired);
            keys_led += if replica.as_deref().is_some_and(Replica::leads) { own_keys } else { 0 };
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

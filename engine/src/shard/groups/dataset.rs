//! The keys of all groups together: the node's sums, and eviction under `maxmemory`.

use redis::Limits;
use redis::notice::Tuning;
use redis::settings::Settings;

use super::Groups;
use super::machine::Measured;
use crate::metrics::ShardMetrics;
use crate::shard::turn::Turn;
use crate::state_machine::KeyCount;

/// The facts of this node that the state machines need. `settings` are those of `CONFIG SET`.
pub(super) fn tuning(turn: &Turn, settings: &Settings) -> Tuning {
    let directory = &turn.directory;
    let any_shard =
        |has: fn(&ShardMetrics) -> bool| directory.shards().iter().any(|shard| has(&shard.metrics));
    // After a start the limit may be out of date.
    let has_limit = settings.dataset_bytes_max > 0 && directory.access.is_settled();
    // Another shard may raise the level at any time, and the limits must be those of the level.
    let (level, memory_bytes) = (directory.level(), turn.settings.memory_bytes);
    let reply_bytes = crate::budget::reply_bytes_max(memory_bytes, level);
    Tuning {
        settings: *settings,
        dataset_bytes: if has_limit { directory.dataset_bytes() } else { 0 },
        some_can_spare: has_limit && any_shard(|metrics| metrics.groups_over_share.get() > 0),
        now_ms: turn.now.0 / 1000,
        tells_changes: any_shard(|metrics| metrics.tracking_clients.get() > 0),
        level,
        limits: Limits::of_node(reply_bytes, memory_bytes, directory.placement.shards),
    }
}

impl Groups {
    /// Brings the node's sums up to date with a replica.
    pub(super) fn follow_dataset(&mut self, turn: &Turn, number: usize) {
        let replica = &mut self.replicas[number];
        if replica.is_busy() {
            return;
        }
        let now = replica.machine.inspect(|machine| machine.dataset()).unwrap_or_default();
        let before = std::mem::replace(&mut replica.dataset, now);
        let metrics = turn.metrics();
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

    /// Tells a replica the node's sums. A leader that must evict proposes that in the next turn.
    pub(super) fn offer_eviction(
        &mut self,
        turn: &mut Turn,
        settings: &Settings,
        is_disk_full: bool,
        number: usize,
    ) {
        let (tuning, replica) = (tuning(turn, settings), &mut self.replicas[number]);
        if replica.is_busy() {
            return;
        }
        let due_ms = replica.machine.change(|machine| {
            machine.tune(tuning);
            machine.due_ms()
        });
        replica.due_ms = due_ms.unwrap_or(u64::MAX);
        let may_propose = replica.raft.is_leader() && replica.time.index.0 == 0 && !is_disk_full;
        if tuning.excess_bytes() > 0 && replica.due_ms == 0 && may_propose {
            self.overdue.push(number);
            turn.has_more = true;
        }
    }

    /// Tells all replicas of new settings. None evicts until the sums say which groups can spare keys.
    pub(in crate::shard) fn retune(&mut self, turn: &Turn, settings: &Settings) {
        let tuning = Tuning { dataset_bytes: 0, ..tuning(turn, settings) };
        for number in self.numbers() {
            self.replicas[number].machine.change(|machine| machine.tune(tuning));
            self.follow_dataset(turn, number);
        }
    }

    /// Updates the sums and offers eviction to all replicas, also to those that apply nothing.
    pub(in crate::shard) fn evict_if_due(
        &mut self,
        turn: &mut Turn,
        settings: &Settings,
        is_disk_full: bool,
    ) {
        self.numbers().for_each(|number| self.follow_dataset(turn, number));
        if settings.dataset_bytes_max > 0 {
            self.numbers().for_each(|number| self.offer_eviction(turn, settings, is_disk_full, number));
        }
    }

    /// Sets the gauges of keys and state. A busy replica counts with its last numbers.
    pub(in crate::shard) fn measure(&mut self, turn: &Turn) {
        let metrics = turn.metrics();
        let (mut states_bytes, mut keys, mut keys_led, mut expired) = (0, 0, 0, 0);
        let mut databases: Vec<KeyCount> = Vec::new();
        for replica in &mut self.replicas {
            if !replica.is_busy() {
                replica.measured = replica.machine.inspect(Measured::of).unwrap_or_default();
            }
            let measured = &replica.measured;
            (states_bytes, keys) = (states_bytes + measured.state_bytes, keys + measured.keys);
            keys_led += if replica.raft.is_leader() { measured.keys } else { 0 };
            expired += measured.expired;
            for count in measured.databases.iter().copied() {
                match databases.iter_mut().find(|known| known.database == count.database) {
                    Some(known) => {
                        (known.keys, known.expiring) =
                            (known.keys + count.keys, known.expiring + count.expiring);
                    }
                    None => databases.push(count),
                }
            }
        }
        metrics.states_bytes.set(states_bytes);
        metrics.keys.set(keys);
        metrics.keys_led.set(keys_led);
        metrics.expired_keys.set(expired);
        // Every group has all libraries.
        let (libraries, functions) =
            self.replicas.iter().map(|replica| replica.measured.functions).max().unwrap_or_default();
        metrics.libraries.set(libraries);
        metrics.functions.set(functions);
        turn.directory.set_key_counts(turn.shard, databases);
    }
}

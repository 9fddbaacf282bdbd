//! Measures the load of the shards' cores: each second for the balancer, and ten times as often while many connections are busy.

use std::sync::atomic::Ordering::Relaxed;

use runtime::{CoreLoad, CoreMeter};

use super::Directory;
use crate::base::health::MEASURES_PER_LOOK;

/// Fewer busy connections stay at the shards of their groups. They wait for latency, which a hop between shards would raise.
pub const SPREAD_CONNECTIONS_MIN: usize = 8;
/// For the balancer a shard is at most this many times as busy as its state machines. The rest is the work of connections, which
/// other shards take without a split.
const MACHINE_FACTOR: u64 = 2;

/// A helper's core has this much room. Less is only the pauses of other programs, such as a client on the same machine.
const FREE_CORE: usize = 850;
/// Shards that are held to a small quota need only this multiple of what the busiest one uses.
const ROOM_TIMES_USED: usize = 3;
/// The hosts serve no connections and run no shares beside this many helpers for each.
pub const HELPERS_FOR_HOST: usize = 3;
/// A shard serves at least this many busy connections.
pub const CONNECTIONS_MIN: usize = 2;

/// The room that a shard's core needs to help one that has `used` this much of its own.
pub fn room_needed(used: u16) -> usize {
    (ROOM_TIMES_USED * usize::from(used)).min(FREE_CORE)
}

/// The state between two measurements.
#[derive(Default)]
pub(crate) struct Metering {
    count: u32,
    recent: CoreMeter,
    of_second: CoreMeter,
}

impl Metering {
    /// Publishes the loads that are due.
    pub(crate) fn measure(&mut self, directory: &Directory) {
        let shards = &directory.shards;
        let Some(threads) = shards.iter().map(|shard| shard.thread.get()).collect::<Option<Vec<_>>>() else {
            return;
        };
        if shards.iter().map(|shard| shard.busy_connections.load(Relaxed)).sum::<usize>()
            >= SPREAD_CONNECTIONS_MIN
            || shards.iter().any(|shard| shard.needs_workers.load(Relaxed))
        {
            shards
                .iter()
                .zip(self.recent.measure(&threads))
                .for_each(|(shard, core)| shard.set_recent_load(Some(core)));
        } else {
            self.recent = CoreMeter::default();
            shards.iter().for_each(|shard| shard.set_recent_load(None));
        }
        self.count = (self.count + 1) % MEASURES_PER_LOOK;
        if self.count == 0 && directory.is_measured.load(Relaxed) {
            for (shard, core) in shards.iter().zip(self.of_second.measure(&threads)) {
                // All work for a map moves with its keys.
                let (machine_us, is_all) =
                    (shard.machine_us.swap(0, Relaxed), directory.has_growing_map.load(Relaxed));
                shard.set_core_load(if is_all { core } else { without_connections(core, machine_us) });
            }
        }
    }
}

/// The load of a shard whose state machines have worked for `machine_us` in a second.
fn without_connections(core: CoreLoad, machine_us: u64) -> CoreLoad {
    CoreLoad {
        busy: core.busy.min(u16::try_from(machine_us / 1000 * MACHINE_FACTOR).unwrap_or(u16::MAX)),
        ..core
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_make_a_shard_busy_for_the_balancer_and_connections_do_not() {
        let full = CoreLoad { busy: 980, used: 950, room: 0 };
        assert_eq!([70_000, 760_000].map(|us| without_connections(full, us).busy), [140, 980]);
    }
}

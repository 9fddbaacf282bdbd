//! The memory budget of a node: shares of the process's limit, unless the settings give other values.

use runtime::Limits;

use crate::base::level::{LONG_REPLIES, Level};
use crate::options::{Mib, Options};

/// Memory outside the budget: the program, its threads, clients' buffers and the allocator's reserves.
const BESIDES_BYTES: u64 = 64 << 20;

/// The largest cache of a log's entries.
const CACHE_BYTES_MAX: u64 = 64 << 20;

/// The least memory for mapped files. With less, the blocks that one read needs evict each other.
pub const MAPPED_BYTES_MIN: u64 = 64 << 20;

/// The upper limit of the default memory for flushed keys.
const STATE_BYTES_MAX: u64 = 1 << 30;

/// The upper limit of the default log size between two checkpoints.
const SNAPSHOT_AFTER_BYTES_MAX: u64 = 256 << 20;

/// The rounds of checkpoints by which a shard may lag before applying waits. From three on clients are slowed down.
const ROUNDS_UNSAVED_MAX: u64 = 6;

/// The longest reply of any node. It holds a string of 512 MiB with its key.
pub(crate) const REPLY_BYTES_MAX: usize = (512 << 20) + (256 << 10);

/// The longest reply of a node whose process may take `memory_bytes`: an eighth of that, and at least what one
/// frame carries. Below the level of `LONG_REPLIES` a peer takes no more than one frame.
pub fn reply_bytes_max(memory_bytes: u64, level: Level) -> usize {
    let most = if level >= LONG_REPLIES.needs { REPLY_BYTES_MAX } else { raft::COMMAND_BYTES_MAX };
    usize::try_from(memory_bytes / 8).unwrap_or(usize::MAX).clamp(raft::COMMAND_BYTES_MAX, most)
}

/// The bytes of replies that a shard holds for its clients, or for one peer: its part of a quarter of the memory,
/// and at least two of the longest.
pub fn unread_bytes_max(memory_bytes: u64, shards: u16) -> usize {
    let part = usize::try_from(memory_bytes / 4 / u64::from(shards.max(1))).unwrap_or(usize::MAX);
    part.max(2 * reply_bytes_max(memory_bytes, Level::NEWEST))
}

/// How far the answers that no pause of the groups holds back may exceed [`unread_bytes_max`]. Beyond that
/// some are given up, or the node would run out of memory.
pub fn unread_bytes_ceiling(unread_bytes_max: usize) -> usize {
    unread_bytes_max.saturating_mul(3)
}

/// The memory of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    /// The memory limit of the process.
    pub(crate) memory_bytes: u64,
    /// The memory for flushed keys.
    pub(crate) state_bytes: u64,
    /// The memory for mapped snapshot files. The system can reclaim most of it.
    pub(crate) mapped_bytes: u64,
    /// The log of a shard between two checkpoints.
    pub(crate) snapshot_after_bytes: u64,
    /// The most that a shard applies without a checkpoint.
    pub(crate) unsaved_bytes: u64,
    /// The size of each shard's log cache.
    pub(crate) cache_bytes: u64,
}

impl Budget {
    /// The budget of a node with `shards` shards whose process may take `memory_bytes`.
    pub(crate) fn new(memory_bytes: u64, shards: u16, options: &Options) -> Budget {
        let shards = u64::from(shards.max(1));
        let part = memory_bytes.saturating_sub(BESIDES_BYTES) / 4;
        let unsaved = part / shards;
        let after = options.snapshot_after_mib.map(Mib::bytes);
        let after =
            after.unwrap_or_else(|| (unsaved / ROUNDS_UNSAVED_MAX).clamp(1 << 20, SNAPSHOT_AFTER_BYTES_MAX));
        let (state, mapped) = (options.state_memory_mib, options.mapped_memory_mib);
        Budget {
            memory_bytes,
            state_bytes: state.map_or(part.min(STATE_BYTES_MAX), Mib::bytes),
            mapped_bytes: mapped.map_or((memory_bytes / 2).max(MAPPED_BYTES_MIN), Mib::bytes),
            snapshot_after_bytes: after,
            // The limit always leaves room for the configured log size between two checkpoints.
            unsaved_bytes: unsaved.max(after.saturating_mul(2)),
            cache_bytes: (unsaved / 4).clamp(4 << 20, CACHE_BYTES_MAX),
        }
    }

    /// The most memory that the node cannot give back when memory is short.
    fn bytes_max(&self, shards: u16) -> u64 {
        let shard = self.unsaved_bytes.min(ROUNDS_UNSAVED_MAX.saturating_mul(self.snapshot_after_bytes));
        let shards = u64::from(shards).saturating_mul(shard.saturating_add(self.cache_bytes));
        self.state_bytes.saturating_add(shards).saturating_add(BESIDES_BYTES)
    }

    /// Logs the process's limits and the budget, and warns of settings that do not fit.
    pub(crate) fn tell(&self, limits: &Limits, shards: u16) {
        let (memory, needs) = (Mib::from_bytes(limits.memory_bytes), Mib::from_bytes(self.bytes_max(shards)));
        let cpus = limits.cpu_millis.map_or_else(
            || "no quota".to_owned(),
            |millis| format!("{}.{:03} cores", millis / 1000, millis % 1000),
        );
        tracing::info!(
            memory = %memory, cpu = cpus, shards, state_memory = %Mib::from_bytes(self.state_bytes),
            mapped_memory = %Mib::from_bytes(self.mapped_bytes), snapshot_after = %Mib::from_bytes(self.snapshot_after_bytes),
            "what the process may use, and what this node makes of it"
        );
        if needs > memory {
            tracing::warn!(
                "the settings may take {needs} of memory, and the process may use {memory}: lower --state-memory-mib and --snapshot-after-mib, or leave them out"
            );
        }
        if self.mapped_bytes < MAPPED_BYTES_MIN {
            tracing::warn!(
                "the block cache has {}: with less than {} the blocks of data on the disk evict each other, and are loaded many times; raise --mapped-memory-mib, or leave it out",
                Mib::from_bytes(self.mapped_bytes),
                Mib::from_bytes(MAPPED_BYTES_MIN)
            );
        }
        let quota = limits.cpus(usize::from(shards));
        if quota < usize::from(shards) {
            tracing::warn!("{shards} shards share a quota of {cpus}: each waits while the others work");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_large_machine_has_the_documented_defaults() {
        let budget = Budget::new(64 << 30, 8, &Options::default());
        assert_eq!((budget.state_bytes, budget.mapped_bytes), (1 << 30, 32 << 30));
        assert_eq!((budget.snapshot_after_bytes, budget.cache_bytes), (256 * MIB, 64 * MIB));
    }

    #[test]
    fn the_budget_fits_the_memory_limit() {
        for memory in [160, 256, 400, 1500, 4096, 24_000] {
            for shards in [1, 2, 8] {
                let budget = Budget::new(memory * MIB, shards, &Options::default());
                assert!(
                    budget.bytes_max(shards) <= memory * MIB || shards == 8 && memory < 400,
                    "{memory}: {budget:?}"
                );
            }
        }
    }

    #[test]
    fn the_longest_reply_follows_the_memory_and_the_level() {
        let mib = |memory: u64, level| reply_bytes_max(memory * MIB, Level(level)) >> 20;
        assert_eq!([mib(160, 3), mib(400, 3), mib(4096, 3), mib(64_000, 3)], [32, 50, 512, 512]);
        assert_eq!([mib(160, 2), mib(64_000, 2)], [32, 32]);
    }

    #[test]
    fn explicit_settings_override_the_default_budget() {
        let mib = |mib: u64| Some(Mib::from_bytes(mib * MIB));
        let wanted = Options {
            state_memory_mib: mib(900),
            mapped_memory_mib: mib(70),
            snapshot_after_mib: mib(300),
            ..Options::default()
        };
        let budget = Budget::new(400 * MIB, 1, &wanted);
        assert_eq!(
            (budget.state_bytes, budget.mapped_bytes, budget.snapshot_after_bytes),
            (900 * MIB, 70 * MIB, 300 * MIB)
        );
        assert_eq!(budget.unsaved_bytes, 600 * MIB);
        assert!(budget.bytes_max(1) > 400 * MIB, "and a warning says so");
    }
}

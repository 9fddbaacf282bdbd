//! The life of a snapshot in eleven steps: each is counted for INFO (docs/METRICS.md) and leaves a line in the log, so that one
//! can be followed with `RINGRAFT_LOG=info,ringraft::snapshots=debug`, on every node that has a part in it.

use crate::metrics::{Counter, ShardMetrics};

/// A step of it. The order is that of one snapshot's life: 1 to 5 where it is made, 6 and 7 on a leader that has a follower which is
/// too far behind for its log, 8 to 10 on that follower, 11 wherever a newer one took its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Milestone {
    /// A group is to be saved: its log has grown, a follower or an operator asks for it, or something in its log is damaged.
    Due,
    /// Its state is frozen, at an entry that is applied and durable.
    Frozen,
    /// The file is whole: synced, renamed, its directory synced.
    Written,
    /// The log's record that names the file is durable: that is the state a start begins with.
    Published,
    /// The entries that it stands for are dropped.
    Shortened,
    /// The leader offers it to a follower.
    Offered,
    /// Its file is held and read, to be sent.
    Sending,
    /// The follower begins to receive it.
    Receiving,
    /// All of it came and was verified, and its state stands ready.
    Loaded,
    /// It is the follower's state, and the record of that is durable: the leader is told.
    Installed,
    /// Files that are no longer needed are deleted.
    Collected,
}

impl Milestone {
    /// 1 to 11.
    pub(crate) fn number(self) -> usize {
        self as usize + 1
    }

    /// How a shard counts it, and what its log calls it.
    fn told(self, metrics: &ShardMetrics) -> (&Counter, &'static str) {
        match self {
            Milestone::Due => (&metrics.snapshots_due_total, "due"),
            Milestone::Frozen => (&metrics.snapshots_frozen_total, "frozen"),
            Milestone::Written => (&metrics.snapshots_written_total, "written"),
            Milestone::Published => (&metrics.snapshots_published_total, "published"),
            Milestone::Shortened => (&metrics.snapshots_shortened_total, "shortened the log"),
            Milestone::Offered => (&metrics.snapshots_offered_total, "offered"),
            Milestone::Sending => (&metrics.snapshots_sending_total, "sending"),
            Milestone::Receiving => (&metrics.snapshots_receiving_total, "receiving"),
            Milestone::Loaded => (&metrics.snapshots_loaded_total, "loaded"),
            Milestone::Installed => (&metrics.snapshots_installed_total, "installed"),
            Milestone::Collected => (&metrics.snapshots_collected_total, "collected"),
        }
    }

    /// Counts it on a shard. Answers what the shard's log calls it.
    pub(crate) fn count(self, metrics: &ShardMetrics) -> &'static str {
        let (counter, name) = self.told(metrics);
        counter.add(1);
        name
    }
}

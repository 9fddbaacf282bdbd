//! The eleven steps of a snapshot. Each is counted for INFO (docs/reference/metrics.md) and logged, so that a snapshot can be
//! followed across nodes with `RINGRAFT_LOG=info,ringraft::snapshots=debug`.

use crate::metrics::{Counter, ShardMetrics};

/// A step of a snapshot, in order: 1 to 5 on the node that builds it, 6 and 7 on a leader whose follower is too far
/// behind for the log, 8 to 10 on that follower, 11 wherever a newer snapshot replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Milestone {
    /// A checkpoint is due: the log has grown or is damaged, or a follower or an operator asks for one.
    Due,
    /// The flush has begun, at an entry that is applied and durable.
    Frozen,
    /// The file is whole: synced, renamed, its directory synced.
    Written,
    /// The log's record that names the file is durable, so a start begins with this state.
    Published,
    /// The entries that the snapshot covers are dropped from the log.
    Shortened,
    /// The leader offers the snapshot to a follower.
    Offered,
    /// The file is open for sending.
    Sending,
    /// The follower begins to receive the snapshot.
    Receiving,
    /// The whole snapshot has arrived and is verified, and its state is ready.
    Loaded,
    /// The snapshot is the follower's state, durably, and the leader is told.
    Installed,
    /// Obsolete files are deleted.
    Collected,
}

impl Milestone {
    /// The step's number, 1 to 11.
    pub(crate) fn number(self) -> usize {
        self as usize + 1
    }

    /// The step's counter, and its name in the log.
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

    /// Counts the step on a shard, and returns its name for the log.
    pub(crate) fn count(self, metrics: &ShardMetrics) -> &'static str {
        let (counter, name) = self.told(metrics);
        counter.add(1);
        name
    }
}

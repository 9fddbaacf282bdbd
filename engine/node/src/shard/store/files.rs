//! The folder of a shard's sorted files, and the milestones of their lives.

use raft::{EntryId, GroupId};
use runtime::Disk;
use snapshot::{Folder, Loader};

use crate::metrics::milestones::Milestone;
use crate::shard::background::Spawner;
use crate::shard::turn::Turn;

/// The sorted files of all groups of a shard, with their block cache.
pub(super) struct Files<D: Disk> {
    pub(super) disk: D,
    pub(super) loader: Loader<D>,
    jobs: Spawner<usize>,
}

impl<D: Disk> Files<D> {
    pub(super) fn new(disk: D, loader: Loader<D>, jobs: Spawner<usize>) -> Files<D> {
        Files { disk, loader, jobs }
    }

    pub(super) fn folder(&self) -> &Folder<D> {
        &self.loader.folder
    }

    /// Starts a job that deletes the files which no published manifest names and no guard holds.
    pub(super) fn delete_unused(&self) {
        let folder = self.folder().clone();
        self.jobs.spawn(async move {
            let deleted = folder.collect().await;
            deleted
                .inspect_err(|error| tracing::warn!(%error, "old snapshot files stay for now"))
                .unwrap_or(0)
        });
    }
}

/// Counts and logs a milestone of the checkpoint of `group` at `id`.
pub(super) fn count_milestone(turn: &Turn, milestone: Milestone, group: GroupId, id: EntryId) {
    let name = milestone.count(turn.metrics());
    tracing::debug!(target: "ringraft::snapshots", step = milestone.number(), %group, %id, "{name}");
}

/// The same for deleted files.
pub(super) fn count_deleted(turn: &Turn, files: usize) {
    if files > 0 {
        let name = Milestone::Collected.count(turn.metrics());
        tracing::debug!(target: "ringraft::snapshots", step = Milestone::Collected.number(), files, "{name}");
    }
}

//! The folder of a shard's sorted files, and the milestones of their lives.

use raft::{EntryId, GroupId};
use runtime::Disk;
use snapshot::{BuildSpec, Encoding, Form, Manifest};
use snapshot::{Folder, Loader};

use crate::base::level::BOUNDED_FILES;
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

    /// The files that a store with this checkpoint writes. They are compressed once the shard's files exceed its cache.
    pub(super) fn form(&self, turn: &Turn, manifest: Option<&Manifest>) -> Form {
        match turn.directory.allows(&BOUNDED_FILES) {
            Err(_) if manifest.is_none_or(Manifest::has_released_form) => Form::Released,
            _ if self.loader.fits() => Form::Raw,
            _ => Form::Compressed,
        }
    }

    /// Starts a job that deletes the files which no published manifest names and no guard holds.
    pub(super) fn delete_unused(&self) {
        let loader = self.loader.clone();
        self.jobs.spawn(async move {
            let deleted = loader.collect().await;
            deleted
                .inspect_err(|error| tracing::warn!(%error, "old snapshot files stay for now"))
                .unwrap_or(0)
        });
    }

    /// Reports a file that is lost. That ends a node with peers, so that its next start heals. A single node goes on, because its memory
    /// may have the last sound copy.
    pub(super) fn report_damage(&self, turn: &Turn, error: snapshot::SnapshotError) {
        turn.metrics().files_damaged_total.add(1);
        match turn.settings.data_dir.has_peers() {
            true => self.loader.cache.lookups().found_damage(error),
            false => {
                tracing::error!(%error, "a sorted file is lost: copy the keys with `ringraft import --scan` while this node runs")
            }
        }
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

/// What the new files of this shard say of themselves.
pub(super) fn build_spec(turn: &Turn, membership: Vec<u8>, encoding: Encoding) -> BuildSpec {
    BuildSpec { store: turn.settings.store, shard: u32::from(turn.shard), membership, encoding }
}

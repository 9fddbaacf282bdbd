//! The checkpoints that were begun at one moment. Each is kept for its backup, until that lists the files of its group.

use std::collections::HashMap;

use raft::{GroupId, Index};
use runtime::Disk;
use snapshot::{Guard, Manifest, Use};

use crate::request::files::Asker;
use crate::shard::store::files::Files;

/// The checkpoint of one group.
pub(super) enum Pinned {
    /// Its flush, at this entry, is under way.
    Awaited(Index),
    Kept(Manifest, Vec<Guard>),
}

/// The moments of a shard's backups.
#[derive(Default)]
pub(super) struct Moments(pub(super) HashMap<(Asker, GroupId), Pinned>);

impl Moments {
    /// Keeps the checkpoints that have been published. After a failed flush that is a later one, which the backup notices.
    pub(super) fn keep_published<D: Disk>(&mut self, files: &Files<D>) {
        for ((_, group), pinned) in &mut self.0 {
            if let Pinned::Awaited(index) = *pinned
                && let Some(manifest) =
                    files.folder().manifest(*group).filter(|manifest| manifest.id.index >= index)
            {
                let guards = manifest
                    .files()
                    .filter_map(|run| files.folder().hold(run.name, Use::BackingUp).ok())
                    .collect();
                *pinned = Pinned::Kept(manifest, guards);
            }
        }
    }
}

//! Seeded bugs of the store that take more than a line. Only the mutants' runner turns them on.

use raft::{EntryId, Raft};
use raftlog::Log;
use runtime::Disk;
use snapshot::{Manifest, SnapshotName};

use super::files::Files;

/// The bugs that follow the record of a checkpoint.
pub(super) fn after_record<D: Disk>(files: &Files<D>, log: &mut Log<D>, raft: &Raft, manifest: &Manifest) {
    let is_ahead = raft.persisted_index() < manifest.id.index;
    if runtime::mutant!("save.published_before_record") || is_ahead && runtime::mutant!("save.ahead_of_log") {
        files.folder().publish(manifest);
        files.delete_unused();
    }
    let applied = raft.applied_index().min(raft.persisted_index());
    if runtime::mutant!("save.compacts_beyond_snapshot")
        && let Some(term) = raft.term_at(applied)
    {
        log.compact(manifest.group, EntryId::new(term, applied));
    }
}

/// The newest file of the group of `name`, if that is newer than `name`.
pub(super) fn newer_file<D: Disk>(files: &Files<D>, name: SnapshotName) -> Option<SnapshotName> {
    let newest = files.folder().manifest(name.group)?.files().next()?.name;
    (newest.id > name.id).then_some(newest)
}

/// Has a backup read the group's newest file in place of the one that it asked for.
pub(super) fn read_newest<D: Disk>(files: &Files<D>, file: &mut Option<D::File>, name: &mut SnapshotName) {
    if let Some(newer) = newer_file(files, *name) {
        (*file, *name) = (None, newer);
    }
}

//! Puts a checkpoint that a replica has not made itself in place of its state: a peer's snapshot, or an extract.

use raft::Config;
use runtime::Disk;
use snapshot::{Guard, Loader, Manifest, OpenMode};

use super::context::Context;
use super::files::count_milestone;
use super::restore::LoadError;
use crate::metrics::milestones::Milestone;
use crate::shard::groups::Machine;

/// Opens a checkpoint in a new machine. Its files are sound, so only one that stays resident is worth reading again.
pub(super) async fn open<D: Disk>(
    mut machine: Machine,
    loader: &Loader<D>,
    manifest: &Manifest,
) -> Result<Machine, String> {
    let own_bytes = loader.folder.manifest(manifest.group).map_or(0, |own| own.plain_bytes());
    let others_bytes = loader.folder.plain_bytes() - own_bytes;
    let is_whole = manifest.plain_bytes().saturating_add(others_bytes) <= loader.cache.bytes_max();
    let loaded = machine.open(loader, manifest, OpenMode { is_whole, rests: true }).await;
    loaded.map(|()| machine).map_err(|error| LoadError::from(error).to_string())
}

/// Replaces a replica's state by that machine, and adds the checkpoint's record to the log's batch. After an error nothing has changed.
pub(super) fn install<D: Disk>(
    cx: &mut Context<'_, D>,
    number: usize,
    (machine, manifest, guards): (Machine, Manifest, Vec<Guard>),
) -> Result<(), &'static str> {
    let (replica, id) = (&mut cx.groups[number], manifest.id);
    count_milestone(cx.turn, Milestone::Loaded, replica.group(), id);
    // If the log has the snapshot's entry, the later entries stay.
    let reset = replica.raft().term_at(id.index) != Some(id.term);
    let config = Config::decode(&manifest.membership).ok_or("its configuration is of a newer version")?;
    if !replica.raft_mut().snapshot_installed(cx.turn.now, id, &config) {
        runtime::mark!("install.overtaken");
        return Err("the log has overtaken it");
    }
    runtime::mark!("install.log_restarts", reset);
    runtime::mark!("install.log_kept", !reset);
    if !runtime::mutant!("install.not_recorded") {
        cx.log.snapshot(manifest.group, id, &manifest.encode(), reset);
    }
    replica.install_snapshot(id.index, machine, config, &mut cx.turn.answers);
    cx.groups.with_router(number).1.lose_track(&mut cx.turn.answers);
    cx.checkpoints.add_installed(cx.log.building(), number, manifest, guards);
    cx.groups.mark_dirty(number);
    Ok(())
}

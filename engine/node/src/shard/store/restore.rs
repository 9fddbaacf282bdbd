//! Opens the checkpoints of all groups at a start, and gives them to new state machines.

use std::path::{Path, PathBuf};

use futures_util::future::try_join_all;
use raft::GroupId;
use raftlog::RecoveredGroup;
use runtime::Disk;
use snapshot::{Folder, Limits, Loader, Manifest, OpenMode, Pager, SnapshotError, SnapshotName};

use crate::shard::groups::Machine;

/// The limits on how much of the sorted files is read into memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServingLimits {
    /// The size of the block cache.
    pub(crate) mapped_bytes_max: u64,
    /// A start verifies and heals all files of a shard in full if their total size is at most this.
    pub(crate) checked_at_start_bytes: u64,
}

/// Why a state could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Snapshot(SnapshotError),
    /// The state machine refuses a file whose checksums are right. The file is kept, so that a return to the
    /// version that wrote it recovers everything.
    #[error(
        "{}: the file is whole, and this program's state machine does not take it ({reason}); \
         nothing was changed: start the version that wrote it, or one that reads it",
        path.display()
    )]
    Refused { path: PathBuf, reason: String },
    #[error("{}: the log names this file, and it is missing", path.display())]
    Missing { path: PathBuf },
    #[error("group {group}: the log's snapshot record cannot be used: {problem}")]
    Record { group: GroupId, problem: String },
}

impl From<SnapshotError> for LoadError {
    fn from(error: SnapshotError) -> LoadError {
        match error {
            SnapshotError::Item { path, reason } => LoadError::Refused { path, reason },
            error => LoadError::Snapshot(error),
        }
    }
}

impl LoadError {
    /// Whether acknowledged data is damaged. An I/O error or a machine's refusal is no damage.
    pub(crate) fn is_corrupt(&self) -> bool {
        match self {
            LoadError::Snapshot(error) => error.is_corrupt(),
            LoadError::Refused { .. } => false,
            LoadError::Missing { .. } | LoadError::Record { .. } => true,
        }
    }

    /// Whether the file's data is lost: missing, damaged or unreadable. Data with a right checksum is not
    /// lost, because another version can use it.
    fn is_loss(&self) -> bool {
        match self {
            LoadError::Snapshot(error) => error.is_corrupt() || error.is_unreadable(),
            LoadError::Missing { .. } => true,
            LoadError::Refused { .. } => runtime::mutant!("start.refused_is_lost"),
            LoadError::Record { .. } => false,
        }
    }
}

/// Checks a manifest's files: all are of its group, the newest is at its entry, and none is named twice.
pub(super) fn check_files(manifest: &Manifest) -> Result<(), &'static str> {
    let names = manifest.files().map(|run| run.name);
    if names.clone().next().is_none_or(|newest| newest.id != manifest.id) {
        return Err("its newest file stands at another entry");
    }
    if names.clone().any(|name| name.group != manifest.group) {
        return Err("it has a file of another group");
    }
    if std::collections::BTreeSet::from_iter(names.clone()).len() != names.count() {
        return Err("it names a file twice");
    }
    Ok(())
}

/// Opens a shard's folder, and loads the state of each group that has a checkpoint. The others start empty.
/// With `heals`, a lost state comes from the group's leader. Without, a missing file fails the start before any is deleted: the
/// log may be older than the folder, and the files that it does not name all that is left.
pub(crate) async fn open_snapshots<D: Disk>(
    disk: &D,
    dir: &Path,
    groups: Vec<RecoveredGroup>,
    factory: &dyn Fn(GroupId) -> Machine,
    (pager, serving): (Pager, ServingLimits),
    heals: bool,
) -> Result<(Loader<D>, Vec<(RecoveredGroup, Machine)>), LoadError> {
    let mut manifests = Vec::new();
    for known in &groups {
        manifests.extend(manifest_of(known)?);
        known.memberships.iter().try_for_each(|(_, config)| check_config(known.group, config))?;
    }
    // The plan bounds the flushes. The folder would also count files that wait to be published.
    let limits = Limits { builds_max: usize::MAX, ..Limits::default() };
    let (folder, report) = Folder::open(disk.clone(), dir, &manifests, limits).await?;
    let is_tight = folder.has_garbage()
        && disk.free_bytes(dir).await.is_some_and(|bytes| bytes < crate::data_dir::START_ROOM_BYTES);
    let deletes_now = if report.missing.is_empty() { is_tight } else { heals };
    if deletes_now {
        folder.collect().await?;
    }
    // All or nothing: checking a part would be slow and protect little. The scrub verifies the rest later.
    let bytes: u64 = manifests.iter().map(Manifest::bytes).sum();
    let mode = OpenMode { is_whole: bytes <= serving.checked_at_start_bytes, rests: heals };
    let loader = Loader::new(folder, pager, serving.mapped_bytes_max);
    let (mut groups, mut loaded) = (groups.into_iter().peekable(), Vec::new());
    while groups.peek().is_some() {
        let some = groups.by_ref().take(loader.opened_at_once(mode));
        let load = some.map(|known| load_group(&loader, (mode, heals), &report.missing, factory, known));
        loaded.extend(try_join_all(load).await?);
    }
    Ok((loader, loaded))
}

/// Loads the state of one group. If its files are lost and peers have them, the group starts empty.
async fn load_group<D: Disk>(
    loader: &Loader<D>,
    (mode, heals): (OpenMode, bool),
    missing: &[SnapshotName],
    factory: &dyn Fn(GroupId) -> Machine,
    mut known: RecoveredGroup,
) -> Result<(RecoveredGroup, Machine), LoadError> {
    let mut machine = factory(known.group);
    let missing = missing.iter().find(|name| name.group == known.group);
    let result = match (missing, loader.folder.manifest(known.group)) {
        (Some(name), _) => Err(LoadError::Missing { path: loader.folder.path(*name) }),
        (None, Some(manifest)) => load(loader, mode, &manifest, &mut machine).await,
        (None, None) => Ok(()),
    };
    match result {
        Ok(()) => Ok((known, machine)),
        Err(error) if error.is_loss() && heals => {
            runtime::mark!("start.snapshot_lost");
            runtime::mark!("start.snapshot_unreadable", !error.is_corrupt());
            tracing::error!(group = %known.group, %error, "what it held must come from the group's leader again");
            loader.folder.forget(known.group);
            if error.is_corrupt() || !runtime::mutant!("start.unreadable_is_empty") {
                known.lose_all();
            }
            let fresh = factory(known.group);
            Ok((known, fresh))
        }
        Err(error) => Err(error),
    }
}

async fn load<D: Disk>(
    loader: &Loader<D>,
    mode: OpenMode,
    manifest: &Manifest,
    machine: &mut Machine,
) -> Result<(), LoadError> {
    runtime::mark!("start.from_snapshot");
    check_files(manifest).map_err(|problem| record_error(manifest.group, problem))?;
    machine.open(loader, manifest, mode).await?;
    let bytes: u64 = manifest.bytes();
    let files = manifest.files().count();
    tracing::info!(group = %manifest.group, id = %manifest.id, bytes, files, "loaded a snapshot");
    Ok(())
}

/// The manifest in the log's newest snapshot record of a group.
fn manifest_of(known: &RecoveredGroup) -> Result<Option<Manifest>, LoadError> {
    if known.snapshot_id.index < known.compacted.index {
        let problem = format!("it is at {}, the log begins after {}", known.snapshot_id, known.compacted);
        return Err(record_error(known.group, problem));
    }
    let Some(body) = &known.snapshot else { return Ok(None) };
    let manifest = Manifest::decode(body).map_err(|error| record_error(known.group, error.to_string()))?;
    check_config(known.group, &manifest.membership)?;
    if (manifest.group, manifest.id) != (known.group, known.snapshot_id) {
        return Err(record_error(known.group, "its manifest is about another group or entry"));
    }
    Ok(Some(manifest))
}

/// Checks that this version can read a configuration. An unreadable one must not count as none.
fn check_config(group: GroupId, bytes: &[u8]) -> Result<(), LoadError> {
    let readable = raft::Config::decode(bytes).map(|_| ());
    readable.ok_or_else(|| record_error(group, "its configuration is of a newer version"))
}

fn record_error(group: GroupId, problem: impl Into<String>) -> LoadError {
    LoadError::Record { group, problem: problem.into() }
}

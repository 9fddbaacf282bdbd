//! A backup, or the data directory of a stopped node, as the files and later entries of each group.
//!
//! A stopped node is for a cluster that has lost a majority of its disks for good. What only the lost nodes had is missing; what
//! this node had, committed or not, is in it.

use std::ops::Range;
use std::path::{Path, PathBuf};

use net::slot::{SLOT_COUNT, SlotMap};
use raft::{EntryId, GroupId};
use raftlog::inspect::{EntryView, Inspection, RecordView};
use runtime::{DirLock, LockError};
use snapshot::{FileReference, Manifest};

use super::catalog::{Catalog, CatalogError};
use super::{BackupError, verify_file};
use crate::data_dir::{Identity, MachineId, held, log_dir, past_of, read_table, snapshots_dir};
use crate::members::Table;

/// What is restored.
pub struct Source {
    /// Its description, which the cluster's id follows in reports.
    pub name: String,
    /// The cluster's id, in hex.
    pub cluster: String,
    /// The machine of a program. `None`: the data is Redis's, or of release 0.1.0.
    pub machine: Option<MachineId>,
    /// The number of the cluster's groups.
    pub group_count: u32,
    /// Its groups have split or merged.
    pub has_moved_slots: bool,
    /// The groups that have anything, by id.
    pub groups: Vec<SourceGroup>,
    /// Notes about data that is known to be missing or in doubt.
    pub notes: Vec<String>,
    /// It keeps a node from starting on its directory.
    _lock: Option<DirLock>,
}

/// The state of one group.
pub struct SourceGroup {
    /// The group.
    pub id: u32,
    /// The hash slots of its keys, as inclusive ranges.
    pub slots: Vec<(u16, u16)>,
    /// In a node whose groups have split or merged, the slots that it began with. Only its files and its log tell the present ones, and
    /// `slots` has all.
    pub first_slots: Option<Range<u16>>,
    /// The last entry that is in its files.
    pub entry: EntryId,
    /// The directory of the group's files.
    pub dir: PathBuf,
    /// The newest first.
    pub files: Vec<(PathBuf, FileReference)>,
    /// The records of a node's log that are newer than the files.
    pub log: Vec<RecordView>,
    /// The commands that a running cluster would add to that log, as a reader of the source has worked them out.
    pub due: Vec<Vec<u8>>,
}

fn damaged(problem: impl ToString) -> BackupError {
    BackupError::Damaged(problem.to_string())
}

pub(super) fn is_of_node(dir: &Path) -> bool {
    dir.join("node.toml").exists()
}

fn in_dir(dir: &Path, files: Vec<FileReference>) -> Vec<(PathBuf, FileReference)> {
    files.into_iter().map(|file| (dir.join(file.name.file_name()), file)).collect()
}

/// Locks a directory against the start of a node, and reads its identity.
pub fn lock_stopped(dir: &Path) -> Result<(Identity, Option<DirLock>), BackupError> {
    let shown = dir.display();
    let lock = runtime::share_dir(dir).map_err(|error| match error {
        LockError::InUse(_) => BackupError::Directory(format!(
            "a node is running on {shown}: stop it first, what is written to cannot be read"
        )),
        other => BackupError::Disk(other.to_string()),
    })?;
    let missing =
        || BackupError::Directory(format!("{shown} is no data directory of a node: it has no node.toml"));
    let identity = Identity::read(dir).map_err(damaged)?.ok_or_else(missing)?;
    if crate::data_dir::is_half_changed(dir, &identity) {
        return Err(BackupError::Directory(format!(
            "the node of {shown} has stopped while it changed its shards: start it once"
        )));
    }
    Ok((identity, lock))
}

/// The log of a stopped node's shard, as a start would find it.
pub fn inspect_log(dir: &Path, identity: &Identity, shard: u32) -> Result<Inspection, BackupError> {
    let defaults = raftlog::Options::new(identity.store, shard, identity.shards);
    Inspection::of(
        &log_dir(dir, shard),
        &raftlog::Options { past: past_of(dir, identity, shard), ..defaults },
    )
    .map_err(|error| {
        let kind = if matches!(error, raftlog::OpenError::Io { .. }) {
            BackupError::Disk
        } else {
            BackupError::Damaged
        };
        kind(format!("shard {shard}: {error}"))
    })
}

impl Source {
    /// Opens a backup, or the data directory of a stopped node. Nothing in it is changed.
    pub fn open(dir: &Path) -> Result<Source, BackupError> {
        if is_of_node(dir) {
            return Source::of_node(dir);
        }
        let catalog = Catalog::read(dir).map_err(|error| match error {
            CatalogError::Missing(_) | CatalogError::Newer { .. } => {
                BackupError::Directory(error.to_string())
            }
            CatalogError::Damaged { .. } => damaged(error),
            CatalogError::Io { .. } => BackupError::Disk(error.to_string()),
        })?;
        let mut groups = Vec::new();
        for group in catalog.groups {
            let (dir, entry) = (group.dir(dir), group.entry());
            let files = in_dir(&dir, group.references().map_err(damaged)?);
            groups.push(SourceGroup {
                id: group.id,
                slots: group.slots,
                first_slots: None,
                entry,
                dir,
                files,
                log: Vec::new(),
                due: Vec::new(),
            });
        }
        let (name, group_count) =
            ("backup of cluster".to_owned(), groups.iter().map(|group| group.id).max().unwrap_or(0));
        Ok(Source {
            name,
            cluster: catalog.cluster,
            machine: catalog.machine,
            group_count,
            has_moved_slots: catalog.has_moved_slots,
            groups,
            notes: Vec::new(),
            _lock: None,
        })
    }

    fn of_node(dir: &Path) -> Result<Source, BackupError> {
        let (identity, lock) = lock_stopped(dir)?;
        let unformed =
            || BackupError::Directory(format!("the node of {} has never been in a cluster", dir.display()));
        let cluster = identity.cluster.ok_or_else(unformed)?.to_string();
        let table = read_table(dir).map_err(damaged)?;
        table.iter().try_for_each(|table| check_whole(dir, table, identity.node))?;
        let table = table.filter(|table| table.version > 0);
        let has_keys =
            |group: GroupId| group.0 > 0 && table.as_ref().is_none_or(|table| !table.is_retired(group));
        let slots = SlotMap::new(u16::try_from(identity.groups).map_err(damaged)?);
        let (mut groups, mut notes) = (Vec::new(), Vec::new());
        for shard in 0..identity.shards {
            let log = inspect_log(dir, &identity, shard)?;
            notes.extend(
                log.recovered()
                    .lost
                    .iter()
                    .map(|lost| format!("damaged on this node, and not restored: {lost}")),
            );
            for known in log.recovered().groups.iter().filter(|known| has_keys(known.group)) {
                let manifest = known.snapshot.as_deref().map(Manifest::decode).transpose();
                let manifest = manifest
                    .map_err(|error| damaged(format!("the snapshot of group {}: {error}", known.group)))?;
                let (dir, owned) = (snapshots_dir(dir, shard), slots.slots(known.group));
                groups.push(SourceGroup {
                    id: known.group.0,
                    slots: vec![if table.is_some() {
                        (0, SLOT_COUNT - 1)
                    } else {
                        (owned.start, owned.end.saturating_sub(1))
                    }],
                    first_slots: table.is_some().then_some(owned),
                    entry: known.snapshot_id,
                    files: in_dir(&dir, manifest.map(|manifest| manifest.runs).unwrap_or_default()),
                    dir,
                    log: log.entries_behind(known.group, known.snapshot_id.index),
                    due: Vec::new(),
                });
            }
        }
        groups.sort_unstable_by_key(|group| group.id);
        for at in held::read(dir).unwrap_or_default() {
            if groups.iter().any(|group| group.id == at.group.0 && group.entry.index < at.entry.index) {
                notes.push(format!(
                    "group {} has stopped at or skipped entry {}, and the restore applies it",
                    at.group, at.entry
                ));
            }
        }
        let (name, machine) =
            (format!("node {} of cluster", identity.node), MachineId::read(dir).map_err(damaged)?);
        let machine = machine.and_then(MachineId::of_program);
        Ok(Source {
            name,
            cluster,
            machine,
            group_count: groups.iter().map(|group| group.id).fold(identity.groups, u32::max),
            has_moved_slots: table.is_some(),
            groups,
            notes,
            _lock: lock,
        })
    }

    /// Checks every byte of every file and entry.
    pub fn verify(&self) -> Result<(), BackupError> {
        self.groups.iter().try_for_each(|group| {
            group.files.iter().try_for_each(|(path, file)| verify_file(path, file))?;
            group.log.iter().try_for_each(|record| entries(record).map(drop))
        })
    }
}

/// Reads and checks the entries of a record.
pub fn entries(record: &RecordView) -> Result<Vec<EntryView>, BackupError> {
    record.entries().map_err(|error| {
        let kind = if error.kind() == std::io::ErrorKind::InvalidData {
            BackupError::Damaged
        } else {
            BackupError::Disk
        };
        kind(format!("{} at byte {}: {error}", record.path.display(), record.body_offset))
    })
}

/// Refuses the directory of a node that lacks some groups.
fn check_whole(dir: &Path, table: &Table, node: raft::NodeId) -> Result<(), BackupError> {
    let is_missing =
        |group: &GroupId| table.placing.of(*group).is_some_and(|holders| !holders.voters.contains(&node));
    table.groups().skip(1).find(is_missing).map_or(Ok(()), |group| {
        Err(BackupError::Directory(format!(
            "the node of {} has no replica of group {group}, and so only a part of the keys: start its cluster, and take a backup",
            dir.display()
        )))
    })
}

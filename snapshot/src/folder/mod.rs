//! A shard's snapshot directory: which files there are, which are live, and which may go.

pub(crate) mod limits;
mod mutants;
pub(crate) mod registry;

use std::fmt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use raft::{EntryId, GroupId};
use runtime::Disk;

use crate::error::SnapshotError;
use crate::folder::limits::Limits;
use crate::folder::registry::{FileStatus, Refused, Registry, SharedRegistry, Use};
use crate::format::manifest::Manifest;
use crate::format::manifest::{FileReference, Run};
use crate::format::name::{SnapshotName, Stage};

pub use crate::folder::registry::Guard;

/// The snapshot files of one shard (`shard-000/snapshots`).
///
/// The order of durable steps, which callers keep:
/// 1. build or receive a file: `begin_build` or `begin_receive`, then the builder's or the receiver's `finish`;
/// 2. make the log's snapshot record with the [`Manifest`] durable;
/// 3. `publish` the manifest, drop the guards of step 1, and only now compact the log and ack an install;
/// 4. `collect` in the background.
///
/// A crash anywhere leaves the state that the newest durable record names: at the next start files that no
/// record names are deleted. Clones are the same folder.
#[derive(Clone)]
pub struct Folder<D: Disk> {
    disk: D,
    dir: Rc<Path>,
    registry: SharedRegistry,
}

/// What [`Folder::open`] found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenReport {
    /// Files with names that are not a snapshot's; left alone.
    pub strangers: Vec<String>,
    /// Files that a manifest names and that are not there: their groups are recovering.
    pub missing: Vec<SnapshotName>,
}

/// What the name of a damaged file ends in; a start leaves such files alone.
pub const DAMAGED_SUFFIX: &str = ".damaged";

impl<D: Disk> Folder<D> {
    /// Opens the directory, which is created if need be. `live` are the manifests of the newest durable records
    /// of all groups; every other snapshot file is left to [`Folder::collect`], so a start does not wait for its blocks.
    ///
    /// Files are not read here: who opens a live one finds out whether it is sound.
    ///
    /// # Errors
    ///
    /// `Io` when the directory cannot be created, listed, or cleaned.
    pub async fn open(
        disk: D,
        dir: &Path,
        live: &[Manifest],
        limits: Limits,
    ) -> Result<(Folder<D>, OpenReport), SnapshotError> {
        let failed = |action, error| SnapshotError::io(dir, action, error);
        disk.create_dir(dir).await.map_err(|error| failed("create", error))?;
        let mut report = OpenReport::default();
        let mut registry = Registry::new(limits);
        let mut names = disk.list(dir).await.map_err(|error| failed("list", error))?;
        names.sort_unstable(); // a complete file comes before the leftovers of its name
        for file_name in names {
            match Stage::parse(&file_name) {
                Some((name, _)) if registry.has(name) => {
                    let path = dir.join(&file_name);
                    disk.remove(&path).await.map_err(|error| SnapshotError::io(&path, "remove", error))?;
                }
                Some((name, stage)) => {
                    runtime::mark!("snapshot.open.partial", stage != Stage::Complete);
                    registry.found(name, stage);
                }
                None => report.strangers.push(file_name),
            }
        }
        for manifest in live {
            report.missing.extend(registry.publish(manifest));
            runtime::mark!("snapshot.open.live");
        }
        runtime::mark!("snapshot.open.unnamed", !registry.unnamed().is_empty());
        let folder = Folder { disk, dir: Rc::from(dir), registry: registry.shared() };
        if !report.strangers.is_empty() {
            tracing::warn!(dir = %dir.display(), files = ?report.strangers, "files that are not snapshots");
        }
        Ok((folder, report))
    }

    pub(crate) fn disk(&self) -> &D {
        &self.disk
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Where a complete file is.
    pub fn path(&self, name: SnapshotName) -> PathBuf {
        self.dir.join(name.file_name())
    }

    /// Reserves a file to build.
    ///
    /// # Errors
    ///
    /// [`Refused::Busy`]: try again when another build has ended.
    pub fn begin_build(&self, group: GroupId, id: EntryId) -> Result<Slot<D>, Refused> {
        self.allocate(group, id, Use::Building)
    }

    /// Reserves a file to receive. Its name is local: the sender's file may have another build number.
    ///
    /// # Errors
    ///
    /// [`Refused::Busy`]: try again when another has ended.
    pub fn begin_receive(&self, group: GroupId, id: EntryId) -> Result<Slot<D>, Refused> {
        self.allocate(group, id, Use::Receiving)
    }

    fn allocate(&self, group: GroupId, id: EntryId, usage: Use) -> Result<Slot<D>, Refused> {
        let name = self.registry.lock().allocate(group, id, usage)?;
        let guard = Guard::of_counted(self.registry.clone(), name, usage);
        Ok(Slot { disk: self.disk.clone(), dir: Rc::clone(&self.dir), guard })
    }

    /// Keeps a complete file while the guard lives.
    ///
    /// # Errors
    ///
    /// [`Refused`]: too many sends, or no such file (any more).
    ///
    /// # Panics
    ///
    /// For `Building` and `Receiving`, which begin with a slot.
    pub fn hold(&self, name: SnapshotName, usage: Use) -> Result<Guard, Refused> {
        assert!(!matches!(usage, Use::Building | Use::Receiving), "{usage:?} begins with a slot");
        self.registry.lock().hold(name, usage)?;
        Ok(Guard::of_counted(self.registry.clone(), name, usage))
    }

    /// Makes `manifest` the state of its group: called once the log record with it is durable. The files it does
    /// not name become garbage as soon as nobody uses them.
    ///
    /// # Panics
    ///
    /// When a run is not complete: the record named what is not durable.
    pub fn publish(&self, manifest: &Manifest) {
        let missing = self.registry.lock().publish(manifest);
        assert!(missing.is_empty(), "published before it was complete: {missing:?}");
    }

    /// Makes all files of a removed group garbage: called once the log's record of the removal is durable.
    pub fn forget(&self, group: GroupId) {
        self.registry.lock().retire(group);
    }

    /// Gives a damaged file another name, durably: the next start finds that it is missing, and what it held comes from a peer. It
    /// is left to be looked at. Answers the new path. For a shard that ends: here the file still counts as complete.
    ///
    /// # Errors
    ///
    /// `Io`.
    pub async fn set_aside(&self, path: &Path) -> Result<PathBuf, SnapshotError> {
        let mut aside = path.to_path_buf().into_os_string();
        aside.push(DAMAGED_SUFFIX);
        let aside = PathBuf::from(aside);
        let renamed = self.disk.rename(path, &aside).await;
        renamed.map_err(|error| SnapshotError::io(path, "rename", error))?;
        self.sync_dir().await?;
        Ok(aside)
    }

    /// The published state of a group.
    pub fn manifest(&self, group: GroupId) -> Option<Manifest> {
        self.registry.lock().manifest(group).cloned()
    }

    /// What the files of all published states take, in bytes.
    pub fn live_bytes(&self) -> u64 {
        self.registry.lock().manifests().map(Manifest::bytes).sum()
    }

    pub(crate) fn has(&self, name: SnapshotName) -> bool {
        self.registry.lock().has(name)
    }

    /// The same without compression.
    pub fn plain_bytes(&self) -> u64 {
        self.registry.lock().manifests().map(Manifest::plain_bytes).fold(0, u64::saturating_add)
    }

    /// The files of some runs, each with its path.
    pub(crate) fn located(&self, runs: &[Run]) -> Vec<Vec<(PathBuf, FileReference)>> {
        runs.iter().map(|run| run.iter().map(|file| (self.path(file.name), *file)).collect()).collect()
    }

    /// Keeps published files while they are merged.
    pub(crate) fn hold_runs(&self, runs: &[Run]) -> Vec<Guard> {
        runs.iter()
            .flatten()
            .map(|file| self.hold(file.name, Use::Merging).expect("a published file is there"))
            .collect()
    }

    /// All files, by name.
    pub fn status(&self) -> Vec<FileStatus> {
        self.registry.lock().status()
    }

    /// The complete files that were outside all checkpoints at the start.
    pub fn unnamed(&self) -> Vec<SnapshotName> {
        self.registry.lock().unnamed()
    }

    /// Whether [`Folder::collect`] has work, and is not under way.
    pub fn has_garbage(&self) -> bool {
        self.registry.lock().has_garbage()
    }

    /// Deletes what is neither live nor used. To be called in the background after `publish` and after a guard
    /// was dropped; returns the number of files deleted.
    ///
    /// # Errors
    ///
    /// `Io`; the file stays garbage and the next call tries again.
    pub async fn collect(&self) -> Result<usize, SnapshotError> {
        let removed = self.remove_garbage().await?;
        if removed > 0 {
            self.sync_dir().await?;
        }
        Ok(removed)
    }

    async fn remove_garbage(&self) -> Result<usize, SnapshotError> {
        let mut removed = 0;
        loop {
            let garbage = self.registry.lock().take_garbage();
            let Some((name, stage)) = garbage else { return Ok(removed) };
            let file_name = stage.file_name(name);
            let path = self.dir.join(&file_name);
            let outcome = self.disk.remove(&path).await;
            // Not found: a slot whose file was never created.
            let absent = outcome.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound);
            self.registry.lock().removed(name, outcome.is_ok() || absent);
            match outcome {
                Ok(()) => removed += 1,
                Err(_) if absent => {}
                Err(error) => return Err(SnapshotError::io(&path, "remove", error)),
            }
        }
    }

    async fn sync_dir(&self) -> Result<(), SnapshotError> {
        let synced = self.disk.sync_dir(&self.dir).await;
        synced.map_err(|error| SnapshotError::io(&self.dir, "sync of the directory", error))
    }
}

/// A reserved name: the right to create one file.
pub struct Slot<D: Disk> {
    disk: D,
    dir: Rc<Path>,
    guard: Guard,
}

impl<D: Disk> Slot<D> {
    /// Stands for a slot that the owner of `dir` holds, perhaps on another thread.
    pub(crate) fn lent(disk: &D, dir: &Path, name: SnapshotName) -> Slot<D> {
        let mut registry = Registry::new(Limits::default());
        registry.add(name, Stage::Building, Use::Building);
        Slot {
            disk: disk.clone(),
            dir: dir.into(),
            guard: Guard::of_counted(registry.shared(), name, Use::Building),
        }
    }

    /// The name the file will have.
    pub fn name(&self) -> SnapshotName {
        self.guard.name()
    }

    pub(crate) fn disk(&self) -> &D {
        &self.disk
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Where it is written.
    pub(crate) fn path(&self) -> PathBuf {
        let stage = match self.guard.usage() {
            Use::Receiving => Stage::Receiving,
            _ => Stage::Building,
        };
        self.dir.join(stage.file_name(self.name()))
    }

    /// Where it is when whole.
    pub(crate) fn complete_path(&self) -> PathBuf {
        self.dir.join(self.name().file_name())
    }

    /// The file has its final name: from now on that is what is kept or removed.
    pub(crate) fn renamed(self) -> Guard {
        self.guard.completed();
        self.guard
    }
}

impl<D: Disk> fmt::Debug for Slot<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Slot({:?})", self.guard)
    }
}

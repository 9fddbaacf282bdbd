//! The data directory of a stopped node, for tools. Nothing in it is changed.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use net::slot::SlotMap;
use raft::{EntryId, GroupId, Index};
use raftlog::inspect::{Inspection, Said};
use runtime::{DirLock, LockError, ReadDisk};
use snapshot::{FileReference, FileStream, Manifest, SnapshotName, Stage};

use super::group::SourceGroup;
use super::reading::{Cut, Offer, Reading, damaged};
use super::{BackupError, verify_file};
use crate::data_dir::log_end::{Evidence, LogEndFile};
use crate::data_dir::{self, Identity, MachineId, held, log_dir, past_of, read_table, snapshots_dir};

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

/// Compares a shard's log with the other files of its node, as a start does.
pub fn check_beside_log(
    dir: &Path,
    identity: &Identity,
    shard: u32,
    log: &Inspection,
) -> Result<(), BackupError> {
    data_dir::check_files(dir).map_err(damaged)?;
    let end = LogEndFile::of(dir, &raftlog::Options::new(identity.store, shard, identity.shards));
    let evidence = ReadDisk::answer(Evidence::gather(&ReadDisk, &end, &snapshots_dir(dir, shard)));
    if evidence.end.is_rolled_back {
        return Err(damaged(format!(
            "shard {shard} has lost writes, and has not recovered them from its peers yet"
        )));
    }
    let mismatch = evidence.mismatch(log.recovered(), data_dir::has_peers(dir));
    mismatch.map_or(Ok(()), |mismatch| Err(damaged(format!("shard {shard}: {mismatch}"))))
}

impl Offer {
    /// The replicas of a stopped node.
    pub(super) fn of_node(dir: &Path, reading: &Reading) -> Result<Offer, BackupError> {
        let (identity, lock) = lock_stopped(dir)?;
        let unformed =
            || BackupError::Directory(format!("the node of {} has never been in a cluster", dir.display()));
        let (name, cluster) =
            (format!("node {}", identity.node), identity.cluster.ok_or_else(unformed)?.to_string());
        let mut offer = Offer { name, cluster, lock, ..Offer::default() };
        offer.machine = offer
            .bear(reading, MachineId::read(dir).map_err(damaged))?
            .flatten()
            .and_then(MachineId::of_program);
        let table = offer.bear(reading, read_table(dir).map_err(damaged))?.flatten();
        // A check is of one node, which need not have all ranges.
        let of_map =
            table.as_ref().filter(|table| table.bounds.is_some() && !(reading.checks && table.has_grown()));
        (offer.table, offer.table_version) =
            of_map.map_or((None, 0), |table| (table.restored(), table.version));
        let mut is_sound = true;
        for shard in 0..identity.shards {
            is_sound &= offer.add_shard(dir, &identity, shard, reading)?;
        }
        // A group may have logged nothing yet.
        let is_silent = |id: &u32| {
            is_sound
                && offer.groups.iter().all(|group| group.id != *id)
                && offer.unusable.iter().all(|(group, _)| group != id)
        };
        let silent = Vec::from_iter((1..=identity.groups).filter(is_silent));
        offer.groups.extend(
            silent
                .into_iter()
                .map(|id| SourceGroup::of_files(id, EntryId::default(), dir.to_owned(), Vec::new())),
        );
        offer.groups.retain(|group| {
            let Some(table) = &table else { return true };
            let is_voter = table.placing.votes(GroupId(group.id), identity.node);
            !table.is_retired(GroupId(group.id))
                && (is_voter || reading.salvages && group.last().index > Index::ZERO)
        });
        let of_slots = offer.groups.iter().filter(|_| offer.table.is_none());
        offer.group_count = of_slots.map(|group| group.id).fold(identity.groups, u32::max);
        offer.has_moved_slots = table.is_some_and(|table| table.version > 0 && table.stated.is_none())
            && offer.table.is_none()
            || offer.group_count > identity.groups;
        let founded = SlotMap::new(u16::try_from(identity.groups).map_err(damaged)?);
        for group in &mut offer.groups {
            let own = founded.slots(GroupId(group.id));
            group.slots.extend((!own.is_empty()).then(|| (own.start, own.end - 1)));
        }
        for at in held::read(dir).unwrap_or_default() {
            if offer.groups.iter().any(|group| {
                group.id == at.group.0
                    && (group.entry.index.next()..=group.last().index).contains(&at.entry.index)
            }) {
                offer.notes.push(format!(
                    "group {} has stopped at or skipped entry {}, and the restore applies it",
                    at.group, at.entry
                ));
            }
        }
        Ok(offer)
    }

    /// Turns damage into a note if the reader salvages, and else names that way out.
    fn bear<T>(
        &mut self,
        reading: &Reading,
        result: Result<T, BackupError>,
    ) -> Result<Option<T>, BackupError> {
        match result {
            Err(error) if reading.salvages => {
                self.notes.push(format!("{} is damaged, and writes may be missing: {error}", self.name));
                Ok(None)
            }
            Err(BackupError::Damaged(what)) if !what.contains("--salvage") => {
                Err(damaged(format!("{what}. `--salvage` takes what is left")))
            }
            result => result.map(Some),
        }
    }

    /// Adds the replicas of a shard, and says whether it is sound. A damaged one offers its sorted files alone too.
    fn add_shard(
        &mut self,
        dir: &Path,
        identity: &Identity,
        shard: u32,
        reading: &Reading,
    ) -> Result<bool, BackupError> {
        let folder = snapshots_dir(dir, shard);
        if let Some(log) = self.bear(reading, inspect_log(dir, identity, shard))? {
            let is_sound = self.bear(reading, check_beside_log(dir, identity, shard, &log))?.is_some();
            let first = self.groups.len();
            self.add_logged(&log, &folder, reading)?;
            self.groups[first..].iter_mut().for_each(|group| group.is_doubtful = !is_sound);
            if is_sound {
                return Ok(true);
            }
        }
        self.add_unlisted(&folder, reading);
        Ok(false)
    }

    /// Adds each group as its sound sorted files have it, also those that a start has set aside.
    fn add_unlisted(&mut self, folder: &Path, reading: &Reading) {
        let mut all = Vec::from_iter(
            folder.read_dir().into_iter().flatten().flatten().filter_map(|entry| sound_file(entry.path())),
        );
        // The files of one entry were built in the order of their keys.
        all.sort_by_key(|(_, file)| (std::cmp::Reverse((file.name.group, file.name.id)), file.name.build));
        for files in all.chunk_by(|one, next| one.1.name.group == next.1.name.group) {
            let SnapshotName { group: GroupId(id @ 1..), id: entry, .. } = files[0].1.name else { continue };
            let group = SourceGroup {
                files: files.to_vec(),
                ..SourceGroup::of_files(id, entry, folder.to_owned(), Vec::new())
            };
            match reading.before {
                Some(Cut::Time(unix_ms)) if !was_saved_before(&group, unix_ms) => {
                    self.unusable.push((id, group.too_late()))
                }
                _ => self.groups.push(SourceGroup { is_doubtful: true, ..group }),
            }
        }
    }

    fn add_logged(&mut self, log: &Inspection, folder: &Path, reading: &Reading) -> Result<(), BackupError> {
        if reading.checks && log.recovered().groups.iter().any(|group| group.is_lost) {
            self.bear(reading, log.recovered().losses.first().map(damaged).map_or(Ok(()), Err))?;
        }
        self.notes.extend(
            log.recovered().lost.iter().map(|lost| format!("damaged on this node, and not restored: {lost}")),
        );
        if matches!(reading.before, Some(Cut::Time(unix_ms)) if log.first_batch_since(unix_ms) == Some(u64::MAX))
        {
            self.notes.push(format!(
                "warning: a log of {} ends before that time, which is in UTC, so nothing of it is left out",
                self.name
            ));
        }
        for known in &log.recovered().groups {
            let manifest = known.snapshot.as_deref().map(Manifest::decode).transpose();
            let manifest = manifest
                .map_err(|error| damaged(format!("the snapshot of group {}: {error}", known.group)))?;
            let files = manifest.map(|manifest| manifest.runs.concat()).unwrap_or_default();
            let mut group = SourceGroup::of_files(known.group.0, known.snapshot_id, folder.to_owned(), files);
            if group.id == 0 {
                // The control group is not restored.
                if reading.checks {
                    self.bear(
                        reading,
                        group.files.iter().try_for_each(|(path, file)| verify_file(path, file)),
                    )?;
                }
                continue;
            }
            group.log = log.entries_behind(known.group, known.snapshot_id.index);
            match reading.before {
                Some(Cut::Time(unix_ms)) if !cut_at_time(&mut group, log, unix_ms)? => {
                    self.unusable.push((group.id, group.too_late()))
                }
                _ => self.groups.push(group),
            }
        }
        Ok(())
    }
}

/// A sorted file that no log vouches for, if it is sound by itself.
fn sound_file(path: PathBuf) -> Option<(PathBuf, FileReference)> {
    let text = path.file_name()?.to_str()?;
    let (name, _) = Stage::parse(text.strip_suffix(".newer").unwrap_or(text))
        .filter(|(_, stage)| *stage == Stage::Complete)?;
    let summary = ReadDisk::answer(FileStream::open(&ReadDisk, &path)).ok()?.summary().clone();
    let file = FileReference::new(name, summary.file_bytes, summary.checksum);
    verify_file(&path, &file).ok().map(|()| (path, file))
}

fn was_saved_before(group: &SourceGroup, unix_ms: u64) -> bool {
    let changed_at = |path: &Path| path.metadata().and_then(|file| file.modified());
    group
        .files
        .iter()
        .all(|(path, _)| changed_at(path).is_ok_and(|at| at < UNIX_EPOCH + Duration::from_millis(unix_ms)))
}

/// Drops the entries that were logged from `unix_ms` on. False: the files may have such entries.
fn cut_at_time(group: &mut SourceGroup, log: &Inspection, unix_ms: u64) -> Result<bool, BackupError> {
    let untimed = || {
        BackupError::Directory(
            "that part of the log does not have its times: name the entries, or `flush`".to_owned(),
        )
    };
    let end = log.first_batch_since(unix_ms).ok_or_else(untimed)?;
    group.log.truncate(group.log.iter().rposition(|record| record.batch < end).map_or(0, |last| last + 1));
    if log.is_relocated(GroupId(group.id), group.last().index.next()) {
        return Err(untimed());
    }
    let mut is_early = !group.log.is_empty() || was_saved_before(group, unix_ms);
    log.records(|record| {
        if let Said::Entries { last, .. } | Said::Snapshot(EntryId { index: last, .. }) = record.said {
            is_early |= record.batch < end && record.group.0 == group.id && last >= group.entry.index;
        }
        !is_early
    });
    Ok(is_early)
}

//! A backup from within a node: its own snapshot files, once they have all that was acknowledged.

use std::io::Write;
use std::path::Path;
use std::sync::PoisonError;
use std::time::{Duration, Instant, SystemTime};

use machine::call::Outcome;
use net::ranges::{GroupRange, RangeVersion};
use net::resp::{Reply, read_reply};
use raft::{GroupId, Index};
use snapshot::Manifest;
use snapshot::transfer::{FilesAsk, READ_BYTES_MAX};

use crate::backup::catalog::{self, Catalog, MapRanges};
use crate::backup::{
    BackupError, SLOTS_HAVE_MOVED, check_spread_map, create_dir, create_file, disk_failed, pause_after,
    prepare, setup, sync, verify_file,
};
use crate::data_dir::ClusterId;
use crate::directory::Directory;
use crate::members::{Ask, Members, Table, key_text};
use crate::observe::status::EngineStatus;
use crate::request::Kind;
use crate::request::calls::Call;
use crate::request::control::{Control, fence_in_answer};
use crate::request::files::{FilesAnswer, GroupMoment, MOMENT_QUESTION};

/// How long a group may be without a leader.
const LEADER_WAIT: Duration = Duration::from_secs(10);
/// How long this node may take to catch up with a group and to save it.
const SAVE_WAIT: Duration = Duration::from_secs(600);

/// Fails unless the disk can spare a number of bytes.
pub type RoomCheck<'r> = &'r dyn Fn(u64) -> Result<(), BackupError>;

/// A backup by a thread that may block.
pub struct Backup<'d> {
    /// The node.
    pub directory: &'d Directory,
    /// How long one request to a group may take.
    pub timeout: Duration,
}

impl Backup<'_> {
    /// Writes it into a directory that is empty or missing.
    pub fn write(&self, out: &Path) -> Result<(), BackupError> {
        self.write_within(out, &|_| Ok(()))
    }

    /// Writes it like [`Backup::write`], and asks `room` before it adds bytes to the disk.
    pub fn write_within(&self, out: &Path, room: RoomCheck<'_>) -> Result<(), BackupError> {
        let _one_at_a_time = self.directory.backing_up.lock().unwrap_or_else(PoisonError::into_inner);
        let (began, directory) = (SystemTime::now(), self.directory);
        prepare(out)?;
        let (table, moment, mut copied) = (directory.table(), self.moment()?, Vec::new());
        let map = self.ranges_of(&table, &moment)?;
        for GroupMoment { range, index } in &moment {
            let manifest = self.frozen(range.group, *index)?;
            copied.push((self.copy(&manifest, range, out, room)?, manifest));
        }
        if moment.is_empty() {
            for range in table.ranges.by_id().filter(|range| !range.slots.is_empty()) {
                let manifest = self.checkpoint(range.group)?;
                copied.push((self.copy(&manifest, &range, out, room)?, manifest));
            }
            if table.order.is_some() || self.table_version()? != table.version {
                return Err(BackupError::Unavailable(SLOTS_HAVE_MOVED.to_owned()));
            }
        }
        // The shards keep the files only while they are read, so all are copied before any is synced.
        for (listed, manifest) in &copied {
            let dir = listed.dir(out);
            let mut paths = manifest.files().map(|run| (dir.join(run.name.file_name()), run));
            paths.try_for_each(|(path, run)| sync(&path).and_then(|()| verify_file(&path, run)))?;
            sync(&dir)?;
        }
        let groups = copied.into_iter().map(|(listed, _)| listed).collect();
        for of in EngineStatus::of(directory).groups.iter().filter(|of| of.differs_at.is_some()) {
            tracing::warn!(group = %of.group, "the backup is of a replica that differs from its leader");
        }
        let (cluster, machine) =
            (ClusterId(directory.nodes.cluster()), directory.machine.of_data().of_program());
        if machine.is_none() {
            setup::write(out, &directory.access.valid().setup.encode())?;
        }
        let catalog = Catalog::new(cluster.to_string(), machine, began, groups);
        let catalog = Catalog { has_moved_slots: directory.table().version > 0, map, ..catalog };
        check_spread_map(&catalog, out)?;
        catalog.write(out).map_err(disk_failed(out))
    }

    /// The ranges of a growing map at a moment. `before` is the table from before that.
    fn ranges_of(&self, before: &Table, moment: &[GroupMoment]) -> Result<Option<MapRanges>, BackupError> {
        let table = self.directory.table();
        let Some(bounds) = &table.bounds else { return Ok(None) };
        let saved = match moment {
            [] if before.has_grown() || before.ranges.has_several() => {
                return Err(BackupError::Unavailable("the ranges were not saved at one moment".to_owned()));
            }
            [] => Vec::from_iter(before.ranges.by_id()),
            _ => moment.iter().map(|own| own.range.clone()).collect(),
        };
        let last = if moment.is_empty() { before } else { &table }.last_group();
        let ranges = MapRanges::of(&saved, (self.directory.placement.groups, last.0), |group| {
            bounds.get(&group).map(|first| key_text(first))
        });
        ranges.map(Some).ok_or_else(|| BackupError::Unavailable(SLOTS_HAVE_MOVED.to_owned()))
    }

    /// Repeats a step until it gives something.
    fn repeat<T>(
        &self,
        wait: Duration,
        what: &str,
        mut step: impl FnMut() -> Result<Option<T>, BackupError>,
    ) -> Result<T, BackupError> {
        let began = Instant::now();
        loop {
            match step()? {
                Some(result) => return Ok(result),
                None if began.elapsed() >= wait => {
                    return Err(BackupError::Unavailable(format!("{what} after {wait:?}")));
                }
                None => std::thread::park_timeout(pause_after(began.elapsed())),
            }
        }
    }

    fn ask(&self, group: GroupId, (kind, bytes): (Kind, Vec<u8>)) -> Result<Option<Vec<u8>>, BackupError> {
        let (outcome, answer) = self
            .directory
            .call(group, kind, bytes, self.timeout, |call| Call { version: RangeVersion::ANY, ..call })
            .wait()
            .ok_or(BackupError::Dead)?;
        Ok((outcome == Outcome::Done).then_some(answer))
    }

    fn ask_files(&self, ask: FilesAsk) -> Result<Option<Vec<u8>>, BackupError> {
        if let Some(reason) = self.directory.groups.stopped(ask.group()) {
            return Err(BackupError::Unavailable(format!(
                "group {} has stopped on this node: {reason}",
                ask.group()
            )));
        }
        let asked = self.directory.call(ask.group(), Kind::Node, Vec::new(), self.timeout, |call| Call {
            files: Some(ask.into()),
            ..call
        });
        FilesAnswer::decode(asked.wait().ok_or(BackupError::Dead)?.1).map_err(BackupError::Disk)
    }

    /// The version of the table of groups, as the leader of group 0 has it.
    fn table_version(&self) -> Result<u64, BackupError> {
        self.repeat(LEADER_WAIT, "group 0 has no leader", || {
            let members = self
                .ask(GroupId(0), (Kind::Read, Ask::List.encode()))?
                .and_then(|bytes| Members::decode(&bytes));
            Ok(members.map(|members| members.table.map_or(0, |table| table.version)))
        })
    }

    /// Has all groups saved at one moment, and returns them. None, if no transactions span them.
    fn moment(&self) -> Result<Vec<GroupMoment>, BackupError> {
        self.repeat(SAVE_WAIT, "this node has not saved its groups at one moment", || {
            let answer = self.ask(GroupId(0), (Kind::Node, MOMENT_QUESTION.into()))?.unwrap_or_default();
            let number =
                |reply| if let Reply::Integer(number) = reply { Some(number.cast_unsigned()) } else { None };
            match read_reply(&answer) {
                Ok(Some((Reply::Array(all), _))) => {
                    Ok(GroupMoment::all_of(&Vec::from_iter(all.into_iter().filter_map(number))))
                }
                _ if answer.is_empty() => Ok(Some(Vec::new())),
                _ if answer.starts_with(b"-TRYAGAIN") => Ok(None),
                _ => Err(BackupError::Unavailable(
                    String::from_utf8_lossy(answer[1..].trim_ascii()).into_owned(),
                )),
            }
        })
    }

    fn list(&self, group: GroupId) -> Result<Option<Manifest>, BackupError> {
        Ok(self.ask_files(FilesAsk::List(group))?.and_then(|bytes| Manifest::decode(&bytes).ok()))
    }

    /// Waits for a group's checkpoint of that moment.
    fn frozen(&self, group: GroupId, index: Index) -> Result<Manifest, BackupError> {
        let what = format!("this node has not saved group {group}");
        let manifest = self.repeat(SAVE_WAIT, &what, || self.list(group))?;
        (manifest.id.index == index).then_some(manifest).ok_or(BackupError::Unavailable(what))
    }

    /// The end of the leader's log. The reads before it show that this node is not cut off with a deposed leader.
    fn last_entry(&self, group: GroupId) -> Result<Index, BackupError> {
        self.repeat(LEADER_WAIT, &format!("group {group} has no leader of this release"), || {
            let is_led = self.ask(GroupId(0), (Kind::Read, Ask::List.encode()))?.is_some()
                && self.ask(group, self.directory.probe())?.is_some();
            let fence =
                if is_led { self.ask(group, (Kind::Control, Control::Fence.encode()))? } else { None };
            Ok(fence.as_deref().and_then(fence_in_answer))
        })
    }

    /// Waits for a checkpoint with all acknowledged entries. Its files are kept from then on.
    fn checkpoint(&self, group: GroupId) -> Result<Manifest, BackupError> {
        let mut last = Index(u64::MAX);
        self.repeat(SAVE_WAIT, &format!("this node has not saved group {group}"), || {
            let listed = self.list(group)?.filter(|manifest| manifest.id.index >= last);
            if self.directory.groups.get(group).is_none_or(|facts| facts.applied < last) {
                last = last.min(self.last_entry(group)?); // the log of a new leader may be shorter
            } else if listed.is_none() {
                self.ask_files(FilesAsk::Save(group))?;
            }
            Ok(listed)
        })
    }

    fn copy(
        &self,
        Manifest { group, id, runs, .. }: &Manifest,
        GroupRange { slots, .. }: &GroupRange,
        out: &Path,
        room: RoomCheck<'_>,
    ) -> Result<catalog::Group, BackupError> {
        let files = runs
            .iter()
            .flatten()
            .map(|run| catalog::File { name: run.name.file_name(), bytes: run.bytes, checksum: run.checksum })
            .collect();
        let slots = vec![(slots.start, slots.end - 1)];
        let listed = catalog::Group { id: group.0, slots, index: id.index.0, term: id.term.0, files };
        let dir = listed.dir(out);
        create_dir(&dir).map_err(disk_failed(&dir))?;
        for run in runs.iter().flatten() {
            let path = dir.join(run.name.file_name());
            let mut file = create_file(&path).map_err(disk_failed(&path))?;
            for offset in (0..run.bytes).step_by(READ_BYTES_MAX as usize) {
                room(run.bytes - offset)?;
                let read =
                    || self.ask_files(FilesAsk::Read { name: run.name, offset, bytes: READ_BYTES_MAX });
                file.write_all(&self.repeat(SAVE_WAIT, "other backups are still reading", read)?)
                    .map_err(disk_failed(&path))?;
            }
        }
        Ok(listed)
    }
}

//! Makes the data directory of a new cluster's only node from a [`Source`]. It needs no machine: the files are copied, and the
//! entries keep their indexes, so they have the same effects again. An entry behind them raises the
//! revisions.

use std::path::{Path, PathBuf};
use std::sync::mpsc;

use machine::call::{request, token_floor};
use net::steps::TransactionId;
use raft::{Config, EntryKind, EntrySpec, GroupId, HardState, NodeId};
use raftlog::Log;
use runtime::ReadDisk;
use runtime::{RealDisk, ShardSpec, spawn_shard};
use snapshot::Manifest;

use super::source::{Source, SourceGroup, entries};
use super::{BackupError, disk_failed, sync, verify_file};
use crate::base::level::Level;
use crate::base::placement::Placement;
use crate::data_dir::{DataDir, MachineId, Restoring, Wanted, log_dir, snapshots_dir};
use crate::members::{Command, TableChange};
use crate::moves::steps::Move;

fn failed(error: impl ToString) -> BackupError {
    BackupError::Disk(error.to_string())
}

/// Refuses groups that a new cluster cannot begin with.
fn check_groups(source: &Source) -> Result<(), BackupError> {
    if source.has_moved_slots {
        return Err(BackupError::Directory(
            "these groups have split or merged: restore them into a running cluster, with --target"
                .to_owned(),
        ));
    }
    if source.table.is_some() {
        return Ok(());
    }
    let founded = net::slot::SlotMap::new(u16::try_from(source.group_count.max(1)).map_err(failed)?);
    if source.groups.iter().any(|group| {
        group.slots.first().is_some_and(|(_, last)| founded.slots(GroupId(group.id)).end != last + 1)
    }) {
        return Err(BackupError::Directory(
            "the last groups are missing: add a stopped node, which knows their number".to_owned(),
        ));
    }
    Ok(())
}

/// The entries with which a restore ends the log of each group: the jump of a `Machine`'s revisions, and the
/// floor of a map's tokens. Only a `Machine` names its first version.
fn closing_entries(machine: &MachineId) -> Vec<Vec<u8>> {
    let (is_map, unix_ms) = (machine.name == token_floor::MACHINE, crate::base::clock::wall_ms());
    let jump = (is_map || machine.first.is_some()).then(|| request::restore(&machine.name, unix_ms));
    jump.into_iter().chain(is_map.then(|| token_floor::entry(unix_ms))).collect()
}

/// The groups that have anything, with their closing entries. Group 0 gets the table of a growing map.
fn take_groups(source: &mut Source) -> Vec<SourceGroup> {
    let mut groups = std::mem::take(&mut source.groups);
    let missing =
        Vec::from_iter((1..=source.group_count).filter(|id| {
            source.table.is_none() && groups.binary_search_by_key(id, |group| group.id).is_err()
        }));
    groups.extend(
        missing
            .into_iter()
            .map(|id| SourceGroup::of_files(id, raft::EntryId::ZERO, PathBuf::new(), Vec::new())),
    );
    // A node finishes its transactions itself.
    let closing = source.machine.as_ref().map(closing_entries).unwrap_or_default();
    groups.iter_mut().for_each(|group| group.due.clone_from(&closing));
    groups.retain(|group| group.last().index.0 > 0 || !closing.is_empty());
    for (group, table) in groups.iter_mut().zip(source.table.iter().filter(|table| table.has_grown()).cycle())
    {
        // The move that was under way has ended with its cluster, so what it has brought goes.
        let end =
            Move::TakeKeys { version: table.ranges.version(GroupId(group.id)), keys: machine::Span::NONE };
        end.as_step(TransactionId::default(), |step| group.due.push(step.to_vec()));
    }
    groups.extend(source.table.clone().map(|table| SourceGroup {
        due: vec![Command::Table(TableChange::Restore(Box::new(table))).encode()],
        ..SourceGroup::of_files(0, raft::EntryId::ZERO, PathBuf::new(), Vec::new())
    }));
    groups
}

/// Restores into `data`, which is empty, missing, or left by a restore that did not end. A start refuses the directory until
/// this has succeeded.
pub fn seed(mut source: Source, data: &Path, node: NodeId, shards: Option<u32>) -> Result<(), BackupError> {
    let refused = |error: crate::data_dir::DataDirError| BackupError::Directory(error.to_string());
    check_groups(&source)?;
    let wanted = Wanted {
        node,
        shards,
        groups: Some(source.group_count),
        cluster: Vec::new(),
        supports: Level::NEWEST,
    };
    source.verify()?;
    let mut dir = DataDir::open_to_restore(data, wanted).map_err(refused)?;
    let identity = dir.identity().clone();
    let placement =
        Placement { shards: u16::try_from(identity.shards).map_err(failed)?, groups: identity.groups };
    let mut left = take_groups(&mut source);
    for shard in 0..identity.shards {
        let groups: Vec<_> =
            left.extract_if(.., |group| u32::from(placement.shard_of(GroupId(group.id))) == shard).collect();
        let folder = snapshots_dir(data, shard);
        for (from, file) in groups.iter().flat_map(|group| &group.files) {
            let to = folder.join(file.name.file_name());
            let copy = || std::io::copy(&mut std::fs::File::open(from)?, &mut super::create_file(&to)?);
            copy().map_err(disk_failed(&to))?;
            sync(&to).and_then(|()| verify_file(&to, file))?;
        }
        sync(&folder)?;
        let defaults = raftlog::Options::new(identity.store, shard, identity.shards);
        let (options, log_dir) =
            (raftlog::Options { cap_bytes: u64::MAX, ..defaults }.growing(), log_dir(data, shard));
        let (sender, written) = mpsc::channel();
        let write = async move |context: runtime::Context| {
            drop(sender.send(write_log(context.disk(), log_dir, options, groups, node).await))
        };
        spawn_shard(ShardSpec { name: "ringraft-restore".to_owned(), cpu: None }, write)
            .map_err(failed)?
            .join()
            .map_err(failed)?;
        written.recv().map_err(failed)??;
    }
    source.table.iter().try_for_each(|table| dir.store_table(table)).map_err(failed)?;
    if let Some(machine) = source.machine {
        dir.belongs_to(&MachineId { first: machine.first.or(Some(machine.version)), ..machine })
            .map_err(failed)?;
    }
    dir.store_level(Level::NEWEST, Level::FIRST).and_then(|()| Restoring::Done.write(data)).map_err(failed)
}

async fn write_log(
    disk: RealDisk,
    dir: PathBuf,
    options: raftlog::Options,
    groups: Vec<SourceGroup>,
    node: NodeId,
) -> Result<(), BackupError> {
    let (mut log, _) = Log::open(disk.clone(), &dir, options).await.map_err(failed)?;
    for SourceGroup { id, entry: mut last, files, log: records, due, .. } in groups {
        let group = GroupId(id);
        if !files.is_empty() {
            let runs = ReadDisk::answer(snapshot::runs_of(&ReadDisk, &files))?;
            let runs = runs.into_iter().map(|run| run.into_iter().map(|(_, file)| file).collect()).collect();
            let membership = Config::of_voters(&[node]).encode();
            log.snapshot(
                group,
                last,
                &Manifest { group, id: last, membership, runs, dead_bytes: 0 }.encode(),
                true,
            );
        }
        for record in records {
            for entry in entries(&record)? {
                if entry.id.index != last.index.next() {
                    return Err(BackupError::Damaged(format!(
                        "the log of group {group} lacks entry {}",
                        last.index.next()
                    )));
                }
                // The members of the old cluster are none of the new one.
                let (kind, command) = if entry.kind == EntryKind::Command {
                    (entry.kind, &entry.command[..])
                } else {
                    (EntryKind::Noop, &[][..])
                };
                append(&mut log, EntrySpec { group, incarnation: 0, id: entry.id, kind }, command);
                last = entry.id;
            }
            log.applied(group, last.index, last.index);
            if !log.has_room() {
                drain(&mut log, &disk).await?;
            }
        }
        for command in due {
            last = raft::EntryId::new(last.term.max(raft::Term(1)), last.index.next());
            append(
                &mut log,
                EntrySpec { group, incarnation: 0, id: last, kind: EntryKind::Command },
                &command,
            );
        }
        log.hard_state(group, HardState { term: last.term, commit: last.index, ..HardState::default() });
    }
    drain(&mut log, &disk).await?;
    log.close().await.map(drop).map_err(failed)
}

fn append(log: &mut Log<RealDisk>, spec: EntrySpec, command: &[u8]) {
    let space = log.entries_space(spec.group, 0, spec.id, 1, raft::entry_bytes(command.len()));
    raft::encode_unsummed(space, spec, command.len(), |out| out.copy_from_slice(command));
}

/// Makes all records durable, and the segments that they need.
pub(crate) async fn drain<D: runtime::Disk>(log: &mut Log<D>, disk: &D) -> Result<(), BackupError> {
    loop {
        let drained = log.drain().await;
        let Some(job) = log.wanted() else { return drained.map(drop).map_err(failed) };
        log.prepared(job.run(disk).await);
    }
}

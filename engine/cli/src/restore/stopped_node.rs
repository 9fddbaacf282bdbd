//! The data directory of a stopped node as a source of keys: its newest snapshots, and what its log holds behind them.
//!
//! For a cluster that has lost a majority of its disks for good. What only the lost nodes had is missing; what this node had, committed
//! or not, is in it.

use std::collections::HashSet;
use std::path::Path;

use raft::EntryKind;
use raftlog::inspect::{EntryView, RecordView};
use snapshot::Manifest;

use super::source::{Group, Source};
use crate::inspect::stopped::{Of, Stopped};
use node::app::Storage;
use node::data_dir::snapshots_dir;
use server::kv::{Command, Kv, SLOT_COUNT, SavedKey, SlotMap};
use snapshot::Progress;
use tool::terminal::exit::{Exit, Failure};

/// Opens the directory of a node. Nothing in it is changed, and no node can start on it meanwhile.
pub(super) fn open(dir: &Path) -> Result<Source, Failure> {
    let of = Of { data: dir.to_owned(), shard: None, json: false };
    let stopped = Stopped::of(&of)?;
    let identity = stopped.identity();
    let Some(cluster) = identity.cluster else {
        return Err(Failure::usage(format!("the node of {} has never been in a cluster", dir.display())));
    };
    let groups_count = u16::try_from(identity.groups).map_err(Failure::failed)?;
    let (slots, name) = (SlotMap::new(groups_count), format!("node {} of cluster", identity.node));
    let (mut groups, mut notes) = (Vec::new(), Vec::new());
    for shard in &stopped.shards {
        let log = stopped.inspect(*shard)?;
        let recovered = log.recovered();
        notes.extend(
            recovered.lost.iter().map(|lost| format!("damaged on this node, and not restored: {lost}")),
        );
        for known in recovered.groups.iter().filter(|known| known.group.0 > 0) {
            let manifest = known.snapshot.as_deref().map(Manifest::decode).transpose();
            let manifest = manifest.map_err(|error| {
                Failure::new(
                    Exit::Corruption,
                    anyhow::anyhow!("the snapshot of group {}: {error}", known.group),
                )
            })?;
            let dir = snapshots_dir(dir, *shard);
            let runs = manifest.map(|manifest| manifest.runs).unwrap_or_default();
            let owned = slots.slots(known.group);
            groups.push(Group {
                id: known.group.0,
                slots: vec![(owned.start, owned.end - 1)],
                entry: known.snapshot_id,
                files: runs.into_iter().map(|run| (dir.join(run.name.file_name()), run)).collect(),
                dir,
                log: log.entries_behind(known.group, known.snapshot_id.index),
            });
        }
    }
    groups.sort_unstable_by_key(|group| group.id);
    Ok(Source { name, cluster: cluster.to_string(), groups, notes, _lock: stopped.into_lock() })
}

/// The effect of a log on the keys that it changes.
pub(super) struct Newer {
    kv: Kv,
    changed: HashSet<(u8, Vec<u8>)>,
    /// Some command changes or reads keys that it does not name.
    changes_all: bool,
}

impl Newer {
    /// Finds the keys that a group's log changes. `None`: the log changes no key.
    pub(super) fn of(group: &Group) -> Result<Option<Newer>, Failure> {
        let mut newer = Newer { kv: Kv::new(0..SLOT_COUNT), changed: HashSet::new(), changes_all: false };
        each_command(group, |command| {
            let mut names_keys = false;
            command.for_each_written(|db, key, _removes| {
                names_keys = true;
                newer.changed.insert((db, key.to_vec()));
            });
            newer.changes_all |= !names_keys && !matches!(command, Command::Time { .. });
            newer.changes_all |= match command {
                Command::Call(call) => uses_unnamed_keys(call),
                Command::Batch(batch) => batch.calls().any(|call| uses_unnamed_keys(&call)),
                _ => false,
            };
        })?;
        Ok((newer.changes_all || !newer.changed.is_empty()).then_some(newer))
    }

    /// Loads a saved entry if the log may change it, and returns whether it did. `saved` is `None` for non-keys.
    pub(super) fn takes(
        &mut self,
        saved: Option<SavedKey<'_>>,
        key: &[u8],
        value: &[u8],
    ) -> Result<bool, Failure> {
        // All parts are loaded, so the keys that own them must be loaded too.
        let is_changed = |saved: SavedKey<'_>| {
            saved.kind != redis::Type::String || self.changed.contains(&(saved.db, saved.key.to_vec()))
        };
        let takes = self.changes_all || saved.is_none_or(is_changed);
        if takes {
            self.kv.load_entry(key, value).map_err(Failure::failed)?;
        }
        Ok(takes)
    }

    /// Applies the log, and returns the entries of the resulting state.
    pub(super) fn into_entries(mut self, group: &Group) -> Result<Entries, Failure> {
        let mut reply = Vec::new();
        each_command(group, |command| {
            reply.clear();
            self.kv.execute(command, &mut reply);
        })?;
        self.kv.forget_checkpoint(); // else the image has only what the log has changed
        let (mut image, mut entries) = (self.kv.begin_flush(), Entries::new());
        while image.write(&mut entries, 1 << 20) != Progress::Done {}
        Ok(entries)
    }
}

type Entries = Vec<(Vec<u8>, Vec<u8>)>;

fn uses_unnamed_keys(call: &redis::Call<'_>) -> bool {
    redis::table::by_number(call.number)
        .is_none_or(|row| matches!(row.name, "sort" | "flushall" | "flushdb" | "swapdb"))
}

fn each_command(group: &Group, mut each: impl FnMut(&Command<'_>)) -> Result<(), Failure> {
    for record in &group.log {
        for EntryView { id, kind, command } in entries(record)? {
            if kind != EntryKind::Command {
                continue;
            }
            let command = Command::decode(&command).map_err(|error| {
                Failure::failed(format!(
                    "entry {id} of group {}: {error}: use the program that wrote it",
                    group.id
                ))
            })?;
            each(&command);
        }
    }
    Ok(())
}

fn entries(record: &RecordView) -> Result<Vec<EntryView>, Failure> {
    record.entries().map_err(|error| {
        let exit =
            if error.kind() == std::io::ErrorKind::InvalidData { Exit::Corruption } else { Exit::Failed };
        let place = format!("{} at byte {}", record.path.display(), record.body_offset);
        Failure::new(exit, anyhow::Error::new(error).context(place))
    })
}

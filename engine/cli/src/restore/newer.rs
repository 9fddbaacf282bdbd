//! Applies what the log of a stopped node holds behind its snapshots.

use redis::spanning::Step;
use std::collections::HashSet;
use std::ops::Range;

use raft::EntryKind;
use raftlog::inspect::EntryView;

use node::app::Storage;
use node::backup::source::{SourceGroup, entries};
use server::kv::{Command, Kv, SLOT_COUNT, SavedKey};
use snapshot::Progress;
use tool::terminal::exit::Failure;

/// The effect of a log on the keys that it changes.
pub(super) struct Newer {
    kv: Kv,
    changed: HashSet<(u8, Vec<u8>)>,
    /// Some command changes or reads keys that it does not name.
    changes_all: bool,
}

impl Newer {
    /// Finds the keys that a group's log changes. `None`: the log changes no key.
    pub(super) fn of(group: &SourceGroup) -> Result<Option<Newer>, Failure> {
        let kv = Kv::new(group.first_slots.clone().unwrap_or(0..SLOT_COUNT));
        let mut newer = Newer { kv, changed: HashSet::new(), changes_all: group.first_slots.is_some() };
        each_command(group, |command| {
            let Ok(command) = command else { return newer.changes_all = true };
            let mut names_keys = false;
            command.for_each_written(|db, key, _removes| {
                names_keys = true;
                newer.changed.insert((db, key.to_vec()));
            });
            newer.changes_all |=
                !names_keys && !matches!(command, Command::Time { .. } | Command::Prune { .. });
            newer.changes_all |= match command.with_limits().0 {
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

    /// Applies the log, and returns the entries and the slots of the resulting state.
    pub(super) fn into_entries(mut self, group: &SourceGroup) -> Result<(Entries, Range<u16>), Failure> {
        let mut reply = Vec::new();
        each_command(group, |command| {
            reply.clear();
            match command {
                Ok(command) => self.kv.execute(command, &mut reply),
                Err(step) => _ = self.kv.run_step(step, &mut reply),
            }
        })?;
        self.kv.forget_checkpoint(); // else the image has only what the log has changed
        let (mut image, mut entries) = (self.kv.begin_flush(), Entries::new());
        while image.write(&mut entries, 1 << 20) != Progress::Done {}
        Ok((entries, self.kv.slots()))
    }
}

type Entries = Vec<(Vec<u8>, Vec<u8>)>;

fn uses_unnamed_keys(call: &redis::Call<'_>) -> bool {
    redis::table::by_number(call.number)
        .is_none_or(|row| matches!(row.name, "sort" | "flushall" | "flushdb" | "swapdb"))
}

/// Hands out each entry behind the files: a command, or else the step of a transaction.
fn each_command(
    group: &SourceGroup,
    mut each: impl FnMut(Result<&Command<'_>, &Step<'_>>),
) -> Result<(), Failure> {
    for record in &group.log {
        for EntryView { id, kind, command } in entries(record)? {
            if kind != EntryKind::Command {
                continue;
            }
            if let Some(step) = Step::decode(&command) {
                each(Err(&step));
                continue;
            }
            let command = Command::decode(&command).map_err(|error| {
                Failure::failed(format!(
                    "entry {id} of group {}: {error}: use the program that wrote it",
                    group.id
                ))
            })?;
            each(Ok(&command));
        }
    }
    group.due.iter().filter_map(|bytes| Step::decode(bytes)).for_each(|step| each(Err(&step)));
    Ok(())
}

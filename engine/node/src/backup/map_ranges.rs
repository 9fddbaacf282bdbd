//! The ranges of a growing map in the directories of stopped nodes. A node stores its table apart from its replicas, so the two can differ.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;

use machine::call::token_floor;
use net::ranges::RangeVersion;
use net::steps::{Step, TransactionId, decode_groups};
use raft::{EntryKind, GroupId};
use runtime::ReadDisk;
use snapshot::Merge;

use super::BackupError;
use super::catalog::Catalog;
use super::group::{SourceGroup, entries};
use super::reading::damaged;
use super::source::Source;
use crate::app::HEAD_KEY;
use crate::members::{Table, key_text};
use crate::moves::CUTOVER;
use crate::transactions::ledger::{self, Changes, State};
use crate::transactions::{Ledger, Resource};

/// A replica without its keys: its ledger, and the version of its range.
struct Outline {
    ledger: Ledger,
    version: RangeVersion,
}

fn is_cutover(changes: Changes<'_>) -> bool {
    changes.bytes.first() == Some(&CUTOVER)
}

impl Resource for Outline {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    fn ledger_mut(&mut self) -> &mut Ledger {
        &mut self.ledger
    }

    fn begin_pieces(&mut self) -> u64 {
        0
    }

    fn store_piece(&mut self, _id: u64, _number: u64, _part: Option<&[u8]>) {}

    fn read_pieces(&self, _id: u64, _visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) {}

    fn discard_pieces(&mut self, _id: u64) {}

    fn vote(&mut self, _id: TransactionId, _time_ms: u64, _body: &[u8]) -> bool {
        true
    }

    fn make_changes(&mut self, _id: TransactionId, changes: Changes<'_>, _: &BTreeMap<u32, u64>) -> bool {
        if is_cutover(changes) {
            self.version = self.version.next();
        }
        true
    }
}

impl Outline {
    /// That of a replica at the end of its log.
    fn of(group: &SourceGroup) -> Result<Outline, BackupError> {
        let runs = ReadDisk::answer(snapshot::runs_of(&ReadDisk, &group.files)).map_err(damaged)?;
        let mut merge = ReadDisk::answer(Merge::open(&ReadDisk, runs, HEAD_KEY)).map_err(damaged)?;
        let first = ReadDisk::answer(merge.peek_with_file()).map_err(damaged)?;
        let head = first
            .filter(|(item, _)| item.key == HEAD_KEY)
            .map(|(item, _)| crate::ordered::saved_range(item.value));
        let (ledger, version) =
            head.transpose().map_err(damaged)?.unwrap_or((Ledger::default(), RangeVersion::FIRST));
        let mut outline = Outline { ledger, version };
        for record in &group.log {
            for entry in entries(record)?.iter().filter(|entry| entry.kind == EntryKind::Command) {
                Step::decode(&entry.command).and_then(|step| ledger::apply(&mut outline, &step));
            }
        }
        Ok(outline)
    }

    /// Whether it is a range, or is about to become one. It is then of no use without the table.
    fn needs_table(&self) -> bool {
        self.version != RangeVersion::FIRST || self.ledger.prepared().next().is_some()
    }

    /// Whether it has a prepared transaction that changes its range, or that only a group outside of a table could decide.
    fn is_undecided(&self, table: &Table) -> bool {
        self.ledger.records().values().filter(|record| record.state == State::Prepared).any(|record| {
            is_cutover(Changes::of(&record.body(self)))
                || !decode_groups(&record.groups).into_iter().all(|group| table.has(group))
        })
    }
}

/// Refuses the files in `dir` if they were saved as a spread map while its groups [became
/// ranges](crate::moves::adopt). Until they do, a map whose boundaries are stated is saved and restored as
/// any spread map.
///
/// # Errors
/// [`BackupError::Unavailable`] for that, or the error of a file.
pub fn check_spread_map(catalog: &Catalog, dir: &Path) -> Result<(), BackupError> {
    let is_map = catalog.machine.as_ref().is_some_and(|machine| machine.name == token_floor::MACHINE);
    for group in catalog.groups.iter().filter(|_| is_map && catalog.map.is_none()) {
        let files = group.references().map_err(damaged)?;
        if Outline::of(&SourceGroup::of_files(group.id, group.entry(), group.dir(dir), files))?.needs_table()
        {
            let cause = "the spread map has begun to grow during the backup: take it again";
            return Err(BackupError::Unavailable(cause.to_owned()));
        }
    }
    Ok(())
}

/// Keeps the replicas of a map's ranges, and refuses them unless each has just the keys that the table says. A check takes what there is.
pub(super) fn fit(
    Source { table, groups, machine, notes, reading, .. }: &mut Source,
) -> Result<(), BackupError> {
    if reading.checks || machine.as_ref().is_none_or(|machine| machine.name != token_floor::MACHINE) {
        return Ok(());
    }
    let notes = String::from_iter(notes.iter().map(|note| format!("; {note}")));
    let Some(table) = table else {
        // The table is damaged, or the node has stopped just as a spread map began to grow.
        return match groups.iter().any(|group| Outline::of(group).is_ok_and(|own| own.needs_table())) {
            true => Err(damaged(format!(
                "the map has begun to grow, and no source has the table of its ranges{notes}"
            ))),
            false => Ok(()),
        };
    };
    groups.retain(|group| table.has(GroupId(group.id)));
    for (id, first) in table.key_ranges() {
        let refusal = |cause: &str| {
            BackupError::Directory(format!(
                "the range of group {id}, which begins at the key \"{}\", {cause}: give `ringraft restore` the \
                directories of further nodes, each with `--from`, or take a backup{notes}",
                key_text(first)
            ))
        };
        let group = groups.iter_mut().find(|group| group.id == id.0).ok_or_else(|| refusal("is missing"))?;
        let (outline, slots) = (Outline::of(group)?, table.ranges.slots(id));
        if outline.version != table.ranges.version(id) || outline.is_undecided(table) {
            return Err(refusal("was amid a split or a merge, or behind one"));
        }
        group.slots = vec![(slots.start, slots.end - 1)];
    }
    Ok(())
}

//! A group's state after the entries behind its files. The files are mapped, so memory holds only what those entries change.

use std::ops::Range;

use node::app::{App, HEAD_KEY, Storage, Stored};
use node::backup::BackupError;
use node::backup::source::{SourceGroup, entries};
use raft::{EntryKind, Index};
use redis::notice::Notice;
use snapshot::Saved;

use super::entries::each_entry;
use super::values::Visit;
use crate::kv::Kv;

/// The state.
pub struct Replayed {
    kv: Kv,
    files: Saved,
    /// The entries that have flushed a database.
    pub(super) flushes: Vec<Index>,
}

impl Replayed {
    /// Applies the group's log, and what is due.
    pub fn of(group: &SourceGroup) -> Result<Replayed, BackupError> {
        let listed = || group.slots.first().map_or(0..0, |(first, last)| *first..last + 1);
        let (mut kv, files) = (
            Kv::new(group.first_slots.clone().unwrap_or_else(listed)),
            Saved::mapped(&group.files, Kv::CHECK)?,
        );
        if !kv.use_files(files.clone()) {
            each_entry(group, |_, key, value| {
                kv.load_entry(key, value).map_err(|error| BackupError::Damaged(error.to_string()))
            })?;
        }
        let mut state = Replayed { kv, files, flushes: Vec::new() };
        for record in &group.log {
            for entry in entries(record)?.iter().filter(|entry| entry.kind == EntryKind::Command) {
                state.apply(group, entry.id.index, &entry.command)?;
            }
        }
        (group.last().index.0 + 1..)
            .zip(&group.due)
            .try_for_each(|(index, step)| state.apply(group, Index(index), step))?;
        let head = state.head();
        state.kv.as_mut().put(HEAD_KEY, (&head, b""), |_| ());
        state.check().map(|()| state)
    }

    fn apply(&mut self, group: &SourceGroup, index: Index, entry: &[u8]) -> Result<(), BackupError> {
        let unknown = || {
            BackupError::Disk(format!(
                "entry {index} of group {} is unknown: use the program that wrote it",
                group.id
            ))
        };
        if self
            .kv
            .replay(index, entry)
            .ok_or_else(unknown)?
            .iter()
            .any(|notice| matches!(notice, Notice::Flushed { .. }))
        {
            self.flushes.push(index);
        }
        Ok(())
    }

    fn check(&self) -> Result<(), BackupError> {
        self.files.take_damage().map_or(Ok(()), |damage| Err(damage.into()))
    }

    pub(super) fn head(&self) -> Vec<u8> {
        self.kv.save_head()
    }

    /// Its last time by the wall clock, and its slots.
    pub(super) fn claim(&self) -> (u64, Range<u16>) {
        (
            self.kv.status(None).time.map_or(0, |time| time.now_ms.saturating_sub(time.ahead_ms)),
            self.kv.slots(),
        )
    }

    /// Visits its entries, as those of a save.
    pub fn each_entry<E: From<BackupError>>(&self, visit: &mut Visit<'_, E>) -> Result<(), E> {
        self.kv.as_ref().for_each(visit)?;
        Ok(self.check()?)
    }
}

//! An export whose keys travel in an extract. It sends only what changes, and first finds the large values whose parts may do so.

use std::ops::Range;

use redis::DATABASES;

use super::export::Export;
use crate::kv::hash::Position;
use crate::kv::machine::Kv;

/// The most changes that such an export notes: one for this many bytes of its slots, within bounds. With more the extract would save little.
const BYTES_PER_NOTE: u64 = 256;
const NOTES: Range<u64> = 1 << 8..1 << 20;
/// A large value takes the memory of this many notes.
const NOTES_PER_VALUE: u64 = 4;
/// The large values of one round.
const VALUES_MAX: usize = 512;

/// What an export has beside an extract.
#[derive(Debug)]
pub(super) struct Survey {
    /// The walk through the large values has reached this database, and this position there.
    db: u8,
    from: Position,
    notes_left: u64,
    /// The notes that were unsent when the last round began, and whether they were fewer than a round before.
    backlog: usize,
    pub(super) is_shrinking: bool,
}

impl Survey {
    pub(super) fn is_walking(&self) -> bool {
        self.db < DATABASES
    }

    /// Whether it has had too many notes. Its export then takes no further one, and fails.
    pub(super) fn is_spent(&self) -> bool {
        self.notes_left == 0
    }

    pub(super) fn count_notes(&mut self, count: u64) {
        self.notes_left = self.notes_left.saturating_sub(count);
    }

    pub(super) fn begin_round(&mut self, backlog: usize) {
        self.is_shrinking = backlog < std::mem::replace(&mut self.backlog, backlog);
    }
}

impl Kv {
    /// A survey of some slots. `None`: the eviction policy keeps idle times or frequencies of keys, which an extract lacks.
    pub(super) fn begin_survey(&self, slots: &Range<u16>) -> Option<Survey> {
        let bytes = self.weighed_bytes() / self.slots().len().max(1) as u64 * slots.len() as u64;
        self.eviction.usages(|_| ()).is_none().then(|| Survey {
            db: 0,
            from: Position::slot_start(slots.start),
            notes_left: (bytes / BYTES_PER_NOTE).clamp(NOTES.start, NOTES.end),
            backlog: usize::MAX,
            is_shrinking: true,
        })
    }

    /// Walks on through the large values, until a round has enough or a block is missing.
    pub(super) fn survey_some(&self, export: &mut Export) -> Option<()> {
        let mut count = 0;
        while let Some(&Survey { db: db @ ..DATABASES, from, .. }) = export.survey.as_ref() {
            let space = self.databases.space(db);
            let end = Position::slot_start(export.slots.end).within(space);
            for (position, key, owned) in
                self.owners_from(from.within(space)).take_while(|(at, ..)| *at < end)
            {
                self.holds()?;
                export.survey.as_mut()?.from = position.in_order();
                (count < VALUES_MAX || position.in_order() == from).then_some(())?;
                count += 1;
                if owned.id != 0 && export.add_extracted(db, key, owned.id) {
                    export.survey.as_mut()?.count_notes(NOTES_PER_VALUE);
                }
            }
            self.holds()?;
            let survey = export.survey.as_mut()?;
            (survey.db, survey.from) = (db + 1, Position::slot_start(export.slots.start));
        }
        Some(())
    }
}

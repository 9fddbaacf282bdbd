//! The keys and parts that a group has still to send. Only the replica that has answered all rounds of an export knows them.
//!
//! A round that misses a block is asked again. So its records gather here, and each is checked off once its reads have held.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use net::steps::TransactionId;
use net::steps::answers::{NEVER, YES};
use redis::{DATABASES, Parts, Usage, Value};

use super::steps::Record;
use super::survey::Survey;
use crate::kv::hash::Position;
use crate::kv::machine::Kv;
use node::moves::steps::{FINER_STEPS, Left};

type Key = (u8, Vec<u8>);

/// The export of some slots.
#[derive(Debug, Default)]
pub(in crate::kv) struct Export {
    id: TransactionId,
    pub(super) slots: Range<u16>,
    round: u64,
    /// The records of that round, and the size at which it takes no further one.
    records: Vec<u8>,
    bytes_max: usize,
    /// The database that the walk has reached, and its last key there.
    db: u8,
    walked: Option<(Position, Vec<u8>)>,
    /// The keys that have changed behind the walk.
    changed: BTreeSet<Key>,
    /// The large values that have been sent, by their ids and by their keys.
    keys: BTreeMap<u64, Key>,
    ids: BTreeMap<Key, u64>,
    /// For those whose parts are not all sent: the number of the next one.
    unsent: BTreeMap<u64, u64>,
    changed_parts: BTreeSet<(u64, u64)>,
    /// The databases whose flush is to be told.
    flushed: BTreeSet<u8>,
    /// Whether the libraries and the scripts are to be sent. `None`: the other group has its own.
    due_code: Option<[bool; 2]>,
    /// `Some`: the keys travel in an extract, so all count as walked.
    pub(super) survey: Option<Survey>,
}

impl Export {
    pub(super) fn new(id: TransactionId, slots: Range<u16>, with_code: bool) -> Export {
        Export { id, slots, due_code: with_code.then_some([true; 2]), ..Export::default() }
    }

    /// Notes that a key has changed.
    #[cold]
    pub(in crate::kv) fn note_key(&mut self, db: u8, key: &[u8]) {
        let position = Position::of(key);
        let is_walked = |(last, _): &(Position, _)| position <= last.in_order();
        let is_behind = db < self.db || db == self.db && self.walked.as_ref().is_some_and(is_walked);
        if is_behind
            && self.slots.contains(&position.slot())
            && !self.is_spent()
            && !runtime::mutant!("moving.key_not_sent_again")
        {
            let is_new = self.changed.insert((db, key.to_vec()));
            self.survey.iter_mut().for_each(|survey| survey.count_notes(is_new.into()));
        }
    }

    /// Notes that a part has changed.
    #[cold]
    pub(in crate::kv) fn note_part(&mut self, id: u64, number: u64) {
        let is_sent = self.keys.contains_key(&id) && self.unsent.get(&id).is_none_or(|next| number < *next);
        if is_sent && !self.is_spent() && !runtime::mutant!("moving.part_not_sent_again") {
            let is_new = self.changed_parts.insert((id, number));
            self.survey.iter_mut().for_each(|survey| survey.count_notes(is_new.into()));
        }
    }

    /// Notes that a large value has left its key. It is sent whole if it comes back, since an extract may have been made in between.
    #[cold]
    pub(in crate::kv) fn note_disowned(&mut self, id: u64) {
        if self.survey.is_some() && !runtime::mutant!("extract.keeps_disowned_value") {
            self.forget(id);
        }
    }

    /// Counts a large value as sent, since the extract will have it. False: it does already, or its key has changed.
    pub(super) fn add_extracted(&mut self, db: u8, key: &[u8], id: u64) -> bool {
        let key = (db, key.to_vec());
        let is_new = !self.changed.contains(&key) && self.keys.insert(id, key.clone()).is_none();
        self.ids.extend(is_new.then_some((key, id)));
        is_new
    }

    fn is_spent(&self) -> bool {
        self.survey.as_ref().is_some_and(Survey::is_spent)
    }

    /// Whether a round of the step `id` is the last one or the next.
    fn is_due(&self, id: TransactionId, round: u64) -> bool {
        self.id == id && matches!(round.checked_sub(self.round), Some(0 | 1)) && !self.is_spent()
    }

    /// Notes that the libraries or the scripts have changed.
    pub(in crate::kv) fn note_code(&mut self) {
        self.due_code = self.due_code.map(|_| [true; 2]);
    }

    /// Notes that a database is empty. Behind the walk its new keys count as changed.
    pub(super) fn note_flush(&mut self, db: u8) {
        runtime::mutant!("moving.flush_not_told" => return);
        self.flushed.insert(db);
        self.changed.retain(|(of, _)| *of != db);
        self.walked.take_if(|_| self.db == db);
        let gone = Vec::from_iter(self.keys.iter().filter(|(_, (of, _))| *of == db).map(|(id, _)| *id));
        gone.into_iter().for_each(|id| self.forget(id));
    }

    fn left(&self) -> Left {
        match () {
            () if self.db < DATABASES
                || !self.unsent.is_empty()
                || self.due_code.is_some_and(|due| due.contains(&true)) =>
            {
                Left::Unsent
            }
            () if self.changed.is_empty() && self.changed_parts.is_empty() && self.flushed.is_empty() => {
                Left::Nothing
            }
            // The changes since an extract keep the pace of the move, as long as that leaves fewer of them.
            () if self.survey.as_ref().is_some_and(|survey| survey.is_shrinking) => Left::Unsent,
            () => Left::Changed,
        }
    }

    /// Adds a record. `None`: the round is full. A long record gets a round of its own, as the largest fills an entry.
    fn add(&mut self, record: Record<'_>) -> Option<()> {
        let before = self.records.len();
        record.put(&mut self.records);
        runtime::pulse::work(1 + (self.records.len() - before) as u64 / 64);
        let fits = before == 0 || self.records.len() <= self.bytes_max;
        self.records.truncate(if fits { usize::MAX } else { before });
        fits.then_some(())
    }

    fn add_key(&mut self, db: u8, key: &[u8], value: Option<Value<'_>>) -> Option<()> {
        let id = value.map_or(0, |value| value.extent().id);
        let sent =
            if self.ids.is_empty() { 0 } else { self.ids.get(&(db, key.to_vec())).copied().unwrap_or(0) };
        self.add(value.map_or(Record::Remove { db, key }, |value| Record::Put {
            db,
            key,
            value,
            is_new: sent != id,
        }))?;
        if sent != id {
            // A value that was renamed is sent again under its new key.
            [sent, id].into_iter().for_each(|id| self.forget(id));
            if id != 0 {
                self.keys.insert(id, (db, key.to_vec()));
                self.ids.insert((db, key.to_vec()), id);
                self.unsent.insert(id, 0);
            }
        }
        Some(())
    }

    fn forget(&mut self, id: u64) {
        if let Some(key) = self.keys.remove(&id) {
            self.ids.remove(&key);
            self.unsent.remove(&id);
            while let Some(&part) = self.changed_parts.range((id, 0)..=(id, u64::MAX)).next() {
                self.changed_parts.remove(&part);
            }
        }
    }
}

impl Kv {
    /// Answers a round of an export.
    pub(super) fn export_round(&self, id: TransactionId, round: u64, bytes: usize, out: &mut Vec<u8>) {
        let mut export = self.group.export.borrow_mut();
        let Some(export) = export.as_deref_mut().filter(|export| export.is_due(id, round)) else {
            return out.extend_from_slice(NEVER);
        };
        if self.holds().is_some() {
            if export.round < round {
                (export.round, export.bytes_max) = (round, bytes);
                export.records.clear();
                let backlog = export.changed.len() + export.changed_parts.len();
                export.survey.iter_mut().for_each(|survey| survey.begin_round(backlog));
            }
            let _full: Option<()> = self.gather(export);
        }
        out.extend_from_slice(YES);
        out.push(export.left() as u8);
        out.extend_from_slice(&export.records);
    }

    /// Answers a round of a survey.
    pub(super) fn survey_round(&self, id: TransactionId, round: u64, out: &mut Vec<u8>) {
        let mut export = self.group.export.borrow_mut();
        let Some(export) = export.as_deref_mut().filter(|export| export.is_due(id, round)) else {
            return out.extend_from_slice(NEVER);
        };
        if export.round == 0 {
            let Some(survey) = self.begin_survey(&export.slots) else { return out.extend_from_slice(NEVER) };
            (export.survey, export.db) = (Some(survey), DATABASES);
            export.flushed.clear(); // the extract has the keys that have followed those flushes
        }
        export.round = round;
        let _full: Option<()> = self.holds().and_then(|()| self.survey_some(export));
        let left =
            if export.survey.as_ref().is_none_or(Survey::is_walking) { Left::Unsent } else { Left::Changed };
        out.extend_from_slice(YES);
        out.push(left as u8);
    }

    /// Whether the reads so far have met no missing block.
    pub(super) fn holds(&self) -> Option<()> {
        (!self.store.drops_result()).then_some(())
    }

    /// Adds records until the round is full or a block is missing. What has changed comes last, as it may change again.
    fn gather(&self, export: &mut Export) -> Option<()> {
        while let Some(&db) = export.flushed.first() {
            export.add(Record::Flushed { db })?;
            export.flushed.pop_first();
        }
        self.gather_code(export)?;
        self.gather_unsent_parts(export)?;
        self.gather_unsent_keys(export)?;
        while let Some((db, key)) = export.changed.first().cloned() {
            let value = self.stored(self.databases.position(db, &key), &key);
            self.holds().and_then(|()| export.add_key(db, &key, value))?;
            if value.is_some() {
                self.add_usage(export, self.databases.position(db, &key));
            }
            export.changed.pop_first();
        }
        self.gather_unsent_parts(export)?;
        while let Some(&(id, number)) = export.changed_parts.first() {
            let ((db, key), part) = (export.keys[&id].clone(), self.part(id, number).unwrap_or_default());
            self.holds().and_then(|()| export.add(Record::Part { db, key: &key, number, part }))?;
            export.changed_parts.pop_first();
        }
        Some(())
    }

    fn gather_code(&self, export: &mut Export) -> Option<()> {
        if export.due_code == Some([true; 2]) && !runtime::mutant!("moving.functions_left_behind") {
            export.add(Record::Libraries(&self.databases.libraries))?;
            export.due_code = Some([false, true]);
        }
        if export.due_code.is_some_and(|[_, scripts]| scripts) {
            export.add(Record::Scripts(&self.databases.scripts.encode()))?;
            export.due_code = Some([false; 2]);
        }
        Some(())
    }

    /// Adds how the key of the last record is used, unless that record alone is longer than a round.
    fn add_usage(&self, export: &mut Export, position: Position) {
        let usage = self.usage_at(position);
        if usage != Usage::Unknown
            && self.tuning.level >= FINER_STEPS.needs
            && export.records.len() <= export.bytes_max
        {
            Record::Usage(usage).put(&mut export.records);
        }
    }

    fn gather_unsent_parts(&self, export: &mut Export) -> Option<()> {
        while let Some((&id, &from)) = export.unsent.first_key_value() {
            let (db, key) = export.keys[&id].clone();
            for (number, part) in self.parts(id, from) {
                self.holds()?;
                export.unsent.insert(id, number);
                export.add(Record::Part { db, key: &key, number, part })?;
                export.unsent.insert(id, number.saturating_add(1));
            }
            self.holds()?;
            export.unsent.remove(&id);
        }
        Some(())
    }

    /// Walks on through the slots of each database. Keys that have expired go along, so that their new group tells of that.
    fn gather_unsent_keys(&self, export: &mut Export) -> Option<()> {
        while export.db < DATABASES {
            let space = self.databases.space(export.db);
            let [start, end] =
                [export.slots.start, export.slots.end].map(|slot| Position::slot_start(slot).within(space));
            let found = self.values_from(export.walked.as_ref().map_or(start, |(last, _)| *last));
            for (position, key, value) in found.take_while(|(position, ..)| *position < end) {
                self.holds()?;
                if export.walked.as_ref().is_none_or(|(at, last)| (*at, &last[..]) < (position, key)) {
                    export.add_key(export.db, key, Some(value))?;
                    self.add_usage(export, position);
                    let (at, last) = export.walked.get_or_insert((position, Vec::new()));
                    *at = position;
                    key.clone_into(last);
                }
            }
            self.holds()?;
            (export.db, export.walked) = (export.db + 1, None);
        }
        Some(())
    }
}

//! The transactions that a group's state remembers, and the entries that change them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use redis::cross_group::answers::{COMMITTED, FORGOTTEN, NEVER, YES};
use redis::cross_group::{Change, Claim, Step, StepAction, TransactionId, put_parts};
use redis::notice::{Event, Notice, Place};
use redis::pack::{self, Pack, put_numbers};
use redis::{Command, Keyspace, Parts};

use super::machine::Kv;
use super::moving::steps::Move;
use node::base::level::Level;

/// The ledger stands in the head of each checkpoint. Beyond these bytes a body goes into the store, and beyond twice as many a
/// Prepare is refused. Logs depend on this number, and on what a record counts for.
const BYTES_MAX: usize = 1 << 20;
const RECORD_BYTES: usize = 48;

/// The value of pieces that holds a body, and the part that takes the body's end.
const BODY: u32 = 0;
const LAST_PART: u64 = u32::MAX as u64;
/// The bytes of an exclusive claim on a whole group.
const WHOLE_CLAIM: &[u8] = &[0, 1, 0];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum State {
    /// Only pieces have come.
    #[default]
    Filling,
    Prepared,
    Committed,
}

/// One transaction in one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) state: State,
    pub(super) time_ms: u64,
    /// All of its groups, encoded.
    pub(crate) groups: Vec<u8>,
    /// The end of its body: its claim, the group's distance from the wall clock, and its changes.
    body: Vec<u8>,
    /// The id of the parts of each value that came in pieces.
    pieces: BTreeMap<u32, u64>,
}

impl Record {
    fn bytes(&self) -> usize {
        RECORD_BYTES + self.groups.len() + self.body.len()
    }
}

/// The records of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    pub(crate) records: BTreeMap<TransactionId, Record>,
    bytes: usize,
    /// Only transactions older than this may have been forgotten before their coordinator knew of their commit.
    doubtful_before_ms: u64,
    /// The running Commit has pieces, so a FLUSHALL in it must leave the parts of the store.
    pub(super) keeps_parts: bool,
}

impl Ledger {
    fn insert(&mut self, id: TransactionId, record: Record) {
        self.bytes += record.bytes();
        self.bytes -= self.records.insert(id, record).map_or(0, |old| old.bytes());
    }

    /// Takes out a record, if it is in one of these states.
    fn take(&mut self, id: TransactionId, states: &[State]) -> Option<Record> {
        self.records.get(&id).filter(|record| states.contains(&record.state))?;
        self.records.remove(&id).inspect(|record| self.bytes -= record.bytes())
    }

    fn forget(&mut self, ids: &[u8], is_recovery: bool) {
        let mut ids = Pack(ids);
        while let Some(id) = TransactionId::take(&mut ids) {
            if self.take(id, &[State::Committed]).is_some() && is_recovery {
                self.doubtful_before_ms = self.doubtful_before_ms.max(id.age_ms.saturating_add(1));
            }
        }
    }

    /// The answer to an Inquire.
    pub(super) fn state_of(&self, id: TransactionId) -> &'static [u8] {
        match self.records.get(&id).map(|record| record.state) {
            Some(State::Prepared) => YES,
            Some(State::Committed) if !runtime::mutant!("ledger.commit_forgotten_early") => COMMITTED,
            None if id.age_ms < self.doubtful_before_ms => FORGOTTEN,
            _ => NEVER,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes);
        pack::put_number(&mut out, self.doubtful_before_ms);
        for (id, Record { state, time_ms, groups, body, pieces }) in &self.records {
            id.put(&mut out);
            put_numbers(&mut out, [*state as u64, *time_ms, pieces.len() as u64]);
            pieces.iter().for_each(|(value, id)| put_numbers(&mut out, [(*value).into(), *id]));
            [groups, body].into_iter().for_each(|bytes| pack::put(&mut out, bytes));
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Ledger> {
        let rest = &mut Pack(bytes);
        let mut ledger = Ledger { doubtful_before_ms: rest.number()?, ..Ledger::default() };
        while !rest.0.is_empty() {
            let id = TransactionId::take(rest)?;
            let state = *[State::Filling, State::Prepared, State::Committed].get(rest.number::<usize>()?)?;
            let (time_ms, count) = (rest.number()?, rest.number::<usize>()?);
            let pieces = (0..count).map(|_| Some((rest.number()?, rest.number()?))).collect::<Option<_>>()?;
            ledger.insert(
                id,
                Record { state, time_ms, pieces, groups: rest.next()?.into(), body: rest.next()?.into() },
            );
        }
        Some(ledger)
    }
}

/// The ledger in the head of a checkpoint.
pub(crate) fn saved_ledger(head: &[u8]) -> Option<Ledger> {
    Some(super::databases::restore_head(head).ok()?.1.ledger)
}

/// The distance from the wall clock in a body, and its changes.
fn changes_of(body: &[u8]) -> (u64, impl Iterator<Item = Change<'_>>) {
    let mut rest = Pack(body);
    let ahead_ms = Claim::take(&mut rest).and_then(|_| rest.number()).unwrap_or(0);
    (ahead_ms, std::iter::from_fn(move || Change::take(&mut rest)))
}

/// The change in the body of a slot move's transaction. The claim of that is the whole group.
fn handing_in(body: &[u8]) -> Option<&[u8]> {
    let mut rest = Pack(body.strip_prefix(WHOLE_CLAIM)?);
    rest.number::<u64>()?;
    if let Change::Slots(change) = Change::take(&mut rest)? { Some(change) } else { None }
}

impl Kv {
    /// Applies a step. False: this version does not know a command in it.
    pub(crate) fn run_step(&mut self, Step { time_ms, id, action }: &Step<'_>, out: &mut Vec<u8>) -> bool {
        let (id, mut answer, mut is_known) = (*id, YES, true);
        match *action {
            StepAction::Piece { value, parts, .. } => {
                let mut record = self.databases.ledger.take(id, &[State::Filling]).unwrap_or_default();
                let parts_id = *record.pieces.entry(value).or_insert_with(|| self.draw_id());
                put_parts(self, parts_id, parts);
                self.databases.ledger.insert(id, record);
            }
            StepAction::Prepare { .. } if self.databases.ledger.bytes > 2 * BYTES_MAX => answer = NEVER,
            StepAction::Prepare { body, .. }
                if handing_in(body).is_some_and(|change| !self.prepare_handing(id, change)) =>
            {
                answer = NEVER
            }
            StepAction::Prepare { groups, body, .. } => self.prepare_transaction(id, *time_ms, groups, body),
            StepAction::Commit { forgotten } => {
                self.databases.ledger.forget(forgotten, false);
                is_known = self.commit_transaction(id);
            }
            StepAction::Abort => self.abort_transaction(id),
            StepAction::Forget { is_recovery, forgotten } => {
                self.databases.ledger.forget(forgotten, is_recovery)
            }
            StepAction::Bounded { ref spared, command } => {
                self.group.spared = Some(spared.clone());
                is_known = Command::decode(command).is_ok_and(|command| self.run(&command, &mut Vec::new()));
                self.group.spared = None;
            }
            StepAction::Move { bytes, .. } => {
                let Some(step) = Move::decode(bytes) else { return false };
                answer = self.run_move(id, &step);
            }
            StepAction::Lock { .. } | StepAction::Release { .. } | StepAction::Inquire => return false,
        }
        self.settle_queues();
        out.extend_from_slice(answer);
        is_known
    }

    fn prepare_transaction(&mut self, id: TransactionId, time_ms: u64, groups: &[u8], mut body: &[u8]) {
        self.advance(time_ms);
        let Record { mut pieces, .. } = self.databases.ledger.take(id, &[State::Filling]).unwrap_or_default();
        if self.databases.ledger.bytes + body.len() > BYTES_MAX {
            let parts_id = *pieces.entry(BODY).or_insert_with(|| self.draw_id());
            self.put_part(parts_id, LAST_PART, Some(std::mem::take(&mut body)));
        }
        let record =
            Record { state: State::Prepared, time_ms, groups: groups.to_vec(), body: body.to_vec(), pieces };
        self.databases.ledger.insert(id, record);
    }

    /// The whole body of a record.
    fn body_of<'r>(&self, record: &'r Record) -> Cow<'r, [u8]> {
        let Some(id) = record.pieces.get(&BODY) else { return Cow::Borrowed(&record.body) };
        let mut body = Vec::new();
        self.store.waiting(|| self.parts(*id, 0).for_each(|(_, part)| body.extend_from_slice(part)));
        body.extend_from_slice(&record.body);
        Cow::Owned(body)
    }

    /// What a prepared transaction has locked. Of a body in the store it reads only the first parts.
    pub(super) fn claim_of(&self, record: &Record) -> Claim {
        let mut start = Vec::new();
        let known = self.store.waiting(|| {
            let stored = record.pieces.get(&BODY).into_iter().flat_map(|id| self.parts(*id, 0));
            stored.map(|(_, part)| part).chain([&record.body[..]]).find_map(|part| {
                start.extend_from_slice(part);
                Claim::take(&mut Pack(&start))
            })
        });
        known.unwrap_or(Claim { is_whole: true, ..Claim::default() })
    }

    fn commit_transaction(&mut self, id: TransactionId) -> bool {
        let Some(record) = self.databases.ledger.take(id, &[State::Prepared]) else { return true };
        let (body, mut is_known) = (self.body_of(&record), true);
        self.databases.ledger.keeps_parts = record.pieces.keys().any(|value| *value != BODY);
        self.prefetch_named(|name| {
            changes_of(&body).1.filter_map(Change::key).for_each(|(db, key)| name(db, key))
        });
        let (ahead_ms, changes) = changes_of(&body);
        for change in changes {
            match change {
                Change::Event { db, key, name, number, is_last } => {
                    let name = String::from_utf8_lossy(name).into_owned().into();
                    let place = Some(Place { id, number, is_last });
                    self.notices.push(Notice::Event(Event {
                        name,
                        db,
                        key: key.to_vec(),
                        place,
                        term: self.entry.term,
                    }));
                }
                Change::Command(bytes) => {
                    let told = self.notices.len();
                    is_known &=
                        Command::decode(bytes).is_ok_and(|command| self.run(&command, &mut Vec::new()));
                    // All groups flush at one moment, and the first tells the clients' caches.
                    let is_first = self.slots().start == 0;
                    self.notices
                        .extract_if(told.., |one| matches!(one, Notice::AllChanged) && !is_first)
                        .for_each(drop);
                }
                Change::Join(place) => self.with_queues(|queues, keys| queues.join(keys, place)),
                Change::Slots(change) => self.commit_handing(change),
                Change::Remove { db, key } => {
                    if !self.remove(db, key) {
                        self.changed(db, key); // the transaction has created it too, which breaks a watch
                    }
                }
                Change::Put { .. } | Change::Patch { .. } => {
                    let told = self.notices.len();
                    change.make(self, ahead_ms, &record.pieces);
                    // The changes have that event in its place.
                    let is_new =
                        |one: &mut Notice| matches!(one, Notice::Event(event) if event.name == "new");
                    self.notices.extract_if(told.., is_new).for_each(drop);
                }
            }
        }
        self.databases.ledger.keeps_parts = false;
        record.pieces.get(&BODY).into_iter().for_each(|id| self.discard(*id));
        self.databases
            .ledger
            .insert(id, Record { state: State::Committed, groups: record.groups, ..Record::default() });
        is_known
    }

    pub(super) fn abort_transaction(&mut self, id: TransactionId) {
        let record = self.databases.ledger.take(id, &[State::Filling, State::Prepared]);
        record.unwrap_or_default().pieces.into_values().for_each(|id| self.discard(id));
    }

    /// Reads what applying a step will read.
    pub(super) fn look_at_step(&self, step: &Step<'_>, level: Level) {
        match (&step.action, self.databases.ledger.records.get(&step.id)) {
            (StepAction::Bounded { command, spared }, _) => Command::decode(command)
                .iter()
                .for_each(|command| self.look_at_sparing(command, level, Some(spared))),
            (StepAction::Move { bytes, .. }, _) => {
                if let Some(Move::Fill { records, .. }) = Move::decode(bytes) {
                    self.look_at_records(records);
                }
            }
            (StepAction::Commit { .. }, Some(record))
                if !(record.pieces.contains_key(&BODY) && runtime::mutant!("commit.long_body_is_unread")) =>
            {
                self.look_at_changes(&self.body_of(record), level)
            }
            _ => {}
        }
    }

    /// Reads what the changes of a transaction's body will read. A new value needs no more than a plain SET does.
    pub(super) fn look_at_changes(&self, body: &[u8], level: Level) {
        for change in changes_of(body).1 {
            match change {
                Change::Put { db, key, .. } if !runtime::mutant!("commit.reads_what_it_replaces") => {
                    self.look_at_replaced(db, key, level);
                }
                _ => _ = change.key().map(|(db, key)| self.look_at_key(db, key)),
            }
        }
    }
}

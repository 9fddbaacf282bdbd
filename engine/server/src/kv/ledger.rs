//! The keys as the [resource](Resource) of transactions: their votes, their changes, and what those read.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use net::pack::Pack;
use net::steps::answers::YES;
use net::steps::{Step, StepAction, TransactionId};
use node::base::level::Level;
use node::moves::Move;
use node::transactions::ledger::{self, Applied, Changes};
use node::transactions::{Ledger, Resource};
use redis::cross_group::Change;
use redis::notice::{Event, Notice, Place};
use redis::{Command, Keyspace, Parts};

use super::machine::Kv;

/// The bytes of an exclusive claim on a whole group.
const WHOLE_CLAIM: &[u8] = &[0, 1, 0];

/// The ledger in the head of a checkpoint.
pub(crate) fn saved_ledger(head: &[u8]) -> Option<Ledger> {
    Some(super::databases::restore_head(head).ok()?.1.ledger)
}

fn each_change(changes: Changes<'_>) -> impl Iterator<Item = Change<'_>> {
    let mut rest = Pack(changes.bytes);
    std::iter::from_fn(move || Change::take(&mut rest))
}

/// The change in the body of a slot move's transaction. The claim of that is the whole group.
fn handing_in(body: &[u8]) -> Option<&[u8]> {
    let mut rest = Pack(body.strip_prefix(WHOLE_CLAIM)?);
    rest.number::<u64>()?;
    if let Change::Slots(change) = Change::take(&mut rest)? { Some(change) } else { None }
}

impl Resource for Kv {
    fn ledger(&self) -> &Ledger {
        &self.databases.ledger
    }

    fn ledger_mut(&mut self) -> &mut Ledger {
        &mut self.databases.ledger
    }

    fn begin_pieces(&mut self) -> u64 {
        self.draw_id()
    }

    fn store_piece(&mut self, id: u64, number: u64, part: Option<&[u8]>) {
        self.put_part(id, number, part);
    }

    fn read_pieces(&self, id: u64, visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) {
        let _end = self.store.waiting(|| self.parts(id, 0).try_for_each(|(_, part)| visit(part)));
    }

    fn discard_pieces(&mut self, id: u64) {
        self.discard(id);
    }

    fn vote(&mut self, id: TransactionId, time_ms: u64, body: &[u8]) -> bool {
        let is_yes = handing_in(body).is_none_or(|change| self.prepare_handing(id, change));
        if is_yes {
            self.advance(time_ms);
        }
        is_yes
    }

    fn make_changes(&mut self, id: TransactionId, changes: Changes<'_>, pieces: &BTreeMap<u32, u64>) -> bool {
        let mut is_known = true;
        self.group.keeps_parts = !pieces.is_empty();
        self.prefetch_named(|name| {
            each_change(changes).filter_map(Change::key).for_each(|(db, key)| name(db, key))
        });
        for change in each_change(changes) {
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
                Change::Put { .. } | Change::Patch { .. } | Change::Divide { .. } => {
                    let told = self.notices.len();
                    change.make(self, changes.ahead_ms, pieces);
                    // The changes have that event in its place.
                    let is_new =
                        |one: &mut Notice| matches!(one, Notice::Event(event) if event.name == "new");
                    self.notices.extract_if(told.., is_new).for_each(drop);
                }
            }
        }
        self.group.keeps_parts = false;
        is_known
    }
}

impl Kv {
    /// Applies a step. False: this version does not know a command in it.
    pub(crate) fn run_step(&mut self, step: &Step<'_>, out: &mut Vec<u8>) -> bool {
        let (answer, is_known) = match (ledger::apply(self, step), &step.action) {
            (Some(Applied::Answered(answer)), _) => (answer, true),
            (Some(Applied::UnknownChange), _) => (YES, false),
            (None, StepAction::Bounded { spared, command }) => {
                self.group.spared = Some(spared.clone());
                let is_known =
                    Command::decode(command).is_ok_and(|command| self.run(&command, &mut Vec::new()));
                self.group.spared = None;
                (YES, is_known)
            }
            (None, StepAction::Move { bytes, .. }) => {
                let Some(answer) = self.run_move(step.id, bytes) else { return false };
                (answer, true)
            }
            (None, _) => return false,
        };
        self.settle_queues();
        out.extend_from_slice(answer);
        is_known
    }

    /// Reads what applying a step will read.
    pub(super) fn look_at_step(&self, step: &Step<'_>, level: Level) {
        match (&step.action, self.databases.ledger.records().get(&step.id)) {
            (StepAction::Bounded { command, spared }, _) => Command::decode(command)
                .iter()
                .for_each(|command| self.look_at_sparing(command, level, Some(spared))),
            (StepAction::Move { bytes, .. }, _) => {
                if let Some(Move::Fill { records, .. }) = Move::decode(bytes) {
                    self.look_at_records(records);
                }
            }
            (StepAction::Commit { .. }, Some(record))
                if !(record.has_long_body() && runtime::mutant!("commit.long_body_is_unread")) =>
            {
                self.look_at_changes(&record.body(self), level)
            }
            _ => {}
        }
    }

    /// Reads what the changes of a transaction's body will read. A new value needs no more than a plain SET does.
    pub(super) fn look_at_changes(&self, body: &[u8], level: Level) {
        for change in each_change(Changes::of(body)) {
            match change {
                Change::Put { db, key, .. } if !runtime::mutant!("commit.reads_what_it_replaces") => {
                    self.look_at_replaced(db, key, level);
                }
                _ => _ = change.key().map(|(db, key)| self.look_at_key(db, key)),
            }
        }
    }
}

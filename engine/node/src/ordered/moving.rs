//! A range of a growing map in a [move](crate::moves): the steps at both groups, and the cutover.

use machine::call::changes::{RANGE_CHANGED, Written};
use machine::call::reading::split;
use machine::format::Format;
use machine::run::Effect;
use machine::run::growing::reply_keys;
use machine::{Cutover, Inflow, Machine, NotYet, Span, Writes};
use net::steps::TransactionId;
use net::steps::answers::{NEVER, YES};
use raft::EntryId;

use super::export::Export;
use super::{Ordered, VALUE, is_value};
use crate::moves::CUTOVER;
use crate::moves::steps::{Holdings, Move};
use crate::transactions::Guarded;
use crate::transactions::ledger::Changes;

/// The number in a stored reply that says which command with its id it answers.
fn sequence_of(stored: &[u8]) -> Option<u64> {
    split(stored).1.first_chunk().copied().map(u64::from_le_bytes)
}

impl<M: Machine> Ordered<M> {
    /// Notes the changes of an entry for the export and the front.
    pub(super) fn note_for_range(&mut self, effect: &Effect<'_>) {
        let range = self.own_range_mut();
        range.export.get_mut().iter_mut().for_each(|export| export.note(effect));
        let is_chore = |(key, value): (&Vec<u8>, &Option<_>)| {
            value.is_some() && M::CHORES.is_some_and(|prefix| key.starts_with(prefix))
        };
        range.has_chores |= effect.writes.keys.iter().any(is_chore);
    }

    fn version(&self) -> u16 {
        self.runner.growth().map_or(0, |growth| growth.version)
    }

    /// Whether a prepared transaction may change its range. No step may touch the keys of a move then.
    fn awaits_cutover(&self) -> bool {
        let mut prepared = self.range.iter().flat_map(|range| range.ledger.prepared());
        prepared.any(|(_, record)| {
            !record.has_long_body() && Changes::of(&record.body(self)).bytes.first() == Some(&CUTOVER)
        })
    }

    /// Applies a step of a move, and answers whether it holds. `None`: this version does not know it.
    pub(super) fn apply_move(
        &mut self,
        entry: EntryId,
        id: TransactionId,
        step: &[u8],
    ) -> Option<&'static [u8]> {
        let (step, attempt) = (Move::decode(step)?, (id.age_ms, id.nonce));
        let is_done = match step {
            Move::GiveKeys { version, .. } | Move::TakeKeys { version, .. }
                if version.0 != self.version() =>
            {
                false
            }
            _ if self.awaits_cutover() => false,
            Move::GiveKeys { keys, .. } => {
                self.begin_range(entry, Span::ALL);
                *self.own_range_mut().export.get_mut() =
                    (!keys.is_empty()).then(|| Export::new::<M>(id, &keys));
                true
            }
            Move::TakeKeys { keys, .. } => {
                self.begin_range(entry, Span::NONE);
                let writes = self.runner.replace_inflow((!keys.is_empty()).then_some(Inflow {
                    attempt,
                    keys,
                    round: 0,
                }));
                self.make_writes(writes);
                true
            }
            Move::Fill { round, records, .. } => {
                let inflow = self.runner.growth_mut().and_then(|growth| growth.inflow.as_mut());
                let inflow = inflow.filter(|inflow| inflow.attempt == attempt && inflow.round + 1 == round);
                inflow.map(|inflow| inflow.round = round).map(|()| self.fill(records)).is_some()
            }
            _ => return None,
        };
        Some(if is_done { YES } else { NEVER })
    }

    /// Makes the group a range with these keys, unless it is one.
    fn begin_range(&mut self, entry: EntryId, keys: Span) {
        self.runner.begin_growth(keys, entry.index.0, self.versions());
        self.range.get_or_insert_default().entry = entry;
    }

    /// Reads what a step of a move will read.
    pub(super) fn look_at_move(&self, step: &[u8]) {
        if let Some(Move::Fill { records, .. }) = Move::decode(step) {
            let replies = reply_keys();
            Written::decode_all(records).for_each(|record| _ = self.has_later_reply(&replies, record));
        }
    }

    /// Whether a record is the reply to a command whose id has been used again in this group.
    fn has_later_reply(&self, replies: &Span, record: Written<'_>) -> Result<bool, NotYet> {
        match record {
            Written::Key(key, stored) if replies.contains(key) => {
                Ok(self.store.0.get(key)?.map(sequence_of) >= stored.map(sequence_of))
            }
            _ => Ok(false),
        }
    }

    /// Stores the records of a round, in their order.
    fn fill(&mut self, records: &[u8]) {
        let replies = reply_keys();
        for record in Written::decode_all(records) {
            match record {
                Written::Cleared(start, end) => {
                    let mut writes = Writes::default();
                    writes.clear(start.to_vec(), end.map(<[u8]>::to_vec));
                    self.make_writes(writes);
                }
                Written::Key(key, stored) if key.is_empty() || stored.is_some_and(|own| !is_value(own)) => {}
                _ if self.has_later_reply(&replies, record) != Ok(false) => {}
                Written::Key(key, stored) => {
                    let (front, value) = stored.map(|stored| stored.split_at(stored[0].into())).unzip();
                    self.store.write(key, front.unwrap_or_default(), value);
                    let companion = stored.and_then(|stored| M::companion(key, split(stored).1));
                    companion
                        .into_iter()
                        .for_each(|(key, value)| self.store.write(&key, &[VALUE], Some(&value)));
                }
            }
        }
    }

    /// Whether it gives the keys of a cutover, or has all of them.
    pub(super) fn can_cut_over(&self, cutover: &[u8]) -> bool {
        let (Ok(Cutover { inflow: wanted, .. }), Some(growth)) =
            (Format::Named.decode(cutover), self.runner.growth())
        else {
            return false;
        };
        let has_come = |own: &Inflow| (own.attempt, own.round) == (wanted.attempt, wanted.round);
        wanted.keys.is_empty()
            || growth.keys.contains(&wanted.keys.start)
            || growth.inflow.as_ref().is_some_and(has_come)
    }

    pub(super) fn cut_over(&mut self, cutover: &[u8]) -> Option<()> {
        runtime::mark!("growing.cut_over");
        let writes = self.runner.cut_over(&Format::Named.decode(cutover).ok()?, self.range().1.next().0);
        self.make_writes(writes);
        *self.own_range_mut().export.get_mut() = None;
        self.samples.forget();
        if self.versions.is_some() {
            self.news.entries.push((*self.runner.revisions().end(), RANGE_CHANGED.to_vec()));
        }
        Some(())
    }

    /// Answers a step of a move that only reads.
    pub(super) fn answer_move(&self, id: TransactionId, step: &[u8], out: &mut Vec<u8>) {
        match Move::decode(step) {
            Some(Move::Look) => self.holdings().put(out),
            Some(Move::Export { round, bytes }) => self.export_round(id, round, bytes, out),
            Some(Move::Survey { round }) => self.survey_round(id, round, out),
            Some(Move::Boundary { measure, share }) => {
                out.extend([YES, &self.boundary(measure, share).unwrap_or_default()].concat())
            }
            _ => out.extend_from_slice(NEVER),
        }
    }

    fn holdings(&self) -> Holdings {
        let (range, mut own) = (self.range.as_deref(), Vec::new());
        let forgotten = range.and_then(|range| Some(range.export.borrow().as_ref()?.history.forgotten));
        let standing = self.runner.standing(forgotten.unwrap_or(u64::MAX));
        Format::Named.encode(&standing, &mut own).expect("numbers and bytes can be written");
        Holdings {
            version: net::ranges::RangeVersion(self.version()),
            slots: 0..0,
            time_ms: 0,
            ahead_ms: 0,
            drawn: 0,
            bytes: 0,
            has_records: range.is_some_and(|range| !range.ledger.records().is_empty()),
            has_hidden_keys: false,
            own,
        }
    }
}

//! The keys that have come to a group ahead of their slots. They stand in its store like its own, and are hidden.

use std::num::NonZeroU64;
use std::ops::Range;

use net::ranges::joined;
use net::steps::TransactionId;
use redis::notice::Notice;
use redis::pack::{self, Pack, put_numbers};
use redis::types::Extent;
use redis::{Expires, Keyspace, StoredScripts, Value};

use super::steps::{Record, Sums};
use crate::kv::counts::Counts;
use crate::kv::databases::Databases;
use crate::kv::expiry::ColdBlocks;
use crate::kv::hash::Position;
use crate::kv::machine::Kv;
use crate::kv::pruning::FirstField;
use node::moves::steps::SAME_TIME_MS;

/// The keys of one attempt to move some slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::kv) struct Inflow {
    pub(super) id: TransactionId,
    /// The last round that has come.
    round: u64,
    /// The last transaction that was prepared to make them the group's.
    pub(super) prepared_by: TransactionId,
    /// Lower bounds of the deadlines of the keys, and of their fields. The group's own bounds pass over hidden keys.
    pub(in crate::kv) first_due: Position,
    first_field_ms: u64,
    /// Their slots and their counts.
    pub(in crate::kv) counts: Counts,
    pub(in crate::kv) is_estimate: bool,
    /// `None`: any flush ends the attempt.
    flushes: Option<Flushes>,
}

/// How the databases of an attempt stand to flushes, with a bit for each. The two groups apply a flush at different times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Flushes {
    /// It has taken records.
    filled: u16,
    /// Those were flushed here, and it takes none until the giving group has flushed too.
    awaited: u16,
}

impl Inflow {
    /// The keys of an extract, which come from a group with these databases.
    pub(super) fn extracted(id: TransactionId, counts: Counts, source: &Databases) -> Inflow {
        Inflow {
            id,
            round: 0,
            prepared_by: TransactionId::default(),
            first_due: source.first_due,
            first_field_ms: source.first_field.ms,
            counts,
            is_estimate: false,
            flushes: Some(Flushes { filled: u16::MAX, awaited: 0 }),
        }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        [self.id, self.prepared_by].into_iter().for_each(|id| id.put(out));
        put_numbers(out, [self.round, self.first_due.cursor(), self.first_field_ms]);
        pack::put(out, &self.counts.save());
        self.flushes
            .iter()
            .for_each(|flushes| put_numbers(out, [flushes.filled.into(), flushes.awaited.into()]));
    }

    pub(super) fn take(pack: &mut Pack<'_>) -> Option<Inflow> {
        Some(Inflow {
            id: TransactionId::take(pack)?,
            prepared_by: TransactionId::take(pack)?,
            round: pack.number()?,
            first_due: Position::from_cursor(pack.number()?),
            first_field_ms: pack.number()?,
            counts: Counts::restore(pack.next()?).ok()?,
            is_estimate: true, // a checkpoint does not say whether its counts are exact
            flushes: if pack.0.is_empty() {
                None
            } else {
                Some(Flushes { filled: pack.number()?, awaited: pack.number()? })
            },
        })
    }

    pub(super) fn sums(&self) -> Sums {
        Sums { is_estimate: self.is_estimate, databases: self.counts.sums() }
    }

    /// Whether no flush has taken keys that the giving group may still have.
    pub(super) fn is_whole(&self) -> bool {
        self.flushes.is_none_or(|flushes| flushes.awaited == 0)
    }
}

impl Kv {
    pub(in crate::kv) fn arrival_mut(&mut self) -> Option<&mut Inflow> {
        self.databases.moves.as_mut()?.arrival.as_deref_mut()
    }

    pub(in crate::kv) fn arrival(&self) -> Option<&Inflow> {
        self.databases.moves.as_ref()?.arrival.as_deref()
    }

    /// Whether a key has come ahead of its slot.
    pub(in crate::kv) fn is_arriving(&self, position: Position) -> bool {
        let arrival = self.arrival();
        arrival.is_some_and(|arrival| arrival.counts.slots().contains(&position.slot()))
    }

    /// Whether a prepared transaction relies on the keys that have come.
    fn is_arrival_sealed(&self) -> bool {
        self.arrival().is_some_and(|arrival| self.databases.ledger.is_prepared(arrival.prepared_by))
            && !runtime::mutant!("moving.not_sealed")
    }

    /// Drops the keys that have come.
    pub(super) fn drop_arrival(&mut self) {
        if let Some(arrival) = self.databases.moves.as_mut().and_then(|moves| moves.arrival.take()) {
            self.leave(&arrival.counts.slots());
        }
    }

    /// Forgets the keys of one database that have come, or else drops all. True: they stand in that database's space.
    pub(super) fn flush_arrival(&mut self, db: u8) -> bool {
        let Some(Inflow { flushes: Some(flushes), counts, .. }) = self.arrival_mut() else {
            self.drop_arrival();
            return false;
        };
        let had = flushes.filled & (1 << db);
        (flushes.filled, flushes.awaited) = (flushes.filled & !had, flushes.awaited | had);
        counts.clear(Some(db));
        had != 0
    }

    /// Awaits the keys of `slots`, or without slots only drops what has come.
    pub(super) fn begin_arrival(
        &mut self,
        id: TransactionId,
        slots: &Range<u16>,
        flushes: Option<Flushes>,
    ) -> bool {
        if self.is_arrival_sealed() || !slots.is_empty() && joined(&self.slots(), slots).is_none() {
            return false;
        }
        self.begin_moves();
        self.drop_arrival();
        if slots.is_empty() {
            return true;
        }
        // The leader has freed its leftovers by now, but another replica may be behind.
        let is_in_the_way =
            |kv: &mut Kv| kv.begin_moves().leftovers.iter().any(|old| super::overlap(&old.slots, slots));
        while is_in_the_way(self) && !runtime::mutant!("moving.old_keys_return") {
            runtime::mark!("moving.wiped");
            self.free_leftovers(ColdBlocks::Read);
            self.store.release_blocks();
        }
        self.begin_moves().arrival = Some(Box::new(Inflow {
            id,
            round: 0,
            prepared_by: TransactionId::default(),
            first_due: Position::END,
            first_field_ms: u64::MAX,
            counts: Counts::new(slots.clone()),
            is_estimate: false,
            flushes,
        }));
        true
    }

    /// Stores the records of a round. `None`: it is out of turn, or not all of them are stored.
    pub(super) fn fill(
        &mut self,
        id: TransactionId,
        round: u64,
        shift_ms: i64,
        records: &[u8],
    ) -> Option<()> {
        let is_sealed = self.is_arrival_sealed();
        self.arrival_mut()
            .filter(|arrival| !is_sealed && (arrival.id, arrival.round + 1) == (id, round))?
            .round = round;
        let (mut rest, told, writes) = (Pack(records), self.notices.len(), self.eviction.writes);
        let (mut is_stored, mut last) = (Some(()), None);
        while is_stored.is_some() && !rest.0.is_empty() {
            is_stored =
                Record::take(&mut rest).and_then(|record| self.store_record(record, shift_ms, &mut last));
        }
        // For clients nothing has changed.
        self.notices.extract_if(told.., |notice| !matches!(notice, Notice::Scripts(_))).for_each(drop);
        self.eviction.writes = writes;
        is_stored
    }

    /// Stores a record. `last` is the key that the record before has stored.
    fn store_record(&mut self, record: Record<'_>, shift_ms: i64, last: &mut Option<Position>) -> Option<()> {
        let position = record.key().map(|(db, key)| self.databases.position(db, key));
        position.is_none_or(|position| self.is_arriving(position)).then_some(())?;
        if let (Some((db, _)), Some(flushes)) = (record.key(), &mut self.arrival_mut()?.flushes) {
            if flushes.awaited & (1 << db) != 0 {
                *last = None;
                return Some(());
            }
            flushes.filled |= 1 << db;
        }
        let before = std::mem::replace(last, position);
        let id_of = |kv: &Kv, key| Some(kv.stored(position?, key)?.extent().id).filter(|id| *id != 0);
        match record {
            Record::Put { db, key, value, is_new } => {
                if let Some(at) = value.field_deadline() {
                    let arrival = self.arrival_mut().filter(|_| shift_ms.unsigned_abs() <= SAME_TIME_MS)?;
                    arrival.first_field_ms = arrival.first_field_ms.min(at.get());
                }
                let shifted = |at: NonZeroU64| {
                    let shift_ms = if runtime::mutant!("moving.time_left_behind") { 0 } else { shift_ms };
                    NonZeroU64::new(at.get().saturating_add_signed(shift_ms)).unwrap_or(NonZeroU64::MIN)
                };
                let (Value { kind, bytes, .. }, expires) =
                    (value, value.expires.map(shifted).map_or(Expires::Never, Expires::At));
                if value.extent().id == 0 {
                    self.put_value(db, key, kind, bytes, expires);
                } else {
                    self.aim_ids(db, key);
                    let id = if is_new { self.draw_id() } else { id_of(self, key)? };
                    self.put_value(db, key, kind, &Extent::renumbered(bytes, id), expires);
                }
            }
            Record::Remove { db, key } => _ = self.remove_key(db, position?, key),
            Record::Part { key, number, part, .. } => {
                self.write_part(id_of(self, key)?, number, Some(part).filter(|part| !part.is_empty()));
            }
            Record::Flushed { db } => {
                // A group without slots hears of no flush itself.
                if self.slots().is_empty() && self.flush_arrival(db) {
                    self.forget_count();
                    self.databases.drop_space(db);
                }

                self.arrival_mut()?
                    .flushes
                    .as_mut()
                    .filter(|flushes| flushes.filled & (1 << db) == 0)?
                    .awaited &= !(1 << db)
            }
            Record::Usage(usage) => {
                _ = before
                    .and_then(|key| self.eviction.usages(|usages| usages.adopt(key, usage, &self.tuning)))
            }
            // The code of a group with slots changes only together with that of all others.
            Record::Libraries(_) | Record::Scripts(_) if !self.slots().is_empty() => return None,
            Record::Libraries(libraries) => self.set_libraries(libraries),
            Record::Scripts(scripts) => self.set_scripts(StoredScripts::decode(scripts)?),
        }
        Some(())
    }

    /// Reads what storing some records will read.
    pub(in crate::kv) fn look_at_records(&self, records: &[u8]) {
        let mut rest = Pack(records);
        for (db, key) in std::iter::from_fn(|| Record::take(&mut rest)).filter_map(Record::key) {
            self.stored(self.databases.position(db, key), key);
        }
    }

    /// Makes the keys that have come the group's own, with the range `slots`.
    pub(super) fn adopt_arrival(&mut self, slots: Range<u16>, drawn: u64) {
        let Some(arrival) = self.begin_moves().arrival.take() else { return };
        if runtime::mutant!("moving.counted_twice") {
            self.counts.set_slots(slots.clone(), Some(&arrival.counts));
        }
        self.counts
            .set_slots(slots, (!runtime::mutant!("moving.counts_left_behind")).then_some(&arrival.counts));
        if arrival.is_estimate {
            self.doubt_counts();
        }
        if let Some((_, watches, shift_ms)) = self
            .group
            .arriving_watches
            .take()
            .filter(|(id, ..)| *id == arrival.id && !runtime::mutant!("moving.watches_left_behind"))
        {
            self.group.watches.get_mut().adopt(&watches, shift_ms);
        }
        self.databases.note_due(arrival.first_due);
        self.databases.first_field = self.databases.first_field.min(FirstField::at(arrival.first_field_ms));
        self.databases.drawn = self.databases.drawn.max(drawn);
    }
}

//! A group's part in a slot move. docs/internals/groups.md draws the protocol.
//!
//! | file | holds |
//! |---|---|
//! | `steps.rs` | Redis's own steps, and the records that carry keys |
//! | `export.rs` | the giving group: which keys and parts its leader has still to send |
//! | `survey.rs`, `sieve.rs` | the same when the keys travel as files: what changes meanwhile, and which items of a checkpoint go along |
//! | `arrival.rs` | the taking group: the keys that have come ahead of their slots |
//! | `leftovers.rs` | the keys that are left outside of the range |
//! | this one | the change of the range |
//!
//! From its first move on, the keys outside of a group's range are *hidden*: no walk finds them, no count has them, and none
//! expires or is evicted.

mod arrival;
mod export;
mod leftovers;
mod sieve;
pub(crate) mod steps;
mod survey;
#[cfg(test)]
mod tests;

use std::ops::Range;

use net::ranges::{RangeVersion, joined, without};
use net::steps::TransactionId;
use net::steps::answers::{NEVER, YES};
use redis::channels::Rank;
use redis::pack::{Pack, put_numbers};
use redis::{Keyspace, SLOT_COUNT, key_slot};

use super::hash::Position;
use super::machine::Kv;
use arrival::{Flushes, Inflow};
pub(super) use export::Export;
use leftovers::Leftover;
use node::moves::Move;
use node::moves::steps::{FINER_STEPS, Holdings};
pub(super) use sieve::SlotSieve;
use steps::{Aside, Handing, Own};

/// The most bytes of watched keys that one step takes along. Further watches break.
const WATCH_BYTES_MAX: usize = 1 << 20;
/// The least that a key counts for in the size of a step. After a start, keys are weighed only in the background.
const UNWEIGHED_KEY_BYTES: u64 = 64;

/// What a group's state has from its first slot move on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Moves {
    version: RangeVersion,
    arrival: Option<Box<Inflow>>,
    /// They differ between replicas.
    leftovers: Vec<Leftover>,
}

impl Moves {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_numbers(&mut out, [self.version.0.into(), self.leftovers.len() as u64]);
        self.leftovers.iter().for_each(|leftover| leftover.put(&mut out));
        self.arrival.iter().for_each(|arrival| arrival.put(&mut out));
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Moves> {
        let rest = &mut Pack(bytes);
        let (version, count) = (RangeVersion(rest.number()?), rest.number::<usize>()?);
        let leftovers = (0..count).map(|_| Leftover::take(rest)).collect::<Option<_>>()?;
        let arrival = if rest.0.is_empty() { None } else { Some(Box::new(Inflow::take(rest)?)) };
        Some(Moves { version, arrival, leftovers })
    }

    /// Notes that the store has been emptied.
    pub(super) fn clear(&mut self) {
        self.leftovers.clear();
    }
}

fn overlap(one: &Range<u16>, other: &Range<u16>) -> bool {
    one.start < other.end && other.start < one.end
}

impl Kv {
    pub(super) fn range_version(&self) -> RangeVersion {
        self.databases.moves.as_ref().map_or(RangeVersion::FIRST, |moves| moves.version)
    }

    /// The slots whose keys are not hidden. A program may have given a group the keys of any slot.
    #[inline]
    pub(super) fn visible_slots(&self) -> Range<u16> {
        if self.databases.moves.is_some() && !runtime::mutant!("moving.keys_show") {
            self.slots()
        } else {
            0..SLOT_COUNT
        }
    }

    #[inline]
    pub(super) fn is_hidden(&self, position: Position) -> bool {
        self.databases.moves.is_some() && !self.slots().contains(&position.slot())
    }

    /// The share of the node's memory for rows that its slots stand for. `None`: it has that of a founded group.
    #[inline]
    pub(super) fn memory_share(&self, founded_groups: u32) -> Option<u64> {
        let arrival = self.databases.moves.as_ref()?.arrival.as_ref();
        let slots = self.slots().len() + arrival.map_or(0, |arrival| arrival.counts.slots().len());
        let of_node = self.group.saved_bytes_max.saturating_mul(founded_groups.into());
        Some((of_node / u64::from(SLOT_COUNT)).saturating_mul(slots as u64))
    }

    /// Ends the step under way, because whole databases have changed.
    pub(super) fn void_move(&mut self) {
        if !runtime::mutant!("moving.outlives_flush") {
            self.end_step();
        }
    }

    /// Ends the part of one database in the step under way, or else all of it. True: hidden keys of that database are to be dropped.
    pub(super) fn void_move_of(&mut self, db: u8) -> bool {
        self.group.export.get_mut().take_if(|_| self.tuning.level < FINER_STEPS.needs);
        self.group.export.get_mut().iter_mut().for_each(|export| export.note_flush(db));
        self.flush_arrival(db)
    }

    fn end_step(&mut self) {
        *self.group.export.get_mut() = None;
        self.drop_arrival();
    }

    /// Applies a step, and answers whether it holds. `None`: this version does not know it.
    pub(super) fn run_move(&mut self, id: TransactionId, step: &[u8]) -> Option<&'static [u8]> {
        let is_done = match Move::decode(step)? {
            Move::Give { version, .. } | Move::Take { version, .. } if version != self.range_version() => {
                false
            }
            Move::Give { slots, with_keyless, .. } => {
                self.begin_moves();
                *self.group.export.get_mut() = Some(Box::new(Export::new(id, slots.clone(), with_keyless)));
                without(&self.slots(), &slots).is_some()
            }
            Move::Take { slots, outlives_flush, .. } => {
                self.begin_arrival(id, &slots, outlives_flush.then(Flushes::default))
            }
            Move::Fill { round, shift_ms, records } => self.fill(id, round, shift_ms, records).is_some(),
            Move::Own(bytes) => Aside::decode(bytes).map(|_| false)?,
            Move::Look | Move::Export { .. } | Move::Survey { .. } => false,
            Move::GiveKeys { .. } | Move::TakeKeys { .. } | Move::Boundary { .. } => return None,
        };
        Some(if is_done { YES } else { NEVER })
    }

    /// Answers a step that only reads.
    pub(super) fn answer_move(&self, id: TransactionId, time_ms: u64, step: &[u8], out: &mut Vec<u8>) {
        match Move::decode(step) {
            Some(Move::Look) => self.holdings(time_ms).put(out),
            Some(Move::Export { round, bytes }) => self.export_round(id, round, bytes, out),
            Some(Move::Survey { round }) => self.survey_round(id, round, out),
            Some(Move::Own(bytes)) => match Aside::decode(bytes) {
                Some(aside) => self.answer_aside(id, aside, out),
                None => out.extend_from_slice(NEVER),
            },
            _ => out.extend_from_slice(NEVER),
        }
    }

    fn answer_aside(&self, id: TransactionId, aside: Aside<'_>, out: &mut Vec<u8>) {
        out.extend_from_slice(YES);
        match aside {
            Aside::LastRanks => out.extend(self.group.decider.borrow().ranking.ends().flat_map(Rank::encode)),
            Aside::AwaitRanks(ends) => {
                Rank::decode_all(ends).for_each(|end| self.group.decider.borrow_mut().ranking.follow(end))
            }
            Aside::Usages(bytes) => _ = self.eviction.usages(|usages| usages.merge(bytes, &self.tuning)),
            Aside::Watch { shift_ms, watches } => {
                self.group.arriving_watches.replace(Some((id, watches.to_vec(), shift_ms)));
            }
        }
    }

    fn begin_moves(&mut self) -> &mut Moves {
        if self.databases.moves.is_none() {
            self.draw(); // from then on a walk stops before the parts, which hidden keys may have
        }
        self.databases.moves.get_or_insert_default()
    }

    fn weighed_bytes(&self) -> u64 {
        self.counts.bytes().max(self.counts.len() as u64 * UNWEIGHED_KEY_BYTES)
    }

    fn holdings(&self, time_ms: u64) -> Holdings {
        let moves = self.databases.moves.as_ref();
        let arrival = moves.and_then(|moves| moves.arrival.as_ref());
        let watches = &self.group.export.borrow().as_ref().map_or_else(Vec::new, |export| {
            self.group.watches.borrow().in_slots(&export.slots, WATCH_BYTES_MAX)
        });
        Holdings {
            version: self.range_version(),
            slots: self.slots(),
            time_ms: time_ms.max(self.databases.now_ms),
            ahead_ms: self.databases.ahead_ms,
            drawn: self.databases.drawn,
            bytes: self.weighed_bytes(),
            has_records: !self.databases.ledger.records().is_empty(),
            has_hidden_keys: moves
                .is_some_and(|moves| moves.arrival.is_some() || !moves.leftovers.is_empty()),
            own: Own { arrived: arrival.map(|arrival| arrival.sums()).unwrap_or_default(), watches }.encode(),
        }
    }

    /// The group's range after a move. `None`: the move does not fit its state.
    fn range_after(&self, handing: &Handing) -> Option<Range<u16>> {
        let moves = self.databases.moves.as_ref()?;
        let has_arrived =
            |arrival: &Inflow| arrival.id == handing.id && arrival.counts.slots() == handing.slots;
        match moves.arrival.as_deref() {
            _ if handing.slots.is_empty() => Some(self.slots()),
            Some(arrival) if has_arrived(arrival) => joined(&self.slots(), &handing.slots),
            _ => without(&self.slots(), &handing.slots),
        }
    }

    /// Whether the transaction `id` can be prepared with this change. No step changes what has arrived while it is.
    pub(super) fn prepare_handing(&mut self, id: TransactionId, change: &[u8]) -> bool {
        let fits = Handing::decode(change).is_some_and(|handing| {
            self.range_after(&handing).is_some()
                && (handing.slots.is_empty()
                    || self
                        .arrival_mut()
                        .is_none_or(|arrival| arrival.id != handing.id || arrival.is_whole()))
        });
        if let Some(arrival) = self.arrival_mut().filter(|_| fits) {
            arrival.prepared_by = id;
        }
        fits
    }

    /// Changes the range.
    pub(super) fn commit_handing(&mut self, change: &[u8]) {
        let Some(handing) = Handing::decode(change) else { return };
        let Some(slots) = self.range_after(&handing) else { return };
        runtime::mark!("moving.committed");
        self.forget_count();
        if handing.slots.is_empty() {
            self.end_step();
        } else if overlap(&slots, &handing.slots) {
            self.adopt_arrival(slots, handing.drawn);
        } else {
            self.give_up(slots, &handing);
        }
        self.notices.extend(self.slots().is_empty().then_some(redis::notice::Notice::Emptied));
        let moves = self.begin_moves();
        moves.version = moves.version.next();
    }

    /// Keeps only `slots`. The waiters of the other keys try again at their new group.
    fn give_up(&mut self, slots: Range<u16>, handing: &Handing) {
        let has_gone = |key: &[u8]| handing.slots.contains(&key_slot(key));
        *self.group.export.get_mut() = None;
        let keys_before = self.counts.len();
        self.counts.set_slots(slots, None);
        self.counts.take_off(&handing.sums.databases);
        if handing.sums.is_estimate {
            self.doubt_counts();
        }
        self.leave_handed(handing, keys_before.saturating_sub(self.counts.len()));
        self.databases.queues.dismiss_for(has_gone);
        self.group.watches.get_mut().forget(&handing.slots);
    }
}

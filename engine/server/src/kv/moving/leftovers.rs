//! The keys that are left outside of a group's range, and how they are freed.

use std::ops::Range;

use redis::DATABASES;
use redis::pack::{Pack, put_numbers};
use snapshot::RangeTombstones;

use super::steps::Handing;
use crate::kv::expiry::{ColdBlocks, Remains};
use crate::kv::hash::Position;
use crate::kv::machine::Kv;
use node::moves::steps::{put_slots, take_slots};

/// A range tombstone leaves the keys' deadlines in the store until they are due. So it needs this many keys for each deadline.
const KEYS_PER_DEADLINE_MIN: u64 = 8;

/// Slots of one space whose keys are still to be freed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Leftover {
    pub(super) slots: Range<u16>,
    space: u16,
    remains: Remains,
}

impl Leftover {
    fn positions(&self) -> Range<Position> {
        let [start, end] =
            [self.slots.start, self.slots.end].map(|slot| Position::slot_start(slot).within(self.space));
        start..end
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_slots(out, &self.slots);
        put_numbers(out, [self.space.into(), (self.remains == Remains::Keys).into()]);
    }

    pub(super) fn take(pack: &mut Pack<'_>) -> Option<Leftover> {
        let (slots, space) = (take_slots(pack)?, pack.number()?);
        Some(Leftover { slots, space, remains: if pack.flag()? { Remains::Keys } else { Remains::Owned } })
    }
}

impl Kv {
    /// Has the keys of some slots freed one by one.
    pub(super) fn leave(&mut self, slots: &Range<u16>) {
        let all = self.leftovers_of(slots, Remains::Keys);
        self.begin_moves().leftovers.extend(all);
    }

    /// Has the `keys` freed that have gone with their slots: by range tombstones, unless each needs a look.
    pub(super) fn leave_handed(&mut self, Handing { slots, sums, .. }: &Handing, keys: usize) {
        let deadlines = sums.databases.iter().fold(0_u64, |all, (expiring, _)| all.saturating_add(*expiring));
        if deadlines > keys as u64 / KEYS_PER_DEADLINE_MIN
            || self.eviction.usages(|_| ()).is_some()
            || self.store.range_tombstones().bytes() >= RangeTombstones::BYTES_MAX
        {
            return self.leave(slots);
        }
        for leftover in self.leftovers_of(slots, Remains::Owned) {
            let Range { start, end } = leftover.positions();
            let is_empty = || self.values_from(start).next().is_none_or(|(first, ..)| first >= end);
            if self.store.resident_only(is_empty) != Ok(true) {
                runtime::mark!("moving.range_deleted");
                self.store.delete_span((&start.to_saved(), Some(&end.to_saved())), self.entry.index);
                self.begin_moves().leftovers.push(leftover);
            }
        }
    }

    fn leftovers_of(&self, slots: &Range<u16>, remains: Remains) -> [Leftover; DATABASES as usize] {
        self.databases.spaces().map(|space| Leftover { slots: slots.clone(), space, remains })
    }

    pub(in crate::kv) fn has_leftovers(&self) -> bool {
        self.databases.moves.as_ref().is_some_and(|moves| !moves.leftovers.is_empty())
    }

    /// Frees some of what moves have left behind.
    pub(in crate::kv) fn free_leftovers(&mut self, cold: ColdBlocks) {
        let Some(leftover) = self.begin_moves().leftovers.pop() else { return };
        if !self.free_some(leftover.positions(), leftover.remains, cold) {
            self.begin_moves().leftovers.push(leftover);
        }
    }
}

//! The key counts. They become estimates when a *blind* write replaces a value whose block is not in memory,
//! and a pass over all keys makes them exact again.
//!
//! A request that needs exact counts drives the pass itself. Each of its attempts goes on where the last one
//! has missed a block, so it waits aside like any cold request. Meanwhile, and for a while after it, no write
//! is blind.

use std::cell::{Cell, RefCell};
use std::num::NonZeroU64;
use std::ops::{Bound, Range};

use redis::pack::{self, Pack};
use runtime::pulse;

use super::cold_expiry::Patience;
use super::counts::{BytesByDatabase, Counts};
use super::hash::Position;
use super::keys::{Brief, STEP_UNITS};
use super::machine::Kv;
use super::parts::PARTS;

/// The most keys, deleted ones included, that one slice of a pass goes through.
const COUNTED_MAX: usize = 512;

/// The work that one attempt of a request spends on the pass, about 5 ms. Its group serves no other request
/// then.
const ATTEMPT_UNITS_MAX: u64 = 20_000;

/// No write is blind for this long after a request for exact counts, so a client that asks each minute causes
/// one pass.
const KEPT_EXACT_MS: u64 = 120_000;

/// The deadline and size of a key, as the counts need them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Weight {
    pub(super) expires: Option<NonZeroU64>,
    pub(super) bytes: u64,
}

impl Weight {
    #[inline]
    pub(super) fn of(key: &[u8], value: redis::Value<'_>) -> Weight {
        Weight::with(key, value, value.extent())
    }

    #[inline]
    pub(super) fn with(key: &[u8], value: redis::Value<'_>, extent: redis::types::Extent) -> Weight {
        Weight {
            expires: value.expires,
            bytes: value.memory_bytes_with(extent).saturating_add(key.len() as u64),
        }
    }
}

/// What a write found under its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Change {
    /// The key did not exist.
    New,
    /// The key had a value of this weight.
    Was(Weight),
    /// The key's block was not in memory. The files' filters say that it exists, and err for one key in a hundred.
    Unknown,
}

/// The sizes of the keys, as a checkpoint keeps them. With them `maxmemory` holds from the first write after a start.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sizes {
    /// Every write has known the size that it replaced. Otherwise a start under a limit weighs all keys again.
    pub(super) are_exact: bool,
    pub(super) own: BytesByDatabase,
    /// Those of the keys that have come ahead of their slots.
    pub(super) arriving: BytesByDatabase,
}

impl Sizes {
    /// Those of a checkpoint that has none.
    pub(super) const UNKNOWN: Sizes = Sizes { are_exact: false, own: [0; _], arriving: [0; _] };

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        pack::put_number(out, self.are_exact.into());
        [self.own, self.arriving].into_iter().for_each(|bytes| pack::put_numbers(out, bytes));
    }

    pub(super) fn decode(rest: &mut Pack<'_>) -> Option<Sizes> {
        let mut sizes = Sizes { are_exact: rest.flag()?, ..Sizes::UNKNOWN };
        for bytes in sizes.own.iter_mut().chain(&mut sizes.arriving) {
            *bytes = rest.number()?;
        }
        Some(sizes)
    }
}

/// Whether the counts are exact, and the pass that makes them exact.
#[derive(Debug, Default)]
pub(super) struct Counting {
    /// A pass is of use. After a start that holds for exact counts too, which lack the sizes of the slots.
    pub(super) is_estimate: bool,
    /// The number of keys whose size may differ from the counted size.
    pub(super) unweighed: usize,
    /// A blind write has overtaken the last pass. `unweighed` leaves that out, or passes would never end.
    has_missed_sizes: bool,
    /// No write is blind before this time of the node's clock.
    exact_until_ms: Cell<u64>,
    /// The slices of the passes for which a request may wait.
    pub(super) awaited_slices: Cell<u64>,
    /// One that a request has finished has the counts, until background work adopts them.
    pass: RefCell<Option<Box<Pass>>>,
}

/// A pass over all keys.
#[derive(Debug)]
struct Pass {
    /// The keys before this position are counted.
    to: Position,
    counts: Counts,
    /// A counted key was overwritten since, without a read of its old value.
    is_estimate: bool,
    patience: Patience,
}

impl Pass {
    fn is_finished(&self) -> bool {
        self.to == Position::END
    }
}

/// The keys that one slice of a pass has found.
struct Slice<'k> {
    keys: Vec<(Position, &'k [u8], Weight)>,
    /// It has all keys before this position, and no others.
    to: Position,
    is_cold: bool,
}

impl Counting {
    /// The state for a worker with some partitions.
    pub(super) fn lend(&mut self, partitions: &Range<usize>) -> Counting {
        let lend = |pass: &mut Box<Pass>| Box::new(Pass { counts: pass.counts.lend(partitions), ..**pass });
        Counting {
            pass: self.pass.get_mut().as_mut().map(lend).into(),
            exact_until_ms: self.exact_until_ms.clone(),
            ..Counting::default()
        }
    }

    /// Takes back all that was lent.
    pub(super) fn take_back<'c>(&mut self, all: impl Iterator<Item = (&'c mut Counting, &'c Range<usize>)>) {
        let mut passes = Vec::new();
        for (lent, partitions) in all {
            self.is_estimate |= lent.is_estimate;
            self.unweighed = self.unweighed.saturating_add(lent.unweighed);
            passes.extend(lent.pass.get_mut().as_mut().zip(Some(partitions)));
        }
        if let Some(own) = self.pass.get_mut() {
            own.is_estimate |= passes.iter().any(|(pass, _)| pass.is_estimate);
            own.counts.take_back(passes.into_iter().map(|(pass, partitions)| (&mut pass.counts, partitions)));
        }
    }

    /// Notes that the counts are exact, as those of an empty store or of a pass are.
    pub(super) fn settle(&mut self) {
        (self.is_estimate, self.unweighed, self.has_missed_sizes) = (false, 0, false);
        *self.pass.get_mut() = None;
    }

    /// Whether every write has known what it replaced.
    fn has_seen_all(&self) -> bool {
        self.unweighed == 0 && !self.has_missed_sizes
    }
}

impl Kv {
    /// Updates the counts for a changed key. `after` is `None` if the key is gone.
    #[inline]
    pub(super) fn count(&mut self, db: u8, position: Position, change: Change, after: Option<Weight>) {
        match (change, after) {
            (Change::Was(old), Some(new))
                if old.expires == new.expires
                    && self.counting.pass.get_mut().is_none()
                    && !self.is_hidden(position) =>
            {
                self.counts.weigh(db, position, old.bytes, new.bytes);
            }
            _ => self.count_any(db, position, change, after),
        }
    }

    fn count_any(&mut self, db: u8, position: Position, change: Change, after: Option<Weight>) {
        let before = match change {
            Change::New => None,
            Change::Was(weight) => Some(weight),
            Change::Unknown => {
                self.counting.is_estimate = true;
                self.counting.unweighed = self.counting.unweighed.saturating_add(1);
                Some(Weight { expires: None, ..after.unwrap_or_default() })
            }
        };
        let (old, new) = (before.unwrap_or_default(), after.unwrap_or_default());
        let all = if self.is_hidden(position) {
            let arrival = self.arrival_mut().map(|arrival| {
                arrival.is_estimate |= change == Change::Unknown;
                let due = new.expires.map_or(Position::END, |at| Position::deadline(at.get(), position));
                arrival.first_due = arrival.first_due.min(due);
                &mut arrival.counts
            });
            [arrival, None]
        } else {
            let pass = self.counting.pass.get_mut().as_mut().filter(|pass| position < pass.to).map(|pass| {
                pass.is_estimate |= change == Change::Unknown;
                &mut pass.counts
            });
            [Some(&mut self.counts), pass]
        };
        for counts in all.into_iter().flatten() {
            counts.count(db, position, before.is_some(), after.is_some());
            counts.count_expiring(db, old.expires.is_some(), new.expires.is_some());
            counts.weigh(db, position, old.bytes, new.bytes);
        }
        self.change_deadline(position, old.expires, new.expires);
    }

    pub(super) fn sizes(&self) -> Sizes {
        Sizes {
            are_exact: self.counting.has_seen_all(),
            own: self.counts.bytes_by_database(),
            arriving: self.arrival().map(|arrival| arrival.counts.bytes_by_database()).unwrap_or_default(),
        }
    }

    pub(super) fn restore_sizes(&mut self, Sizes { are_exact, own, arriving }: Sizes) {
        self.counting.unweighed = if are_exact { 0 } else { usize::MAX };
        self.counts.set_bytes(own);
        self.arrival_mut().into_iter().for_each(|arrival| arrival.counts.set_bytes(arriving));
    }

    /// Has the keys counted and weighed again.
    pub(super) fn doubt_counts(&mut self) {
        (self.counting.is_estimate, self.counting.unweighed) = (true, usize::MAX);
    }

    /// Whether the key counts are exact.
    pub(super) fn is_counted(&self) -> bool {
        !self.counting.is_estimate
    }

    /// Whether no write may be blind.
    pub(super) fn reads_replaced_values(&self) -> bool {
        self.tuning.settings.reads_replaced_values() || self.keeps_counts_exact()
    }

    fn keeps_counts_exact(&self) -> bool {
        self.tuning.now_ms < self.counting.exact_until_ms.get()
    }

    /// Whether [`with_counts`](Self::with_counts) gives exact numbers.
    pub(super) fn has_exact_counts(&self) -> bool {
        self.counting.has_seen_all()
            || self
                .counting
                .pass
                .borrow()
                .as_ref()
                .is_some_and(|pass| pass.is_finished() && !pass.is_estimate)
    }

    /// Reads the best counts that it has.
    pub(super) fn with_counts<R>(&self, read: impl FnOnce(&Counts) -> R) -> R {
        let pass = self.counting.pass.borrow();
        read(pass.as_ref().filter(|pass| pass.is_finished()).map_or(&self.counts, |pass| &pass.counts))
    }

    /// Makes the counts exact for a request. If it returns before that, the look under way is void.
    pub(super) fn count_for_request(&self) {
        self.counting.exact_until_ms.set(self.tuning.now_ms.saturating_add(KEPT_EXACT_MS));
        if !runtime::mutant!("count.answers_estimate") {
            self.finish_pass();
        }
    }

    /// Finishes a request's pass before the next step of a slot move, which would restart it.
    pub(super) fn count_before_step(&self) {
        if self.keeps_counts_exact() && self.group.export.borrow().is_none() && self.arrival().is_none() {
            self.finish_pass();
        }
    }

    fn finish_pass(&self) {
        self.counting.pass.borrow_mut().take_if(|pass| pass.is_estimate);
        let until = pulse::counted().saturating_add(ATTEMPT_UNITS_MAX);
        while !self.has_exact_counts() {
            let is_cold = self.store.reading_ahead(|| self.count_slice());
            if is_cold || pulse::counted() >= until && !self.has_exact_counts() && self.store.postpone_look()
            {
                return;
            }
        }
    }

    /// Restarts the pass, because keys have changed their database or their group.
    pub(super) fn forget_count(&mut self) {
        self.adopt_pass();
        *self.counting.pass.get_mut() = None;
    }

    pub(super) fn wants_counting(&self) -> bool {
        let limit_needs_it =
            || self.tuning.settings.dataset_bytes_max > 0 && self.counting.unweighed > self.len() / 8;
        self.counting.is_estimate
            && (self.keeps_counts_exact() || limit_needs_it() || self.store.is_resident())
    }

    /// One slice of a pass, as background work.
    pub(super) fn count_some(&mut self) {
        if !self.adopt_pass() {
            let _missed = self.store.resident_only(|| self.count_slice());
            self.adopt_pass();
        }
    }

    /// Takes the counts of a finished pass, and returns whether there was one.
    fn adopt_pass(&mut self) -> bool {
        let Some(pass) = self.counting.pass.get_mut().take_if(|pass| pass.is_finished()) else {
            return false;
        };
        self.counting.settle();
        (self.counting.is_estimate, self.counting.has_missed_sizes) = (pass.is_estimate, pass.is_estimate);
        self.counts = pass.counts;
        true
    }

    /// Counts the next keys. Returns whether it has missed a block.
    fn count_slice(&self) -> bool {
        runtime::mark!("kv.counts_again");
        // A walk may pause its task, so the pass is not borrowed across one.
        let (from, mut patience) = (self.counting.pass.borrow().as_ref())
            .map_or((Position::slot_start(0), Patience::default()), |pass| (pass.to, pass.patience));
        let mut slice = self.slice_from(from);
        if patience.runs_out(self.store.loads(), slice.to == from) {
            slice = self.store.waiting(|| self.slice_from(from));
        }
        slice.keys.retain(|(position, ..)| !self.is_hidden(*position));
        self.find_strays(&slice.keys);
        let mut pass = self.counting.pass.borrow_mut();
        let pass = pass.get_or_insert_with(|| {
            Box::new(Pass {
                to: from,
                counts: Counts::new(self.counts.slots()),
                is_estimate: false,
                patience,
            })
        });
        for (position, _, weight) in slice.keys {
            if let Some(db) = self.databases.of(position) {
                pass.counts.count(db, position, false, true);
                pass.counts.count_expiring(db, false, weight.expires.is_some());
                pass.counts.weigh(db, position, 0, weight.bytes);
            }
        }
        (pass.to, pass.patience) = (slice.to, patience);
        // Background work may use the blocks that a request has had loaded, so its slices count too.
        // So do those that come no further, since `patience` bounds their number.
        let is_awaited = self.keeps_counts_exact();
        self.counting.awaited_slices.update(|slices| slices + u64::from(is_awaited));
        slice.is_cold
    }

    /// The next keys from a position on, up to the first missing block.
    fn slice_from(&self, from: Position) -> Slice<'_> {
        let mut slice = Slice { keys: Vec::new(), to: from, is_cold: true };
        let start = from.to_saved();
        let mut items =
            self.store.briefs_and_tombstones((Bound::Included(&start[..]), Bound::Excluded(&[PARTS])));
        for step in 0.. {
            pulse::work(STEP_UNITS);
            let Some(item) = items.next() else {
                return Slice { to: Position::END, is_cold: false, ..slice };
            };
            let Ok((saved, value)) = item else { break };
            let Some((position, key)) = Position::from_saved(saved) else { continue };
            slice.to = position;
            if step >= COUNTED_MAX && position > from {
                slice.is_cold = false;
                break;
            }
            if let Some(brief) = value.and_then(Brief::of) {
                let Some(weight) = self.weight_of(position, key, brief) else { break };
                slice.keys.push((position, key, weight));
            }
        }
        // The last position may have more keys, so the next slice begins with it.
        slice.keys.retain(|(position, ..)| *position < slice.to);
        slice
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_exact_only_after_a_pass_that_no_blind_write_has_overtaken() {
        let mut kv = Kv::new(0..redis::SLOT_COUNT);
        let (to, counts) = (Position::slot_start(redis::SLOT_COUNT), kv.counts.clone());
        let pass = Pass { to, counts, is_estimate: false, patience: Patience::default() };
        *kv.counting.pass.get_mut() = Some(Box::new(pass));
        kv.count(0, Position::of(b"a"), Change::Unknown, Some(Weight::default()));
        for are_exact in [false, true] {
            kv.count_some();
            assert_eq!((kv.counting.unweighed, kv.sizes().are_exact), (0, are_exact));
            kv.restore_sizes(kv.sizes());
            assert_eq!(kv.counting.unweighed == 0, are_exact, "a start weighs them again");
        }
    }
}

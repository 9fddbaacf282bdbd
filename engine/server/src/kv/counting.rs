//! The key counts. They are estimates after a start, and after a plain write that did not wait for its key's block. A
//! background pass makes them exact: by itself once all keys are in memory, otherwise when a client asks.

use std::cell::Cell;
use std::num::NonZeroU64;
use std::ops::Range;

use redis::pack::{self, Pack};

use super::counts::{BytesByDatabase, Counts};
use super::hash::Position;
use super::machine::Kv;

/// The most keys that one slice of background work counts.
const COUNTED_MAX: usize = 512;

/// A pass is abandoned after this many slices without progress: the block cache cannot hold a block of each file.
const ROUNDS_MAX: u32 = 16;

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
    pub(super) is_estimate: bool,
    /// The number of keys whose size may differ from the counted size.
    pub(super) unweighed: usize,
    /// The last pass was abandoned, or a blind write has overtaken it. `unweighed` leaves that out, or passes would never end.
    has_missed_sizes: bool,
    /// A client got the estimate, so a pass is worth reading the disk.
    is_asked_for: Cell<bool>,
    pass: Option<Box<Pass>>,
}

/// A pass over all keys.
#[derive(Debug)]
struct Pass {
    /// The keys before this position are counted.
    to: Position,
    counts: Counts,
    /// A counted key was overwritten since, without a read of its old value.
    is_estimate: bool,
    /// Slices in a row that missed a block and came no further.
    rounds: u32,
}

impl Counting {
    /// The state for a worker with some partitions.
    pub(super) fn lend(&mut self, partitions: &Range<usize>) -> Counting {
        Counting {
            pass: self
                .pass
                .as_mut()
                .map(|pass| Box::new(Pass { counts: pass.counts.lend(partitions), ..**pass })),
            ..Counting::default()
        }
    }

    /// Takes back all that was lent.
    pub(super) fn take_back<'c>(&mut self, all: impl Iterator<Item = (&'c mut Counting, &'c Range<usize>)>) {
        let mut passes = Vec::new();
        for (lent, partitions) in all {
            self.is_estimate |= lent.is_estimate;
            self.unweighed = self.unweighed.saturating_add(lent.unweighed);
            passes.extend(lent.pass.as_mut().zip(Some(partitions)));
        }
        if let Some(own) = &mut self.pass {
            own.is_estimate |= passes.iter().any(|(pass, _)| pass.is_estimate);
            own.counts.take_back(passes.into_iter().map(|(pass, partitions)| (&mut pass.counts, partitions)));
        }
    }
}

impl Kv {
    /// Updates the counts for a changed key. `after` is `None` if the key is gone.
    #[inline]
    pub(super) fn count(&mut self, db: u8, position: Position, change: Change, after: Option<Weight>) {
        match (change, after) {
            (Change::Was(old), Some(new))
                if old.expires == new.expires
                    && self.counting.pass.is_none()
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
            let pass = self.counting.pass.as_mut().filter(|pass| position < pass.to).map(|pass| {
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
            are_exact: self.counting.unweighed == 0 && !self.counting.has_missed_sizes,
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

    /// Notes that a client asked for a count, which starts a pass if the count is an estimate.
    pub(super) fn ask_for_count(&self) {
        self.counting.is_asked_for.set(self.counting.is_estimate);
    }

    /// Restarts the pass, because keys have changed their database.
    pub(super) fn forget_count(&mut self) {
        self.counting.pass = None;
    }

    pub(super) fn wants_counting(&self) -> bool {
        let limit_needs_it =
            self.tuning.settings.dataset_bytes_max > 0 && self.counting.unweighed > self.len() / 8;
        self.counting.is_estimate
            && (self.counting.is_asked_for.get() || limit_needs_it || self.store.is_resident())
    }

    /// One slice of a pass.
    pub(super) fn count_some(&mut self) {
        runtime::mark!("kv.counts_again");
        let mut pass = self.counting.pass.take().unwrap_or_else(|| {
            let counts = Counts::new(self.counts.slots());
            Box::new(Pass { to: Position::slot_start(0), counts, is_estimate: false, rounds: 0 })
        });
        let walked = self.store.resident_only(|| {
            let keys =
                self.briefs_from(pass.to).take_while(|(position, _, _)| *position < Position::DEADLINES);
            let mut behind = 0;
            let keys = keys.take_while(|(position, _, _)| {
                behind += usize::from(*position > pass.to);
                behind <= COUNTED_MAX
            });
            (
                keys.map(|(position, key, brief)| Some((position, self.weight_of(position, key, brief)?)))
                    .collect::<Vec<_>>(),
                behind,
            )
        });
        let is_all = walked.as_ref().is_ok_and(|(_, behind)| *behind <= COUNTED_MAX);
        let (Ok((keys, _)) | Err((keys, _))) = walked;
        let keys = Vec::from_iter(keys.into_iter().map_while(|key| key));
        // The last position may have more keys, so the next slice begins with it.
        let to = if is_all { Position::END } else { keys.last().map_or(pass.to, |(position, _)| *position) };
        for (position, weight) in keys.into_iter().filter(|(position, _)| *position < to) {
            if let Some(db) = self.databases.of(position).filter(|_| !self.is_hidden(position)) {
                pass.counts.count(db, position, false, true);
                pass.counts.count_expiring(db, false, weight.expires.is_some());
                pass.counts.weigh(db, position, 0, weight.bytes);
            }
        }
        (pass.rounds, pass.to) = (if to == pass.to { pass.rounds + 1 } else { 0 }, to);
        if is_all {
            self.counting = Counting {
                is_estimate: pass.is_estimate,
                has_missed_sizes: pass.is_estimate,
                ..Counting::default()
            };
            self.counts = pass.counts;
        } else if pass.rounds < ROUNDS_MAX {
            self.counting.pass = Some(pass);
        } else {
            self.counting.is_asked_for.set(false);
            self.counting.has_missed_sizes |= std::mem::take(&mut self.counting.unweighed) > 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_exact_only_after_a_pass_that_no_blind_write_has_overtaken() {
        let mut kv = Kv::new(0..redis::SLOT_COUNT);
        let (to, counts) = (Position::slot_start(redis::SLOT_COUNT), kv.counts.clone());
        kv.counting.pass = Some(Box::new(Pass { to, counts, is_estimate: false, rounds: 0 }));
        kv.count(0, Position::of(b"a"), Change::Unknown, Some(Weight::default()));
        for are_exact in [false, true] {
            kv.count_some();
            assert_eq!((kv.counting.unweighed, kv.sizes().are_exact), (0, are_exact));
            kv.restore_sizes(kv.sizes());
            assert_eq!(kv.counting.unweighed == 0, are_exact, "a start weighs them again");
        }
    }
}

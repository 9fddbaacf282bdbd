//! How long the log's work takes and what its reads meet: a few additions for each batch and each read, none for an entry.
//!
//! The log reads no clock. It uses the times that it is told ([`Log::note_time`](crate::Log::note_time)): a turn's
//! beginning, and the moment before a batch is issued. So a write counts as ended in the turn that sees its
//! completion.

use std::cell::Cell;

use raft::Time;

use crate::ReadError;

/// How long something took, in microseconds, each time that it happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Took {
    /// How often it happened.
    pub count: u64,
    /// The sum of the durations.
    pub total_us: u64,
    /// The longest duration.
    pub longest_us: u64,
}

impl Took {
    /// Counts the duration from `since` to `until`, and returns it.
    pub(crate) fn add(&mut self, since: Time, until: Time) -> u64 {
        let us = until.0.saturating_sub(since.0);
        self.count += 1;
        self.total_us += us;
        self.longest_us = self.longest_us.max(us);
        us
    }
}

/// The first bound of a [`Spread`] is two to the power of this, in microseconds.
const FIRST_BOUND_BITS: u32 = 5;
/// The number of bounds of a [`Spread`].
const BOUNDS: usize = 17;

/// A histogram of durations. Its bounds double from 32 microseconds up to two seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spread([u64; BOUNDS + 1]);

impl Spread {
    /// The bounds, in microseconds.
    pub const BOUNDS_US: [u64; BOUNDS] = {
        let mut bounds = [1 << FIRST_BOUND_BITS; BOUNDS];
        let mut place = 1;
        while place < BOUNDS {
            bounds[place] = 2 * bounds[place - 1];
            place += 1;
        }
        bounds
    };

    /// The place of the first bound that a duration is within; behind the last one if it is within none.
    pub fn place(us: u64) -> usize {
        // The exponent of the lowest power of two that is at least `us`.
        let bits = u64::BITS - us.saturating_sub(1).leading_zeros();
        (bits.saturating_sub(FIRST_BOUND_BITS) as usize).min(BOUNDS)
    }

    pub(crate) fn add(&mut self, us: u64) {
        self.0[Spread::place(us)] += 1;
    }

    /// How many were within each bound and no lower one, and at the end those beyond all.
    pub fn counts(&self) -> &[u64] {
        &self.0
    }

    /// How many were within the bound number `bound`, the lower bounds' included.
    pub fn within(&self, bound: usize) -> u64 {
        self.0.iter().take(bound + 1).sum()
    }
}

/// The durations of writes.
#[derive(Debug, Default)]
pub(crate) struct WriteTimes {
    pub(crate) written: Took,
    pub(crate) spread: Spread,
    pub(crate) acked: Took,
}

/// The counters of reads. Shared with the reads in flight, which do not borrow the log.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    pub(crate) hits: Cell<u64>,
    pub(crate) misses: Cell<u64>,
    pub(crate) bytes: Cell<u64>,
    pub(crate) damaged: Cell<u64>,
    pub(crate) failed: Cell<u64>,
}

impl Reads {
    /// Counts a finished read that got `bytes` from the disk.
    pub(crate) fn ended<T>(&self, bytes: u64, result: &Result<T, ReadError>) {
        add(&self.bytes, bytes);
        match result {
            Err(ReadError::Damaged { .. }) => add(&self.damaged, 1),
            Err(ReadError::Io { .. }) => add(&self.failed, 1),
            _ => {}
        }
    }
}

/// Adds `more` to `counter`.
pub(crate) fn add(counter: &Cell<u64>, more: u64) {
    counter.set(counter.get() + more);
}

/// Reads the time between the steps of a start.
pub(crate) struct Stopwatch {
    clock: fn() -> Time,
    last: Time,
}

impl Stopwatch {
    pub(crate) fn new(clock: fn() -> Time) -> Stopwatch {
        Stopwatch { clock, last: clock() }
    }

    /// The microseconds since it was last asked.
    pub(crate) fn lap_us(&mut self) -> u64 {
        let before = std::mem::replace(&mut self.last, (self.clock)());
        self.last.0.saturating_sub(before.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_duration_is_within_the_bounds_that_are_not_below_it() {
        let around = |bound: u64| [bound - 1, bound, bound + 1];
        let durations: Vec<u64> =
            Spread::BOUNDS_US.into_iter().flat_map(around).chain([0, 1, u64::MAX]).collect();
        let mut spread = Spread::default();
        durations.iter().for_each(|us| spread.add(*us));
        for (number, bound) in Spread::BOUNDS_US.into_iter().enumerate() {
            let within = durations.iter().filter(|us| **us <= bound).count() as u64;
            assert_eq!(spread.within(number), within, "{bound}");
        }
        assert_eq!(spread.within(BOUNDS), durations.len() as u64);
    }

    #[test]
    fn a_clock_that_goes_back_takes_nothing_away() {
        let mut took = Took::default();
        assert_eq!((took.add(Time(5), Time(15)), took.add(Time(15), Time(5))), (10, 0));
        assert_eq!(took, Took { count: 2, total_us: 10, longest_us: 10 });
    }
}

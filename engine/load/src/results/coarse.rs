//! Latencies to about 3 %, which are cheap enough to keep for every interval of a timeline.

use super::report::Percentiles;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Each doubling of the latency has two to the power of this many buckets.
const BITS: u32 = 4;
const PLACES: usize = 64 << BITS;

/// A count for every bucket, so that adding a latency is a few instructions.
#[derive(Debug)]
pub(crate) struct Tally(Box<[u64; PLACES]>);

impl Default for Tally {
    fn default() -> Tally {
        Tally(Box::new([0; PLACES]))
    }
}

impl Tally {
    #[inline]
    pub(crate) fn add(&mut self, ns: u64, requests: u64) {
        let shift = (ns | (1 << BITS)).ilog2() - BITS;
        let place = u64::from(shift << BITS) + (ns >> shift);
        self.0[usize::try_from(place).expect("below PLACES")] += requests;
    }

    /// Adds all counts to `other`, and clears them here.
    pub(crate) fn move_to(&mut self, other: &mut Tally) {
        for (own, other) in self.0.iter_mut().zip(other.0.iter_mut()) {
            *other = other.wrapping_add(std::mem::take(own));
        }
    }

    pub(crate) fn buckets(&self) -> Buckets {
        let middle_ns = |place: u64| {
            let shift = (place >> BITS).saturating_sub(1);
            ((place - (shift << BITS)) << shift) + (1 << shift) / 2
        };
        let used = (0..).zip(self.0.iter()).filter(|(_, count)| **count > 0);
        Buckets(used.map(|(place, count)| (middle_ns(place), *count)).collect())
    }
}

/// The counts of the buckets that have any, by the nanoseconds at their middles.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Buckets(BTreeMap<u64, u64>);

impl Buckets {
    pub(crate) fn merge(&mut self, other: &Buckets) {
        for (ns, count) in &other.0 {
            let own = self.0.entry(*ns).or_default();
            *own = own.saturating_add(*count);
        }
    }

    /// None without a latency.
    #[expect(clippy::cast_precision_loss, reason = "latencies and counts lie far below 2^53")]
    pub(crate) fn percentiles(&self) -> Option<Percentiles> {
        let buckets = || self.0.iter().map(|(ns, count)| (*ns as f64 / 1e3, *count as f64));
        let all: f64 = buckets().map(|(_, count)| count).sum();
        let us = |part: f64| {
            let mut seen = 0.0;
            buckets().find_map(|(us, count)| {
                seen += count;
                (seen >= part * all).then_some(us)
            })
        };
        Some(Percentiles {
            mean_us: buckets().map(|(us, count)| us * count / all).sum(),
            p50_us: us(0.5)?,
            p90_us: us(0.9)?,
            p99_us: us(0.99)?,
            p999_us: us(0.999)?,
            max_us: us(1.0)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_latency_is_kept_to_a_thirty_second() {
        for ns in (0..100).chain((0..64).flat_map(|bits| [1 << bits, u64::MAX >> bits])) {
            let mut tally = Tally::default();
            tally.add(ns, 1);
            let (middle, _) = tally.buckets().0.pop_first().unwrap();
            assert!(middle.abs_diff(ns) <= ns / 32, "{middle} for {ns}");
        }
    }

    #[test]
    fn percentiles_count_the_requests_of_all_threads_once() {
        let (mut own, mut all) = (Tally::default(), Tally::default());
        for (ns, requests) in [(1, 500), (2, 400), (3, 90), (4, 9), (5, 1)] {
            own.add(ns, requests);
            own.move_to(&mut all);
        }
        let Percentiles { p50_us, p90_us, p99_us, p999_us, max_us, .. } =
            all.buckets().percentiles().unwrap();
        assert_eq!([p50_us, p90_us, p99_us, p999_us, max_us], [0.001, 0.002, 0.003, 0.004, 0.005]);
        assert!(own.buckets().percentiles().is_none());
    }
}

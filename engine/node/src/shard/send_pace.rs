//! The pace at which a shard sends replicas and slots beside clients. It rises while the clients' latency stays near its usual value.

use std::ops::RangeInclusive;

use snapshot::TRANSFER_BYTES_PER_SECOND;

use crate::metrics::Distribution;
use crate::options::Options;

/// Fewer requests between two reviews are taken for the cluster's own.
const CLIENTS_REQUESTS_MIN: u64 = 10;
/// A transfer may raise the 99th percentile to this many hundredths of its usual value, and always to this time.
const ALLOWED_HUNDREDTHS: u64 = 150;
const ALWAYS_ALLOWED_US: u64 = 1000;

/// What transfers have done since the last review.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Demand {
    #[default]
    None,
    /// They have sent, and never had to wait.
    Met,
    /// The pace has held one back.
    Unmet,
}

/// The pace of one shard.
pub(super) struct SendPace {
    bounds: RangeInclusive<u64>,
    bytes_per_second: u64,
    demand: Demand,
    /// The latencies of the node's leaders at the last review.
    seen: Distribution,
    has_clients: bool,
    /// Their 99th percentile while this shard sends nothing, as a moving average.
    usual_us: Option<u64>,
}

impl SendPace {
    pub(super) fn new(options: &Options) -> SendPace {
        let most = options.transfer_bytes_per_second_max().clamp(1, TRANSFER_BYTES_PER_SECOND);
        let least = options.transfer_mib_per_second.bytes().clamp(1, most);
        SendPace {
            bounds: least..=most,
            bytes_per_second: least,
            demand: Demand::None,
            seen: Distribution::default(),
            has_clients: true,
            usual_us: None,
        }
    }

    pub(super) fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    /// The pace of moving slots. It is the highest if the node's leaders served no clients before the last review.
    pub(super) fn of_slots(&self) -> u64 {
        if self.has_clients { self.bytes_per_second } else { TRANSFER_BYTES_PER_SECOND }
    }

    pub(super) fn note(&mut self, demand: Demand) {
        self.demand = self.demand.max(demand);
    }

    /// Adapts the pace to the latencies that `all` has gained since the last review.
    pub(super) fn review(&mut self, all: Distribution) {
        let recent = all.since(&std::mem::replace(&mut self.seen, all));
        let (demand, tail_us) = (std::mem::take(&mut self.demand), recent.estimate_us(99));
        self.has_clients = recent.count() >= CLIENTS_REQUESTS_MIN;
        if self.has_clients && demand == Demand::None {
            self.usual_us = Some((3 * self.usual_us.unwrap_or(tail_us) + tail_us) / 4);
        }
        let allowed_us = ALWAYS_ALLOWED_US.max(self.usual_us.unwrap_or(0) * ALLOWED_HUNDREDTHS / 100);
        let rate = self.bytes_per_second;
        let next = match (demand, self.has_clients && tail_us <= allowed_us) {
            (Demand::Unmet, true) => rate + rate / 4,
            (Demand::Met, true) => rate,
            _ => rate - rate / 3,
        };
        self.bytes_per_second = next.clamp(*self.bounds.start(), *self.bounds.end());
    }
}

#[cfg(test)]
mod tests {
    use raftlog::Spread;

    use super::*;
    use crate::options::Mib;

    const MIB: u64 = 1 << 20;

    /// Reviews a pace 40 times, beside clients whose latency follows from it. It returns the last ten paces, in MiB.
    fn settle(pace: &mut SendPace, demand: Demand, latency_us: impl Fn(u64) -> u64) -> RangeInclusive<u64> {
        let paces = (0..40).map(|_| {
            let mut all = pace.seen;
            all.buckets[Spread::place(latency_us(pace.bytes_per_second() / MIB))] += 1000;
            pace.note(demand);
            pace.review(all);
            pace.bytes_per_second() / MIB
        });
        let last = Vec::from_iter(paces).split_off(30);
        last.iter().copied().min().unwrap_or(0)..=last.iter().copied().max().unwrap_or(0)
    }

    #[test]
    fn the_pace_stays_near_the_rate_from_which_clients_wait_longer() {
        let mut pace = SendPace::new(&Options::default());
        assert_eq!(settle(&mut pace, Demand::None, |_| 8000), 8..=8);
        assert_eq!(settle(&mut pace, Demand::Met, |_| 8000), 8..=8, "no transfer could use more");
        assert_eq!(settle(&mut pace, Demand::Unmet, |_| 8000), 256..=256);
        let near = settle(&mut pace, Demand::Unmet, |mib| if mib > 60 { 16_000 } else { 8000 });
        assert!(*near.start() >= 40 && *near.end() <= 76, "{near:?}");
        assert_eq!(settle(&mut pace, Demand::Unmet, |_| 16_000), 8..=8);
    }

    #[test]
    fn without_a_usual_latency_only_short_waits_let_it_rise() {
        let mut pace = SendPace::new(&Options::default());
        assert_eq!(settle(&mut pace, Demand::Unmet, |_| 2000), 8..=8);
        assert_eq!(settle(&mut pace, Demand::Unmet, |_| 500), 256..=256);
        assert_eq!(pace.of_slots(), pace.bytes_per_second());
        pace.review(pace.seen);
        assert_eq!(pace.of_slots(), TRANSFER_BYTES_PER_SECOND);
    }

    #[test]
    fn a_pace_that_is_set_stays() {
        let with = |least: u64, most: Option<u64>| {
            let options = Options {
                transfer_mib_per_second: Mib::from_bytes(least * MIB),
                transfer_max_mib_per_second: most.map(|most| Mib::from_bytes(most * MIB)),
                ..Options::default()
            };
            settle(&mut SendPace::new(&options), Demand::Unmet, |_| 100)
        };
        assert_eq!([with(2, None), with(2, Some(20)), with(8, Some(4))], [2..=2, 20..=20, 4..=4]);
    }
}

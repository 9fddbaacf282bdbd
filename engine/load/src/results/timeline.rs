//! Throughput and latency over time, in bounded memory.

use super::coarse::Buckets;
use super::report::{Percentiles, per_second, whole_us};
use crate::plan::workload::Progress;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The number of intervals at which neighbours are merged.
const INTERVALS_MAX: usize = 400;

/// A stretch of the measured part; it begins where the one before it ends.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Interval {
    /// Its end, from the start of the measured part.
    pub until_us: u64,
    /// Successful operations per second.
    pub requests_per_second: f64,
    /// Operations that ended in an error or without an answer.
    pub failed: u64,
    /// The latencies that ended in it, to about 3 %; none if there are none.
    pub latency: Option<Percentiles>,
}

/// The start and the length of the longest time without a success, in microseconds.
pub(crate) fn longest_outage(timeline: &[Interval]) -> (u64, u64) {
    let (mut from_us, mut longest) = (0, (0, 0));
    for interval in timeline {
        if interval.requests_per_second > 0.0 {
            from_us = interval.until_us;
        } else if interval.until_us > from_us + longest.1 {
            longest = (from_us, interval.until_us - from_us);
        }
    }
    longest
}

/// The counts behind an [`Interval`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Slice {
    from_us: u64,
    until_us: u64,
    completed: u64,
    failed: u64,
    latencies: Buckets,
}

impl Slice {
    fn length_us(&self) -> u64 {
        self.until_us.saturating_sub(self.from_us)
    }

    /// Takes in the slice that follows it.
    fn extend(&mut self, next: &Slice) {
        self.until_us = next.until_us;
        self.completed += next.completed;
        self.failed += next.failed;
        self.latencies.merge(&next.latencies);
    }

    /// The part of `count` that falls before `us`, if it is spread evenly over the slice.
    fn before(&self, us: u64, count: u64) -> u64 {
        let length = self.length_us().max(1);
        let part =
            u128::from(count) * u128::from(us.saturating_sub(self.from_us).min(length)) / u128::from(length);
        u64::try_from(part).expect("at most the count")
    }

    /// Its times and counts.
    pub(crate) fn numbers(&self) -> [u64; 4] {
        [self.from_us, self.until_us, self.completed, self.failed]
    }

    pub(crate) fn interval(&self) -> Interval {
        Interval {
            until_us: self.until_us,
            requests_per_second: per_second(self.completed, Duration::from_micros(self.length_us())),
            failed: self.failed,
            latency: self.latencies.percentiles(),
        }
    }
}

/// The progress of a phase at even distances.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    slices: Vec<Slice>,
    last: Option<Progress>,
    offered: u64,
    /// How often neighbours were joined.
    halvings: u32,
}

impl Timeline {
    /// Adds the time up to `progress`, in which `latencies` have ended.
    pub(crate) fn add(&mut self, progress: &Progress, latencies: Buckets) {
        let (from_us, completed, failed) = self
            .last
            .replace(*progress)
            .map_or((0, 0, 0), |last| (whole_us(last.elapsed), last.completed, last.failed));
        let (completed, failed) = (progress.completed - completed, progress.failed - failed);
        let slice = Slice { from_us, until_us: whole_us(progress.elapsed), completed, failed, latencies };
        match self.slices.last_mut().filter(|_| !self.offered.is_multiple_of(1 << self.halvings)) {
            Some(open) => open.extend(&slice),
            None => self.slices.push(slice),
        }
        self.offered += 1;
        if self.slices.len() == INTERVALS_MAX {
            let mut all = std::mem::take(&mut self.slices).into_iter();
            while let (Some(mut first), Some(second)) = (all.next(), all.next()) {
                first.extend(&second);
                self.slices.push(first);
            }
            self.halvings += 1;
        }
    }

    /// The slices up to `end`. The remainder joins the last one, since a very short interval has no meaningful rate.
    pub(crate) fn finish(mut self, end: &Progress, latencies: Buckets) -> Vec<Slice> {
        self.add(end, latencies);
        let begun = self.slices.iter().filter(|slice| slice.from_us < whole_us(end.elapsed)).count();
        let last = begun.saturating_sub(2);
        for rest in self.slices.split_off(last + 1) {
            self.slices[last].extend(&rest);
        }
        self.slices
    }
}

/// Lays timelines over each other. Each comes with the time at which it begins, and all end within `span_us`.
pub(crate) fn overlay(timelines: &[(u64, &[Slice])], span_us: u64) -> Vec<Slice> {
    let longest_us =
        timelines.iter().filter_map(|(_, slices)| slices.first()).map(Slice::length_us).fold(1, u64::max);
    let count = (span_us / longest_us).clamp(1, INTERVALS_MAX as u64);
    let cell = |number: u64| {
        let [from_us, until_us] = [number, number + 1].map(|edge| span_us * edge / count);
        let mut cell = Slice { from_us, until_us, ..Slice::default() };
        for (offset_us, slices) in timelines {
            let [from_us, until_us] = [from_us, until_us].map(|us| us.saturating_sub(*offset_us));
            for slice in *slices {
                let share = |count| slice.before(until_us, count) - slice.before(from_us, count);
                cell.completed += share(slice.completed);
                cell.failed += share(slice.failed);
                if (from_us..until_us).contains(&slice.from_us.midpoint(slice.until_us)) {
                    cell.latencies.merge(&slice.latencies);
                }
            }
        }
        cell
    };
    (0..count).map(cell).collect()
}

#[cfg(test)]
mod tests {
    use super::super::coarse::Tally;
    use super::*;
    use crate::Phase;

    fn one_latency(ns: u64) -> Buckets {
        let mut tally = Tally::default();
        tally.add(ns, 1);
        tally.buckets()
    }

    #[test]
    fn a_long_run_has_few_intervals_and_keeps_its_outage_and_its_stall() {
        let at = |second: u64| Progress {
            phase: Phase::Measure,
            elapsed: Duration::from_secs(second),
            fraction: 0.0,
            completed: 10 * second.min(5000),
            failed: second,
        };
        let (mut timeline, usual) = (Timeline::default(), one_latency(1));
        for second in 1..10_000 {
            timeline.add(&at(second), if second == 70 { one_latency(30) } else { usual.clone() });
        }
        let intervals = Vec::from_iter(timeline.finish(&at(10_000), usual).iter().map(Slice::interval));
        assert!((INTERVALS_MAX / 2..INTERVALS_MAX).contains(&intervals.len()));
        assert_eq!(intervals.iter().map(|interval| interval.failed).sum::<u64>(), 10_000);
        assert_eq!([intervals[0], intervals[200]].map(|interval| interval.requests_per_second), [10.0, 0.0]);
        assert_eq!(intervals[300].until_us, 301 * 32_000_000);
        assert_eq!(longest_outage(&intervals), (5_024_000_000, 4_976_000_000));
        assert_eq!([1, 2, 3].map(|at| intervals[at].latency.unwrap().max_us), [0.001, 0.03, 0.001]);
    }

    #[test]
    fn timelines_that_begin_at_different_times_add_up_where_they_meet() {
        let timeline = |ns| {
            [0, 100].map(|from_us| Slice {
                from_us,
                until_us: from_us + 100,
                completed: 10,
                failed: 1,
                latencies: one_latency(ns),
            })
        };
        let all = overlay(&[(0, &timeline(1)), (130, &timeline(9))], 400);
        let counts = Vec::from_iter(all.iter().map(|slice| (slice.completed, slice.failed)));
        assert_eq!(counts, [(10, 1), (17, 1), (10, 1), (3, 1)]);
        let longest = Vec::from_iter(all.iter().map(|slice| Some(slice.interval().latency?.max_us)));
        assert_eq!(longest, [Some(0.001), Some(0.009), Some(0.009), None]);
    }
}

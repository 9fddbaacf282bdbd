//! Throughput over time, in bounded memory.

use super::report::{per_second, whole_us};
use crate::plan::workload::Progress;
use serde::Serialize;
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
}

/// The progress of a phase at even distances.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    samples: Vec<Progress>,
    offered: u64,
    /// How often neighbours were joined.
    halvings: u32,
}

impl Timeline {
    pub(crate) fn add(&mut self, progress: Progress) {
        self.offered += 1;
        if self.offered.is_multiple_of(1 << self.halvings) {
            self.samples.push(progress);
        }
        if self.samples.len() == INTERVALS_MAX {
            self.samples = self.samples.iter().copied().skip(1).step_by(2).collect();
            self.halvings += 1;
        }
    }

    /// The intervals up to `end`. The remainder joins the last one, since a very short interval has no meaningful rate.
    pub(crate) fn finish(mut self, end: Progress) -> Vec<Interval> {
        self.samples.retain(|sample| sample.elapsed < end.elapsed);
        self.samples.pop();
        self.samples.push(end);
        let mut before = Progress { elapsed: Duration::ZERO, completed: 0, failed: 0, ..end };
        let interval = |sample: Progress| {
            let before = std::mem::replace(&mut before, sample);
            Interval {
                until_us: whole_us(sample.elapsed),
                requests_per_second: per_second(
                    sample.completed - before.completed,
                    sample.elapsed - before.elapsed,
                ),
                failed: sample.failed - before.failed,
            }
        };
        self.samples.into_iter().map(interval).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Phase;

    #[test]
    fn a_long_run_has_few_intervals_and_keeps_its_outage() {
        let at = |second: u64| Progress {
            phase: Phase::Measure,
            elapsed: Duration::from_secs(second),
            fraction: 0.0,
            completed: 10 * second.min(5000),
            failed: second,
        };
        let mut timeline = Timeline::default();
        (1..10_000).for_each(|second| timeline.add(at(second)));
        let intervals = timeline.finish(at(10_000));
        assert!((INTERVALS_MAX / 2..INTERVALS_MAX).contains(&intervals.len()));
        assert_eq!(intervals.iter().map(|interval| interval.failed).sum::<u64>(), 10_000);
        assert_eq!([intervals[0], intervals[200]].map(|interval| interval.requests_per_second), [10.0, 0.0]);
    }
}

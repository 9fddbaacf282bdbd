//! The raw counts of a run, which can be saved and merged with those of other machines.

use super::findings::{Findings, OperationReport};
use super::report::{End, Measured, Percentiles, Report, whole_us};
use super::stats::SAVED_MAX;
use super::timeline::{self, Slice};
use crate::plan::verdict::Verdict;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A run with its whole histograms. The names of its fields, and of theirs, are the format of saved runs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Recording {
    /// The start of the measured part, since 1970.
    pub(crate) started_us: u64,
    /// None: the loop was closed.
    pub(crate) offered_per_second: Option<f64>,
    /// The names of the driver's kinds of operations.
    pub(crate) kinds: Vec<String>,
    pub(crate) measured: Measured,
    pub(crate) verdict: Option<Verdict>,
    pub(crate) end: End,
    pub(crate) preload_per_second: Option<f64>,
    #[serde(default)]
    pub(crate) warmup_requests: u64,
}

impl Recording {
    /// The rates and percentiles of the run.
    pub fn findings(&self) -> Findings {
        let measured = &self.measured;
        Findings {
            report: Report::new(self.offered_per_second, measured, self.verdict.clone(), self.end.clone()),
            latency: Percentiles::new(&measured.stats.latencies()),
            operations: OperationReport::all(&self.kinds, measured),
            timeline: measured.timeline.iter().map(Slice::interval).collect(),
            preload_per_second: self.preload_per_second,
            warmup_requests: self.warmup_requests,
            empty_writes: measured.stats.empty_writes,
            first_error: measured.first_error.clone(),
        }
    }

    fn ended_us(&self) -> u64 {
        self.started_us + whole_us(self.measured.elapsed)
    }

    /// Whether a run can have had these numbers. One that comes from a file must pass this before any other use.
    pub fn is_plausible(&self) -> bool {
        let Measured { elapsed, stats, timeline, .. } = &self.measured;
        let mut numbers = vec![self.started_us >> 8, whole_us(*elapsed), stats.hits, stats.misses];
        numbers.extend([
            stats.redirects,
            stats.breaks,
            stats.unsent,
            stats.empty_writes,
            self.warmup_requests,
        ]);
        numbers.extend(stats.errors.iter().chain(stats.unknown.iter()).map(|(_, count)| count));
        numbers.extend(timeline.iter().flat_map(Slice::numbers));
        if let Some(Verdict { keys, acknowledged, in_doubt, reads, read_back }) = &self.verdict {
            numbers.extend([keys, acknowledged, in_doubt]);
            numbers.extend([reads.checked, reads.wrong, read_back.checked, read_back.wrong]);
        }
        numbers.into_iter().all(|number| number < SAVED_MAX)
    }

    /// The reason why two runs are no parts of one load, if there is one.
    pub fn mismatch(&self, other: &Recording) -> Option<&'static str> {
        let checks = [
            (
                (self.started_us, self.measured.elapsed) == (other.started_us, other.measured.elapsed),
                "they hold the same run",
            ),
            (self.kinds != other.kinds, "they have different operations"),
            (
                self.offered_per_second.is_some() != other.offered_per_second.is_some(),
                "only one has a fixed rate",
            ),
            (self.verdict.is_some() != other.verdict.is_some(), "only one was verified"),
        ];
        checks.into_iter().find(|(wrong, _)| *wrong).map(|(_, why)| why)
    }

    /// The time in which all `parts` were measured at once, by the clocks of their machines.
    pub fn overlap(parts: &[&Recording]) -> Duration {
        let last_start = parts.iter().map(|part| part.started_us).max().unwrap_or(0);
        let first_end = parts.iter().map(|part| part.ended_us()).min().unwrap_or(0);
        Duration::from_micros(first_end.saturating_sub(last_start))
    }

    /// The parts of one load as one run, which lasts from the first start to the last end; none without a part.
    pub fn merge(parts: &[&Recording]) -> Option<Recording> {
        let mut all = (*parts.first()?).clone();
        parts[1..].iter().for_each(|part| all.add_counts(part));
        all.started_us = parts.iter().map(|part| part.started_us).min()?;
        let span_us = parts.iter().map(|part| part.ended_us()).max()? - all.started_us;
        let timelines =
            parts.iter().map(|part| (part.started_us - all.started_us, &part.measured.timeline[..]));
        all.measured.timeline = timeline::overlay(&Vec::from_iter(timelines), span_us);
        all.measured.elapsed = Duration::from_micros(span_us);
        all.measured.gap = parts.iter().filter_map(|part| part.measured.gap).max_by_key(|gap| gap.ns);
        all.measured.first_error = parts.iter().find_map(|part| part.measured.first_error.clone());
        all.offered_per_second = parts.iter().map(|part| part.offered_per_second).sum();
        all.end.gave_up = parts.iter().find_map(|part| part.end.gave_up.clone());
        all.end.interrupted = parts.iter().any(|part| part.end.interrupted);
        // Nothing says whether the preloads ran at the same time.
        all.preload_per_second = None;
        Some(all)
    }

    fn add_counts(&mut self, other: &Recording) {
        self.measured.stats.merge(&other.measured.stats);
        self.warmup_requests += other.warmup_requests;
        self.measured.kinds.iter_mut().zip(&other.measured.kinds).for_each(|(own, other)| own.merge(other));
        if let Some((own, other)) = self.verdict.as_mut().zip(other.verdict.as_ref()) {
            own.merge(other);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::stats::Stats;
    use super::*;

    /// A run of eight seconds whose reads all have one latency.
    fn part(started_us: u64, reads: u64, ns: u64) -> Recording {
        let mut stats = Stats::default();
        (0..reads).for_each(|_| stats.reads.record(0, 0, ns));
        let elapsed = Duration::from_secs(8);
        Recording {
            started_us,
            offered_per_second: Some(60.0),
            kinds: Vec::new(),
            measured: Measured {
                elapsed,
                stats,
                gap: None,
                kinds: vec![],
                timeline: vec![],
                first_error: None,
            },
            verdict: None,
            end: End::default(),
            preload_per_second: None,
            warmup_requests: 0,
        }
    }

    #[test]
    fn merged_runs_have_the_percentiles_of_all_requests_and_the_rate_of_the_whole_time() {
        let (fast, slow) = (part(3_000_000, 950, 1_000_000), part(1_000_000, 50, 70_000_000));
        assert_eq!((fast.mismatch(&slow), Recording::overlap(&[&fast, &slow]).as_secs()), (None, 6));
        let Findings { report, latency, .. } = Recording::merge(&[&fast, &slow]).unwrap().findings();
        assert_eq!((report.requests_per_second, report.open_loop.unwrap().per_second), (100.0, 120.0));
        let Percentiles { p90_us, p99_us, .. } = latency.unwrap();
        assert_eq!([p90_us, p99_us].map(|us| (us / 1e3).round()), [1.0, 70.0]);
        assert!(fast.is_plausible() && !part(u64::MAX, 1, 1).is_plausible());
    }
}

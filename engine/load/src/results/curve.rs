//! The result of a sweep: latency over the offered rate, and the knee of that curve.

use super::findings::Findings;
use super::report::{Percentiles, Report, micros, per_second, whole};
use serde::Serialize;
use std::time::Duration;
use tool::terminal::output;
use tool::terminal::quantity::grouped;

/// A step is saturated if its answers come at less than this part of the rate of its due requests.
const ANSWERED_MIN: f64 = 0.95;

/// The heads of the table of steps.
pub const COLUMNS: [&str; 9] = ["", "offered", "answered", "failed", "p50", "p90", "p99", "p99.9", "max"];

/// One rate of a sweep.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Step {
    /// The rate that was asked for.
    pub offered_per_second: f64,
    /// The rate was not kept.
    pub saturated: bool,
    /// The measurement at this rate.
    #[serde(flatten)]
    pub findings: Findings,
    /// The saturated measurement that came before it at the same rate, if there was one.
    pub first_try: Option<Box<Findings>>,
}

impl Step {
    /// Judges a measurement whose requests were due over `time`.
    pub(crate) fn new(findings: Findings, time: Duration) -> Step {
        let report = &findings.report;
        let open = report.open_loop.expect("a step has a rate");
        let due = per_second(report.requests + report.failed() + open.unsent, time);
        let saturated = open.saturated || report.requests_per_second < due * ANSWERED_MIN;
        Step { offered_per_second: open.per_second, saturated, findings, first_try: None }
    }

    /// The stall that the second measurement of a kept rate does not show.
    fn stall(&self) -> Option<String> {
        let latency = self.first_try.as_ref().filter(|_| !self.saturated)?.latency?;
        let (rate, [p99, max]) =
            (whole(self.offered_per_second), [latency.p99_us, latency.max_us].map(micros));
        Some(format!(
            "{rate} per second were kept only at the second try: the first had p99 {p99}, max {max}"
        ))
    }

    fn row(&self, is_knee: bool) -> Vec<String> {
        let mark = match (self.saturated, is_knee) {
            (true, _) => "saturated",
            (false, true) => "knee",
            (false, false) => "",
        };
        let report = &self.findings.report;
        let mut row =
            vec![mark.to_owned(), whole(self.offered_per_second), whole(report.requests_per_second)];
        row.push(grouped(report.failed()));
        row.extend(self.findings.latency.map(|latency| latency.columns()).unwrap_or_default());
        row
    }
}

/// The kept rate with the most requests per second for its median latency. Above it latency grows faster than the rate.
#[derive(Debug, Clone, Copy, Serialize)]
#[non_exhaustive]
pub struct Knee {
    /// The offered rate.
    pub per_second: f64,
    /// The latency of all operations at this rate.
    pub latency: Percentiles,
}

impl Knee {
    fn among(kept: impl Iterator<Item = Knee>) -> Option<Knee> {
        let power = |point: &Knee| point.per_second / point.latency.p50_us;
        kept.max_by(|left, right| power(left).total_cmp(&power(right)))
    }
}

/// All that a sweep found.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Curve {
    /// The knee; none if no rate was kept.
    pub knee: Option<Knee>,
    /// The highest rate that was kept.
    pub kept_per_second: Option<f64>,
    /// The observer ended the sweep before its end.
    pub interrupted: bool,
    /// The steps by rising rate.
    pub steps: Vec<Step>,
}

impl Curve {
    /// The findings that a reader must not miss. Saturated steps are the aim of a sweep, so they are none while some rate is kept.
    pub fn warnings(&self) -> Vec<String> {
        let of_step = |step: &Step| {
            let rate = whole(step.offered_per_second);
            let unpaced = Report { open_loop: None, ..step.findings.report.clone() };
            let outages =
                step.first_try.as_deref().into_iter().chain([&step.findings]).filter_map(|run| run.outage());
            let all = unpaced.warnings().into_iter().chain(outages);
            Vec::from_iter(all.map(|text| format!("at {rate} per second: {text}")))
        };
        let none_kept = self.knee.is_none() && !self.steps.is_empty();
        let saturated = none_kept.then(|| "SATURATED: no rate was kept".to_owned());
        let literal = self.steps.iter().find_map(|step| step.findings.literal_words());
        saturated.into_iter().chain(literal).chain(self.steps.iter().flat_map(of_step)).collect()
    }

    pub(crate) fn new(mut steps: Vec<Step>, interrupted: bool) -> Curve {
        steps.sort_by(|left, right| left.offered_per_second.total_cmp(&right.offered_per_second));
        let point =
            |step: &Step| Some(Knee { per_second: step.offered_per_second, latency: step.findings.latency? });
        let mut kept = steps.iter().filter(|step| !step.saturated).filter_map(point);
        let knee = Knee::among(kept.clone());
        Curve { knee, kept_per_second: kept.next_back().map(|point| point.per_second), interrupted, steps }
    }

    /// The curve for people.
    pub fn text(&self) -> String {
        let mut table = output::table(&COLUMNS);
        output::align_numbers(&mut table, 1);
        table.add_rows(self.rows());
        format!("{table}\n{}", self.sentences().join("\n"))
    }

    /// The rows of the table of steps, under [`COLUMNS`].
    pub fn rows(&self) -> Vec<Vec<String>> {
        let knee = self.knee.map(|knee| knee.per_second);
        self.steps.iter().map(|step| step.row(knee == Some(step.offered_per_second))).collect()
    }

    /// The lines below that table.
    pub fn sentences(&self) -> Vec<String> {
        let knee = self.knee.map_or("no rate was kept".to_owned(), |Knee { per_second, latency }| {
            let [p50, p99] = [latency.p50_us, latency.p99_us].map(micros);
            format!("knee at {} per second: p50 {p50}, p99 {p99}", whole(per_second))
        });
        let mut lines = vec![knee];
        lines.extend(
            self.kept_per_second.map(|rate| format!("highest rate kept: {} per second", whole(rate))),
        );
        lines.extend(self.steps.iter().filter_map(Step::stall));
        lines.extend(self.steps.iter().filter_map(|step| {
            let text = step.findings.empty_writes_text()?;
            Some(format!("at {} per second: {text}", whole(step.offered_per_second)))
        }));
        let error = self.steps.iter().find_map(|step| step.findings.first_error.as_ref());
        lines.extend(error.map(|text| format!("first error: {text}")));
        lines.extend(
            self.interrupted.then(|| "interrupted before its end: the knee may lie higher".to_owned()),
        );
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_knee_is_the_rate_above_which_latency_grows_faster() {
        let point = |(per_second, us)| {
            let latency =
                Percentiles { mean_us: us, p50_us: us, p90_us: us, p99_us: us, p999_us: us, max_us: us };
            Knee { per_second, latency }
        };
        let curve = [(1e3, 100.0), (2e3, 900.0), (4e3, 120.0), (8e3, 200.0), (16e3, 500.0)];
        assert_eq!(Knee::among(curve.into_iter().map(point)).unwrap().per_second, 8e3);
    }
}

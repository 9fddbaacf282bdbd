//! The report of a run at one pace: throughput, failures and latency over time, and latency by percentile.

use super::chart::{self, Axis, Line};
use super::html::{self, WIDTH, escape};
use super::side::{Measured, Outcome};
use load::Findings;
use load::report::{COLUMNS, Percentiles, micros, whole};
use load::timeline::Interval;
use std::time::Duration;
use tool::terminal::exit::Failure;

/// The axis of throughput ends a little above the highest rate.
const HEADROOM: f64 = 1.1;

// With a fixed rate latency leads, because all sides that keep the rate have the same throughput.
impl Outcome for Findings {
    fn take_preload_of(&mut self, first: &Findings) {
        self.preload_per_second = self.preload_per_second.or(first.preload_per_second);
    }

    fn text(&self) -> String {
        Findings::text(self)
    }

    fn headline(&self) -> (&'static str, Option<f64>) {
        match self.report.open_loop {
            Some(_) => ("p99 latency", self.latency.map(|latency| latency.p99_us)),
            None => ("throughput", Some(self.report.requests_per_second)),
        }
    }

    fn figure(&self, value: f64) -> String {
        if self.report.open_loop.is_some() { micros(value) } else { format!("{}/s", whole(value)) }
    }

    fn is_interrupted(&self) -> bool {
        self.report.interrupted
    }

    fn warnings(&self) -> Vec<String> {
        Findings::warnings(self)
    }

    fn judge(&self) -> Result<(), Failure> {
        self.report.judge()
    }

    fn body(sides: &[Measured]) -> String {
        let is_paced = sides[0].findings.report.open_loop.is_some();
        let lead = |findings: &Findings| {
            let figure = findings.headline().1;
            if is_paced { (figure.map(micros), "at p99") } else { (figure.map(whole), "per second") }
        };
        let cards = html::cards(sides, lead, Findings::sentences);
        let rate =
            format!("<h2>Operations per second over time</h2>\n{}{}", throughput(sides), failures(sides));
        let table = html::tables(sides, &COLUMNS, Findings::rows);
        let latency =
            format!(r#"<h2>Latency by percentile</h2><div class="row">{}</div>{table}"#, curves(sides));
        let latency = latency_over_time(sides) + &latency;
        if is_paced { [cards, latency, rate] } else { [cards, rate, latency] }.join("\n")
    }
}

fn seconds(us: u64) -> f64 {
    Duration::from_micros(us).as_secs_f64()
}

/// The time axis of a chart, and one line for each side. `height` computes a value from an interval and its length in seconds.
fn over_time(sides: &[Measured], height: impl Fn(&Interval, f64) -> Option<f64>) -> (Axis, Vec<Line>) {
    let line = |side: &Measured| -> Line {
        let (mut points, mut from) = (Vec::new(), 0.0);
        for interval in &side.findings.timeline {
            let until = seconds(interval.until_us);
            if let Some(height) = height(interval, until - from) {
                points.extend(points.is_empty().then_some((from, height)));
                points.push((until, height));
            }
            from = until;
        }
        points.into_iter().collect()
    };
    let end = seconds(sides.iter().map(|side| side.findings.report.elapsed_us).max().unwrap_or(0));
    (Axis::linear(end, 0.001, |seconds| format!("{} s", rounded(seconds))), sides.iter().map(line).collect())
}

fn rates(label: &'static str, (across, lines): (Axis, Vec<Line>)) -> String {
    let highest = chart::points(&lines).map(|point| point.1).fold(0.0, f64::max);
    chart::svg(label, WIDTH, &across, &Axis::linear(highest * HEADROOM, 1.0, whole), &lines)
}

fn throughput(sides: &[Measured]) -> String {
    rates("throughput over time", over_time(sides, |interval, _| Some(interval.requests_per_second)))
}

/// The chart of failures with its heading, if there were any.
#[expect(clippy::cast_precision_loss, reason = "counts lie far below 2^53")]
fn failures(sides: &[Measured]) -> String {
    if sides.iter().flat_map(|side| &side.findings.timeline).all(|interval| interval.failed == 0) {
        return String::new();
    }
    let lines =
        over_time(sides, |interval, seconds| (seconds > 0.0).then(|| interval.failed as f64 / seconds));
    format!(r#"<h2 class="bad">Failures per second over time</h2>{}"#, rates("failures over time", lines))
}

fn latency_over_time(sides: &[Measured]) -> String {
    let plot = |label, us: fn(Percentiles) -> f64| {
        let (across, lines) = over_time(sides, |interval, _| Some(us(interval.latency?).max(1.0).log10()));
        chart::svg(label, WIDTH / 2.0, &across, &Axis::latency(&lines), &lines)
    };
    format!(
        r#"<h2>Latency over time</h2><div class="row"><div><h3>Median</h3>{}</div><div><h3>99th percentile</h3>{}</div></div>"#,
        plot("median latency over time", |latency| latency.p50_us),
        plot("99th percentile of latency over time", |latency| latency.p99_us),
    )
}

/// A chart for each kind of operation.
fn curves(sides: &[Measured]) -> String {
    let mut names = Vec::new();
    for operation in sides.iter().flat_map(|side| &side.findings.operations) {
        if !names.contains(&&operation.name) {
            names.push(&operation.name);
        }
    }
    names.iter().map(|name| format!("<div><h3>{}</h3>{}</div>", escape(name), curve(sides, name))).collect()
}

fn curve(sides: &[Measured], name: &str) -> String {
    let line = |side: &Measured| -> Line {
        let operation = side.findings.operations.iter().find(|operation| operation.name == name);
        let points = operation.into_iter().flat_map(|operation| &operation.curve);
        points.map(|(nines, us)| (*nines, us.max(1.0).log10())).collect()
    };
    let lines: Vec<Line> = sides.iter().map(line).collect();
    let percentile = |nines| format!("p{}", rounded(100.0 - 100.0 * 0.1_f64.powf(nines)));
    let across = Axis::decades(chart::points(&lines).map(|point| point.0), percentile);
    chart::svg("latency by percentile", WIDTH / 2.0, &across, &Axis::latency(&lines), &lines)
}

/// To three decimals.
fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

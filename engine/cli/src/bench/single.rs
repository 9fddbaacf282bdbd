//! The report of a run at one pace: throughput over time, and latency by percentile.

use super::chart::{self, Axis, Line};
use super::html::{self, WIDTH, escape};
use super::side::{Measured, Outcome};
use load::Findings;
use load::report::{COLUMNS, micros, whole};
use std::time::Duration;
use tool::terminal::exit::Failure;

/// The axis of throughput ends a little above the highest rate.
const HEADROOM: f64 = 1.1;

// With a fixed rate latency leads, because all sides that keep the rate have the same throughput.
impl Outcome for Findings {
    fn text(&self) -> String {
        Findings::text(self)
    }

    fn headline(&self) -> (&'static str, Option<f64>) {
        match self.report.open_loop {
            Some(_) => ("p99 latency", self.latency.map(|latency| latency.p99_us)),
            None => ("throughput", Some(self.report.requests_per_second)),
        }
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
        let rate = format!("<h2>Operations per second over time</h2>\n{}", throughput(sides));
        let table = html::tables(sides, &COLUMNS, Findings::rows);
        let latency =
            format!(r#"<h2>Latency by percentile</h2><div class="row">{}</div>{table}"#, curves(sides));
        if is_paced { [cards, latency, rate] } else { [cards, rate, latency] }.join("\n")
    }
}

fn throughput(sides: &[Measured]) -> String {
    let line = |side: &Measured| -> Line {
        let timeline = &side.findings.timeline;
        let seconds = |us| Duration::from_micros(us).as_secs_f64();
        let start = timeline.first().map(|first| (0.0, first.requests_per_second));
        let ends = timeline.iter().map(|interval| (seconds(interval.until_us), interval.requests_per_second));
        start.into_iter().chain(ends).collect()
    };
    let lines: Vec<Line> = sides.iter().map(line).collect();
    let (seconds, rate) =
        chart::points(&lines).fold((0.0, 0.0), |max, point| (point.0.max(max.0), point.1.max(max.1)));
    let across = Axis::linear(seconds, 0.001, |seconds| format!("{} s", rounded(seconds)));
    chart::svg("throughput over time", WIDTH, &across, &Axis::linear(rate * HEADROOM, 1.0, whole), &lines)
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

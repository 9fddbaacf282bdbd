//! The report as one HTML page that needs no script and no other file.

use super::chart::{self, Axis, Line};
use super::setting::{self, Facts};
use super::side::Measured;
use load::report::{COLUMNS, whole};
use load::{Requests, Workload};
use std::time::Duration;

/// The width of a chart across the page.
const WIDTH: f64 = 1000.0;
/// The axis of throughput ends a little above the highest rate.
const HEADROOM: f64 = 1.1;

/// The page of the `sides` that `command` measured.
pub(super) fn render(command: &str, workload: &Workload, requests: &Requests, sides: &[Measured]) -> String {
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>ringraft bench: {title}</title>
<style>{style}</style>
<h1>{title}</h1>
<pre>{command}</pre>
<div class="row">{cards}</div>
<h2>Operations per second over time</h2>
{throughput}
<h2>Latency by percentile</h2>
<div class="row">{curves}</div>
<div class="wide">{latencies}</div>
<div class="row"><div><h2>Load</h2>{load}</div><div><h2>Machine of the load client</h2>{machine}</div></div>
</html>
"#,
        title = escape(&setting::title(workload, requests)),
        style = include_str!("page.css"),
        command = escape(command),
        cards = (0..sides.len()).map(|side| card(sides, side)).collect::<String>(),
        throughput = throughput(sides),
        curves = curves(sides),
        latencies = latencies(sides),
        load = facts(&setting::load(workload, requests)),
        machine = facts(&setting::machine()),
    )
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// An element `tag` for each text.
fn elements(tag: &str, texts: &[impl AsRef<str>]) -> String {
    texts.iter().map(|text| format!("<{tag}>{}</{tag}>", escape(text.as_ref()))).collect()
}

/// A side's name in its colour, which makes it the legend of the charts.
fn legend(sides: &[Measured], side: usize) -> String {
    format!(r#"<span class="{}">&#9632; {}</span>"#, chart::colour(side), escape(&sides[side].server))
}

fn card(sides: &[Measured], side: usize) -> String {
    let findings = &sides[side].findings;
    let ratio = sides[side].ratio_to(&sides[0]).filter(|_| side > 0);
    format!(
        r#"<div class="card"><h3>{}</h3><strong>{}</strong> per second{}{}</div>"#,
        legend(sides, side),
        whole(findings.report.requests_per_second),
        ratio.map(|ratio| format!(", {ratio:.2} times the first")).unwrap_or_default(),
        elements("p", &findings.sentences()),
    )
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
        lines.iter().flatten().fold((0.0, 0.0), |max, point| (point.0.max(max.0), point.1.max(max.1)));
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
    let across = Axis::decades(lines.iter().flatten().map(|point| point.0), percentile);
    let time = |exponent| format!("{:?}", Duration::from_secs_f64(10_f64.powf(exponent) / 1e6));
    let up = Axis::decades(lines.iter().flatten().map(|point| point.1), time);
    chart::svg("latency by percentile", WIDTH / 2.0, &across, &up, &lines)
}

/// To three decimals.
fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

fn latencies(sides: &[Measured]) -> String {
    let mut rows = Vec::new();
    for (number, side) in sides.iter().enumerate() {
        rows.push(format!("<th>{}</th>{}", legend(sides, number), elements("th", &COLUMNS[1..])));
        rows.extend(side.findings.rows().iter().map(|row| elements("td", row)));
    }
    table(rows.into_iter())
}

fn facts(facts: &Facts) -> String {
    table(facts.iter().map(|(name, value)| elements("th", &[name]) + &elements("td", &[value])))
}

fn table(rows: impl Iterator<Item = String>) -> String {
    format!("<table>{}</table>", rows.map(|row| format!("<tr>{row}</tr>\n")).collect::<String>())
}

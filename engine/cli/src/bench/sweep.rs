//! `ringraft bench --sweep`: its flags, and its report of latency over rate.

use super::chart::{self, Axis, Line};
use super::html::{self, WIDTH};
use super::side::{Measured, Outcome};
use crate::arguments::added::Added;
use clap::builder::Resettable;
use clap::{ArgGroup, Args};
use load::curve::{COLUMNS, Curve};
use load::report::{Percentiles, Report, whole};
use tool::terminal::exit::Failure;

/// The first rate of a sweep without `--rate`.
pub(super) const FIRST_RATE: f64 = 1000.0;

// The flags of a sweep. A doc comment here would replace the help text of `bench`.
#[derive(Debug, Args)]
pub(crate) struct SweepArgs {
    /// Raise the rate from --rate (1000) until the server saturates, in steps of --duration (2s), and find the knee
    #[arg(long, conflicts_with_all = ["requests", "verify"])]
    sweep: bool,
    /// With --sweep: each rate over the one before
    #[arg(long, value_name = "FACTOR", default_value_t = 1.5, requires = "sweep")]
    sweep_factor: f64,
}

impl SweepArgs {
    /// The factor between the rates, if a sweep is asked for.
    pub(crate) fn factor(&self) -> Option<f64> {
        self.sweep.then_some(self.sweep_factor)
    }
}

impl Outcome for Curve {
    fn text(&self) -> String {
        Curve::text(self)
    }

    fn headline(&self) -> (&'static str, Option<f64>) {
        ("highest rate kept", self.kept_per_second)
    }

    fn figure(&self, value: f64) -> String {
        format!("{}/s", whole(value))
    }

    fn is_interrupted(&self) -> bool {
        self.interrupted
    }

    fn warnings(&self) -> Vec<String> {
        Curve::warnings(self)
    }

    fn judge(&self) -> Result<(), Failure> {
        // A step of a very low rate or a very short time may have had no request at all.
        let reports = self.steps.iter().filter(|step| step.saturated).map(|step| &step.findings.report);
        reports.filter(|report| self.knee.is_none() || report.gave_up.is_some()).try_for_each(Report::judge)
    }

    fn body(sides: &[Measured<Curve>]) -> String {
        let lead = |curve: &Curve| (curve.headline().1.map(whole), "per second kept");
        format!(
            "{}\n<h2>Latency over the offered rate</h2>\n\
            <p>A ring marks the knee, above which the median grows faster than the rate. \
            A dashed line leads through the rates that were not kept.</p>\n\
            <h3>Median</h3>{}\n<h3>99th percentile</h3>{}\n<h2>Steps</h2>{}",
            html::cards(sides, lead, Curve::sentences),
            plot("median latency over rate", sides, |latency| latency.p50_us),
            plot("99th percentile of latency over rate", sides, |latency| latency.p99_us),
            html::tables(sides, &COLUMNS, Curve::rows),
        )
    }
}

impl Added for SweepArgs {
    fn add_to(bench: clap::Command) -> clap::Command {
        SweepArgs::augment_args(bench)
            .group(ArgGroup::new("paced").args(["rate", "sweep"]).multiple(true))
            .mut_arg("arrival", |flag| flag.requires(Resettable::Reset).requires("paced"))
            .mut_arg("duration", |flag| flag.default_value_if("sweep", "true", "2s"))
    }

    fn read(flags: &clap::ArgMatches) -> Result<Self, clap::Error> {
        clap::FromArgMatches::from_arg_matches(flags)
    }
}

fn plot(label: &'static str, sides: &[Measured<Curve>], percentile: fn(Percentiles) -> f64) -> String {
    let point = |rate, latency| (rate, percentile(latency).max(1.0).log10());
    let line = |Measured { findings: curve, .. }: &Measured<Curve>| {
        let points = |saturated| {
            let steps = curve.steps.iter().filter(|step| step.saturated == saturated);
            steps.filter_map(|step| Some(point(step.offered_per_second, step.findings.latency?))).collect()
        };
        let knee = curve.knee.map(|knee| point(knee.per_second, knee.latency));
        Line { points: points(false), dashed: points(true), knee }
    };
    let lines: Vec<Line> = sides.iter().map(line).collect();
    let rate_max = chart::points(&lines).map(|point| point.0).fold(0.0, f64::max);
    let across = Axis::linear(rate_max, 1.0, |rate| format!("{}/s", whole(rate)));
    chart::svg(label, WIDTH, &across, &Axis::latency(&lines), &lines)
}

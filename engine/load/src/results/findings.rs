//! A [`Report`] with its details: each kind of operation, and the timeline.

use super::report::{ClassReport, Measured, Percentiles, Report, micros, whole};
use super::stats::Class;
use super::timeline::{Interval, longest_outage};
use crate::plan::pattern;
use serde::Serialize;
use std::time::Duration;
use tool::terminal::quantity::grouped;

/// A latency curve has this many points for each nine of its percentile.
const POINTS_PER_NINE: u32 = 10;
/// A latency curve ends at p99.999.
const NINES_MAX: u32 = 5;
/// A run gets a warning if nothing succeeds for this long.
const OUTAGE_MIN_US: u64 = 1_000_000;
/// With a fixed rate, this many requests must have been due in that time.
const OUTAGE_REQUESTS_MIN: f64 = 20.0;

/// All that a run found. As JSON it has the fields of its report, and its own beside them.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Findings {
    /// The totals.
    #[serde(flatten)]
    pub report: Report,
    /// The latency of all operations together; none without a request.
    pub latency: Option<Percentiles>,
    /// The kinds of operations of which at least one was due.
    pub operations: Vec<OperationReport>,
    /// Throughput and latency over the measured part.
    pub timeline: Vec<Interval>,
    /// Keys per second of the preload, if there was one.
    pub preload_per_second: Option<f64>,
    /// The requests that succeeded in the warm-up, which no other figure counts.
    pub warmup_requests: u64,
    /// The measured writes that were answered with nil or an empty list, such as pops that found nothing.
    pub empty_writes: u64,
    /// The text of the server's first error in the measured part.
    pub first_error: Option<String>,
}

/// One kind of operation.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct OperationReport {
    /// A command as it was given, an operation of YCSB, `reads` or `writes`.
    pub name: String,
    /// Its counts and latencies.
    #[serde(flatten)]
    pub class: ClassReport,
    /// Microseconds by the nines of their percentile (1 is p90, 2 is p99), as far as there are enough requests.
    #[serde(skip)]
    pub curve: Vec<(f64, f64)>,
}

impl OperationReport {
    /// The operations of a phase: its `kinds`, or without any its reads and writes.
    pub(crate) fn all(kinds: &[String], measured: &Measured) -> Vec<OperationReport> {
        let classes = match kinds {
            [] => vec![("reads", &measured.stats.reads), ("writes", &measured.stats.writes)],
            _ => kinds.iter().map(String::as_str).zip(&measured.kinds).collect(),
        };
        let due = classes.into_iter().filter(|(_, class)| class.latency.count() > 0);
        due.map(|(name, class)| OperationReport::new(name, class, measured.elapsed)).collect()
    }

    #[expect(clippy::cast_precision_loss, reason = "latencies lie far below 2^53 ns")]
    fn new(name: &str, class: &Class, elapsed: Duration) -> OperationReport {
        let point = |step| {
            let nines = f64::from(step) / f64::from(POINTS_PER_NINE);
            (nines, class.latency.quantile_ns(1.0 - 0.1_f64.powf(nines)) as f64 / 1e3)
        };
        let nines = class.latency.count().ilog10().clamp(1, NINES_MAX);
        let curve = (0..=nines * POINTS_PER_NINE).map(point).collect();
        OperationReport { name: name.to_owned(), class: ClassReport::new(class, elapsed), curve }
    }
}

impl Findings {
    /// The findings for people.
    pub fn text(&self) -> String {
        super::report::text(self.rows(), &self.sentences())
    }

    /// The rows of the table of latencies, under [`COLUMNS`](super::report::COLUMNS).
    pub fn rows(&self) -> Vec<Vec<String>> {
        self.report.rows(self.operations.iter().map(|operation| (operation.name.as_str(), &operation.class)))
    }

    /// The findings that a reader must not miss: those of the report, the longest outage, and odd commands.
    pub fn warnings(&self) -> Vec<String> {
        self.report.warnings().into_iter().chain(self.outage()).chain(self.literal_words()).collect()
    }

    /// The warning about words of the commands that look like placeholders and are none.
    pub(crate) fn literal_words(&self) -> Option<String> {
        let names = self.operations.iter().map(|operation| operation.name.as_str());
        let words = Vec::from_iter(names.flat_map(pattern::unknown)).join(", ");
        (!words.is_empty()).then(|| format!("NO PLACEHOLDER: every request had the same text for {words}"))
    }

    /// The sentence about writes that found nothing to do, if there were any.
    pub(crate) fn empty_writes_text(&self) -> Option<String> {
        let [empty, all] = [self.empty_writes, self.report.writes.requests].map(grouped);
        (self.empty_writes > 0)
            .then(|| format!("{empty} of {all} writes were answered with nil or an empty list"))
    }

    /// The warning about the longest time without a success, if that is a second or more. A server that refuses every request has none.
    pub fn outage(&self) -> Option<String> {
        let (from_us, length_us) = longest_outage(&self.timeline);
        let [from, length] = [from_us, length_us].map(|us| Duration::from_micros(us).as_secs_f64());
        let were_due =
            self.report.open_loop.is_none_or(|open| open.per_second * length >= OUTAGE_REQUESTS_MIN);
        (length_us >= OUTAGE_MIN_US && were_due && (self.report.requests > 0 || self.first_error.is_none()))
            .then(|| format!("OUTAGE: no request succeeded for {length:.1} s, from second {from:.1} on"))
    }

    /// The likely cause of the first error.
    fn advice(&self) -> Option<&'static str> {
        let mut words = self.operations.iter().flat_map(|operation| operation.name.split(' '));
        let has_zeros = words.any(|word| ["__rand_int__", "__key__"].contains(&word));
        (has_zeros && self.first_error.as_ref()?.contains("not an integer")).then_some(
            "__rand_int__ and __key__ have leading zeros: for an integer write __rand_int_MIN_MAX__",
        )
    }

    /// The lines below that table. With a fixed rate, latency comes first.
    pub fn sentences(&self) -> Vec<String> {
        let mut lines = self.report.sentences();
        let preload = self.preload_per_second.map(|rate| format!("preload: {} keys per second", whole(rate)));
        let warmup = (self.warmup_requests > 0).then(|| {
            format!("warm-up: {} more requests before the measured ones", grouped(self.warmup_requests))
        });
        let error = self.first_error.as_ref().map(|text| format!("first error: {text}"));
        lines.splice(1..1, [self.empty_writes_text(), preload, warmup, error].into_iter().flatten());
        lines.extend(self.advice().map(str::to_owned));
        if let Some((open, latency)) = self.report.open_loop.zip(self.latency) {
            let [p50, p99, p999] = [latency.p50_us, latency.p99_us, latency.p999_us].map(micros);
            lines.insert(
                0,
                format!(
                    "p50 {p50}, p99 {p99}, p99.9 {p999} at {} offered per second",
                    whole(open.per_second)
                ),
            );
        }
        lines
    }
}

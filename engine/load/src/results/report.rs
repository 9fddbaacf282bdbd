//! What a run found, for people and for programs.

use super::gaps::Gap;
use super::stats::{Class, Kinds, Latencies, Stats};
use super::timeline::Slice;
use crate::plan::verdict::{Verdict, Wrong};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tool::terminal::exit::{Exit, Failure};
use tool::terminal::output;
use tool::terminal::quantity::{grouped, latency};

/// A schedule that was this far behind, or of whose requests this part failed or was never sent, shows a server (or client)
/// that cannot keep the rate.
const SATURATED_LAG: Duration = Duration::from_secs(1);
const SATURATED_UNSERVED: f64 = 0.01;

/// The heads of the table of latencies.
pub const COLUMNS: [&str; 8] = ["", "requests", "per second", "p50", "p90", "p99", "p99.9", "max"];

/// The measured phase of a run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Measured {
    pub(crate) elapsed: Duration,
    pub(crate) stats: Stats,
    pub(crate) gap: Option<Gap>,
    /// The latencies of each of the driver's kinds of operations.
    pub(crate) kinds: Vec<Class>,
    pub(crate) timeline: Vec<Slice>,
    pub(crate) first_error: Option<String>,
}

/// How a run ended.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct End {
    pub(crate) interrupted: bool,
    pub(crate) gave_up: Option<String>,
}

/// What a run found. As JSON its fields are only ever added to; times are in microseconds.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The time from the first due request to the end of the last one.
    pub elapsed_us: u64,
    /// Requests that succeeded.
    pub requests: u64,
    /// Successful requests per second.
    pub requests_per_second: f64,
    /// Reads.
    pub reads: ClassReport,
    /// Writes.
    pub writes: ClassReport,
    /// The part of the reads that found a value; none without reads.
    pub hit_rate: Option<f64>,
    /// Requests that had no effect, by the server's error or by what happened.
    pub errors: BTreeMap<String, u64>,
    /// Writes of which it is not known whether they took effect, by what happened.
    pub outcome_unknown: BTreeMap<String, u64>,
    /// `-MOVED` answers followed.
    pub redirects: u64,
    /// Connections that broke.
    pub connections_broken: u64,
    /// How well the rate was kept; only for a run with a fixed rate.
    pub open_loop: Option<OpenLoop>,
    /// The longest gap between acknowledged writes; only if groups were watched.
    pub longest_silence: Option<Silence>,
    /// The verdict; only for a verified run.
    pub verified: Option<Verified>,
    /// The observer ended the run before its end.
    pub interrupted: bool,
    /// Why the run could not come to its end, if so.
    pub gave_up: Option<String>,
}

/// One class of requests.
#[derive(Debug, Clone, Serialize)]
pub struct ClassReport {
    /// Requests that succeeded.
    pub requests: u64,
    /// Successful requests per second.
    pub requests_per_second: f64,
    /// From the due time (with a rate) or the send (without) to the answer; none without requests. A request that failed or was
    /// never sent counts until the next success or the end of the run, and an error at least as the timeout.
    pub latency: Option<Percentiles>,
    /// From the send to the answer: what a client that waits for its server would have measured.
    pub service: Option<Percentiles>,
}

/// Latencies in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Percentiles {
    pub mean_us: f64,
    pub p50_us: f64,
    pub p90_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    pub max_us: f64,
}

/// How well the rate was kept.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct OpenLoop {
    /// The rate that was asked for.
    pub per_second: f64,
    /// Requests that were due and never sent.
    pub unsent: u64,
    /// The schedule's greatest lag behind its due times.
    pub lag_max_us: u64,
    /// The rate could not be kept, so the latencies show overload and not the server's normal behaviour.
    pub saturated: bool,
}

/// The longest time in which one group acknowledged no write.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Silence {
    /// The group.
    pub group: u32,
    /// The length of the gap.
    pub us: u64,
}

/// The judgement of a verified run.
#[derive(Debug, Clone, Serialize)]
pub struct Verified {
    /// Nothing acknowledged was lost, nothing read was wrong, every key was read back.
    pub clean: bool,
    /// Keys of the run.
    pub keys: u64,
    /// Keys read back at the end.
    pub keys_checked: u64,
    /// Acknowledged writes, from the first phase on.
    pub writes_acknowledged: u64,
    /// Keys with a write of unknown outcome.
    pub keys_in_doubt: u64,
    /// Values compared while the load ran.
    pub reads_checked: u64,
    /// The compared values that were stale or foreign.
    pub reads_wrong: u64,
    /// Keys that lost an acknowledged write or hold a foreign value.
    pub keys_wrong: u64,
    /// A few of the wrong values.
    pub examples: Vec<Wrong>,
}

impl Report {
    pub(crate) fn new(
        offered_per_second: Option<f64>,
        measured: &Measured,
        verdict: Option<Verdict>,
        end: End,
    ) -> Report {
        let Measured { elapsed, ref stats, gap, .. } = *measured;
        let requests = stats.completed();
        let reads = stats.hits + stats.misses;
        Report {
            elapsed_us: whole_us(elapsed),
            requests,
            requests_per_second: per_second(requests, elapsed),
            reads: ClassReport::new(&stats.reads, elapsed),
            writes: ClassReport::new(&stats.writes, elapsed),
            hit_rate: (reads > 0).then(|| ratio(stats.hits, reads)),
            errors: by_kind(&stats.errors),
            outcome_unknown: by_kind(&stats.unknown),
            redirects: stats.redirects,
            connections_broken: stats.breaks,
            open_loop: offered_per_second.map(|rate| open_loop(rate, stats)),
            longest_silence: gap.map(|gap| Silence { group: gap.group, us: gap.ns / 1000 }),
            verified: verdict.map(Verified::new),
            interrupted: end.interrupted,
            gave_up: end.gave_up,
        }
    }

    /// The report for people.
    pub fn text(&self) -> String {
        text(self.rows([("reads", &self.reads), ("writes", &self.writes)]), &self.sentences())
    }

    /// The rows of the table of latencies for named classes.
    pub(crate) fn rows<'a>(
        &self,
        classes: impl IntoIterator<Item = (&'a str, &'a ClassReport)>,
    ) -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        for (name, class) in classes {
            rows.extend(class.latency.map(|shown| class.row(name, &shown)));
            if let (Some(shown), Some(_)) = (class.service, self.open_loop) {
                rows.push(class.row(&format!("{name}, from send"), &shown));
            }
        }
        rows
    }

    /// The result of a command that produced this report.
    ///
    /// # Errors
    /// [`Exit::Failed`]: something acknowledged was lost, or something read was wrong. [`Exit::Timeout`]: the verdict
    /// is incomplete, or the run was given up. [`Exit::Unavailable`]: not one request was answered.
    pub fn judge(&self) -> Result<(), Failure> {
        if let Some(verified) = self.verified.as_ref().filter(|verified| !verified.clean) {
            let wrong = verified.keys_wrong + verified.reads_wrong > 0;
            let exit = if wrong { Exit::Failed } else { Exit::Timeout };
            return Err(Failure::new(exit, anyhow::anyhow!(verified.sentence())));
        }
        if self.requests == 0 && !self.interrupted {
            let was_none_due = self.failed() == 0
                && self.gave_up.is_none()
                && self.open_loop.is_some_and(|open| open.unsent == 0);
            let cause = if was_none_due { ": none was due at this rate in this time" } else { "" };
            return Err(Failure::unavailable(format!("not one request was answered as wanted{cause}")));
        }
        self.gave_up.as_ref().map_or(Ok(()), |why| Err(Failure::timeout(why)))
    }

    /// Requests that failed or have an unknown outcome.
    pub(crate) fn failed(&self) -> u64 {
        self.errors.values().chain(self.outcome_unknown.values()).sum()
    }

    /// The findings that a reader must not miss.
    pub fn warnings(&self) -> Vec<String> {
        let (failed, sent) = (self.failed(), self.failed() + self.requests);
        let errors = (failed > 0).then(|| {
            let percent = 100.0 * ratio(failed, sent);
            format!("ERRORS: {} of {} requests failed ({percent:.2} %)", grouped(failed), grouped(sent))
        });
        let saturated = self.open_loop.filter(|open| open.saturated).map(|open| {
            let [answered, offered] = [self.requests_per_second, open.per_second].map(whole);
            let lag = latency(Duration::from_micros(open.lag_max_us));
            format!(
                "SATURATED: {offered} per second were not kept: {answered} were served, up to {lag} behind"
            )
        });
        let gave_up = self.gave_up.as_ref().map(|why| format!("GIVEN UP: {why}"));
        let wrong = self.verified.as_ref().filter(|verified| !verified.clean).map(Verified::sentence);
        let moved = (self.errors.contains_key("MOVED") && self.redirects == 0).then(|| {
            "REDIRECTED: the servers answer MOVED, which only a run with --cluster follows".to_owned()
        });
        [wrong, errors, moved, saturated, gave_up].into_iter().flatten().collect()
    }

    fn summary(&self) -> String {
        let seconds = Duration::from_micros(self.elapsed_us).as_secs_f64();
        let (requests, rate) = (grouped(self.requests), whole(self.requests_per_second));
        let hits = self.hit_rate.map(|rate| format!(", {:.1} % of the reads found a value", rate * 100.0));
        format!("{requests} requests in {seconds:.2} s: {rate} per second{}", hits.unwrap_or_default())
    }

    /// The summary, and a line for each notable finding.
    pub(crate) fn sentences(&self) -> Vec<String> {
        let mut lines = vec![self.summary()];
        let counts = |kinds: &BTreeMap<String, u64>| {
            let counts = kinds.iter().map(|(kind, count)| format!("{} {kind}", grouped(*count)));
            counts.collect::<Vec<_>>().join(", ")
        };
        if !self.errors.is_empty() {
            lines.push(format!("errors: {}", counts(&self.errors)));
        }
        if !self.outcome_unknown.is_empty() {
            lines.push(format!("outcome unknown: {}", counts(&self.outcome_unknown)));
        }
        if self.failed() > 0 {
            lines.push("a failed request's latency lasts until the next success or the run's end, and after an error reply at least for --timeout".to_owned());
        }
        if self.connections_broken > 0 {
            lines.push(format!("connections broken: {}", grouped(self.connections_broken)));
        }
        if let Some(open) = self.open_loop.filter(|open| open.saturated) {
            let lag = latency(Duration::from_micros(open.lag_max_us));
            let (unsent, rate) = (grouped(open.unsent), whole(open.per_second));
            lines.push(format!(
                "SATURATED: {rate} per second were not kept: {lag} behind, {unsent} never sent, {} failed",
                grouped(self.failed())
            ));
        }
        if let Some(silence) = &self.longest_silence {
            let time = latency(Duration::from_micros(silence.us));
            lines.push(format!(
                "longest time without an acknowledged write: {time} (group {})",
                silence.group
            ));
        }
        lines.extend(self.interrupted.then(|| "interrupted before its end".to_owned()));
        lines.extend(self.gave_up.iter().map(|why| format!("given up: {why}")));
        lines.extend(self.verified.iter().map(Verified::sentence));
        lines
    }
}

impl ClassReport {
    pub(crate) fn new(class: &Class, elapsed: Duration) -> ClassReport {
        let requests = class.completed();
        ClassReport {
            requests,
            requests_per_second: per_second(requests, elapsed),
            latency: Percentiles::new(&class.latency),
            service: Percentiles::new(&class.service),
        }
    }

    fn row(&self, name: &str, shown: &Percentiles) -> Vec<String> {
        let mut row = vec![name.to_owned(), grouped(self.requests), whole(self.requests_per_second)];
        row.extend(shown.columns());
        row
    }
}

impl Percentiles {
    /// The last five columns of a table of latencies.
    pub(crate) fn columns(&self) -> [String; 5] {
        [self.p50_us, self.p90_us, self.p99_us, self.p999_us, self.max_us].map(micros)
    }

    #[expect(clippy::cast_precision_loss, reason = "latencies lie far below 2^53 ns")]
    pub(crate) fn new(latencies: &Latencies) -> Option<Percentiles> {
        let us = |part| latencies.quantile_ns(part) as f64 / 1e3;
        (latencies.count() > 0).then(|| Percentiles {
            mean_us: latencies.mean_ns() / 1e3,
            p50_us: us(0.5),
            p90_us: us(0.9),
            p99_us: us(0.99),
            p999_us: us(0.999),
            max_us: latencies.max_ns() as f64 / 1e3,
        })
    }
}

impl Verified {
    fn new(verdict: Verdict) -> Verified {
        let clean = verdict.is_clean();
        let mut examples = verdict.read_back.examples;
        examples.extend(verdict.reads.examples);
        Verified {
            clean,
            keys: verdict.keys,
            keys_checked: verdict.read_back.checked,
            writes_acknowledged: verdict.acknowledged,
            keys_in_doubt: verdict.in_doubt,
            reads_checked: verdict.reads.checked,
            reads_wrong: verdict.reads.wrong,
            keys_wrong: verdict.read_back.wrong,
            examples,
        }
    }

    /// The verdict in one sentence, or two with what is wrong.
    pub fn sentence(&self) -> String {
        let (checked, writes) = (grouped(self.keys_checked), grouped(self.writes_acknowledged));
        if self.clean {
            return format!(
                "every acknowledged write is still there ({checked} keys, {writes} writes checked)"
            );
        }
        let mut faults = Vec::new();
        if self.keys_wrong > 0 {
            faults.push(format!(
                "LOST: {} of {checked} keys do not hold what was acknowledged",
                self.keys_wrong
            ));
        }
        if self.reads_wrong > 0 {
            let reads = grouped(self.reads_checked);
            faults.push(format!("WRONG: {} of {reads} reads were stale or foreign", self.reads_wrong));
        }
        if self.keys_checked < self.keys {
            let unread = grouped(self.keys - self.keys_checked);
            faults
                .push(format!("NOT CHECKED: {unread} of {} keys could not be read back", grouped(self.keys)));
        }
        let shown = self.examples.iter().take(3).map(|wrong| {
            let found = wrong.found.map_or("a foreign value".to_owned(), |found| format!("write {found}"));
            let Wrong { key, at_least, at_most, .. } = wrong;
            format!("key {key} held {found}, not one of {at_least}..={at_most}")
        });
        faults.extend(shown);
        faults.join("; ")
    }
}

/// The table of latencies with sentences below it.
pub(crate) fn text(rows: Vec<Vec<String>>, sentences: &[String]) -> String {
    let mut table = output::table(&COLUMNS);
    output::align_numbers(&mut table, 1);
    table.add_rows(rows);
    format!("{table}\n{}", sentences.join("\n"))
}

fn open_loop(per_second: f64, stats: &Stats) -> OpenLoop {
    let due = stats.completed() + stats.failed() + stats.unsent;
    let unserved_part = if due == 0 { 0.0 } else { ratio(due - stats.completed(), due) };
    let lag = Duration::from_nanos(stats.lag_max_ns);
    OpenLoop {
        per_second,
        unsent: stats.unsent,
        lag_max_us: whole_us(lag),
        saturated: unserved_part > SATURATED_UNSERVED || lag > SATURATED_LAG,
    }
}

fn by_kind(kinds: &Kinds) -> BTreeMap<String, u64> {
    kinds.iter().map(|(kind, count)| (kind.to_owned(), count)).collect()
}

pub(crate) fn whole_us(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[expect(clippy::cast_precision_loss, reason = "counts lie far below 2^53")]
fn ratio(part: u64, of: u64) -> f64 {
    part as f64 / of as f64
}

#[expect(clippy::cast_precision_loss, reason = "counts lie far below 2^53")]
pub(crate) fn per_second(count: u64, elapsed: Duration) -> f64 {
    if elapsed.is_zero() { 0.0 } else { count as f64 / elapsed.as_secs_f64() }
}

/// A latency in microseconds for people.
pub fn micros(us: f64) -> String {
    latency(Duration::from_secs_f64(us / 1e6))
}

/// A rate for people: no digits behind the point.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "rates are positive and below 2^53"
)]
pub fn whole(rate: f64) -> String {
    grouped(rate.round() as u64)
}

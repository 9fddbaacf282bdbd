//! The counts of one thread, and their merging across threads.

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// Longer latencies are recorded as this.
const LATENCY_NS_MAX: u64 = 600_000_000_000;
/// The counts and microseconds of a saved run lie below this, so that their sums fit.
pub(crate) const SAVED_MAX: u64 = 1 << 46;

/// Latencies of one class of requests, in nanoseconds, to three digits and no finer than 8 ns.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(into = "SavedLatencies", try_from = "SavedLatencies")]
pub struct Latencies {
    all: Histogram<u64>,
    /// How many of them belong to requests that failed or were never sent.
    unserved: u64,
}

/// [`Latencies`] in a file.
#[derive(Serialize, Deserialize)]
struct SavedLatencies {
    /// Nanoseconds with their counts.
    buckets: Vec<(u64, u64)>,
    unserved: u64,
}

impl From<Latencies> for SavedLatencies {
    fn from(Latencies { all, unserved }: Latencies) -> SavedLatencies {
        let buckets = all.iter_recorded().map(|bucket| (bucket.value_iterated_to(), bucket.count_at_value()));
        SavedLatencies { buckets: buckets.collect(), unserved }
    }
}

impl TryFrom<SavedLatencies> for Latencies {
    type Error = &'static str;

    fn try_from(SavedLatencies { buckets, unserved }: SavedLatencies) -> Result<Latencies, &'static str> {
        let mut all = Latencies::new().all;
        buckets.into_iter().for_each(|(ns, count)| all.saturating_record_n(ns, count));
        let is_sound = (unserved..SAVED_MAX).contains(&all.len());
        is_sound.then_some(Latencies { all, unserved }).ok_or("a histogram has impossible counts")
    }
}

impl Latencies {
    fn new() -> Latencies {
        let all = Histogram::new_with_bounds(10, LATENCY_NS_MAX, 3).expect("bounds in order, three digits");
        Latencies { all, unserved: 0 }
    }

    /// Records one latency.
    pub fn record(&mut self, ns: u64) {
        self.all.saturating_record(ns);
    }

    fn record_unserved(&mut self, ns: u64, count: u64) {
        self.all.saturating_record_n(ns, count);
        self.unserved += count;
    }

    /// The number of latencies.
    pub fn count(&self) -> u64 {
        self.all.len()
    }

    /// The latency that the given part (0..=1) of the requests did not exceed, in nanoseconds.
    pub fn quantile_ns(&self, part: f64) -> u64 {
        self.all.value_at_quantile(part)
    }

    /// The longest, in nanoseconds.
    pub fn max_ns(&self) -> u64 {
        self.all.max()
    }

    /// The mean, in nanoseconds.
    pub fn mean_ns(&self) -> f64 {
        self.all.mean()
    }

    fn merge(&mut self, other: &Latencies) {
        self.unserved += other.unserved;
        self.all.add(&other.all).expect("all histograms have the same bounds");
    }
}

/// The time for which some requests have waited in vain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wait {
    pub(crate) requests: u64,
    pub(crate) due_ns: u64,
    /// None: they were never sent.
    pub(crate) sent_ns: Option<u64>,
    pub(crate) until_ns: u64,
}

/// Requests of one class, including those that failed or were never sent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Class {
    /// From the due time (open loop) or the send (closed loop) to the answer.
    pub latency: Latencies,
    /// From the send to the answer.
    pub service: Latencies,
}

impl Class {
    pub(crate) fn new() -> Class {
        Class { latency: Latencies::new(), service: Latencies::new() }
    }

    /// Adds a request that was answered at `now_ns`.
    pub(crate) fn record(&mut self, due_ns: u64, sent_ns: u64, now_ns: u64) {
        self.latency.record(now_ns.saturating_sub(due_ns));
        self.service.record(now_ns.saturating_sub(sent_ns));
    }

    /// Adds requests that failed or were never sent.
    pub(crate) fn record_unserved(&mut self, wait: Wait) {
        self.latency.record_unserved(wait.until_ns.saturating_sub(wait.due_ns), wait.requests);
        if let Some(sent_ns) = wait.sent_ns {
            self.service.record_unserved(wait.until_ns.saturating_sub(sent_ns), wait.requests);
        }
    }

    /// Requests that succeeded.
    pub(crate) fn completed(&self) -> u64 {
        self.latency.count() - self.latency.unserved
    }

    pub(crate) fn merge(&mut self, other: &Class) {
        self.latency.merge(&other.latency);
        self.service.merge(&other.service);
    }
}

/// Counts by a short name. There are few names, so a list serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kinds(Vec<(String, u64)>);

impl Kinds {
    /// Adds `count` to `kind`.
    pub fn add(&mut self, kind: &str, count: u64) {
        match self.0.iter_mut().find(|(name, _)| name == kind) {
            Some((_, total)) => *total += count,
            None => self.0.push((kind.to_owned(), count)),
        }
    }

    /// The sum of all counts.
    pub fn total(&self) -> u64 {
        self.0.iter().map(|(_, count)| count).sum()
    }

    /// Names and counts.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(name, count)| (name.as_str(), *count))
    }

    fn merge(&mut self, other: &Kinds) {
        for (kind, count) in other.iter() {
            self.add(kind, count);
        }
    }
}

/// All counts of one phase.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Stats {
    /// Reads.
    pub reads: Class,
    /// Writes.
    pub writes: Class,
    /// Reads that found a value.
    pub hits: u64,
    /// Reads that found none.
    pub misses: u64,
    /// Writes that were answered with nil or an empty list, such as pops that found nothing.
    #[serde(default)]
    pub empty_writes: u64,
    /// Requests that certainly had no effect, by the first word of the server's error or by what happened.
    pub errors: Kinds,
    /// Writes whose outcome is unknown, by what happened.
    pub unknown: Kinds,
    /// `-MOVED` answers that were followed.
    pub redirects: u64,
    /// Connections that broke.
    pub breaks: u64,
    /// Requests that were due and never sent (open loop).
    pub unsent: u64,
    /// How far the schedule was behind at worst, in nanoseconds (open loop).
    pub lag_max_ns: u64,
    /// When the thread's last request ended, on the run's clock.
    pub ended_ns: u64,
}

impl Default for Stats {
    fn default() -> Stats {
        Stats {
            reads: Class::new(),
            writes: Class::new(),
            hits: 0,
            misses: 0,
            empty_writes: 0,
            errors: Kinds::default(),
            unknown: Kinds::default(),
            redirects: 0,
            breaks: 0,
            unsent: 0,
            lag_max_ns: 0,
            ended_ns: 0,
        }
    }
}

impl Stats {
    /// Adds another thread's counts.
    pub fn merge(&mut self, other: &Stats) {
        self.reads.merge(&other.reads);
        self.writes.merge(&other.writes);
        self.hits += other.hits;
        self.misses += other.misses;
        self.empty_writes += other.empty_writes;
        self.errors.merge(&other.errors);
        self.unknown.merge(&other.unknown);
        self.redirects += other.redirects;
        self.breaks += other.breaks;
        self.unsent += other.unsent;
        self.lag_max_ns = self.lag_max_ns.max(other.lag_max_ns);
        self.ended_ns = self.ended_ns.max(other.ended_ns);
    }

    /// The latencies of reads and writes together.
    pub(crate) fn latencies(&self) -> Latencies {
        let mut all = self.reads.latency.clone();
        all.merge(&self.writes.latency);
        all
    }

    /// Requests that succeeded.
    pub fn completed(&self) -> u64 {
        self.reads.completed() + self.writes.completed()
    }

    /// Requests that failed or have an unknown outcome.
    pub fn failed(&self) -> u64 {
        self.errors.total() + self.unknown.total()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_percentiles_are_those_of_all_requests() {
        let mut rng = fastrand::Rng::with_seed(5);
        let mut threads = [Stats::default(), Stats::default(), Stats::default()];
        let mut all = Vec::new();
        for (position, thread) in threads.iter_mut().enumerate() {
            // Threads of very different speed: the mean of their percentiles would be far off.
            let scale = 10_000 * 100u64.pow(u32::try_from(position).unwrap());
            for _ in 0..1000 * (position + 1) {
                let ns = scale + rng.u64(0..scale);
                thread.writes.latency.record(ns);
                all.push(ns);
            }
        }
        let mut merged = Stats::default();
        threads.iter().for_each(|thread| merged.merge(thread));
        all.sort_unstable();
        assert_eq!(merged.writes.latency.count(), 6000);
        assert_eq!(merged.reads.latency.count(), 0);
        for (part, rank) in [(0.1, 600), (0.5, 3000), (0.9, 5400), (0.99, 5940), (0.999, 5994)] {
            let exact = all[rank - 1] as f64;
            let got = merged.writes.latency.quantile_ns(part) as f64;
            assert!((got / exact - 1.0).abs() < 0.01, "{part}: {got} for {exact}");
        }
    }

    #[test]
    fn kinds_and_extremes_are_merged() {
        let mut left = Stats { lag_max_ns: 5, ended_ns: 9, unsent: 1, ..Stats::default() };
        left.errors.add("TRYAGAIN", 2);
        let mut right = Stats { lag_max_ns: 7, ended_ns: 8, unsent: 2, ..Stats::default() };
        right.errors.add("LOADING", 1);
        right.errors.add("TRYAGAIN", 1);
        right.unknown.add("timed out", 4);
        left.merge(&right);
        assert_eq!(left.errors.iter().collect::<Vec<_>>(), [("TRYAGAIN", 3), ("LOADING", 1)]);
        assert_eq!((left.failed(), left.lag_max_ns, left.ended_ns, left.unsent), (8, 7, 9, 3));
    }

    #[test]
    fn a_latency_beyond_the_range_is_kept_as_the_longest() {
        let mut stats = Stats::default();
        stats.reads.latency.record(u64::MAX);
        assert_eq!(stats.completed(), 1);
        assert!(stats.reads.latency.max_ns() >= LATENCY_NS_MAX);
    }
}

//! The registry of metrics: INFO, `/metrics`, `status --json` and docs/reference/metrics.md are made of it.
//!
//! # To add a metric
//!
//! One line in `list.rs` declares it, with its kind and its help; one line counts it where it happens:
//! `turn.metrics().my_metric.add(1)`. A metric of the whole node is a line in `observe/metrics/mod.rs`. Then
//! `RINGRAFT_WRITE_DOCS=1 cargo test -p ringraft-node metrics` writes docs/reference/metrics.md anew.

mod list;
pub(crate) mod milestones;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use raft::Time;
use raftlog::Spread;

pub use list::ShardMetrics;

/// Something that a shard counts or measures.
pub(crate) trait Measure: Default {
    /// The type of value that the metric is set from.
    type Reading;
    /// Sets the metric.
    fn record(&self, reading: Self::Reading);
    /// The current value.
    fn value(&self) -> Value;
}

/// A metric that only grows from the node's start on.
#[derive(Default)]
pub struct Counter(AtomicU64);

/// A metric that goes up and down. A node's value is the sum over its shards.
#[derive(Default)]
pub struct Gauge(AtomicU64);

/// A metric whose value for a node is the maximum over its shards.
#[derive(Default)]
pub struct Greatest(AtomicU64);

/// The buckets of [`Times`]: one for each bound, and one for longer durations.
const BUCKETS: usize = Spread::BOUNDS_US.len() + 1;

/// A histogram of durations. Only its own shard adds to it.
#[derive(Default)]
pub struct Times {
    buckets: [AtomicU64; BUCKETS],
    total_us: AtomicU64,
}

impl Counter {
    /// Counts `more`.
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Relaxed);
    }

    /// Its value.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    /// Takes a count that is kept elsewhere.
    pub fn set(&self, count: u64) {
        self.0.store(count, Relaxed);
    }
}

impl Gauge {
    /// Its value.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    /// Sets the value.
    pub fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }
}

impl Greatest {
    /// Sets this shard's value.
    pub fn set(&self, value: u64) {
        self.record(value);
    }
}

impl Times {
    /// Records one duration.
    pub(crate) fn add(&self, took: Duration) {
        self.add_many(took, 1);
    }

    /// Records the same duration `count` times.
    pub(crate) fn add_many(&self, took: Duration, count: u64) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let grow =
            |place: &AtomicU64, more: u64| place.store(place.load(Relaxed).wrapping_add(more), Relaxed);
        grow(&self.buckets[Spread::place(us)], count);
        grow(&self.total_us, us.saturating_mul(count));
    }
}

impl Measure for Counter {
    type Reading = u64;

    fn record(&self, reading: u64) {
        self.0.store(reading, Relaxed);
    }

    fn value(&self) -> Value {
        Value::Counter(self.get())
    }
}

impl Measure for Gauge {
    type Reading = u64;

    fn record(&self, reading: u64) {
        self.set(reading);
    }

    fn value(&self) -> Value {
        Value::Gauge(self.get())
    }
}

impl Measure for Greatest {
    type Reading = u64;

    fn record(&self, reading: u64) {
        self.0.store(reading, Relaxed);
    }

    fn value(&self) -> Value {
        Value::Greatest(self.0.load(Relaxed))
    }
}

impl Measure for Times {
    type Reading = (Spread, u64);

    fn record(&self, (spread, total_us): (Spread, u64)) {
        for (bucket, count) in self.buckets.iter().zip(spread.counts()) {
            bucket.store(*count, Relaxed);
        }
        self.total_us.store(total_us, Relaxed);
    }

    fn value(&self) -> Value {
        let buckets = std::array::from_fn(|at| self.buckets[at].load(Relaxed));
        Value::Times(Distribution { buckets, total_us: self.total_us.load(Relaxed) })
    }
}

/// The latencies of the reads and writes that the leaders of some shards have answered.
pub(crate) fn latencies_of<'m>(shards: impl Iterator<Item = &'m ShardMetrics>) -> Distribution {
    let all = shards.flat_map(|shard| [shard.commit.value(), shard.read.value()]).reduce(Value::join);
    if let Some(Value::Times(all)) = all { all } else { Distribution::default() }
}

impl ShardMetrics {
    /// Starts the counters of INFO anew, for CONFIG RESETSTAT.
    pub fn reset_statistics(&self) {
        let of_clients = [&self.connections_total, &self.rejected_total, &self.commands_total];
        let others =
            [&self.received_bytes_total, &self.sent_bytes_total, &self.hits_total, &self.misses_total];
        of_clients.into_iter().chain(others).for_each(|counter| counter.set(0));
        self.evicted_keys.set(0);
        self.expired_fields.set(0);
        self.expired_before_reset.set(self.expired_keys.get());
    }

    /// The keys that have expired since the start or CONFIG RESETSTAT.
    pub fn expired_since_reset(&self) -> u64 {
        self.expired_keys.get().saturating_sub(self.expired_before_reset.get())
    }

    /// Counts the keys that a client's read found and missed.
    pub fn count_lookups(&self, found: u64, missed: u64) {
        if found > 0 {
            self.hits_total.add(found);
        }
        if missed > 0 {
            self.misses_total.add(missed);
        }
    }
}

/// The current value of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Counter(u64),
    Gauge(u64),
    Greatest(u64),
    Times(Distribution),
}

/// The number of durations in each bucket, and the sum of all durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Distribution {
    pub(crate) buckets: [u64; BUCKETS],
    pub(crate) total_us: u64,
}

impl Distribution {
    pub(crate) fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The durations that were added after `earlier`.
    pub(crate) fn since(&self, earlier: &Distribution) -> Distribution {
        Distribution {
            buckets: std::array::from_fn(|at| self.buckets[at].saturating_sub(earlier.buckets[at])),
            total_us: self.total_us.saturating_sub(earlier.total_us),
        }
    }

    /// The bucket bound that `percent` percent of the durations are within; 0 without durations.
    pub(crate) fn within(&self, percent: u64) -> u64 {
        let wanted = (self.count() * percent).div_ceil(100);
        let mut seen = 0;
        let place = self.buckets.iter().position(|count| {
            seen += count;
            seen >= wanted
        });
        let bound = place.and_then(|place| Spread::BOUNDS_US.get(place)).or(Spread::BOUNDS_US.last());
        if wanted == 0 { 0 } else { bound.copied().unwrap_or(0) }
    }

    /// The same percentile, interpolated within its bucket.
    pub(crate) fn estimate_us(&self, percent: u64) -> u64 {
        let bound = self.within(percent);
        let (before, inside) = self.buckets.split_at(Spread::place(bound));
        let rank = (self.count() * percent).div_ceil(100) - before.iter().sum::<u64>();
        bound / 2 + bound / 2 * rank.min(inside[0]) / inside[0].max(1)
    }
}

impl Value {
    /// Combines the values of two shards.
    pub(crate) fn join(self, other: Value) -> Value {
        match (self, other) {
            (Value::Counter(one), Value::Counter(two)) => Value::Counter(one + two),
            (Value::Gauge(one), Value::Gauge(two)) => Value::Gauge(one + two),
            (Value::Greatest(one), Value::Greatest(two)) => Value::Greatest(one.max(two)),
            (Value::Times(one), Value::Times(two)) => Value::Times(Distribution {
                buckets: std::array::from_fn(|at| one.buckets[at] + two.buckets[at]),
                total_us: one.total_us + two.total_us,
            }),
            _ => unreachable!("a metric has one kind"),
        }
    }
}

/// The names of a metric in the different outputs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Names {
    pub(crate) plain: &'static str,
    /// The names of a [`Times`] in INFO.
    pub(crate) count: &'static str,
    pub(crate) total_us: &'static str,
    pub(crate) half_us: &'static str,
    pub(crate) most_us: &'static str,
    /// The name of a [`Times`] as a histogram.
    pub(crate) seconds: &'static str,
}

/// A metric with its help and value.
pub(crate) struct Row {
    pub(crate) names: &'static Names,
    pub(crate) help: &'static str,
    pub(crate) value: Value,
}

/// Metrics that belong together.
#[cfg_attr(
    not(test),
    expect(dead_code, reason = "docs/reference/metrics.md, which a test writes, has titles")
)]
pub(crate) struct Section {
    pub(crate) title: &'static str,
    pub(crate) about: &'static str,
    pub(crate) rows: Vec<Row>,
}

impl Row {
    /// The metric as fields of INFO.
    pub(crate) fn fields(&self) -> Vec<(&'static str, u64)> {
        match self.value {
            Value::Counter(value) | Value::Gauge(value) | Value::Greatest(value) => {
                vec![(self.names.plain, value)]
            }
            Value::Times(times) => vec![
                (self.names.count, times.count()),
                (self.names.total_us, times.total_us),
                (self.names.half_us, times.within(50)),
                (self.names.most_us, times.within(99)),
            ],
        }
    }
}

/// The rates of a shard's clients.
#[derive(Default)]
pub struct Rates([PerSecond; 3]);

impl Rates {
    /// Looks at the counters, and sets the rates.
    pub fn measure(&mut self, now: Time, metrics: &ShardMetrics) {
        let pairs = [
            (&metrics.commands_total, &metrics.commands_per_second),
            (&metrics.received_bytes_total, &metrics.received_bytes_per_second),
            (&metrics.sent_bytes_total, &metrics.sent_bytes_per_second),
        ];
        for (rate, (total, per_second)) in self.0.iter_mut().zip(pairs) {
            per_second.set(rate.look(now, total.get()));
        }
    }
}

/// A rate per second, computed from samples of a counter.
#[derive(Default)]
pub(crate) struct PerSecond {
    seen: VecDeque<(Time, u64)>,
}

impl PerSecond {
    const WINDOW: Duration = Duration::from_secs(1);

    /// Adds the sample `count`, and returns the counter's growth in the last second.
    pub(crate) fn look(&mut self, now: Time, count: u64) -> u64 {
        self.seen.push_back((now, count));
        while self.seen.len() > 2 && self.seen[1].0 + PerSecond::WINDOW <= now {
            self.seen.pop_front();
        }
        let (since, before) = self.seen[0];
        let us = now.0.saturating_sub(since.0);
        count.saturating_sub(before).saturating_mul(1_000_000).checked_div(us).unwrap_or(0)
    }
}

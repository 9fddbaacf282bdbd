//! The last two minutes of a few metrics, so that the charts of the live page are full from its first second.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use runtime::CoreMeter;

use crate::directory::Directory;
use crate::metrics::{Distribution, Measure, ShardMetrics, Times, Value};
use crate::observe::metrics;

/// The time between two samples.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
const SAMPLES_MAX: usize = 121;
/// The recent percentiles are those of this many intervals.
const RECENT_INTERVALS: usize = 10;

/// The metrics of a sample, without their prefix.
const NAMES: [&str; 9] = [
    "commands_per_second",
    "commit_total",
    "commit_us_total",
    "read_total",
    "read_us_total",
    "lag_entries",
    "disk_free_bytes",
    "error_replies_total",
    "unavailable_replies_total",
];

/// The load of a shard in one interval.
struct ShardLoad {
    /// The part of the time in which its thread ran or waited for a core.
    busy_percent: u16,
    commands_per_second: u64,
}

/// The values of one moment.
struct Sample {
    /// In the order of [`NAMES`].
    metrics: [u64; NAMES.len()],
    /// The times of all writes since the node's start.
    commit: Distribution,
    /// The times of all reads since then.
    read: Distribution,
    shards: Vec<ShardLoad>,
}

impl Sample {
    fn take(directory: &Directory, meter: &mut CoreMeter) -> Sample {
        let all = metrics::all(directory);
        let value = |name| {
            all.iter()
                .find(|(known, _)| known.strip_prefix("ringraft_") == Some(name))
                .map_or(0, |(_, value)| *value)
        };
        let times = |of: fn(&ShardMetrics) -> &Times| match directory
            .shards
            .iter()
            .map(|shard| of(&shard.metrics).value())
            .reduce(Value::join)
        {
            Some(Value::Times(times)) => times,
            _ => unreachable!("a node has a shard, and joined times are times"),
        };
        let threads: Option<Vec<_>> = directory.shards.iter().map(|shard| shard.thread.get()).collect();
        let cores = threads.map(|threads| meter.measure(&threads)).unwrap_or_default();
        let shards = directory.shards.iter().enumerate().map(|(at, shard)| ShardLoad {
            busy_percent: cores.get(at).map_or(0, |core| core.busy / 10),
            commands_per_second: shard.metrics.commands_per_second.get(),
        });
        Sample {
            metrics: NAMES.map(value),
            commit: times(|metrics| &metrics.commit),
            read: times(|metrics| &metrics.read),
            shards: shards.collect(),
        }
    }
}

/// The samples, oldest first.
#[derive(Default)]
pub(super) struct History(Mutex<VecDeque<Sample>>);

impl History {
    /// Adds a sample of the present values. `meter` holds the threads' times from one sample to the next.
    pub(super) fn sample(&self, directory: &Directory, meter: &mut CoreMeter) {
        let sample = Sample::take(directory, meter);
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    /// An object with the list of values for each name, the percentiles of writes and reads, and the load of each shard.
    pub(super) fn json(&self) -> String {
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let samples = &*samples.make_contiguous();
        let metric =
            |(at, name): (usize, &&str)| series(name, samples.iter().map(|sample| sample.metrics[at]));
        let mut fields = Vec::from_iter(NAMES.iter().enumerate().map(metric));
        fields.push(percentiles("commit", &Vec::from_iter(samples.iter().map(|sample| sample.commit))));
        fields.push(percentiles("read", &Vec::from_iter(samples.iter().map(|sample| sample.read))));
        let shard = |at: usize| {
            let loads = samples.iter().map(|sample| &sample.shards[at]);
            let busy = series("busy_percent", loads.clone().map(|load| load.busy_percent.into()));
            format!(
                "{{{busy},{}}}",
                series("commands_per_second", loads.map(|load| load.commands_per_second))
            )
        };
        let shards = (0..samples.first().map_or(0, |sample| sample.shards.len())).map(shard);
        fields.push(format!("\"shards\":[{}]", Vec::from_iter(shards).join(",")));
        format!("{{{}}}", fields.join(","))
    }
}

fn series(name: &str, values: impl Iterator<Item = u64>) -> String {
    format!("\"{name}\":{:?}", Vec::from_iter(values))
}

/// The fields with the 99th percentile of each interval, and with the recent percentiles. They are 0 without requests.
fn percentiles(name: &str, totals: &[Distribution]) -> String {
    let each = totals.windows(2).map(|pair| pair[1].since(&pair[0]).within(99));
    let oldest = totals.get(totals.len().saturating_sub(RECENT_INTERVALS + 1));
    let recent = totals.last().zip(oldest).map(|(newest, oldest)| newest.since(oldest));
    let [p50, p90, p99] = [50, 90, 99].map(|percent| recent.map_or(0, |times| times.within(percent)));
    let each = series(&format!("{name}_us_p99"), each);
    format!("{each},\"{name}_us_recent\":{{\"p50\":{p50},\"p90\":{p90},\"p99\":{p99}}}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::metrics::tests::node;

    #[test]
    fn recent_percentiles_forget_a_stall_and_each_shard_has_its_load() {
        let (node, history, mut meter) = (node(2), History::default(), CoreMeter::default());
        assert!(history.json().ends_with(r#""shards":[]}"#));
        let metrics = &node.shards[1].metrics;
        let mut second_with_a_write_of = |us| {
            metrics.commit.add(Duration::from_micros(us));
            metrics.error_replies_total.add(3);
            metrics.commands_per_second.set(7);
            history.sample(&node, &mut meter);
            history.json()
        };
        let [.., json] = [100, 60_000, 100].map(&mut second_with_a_write_of);
        for field in [
            r#""error_replies_total":[3, 6, 9]"#,
            r#""commit_us_p99":[65536, 128],"commit_us_recent":{"p50":128,"p90":65536,"p99":65536}"#,
            r#""read_us_p99":[0, 0]"#,
            r#""commands_per_second":[0, 0, 0]},{"busy_percent":[0, 0, 0],"commands_per_second":[7, 7, 7]}]"#,
        ] {
            assert!(json.contains(field), "{json} lacks {field}");
        }
        let [.., with_stall, without] = [100; RECENT_INTERVALS - 1].map(second_with_a_write_of);
        assert!(with_stall.contains(r#"{"p50":128,"p90":128,"p99":65536}"#), "{with_stall}");
        assert!(without.contains(r#"{"p50":128,"p90":128,"p99":128}"#), "{without}");
    }
}

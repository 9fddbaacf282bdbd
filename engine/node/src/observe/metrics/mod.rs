//! The metrics of a whole node: those of its shards joined, and its own.

#[cfg(test)]
pub(super) mod tests;
mod text;

use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::{GroupId, Role, Standing};

use crate::base::serial::Serial;
use crate::directory::Directory;
use crate::metrics::{Names, Row, Section, Value};
pub(crate) use text::{Format, Naming};

/// The metrics that concern the node as a whole.
fn of_node(directory: &Directory) -> Section {
    macro_rules! rows {
        ($($name:literal: $kind:ident = $value:expr, $help:literal;)*) => {
            vec![$(Row {
                names: const { &Names { plain: $name, count: "", total_us: "", half_us: "", most_us: "", seconds: "" } },
                help: $help,
                value: Value::$kind($value),
            },)*]
        };
    }
    let table = directory.table();
    let groups = || table.founded_groups().filter_map(|id| directory.groups.get(id));
    let that_are = |standing: Standing| groups().filter(|group| group.standing == standing).count() as u64;
    let stopped = |id: &GroupId| directory.groups.members(*id).stopped.is_some();
    let differs = |id: GroupId| Some((u64::from(id.0), directory.groups.members(id).differs_at?.0));
    let differing: Vec<_> = table.groups().filter_map(differs).collect();
    let (group, entry) = differing.first().copied().unwrap_or_default();
    let usage = runtime::Usage::of_process();
    let now = crate::base::clock::now();
    let may_lose = super::readiness::Quorums::of(directory, now).may_lose();
    let sick = directory.sick();
    let rows = rows! {
        "ringraft_groups_led": Gauge = groups().skip(1).filter(|group| group.role == Role::Leader).count() as u64,
            "groups that this node leads";
        "ringraft_groups_leaderless": Gauge = groups().filter(|group| group.leader.is_none()).count() as u64,
            "groups of which this node knows no leader; their keys are not served here";
        "ringraft_leader_changes_total": Counter = directory.groups.leader_changes.load(Ordering::Relaxed),
            "how often a group has got another leader, by an election or by a planned move";
        "ringraft_lag_entries": Gauge = lag_entries(directory), "the most entries that a replica of this node has heard of and has not applied";
        "ringraft_groups_behind": Gauge = super::readiness::groups_behind(directory).count() as u64,
            "replicas that have not caught up with their leaders, so that the node is not ready: `ringraft status` says what the first one lacks";
        "ringraft_groups_recovering": Gauge = that_are(Standing::Recovering),
            "replicas that lack what they had acknowledged: they neither vote nor lead until they have it again. If this lasts, see whether those groups have leaders";
        "ringraft_groups_faulted": Gauge = that_are(Standing::Faulted),
            "replicas whose history contradicts their group's, out of service: remove the node and add it again";
        "ringraft_groups_stopped": Gauge = table.groups().filter(stopped).count() as u64,
            "replicas whose state machine cannot get past an entry: `ringraft status` names it";
        "ringraft_groups_differing": Gauge = differing.len() as u64,
            "replicas whose machine wrote something else than their leader's: it is not deterministic";
        "ringraft_differing_group": Gauge = group, "the first of those groups, or 0";
        "ringraft_differing_entry": Gauge = entry, "the first entry at which that group differs, or 0";
        "ringraft_machine_version": Gauge = directory.machine.of_data().version.into(), "the version of the machine that is in force";
        "ringraft_applied_total": Counter = groups().skip(1).map(|group| group.applied.0).sum(),
            "entries applied by the groups of this node";
        "ringraft_nodes_missing": Gauge = directory.address_book.troubles().len() as u64,
            "other nodes that this one does not reach: `ringraft status` says why";
        "ringraft_nodes_sick": Gauge = sick.len() as u64, "nodes that are slow, have a broken link, or have a disk that does not answer";
        "ringraft_sick_node": Gauge = sick.first().map_or(0, |(node, _)| node.0.into()), "the first of those nodes, or 0";
        "ringraft_nodes_spare": Gauge = may_lose.unwrap_or(0) as u64, "how many more nodes may fail before some group loses its quorum";
        "ringraft_copies_missing": Gauge = super::readiness::copies_missing(directory) as u64,
            "how many copies some group has fewer than it should, in a cluster from which nodes were removed";
        "ringraft_certificate_end_timestamp_seconds": Gauge = directory.tls.certificates_end().unwrap_or(0),
            "when the first certificate in `--tls-cert` ends, in seconds since 1970; 0: the node has none";
        "ringraft_level": Gauge = u64::from(directory.level().0), "the feature level of the cluster";
        "ringraft_cpu_user_us_total": Counter = micros(usage.user), "processor time of the process, in steps of 10 ms";
        "ringraft_cpu_system_us_total": Counter = micros(usage.system), "processor time that the kernel has spent for the process";
        "ringraft_memory_bytes": Gauge = usage.memory_bytes, "memory of the process that is resident";
        "ringraft_memory_bytes_peak": Gauge = usage.memory_bytes_peak, "the most memory that has been resident";
    };
    Section { title: "The node", about: "", rows }
}

/// The most entries that a replica has heard of and has not applied.
fn lag_entries(directory: &Directory) -> u64 {
    let lag =
        |group| Some(directory.groups.newest(group).0.saturating_sub(directory.groups.get(group)?.applied.0));
    directory.table().founded_groups().filter_map(lag).max().unwrap_or(0)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The metrics of all shards, joined.
fn of_shards(directory: &Directory) -> Vec<Section> {
    let mut all = directory.shards.iter().map(|shard| shard.metrics.sections());
    let mut joined = all.next().unwrap_or_default();
    for sections in all {
        let others = sections.iter().flat_map(|section| &section.rows);
        for (row, other) in joined.iter_mut().flat_map(|section| &mut section.rows).zip(others) {
            row.value = row.value.join(other.value);
        }
    }
    joined.push(of_serial(directory));
    joined
}

/// The commands that stayed on one core, by reason.
fn of_serial(directory: &Directory) -> Section {
    static NAMES: std::sync::LazyLock<Vec<Names>> = std::sync::LazyLock::new(|| {
        Vec::from_iter(Serial::ALL.iter().map(|reason| Names {
            plain: reason.metric(),
            count: "",
            total_us: "",
            half_us: "",
            most_us: "",
            seconds: "",
        }))
    });
    let row = |(reason, names): (&Serial, _)| Row {
        names,
        help: reason.sentence(),
        value: Value::Counter(directory.shards.iter().map(|shard| shard.serial.get(*reason)).sum()),
    };
    Section {
        title: "Commands on one core",
        about: "Each of these counts the commands that their group's shard applied alone for one reason. Compare them with `round_commands_total`.",
        rows: Serial::ALL.iter().zip(&*NAMES).map(row).collect(),
    }
}

/// All metrics of a node, as names and numbers.
pub fn all(directory: &Directory) -> Vec<(&'static str, u64)> {
    let sections = [of_node(directory)].into_iter().chain(of_shards(directory));
    sections.flat_map(|section| section.rows).flat_map(|row| row.fields()).collect()
}

/// One metric of a node, with all of its shards joined. docs/reference/metrics.md lists them.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Metric {
    /// Its name, as Prometheus has it.
    pub name: &'static str,
    /// What it means.
    pub help: &'static str,
    /// Its present value.
    pub value: MetricValue,
}

/// The value of a [`Metric`].
#[derive(Clone, Debug, PartialEq)]
pub enum MetricValue {
    /// A number that only grows while the node runs.
    Counter(u64),
    /// Any other number.
    Gauge(u64),
    /// A distribution of times, in seconds.
    Histogram {
        /// Each upper bound with the count of all times up to it. The last bound is infinite.
        buckets: Vec<(f64, u64)>,
        /// The sum of all times.
        sum: f64,
    },
}

/// All metrics of a node, for a program's own registry.
pub fn typed(directory: &Directory) -> Vec<Metric> {
    let seconds = |us: u64| Duration::from_micros(us).as_secs_f64();
    let metric = |Row { names, help, value }| match value {
        Value::Counter(count) => Metric { name: names.plain, help, value: MetricValue::Counter(count) },
        Value::Gauge(now) | Value::Greatest(now) => {
            Metric { name: names.plain, help, value: MetricValue::Gauge(now) }
        }
        Value::Times(times) => {
            let bounds = raftlog::Spread::BOUNDS_US.into_iter().map(seconds).chain([f64::INFINITY]);
            let buckets = bounds
                .enumerate()
                .map(|(at, bound)| (bound, times.buckets.iter().take(at + 1).sum()))
                .collect();
            Metric {
                name: names.seconds,
                help,
                value: MetricValue::Histogram { buckets, sum: seconds(times.total_us) },
            }
        }
    };
    [of_node(directory)]
        .into_iter()
        .chain(of_shards(directory))
        .flat_map(|section| section.rows)
        .map(metric)
        .collect()
}

/// All metrics of a node in Prometheus's text format. It has no line that ends it, so a program's own may follow.
pub fn as_text(directory: &Directory) -> String {
    Format::Prometheus.text(directory, Naming::All).replace("# EOF\n", "")
}

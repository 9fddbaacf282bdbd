use std::sync::Arc;

use raft::NodeId;

use raft::Time;

use crate::access::Access;
use crate::address_book::{AddressBook, SystemNames};
use crate::base::placement::Placement;
use crate::metrics::PerSecond;
use crate::observe::metrics::*;

pub(crate) fn node(shards: u16) -> Directory {
    let addresses = AddressBook::new(NodeId(1), Vec::new(), Arc::new(SystemNames));
    Directory::new(
        NodeId(1),
        (Placement { shards, groups: 4 }, crate::members::Table::founded(4)),
        addresses,
        Access::default(),
    )
}

fn of(directory: &Directory, name: &str) -> u64 {
    all(directory).into_iter().find(|(known, _)| *known == name).unwrap().1
}

#[test]
fn shards_are_joined_by_kind() {
    let node = node(2);
    for (shard, metrics) in (1..).zip(node.shards.iter().map(|shard| &shard.metrics)) {
        let mut stats = raftlog::Stats::default();
        (stats.batches, stats.is_full, stats.written.longest_us) = (shard, true, shard * 10);
        metrics.record_log(&stats);
        metrics.commands_total.add(shard);
        metrics.commit.add(Duration::from_micros(shard * 100));
    }
    assert_eq!((of(&node, "ringraft_log_batches_total"), of(&node, "ringraft_log_full")), (3, 2));
    assert_eq!((of(&node, "ringraft_log_write_us_max"), of(&node, "ringraft_commands_total")), (20, 3));
    assert_eq!((of(&node, "ringraft_commit_total"), of(&node, "ringraft_commit_us_total")), (2, 300));
    assert_eq!((of(&node, "ringraft_commit_us_p50"), of(&node, "ringraft_commit_us_p99")), (128, 256));
}

#[test]
fn a_histogram_counts_upwards_and_each_family_stands_once() {
    let node = node(2);
    node.metrics(1).read.add(Duration::from_micros(33));
    let text = Format::OpenMetrics.text(&node, Naming::All);
    assert!(text.contains("\nringraft_read_seconds_bucket{shard=\"1\",le=\"0.000032\"} 0\n"), "{text}");
    assert!(text.contains("\nringraft_read_seconds_bucket{shard=\"1\",le=\"0.000064\"} 1\n"), "{text}");
    assert!(text.contains("\nringraft_read_seconds_bucket{shard=\"1\",le=\"+Inf\"} 1\n"), "{text}");
    assert!(text.contains("\nringraft_read_seconds_sum{shard=\"1\"} 0.000033\n"), "{text}");
    assert!(text.ends_with("\n# EOF\n"));
    let mut families: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
    let count = families.len();
    families.sort_unstable();
    families.dedup();
    assert_eq!(families.len(), count);
}

#[test]
fn times_stand_in_seconds_beside_their_released_names() {
    let node = node(1);
    node.metrics(0).log_wait_us_total.add(1_500_000);
    node.metrics(0).time_ahead_ms_max.set(2500);
    let [all, standard] =
        [Naming::All, Naming::Standard].map(|naming| Format::Prometheus.text(&node, naming));
    for line in
        ["_log_wait_seconds_total{shard=\"0\"} 1.500000\n", "_time_ahead_max_seconds{shard=\"0\"} 2.500000\n"]
    {
        assert!(all.contains(line) && standard.contains(line), "{line}");
    }
    assert!(all.contains("\nringraft_log_wait_us_total{shard=\"0\"} 1500000\n"));
    let names = standard.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    assert_eq!(Vec::from_iter(names.filter(|name| name.contains("_us_") || name.contains("_ms_"))), [""; 0]);
}

#[test]
fn a_rate_is_that_of_the_last_second() {
    let mut rate = PerSecond::default();
    let at = |tenths: u64| Time(tenths * 100_000);
    let seen: Vec<u64> = (0..40).map(|tenth| rate.look(at(tenth), tenth.min(20) * 100)).collect();
    assert_eq!((seen[0], seen[5], seen[20], seen[25], seen[39]), (0, 1000, 1000, 500, 0));
}

/// Generates docs/reference/metrics.md from the registry.
fn page() -> String {
    let mut page = String::from(INTRODUCTION);
    let node = node(1);
    for Section { title, about, rows } in of_shards(&node).into_iter().chain([of_node(&node)]) {
        page += &format!("\n## {title}\n\n");
        if !about.is_empty() {
            page += &format!("{about}\n\n");
        }
        page += "| field | what it says, and what to do about it |\n|---|---|\n";
        for row in rows {
            let name = match row.value {
                Value::Times(_) => format!("{}*", row.names.total_us.trim_end_matches("us_total")),
                _ => row.names.plain.to_owned(),
            };
            page += &format!("| `{name}` | {} |\n", row.help);
        }
    }
    page
}

const INTRODUCTION: &str = "\
# Metrics

A node shows these metrics in `INFO ringraft` and `ringraft status --json`, for all of its shards together. With `--http HOST:PORT` it also serves them
to Prometheus at `/metrics`, with a label for each shard. [Monitoring](../guide/monitoring.md) has the alert rules and the dashboard.

The values are at most a tenth of a second old. A name that ends in `_total` only grows while the node runs. For a name that ends in `_max`, and for what
belongs to the whole node, such as the free space, the value of a node is the greatest of its shards; for all others it is their sum. `_us` stands for microseconds.

Prometheus measures time in seconds, so `/metrics` has each name that ends in `_us_total` also as `_seconds_total`, and each that ends in `_us_max` or `_ms_max` also as
`_max_seconds`. `/metrics/standard` leaves the names with `_us` and `_ms` out, and passes `promtool check metrics`. Both have `ringraft_build_info`, whose label `version` names the release.

A shard reads its clock once in a turn. A long turn therefore makes the writes that are under way look longer, as it does for their clients.

<!-- `RINGRAFT_WRITE_DOCS=1 cargo test -p ringraft-node metrics` writes this page. -->
";

#[test]
fn the_page_says_what_the_registry_says() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
    if std::env::var_os("RINGRAFT_WRITE_DOCS").is_some() {
        std::fs::write(path, page()).unwrap();
    }
    let written = std::fs::read_to_string(path).unwrap();
    assert!(written == page(), "docs/reference/metrics.md is outdated: run the command that it names");
}

#[test]
fn prometheus_gets_every_metric() {
    let node = node(2);
    let text = as_text(&node);
    for Metric { name, .. } in typed(&node) {
        assert!(text.contains(&format!("\n{name}")), "{name}");
    }
}

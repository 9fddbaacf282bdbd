//! The rate of one node over the number of its shards.
//!
//! The client is that of `ringraft bench`, because `redis-benchmark --cluster` uses only one slot for each connection.

use std::net::SocketAddr;
use std::ops::ControlFlow;

use anyhow::Context;
use ringraft::cli::load::{Bound, Workload};
use testkit::process::{Options, Redirect};

use super::setup::Setup;
use crate::host;
use crate::keyspace::{self, KEYS, VALUE_BYTES};
use crate::load::Run;
use crate::peers::report::{Figure, Section};
use crate::peers::servers::Server;
use crate::peers::servers::ours::Nodes;
use crate::snapshot::nodes;

/// The command, its percentage of reads, and the pipeline.
const ROWS: [(&str, u8, usize); 4] = [("SET", 0, 16), ("GET", 100, 16), ("SET", 0, 128), ("GET", 100, 128)];
const CONNECTIONS_PER_THREAD: u16 = 64;

pub(super) fn measure(setup: &Setup<'_>) -> anyhow::Result<Vec<Section>> {
    let (mut names, mut sides) = (Vec::new(), Vec::new());
    for shards in (0..=setup.cores.ilog2()).map(|power| 1 << power) {
        let node = Nodes::start(&Options { redirect: Redirect::Moved, ..setup.options(1, shards)? }, None)?;
        keyspace::fill(node.leader()?.0)?;
        names.push(format!("{shards} shard{}", if shards == 1 { "" } else { "s" }));
        sides.push(node);
    }
    let threads = setup.cores.div_ceil(4);
    let connections = usize::from(threads * CONNECTIONS_PER_THREAD);
    let rows = ROWS.map(|(name, _, pipeline)| format!("{name}, pipeline {pipeline}"));
    let results = setup.turns.measure(rows.into(), names, |row, side, requests| {
        let (_, reads_percent, pipeline) = ROWS[row];
        let workload = |address: SocketAddr| Workload {
            targets: vec![address],
            cluster: true,
            threads: threads.into(),
            connections,
            pipeline,
            reads_percent,
            keys: KEYS,
            value_bytes: VALUE_BYTES,
            bound: Bound::Requests(requests),
            ..Workload::default()
        };
        setup.account(&sides[side], |address| send(&workload(address)))
    })?;
    let caption = format!(
        "One node with `--redirect moved` serves {connections} connections of a cluster client, \
        with values of {VALUE_BYTES} bytes.\nThe client takes up to {threads} of the {} cores.",
        setup.cores
    );
    Ok(vec![Section::new("shards", "Shards", &caption, Figure::Rate, &results).over_first()])
}

/// Runs a load. The client's CPU is the mean of its threads, as each has a core for its limit.
pub(super) fn send(workload: &Workload) -> anyhow::Result<Run> {
    let before = host::cpu_time(std::process::id())?;
    let report = nodes::run(workload, &mut || ControlFlow::Continue(()))?;
    let client_cpu =
        host::cpu_time(std::process::id())?.saturating_sub(before) / u32::try_from(workload.threads)?;
    let latency = report.reads.latency.or(report.writes.latency).context("no request was answered")?;
    let (p50_ms, p99_ms) = (latency.p50_us / 1e3, latency.p99_us / 1e3);
    Ok(Run { requests: report.requests, rate: report.requests_per_second, p50_ms, p99_ms, client_cpu })
}

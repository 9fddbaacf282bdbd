//! Latency at a rate that a server can take: where it is saturated, a percentile only says how many clients wait.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::Context;
use ringraft::cli::load::schedule::Arrival;
use ringraft::cli::load::{Bound, Pace, Workload};

use crate::keyspace::{KEYS, VALUE_BYTES};
use crate::load::{CONNECTIONS, Operation};
use crate::snapshot::nodes;

/// The 99th percentile in milliseconds, from when each request was due, of `per_second` requests for `time`.
pub fn p99_ms(
    address: SocketAddr,
    operation: Operation,
    per_second: f64,
    time: Duration,
) -> anyhow::Result<f64> {
    let is_read = operation == Operation::Get;
    let workload = Workload {
        targets: vec![address],
        connections: usize::try_from(CONNECTIONS)?,
        pipeline: 16,
        pace: Pace::Open { per_second, arrival: Arrival::Poisson },
        reads_percent: if is_read { 100 } else { 0 },
        keys: KEYS,
        value_bytes: VALUE_BYTES,
        bound: Bound::Time(time),
        ..Workload::default()
    };
    let report = nodes::run(&workload, &mut || ControlFlow::Continue(()))?;
    let class = if is_read { report.reads } else { report.writes };
    Ok(class.latency.context("requests were answered")?.p99_us / 1e3)
}

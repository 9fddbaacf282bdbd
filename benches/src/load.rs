//! Load from `redis-benchmark`, unmodified.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use crate::host;
use crate::keyspace::{self, VALUE_BYTES};

/// Connections of a load, unless their number is what is compared.
pub const CONNECTIONS: u64 = 64;

/// A run that takes longer hangs: it was given requests for a few seconds.
const RUN_SECONDS_MAX: &str = "300";

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// SET of a random key.
    Set,
    /// GET of a random key.
    Get,
    /// A comparison of a random key's value, which holds, and two puts. `redis-benchmark` has no such test.
    Transaction,
    /// A put, timed until a watcher has its event. `redis-benchmark` has no such test.
    Watch,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Operation::Set => "set",
            Operation::Get => "get",
            Operation::Transaction => "txn",
            Operation::Watch => "watch",
        }
    }
}

/// One kind of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// What is asked.
    pub operation: Operation,
    /// Connections, each a client of its own.
    pub connections: u64,
    /// Requests per connection that are sent at once.
    pub pipeline: u64,
}

impl Shape {
    /// As in `set_p16`.
    pub fn name(self) -> String {
        format!("{}_p{}", self.operation.name(), self.pipeline)
    }
}

/// What one run of a load client reports, and cost.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// Requests.
    pub requests: u64,
    /// Requests per second.
    pub rate: f64,
    /// Median latency in milliseconds.
    pub p50_ms: f64,
    /// 99th percentile.
    pub p99_ms: f64,
    /// CPU time that the client used.
    pub client_cpu: Duration,
}

/// Sends `requests` of a shape to `address` and waits for all replies.
pub fn run(address: SocketAddr, shape: Shape, requests: u64) -> anyhow::Result<Run> {
    let requests = requests.max(shape.connections * shape.pipeline);
    run_command(command(address, shape, requests), requests)
}

/// Runs a command that sends `requests` of one test, and reads what it reports.
pub fn run_command(mut command: Command, requests: u64) -> anyhow::Result<Run> {
    let before = host::ended_children_cpu_time()?;
    let output = command.output();
    let output = output.context("redis-benchmark (Debian: redis-tools)")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let client_cpu = host::ended_children_cpu_time()?.saturating_sub(before);
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        bail!("redis-benchmark ({RUN_SECONDS_MAX} s at most): {}\n{text}{errors}", output.status);
    }
    let [rate, p50_ms, p99_ms] = parse(&text).with_context(|| text.into_owned())?;
    Ok(Run { requests, rate, p50_ms, p99_ms, client_cpu })
}

/// `redis-benchmark` for a server, with the output that [`run_command`] reads.
pub fn benchmark(address: SocketAddr) -> Command {
    benchmark_with(Path::new("redis-benchmark"), address)
}

/// [`benchmark`] with the `redis-benchmark` at `program`.
pub fn benchmark_with(program: &Path, address: SocketAddr) -> Command {
    let mut command = Command::new("timeout");
    command.arg(RUN_SECONDS_MAX).arg(program);
    command.args(["-h", &address.ip().to_string(), "-p", &address.port().to_string(), "--csv"]);
    command
}

/// The command that sends `requests` of a shape.
pub fn command(address: SocketAddr, shape: Shape, requests: u64) -> Command {
    let mut command = benchmark(address);
    command.args(["-t", shape.operation.name(), "-d", &VALUE_BYTES.to_string()]);
    for (flag, value) in
        [("-c", shape.connections), ("-P", shape.pipeline), ("-n", requests), ("-r", keyspace::KEYS)]
    {
        command.args([flag, &value.to_string()]);
    }
    command
}

/// Rate, median and 99th percentile from the lines of `--csv`, by the names of its columns.
fn parse(text: &str) -> anyhow::Result<[f64; 3]> {
    let fields = |line: &str| -> Vec<String> {
        line.split("\",\"").map(|field| field.trim_matches('"').to_string()).collect()
    };
    let mut lines = text.lines().filter(|line| line.starts_with('"')).map(fields);
    let names = lines.next().context("redis-benchmark printed no columns")?;
    let values = lines.next().context("and no result")?;
    ensure!(lines.next().is_none(), "redis-benchmark ran more than one test");
    let value = |name: &str| -> anyhow::Result<f64> {
        let at =
            names.iter().position(|column| column == name).with_context(|| format!("no column {name}"))?;
        Ok(values.get(at).context("a short line")?.parse()?)
    };
    Ok([value("rps")?, value("p50_latency_ms")?, value("p99_latency_ms")?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_is_read_by_column() {
        let text = "noise\n\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\",\"p50_latency_ms\",\
            \"p95_latency_ms\",\"p99_latency_ms\",\"max_latency_ms\"\n\
            \"EVAL f(a, b)\",\"24330.90\",\"1.838\",\"0.232\",\"1.311\",\"4.943\",\"6.463\",\"8.103\"\n";
        assert_eq!(parse(text).unwrap(), [24330.90, 1.311, 6.463]);
        assert!(parse(&text.repeat(2)).is_err());
        assert!(parse("").is_err());
    }
}

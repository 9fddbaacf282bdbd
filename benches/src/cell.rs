//! One measured cell: one shape of load on one side, and what it cost.
//!
//! A cell is marked as client-bound if the client used more than 90 % of a core.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use testkit::process::{Cluster, Redis};

use crate::disk::Device;
use crate::host;
use crate::load::{self, Run, Shape};

/// A cluster has leaders within this.
pub const LEADERS_TIME: Duration = Duration::from_secs(30);
/// What Redis is started with: every reply after a sync, no rewriting of its log in between.
pub const REDIS_ARGS: [&str; 8] =
    ["--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0"];
/// A client that uses more of a core than this is itself what is measured.
const CLIENT_BOUND: f64 = 0.9;
/// Replicas that have not applied everything by then never will.
pub(crate) const APPLY_TIME: Duration = Duration::from_secs(60);

/// A server, or a cluster, that takes a load.
pub trait Target {
    /// How tables call it.
    fn name(&self) -> &'static str;

    /// The processes that do the work.
    fn processes(&self) -> Vec<u32>;

    /// Sends `requests` of a shape and waits for all replies.
    fn load(&self, shape: Shape, requests: u64) -> anyhow::Result<Run>;

    /// Waits until all replicas have applied everything.
    fn wait_applied(&self, time: Duration) -> anyhow::Result<()>;
}

/// A target that speaks the protocol of Redis.
pub struct Side<'a> {
    /// How tables call it.
    pub name: &'static str,
    /// Where the load goes.
    pub address: SocketAddr,
    /// The processes that do the work.
    pub processes: Vec<u32>,
    /// Whose replicas must have applied everything before the clock stops.
    pub cluster: Option<&'a Cluster>,
}

/// How long a cell runs.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Before the measured part.
    pub warm_up: Duration,
    /// The measured part.
    pub measured: Duration,
}

/// What a cell measured.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cell {
    /// Operations per second, until the last replica has applied them.
    pub rate: f64,
    /// Median and 99th percentile of the latency, in milliseconds.
    pub p50_ms: f64,
    /// See `p50_ms`.
    pub p99_ms: f64,
    /// Share of a core that the client used.
    pub client_core: f64,
    /// CPU microseconds of all server processes, per operation.
    pub cpu_micros: f64,
    /// The part of `cpu_micros` that the first process used.
    pub first_cpu_micros: f64,
    /// Flushes of the disk per operation, if it counts them.
    pub flushes: Option<f64>,
    /// Bytes written to the disk per operation.
    pub bytes: Option<f64>,
}

impl Cell {
    /// Whether the client was the limit.
    pub fn is_client_bound(&self) -> bool {
        self.client_core > CLIENT_BOUND
    }
}

/// The requests that fill `time` at `rate`.
pub fn requests_for(rate: f64, time: Duration) -> u64 {
    let requests = (rate * time.as_secs_f64()).clamp(1.0, 1e12);
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "clamped to a small range")]
    let requests = requests as u64;
    requests
}

impl<'a> Side<'a> {
    /// One Redis.
    pub fn of_redis(name: &'static str, redis: &Redis) -> Side<'a> {
        Side { name, address: redis.address(), processes: vec![redis.id()], cluster: None }
    }

    /// Our cluster: plain clients talk to its first node.
    pub fn of_cluster(name: &'static str, cluster: &'a Cluster) -> Side<'a> {
        let processes = cluster.ids().filter_map(|id| cluster.process_id(id)).collect();
        Side { name, address: cluster.address(1), processes, cluster: Some(cluster) }
    }
}

impl Target for Side<'_> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn processes(&self) -> Vec<u32> {
        self.processes.clone()
    }

    fn load(&self, shape: Shape, requests: u64) -> anyhow::Result<Run> {
        load::run(self.address, shape, requests)
    }

    fn wait_applied(&self, time: Duration) -> anyhow::Result<()> {
        self.cluster.map_or(Ok(()), |cluster| cluster.wait_applied(time)).map_err(anyhow::Error::msg)
    }
}

/// Runs one load and counts what it costs. If it `writes`, the clock runs until all replicas have applied it.
pub fn account(
    target: &dyn Target,
    writes: bool,
    device: &Device,
    load: impl FnOnce() -> anyhow::Result<Run>,
) -> anyhow::Result<Cell> {
    account_processes(&target.processes(), || target.wait_applied(APPLY_TIME), writes, device, load)
}

/// [`account`] for the `processes` of any server.
pub fn account_processes(
    processes: &[u32],
    wait_applied: impl Fn() -> anyhow::Result<()>,
    writes: bool,
    device: &Device,
    load: impl FnOnce() -> anyhow::Result<Run>,
) -> anyhow::Result<Cell> {
    let cpu_time = || processes.iter().copied().map(host::cpu_time).collect::<anyhow::Result<Vec<_>>>();
    wait_applied()?;
    let (cpu, disk) = (cpu_time()?, device.work());
    let run = load()?;
    let ended = Instant::now();
    if writes {
        wait_applied()?;
    }
    let requests = run.requests as f64;
    let loaded = requests / run.rate;
    let seconds = loaded + ended.elapsed().as_secs_f64();
    let micros =
        |(after, before): (&Duration, Duration)| after.saturating_sub(before).as_secs_f64() * 1e6 / requests;
    let cpu: Vec<f64> = cpu_time()?.iter().zip(cpu).map(micros).collect();
    let per_operation = |count: u64| count as f64 / requests;
    let worked = disk.zip(device.work());
    Ok(Cell {
        rate: requests / seconds,
        p50_ms: run.p50_ms,
        p99_ms: run.p99_ms,
        client_core: run.client_cpu.as_secs_f64() / loaded,
        cpu_micros: cpu.iter().sum(),
        first_cpu_micros: cpu.first().copied().unwrap_or_default(),
        flushes: worked.map(|(before, after)| per_operation(after.flushes - before.flushes)),
        bytes: worked.map(|(before, after)| per_operation(after.bytes - before.bytes)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace;
    use crate::load::Operation;
    use crate::turns::Turns;

    #[test]
    fn a_cell_of_redis_is_measured() {
        let Some(redis) = Redis::start() else { return };
        let side = Side::of_redis("redis", &redis);
        keyspace::fill(redis.address()).unwrap();
        assert_eq!(keyspace::count(redis.address()).unwrap(), keyspace::KEYS);
        let device = Device::of(&std::env::current_dir().unwrap()).unwrap();
        let times = Times { warm_up: Duration::from_millis(200), measured: Duration::from_millis(500) };
        for operation in [Operation::Set, Operation::Get] {
            let shape = Shape { operation, connections: 64, pipeline: 16 };
            let cell = Turns::new(1, times).cell(&side, shape, &device).unwrap();
            assert!(cell.rate > 1000.0 && cell.p50_ms > 0.0 && cell.p99_ms >= cell.p50_ms, "{cell:?}");
            assert!(cell.cpu_micros > 0.0 && cell.client_core > 0.0, "{cell:?}");
        }
    }
}

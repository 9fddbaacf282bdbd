//! Three replicas of ours against one Redis that syncs every write.
//!
//! Three `ringraft` nodes with one shard each, against `redis-server --appendonly yes --appendfsync always`
//! (one copy), on the same disk; 128-byte values, 64 connections, pipelines of 1, 16 and 128. All hold all
//! keys before anything is measured. Every round measures every cell of every side, one after the other;
//! the result is the median of the rounds' ratios, ours over Redis. Our time ends when all three replicas
//! have applied everything. A plain client talks to one node of a cluster with default settings, a cluster client to
//! the leaders of one with `--redirect moved`. A Redis as it is shipped, which syncs nothing, is there to be looked at.
//!
//! `sync_over_set_p50` is the time of a durable 4 KiB overwrite by three processes at once, over the time of
//! one client's SET. At 1 a SET would cost only the disk.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use testkit::process::{Cluster, Options, Redirect, Redis, find_program};

use crate::calls;
use crate::cell::{Side, Target};
use crate::disk::{self, Device};
use crate::half_load;
use crate::keyspace::{self, Route};
use crate::load::{self, CONNECTIONS, Operation, Shape};
use crate::rounds::{self, Rounds};
use crate::summary::{limit_line, median, ratio_line};
use crate::verdict::{PROBE_TIME, Settings, Verdict, judge};

/// A cluster has leaders within this.
pub const LEADERS_TIME: Duration = Duration::from_secs(30);
/// A SET of a lone client takes at most 1.5 times a bare sync.
const SYNC_GOAL: f64 = 0.667;
/// Requests of a pipeline of 1 during which system calls are counted.
const COUNTED_REQUESTS: u64 = 40_000;

/// The cells, with the goals of their ratios for plain clients. Each read proves leadership to a quorum, so one alone costs more.
const CELLS: [(Shape, f64); 6] = [
    (shape(Operation::Set, 1), 1.0),
    (shape(Operation::Set, 16), 1.0),
    (shape(Operation::Set, 128), 1.0),
    (shape(Operation::Get, 1), 0.8),
    (shape(Operation::Get, 16), 1.0),
    (shape(Operation::Get, 128), 1.0),
];
const CLUSTER_GOAL: f64 = 1.0;
/// Cells of requests that travel alone: their latency at half of the load is compared, too.
const ALONE: [usize; 2] = [0, 3];

/// Places of the sides in the results.
const PLAIN: usize = 1;
const CLUSTER: usize = 2;

const fn shape(operation: Operation, pipeline: u64) -> Shape {
    Shape { operation, connections: CONNECTIONS, pipeline }
}

/// What Redis is started with: every reply after a sync, no rewriting of its log in between.
pub const REDIS_ARGS: [&str; 8] =
    ["--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0"];

/// Runs the comparison in `dir` and prints it.
pub fn run(dir: &Path, settings: Settings) -> anyhow::Result<Verdict> {
    judge(dir, settings.load_max, |device| measure(dir, device, settings), Results::print_ratios)
}

/// Runs all rounds and prints their tables.
fn measure(dir: &Path, device: &Device, settings: Settings) -> anyhow::Result<Results> {
    let program = find_program("redis-server").context("redis-server is not installed")?;
    let dirs = (0..4).map(|_| tempfile::tempdir_in(dir)).collect::<Result<Vec<_>, _>>()?;
    let start_redis = |dir: &Path, args| Redis::start_in(&program, dir, args).map_err(anyhow::Error::msg);
    let redis = start_redis(dirs[0].path(), &REDIS_ARGS)?;
    let shipped = start_redis(dirs[1].path(), &[])?;
    let options = Options { dir: Some(dirs[2].path().to_path_buf()), ..Options::default() };
    let plain = start(&options)?;
    let dir_of_moved = Some(dirs[3].path().to_path_buf());
    let moved = start(&Options { redirect: Redirect::Moved, dir: dir_of_moved, ..options })?;

    let sides = [
        Side::of_redis("redis", &redis),
        Side::of_cluster("ringraft", &plain, Route::Plain),
        Side::of_cluster("ringraft --cluster", &moved, Route::Cluster),
        Side::of_redis("redis, no fsync", &shipped),
    ];
    let mut keys = Vec::new();
    for side in &sides {
        let hits = keyspace::fill(side.address, side.route)?;
        keys.push(keyspace::count(side.address)?);
        println!("{}: {} keys, hit rate {hits:.0} %", side.name, keyspace::count(side.address)?);
    }

    let shapes = CELLS.iter().map(|(shape, _)| (shape.name(), *shape)).collect();
    let mut rounds = Rounds::new(shapes, sides.iter().map(|side| side as &dyn Target));
    let mut sync_over_set = Vec::new();
    for round in 1..=settings.rounds {
        rounds.measure(round, settings.times, device)?;
        let sync = disk::probe(dir, PROBE_TIME)?;
        let set = load::set_latency(plain.address(1), settings.times.measured.min(PROBE_TIME))?;
        eprintln!("round {round}: a sync takes {sync:?}, a SET of one client {set:?}");
        sync_over_set.push(sync.as_secs_f64() / set.as_secs_f64());
    }
    let rounds = rounds.finish();
    let p99_over_redis = ALONE.map(|cell| half_load(&sides, &rounds, cell, settings));
    let system_calls = system_calls(&sides);
    for (side, before) in sides.iter().zip(keys) {
        let keys = keyspace::count(side.address)?;
        ensure!(keys == before, "{}: {keys} keys, {before} of them loaded: some reads missed", side.name);
    }
    println!("\nmedians of {} rounds; all servers and the client share this machine", settings.rounds);
    rounds.print();
    println!("{system_calls}");
    let [set, get] = p99_over_redis;
    Ok(Results { rounds, sync_over_set: median(sync_over_set), p99_over_redis: [set?, get?] })
}

fn start(options: &Options) -> anyhow::Result<Cluster> {
    let cluster = Cluster::start(options).map_err(anyhow::Error::msg)?;
    cluster.wait_leaders(LEADERS_TIME).map_err(anyhow::Error::msg)?;
    Ok(cluster)
}

/// The 99th percentile of a plain client's requests over that of Redis, at half of what the slower of the two takes: median of the rounds.
fn half_load(
    sides: &[Side<'_>],
    rounds: &rounds::Results,
    cell: usize,
    settings: Settings,
) -> anyhow::Result<f64> {
    let per_second = rounds.rate(0, cell).min(rounds.rate(PLAIN, cell)) / 2.0;
    let operation = CELLS[cell].0.operation;
    let mut ratios = Vec::new();
    for round in 1..=settings.rounds {
        let [redis, ours] = [0, PLAIN].map(|side| {
            half_load::p99_ms(sides[side].address, operation, per_second, settings.times.measured)
        });
        let (redis, ours) = (redis?, ours?);
        eprintln!("round {round}: {operation:?} at {per_second:.0}/s, p99 {redis:.3} ms and {ours:.3} ms");
        ratios.push(ours / redis);
    }
    Ok(median(ratios))
}

/// System calls per request, as a table.
fn system_calls(sides: &[Side<'_>]) -> String {
    let mut table = String::from("system calls per request\n");
    for (shape, _) in &CELLS {
        table += &format!("{:<9}", shape.name());
        for side in sides {
            let requests = COUNTED_REQUESTS * shape.pipeline;
            let load = load::command(side.address, side.route, *shape, requests);
            let calls = calls::per_request(calls::count(&side.processes, &load), requests);
            table += &format!("  {} {calls}", side.name);
        }
        table.push('\n');
    }
    table
}

/// What all rounds measured.
struct Results {
    rounds: rounds::Results,
    /// A sync of three writers at once over a SET of one client.
    sync_over_set: f64,
    p99_over_redis: [f64; ALONE.len()],
}

impl Results {
    fn print_ratios(&self) {
        for ((name, ratio), (_, goal)) in self.rounds.ratios(PLAIN).zip(CELLS) {
            println!("{}", ratio_line(name, ratio, goal));
        }
        for (name, ratio) in self.rounds.ratios(CLUSTER) {
            println!("{}", ratio_line(&format!("{name}_cluster"), ratio, CLUSTER_GOAL));
        }
        println!("{}", ratio_line("sync_over_set_p50", self.sync_over_set, SYNC_GOAL));
        for (cell, ratio) in ALONE.into_iter().zip(self.p99_over_redis) {
            println!("{}", limit_line(&format!("{}_p99_at_half_load", CELLS[cell].0.name()), ratio, 1.0));
        }
    }
}

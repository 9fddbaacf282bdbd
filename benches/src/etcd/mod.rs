//! Three replicas of ours against three of etcd.
//!
//! Both clusters have default settings and the same disk, keep 128-byte values, and answer a write when a majority
//! has it on disk; all reads are linearizable. Each client has one request under way, and talks to the leader. Both
//! hold all keys before anything is measured. The result is the median of the rounds' ratios, ours over etcd.

mod client;
mod cluster;
mod map_cluster;
mod map_node;
mod messages;

use std::num::NonZeroU64;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use testkit::process::{Cluster, Options, find_program};

pub(crate) use self::cluster::Etcd;
pub(crate) use self::map_cluster::{Access, MapCluster};
pub use self::map_node::MapNode;
use crate::callers::{Callers, PER_CONNECTION};
use crate::calls;
use crate::cell::{Side, Target, requests_for};
use crate::disk::Device;
use crate::keyspace::{self, KEYS};
use crate::load::{Operation, Shape};
use crate::results::Results;
use crate::summary::{limit_line, ratio_line};
use crate::turns::Turns;
use crate::verdict::{Settings, Verdict, judge};

pub(crate) const MEMBERS: usize = 3;
const LEADER_TIME: Duration = Duration::from_secs(30);
/// For a single answer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);
/// How long the system calls of a cell are counted.
const COUNTED_TIME: Duration = Duration::from_millis(500);
const SERVER_GOAL: f64 = 1.0;
const MAP_GOAL: f64 = 4.0;
const MAP_LATENCY_MAX: f64 = 1.0;

/// What stands beside etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// The server, through plain Redis clients: put and get.
    Server,
    /// The library's map, through its remote client: put, get, transaction and watch.
    Map,
}

/// Which cells are measured.
#[derive(clap::Args)]
pub struct Cells {
    /// Parts to measure, each beside a new etcd.
    #[arg(value_enum, default_values_t = [Part::Server, Part::Map])]
    parts: Vec<Part>,
    /// Numbers of concurrent clients.
    #[arg(long, value_delimiter = ',', default_value = "1,64,512")]
    clients: Vec<NonZeroU64>,
    /// Clients that share a connection to etcd or to the map.
    #[arg(long, default_value_t = PER_CONNECTION)]
    per_connection: NonZeroU64,
}

impl Cells {
    /// The cells of a part by name, as in `put_c64`.
    fn shapes(&self, part: Part) -> Vec<(String, Shape)> {
        let shape = |name: &str, operation, connections| {
            (format!("{name}_c{connections}"), Shape { operation, connections, pipeline: 1 })
        };
        let row = |name, operation| self.clients.iter().map(move |count| shape(name, operation, count.get()));
        let mut shapes: Vec<_> = row("put", Operation::Set).chain(row("get", Operation::Get)).collect();
        if part == Part::Map {
            shapes.extend(row("txn", Operation::Transaction));
            shapes.push(shape("watch", Operation::Watch, 1));
        }
        shapes
    }
}

/// Runs the comparison in `dir` and prints it.
pub fn run(dir: &Path, settings: Settings, cells: &Cells) -> anyhow::Result<Verdict> {
    let measure = |device: &Device| -> anyhow::Result<Vec<Results>> {
        cells.parts.iter().map(|part| measure(dir, device, settings, cells, *part)).collect()
    };
    judge(dir, settings.load_max, measure, |all| {
        cells.parts.iter().zip(all).for_each(|(part, results)| conclude(cells, *part, results));
    })
}

/// Prints the ratios of a part beside their goals.
fn conclude(cells: &Cells, part: Part, results: &Results) {
    for (at, (name, shape)) in cells.shapes(part).iter().enumerate() {
        let ratio = |figure| results.ratio_of(1, at, figure);
        if part == Part::Server {
            println!("{}", ratio_line(name, ratio(|cell| cell.rate), SERVER_GOAL));
            continue;
        }
        if shape.operation != Operation::Watch {
            println!("{}", ratio_line(&format!("map_{name}"), ratio(|cell| cell.rate), MAP_GOAL));
        }
        println!("{}", limit_line(&format!("map_{name}_p50"), ratio(|cell| cell.p50_ms), MAP_LATENCY_MAX));
        println!("{}", limit_line(&format!("map_{name}_p99"), ratio(|cell| cell.p99_ms), MAP_LATENCY_MAX));
    }
}

/// Starts and fills both clusters of a part, and compares them.
fn measure(
    dir: &Path,
    device: &Device,
    settings: Settings,
    cells: &Cells,
    part: Part,
) -> anyhow::Result<Results> {
    let program = find_program("etcd").context("etcd is not installed (Debian: etcd-server)")?;
    let (dir, shapes) = (tempfile::tempdir_in(dir)?, cells.shapes(part));
    let etcd = Etcd::start(&program, dir.path(), MEMBERS, Callers::new(cells.per_connection)?)?;
    etcd.fill()?;
    if part == Part::Map {
        let ours =
            MapCluster::start(dir.path(), MEMBERS, Callers::new(cells.per_connection)?, Access::Remote)?;
        ours.fill()?;
        println!(
            "on both sides {} clients share a connection, and the watcher has its own",
            cells.per_connection
        );
        let results = run_rounds(&shapes, [&etcd, &ours], settings, device)?;
        print_system_calls(&shapes, [&etcd, &ours], &results)?;
        return Ok(results);
    }
    let options = Options { dir: Some(dir.path().to_path_buf()), ..Options::default() };
    let cluster = Cluster::start(&options).map_err(anyhow::Error::msg)?;
    cluster.wait_leaders(LEADER_TIME).map_err(anyhow::Error::msg)?;
    let ours = Side::of_cluster("ringraft", &cluster);
    keyspace::fill(ours.address)?;
    let all_exist = || -> anyhow::Result<()> {
        let counts = [etcd.count()?, keyspace::count(ours.address)?];
        ensure!(counts == [KEYS; 2], "etcd and ringraft hold {counts:?} keys, not {KEYS} each");
        Ok(())
    };
    all_exist()?;
    let results = run_rounds(&shapes, [&etcd, &ours], settings, device)?;
    all_exist()?;
    Ok(results)
}

/// Runs all rounds and prints their table.
fn run_rounds(
    shapes: &[(String, Shape)],
    sides: [&dyn Target; 2],
    settings: Settings,
    device: &Device,
) -> anyhow::Result<Results> {
    let results = Turns::new(settings.rounds, settings.times).compare(shapes, &sides, device)?;
    println!("\nmedians of {} rounds; all six nodes and the client share this machine", settings.rounds);
    results.print();
    Ok(results)
}

/// Prints the nodes' system calls per request. They have runs of their own, because counting slows them.
fn print_system_calls(
    shapes: &[(String, Shape)],
    sides: [&dyn Target; 2],
    results: &Results,
) -> anyhow::Result<()> {
    println!("system calls per request");
    for (at, (name, shape)) in shapes.iter().enumerate() {
        print!("{name:<11}");
        for (side, target) in sides.iter().enumerate() {
            let requests = requests_for(results.rate(side, at), COUNTED_TIME);
            let calls = calls::count_during(&target.processes(), || target.load(*shape, requests).map(drop))?;
            print!("  {} {}", target.name(), calls::per_request(calls, requests));
        }
        println!();
    }
    Ok(())
}

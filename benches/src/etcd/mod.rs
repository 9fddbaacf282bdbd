//! Three replicas of ours against three of etcd.
//!
//! Both clusters have default settings and the same disk, keep 128-byte values, and answer a write when a majority
//! has it on disk; all reads are linearizable. 1, 64 and 512 clients have one request under way each. Those of etcd
//! talk to its leader, over gRPC; ours are plain clients of node 1, which leads the one group of a default cluster.
//! Both hold all keys before anything is measured. The result is the median of the rounds' ratios, ours over etcd.

mod client;
mod cluster;
mod messages;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use testkit::process::{Cluster, Options, find_program};

use self::cluster::Etcd;
use crate::cell::{Side, Target};
use crate::disk::Device;
use crate::keyspace::{self, KEYS, Route};
use crate::load::{Operation, Shape};
use crate::rounds::{Results, Rounds};
use crate::summary::ratio_line;
use crate::verdict::{Settings, Verdict, judge};

const MEMBERS: usize = 3;
const LEADERS_TIME: Duration = Duration::from_secs(30);
const CLIENTS: [u64; 3] = [1, 64, 512];
const GOAL: f64 = 1.0;

/// Runs the comparison in `dir` and prints it.
pub fn run(dir: &Path, settings: Settings) -> anyhow::Result<Verdict> {
    let measure = |device: &Device| measure(dir, device, settings);
    judge(dir, settings.load_max, measure, |results| {
        for (name, ratio) in results.ratios(1) {
            println!("{}", ratio_line(name, ratio, GOAL));
        }
    })
}

/// The cells by name, as in `put_c64`.
fn shapes() -> Vec<(String, Shape)> {
    let shapes = |(name, operation)| {
        CLIENTS.map(|connections| {
            (format!("{name}_c{connections}"), Shape { operation, connections, pipeline: 1 })
        })
    };
    [("put", Operation::Set), ("get", Operation::Get)].into_iter().flat_map(shapes).collect()
}

/// Runs all rounds and prints their table.
fn measure(dir: &Path, device: &Device, settings: Settings) -> anyhow::Result<Results> {
    let program = find_program("etcd").context("etcd is not installed (Debian: etcd-server)")?;
    let etcd_dir = tempfile::tempdir_in(dir)?;
    let etcd = Etcd::start(&program, etcd_dir.path(), MEMBERS)?;
    let options = Options { dir: Some(dir.to_path_buf()), ..Options::default() };
    let cluster = Cluster::start(&options).map_err(anyhow::Error::msg)?;
    cluster.wait_leaders(LEADERS_TIME).map_err(anyhow::Error::msg)?;
    let ours = Side::of_cluster("ringraft", &cluster, Route::Plain);

    etcd.fill()?;
    keyspace::fill(ours.address, ours.route)?;
    let all_exist = || -> anyhow::Result<()> {
        let counts = [etcd.count()?, keyspace::count(ours.address)?];
        ensure!(counts == [KEYS; 2], "etcd and ringraft hold {counts:?} keys, not {KEYS} each");
        Ok(())
    };
    all_exist()?;
    let mut rounds = Rounds::new(shapes(), [&etcd as &dyn Target, &ours]);
    for round in 1..=settings.rounds {
        rounds.measure(round, settings.times, device)?;
        rounds.rotate();
    }
    all_exist()?;
    println!("\nmedians of {} rounds; all six nodes and the client share this machine", settings.rounds);
    let results = rounds.finish();
    results.print();
    Ok(results)
}

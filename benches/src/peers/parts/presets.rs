//! `compare redis` and `compare types speed`: fixed choices of rows, on three nodes beside one Redis.

use std::path::Path;

use anyhow::{Context, Result};

use super::setup::{Setup, Sides};
use crate::disk::Device;
use crate::keyspace::VALUE_BYTES;
use crate::load::CONNECTIONS;
use crate::peers::servers::ours::Nodes;
use crate::peers::servers::programs::{BENCHMARK, Programs, REDIS};
use crate::peers::servers::theirs::Primary;
use crate::peers::work::{DEFAULT_TESTS, GET, SET, Work};
use crate::summary::ratio_line;
use crate::turns::Turns;
use crate::verdict::{Settings, Verdict, judge};

/// Each read proves leadership to a quorum, so one that travels alone has a lower goal.
const LONE_READ_GOAL: f64 = 0.8;

/// SET and GET at three depths of pipeline.
pub fn strings(dir: &Path, settings: Settings) -> Result<Verdict> {
    let work = |command, pipeline| Work {
        value_bytes: VALUE_BYTES,
        connections: CONNECTIONS,
        ..Work::new(command, pipeline)
    };
    let rows = [SET, GET].map(|command| [1, 16, 128].map(|pipeline| work(command, pipeline)));
    run(dir, settings, "", rows.as_flattened())
}

/// The default tests of `redis-benchmark` at pipeline 16, on some number of keys.
pub fn types(dir: &Path, settings: Settings, keys: u64) -> Result<Verdict> {
    run(dir, settings, "types_", &DEFAULT_TESTS.map(|command| Work { keys, ..Work::new(command, 16) }))
}

fn run(
    dir: &Path,
    Settings { rounds, times, load_max }: Settings,
    prefix: &str,
    rows: &[Work],
) -> Result<Verdict> {
    // No peer is installed in a fresh directory, so these are the programs in `PATH`.
    let programs = &Programs::find(dir, [BENCHMARK, REDIS].iter(), false)?;
    let redis = programs.path(REDIS).context("redis-server is not installed")?;
    let turns = Turns::new(rounds, times);
    let name = |row: &Work| format!("{}_p{}", row.command.name.to_lowercase(), row.pipeline);
    let measure = |device: &Device| {
        let setup = Setup { dir, device, programs, turns, cores: 1, servers: &[] };
        let sides: Sides = vec![
            ("redis".into(), Box::new(Primary::start(redis, &setup.new_dir()?, 0, &[])?)),
            ("ringraft".into(), Box::new(Nodes::start(&setup.options(3, 1)?, None)?)),
        ];
        let mut results = setup.measure(rows, sides)?;
        results.shapes = rows.iter().map(name).collect();
        println!(
            "{} All share this machine, and the figures are medians over the rounds.",
            programs.describe()
        );
        results.print();
        Ok(results)
    };
    judge(dir, load_max, measure, |results| {
        for (name, ratio) in results.ratios(1) {
            let goal = if name == "get_p1" { LONE_READ_GOAL } else { 1.0 };
            println!("{}", ratio_line(&format!("{prefix}{name}"), ratio, goal));
        }
    })
}

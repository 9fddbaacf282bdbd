//! The tests that `redis-benchmark` runs without `-t`, in its order and with its defaults, at pipeline 16.
//!
//! The defaults are 50 connections, 3-byte values and one key; `--random` is the tool's `-r`. Pops take the
//! elements that the pushes before them added.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use testkit::process::{Redis, find_program};

use super::Settings;
use crate::cell::{self, Cell, Side};
use crate::disk::Device;
use crate::keyspace::Route;
use crate::load::{self, Run};
use crate::redis::REDIS_ARGS;
use crate::rounds::Results;
use crate::snapshot::nodes;
use crate::summary::ratio_line;

const GOAL: f64 = 1.0;
/// Requests of the first look at a test, and the least of any run.
const REQUESTS_MIN: u64 = 3_200;

/// What a test does to the keys.
#[derive(Clone, Copy)]
enum Effect {
    Reads,
    /// Reads this many elements of the list. It is given as a command, since `-t` would run LPUSH in the same measurement.
    Ranges(u32),
    Writes,
    /// Takes what the test of this name added, with as many requests.
    Pops(&'static str),
}

const TESTS: [(&str, Effect); 19] = [
    ("ping_inline", Effect::Reads),
    ("ping_mbulk", Effect::Reads),
    ("set", Effect::Writes),
    ("get", Effect::Reads),
    ("incr", Effect::Writes),
    ("lpush", Effect::Writes),
    ("rpush", Effect::Writes),
    ("lpop", Effect::Pops("lpush")),
    ("rpop", Effect::Pops("rpush")),
    ("sadd", Effect::Writes),
    ("hset", Effect::Writes),
    ("spop", Effect::Pops("sadd")),
    ("zadd", Effect::Writes),
    ("zpopmin", Effect::Pops("zadd")),
    ("lrange_100", Effect::Ranges(100)),
    ("lrange_300", Effect::Ranges(300)),
    ("lrange_500", Effect::Ranges(500)),
    ("lrange_600", Effect::Ranges(600)),
    ("mset", Effect::Writes),
];

struct Comparison<'a> {
    sides: [Side<'a>; 2],
    device: &'a Device,
    random: Option<u64>,
}

/// Prints the table and returns the lines of the ratios.
pub(super) fn run(dir: &Path, device: &Device, settings: &Settings) -> anyhow::Result<Vec<String>> {
    let time = Duration::try_from_secs_f64(settings.seconds).context("--seconds")?;
    let program = find_program("redis-server").context("redis-server is not installed")?;
    let (theirs, ours) = (tempfile::tempdir_in(dir)?, tempfile::tempdir_in(dir)?);
    let redis = Redis::start_in(&program, theirs.path(), &REDIS_ARGS).map_err(anyhow::Error::msg)?;
    let cluster = nodes::start(ours.path(), 3, &[])?;
    let sides = [Side::of_redis("redis", &redis), Side::of_cluster("ringraft", &cluster, Route::Plain)];
    let comparison = Comparison { sides, device, random: settings.random };
    for side in &comparison.sides {
        // These elements stay for LRANGE.
        comparison.load(side, ("lpush", Effect::Writes), REQUESTS_MIN)?;
    }
    // Two short rounds warm up and tell how many requests fill the time.
    let mut last = comparison.round(0, &[], time)?;
    last = comparison.round(0, &last, time / 4)?;
    let mut tables =
        comparison.sides.each_ref().map(|side| (side.name.to_owned(), vec![Vec::new(); TESTS.len()]));
    for round in 1..=settings.rounds {
        last = comparison.round(round as usize, &last, time)?;
        for (side, (_, table)) in tables.iter_mut().enumerate() {
            table.iter_mut().zip(&last).for_each(|(rounds, cells)| rounds.push(cells[side]));
        }
        eprintln!("round {round} is done");
    }
    let results = Results { shapes: TESTS.map(|(name, _)| name.to_owned()).into(), tables: tables.into() };
    println!("\nmedians of {} rounds; all servers and the client share this machine", settings.rounds);
    results.print();
    Ok(results.ratios(1).map(|(name, ratio)| ratio_line(&format!("types_{name}_p16"), ratio, GOAL)).collect())
}

impl Comparison<'_> {
    /// Every test on both sides, for about `time` at the rates of the round `before`. The sides take turns in going first.
    fn round(&self, round: usize, before: &[[Cell; 2]], time: Duration) -> anyhow::Result<Vec<[Cell; 2]>> {
        let mut cells = Vec::new();
        for (at, (name, effect)) in TESTS.into_iter().enumerate() {
            let pace = if let Effect::Pops(pushes) = effect { pushes } else { name };
            let known = TESTS.iter().zip(before).find(|((name, _), _)| *name == pace);
            let writes = matches!(effect, Effect::Writes | Effect::Pops(_));
            let measure = |side: usize| {
                let requests = known.map_or(0, |(_, cells)| cell::requests_for(cells[side].rate, time));
                let side = &self.sides[side];
                cell::account(side, writes, self.device, || {
                    self.load(side, (name, effect), requests.max(REQUESTS_MIN))
                })
            };
            let first = (round + at) % 2;
            let mut pair = [measure(first)?, measure(1 - first)?];
            pair.rotate_left(first);
            cells.push(pair);
        }
        Ok(cells)
    }

    fn load(&self, side: &Side<'_>, (name, effect): (&str, Effect), requests: u64) -> anyhow::Result<Run> {
        let mut command = load::benchmark(side.address);
        command.args(["-P", "16", "-n", &requests.to_string()]);
        if let Some(range) = self.random {
            command.args(["-r", &range.to_string()]);
        }
        match effect {
            Effect::Ranges(elements) => command.args(["LRANGE", "mylist", "0", &(elements - 1).to_string()]),
            _ => command.args(["-t", name]),
        };
        load::run_command(command, requests).with_context(|| format!("{name} on {}", side.name))
    }
}

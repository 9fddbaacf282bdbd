//! `compare commands`: the CPU for a request of every command with keys, beside Redis's.

mod loads;
mod report;
mod side;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Error, ensure};
use testkit::process::{Cluster, Options, Redis, build_dir};

use self::loads::{LARGE, Load, SMALL};
use self::side::{PIPELINE, Side};
use super::report::{machine, pages};
use super::servers::programs::{Programs, REDIS};
use crate::cell::{LEADERS_TIME, REDIS_ARGS};
use crate::disk::Device;
use crate::host::ThreadTimes;

/// The name of its place in the page of benchmarks.
const TABLE: &str = "commands";
/// The most requests of one turn, and their most bytes.
const TURN_REQUESTS_MAX: usize = 8192;
const TURN_BYTES_MAX: usize = 32 << 20;
/// One restart serves this many loads, whose keys stay far below the memory.
const LOADS_PER_RESTART: usize = 12;

/// The flags of `compare commands`.
#[derive(clap::Args)]
pub struct Settings {
    /// Commands to measure [default: all].
    commands: Vec<String>,
    /// The seconds after which a cell begins no further turn.
    #[arg(long, default_value = "0.3", value_parser = super::parse_seconds)]
    seconds: Duration,
    /// Rounds over all loads; each figure is the median over them.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Where micromamba installs Redis [default: `peers` beside this program].
    #[arg(long, value_name = "DIR")]
    peers: Option<PathBuf>,
    /// Also write the table into docs/BENCHMARKS.md of this checkout.
    #[arg(long, value_name = "CHECKOUT", conflicts_with = "commands")]
    write: Option<PathBuf>,
}

/// Where the keys of a load are when it begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Age {
    Fresh,
    Restarted,
}

/// The microseconds of CPU for a request of one load.
struct Cell {
    load: Load,
    age: Age,
    ours: f64,
    theirs: f64,
}

/// One node and one Redis. The servers end before their directory goes.
struct Servers<'p> {
    node: Cluster,
    redis: Redis,
    program: &'p Path,
    dir: tempfile::TempDir,
}

impl<'p> Servers<'p> {
    fn start(program: &'p Path, parent: &Path) -> anyhow::Result<Servers<'p>> {
        let dir = tempfile::tempdir_in(parent)?;
        let options = Options { nodes: 1, shards: 1, dir: Some(dir.path().into()), ..Options::default() };
        let node = Cluster::start(&options).map_err(Error::msg)?;
        let redis = Redis::start_in(program, dir.path(), &REDIS_ARGS).map_err(Error::msg)?;
        Ok(Servers { node, redis, program, dir })
    }

    fn connect(&self) -> anyhow::Result<[Side; 2]> {
        self.node.wait_leaders(LEADERS_TIME).map_err(Error::msg)?;
        let ours =
            Side::connect(self.node.address(1), self.node.process_id(1).context("the node has ended")?)?;
        Ok([ours, Side::connect(self.redis.address(), self.redis.id())?])
    }

    /// Restarts both. The node then has all keys in its files.
    fn restart(&mut self) -> anyhow::Result<()> {
        self.connect()?;
        self.node.stop(1).and_then(|_| self.node.start_node(1)).map_err(Error::msg)?;
        self.redis.kill();
        self.redis = Redis::start_in(self.program, self.dir.path(), &REDIS_ARGS).map_err(Error::msg)?;
        Ok(())
    }

    fn fill(&self, load: &Load) -> anyhow::Result<()> {
        let [mut ours, mut theirs] = self.connect()?;
        std::thread::scope(|scope| {
            let other = scope.spawn(|| theirs.fill(load));
            ours.fill(load).and(other.join().expect("filling does not panic"))
        })
    }

    /// Sends both servers the same requests, in growing turns.
    fn measure(&self, load: Load, age: Age, time: Duration) -> anyhow::Result<Cell> {
        let mut sides = self.connect()?;
        let constants = [sides[0].prepare(&load)?, sides[1].prepare(&load)?];
        let turn_max = TURN_REQUESTS_MAX.min(TURN_BYTES_MAX / load.request(0, &constants[0]).len());
        let before = [ThreadTimes::of(sides[0].process)?, ThreadTimes::of(sides[1].process)?];
        let (began, mut sent) = (Instant::now(), 0);
        while sent < load.requests_max() && (sent == 0 || began.elapsed() < time) {
            let growth = usize::try_from(time.as_micros() / began.elapsed().as_micros().max(1))?.min(32);
            let end = load.requests_max().min(sent + (sent * growth).clamp(PIPELINE, turn_max));
            for (side, constants) in sides.iter_mut().zip(&constants) {
                side.send(&Vec::from_iter((sent..end).map(|number| load.request(number, constants))))?;
            }
            sent = end;
        }
        let [ours, theirs] =
            before.map(|before| anyhow::Ok(before.used()?.as_secs_f64() * 1e6 / sent as f64));
        Ok(Cell { load, age, ours: ours?, theirs: theirs? })
    }
}

/// Measures each load once at each age. The cells of all rounds have the same order.
fn measure_round(
    program: &Path,
    dir: &Path,
    loads: &[Vec<Load>],
    time: Duration,
) -> anyhow::Result<Vec<Cell>> {
    let mut cells = Vec::new();
    for some in loads.iter().flat_map(|loads| loads.chunks(LOADS_PER_RESTART)) {
        eprintln!(
            "{} values: {} to {}",
            some[0].size.name,
            some[0].command(),
            some[some.len() - 1].command()
        );
        for age in [Age::Fresh, Age::Restarted] {
            let mut servers = Servers::start(program, dir)?;
            if age == Age::Restarted {
                some.iter().try_for_each(|load| servers.fill(load))?;
                servers.restart()?;
            }
            for load in some {
                if age == Age::Fresh {
                    servers.fill(load)?;
                }
                cells.push(servers.measure(*load, age, time).context(load.line)?);
            }
        }
    }
    Ok(cells)
}

/// Runs the comparison in `dir`, and prints its table.
pub fn run(dir: &Path, settings: &Settings) -> anyhow::Result<()> {
    settings.write.iter().try_for_each(|checkout| pages::check_table(checkout, TABLE))?;
    let mut loads = [loads::all(SMALL)?, loads::all(LARGE)?];
    for name in &settings.commands {
        ensure!(
            loads[0].iter().any(|load| name.eq_ignore_ascii_case(load.command())),
            "no load has the command {name}"
        );
    }
    let is_chosen =
        |load: &Load| settings.commands.iter().any(|name| name.eq_ignore_ascii_case(load.command()));
    loads.iter_mut().for_each(|loads| loads.retain(|load| settings.commands.is_empty() || is_chosen(load)));
    let peers = settings
        .peers
        .clone()
        .map_or_else(|| build_dir().map(|built| built.join("peers")), Ok)
        .map_err(Error::msg)?;
    let programs = Programs::find(&peers, [REDIS].iter(), true)?;
    let program = programs.path(REDIS).context("Redis is not installed")?;
    let rounds = (0..settings.rounds).map(|_| measure_round(program, dir, &loads, settings.seconds));
    let rounds = rounds.collect::<anyhow::Result<Vec<_>>>()?;
    let (table, summary) = report::table_and_summary(&rounds);
    let summary = format!(
        "{summary}\nThis is `compare commands --rounds {} --seconds {}`. {}\nAll ran on one machine ({}).\n",
        settings.rounds,
        settings.seconds.as_secs_f64(),
        programs.describe(),
        machine(&Device::of(dir)?)
    );
    println!("{table}\n{summary}");
    let text = format!(
        "{summary}\n<details>\n<summary>All loads, the dearest first</summary>\n\n{table}\n</details>\n"
    );
    settings.write.iter().try_for_each(|checkout| pages::write_table(checkout, TABLE, &text))
}

//! `compare`: our figures beside those of other programs, measured alike.
//!
//! What is compared runs side by side on one machine, so the ratio of two rates means something and the
//! rates alone do not: all replicas, the server compared with and the client share its cores and its disk.
//! A comparison therefore interleaves the two sides, prints what each operation cost (CPU, flushes, bytes)
//! beside the rates, and gives no verdict when something else used the machine.

mod callers;
mod calls;
mod cell;
mod disk;
mod etcd;
mod host;
mod idle;
mod keyspace;
mod load;
mod log;
mod peers;
mod replication;
mod results;
mod snapshot;
mod summary;
mod tls;
mod turns;
mod types;
mod verdict;
mod watches;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use trio::ours::Ours;
use trio::{Meter, Pass, Side};

use crate::cell::Times;
use crate::replication::compare;
use crate::verdict::{Settings, Verdict};

/// Other load used the machine: nothing was concluded.
const DISTURBED: u8 = 3;

/// Compares ringraft with what people know.
#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    what: What,
}

/// How whole servers are compared.
#[derive(clap::Args)]
struct Servers {
    /// Where all data goes [default: a fresh directory below the current one].
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Rounds; the ratios are medians over them.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// The load average above which nothing is measured.
    #[arg(long, default_value_t = 0.5)]
    load_max: f64,
    /// Seconds of load before each cell.
    #[arg(long, default_value_t = 2.0)]
    warm_up: f64,
}

#[derive(Subcommand)]
enum What {
    /// The README's numbers from one run, as tables and plots: beside Redis, Valkey, Kvrocks and etcd, over shards, and
    /// with a delay between nodes. With the defaults it takes about 20 minutes.
    Peers {
        /// Where all data goes [default: a fresh directory below the current one].
        #[arg(long)]
        dir: Option<PathBuf>,
        #[command(flatten)]
        settings: peers::Settings,
    },
    /// The CPU for a request of every command beside Redis's: on small and large values, fresh and after a restart. With the
    /// defaults it takes about 10 minutes.
    Commands {
        /// Where all data goes [default: a fresh directory below the current one].
        #[arg(long)]
        dir: Option<PathBuf>,
        #[command(flatten)]
        settings: peers::commands::Settings,
    },
    /// Further tables of the page of benchmarks: memory, data beyond it, shards, job queues, groups, growth and the map.
    Tables {
        /// Where all data goes [default: a fresh directory below the current one].
        #[arg(long)]
        dir: Option<PathBuf>,
        #[command(flatten)]
        settings: peers::tables::Settings,
    },
    /// Three ringraft nodes against one redis-server that syncs every write. With the defaults it takes
    /// about 8 minutes and 10 GB of disk.
    Redis {
        #[command(flatten)]
        servers: Servers,
        /// The seconds at which each measured run aims. One that takes half of them counts.
        #[arg(long, default_value_t = 5.0)]
        seconds: f64,
    },
    /// The same under TLS beside in the clear: what TLS costs each. With the defaults it takes about 12 minutes.
    Tls {
        #[command(flatten)]
        servers: Servers,
        /// The seconds at which each measured run aims. One that takes half of them counts.
        #[arg(long, default_value_t = 5.0)]
        seconds: f64,
    },
    /// Every test of redis-benchmark, and the memory of small collections, beside Redis. With the defaults it takes
    /// about 4 minutes. RINGRAFT_BIN names another ringraft binary than the one beside this program.
    Types {
        /// Where all data goes [default: a fresh directory below the current one].
        #[arg(long)]
        dir: Option<PathBuf>,
        #[command(flatten)]
        settings: types::Settings,
    },
    /// Three ringraft nodes against three etcd nodes. With the defaults it takes about 25 minutes.
    Etcd {
        #[command(flatten)]
        cells: etcd::Cells,
        #[command(flatten)]
        servers: Servers,
        /// The seconds at which each measured run aims. One that takes half of them counts.
        #[arg(long, default_value_t = 5.0)]
        seconds: f64,
    },
    /// One node of a map, for `compare etcd`.
    #[command(hide = true)]
    MapNode(etcd::MapNode),
    /// How soon a watcher hears of a change, and what 10,000 idle watches cost other writes. With the defaults it takes
    /// about a minute.
    Watches {
        #[command(flatten)]
        servers: Servers,
        /// The seconds at which each measured run aims. One that takes half of them counts.
        #[arg(long, default_value_t = 2.0)]
        seconds: f64,
    },
    /// The Raft core against the crate `raft` (raft-rs): nanoseconds and allocations per operation.
    Raft {
        /// Rounds that count; the ratios are medians over them.
        #[arg(long, default_value_t = 15)]
        rounds: u32,
        /// The share of a core below which a round is done again.
        #[arg(long, default_value_t = 0.6)]
        share_min: f64,
    },
    /// Entries through our core and nothing else, for a profiler.
    #[command(hide = true)]
    RaftLoop {
        #[arg(long, default_value_t = 1)]
        groups: usize,
        #[arg(long, default_value_t = 1000)]
        passes: u32,
    },
    /// The log against the bare device, fio, raft-engine, and a plain read of its files.
    Log {
        /// Parts to measure.
        #[arg(value_enum, default_values_t = log::PARTS)]
        parts: Vec<log::Part>,
        /// Where all data goes, up to four gigabytes at once [default: a fresh directory below the current one].
        #[arg(long)]
        dir: Option<PathBuf>,
        /// Rounds that count; the ratios are medians over them.
        #[arg(long, default_value_t = 7)]
        rounds: u32,
        /// Seconds that each side writes for in a round.
        #[arg(long, default_value_t = 0.5)]
        seconds: f64,
    },
    /// Snapshots: their files against redb, fjall and plain copies, and whole nodes that save, start and catch up.
    Snapshot {
        /// Parts to measure.
        #[arg(value_enum, default_values_t = snapshot::PARTS)]
        parts: Vec<snapshot::Part>,
        /// Where all data goes, up to ten gigabytes at once [default: a fresh directory below the current one].
        #[arg(long)]
        dir: Option<PathBuf>,
        #[command(flatten)]
        settings: snapshot::Settings,
    },
    /// The CPU that three nodes without clients use, once all their groups rest.
    Idle {
        /// Groups of the cluster [default: as the server chooses].
        #[arg(long)]
        groups: Option<u32>,
        /// Where all data goes [default: a fresh directory below the current one].
        #[arg(long)]
        dir: Option<PathBuf>,
    },
    /// Overwrites blocks durably and prints the median in nanoseconds.
    #[command(hide = true)]
    Overwrite {
        #[arg(long)]
        dir: PathBuf,
        #[arg(long)]
        seconds: f64,
    },
}

/// A directory below `dir` that removes itself.
fn fresh(dir: Option<PathBuf>) -> anyhow::Result<tempfile::TempDir> {
    let parent = dir.map_or_else(std::env::current_dir, Ok)?;
    std::fs::create_dir_all(&parent)?;
    Ok(tempfile::TempDir::with_prefix_in("ringraft-compare-", parent)?)
}

impl Servers {
    /// Runs a comparison of them. The exit code says whether it has a result.
    fn compare(
        self,
        seconds: f64,
        run: impl FnOnce(&Path, Settings) -> anyhow::Result<Verdict>,
    ) -> anyhow::Result<ExitCode> {
        let dir = fresh(self.dir)?;
        let times = Times {
            warm_up: Duration::try_from_secs_f64(self.warm_up)?,
            measured: Duration::from_secs_f64(seconds),
        };
        let settings = Settings { rounds: self.rounds, times, load_max: self.load_max };
        run(dir.path(), settings).map(exit_code)
    }
}

fn exit_code(verdict: Verdict) -> ExitCode {
    match verdict {
        Verdict::Measured => ExitCode::SUCCESS,
        Verdict::Disturbed(why) => {
            eprintln!("no verdict: {why}");
            ExitCode::from(DISTURBED)
        }
    }
}

fn main() -> anyhow::Result<ExitCode> {
    match Args::parse().what {
        What::Peers { dir, settings } => return peers::run(fresh(dir)?.path(), &settings).map(exit_code),
        What::Commands { dir, settings } => peers::commands::run(fresh(dir)?.path(), &settings)?,
        What::Tables { dir, settings } => peers::tables::run(fresh(dir)?.path(), &settings)?,
        What::Redis { servers, seconds } => return servers.compare(seconds, peers::presets::strings),
        What::Tls { servers, seconds } => return servers.compare(seconds, tls::run),
        What::Types { dir, settings } => return types::run(fresh(dir)?.path(), &settings).map(exit_code),
        What::Etcd { cells, servers, seconds } => {
            return servers.compare(seconds, |dir, settings| etcd::run(dir, settings, &cells));
        }
        What::MapNode(node) => node.serve()?,
        What::Watches { servers, seconds } => return servers.compare(seconds, watches::run),
        What::Raft { rounds, share_min } => {
            let settings = compare::Settings { rounds, share_min };
            if let compare::Verdict::Disturbed(why) = compare::run(settings)? {
                eprintln!("no verdict: {why}");
                return Ok(ExitCode::from(DISTURBED));
            }
        }
        What::RaftLoop { groups, passes } => {
            let (mut side, pass) = (Ours::new(groups), Pass::for_groups(groups, 1));
            // No clock: valgrind cannot read it.
            (0..passes).for_each(|_| side.replicate(&mut Meter::of_allocations(), pass));
        }
        What::Log { parts, dir, rounds, seconds } => {
            let slice = Duration::from_secs_f64(seconds);
            log::run(fresh(dir)?.path(), log::Settings { rounds, slice }, &parts)?;
        }
        What::Snapshot { parts, dir, settings } => snapshot::run(fresh(dir)?.path(), &settings, &parts)?,
        What::Idle { dir, groups } => idle::run(fresh(dir)?.path(), groups)?,
        What::Overwrite { dir, seconds } => {
            println!("{}", disk::overwrite(&dir, Duration::from_secs_f64(seconds))?.as_nanos());
        }
    }
    Ok(ExitCode::SUCCESS)
}

//! A default node with several shards over one with a single shard. Each shard is held to the same share of a core.

use std::time::Duration;

use anyhow::{Context, Error, Result};

use super::control_group::ControlGroup;
use super::figures::Figures;
use super::lab::Lab;
use super::site::{Site, largest, options, wait};
use crate::cell::{APPLY_TIME, requests_for};
use crate::host::{self, ThreadTimes};
use crate::peers::report::Rates;
use crate::peers::work::RATE_LIMITER;

const CONNECTIONS: u64 = 256;

/// The role of the node that gets the load.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Alone,
    Leader,
    Follower,
}

#[derive(Clone, Copy)]
enum Requests {
    /// A line for `redis-benchmark`, in which `$script` is a rate limiter.
    Of(&'static str),
    /// Flags of `ringraft bench`.
    Mixed(&'static str),
}

#[derive(Clone, Copy)]
struct Load {
    requests: Requests,
    pipeline: u64,
    keys: u64,
    role: Role,
    /// The arguments of a CONFIG SET.
    settings: Option<&'static str>,
    seconds: u64,
}

const fn load(line: &'static str) -> Load {
    Load {
        requests: Requests::Of(line),
        pipeline: 16,
        keys: 100_000,
        role: Role::Alone,
        settings: None,
        seconds: 2,
    }
}

const SET: Load = load("SET key:# xxx");
const GET: Load = load("GET key:#");
const HSET: Load = load("HSET hash:# field value");
const LIMITER: Load = load("EVAL \"$script\" 1 calls:#");
const LOADS: [(&str, Load); 21] = [
    ("SET without a pipeline", Load { pipeline: 1, ..SET }),
    ("GET without a pipeline", Load { pipeline: 1, ..GET }),
    ("SET", SET),
    ("GET", GET),
    ("HSET", HSET),
    ("SET at pipeline 64", Load { pipeline: 64, ..SET }),
    ("GET at pipeline 64", Load { pipeline: 64, ..GET }),
    ("HSET at pipeline 64", Load { pipeline: 64, ..HSET }),
    ("one SET in eleven, of 256 bytes", Load { requests: Requests::Mixed("--reads 91 --value 256"), ..SET }),
    ("MSET of 10 without a pipeline", Load { pipeline: 1, ..load("-t mset") }),
    ("SET with `EX 600`", load("SET key:# xxx EX 600")),
    ("SET with `EX 1`, of 10 million keys", Load { keys: 10_000_000, ..load("SET key:# xxx EX 1") }),
    ("SET of 1,000 keys", Load { keys: 1000, ..SET }),
    ("SET of 10 million keys", Load { keys: 10_000_000, ..SET }),
    ("the same in runs of 12 seconds", Load { keys: 10_000_000, seconds: 12, ..SET }),
    (
        "SET below a `maxmemory` with LRU",
        Load { settings: Some("maxmemory 4gb maxmemory-policy allkeys-lru"), ..SET },
    ),
    ("INCR of one key", load("INCR hot")),
    ("a rate limiter's script", LIMITER),
    ("that script without a pipeline", Load { pipeline: 1, ..LIMITER }),
    ("SET at the leader of three nodes", Load { role: Role::Leader, ..SET }),
    ("SET at a follower", Load { role: Role::Follower, ..SET }),
];

/// One side. Node 1 gets the load.
struct Side {
    site: Site,
    /// The threads of that node's shards.
    shards: Vec<u32>,
    /// The rate of its last run.
    rate: f64,
}

struct Run {
    rate: f64,
    /// The CPU of all shards for a request.
    cpu_us: f64,
    busiest_part: f64,
}

impl Side {
    fn start(lab: &Lab<'_>, load: &Load, shards: u16) -> Result<Side> {
        let (nodes, percent) = if load.role == Role::Alone { (1, 8) } else { (3, 5) };
        let (mut site, leader) =
            (Site::start(lab, options(nodes, shards, ""))?, 1 + u16::from(load.role == Role::Follower));
        (1..=nodes).filter(|id| *id != leader).try_for_each(|id| site.restart(id, &["--leads=false"]))?;
        wait("the leader", || {
            let groups = site.cluster.status(1).map_err(Error::msg)?.groups;
            Ok(groups.iter().any(|group| group.group == 1 && group.leader == Some(leader.into())))
        })?;
        if let Some(settings) = load.settings {
            site.cluster.command(&format!("CONFIG SET {settings}"), APPLY_TIME).map_err(Error::msg)?;
        }
        lab.benchmark(site.cluster.address(1), 300_000, &format!("-P 64 -r {} SET key:# xxx", load.keys))?;
        let mut threads = Vec::new();
        for (id, process) in (1..).zip(site.processes()) {
            for shard in 0..shards {
                let thread = host::thread_named(process, &format!("ringraft-{id}-{shard}"))?;
                site.limits.push(ControlGroup::hold_thread(thread, percent)?);
                threads.extend((id == 1).then_some(thread));
            }
        }
        let mut side = Side { site, shards: threads, rate: 1000.0 };
        // Two runs warm up, and find the requests that fill the time.
        (0..2).try_for_each(|_| side.run(lab, load).map(drop))?;
        Ok(side)
    }

    fn run(&mut self, lab: &Lab<'_>, load: &Load) -> Result<Run> {
        let (&Load { pipeline, keys, .. }, site) = (load, &self.site);
        let count =
            requests_for(self.rate, Duration::from_secs(load.seconds)).max(2 * CONNECTIONS * pipeline);
        let before = ThreadTimes::of(site.processes()[0])?;
        self.rate = match load.requests {
            Requests::Of(line) => {
                let line = format!(
                    "-c {CONNECTIONS} -P {pipeline} -r {keys} {}",
                    line.replace("$script", RATE_LIMITER)
                );
                lab.benchmark(site.cluster.address(1), count, &line)?
            }
            Requests::Mixed(flags) => {
                site.bench(&format!("--warmup 0s -c {CONNECTIONS} -P {pipeline} -n {count} {flags}"), &[1])?
                    .rate
            }
        };
        let used = before.seconds_of(&self.shards)?;
        site.cluster.wait_caught_up(APPLY_TIME).map_err(Error::msg)?;
        let all: f64 = used.iter().sum();
        Ok(Run { rate: self.rate, cpu_us: 1e6 * all / count as f64, busiest_part: largest(&used) / all })
    }
}

pub(super) fn measure(lab: &Lab<'_>) -> Result<Figures> {
    let mut figures = Figures::default();
    for (name, load) in LOADS.iter().filter(|(name, _)| lab.wants(name)) {
        let mut sides = [Side::start(lab, load, 1)?, Side::start(lab, load, 8)?];
        for [one, eight] in lab.in_turns(|side| sides[side].run(lab, load).context(*name))? {
            figures.add(name, "1 shard, a second", one.rate);
            figures.add(name, "8 shards", eight.rate);
            figures.add(name, "ratio", eight.rate / one.rate);
            figures.add(name, "1 shard, µs of CPU", one.cpu_us);
            figures.add(name, "8 shards, µs", eight.cpu_us);
            figures.add(name, "the busiest shard's part", eight.busiest_part);
        }
    }
    Ok(figures)
}

/// The rates of three loads on ever more shards.
pub(super) fn scaling(lab: &Lab<'_>) -> Result<Figures> {
    const STEPS: [(&str, u16); 4] = [("1 shard", 1), ("2 shards", 2), ("4 shards", 4), ("8 shards", 8)];
    let mut figures = Figures::default();
    for (name, load) in [("SET", SET), ("GET", GET), ("a rate limiter's script", LIMITER)] {
        let mut sides =
            Result::<Vec<_>>::from_iter(STEPS.map(|(_, shards)| Side::start(lab, &load, shards)))?;
        for runs in lab.in_turns::<_, { STEPS.len() }>(|side| sides[side].run(lab, &load).context(name))? {
            STEPS.iter().zip(runs).for_each(|((row, _), run)| figures.add(row, name, run.rate));
        }
    }
    Ok(figures)
}

/// The plot of those.
pub(super) fn plot(figures: &Figures) -> Rates {
    figures.rates("Requests a second over cores", "One node, pipelines of 16, every write synced. Each shard is held to 8 % of a core, and stands for a slow core.")
}

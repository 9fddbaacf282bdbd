//! What the boundaries between groups cost: three nodes with 16 groups beside three with one.

use std::time::Instant;

use anyhow::Result;

use super::figures::Figures;
use super::jobs::Worker;
use super::lab::Lab;
use super::site::{Site, options};

const NODES: [u16; 3] = [1, 2, 3];
const TRANSFER: &str = "EVAL \"redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])\" 2 a b";
/// The name of each load, its requests at each node, and its line for `redis-benchmark`.
const LOADS: [(&str, u64, &str); 4] = [
    ("SET, pipeline 16", 100_000, "-P 16 SET key:# x"),
    ("GET, pipeline 16", 100_000, "-P 16 GET key:#"),
    ("MSET of 10 keys", 10_000, "-t mset"),
    ("transfers between two hot keys", 10_000, TRANSFER),
];
/// The same for the table `pipelines`.
const PIPELINES: [(&str, u64, &str); 5] = [
    ("SET", 200_000, "-P 16 SET key:# x"),
    ("GET", 400_000, "-P 16 GET key:#"),
    ("SET of 1,000 keys", 200_000, "-r 1000 -P 16 SET key:# x"),
    ("INCR", 100_000, "-P 16 INCR count:#"),
    ("ZADD to 1,000 sorted sets", 100_000, "-r 1000 -P 16 ZADD zset:# # member:#"),
];
const POPULAR_KEYS: &str = "--ycsb a --keys 2000 --warmup 0s --duration 3s -P 64";

pub(super) fn measure(lab: &Lab<'_>) -> Result<Figures> {
    let start = |flags| Site::start(lab, options(3, 1, flags));
    let sides = [start("--groups 1")?, start("--groups 16")?, start("--groups 16 --pipeline-order false")?];
    let mut figures = Figures::default();
    let mut add = |row: &str, sides: &[f64]| {
        figures.add(row, "1 group", sides[0]);
        figures.add(row, "16 groups", sides[1]);
        figures.add(row, "ratio", sides[1] / sides[0]);
        sides[2..].iter().for_each(|loose| figures.add(row, "16 groups, `--pipeline-order false`", *loose));
    };
    for (name, requests, line) in LOADS.into_iter().filter(|(name, ..)| lab.wants(name)) {
        for round in
            lab.in_turns::<_, 3>(|side| load_all(lab, &sides[side], requests, &format!("-c 21 {line}")))?
        {
            add(&format!("{name}: a second"), &round.map(|(rate, _)| rate));
            add(&format!("{name}: µs of CPU"), &round.map(|(_, cpu_us)| cpu_us));
        }
    }
    let queues = [("BullMQ: jobs a second", "jobs"), ("BullMQ with a hash tag", "{jobs}")];
    for (name, queue) in queues.into_iter().filter(|(name, _)| lab.wants(name)) {
        let rounds =
            lab.in_turns::<_, 2>(|side| Worker::BullMq.run(sides[side].cluster.address(1), queue))?;
        rounds.iter().for_each(|round| add(name, round));
    }
    if lab.wants("YCSB A under overload") {
        for round in lab.in_turns::<_, 2>(|side| overload(&sides[side]))? {
            add("YCSB A: a second", &round.map(|(saturated, _)| saturated));
            add("YCSB A under overload", &round.map(|(_, served)| served));
        }
    }
    Ok(figures)
}

/// Pipelines at nodes that are each held to a fifth of a core.
pub(super) fn pipelines(lab: &Lab<'_>) -> Result<Figures> {
    let start = |flags| {
        let mut site = Site::start(lab, options(3, 1, flags))?;
        NODES.into_iter().try_for_each(|id| site.hold(id, 20))?;
        anyhow::Ok(site)
    };
    let (sides, mut figures) = ([start("--groups 1")?, start("--groups 16")?], Figures::default());
    for (row, requests, line) in PIPELINES.into_iter().filter(|(name, ..)| lab.wants(name)) {
        let run = |side: usize| load_all(lab, &sides[side], requests, line);
        // The first run makes the keys.
        (0..2).try_for_each(|side| run(side).map(drop))?;
        for [(one, one_us), (many, many_us)] in lab.in_turns(run)? {
            figures.add(row, "1 group, a second", one);
            figures.add(row, "16 groups", many);
            figures.add(row, "ratio", many / one);
            figures.add(row, "1 group, µs of CPU", one_us);
            figures.add(row, "16 groups, µs", many_us);
        }
    }
    Ok(figures)
}

/// Loads all nodes at once. Returns the rate, and the microseconds of CPU for a request.
fn load_all(lab: &Lab<'_>, site: &Site, requests: u64, line: &str) -> Result<(f64, f64)> {
    let (line, began) = (&format!("-r 100000 {line}"), Instant::now());
    let ((), cpu) = site.with_cpu(|| {
        std::thread::scope(|scope| {
            let addresses = NODES.map(|id| site.cluster.address(id));
            let loads = addresses.map(|address| scope.spawn(move || lab.benchmark(address, requests, line)));
            loads.into_iter().try_for_each(|load| load.join().expect("a load does not panic").map(drop))
        })
    })?;
    let all = NODES.len() as f64 * requests as f64;
    Ok((all / began.elapsed().as_secs_f64(), 1e6 * cpu.iter().sum::<f64>() / all))
}

/// The saturated rate, and the rate that is served while three times as much is offered.
fn overload(site: &Site) -> Result<(f64, f64)> {
    let saturated = site.bench(POPULAR_KEYS, &NODES)?.rate;
    Ok((saturated, site.bench(&format!("{POPULAR_KEYS} --rate {:.0}", 3.0 * saturated), &NODES)?.rate))
}

//! What more nodes hold and serve, and what the moves of slots and replicas cost.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::Value as Json;
use testkit::process::{Options, Redirect};

use super::figures::Figures;
use super::lab::Lab;
use super::site::{Served, Site, await_compactions, largest, options, output, pause, wait};
use crate::summary::median;

const MIB: f64 = (1 << 20) as f64;
/// A cluster rests when nothing has moved for this long.
const CALM_TIME: Duration = Duration::from_secs(15);
const FOUNDERS: &[u16] = &[1, 2, 3];

/// Nearly all slots of a node's one group move to a new group on its other shard.
pub(super) fn slot_move(lab: &Lab<'_>) -> Result<Figures> {
    let (mut figures, keys, load) = (Figures::default(), lab.scaled(7_700_000), ("--rate 10000", &[1][..]));
    for _ in 0..lab.scope.rounds {
        let mut site = Site::start(lab, options(1, 2, "--groups 1"))?;
        site.bench(&format!("--load --keys {keys} --value 128 --random-values -P 64 -n 1"), &[1])?;
        await_compactions(&site.processes())?;
        let (((), calm_cpu), before) =
            site.beside_load(load, |site| site.with_cpu(|| idle(CALM_TIME.as_secs())))?;
        let ((seconds, cpu), during) = site.beside_load(load, |site| {
            site.with_cpu(|| wait("the move", || site.tool("group split 1 --at 1 --wait 10h").map(|_| true)))
        })?;
        figures.note("keys of 128 bytes that move", keys as f64);
        figures.note("seconds of the move", seconds);
        figures.note("seconds of CPU, with that of the load", cpu[0]);
        figures.note(
            "without what the load takes alone",
            cpu[0] - calm_cpu[0] * seconds / CALM_TIME.as_secs_f64(),
        );
        note_latencies(&mut figures, &before, &during);
    }
    Ok(figures)
}

pub(super) fn three_to_nine(lab: &Lab<'_>) -> Result<Figures> {
    let (mut figures, data) =
        (Figures::default(), format!("--keys {} --value 1000 --random-values", lab.scaled(200_000)));
    let load = (&*format!("{data} --rate 2000"), FOUNDERS);
    for _ in 0..lab.scope.rounds {
        let mut site = Site::start(lab, Options { spare: 6, ..options(3, 1, "--replace-after 5s") })?;
        site.bench(&format!("{data} --load -P 8 -n 1"), &[1])?;
        output(&mut site.command("snapshot take --wait 1h", FOUNDERS))?;
        await_compactions(&site.processes())?;
        let (before, whole) = (calm_load(&mut site, load)?, holdings(&site, "bytes")?[0]);
        let (seconds, during) = site.beside_load(load, |site| {
            (4..=9).try_for_each(|id| site.launch(id, &[]))?;
            await_rest(site)
        })?;
        let held = holdings(&site, "bytes")?;
        figures.note("MiB at each of three nodes", whole / MIB);
        figures.note("seconds until nine nodes rest", seconds);
        figures.note("the fullest node's part of those bytes", largest(&held) / whole);
        note_latencies(&mut figures, &before, &during);
        figures.note("99th percentile in ms afterwards", calm_load(&mut site, load)?.p99_ms);

        let (seconds, _) = site.beside_load(load, |site| {
            site.cluster.kill(9);
            wait("the first move", || Ok(!items(&site.status(1)?["placing"]["moves"]).is_empty()))?;
            wait("new replicas", || Ok(holdings(site, "bytes")?.get(8).is_none_or(|bytes| *bytes == 0.0)))
        })?;
        figures.note("MiB of a node that is lost", held.get(8).context("node 9 has not joined")? / MIB);
        figures.note("seconds in which they are made anew", seconds);
    }
    Ok(figures)
}

/// Cluster clients at nodes that are each held to a tenth of a core.
pub(super) fn nine_over_three(lab: &Lab<'_>) -> Result<Figures> {
    let start = |nodes| {
        let options = options(nodes, 1, "--groups 9 --replicas 3 --balance-after 2s");
        let mut site = Site::start(lab, Options { redirect: Redirect::Moved, ..options })?;
        await_rest(&site)?;
        (1..=nodes).try_for_each(|id| site.hold(id, 10))?;
        anyhow::Ok(site)
    };
    let (sides, mut figures) = ([start(3)?, start(9)?], Figures::default());
    let run = |side: usize| {
        let load = || sides[side].bench("--cluster --duration 8s --warmup 0s -c 72 -P 32", FOUNDERS);
        let (served, cpu) = sides[side].with_cpu(load)?;
        Ok([served.rate, 1e6 * largest(&cpu) / served.requests])
    };
    for [three, nine] in lab.in_turns(run)? {
        for (at, row) in ["requests a second", "µs of the busiest node for each"].into_iter().enumerate() {
            figures.add(row, "3 nodes", three[at]);
            figures.add(row, "9 nodes", nine[at]);
            figures.add(row, "ratio", nine[at] / three[at]);
        }
    }
    Ok(figures)
}

/// A row of the table `joins`.
struct Joining {
    row: &'static str,
    flags: &'static str,
    pipeline: u16,
    shards: u16,
    /// With the three founders.
    nodes: u16,
    /// The part of a core for each node.
    percent: u32,
}

const PIPELINED: Joining =
    Joining { row: "nine nodes, pipelines of 16", flags: "", pipeline: 16, shards: 1, nodes: 9, percent: 10 };
const JOINS: [Joining; 4] = [
    Joining { row: "nine nodes, no pipeline", pipeline: 1, ..PIPELINED },
    PIPELINED,
    Joining { row: "the same with `--pipeline-order false`", flags: "--pipeline-order false", ..PIPELINED },
    Joining {
        row: "five nodes of four shards, pipelines of 16",
        shards: 4,
        nodes: 5,
        percent: 20,
        ..PIPELINED
    },
];

/// Nodes join three that plain clients keep busy. Each node is held to the same share of a core.
pub(super) fn joins(lab: &Lab<'_>) -> Result<Figures> {
    let mut figures = Figures::default();
    let rows = JOINS.iter().filter(|joining| lab.wants(joining.row));
    for joining in rows.flat_map(|row| (0..lab.scope.rounds).map(move |_| row)) {
        let &Joining { row, flags, pipeline, shards, nodes, percent } = joining;
        let mut site = Site::start(lab, Options { spare: nodes - 3, ..options(3, shards, flags) })?;
        let load = &*format!("--keys 100000 -c 288 -P {pipeline}");
        let rate = |site: &Site, targets: &[u16]| {
            site.bench(&format!("{load} --warmup 2s --duration 8s"), targets).map(|served| served.rate)
        };
        site.bench(&format!("{load} --load -n 1"), &[1])?;
        FOUNDERS.iter().try_for_each(|id| site.hold(*id, percent))?;
        let (before, whole) = (rate(&site, FOUNDERS)?, holdings(&site, "bytes")?[0]);
        let (seconds, during) = site.beside_load((load, FOUNDERS), |site| {
            (4..=nodes).try_for_each(|id| site.launch(id, &[]).and_then(|()| site.hold(id, percent)))?;
            await_rest(site)
        })?;
        let after = rate(&site, &Vec::from_iter(1..=nodes))?;
        figures.add(row, "3 nodes, a second", before);
        figures.add(row, "all nodes", after);
        figures.add(row, "ratio", after / before);
        figures.add(row, "the fullest node's part of the bytes", largest(&holdings(&site, "bytes")?) / whole);
        figures.add(row, "seconds to rest", seconds);
        figures.add(row, "failed requests", during.failed);
    }
    Ok(figures)
}

pub(super) fn fifty(lab: &Lab<'_>) -> Result<Figures> {
    const IDLE_SECONDS: u64 = 20;
    // Fifty nodes leave little of a small machine, so the load is light.
    let (mut figures, load) = (Figures::default(), ("--rate 200", &[1][..]));
    for _ in 0..lab.scope.rounds {
        let mut site = Site::start(lab, options(50, 1, "--groups 50 --replicas 3 --segment-bytes 4194304"))?;
        figures.note("seconds until 50 nodes rest", await_rest(&site)?);
        figures.note("replicas at the fullest node", largest(&holdings(&site, "replicas")?));
        let ((), cpu) = site.with_cpu(|| idle(IDLE_SECONDS))?;
        figures.note("% of a core for the busiest idle node", 100.0 * largest(&cpu) / IDLE_SECONDS as f64);
        figures.note("the same for the median node", 100.0 * median(cpu) / IDLE_SECONDS as f64);
        let ((), served) =
            site.beside_load(load, |site| (2..=50).try_for_each(|id| site.restart(id, &[])))?;
        figures.note("failed requests while 49 nodes restart in turn", served.failed);
        figures.note("requests that were never sent", served.unsent);
        site.lose_zone();
        let seconds = wait("all groups", || site.tool("status --check --wait 2m").map(|_| true))?;
        figures.note("seconds until all groups serve without a zone", seconds);
        figures.note("failed requests after that", calm_load(&mut site, load)?.failed);
    }
    Ok(figures)
}

fn idle(seconds: u64) -> Result<()> {
    pause(seconds);
    Ok(())
}

fn calm_load(site: &mut Site, load: (&str, &[u16])) -> Result<Served> {
    Ok(site.beside_load(load, |_| idle(CALM_TIME.as_secs()))?.1)
}

fn note_latencies(figures: &mut Figures, before: &Served, during: &Served) {
    figures.note("failed requests meanwhile", during.failed);
    figures.note("requests that were never sent", during.unsent);
    figures.note("99th percentile in ms before", before.p99_ms);
    figures.note("99th percentile in ms meanwhile", during.p99_ms);
}

fn items(list: &Json) -> &[Json] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The `bytes` or the `replicas` of each node, by its number.
fn holdings(site: &Site, what: &str) -> Result<Vec<f64>> {
    let mut nodes = items(&site.status(1)?["placing"]["nodes"]).to_vec();
    nodes.sort_by_key(|node| node["node"].as_u64());
    let all: Option<Vec<_>> = nodes.iter().map(|node| node[what].as_f64()).collect();
    all.filter(|all| !all.is_empty()).with_context(|| format!("the status has no {what} of the nodes"))
}

/// Waits until all running nodes have joined and the cluster rests. Returns the seconds up to the last move.
fn await_rest(site: &Site) -> Result<f64> {
    let began = Instant::now();
    let mut moved = began;
    wait("the replicas to rest", || {
        let status = site.status(1)?;
        let joined = items(&status["members"]).iter().filter(|member| member["state"] == "active").count();
        let moves = !items(&status["placing"]["moves"]).is_empty() || !status["table"]["move"].is_null();
        if moves || joined < site.processes().len() {
            moved = Instant::now();
        }
        Ok(moved.elapsed() > CALM_TIME)
    })?;
    Ok((moved - began).as_secs_f64())
}

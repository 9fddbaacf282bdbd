//! Watches on a node in this process: how soon they hear of a change, and what idle ones cost other writes.

mod delay;
mod idle;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use ringraft::{Engine, GroupId, StateMachine};
use testkit::process::free_ports;

use crate::disk::Device;
use crate::summary::{limit_line, percentiles_ms};
use crate::verdict::{Settings, Verdict, judge};

/// Changes whose delay is measured.
const CHANGES: u64 = 5_000;
const DELAY_MS_MAX: f64 = 1.0;
const IDLE_WATCHES: u64 = 10_000;
const IDLE_COST_MAX: f64 = 1.1;
/// A start or an event that takes longer never comes.
const WAIT: Duration = Duration::from_secs(60);

/// Runs both measurements in `dir` and prints them.
pub fn run(dir: &Path, settings: Settings) -> anyhow::Result<Verdict> {
    let measure = |device: &Device| {
        let delays = delay::measure(&dir.join("delay"), CHANGES)?;
        let [p50, p99, max] = percentiles_ms(delays, [50, 99, 100]).context("nothing was heard")?;
        println!(
            "from apply to the watcher, {CHANGES} changes: p50 {p50:.3} ms, p99 {p99:.3} ms, max {max:.3} ms"
        );
        let node = idle::Node::start(&dir.join("idle"))?;
        node.fill()?;
        let results = node.compare(IDLE_WATCHES, settings, device)?;
        println!(
            "\nmedians of {} rounds; {IDLE_WATCHES} idle watches; CPU is the node's alone",
            settings.rounds
        );
        results.print();
        Ok((p99, results))
    };
    judge(dir, settings.load_max, measure, |(p99, results)| {
        let ratio = |figure| results.ratio_of(1, 0, figure);
        println!("{}", limit_line("watch_delay_p99_ms", *p99, DELAY_MS_MAX));
        println!("{}", limit_line("idle_watches_cpu", ratio(|cell| cell.cpu_micros), IDLE_COST_MAX));
        println!("{}", limit_line("idle_watches_time", ratio(|cell| cell.rate.recip()), IDLE_COST_MAX));
    })
}

/// Starts a cluster of one node, and waits until it serves.
fn start_node<S: StateMachine>(dir: &Path, machine: fn(GroupId) -> S) -> anyhow::Result<Engine> {
    let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)));
    let engine = Engine::embedded(1, dir).peer(1, peer).start(machine)?;
    engine.ready_blocking(WAIT)?;
    Ok(engine)
}

//! A node that was away while its peers took a million writes and let go of the log: how long until it has everything, what it
//! was sent, and what that costs those who write meanwhile.
//!
//! Nodes of a cluster have machines of their own, and here they share one. What a returning node does with its own processors and
//! disk is no cost of its peers, but on one machine it takes both from them. So it comes back twice: beside its peers, as it is
//! here, and apart from them, with a disk of memory and only the processor time that nobody else wants.
//!
//! "Apart" means idle priority (`chrt`) and data in `/dev/shm`. The host of a virtual machine may stall it
//! for 10 ms and more, which sets a floor for the 99th percentile; the output shows the host's share of the
//! CPU.

use std::ops::ControlFlow;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use rustix::fs::statvfs;
use testkit::poll;
use testkit::process::{Cluster, TempDir};

use super::{Settings, nodes};
use crate::host::Stolen;
use crate::summary::{limit_line, median};

const NODES: u16 = 3;
/// The one that is away.
const AWAY: u16 = 3;
const P99_TIMES_MAX: f64 = 1.5;
/// What the peers' load is measured for while the node is away.
const WITHOUT: Duration = Duration::from_secs(5);
/// The same load before each of the two measurements, so that both begin alike.
const BEFORE: Duration = Duration::from_secs(1);

/// Where Linux has a disk of memory.
const MEMORY: &str = "/dev/shm";
/// What a node needs there: its log, its files, and those that take their place.
const MEMORY_BYTES_MIN: u64 = 2 << 30;
/// What makes a command run only while a processor has nothing else to do (sched(7), SCHED_IDLE).
const IDLE: [&str; 3] = ["chrt", "--idle", "0"];

/// What the node that comes back shares with its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Where {
    Beside,
    Apart,
}

/// What one return came to.
struct Return {
    seconds: f64,
    sent_bytes: u64,
    /// Files that the peers sent.
    files: u64,
    /// The writes' 99th percentile in milliseconds: while the node was away, and while it came back.
    p99_ms: [f64; 2],
    /// What the host kept of the processors meanwhile. Hosts do so for some milliseconds at a time, in which nobody is answered.
    stolen: [f64; 2],
}

/// Bytes and files of the snapshots that a node, by its log, has begun to send.
fn sent(log: &str) -> (u64, u64) {
    let number = |line: &str, name: &str| -> Option<u64> {
        let digits = line.split(name).nth(1)?;
        digits.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
    };
    let lines = log.lines().filter(|line| line.contains("sending a snapshot"));
    lines.fold((0, 0), |(bytes, files), line| {
        let (more, count) = (number(line, " bytes=").unwrap_or(0), number(line, " files=").unwrap_or(0));
        (bytes + more, files + count)
    })
}

fn sent_by_peers(cluster: &Cluster) -> (u64, u64) {
    let sums = cluster.ids().filter(|id| *id != AWAY).map(|id| sent(&cluster.log(id)));
    sums.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
}

fn round(cluster: &mut Cluster, settings: &Settings, place: Where, seed: u64) -> anyhow::Result<Return> {
    let keys = settings.writes;
    cluster.stop(AWAY).map_err(anyhow::Error::msg)?;
    cluster.wait_leaders(nodes::WAIT).map_err(anyhow::Error::msg)?;
    let writes = nodes::writes(cluster, keys, settings.writes, seed);
    nodes::run(&writes, &mut || ControlFlow::Continue(()))?;
    let peers: Vec<u16> = cluster.ids().filter(|id| *id != AWAY).collect();
    nodes::save(cluster, &peers)?;
    // To the peers alone, also while the node comes back: a client that asks that one waits for it, whatever it costs its peers.
    let load = nodes::paced(cluster, keys, settings.rate, 0);
    nodes::run_for(&load, BEFORE)?;
    let counted = Stolen::count()?;
    let without = nodes::run_for(&load, WITHOUT)?;
    let stolen_without = counted.share()?;
    nodes::run_for(&load, BEFORE)?;
    let before = sent_by_peers(cluster);
    let goal = nodes::applied(cluster, peers[0])?;
    let (counted, began) = (Stolen::count()?, Instant::now());
    let words: &[&str] = if place == Where::Apart { &IDLE } else { &[] };
    cluster.launch_as(AWAY, cluster.spec(AWAY).behind(words)).map_err(anyhow::Error::msg)?;
    let watched: &Cluster = cluster;
    let (seconds, with) = nodes::run_while(&load, || {
        let has_all = || {
            let status = watched.status(AWAY);
            status.is_ok_and(|status| nodes::reaches(&status, &goal, |group| group.applied))
        };
        ensure!(poll::until(began + nodes::WAIT, has_all), "the node does not catch up");
        Ok(began.elapsed().as_secs_f64())
    })?;
    let stolen = [stolen_without, counted.share()?];
    cluster.wait_ready(AWAY).map_err(anyhow::Error::msg)?;
    cluster.wait_leaders(nodes::WAIT).map_err(anyhow::Error::msg)?;
    let after = sent_by_peers(cluster);
    let p99_ms = [nodes::p99_ms(without.writes.latency)?, nodes::p99_ms(with.writes.latency)?];
    Ok(Return { seconds, sent_bytes: after.0 - before.0, files: after.1 - before.1, p99_ms, stolen })
}

/// A disk for the node that comes back apart from its peers; none where memory cannot serve as one.
fn memory_disk() -> anyhow::Result<Option<TempDir>> {
    let is_large = statvfs(MEMORY).is_ok_and(|disk| disk.f_bavail * disk.f_frsize >= MEMORY_BYTES_MIN);
    Ok(if is_large { Some(TempDir::with_prefix_in("ringraft-compare-", MEMORY)?) } else { None })
}

/// How many times the 99th percentile was that before the return, in the median.
#[expect(clippy::cast_precision_loss, reason = "far below 2^52")]
fn returns(dir: &Path, settings: &Settings, place: Where) -> anyhow::Result<f64> {
    std::fs::create_dir(dir)?;
    let memory = if place == Where::Apart { memory_disk()? } else { None };
    let prepared = nodes::prepare(dir, NODES, &[])?;
    match &memory {
        Some(memory) => symlink(memory.path(), prepared.data(AWAY))?,
        None if place == Where::Apart => println!("{MEMORY} is too small: all nodes use one disk"),
        None => {}
    }
    let mut cluster = nodes::start_prepared(prepared)?;
    nodes::fill(&cluster, settings.writes)?;
    let mut times = Vec::new();
    for number in 1..=u64::from(settings.returns) {
        let back = round(&mut cluster, settings, place, number)?;
        let ([without, with], mib) = (back.p99_ms, back.sent_bytes as f64 / f64::from(1 << 20));
        println!(
            "{:<7} {:>9.2} s {mib:>9.0} {:>6} {without:>15.2} {with:>12.2} {:>6.2} {:>4.0} % then {:>2.0} %",
            format!("{place:?}").to_lowercase(),
            back.seconds,
            back.files,
            with / without,
            100.0 * back.stolen[0],
            100.0 * back.stolen[1]
        );
        ensure!(back.files > 0, "the node came back without a snapshot: its peers had not let go of the log");
        times.push(with / without);
    }
    Ok(median(times))
}

pub(super) fn run(dir: &Path, settings: &Settings) -> anyhow::Result<Vec<String>> {
    println!(
        "{} writes to as many keys while a node is away; {:.0} writes/s after that. It comes back beside its peers, and apart from them",
        settings.writes, settings.rate
    );
    println!(
        "{:<7} {:>11} {:>9} {:>6} {:>15} {:>12} {:>6} {:>15}",
        "return", "caught up", "sent MiB", "files", "p99 ms without", "p99 ms with", "times", "host took"
    );
    let beside = returns(&dir.join("beside"), settings, Where::Beside)?;
    let apart = returns(&dir.join("apart"), settings, Where::Apart)?;
    Ok(vec![
        limit_line("snapshot_catch_up_write_p99_times", beside, P99_TIMES_MAX),
        limit_line("snapshot_catch_up_apart_write_p99_times", apart, P99_TIMES_MAX),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_sent_is_read_from_the_log() {
        let log = "INFO sending a snapshot group=1 to=3 id=2:9 bytes=4096 files=2\nINFO sent a snapshot bytes=1\n\
            INFO sending a snapshot group=2 to=3 id=2:7 bytes=100 files=1\n";
        assert_eq!(sent(log), (4196, 3));
        assert_eq!(sent("nothing"), (0, 0));
    }
}

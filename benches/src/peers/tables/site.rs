//! A cluster that is driven by the tools of `ringraft`, as an operator would drive it.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value as Json;
use testkit::process::{Cluster, Options, TempDir};

use super::control_group::ControlGroup;
use super::lab::Lab;
use crate::host;

const WAIT_TIME_MAX: Duration = Duration::from_secs(1200);
const ZONES: u16 = 3;

/// The fields are dropped in order: the nodes end before their limits and their files go.
pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) limits: Vec<ControlGroup>,
    founders: u16,
    _dir: TempDir,
}

/// What a run of `ringraft bench` reports.
pub(super) struct Served {
    pub(super) requests: f64,
    pub(super) rate: f64,
    pub(super) p99_ms: f64,
    pub(super) failed: f64,
    /// Requests that were due at a fixed rate, and never sent.
    pub(super) unsent: f64,
}

impl Served {
    fn of(report: &str) -> Result<Served> {
        let report: Json = serde_json::from_str(report).context("ringraft bench has given no report")?;
        let figure = |path| {
            report.pointer(path).and_then(Json::as_f64).with_context(|| format!("no {path} in {report}"))
        };
        let failures = ["errors", "outcome_unknown"].into_iter().filter_map(|kind| report[kind].as_object());
        ensure!(report["gave_up"].is_null(), "ringraft bench has given up: {}", report["gave_up"]);
        Ok(Served {
            unsent: report["open_loop"]["unsent"].as_f64().unwrap_or(0.0),
            requests: figure("/requests")?,
            rate: figure("/requests_per_second")?,
            p99_ms: figure("/latency/p99_us")? / 1000.0,
            failed: failures.flatten().filter_map(|(_, count)| count.as_f64()).sum(),
        })
    }
}

/// The options of nodes with further flags of `serve`.
pub(super) fn options(nodes: u16, shards: u16, flags: &str) -> Options {
    Options {
        nodes,
        shards,
        args: flags.split_whitespace().map(String::from).collect(),
        ..Options::default()
    }
}

impl Site {
    /// Starts the founders, and waits until all of them serve.
    pub(super) fn start(lab: &Lab<'_>, options: Options) -> Result<Site> {
        let (dir, founders) = (tempfile::tempdir_in(lab.dir)?, options.nodes);
        let cluster =
            Cluster::prepare(&Options { dir: Some(dir.path().into()), ..options }).map_err(Error::msg)?;
        let mut site = Site { cluster, limits: Vec::new(), founders, _dir: dir };
        (1..=founders).try_for_each(|id| site.launch(id, &[]))?;
        (1..=founders).try_for_each(|id| site.await_node(id))?;
        Ok(site)
    }

    /// Starts a node in its zone, with some flags of its own. A spare one joins the first.
    pub(super) fn launch(&mut self, id: u16, flags: &[&str]) -> Result<()> {
        let mut spec = self.cluster.spec(id);
        spec.args.push(format!("--zone=zone-{}", id % ZONES).into());
        spec.args.extend(flags.iter().map(Into::into));
        if id > self.founders {
            let list = spec.args.iter().position(|arg| arg == "--cluster").expect("every node has a list");
            spec.args[list] = format!("--join={}", self.cluster.peer_address(1)).into();
            spec.args[list + 1] = format!("--peer-listen={}", self.cluster.peer_address(id)).into();
        }
        self.cluster.launch_as(id, spec).map_err(Error::msg)
    }

    pub(super) fn await_node(&self, id: u16) -> Result<()> {
        output(&mut self.command("status --wait 5m", &[id])).map(drop)
    }

    pub(super) fn restart(&mut self, id: u16, flags: &[&str]) -> Result<()> {
        self.cluster.stop(id).map_err(Error::msg)?;
        self.launch(id, flags)?;
        self.await_node(id)
    }

    /// Holds a node to a percentage of a core.
    pub(super) fn hold(&mut self, id: u16, percent: u32) -> Result<()> {
        let process = self.cluster.process_id(id).context("a node has ended")?;
        ControlGroup::hold_process(process, percent).map(|limit| self.limits.push(limit))
    }

    /// Kills the nodes of a zone that node 1 is not in.
    pub(super) fn lose_zone(&mut self) {
        self.cluster.ids().filter(|id| id % ZONES == 0).for_each(|id| self.cluster.kill(id));
    }

    /// The command of a tool for some nodes.
    pub(super) fn command(&self, line: &str, targets: &[u16]) -> Command {
        let targets = Vec::from_iter(targets.iter().map(|id| self.cluster.address(*id).to_string()));
        let mut command = Command::new(self.cluster.binary());
        command.args(line.split_whitespace()).args(["--target", &targets.join(",")]);
        command
    }

    /// Runs a tool at node 1.
    pub(super) fn tool(&self, line: &str) -> Result<String> {
        output(&mut self.command(line, &[1]))
    }

    pub(super) fn status(&self, id: u16) -> Result<Json> {
        Ok(serde_json::from_str(&output(&mut self.command("status --json", &[id]))?)?)
    }

    /// Runs a load in which no request may fail.
    pub(super) fn bench(&self, flags: &str, targets: &[u16]) -> Result<Served> {
        let served = Served::of(&output(&mut self.command(&format!("bench --json {flags}"), targets))?)?;
        ensure!(served.failed == 0.0, "{} requests of `bench {flags}` have failed", served.failed);
        Ok(served)
    }

    /// Runs a load for as long as some work takes.
    pub(super) fn beside_load<R>(
        &mut self,
        (flags, targets): (&str, &[u16]),
        work: impl FnOnce(&mut Site) -> Result<R>,
    ) -> Result<(R, Served)> {
        let mut command = self.command(&format!("bench --json --warmup 0s --duration 10h {flags}"), targets);
        let load = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        pause(1); // it must have begun, to report when it is interrupted
        let result = work(self);
        kill_process(Pid::from_child(&load), Signal::INT)?;
        let report = load.wait_with_output()?.stdout;
        Ok((result?, Served::of(&String::from_utf8_lossy(&report))?))
    }

    pub(super) fn processes(&self) -> Vec<u32> {
        self.cluster.ids().filter_map(|id| self.cluster.process_id(id)).collect()
    }

    /// The result of some work, and the seconds of CPU that each node has used meanwhile.
    pub(super) fn with_cpu<R>(&self, work: impl FnOnce() -> Result<R>) -> Result<(R, Vec<f64>)> {
        let times = || self.processes().into_iter().map(host::cpu_time).collect::<Result<Vec<_>>>();
        let (before, result) = (times()?, work()?);
        Ok((
            result,
            times()?.into_iter().zip(before).map(|(now, before)| (now - before).as_secs_f64()).collect(),
        ))
    }
}

/// What a program prints, if it succeeds.
pub(super) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

pub(super) fn pause(seconds: u64) {
    std::thread::sleep(Duration::from_secs(seconds));
}

/// The seconds until something is so.
pub(super) fn wait(what: &str, mut is_so: impl FnMut() -> Result<bool>) -> Result<f64> {
    let began = Instant::now();
    while !is_so()? {
        ensure!(began.elapsed() < WAIT_TIME_MAX, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(250));
    }
    Ok(began.elapsed().as_secs_f64())
}

/// Waits for four seconds in which some processes write next to nothing, so that their flushes and compactions have ended.
/// Returns when those seconds began.
pub(super) fn await_compactions(processes: &[u32]) -> Result<Instant> {
    let written = || processes.iter().copied().map(host::disk_bytes).sum::<Result<u64>>();
    let (mut before, mut since) = (written()?, Instant::now());
    wait("the end of compactions", || {
        let bytes = written()?;
        if bytes - before >= 1 << 20 {
            (before, since) = (bytes, Instant::now());
        }
        Ok(since.elapsed() >= Duration::from_secs(4))
    })?;
    Ok(since)
}

pub(super) fn largest(figures: &[f64]) -> f64 {
    figures.iter().copied().fold(0.0, f64::max)
}

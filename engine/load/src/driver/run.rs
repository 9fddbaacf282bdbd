//! A run: its phases one after the other, each on all threads.

use super::routes::{self, Owners};
use super::worker::{Shared, Worker};
use crate::plan::keys::Picker;
use crate::plan::options::{Options, Protocol};
use crate::plan::requests::Requests;
use crate::plan::schedule::Schedule;
use crate::plan::source::{Class, Mix, Source, Sweep};
use crate::plan::verdict::Verdict;
use crate::plan::workload::{Bound, Pace, Phase, Progress, Workload};
use crate::results::findings::Findings;
use crate::results::gaps::Gaps;
use crate::results::recording::Recording;
use crate::results::report::{End, Measured, Report, per_second, whole_us};
use crate::results::stats::{self, Stats};
use crate::results::timeline::Timeline;
use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tool::connection::client::{Client, ClientError};

/// How often the observer is called.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(100);
/// How long a target may take to answer before the run begins.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a run did not begin or could not go on.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The workload contradicts itself: a mistake of the caller.
    #[error("{0}")]
    Workload(&'static str),
    /// No target answered.
    #[error("no target answers: {0}")]
    Unavailable(String),
    /// A target answered, but refuses this load.
    #[error("{0}")]
    Refused(String),
    /// The system refused a thread, a timer or a poll.
    #[error("the load client failed: {0}")]
    Io(#[from] io::Error),
}

/// Runs `workload` to its end. `observer` is called every 100 ms on the calling thread, and ends the current
/// phase and the run early with [`ControlFlow::Break`]; what was measured until then is reported.
///
/// # Errors
/// See [`LoadError`]. Once the load runs, broken connections and refused requests are counted, not errors.
pub fn run(
    workload: &Workload,
    observer: &mut dyn FnMut(&Progress) -> ControlFlow<()>,
) -> Result<Report, LoadError> {
    measure(workload, &Requests::Strings, observer).map(|findings| findings.report)
}

/// [`run`] with any `requests`, and with all details of what it found.
///
/// # Errors
/// As [`run`]; [`LoadError::Refused`] also when the server does not know a command or its syntax.
pub fn measure(
    workload: &Workload,
    requests: &Requests,
    observer: &mut dyn FnMut(&Progress) -> ControlFlow<()>,
) -> Result<Findings, LoadError> {
    record(workload, requests, &Options::default(), observer).map(|recording| recording.findings())
}

/// [`measure`] with `options`. Its result can be saved, and merged with those of other machines.
///
/// # Errors
/// As [`measure`].
pub fn record(
    workload: &Workload,
    requests: &Requests,
    options: &Options,
    observer: &mut dyn FnMut(&Progress) -> ControlFlow<()>,
) -> Result<Recording, LoadError> {
    Run::new(workload, requests, options)?.measure(workload.pace, observer)
}

fn workers(workload: &Workload, requests: &Requests, options: &Options) -> Result<Vec<Worker>, LoadError> {
    let (mut server, owners) = probe_with(workload, requests, options)?;
    let drivers = requests.drivers(workload, options, &mut server);
    let mut drivers = drivers.map_err(|error| LoadError::Unavailable(error.to_string()))?;
    let run = fastrand::u32(..);
    (0..workload.threads)
        .map(|thread| Ok(Worker::new(workload, options, run, thread, &owners, drivers.pop())?))
        .collect()
}

/// Checks the workload, and tries its targets until one answers. In cluster mode, also returns the slots' owners.
pub fn probe(workload: &Workload, requests: &Requests) -> Result<(Client, Owners), LoadError> {
    probe_with(workload, requests, &Options::default())
}

/// Checks a load with its options, and tries its targets until one answers. In cluster mode, also returns the slots' owners.
///
/// # Errors
/// See [`LoadError`].
pub fn probe_with(
    workload: &Workload,
    requests: &Requests,
    options: &Options,
) -> Result<(Client, Owners), LoadError> {
    let contradiction = workload.contradiction().or_else(|| requests.contradiction(workload));
    if let Some(why) = contradiction.or_else(|| options.contradiction(workload, requests)) {
        return Err(LoadError::Workload(why));
    }
    let mut reasons = Vec::new();
    for target in &workload.targets {
        match probe_one(*target, workload.cluster, options.protocol) {
            Ok(found) => return Ok(found),
            Err(error @ ClientError::Link { .. }) => reasons.push(error.to_string()),
            Err(error) => return Err(LoadError::Refused(format!("{target} refuses the load: {error}"))),
        }
    }
    Err(LoadError::Unavailable(reasons.join("; ")))
}

fn probe_one(target: SocketAddr, cluster: bool, protocol: Protocol) -> Result<(Client, Owners), ClientError> {
    let mut client = Client::connect(target, PROBE_TIMEOUT)?;
    client.ask(&[b"PING"], |_| Ok(()))?;
    if protocol == Protocol::Resp3 {
        client.ask(&[b"HELLO", b"3"], |_| Ok(())).map_err(|error| match error {
            ClientError::Refused(text) => {
                ClientError::Refused(format!("{text} (to HELLO 3, which asks for RESP3)"))
            }
            other => other,
        })?;
    }
    if !cluster {
        return Ok((client, Owners::new()));
    }
    let owners = client.ask(&[b"CLUSTER", b"SLOTS"], |reply| match routes::owners(reply, target)? {
        owners if owners.is_empty() => Err("the cluster has no slots".into()),
        owners => Ok(owners),
    })?;
    Ok((client, owners))
}

/// The workers of a load, whose connections last over all its measurements.
pub(super) struct Run {
    workload: Workload,
    workers: Vec<Worker>,
    /// The kinds of operations that the workers' drivers have.
    kinds: Vec<String>,
    clock: Instant,
    /// Whether and why the run ends early. Later phases then do nothing.
    end: End,
}

impl Run {
    pub(super) fn new(workload: &Workload, requests: &Requests, options: &Options) -> Result<Run, LoadError> {
        let (workers, kinds) = (workers(workload, requests, options)?, requests.kinds());
        Ok(Run { workload: workload.clone(), workers, kinds, clock: Instant::now(), end: End::default() })
    }

    /// Runs all phases at `pace`. Only the first call preloads.
    pub(super) fn measure(
        &mut self,
        pace: Pace,
        observer: &mut dyn FnMut(&Progress) -> ControlFlow<()>,
    ) -> Result<Recording, LoadError> {
        self.workload.pace = pace;
        let preloads = std::mem::take(&mut self.workload.preload);
        let preload = preloads.then(|| self.phase(Phase::Preload, observer)).transpose()?;
        let warms_up = !self.workload.warmup.is_zero();
        let warmup = warms_up.then(|| self.phase(Phase::Warmup, observer)).transpose()?;
        let started_us = whole_us(UNIX_EPOCH.elapsed().unwrap_or_default());
        let measured = self.phase(Phase::Measure, observer)?;
        if self.workload.verify {
            self.phase(Phase::ReadBack, observer)?;
        }
        let verdict = self.workload.verify.then(|| self.verdict());
        Ok(Recording {
            started_us,
            offered_per_second: match pace {
                Pace::Closed => None,
                Pace::Open { per_second, .. } => Some(per_second),
            },
            kinds: self.kinds.clone(),
            measured,
            verdict,
            end: self.end.clone(),
            warmup_requests: warmup.map_or(0, |warmup| warmup.stats.completed()),
            preload_per_second: preload.map(|preload| per_second(preload.stats.completed(), preload.elapsed)),
        })
    }

    fn phase(
        &mut self,
        phase: Phase,
        observer: &mut dyn FnMut(&Progress) -> ControlFlow<()>,
    ) -> Result<Measured, LoadError> {
        let start_ns = u64::try_from(self.clock.elapsed().as_nanos()).expect("584 years");
        let measured = phase == Phase::Measure;
        let shared = Shared {
            clock: self.clock,
            start_ns,
            stop: AtomicBool::new(self.end.interrupted),
            completed: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            recent: Mutex::default(),
            gaps: self.workload.groups.filter(|_| measured).map(|groups| Gaps::new(groups, start_ns)),
            hopeless: Mutex::new(None),
            rejected: OnceLock::new(),
            first_error: OnceLock::new(),
        };
        let mut kinds = vec![stats::Class::new(); self.kinds.len()];
        self.workers.iter_mut().for_each(|worker| worker.kinds.clone_from(&kinds));
        let mut timeline = Timeline::default();
        let outcomes = self.run_threads(phase, &shared, &mut |progress| {
            timeline.add(progress, shared.take_recent());
            observer(progress)
        });
        let mut stats = Stats::default();
        for outcome in outcomes {
            stats.merge(&outcome?);
        }
        for worker in &self.workers {
            kinds.iter_mut().zip(&worker.kinds).for_each(|(all, own)| all.merge(own));
        }
        if let Some(error) = shared.rejected.get() {
            return Err(LoadError::Refused(format!("the server refuses the command: {error}")));
        }
        let elapsed = Duration::from_nanos(stats.ended_ns - start_ns);
        let timeline =
            timeline.finish(&progress(&self.workload, phase, elapsed, &shared), shared.take_recent());
        let hopeless = shared.hopeless.into_inner().expect("no thread panics with it");
        match (phase, hopeless) {
            (Phase::Preload, Some(why)) => return Err(LoadError::Refused(why)),
            (_, Some(why)) => self.end.gave_up = Some(why),
            (_, None) => self.end.interrupted = shared.stop.into_inner(),
        }
        let end_ns = match self.workload.bound {
            // The wait for the last answers is not counted as a gap, as no more requests were sent.
            Bound::Time(time) => stats.ended_ns.min(start_ns.saturating_add(nanos(time))),
            Bound::Requests(_) => stats.ended_ns,
        };
        Ok(Measured {
            elapsed,
            gap: shared.gaps.and_then(|gaps| gaps.longest(end_ns)),
            stats,
            kinds,
            timeline,
            first_error: shared.first_error.into_inner(),
        })
    }

    fn run_threads(
        &mut self,
        phase: Phase,
        shared: &Shared,
        observer: &mut dyn FnMut(&Progress) -> ControlFlow<()>,
    ) -> Vec<io::Result<Stats>> {
        let workload = &self.workload;
        let (done, is_done) = mpsc::channel::<()>();
        std::thread::scope(|scope| {
            let mut handles = Vec::new();
            for (thread, worker) in self.workers.iter_mut().enumerate() {
                let source = source(workload, phase, thread, shared.start_ns);
                let done = done.clone();
                handles.push(scope.spawn(move || {
                    let outcome = worker.run(shared, source);
                    drop(done);
                    outcome
                }));
            }
            drop(done);
            while is_done.recv_timeout(OBSERVE_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                let elapsed = Duration::from_nanos(shared.now_ns() - shared.start_ns);
                if observer(&progress(workload, phase, elapsed, shared)).is_break() {
                    shared.stop.store(true, Ordering::Relaxed);
                }
            }
            let join = |handle: std::thread::ScopedJoinHandle<'_, _>| {
                handle.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            };
            handles.into_iter().map(join).collect()
        })
    }

    fn verdict(&self) -> Verdict {
        let mut verdict = Verdict::default();
        for ledger in self.workers.iter().filter_map(|worker| worker.ledger.as_ref()) {
            verdict.merge(&ledger.verdict());
        }
        verdict
    }
}

fn source(workload: &Workload, phase: Phase, thread: usize, start_ns: u64) -> Source {
    let (thread, threads) = (thread as u64, workload.threads as u64);
    let sweep = |class| {
        Source::Sweep(Sweep { phase, class, next: thread, threads, keys: workload.keys, again: Vec::new() })
    };
    let time = match (phase, workload.bound) {
        (Phase::Preload, _) => return sweep(Class::Write),
        (Phase::ReadBack, _) => return sweep(Class::Read),
        (Phase::Warmup, _) => Some(workload.warmup),
        (Phase::Measure, Bound::Time(time)) => Some(time),
        (Phase::Measure, Bound::Requests(_)) => None,
    };
    let left = match workload.bound {
        Bound::Requests(requests) if time.is_none() => share(requests, thread, threads),
        _ => u64::MAX,
    };
    let schedule = match workload.pace {
        Pace::Closed => None,
        #[expect(clippy::cast_precision_loss, reason = "threads are few")]
        Pace::Open { per_second, arrival } => {
            let (part, phase) = (per_second / threads as f64, thread as f64 / threads as f64);
            let seed = workload.seed.wrapping_add(thread).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            Some(Schedule::new(arrival, part, start_ns, phase, seed))
        }
    };
    Source::Mix(Mix {
        picker: Picker::new(workload.distribution, workload.keys),
        reads_percent: workload.reads_percent,
        left,
        end_ns: time.map_or(u64::MAX, |time| start_ns.saturating_add(nanos(time))),
        schedule,
    })
}

fn share(requests: u64, thread: u64, threads: u64) -> u64 {
    requests / threads + u64::from(thread < requests % threads)
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[expect(clippy::cast_precision_loss, reason = "a fraction for the eye")]
fn progress(workload: &Workload, phase: Phase, elapsed: Duration, shared: &Shared) -> Progress {
    let completed = shared.completed.load(Ordering::Relaxed);
    let of_time = |time: Duration| elapsed.as_secs_f64() / time.as_secs_f64();
    let fraction = match (phase, workload.bound) {
        (Phase::Preload | Phase::ReadBack, _) => completed as f64 / workload.keys as f64,
        (Phase::Warmup, _) => of_time(workload.warmup),
        (Phase::Measure, Bound::Time(time)) => of_time(time),
        (Phase::Measure, Bound::Requests(requests)) => completed as f64 / requests as f64,
    };
    let fraction = if fraction.is_nan() { 1.0 } else { fraction.clamp(0.0, 1.0) };
    Progress { phase, elapsed, fraction, completed, failed: shared.failed.load(Ordering::Relaxed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up() {
        let shares: Vec<u64> = (0..3).map(|thread| share(11, thread, 3)).collect();
        assert_eq!(shares, [4, 4, 3]);
    }
}

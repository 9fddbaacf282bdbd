//! The course of a comparison: all sides are probed, and then take turns for each run.

use super::saved::Saved;
use super::server::Profile;
use super::setting::Setting;
use super::side::{self, Measured, Outcome, Side};
use super::{BenchArgs, MoreArgs, failure, show};
use crate::cluster::cores::Sample;
use crate::process::progress::Bar;
use crate::process::signals;
use load::{LoadError, Options, Progress, Requests, Workload};
use std::net::TcpStream;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tool::terminal::exit::{Exit, ExitContext, Failure};

/// How long each target has to take a connection after a run.
const CONNECT_TIME: Duration = Duration::from_secs(1);

/// The load client's way to measure one side, given an observer of its progress.
type Method<'a, T> =
    dyn FnMut(&Workload, &mut dyn FnMut(&Progress) -> ControlFlow<()>) -> Result<T, LoadError> + 'a;

/// A side that has answered its probe.
struct Planned {
    side: Side,
    profile: Profile,
    /// The load of its next run.
    workload: Workload,
}

impl Planned {
    fn measure<T: Outcome>(
        &self,
        method: &mut Method<'_, T>,
        interrupted: &AtomicBool,
    ) -> Result<Measured<T>, Failure> {
        let (targets, is_ringraft) = (&self.workload.targets, self.profile.is_ringraft());
        let before = side::groups(targets, is_ringraft);
        let sample = Sample::of(if is_ringraft { targets } else { &[] });
        let mut bar = Bar::new();
        let outcome = method(&self.workload, &mut |progress| {
            bar.show(progress);
            if interrupted.load(Ordering::Relaxed) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        bar.clear();
        let mut measured =
            Measured::new(self.side.title(&self.profile), self.profile.clone(), outcome.map_err(failure)?);
        measured.groups = before.and_then(|before| Some([before, side::groups(targets, true)?]));
        measured.cores = sample.since();
        for target in targets {
            if let Err(error) = TcpStream::connect_timeout(target, CONNECT_TIME) {
                measured.warn(format!("UNREACHABLE: {target} took no connection after the run: {error}"));
            }
        }
        Ok(measured)
    }
}

/// One load for the target and all other sides.
pub(super) struct Comparison<'a> {
    args: &'a BenchArgs,
    more: &'a MoreArgs,
    planned: Vec<Planned>,
    setting: Setting,
}

impl<'a> Comparison<'a> {
    /// Probes all sides, so that a wrong address costs no measurement.
    pub(super) fn plan(
        args: &'a BenchArgs,
        more: &'a MoreArgs,
        requests: &Requests,
        options: &Options,
    ) -> Result<Comparison<'a>, Failure> {
        let mut planned = Vec::new();
        for side in [Side { name: None, targets: args.target.clone() }].into_iter().chain(args.versus.clone())
        {
            let workload = more.adapt(args.workload(&side.targets)?, 0);
            let (mut server, _) = load::probe_with(&workload, requests, options).map_err(failure)?;
            planned.push(Planned { side, profile: Profile::ask(&mut server, &workload.targets), workload });
        }
        let setting = Setting::new(&planned[0].workload, requests, options, more.sweep_factor);
        Ok(Comparison { args, more, planned, setting })
    }

    /// Measures all sides by `method`, and reports them.
    pub(super) fn run<T: Outcome>(&mut self, method: &mut Method<'_, T>) -> Result<(), Failure> {
        let mut sides = Vec::new();
        let outcome = self.measure(method, &mut sides);
        for side in &sides {
            let groups = side.groups_text().map(|text| ("groups", text));
            let facts = groups.into_iter().chain(side.cores.iter().map(|text| ("cores", text.clone())));
            self.setting
                .load
                .extend(facts.map(|(name, text)| (name.to_owned(), format!("{}: {text}", side.server))));
        }
        if !sides.is_empty() {
            show::all(self.args, &self.setting, &sides)?;
        }
        outcome?;
        sides.iter().try_for_each(Measured::judge)
    }

    /// Measures into `sides`, until a run fails or is interrupted.
    fn measure<T: Outcome>(
        &mut self,
        method: &mut Method<'_, T>,
        sides: &mut Vec<Measured<T>>,
    ) -> Result<(), Failure> {
        let interrupted = signals::interrupted().exit(Exit::Failed)?;
        let runs = self.more.runs.unwrap_or(1);
        for run in 0..runs {
            for (number, planned) in self.planned.iter_mut().enumerate() {
                if run > 0 {
                    planned.workload = self.more.adapt(self.args.workload(&planned.side.targets)?, run);
                }
                let measured = planned.measure(method, &interrupted).inspect_err(|failure| {
                    let (server, run, why) = (planned.side.title(&planned.profile), run + 1, &failure.error);
                    let text = format!(
                        "INCOMPLETE: run {run} of {runs} failed at {server}, and none followed: {why}"
                    );
                    sides.first_mut().into_iter().for_each(|first| first.warn(text.clone()));
                })?;
                match sides.get_mut(number) {
                    Some(side) => side.add(measured),
                    None => sides.push(measured),
                }
                if interrupted.load(Ordering::Relaxed) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The target's `recording` with all that its report needs.
    pub(super) fn saved(mut self, recording: load::Recording) -> Saved {
        let Planned { side, profile, .. } = self.planned.swap_remove(0);
        Saved::new(side.title(&profile), profile, self.setting, recording)
    }
}

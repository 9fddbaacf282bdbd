//! A sweep: one load at rising rates over the same connections, until the server saturates.

use super::run::{LoadError, Run};
use crate::plan::options::Options;
use crate::plan::rates::Rates;
use crate::plan::requests::Requests;
use crate::plan::workload::{Bound, Pace, Progress, Workload};
use crate::results::curve::{Curve, Step};
use std::ops::ControlFlow;

/// Measures `workload` at its rate, and then at rates that grow by `factor` until one is not kept. Each step has the
/// workload's warm-up and time. `observer` is that of [`run`](crate::run); a step that it interrupts is left out.
///
/// # Errors
/// As [`measure`](crate::measure).
pub fn sweep(
    workload: &Workload,
    requests: &Requests,
    factor: f64,
    observer: &mut dyn FnMut(&Progress) -> ControlFlow<()>,
) -> Result<Curve, LoadError> {
    sweep_with(workload, requests, &Options::default(), factor, observer)
}

/// [`sweep`] with `options`.
///
/// # Errors
/// As [`sweep`].
pub fn sweep_with(
    workload: &Workload,
    requests: &Requests,
    options: &Options,
    factor: f64,
    observer: &mut dyn FnMut(&Progress) -> ControlFlow<()>,
) -> Result<Curve, LoadError> {
    let (Pace::Open { per_second: first, arrival }, Bound::Time(time)) = (workload.pace, workload.bound)
    else {
        return Err(LoadError::Workload("a sweep needs a first rate, and a duration for its steps"));
    };
    let checks = [
        (time.is_zero(), "the duration of a sweep's steps must be above 0"),
        (!(1.01..=10.0).contains(&factor), "the factor of a sweep must lie between 1.01 and 10"),
        (workload.verify, "a sweep cannot be verified"),
    ];
    if let Some((_, why)) = checks.into_iter().find(|(wrong, _)| *wrong) {
        return Err(LoadError::Workload(why));
    }
    let mut run = Run::new(workload, requests, options)?;
    let (mut rates, mut next, mut steps) = (Rates::new(factor), Some(first), Vec::new());
    while let Some(per_second) = next {
        let mut measure = || {
            run.measure(Pace::Open { per_second, arrival }, observer).map(|recording| recording.findings())
        };
        let mut step = Step::new(measure()?, time);
        if step.saturated {
            // The second measurement counts, so that a single stall does not end the sweep.
            step = Step { first_try: Some(Box::new(step.findings)), ..Step::new(measure()?, time) };
        }
        let report = &step.findings.report;
        if report.interrupted {
            return Ok(Curve::new(steps, true));
        }
        let is_hopeless = report.gave_up.is_some() || step.saturated && report.requests == 0;
        next = rates.after(per_second, step.saturated).filter(|_| !is_hopeless);
        steps.push(step);
    }
    Ok(Curve::new(steps, false))
}

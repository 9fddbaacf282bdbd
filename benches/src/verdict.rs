//! Whether a comparison of whole servers counts: only on a machine that nothing else used.

use std::path::Path;
use std::time::Duration;

use crate::cell::Times;
use crate::disk::{self, Device};
use crate::host;

/// How long what ran before us may take to leave the load average.
const QUIET_TIME: Duration = Duration::from_secs(180);
/// How long a look at the disk takes.
const PROBE_TIME: Duration = Duration::from_secs(3);
/// A disk whose sync time moved by more than this share was somebody else's, too.
pub const DRIFT_MAX: f64 = 0.2;

/// How thorough a comparison is.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Rounds; the medians are over them.
    pub rounds: u32,
    /// The times of a cell.
    pub times: Times,
    /// The load average above which nothing is measured.
    pub load_max: f64,
}

/// How a comparison ended.
pub enum Verdict {
    /// The ratios have been printed.
    Measured,
    /// Something else used the machine: no ratios. The reason.
    Disturbed(String),
}

/// Waits for a quiet machine, then runs `measure`, which must end the servers it starts. `conclude` gets the results
/// if the disk was as fast afterwards as before.
pub fn judge<R>(
    dir: &Path,
    load_max: f64,
    measure: impl FnOnce(&Device) -> anyhow::Result<R>,
    conclude: impl FnOnce(&R),
) -> anyhow::Result<Verdict> {
    judge_with_drift(dir, load_max, DRIFT_MAX, measure, conclude)
}

/// [`judge`] with another limit for the change of the disk's sync time.
pub fn judge_with_drift<R>(
    dir: &Path,
    load_max: f64,
    drift_max: f64,
    measure: impl FnOnce(&Device) -> anyhow::Result<R>,
    conclude: impl FnOnce(&R),
) -> anyhow::Result<Verdict> {
    let load = host::wait_until_quiet(load_max, QUIET_TIME)?;
    if load > load_max {
        return Ok(Verdict::Disturbed(format!("the load average is {load}, above {load_max}")));
    }
    let device = Device::of(dir)?;
    let before = disk::probe(dir, PROBE_TIME)?;
    println!("disk {}; three writers sync 4 KiB in {before:?} (median)", device.describe());
    let results = measure(&device)?;
    let after = disk::probe(dir, PROBE_TIME)?;
    let drift = after.as_secs_f64() / before.as_secs_f64() - 1.0;
    if drift.abs() > drift_max {
        let text = format!("the disk's sync took {before:?} at the start and {after:?} at the end");
        return Ok(Verdict::Disturbed(text));
    }
    conclude(&results);
    Ok(Verdict::Measured)
}

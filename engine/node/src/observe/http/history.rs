//! The last two minutes of a few metrics, so that the charts of the live page are full from its first second.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::directory::Directory;
use crate::observe::metrics;

/// The time between two samples.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
const SAMPLES_MAX: usize = 121;

/// The metrics of a sample, without their prefix.
const NAMES: [&str; 7] = [
    "commands_per_second",
    "commit_total",
    "commit_us_total",
    "read_total",
    "read_us_total",
    "lag_entries",
    "disk_free_bytes",
];

/// The samples, oldest first.
#[derive(Default)]
pub(super) struct History(Mutex<VecDeque<[u64; NAMES.len()]>>);

impl History {
    /// Adds a sample of the present values.
    pub(super) fn sample(&self, directory: &Directory) {
        let all = metrics::all(directory);
        let value = |name| {
            all.iter()
                .find(|(known, _)| known.strip_prefix("ringraft_") == Some(name))
                .map_or(0, |(_, value)| *value)
        };
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(NAMES.map(value));
    }

    /// An object with the list of values for each name.
    pub(super) fn json(&self) -> String {
        let samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let series = |(at, name): (usize, &&str)| {
            format!("\"{name}\":{:?}", Vec::from_iter(samples.iter().map(|sample| sample[at])))
        };
        format!("{{{}}}", Vec::from_iter(NAMES.iter().enumerate().map(series)).join(","))
    }
}

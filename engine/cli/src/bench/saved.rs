//! The files of `--save`, and their report by `--merge`.

use super::server::Profile;
use super::setting::Setting;
use super::side::Measured;
use super::{BenchArgs, show};
use load::Recording;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tool::terminal::exit::{Exit, ExitContext, Failure};

/// The version of the file's format.
const FORMAT: u64 = 1;
/// Parts that ran together for less than this share of the whole time get a warning.
const OVERLAP_MIN: f64 = 0.9;

/// One machine's part of a load.
#[derive(Serialize, Deserialize)]
pub(super) struct Saved {
    /// The version of the format.
    ringraft_bench: u64,
    server: String,
    profile: Profile,
    setting: Setting,
    recording: Recording,
}

impl Saved {
    pub(super) fn new(server: String, profile: Profile, setting: Setting, recording: Recording) -> Saved {
        Saved { ringraft_bench: FORMAT, server, profile, setting, recording }
    }

    pub(super) fn write(&self, path: &Path) -> Result<(), Failure> {
        show::write("--save", path, &serde_json::to_string(self).exit(Exit::Failed)?)
    }

    fn read(path: &Path) -> Result<Saved, String> {
        let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
        let json: serde_json::Value = serde_json::from_slice(&bytes)
            .map_err(|error| format!("it is no whole file of --save: {error}"))?;
        match json["ringraft_bench"].as_u64() {
            Some(FORMAT) => {}
            Some(other) => return Err(format!("its format {other} needs a newer ringraft")),
            None => return Err("it is no file of --save; the output of --json has no histograms".into()),
        }
        let saved: Saved = serde_json::from_value(json).map_err(|error| format!("it is damaged: {error}"))?;
        if saved.recording.is_plausible() { Ok(saved) } else { Err("it has impossible numbers".into()) }
    }

    /// The reason why the two are no parts of one load, if there is one.
    fn mismatch(&self, other: &Saved) -> Option<String> {
        let (own, others) = (&self.setting.title, &other.setting.title);
        if own != others {
            return Some(format!("one has the load {own:?}, and the other {others:?}"));
        }
        self.recording.mismatch(&other.recording).map(str::to_owned)
    }
}

/// Reads the parts of one load.
fn read_all(paths: &[PathBuf]) -> Result<Vec<Saved>, Failure> {
    let mut parts: Vec<Saved> = Vec::new();
    for path in paths {
        let name = path.display();
        let part = Saved::read(path).map_err(|why| Failure::usage(format!("--merge {name}: {why}")))?;
        for (earlier, path) in parts.iter().zip(paths) {
            if let Some(why) = earlier.mismatch(&part) {
                return Err(Failure::usage(format!("{} and {name} cannot be merged: {why}", path.display())));
            }
        }
        parts.push(part);
    }
    Ok(parts)
}

/// Reports the files at `paths`, of which there is at least one, as one run.
pub(super) fn merge(args: &BenchArgs, paths: &[PathBuf]) -> Result<(), Failure> {
    let parts = read_all(paths)?;
    let recordings = Vec::from_iter(parts.iter().map(|part| &part.recording));
    let findings = Recording::merge(&recordings).expect("there is a part").findings();
    let whole = Duration::from_micros(findings.report.elapsed_us).as_secs_f64();
    let together = Recording::overlap(&recordings).as_secs_f64();
    let first = &parts[0];
    let mut side = Measured::new(first.server.clone(), first.profile.clone(), findings);
    if together < OVERLAP_MIN * whole {
        // A time in which no part has run is no outage.
        let merged = side.findings.outage();
        side.warnings.retain(|warning| Some(warning) != merged.as_ref());
        for (recording, path) in recordings.iter().zip(paths) {
            side.warnings
                .extend(recording.findings().outage().map(|text| format!("{text} in {}", path.display())));
        }
        side.warnings.push(format!(
            "APART: the parts ran together for only {:.0} % of {whole:.1} s, or their machines' clocks differ", (100.0 * together / whole).floor()
        ));
    }
    for (part, path) in parts.iter().zip(paths).filter(|(part, _)| part.profile != first.profile) {
        side.warnings.push(format!("OTHER SERVER in {}: {}", path.display(), part.profile.sentence()));
    }
    for (part, path) in parts.iter().zip(paths) {
        let others =
            part.setting.load.iter().filter(|fact| fact.0 == "values" && !first.setting.load.contains(fact));
        side.warnings
            .extend(others.map(|(_, values)| format!("OTHER VALUES in {}: {values}", path.display())));
    }
    let mut load = vec![("parts".to_owned(), format!("{}, each with the following load", parts.len()))];
    load.extend(joined(paths, &Vec::from_iter(parts.iter().map(|part| &part.setting.load[..]))));
    let machine = joined(paths, &Vec::from_iter(parts.iter().map(|part| &part.setting.machine[..])));
    show::all(
        args,
        &Setting { title: first.setting.title.clone(), load, machine },
        std::slice::from_ref(&side),
    )?;
    side.judge()
}

/// The facts that all parts share, and then the others with the names of their files.
fn joined(paths: &[PathBuf], parts: &[&[(String, String)]]) -> Vec<(String, String)> {
    let is_shared = |fact: &(String, String)| parts.iter().all(|part| part.contains(fact));
    let mut all = Vec::from_iter(parts[0].iter().filter(|fact| is_shared(fact)).cloned());
    for (part, path) in parts.iter().zip(paths) {
        let own = part.iter().filter(|fact| !is_shared(fact));
        all.extend(own.map(|(name, value)| (format!("{name} of {}", path.display()), value.clone())));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_the_first_format_stays_readable() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/bench/format-1.json");
        let load::Findings { report, latency, .. } = Saved::read(path.as_ref()).unwrap().recording.findings();
        assert_eq!((report.requests, report.verified.unwrap().keys_checked), (6, 4));
        assert_eq!(latency.unwrap().p50_us, 27639.807);
    }
}

//! `compare peers`: the README's numbers from one run, beside Redis, Valkey, Kvrocks and etcd.
//!
//! Each of the `parts` starts its `servers`, loads them in `turns`, and gives sections of the `report`.

pub mod commands;
mod parts;
mod report;
mod servers;
pub mod tables;
mod work;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::ValueEnum;
use testkit::process::build_dir;

pub use self::parts::presets;
use self::parts::{Part, Setup};
use self::report::{Report, pages};
use self::servers::programs::Programs;
use crate::disk::Device;
use crate::turns::Turns;
use crate::verdict::{DRIFT_MAX, Verdict, judge_with_drift};

/// The flags of `compare peers`.
#[derive(clap::Args)]
pub struct Settings {
    /// Parts to measure [default: all].
    #[arg(value_enum, conflicts_with = "write")]
    parts: Vec<Part>,
    /// One short round, of about five minutes, with the peers that are installed.
    #[arg(long)]
    quick: bool,
    /// Rounds; all figures are medians over them [with --quick: 1].
    #[arg(long, default_value_t = 3, default_value_if("quick", "true", "1"))]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Measured seconds of each cell [with --quick: 0.3].
    #[arg(long, default_value = "1.2", default_value_if("quick", "true", "0.3"), value_parser = parse_seconds)]
    seconds: Duration,
    /// Where micromamba installs the pinned peers [default: `peers` beside this program].
    #[arg(long, value_name = "DIR")]
    peers: Option<PathBuf>,
    /// A further server for the part `cores`. In its command `{port}`, `{cores}` and `{dir}` are filled in; blanks separate the words.
    #[arg(long, value_name = "NAME=COMMAND")]
    server: Vec<servers::theirs::NamedServer>,
    /// Where the tables and plots go [default: `results` beside this program].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Also write them into README.md and docs/BENCHMARKS.md of this checkout.
    #[arg(long, value_name = "CHECKOUT")]
    write: Option<PathBuf>,
    /// The load average above which nothing is measured.
    #[arg(long, default_value_t = 0.5, value_parser = parse_limit)]
    load_max: f64,
    /// The share by which the disk's sync time may change over a run that counts.
    #[arg(long, default_value_t = DRIFT_MAX, value_parser = parse_limit)]
    drift_max: f64,
}

fn parse_limit(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|limit| *limit >= 0.0).ok_or("give a number of at least 0")
}

fn parse_seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (0.01..=60.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("give a number of seconds from 0.01 to 60")
}

/// Runs the comparison in `dir`, prints its tables, and writes its files.
pub fn run(dir: &Path, settings: &Settings) -> anyhow::Result<Verdict> {
    let built = build_dir().map_err(anyhow::Error::msg)?;
    let out = settings.out.clone().unwrap_or_else(|| built.join("results"));
    std::fs::create_dir_all(&out).with_context(|| format!("--out {}", out.display()))?;
    settings.write.as_deref().map(pages::check).transpose()?;
    let is_chosen = |part: &Part| settings.parts.is_empty() || settings.parts.contains(part);
    let parts: Vec<Part> = Part::value_variants().iter().copied().filter(is_chosen).collect();
    let peers = settings.peers.clone().unwrap_or_else(|| built.join("peers"));
    let programs = Programs::find(&peers, parts.iter().flat_map(|part| part.peers()), !settings.quick)?;
    let turns = Turns { rounds: settings.rounds, time: settings.seconds, warm_up: Duration::ZERO };
    let cores = u16::try_from(std::thread::available_parallelism()?.get())?;

    let mut report =
        Report { setting: describe(settings, &programs, &Device::of(dir)?), sections: Vec::new() };
    let measure = |device: &Device| {
        println!("{}\n", report.setting);
        for part in parts {
            let dir = tempfile::tempdir_in(dir)?;
            let sections = part.measure(&Setup {
                dir: dir.path(),
                device,
                programs: &programs,
                turns,
                cores,
                servers: &settings.server,
            })?;
            sections.iter().for_each(|section| println!("{}", section.text()));
            report.sections.extend(sections);
        }
        Ok(())
    };
    let verdict = judge_with_drift(dir, settings.load_max, settings.drift_max, measure, |()| ())?;
    if report.sections.is_empty() {
        return Ok(verdict);
    }
    if let Verdict::Disturbed(why) = &verdict {
        report.setting += &format!("\n**This run was disturbed:** {why}.");
    }
    eprintln!("tables and plots: {}", pages::write_alone(&report, &out)?.display());
    if let (Verdict::Measured, Some(checkout)) = (&verdict, &settings.write) {
        pages::write_into(&report, checkout)?;
    }
    Ok(verdict)
}

/// The rounds, the machine and the versions of a run.
fn describe(settings: &Settings, programs: &Programs, device: &Device) -> String {
    let Settings { parts, rounds, seconds, load_max, drift_max, .. } = settings;
    let parts: String = parts
        .iter()
        .filter_map(Part::to_possible_value)
        .map(|part| format!(" {}", part.get_name()))
        .collect();
    format!(
        "These figures come from one run of `compare peers{parts} --rounds {rounds} --seconds {} \
        --load-max {load_max} --drift-max {drift_max}`.\n`cargo build --release --features compare` builds that program. \
        All servers and the client share one machine\n({}).\n{}",
        seconds.as_secs_f64(),
        report::machine(device),
        programs.describe(),
    )
}

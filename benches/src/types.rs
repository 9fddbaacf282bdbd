//! `compare types`: all tests of `redis-benchmark`, and the memory of each type, beside Redis.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use testkit::process::find_program;

use crate::cell::Times;
use crate::peers::presets;
use crate::peers::tables::memory;
use crate::summary::limit_line;
use crate::verdict::{self, Verdict};

const MEMORY_RATIO_MAX: f64 = 1.2;

/// What can be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// Each test of redis-benchmark at pipeline 16: three nodes against one Redis that syncs every write.
    Speed,
    /// Many small values of each type, and one large one: one node against one Redis.
    Memory,
}

/// What is compared, and how thoroughly.
#[derive(Clone, Debug, clap::Args)]
pub struct Settings {
    /// Parts to measure.
    #[arg(value_enum, default_values_t = [Part::Speed, Part::Memory])]
    parts: Vec<Part>,
    /// Rounds; the ratios are medians over them.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The seconds at which each measured run aims. One that takes half of them counts.
    #[arg(long, default_value_t = 0.7)]
    seconds: f64,
    /// The -r of redis-benchmark: this many keys, fields and members instead of one. Pops and ranges always find 100,000 elements.
    #[arg(long)]
    random: Option<u64>,
    /// Small values of each type whose memory is measured, and elements of a large one.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// The load average above which no speed is measured.
    #[arg(long, default_value_t = 0.5)]
    load_max: f64,
}

/// Runs the comparison in `dir` and prints it.
pub fn run(dir: &Path, settings: &Settings) -> anyhow::Result<Verdict> {
    let Settings { ref parts, rounds, seconds, random, keys, load_max } = *settings;
    let mut verdict = Verdict::Measured;
    if parts.contains(&Part::Speed) {
        let times = Times {
            warm_up: Duration::ZERO,
            measured: Duration::try_from_secs_f64(seconds).context("--seconds")?,
        };
        verdict =
            presets::types(dir, verdict::Settings { rounds, times, load_max }, random.unwrap_or(1).max(1))?;
    }
    if parts.contains(&Part::Memory) {
        let redis = find_program("redis-server").context("redis-server is not installed")?;
        let sizes = memory::sizes(dir, &redis, keys)?;
        println!("{:<24} ringraft    Redis", format!("{keys} of each, MiB"));
        sizes.iter().for_each(|(name, [ours, theirs])| println!("{name:<24} {ours:>8.0} {theirs:>8.0}"));
        for (name, [ours, theirs]) in sizes {
            println!("{}", limit_line(&format!("memory_{name}_over_redis"), ours / theirs, MEMORY_RATIO_MAX));
        }
    }
    Ok(verdict)
}

//! `compare types`: all tests of `redis-benchmark`, and the memory of each type, beside Redis.

mod memory;
mod speed;

use std::path::Path;

use crate::verdict::{Verdict, judge};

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
    /// Measured seconds of each cell.
    #[arg(long, default_value_t = 0.7)]
    seconds: f64,
    /// The -r of redis-benchmark: this many keys, fields and members instead of one.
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
    let print = |lines: &Vec<String>| println!("{}\n", lines.join("\n"));
    let mut verdict = Verdict::Measured;
    if settings.parts.contains(&Part::Speed) {
        verdict = judge(dir, settings.load_max, |device| speed::run(dir, device, settings), print)?;
    }
    if settings.parts.contains(&Part::Memory) {
        print(&memory::run(dir, settings.keys)?);
    }
    Ok(verdict)
}

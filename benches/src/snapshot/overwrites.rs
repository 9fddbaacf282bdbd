//! Overwrites beside new keys, in turns, on a node that has eight times as much data as its block cache holds.

use std::ops::ControlFlow;
use std::path::Path;

use super::{Settings, nodes};
use crate::summary::{median, ratio_line};

/// Of so many keys a random one is new.
const NEW_KEYS: u64 = 999_999_999_999;
/// Few for each turn, so that both sides meet the same flushes.
const WRITES: u64 = 200_000;

pub(super) fn run(dir: &Path, settings: &Settings) -> anyhow::Result<Vec<String>> {
    let memory = (settings.overwrite_mib / 8).to_string();
    let cluster = nodes::start(dir, 1, &["--state-memory-mib", &memory, "--mapped-memory-mib", &memory])?;
    let keys = nodes::keys_of(settings.overwrite_mib);
    nodes::fill(&cluster, keys)?;
    let mut rounds = Vec::new();
    for round in 0..settings.rounds {
        let [old, new] = [keys, NEW_KEYS].map(|keys| {
            nodes::run(&nodes::writes(&cluster, keys, WRITES, 2 + u64::from(round)), &mut || {
                ControlFlow::Continue(())
            })
        });
        rounds.push([old?.requests_per_second, new?.requests_per_second]);
    }
    let [old, new] = [0, 1].map(|side| median(rounds.iter().map(|rates| rates[side])));
    println!(
        "{} MiB of data, {memory} of cache: {old:.0} overwrites/s, {new:.0} new keys/s",
        settings.overwrite_mib
    );
    Ok(vec![ratio_line("overwrites_vs_new_keys", median(rounds.iter().map(|[old, new]| old / new)), 1.0)])
}

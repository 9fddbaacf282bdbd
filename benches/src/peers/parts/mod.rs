//! The parts of the comparison. Each has its own servers and rows.

mod commands;
mod cores;
mod delay;
mod etcd;
pub mod presets;
mod setup;
mod shards;

pub(super) use self::setup::Setup;
use super::report::Section;
use super::servers::programs::{BENCHMARK, ETCD, KVROCKS, Peer, REDIS, VALKEY};

/// A part of the comparison.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Part {
    /// Commands of all types beside Redis, Valkey and Kvrocks, and the leader's CPU beside a Valkey primary's.
    Commands,
    /// The server and the library's map beside etcd.
    Etcd,
    /// One node with 1, 2, 4 ... shards, as far as the machine has cores.
    Shards,
    /// One port on 1, 2, 4 ... cores, beside Valkey with I/O threads and each `--server`.
    Cores,
    /// Three nodes with round trips of 1 ms and 10 ms between them.
    Delay,
}

impl Part {
    /// The programs that the part runs.
    pub(super) fn peers(self) -> &'static [Peer] {
        match self {
            Part::Commands => &[BENCHMARK, REDIS, VALKEY, KVROCKS],
            Part::Etcd => &[BENCHMARK, ETCD],
            Part::Shards => &[],
            Part::Cores => &[VALKEY],
            Part::Delay => &[BENCHMARK],
        }
    }

    pub(super) fn measure(self, setup: &Setup<'_>) -> anyhow::Result<Vec<Section>> {
        match self {
            Part::Commands => commands::measure(setup),
            Part::Etcd => etcd::measure(setup),
            Part::Shards => shards::measure(setup),
            Part::Cores => cores::measure(setup),
            Part::Delay => delay::measure(setup),
        }
    }
}

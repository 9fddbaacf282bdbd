//! The surroundings and the size of a table's runs.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result};

use crate::load;
use crate::peers::servers::programs::{BENCHMARK, Programs};

/// How much of a table is measured.
#[derive(clap::Args)]
pub(super) struct Scope {
    /// Rounds; each figure is the median over them, with its spread.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) rounds: u32,
    /// A factor from 0.01 to 1000 for the data, and with it for any limit on memory, of `store`, `noise`, `large`, `tenfold`, `rewrite`, `expiry`, `replace`, `scripts`, `move`, `growth`, `memory` and `map`, and for the time of `ranges`.
    #[arg(long, default_value_t = 1.0, value_parser = parse_scale)]
    pub(super) scale: f64,
    /// Of `shards`, `jobs`, `groups`, `pipelines`, `joins` and `ranges`, measure only the loads whose names contain this text.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
}

impl Scope {
    pub(super) fn times(&self, factor: f64) -> Scope {
        Scope { scale: factor * self.scale, only: self.only.clone(), ..*self }
    }
}

fn parse_scale(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|scale| (0.01..=1000.0).contains(scale)).ok_or("give a number from 0.01 to 1000")
}

pub(super) struct Lab<'a> {
    pub(super) dir: &'a Path,
    pub(super) programs: &'a Programs,
    pub(super) scope: &'a Scope,
}

impl Lab<'_> {
    pub(super) fn wants(&self, load: &str) -> bool {
        self.scope.only.as_ref().is_none_or(|text| load.to_lowercase().contains(&text.to_lowercase()))
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the scale is small and positive"
    )]
    pub(super) fn scaled(&self, amount: u64) -> u64 {
        (amount as f64 * self.scope.scale) as u64
    }

    /// The results of `N` sides in each round. Their order turns round, so that no side always follows the same one.
    pub(super) fn in_turns<T, const N: usize>(
        &self,
        mut run: impl FnMut(usize) -> Result<T>,
    ) -> Result<Vec<[T; N]>> {
        let round = |round| {
            let mut results = [const { None }; N];
            for turn in 0..N {
                let side = if round % 2 == 0 { turn } else { N - 1 - turn };
                results[side] = Some(run(side)?);
            }
            Ok(results.map(|result| result.expect("each side had its turn")))
        };
        (0..self.scope.rounds).map(round).collect()
    }

    /// The rate of `redis-benchmark` with some flags and a command. In those `#` is a random number, and quotes join words.
    pub(super) fn benchmark(&self, address: SocketAddr, requests: u64, line: &str) -> Result<f64> {
        let program = self.programs.path(BENCHMARK).context("redis-benchmark is no peer of this table")?;
        let mut command = load::benchmark_with(program, address);
        command.args(["-n", &requests.to_string()]);
        for (place, part) in line.replace('#', "__rand_int__").split('"').enumerate() {
            if place % 2 == 1 {
                command.arg(part)
            } else {
                command.args(part.split_whitespace())
            };
        }
        Ok(load::run_command(command, requests)?.rate)
    }
}

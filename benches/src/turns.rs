//! The order and the size of the runs: all rounds of one row before the next row, with the sides in turns.

use std::time::{Duration, Instant};

use anyhow::Context;

use crate::cell::{Cell, Target, Times, account, requests_for};
use crate::disk::Device;
use crate::load::{Operation, Shape};
use crate::results::Results;

/// The requests of a side's first run of a row.
const FIRST_REQUESTS: u64 = 50;
/// A warm-up run has at most this many times the requests of the one before, as the rate of a short run says little.
const GROWTH_MAX: u64 = 16;

/// The number and the length of a cell's runs.
#[derive(Clone, Copy)]
pub(crate) struct Turns {
    pub(crate) rounds: u32,
    pub(crate) time: Duration,
    /// The least time of the runs before each measured one.
    pub(crate) warm_up: Duration,
}

impl Turns {
    pub(crate) fn new(rounds: u32, times: Times) -> Turns {
        Turns { rounds, time: times.measured, warm_up: times.warm_up }
    }

    /// Measures every named shape on every target.
    pub(crate) fn compare(
        self,
        shapes: &[(String, Shape)],
        targets: &[&dyn Target],
        device: &Device,
    ) -> anyhow::Result<Results> {
        let rows = shapes.iter().map(|(name, _)| name.clone()).collect();
        let sides = targets.iter().map(|target| target.name().to_owned()).collect();
        self.measure(rows, sides, |row, side, requests| run(targets[side], shapes[row].1, requests, device))
    }

    /// Measures one shape on one target, once.
    pub(crate) fn cell(self, target: &dyn Target, shape: Shape, device: &Device) -> anyhow::Result<Cell> {
        self.long_run(FIRST_REQUESTS, |requests| run(target, shape, requests, device))
            .with_context(|| format!("{shape:?} on {}", target.name()))
    }

    /// Measures every row on every side. `run` gets the numbers of a row and a side, and the requests to send.
    pub(crate) fn measure(
        self,
        rows: Vec<String>,
        sides: Vec<String>,
        mut run: impl FnMut(usize, usize, u64) -> anyhow::Result<Cell>,
    ) -> anyhow::Result<Results> {
        let mut tables = vec![vec![Vec::<Cell>::new(); rows.len()]; sides.len()];
        let mut order: Vec<usize> = (0..sides.len()).collect();
        for (row, name) in rows.iter().enumerate() {
            eprintln!("row {} of {}: {name}", row + 1, rows.len());
            for _ in 0..self.rounds {
                for &side in &order {
                    let run = |requests| {
                        run(row, side, requests).with_context(|| format!("{name} on {}", sides[side]))
                    };
                    let cells = &mut tables[side][row];
                    let requests =
                        cells.last().map_or(FIRST_REQUESTS, |cell| requests_for(cell.rate, self.time));
                    cells.push(self.long_run(requests, run)?);
                }
                // The order turns round, so that no side always follows the same one.
                order.reverse();
            }
        }
        Ok(Results { shapes: rows, tables: sides.into_iter().zip(tables).collect() })
    }

    /// Makes growing runs until one has the requests for half of the time. The shorter ones are the warm-up.
    fn long_run(
        self,
        mut requests: u64,
        mut run: impl FnMut(u64) -> anyhow::Result<Cell>,
    ) -> anyhow::Result<Cell> {
        let began = Instant::now();
        loop {
            let (is_warm, cell) = (began.elapsed() >= self.warm_up, run(requests)?);
            // redis-benchmark reports a rate of 0 for a run of less than a millisecond.
            if cell.rate == 0.0 {
                requests *= GROWTH_MAX;
                continue;
            }
            if is_warm && requests >= requests_for(cell.rate, self.time / 2) {
                return Ok(cell);
            }
            let time = self.warm_up.checked_sub(began.elapsed()).unwrap_or(self.time);
            requests = requests_for(cell.rate, time).min(requests * GROWTH_MAX);
        }
    }
}

fn run(target: &dyn Target, shape: Shape, requests: u64, device: &Device) -> anyhow::Result<Cell> {
    let requests = requests.max(shape.connections * shape.pipeline);
    account(target, shape.operation != Operation::Get, device, || target.load(shape, requests))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sides_warm_up_and_take_turns_with_requests_that_fill_the_time() {
        let mut runs = Vec::new();
        let run = |_, side: usize, requests| {
            runs.push((side, requests));
            Ok(Cell { rate: [100.0, if requests > 50 { 8000.0 } else { 0.0 }][side], ..Cell::default() })
        };
        let turns = Turns { rounds: 2, time: Duration::from_secs(1), warm_up: Duration::ZERO };
        let results = turns.measure(vec!["SET".into()], vec!["slow".into(), "fast".into()], run).unwrap();
        assert_eq!(runs, [(0, 50), (1, 50), (1, 800), (1, 8000), (1, 8000), (0, 100)]);
        assert_eq!(results.ratios(1).collect::<Vec<_>>(), [("SET", 80.0)]);
    }
}

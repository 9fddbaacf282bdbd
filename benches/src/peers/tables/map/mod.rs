//! The map beside fjall and redb, with random keys of 16 bytes and values of 100. Every commit is synced.

mod ours;
pub(super) mod ranges;
mod theirs;

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fastrand::Rng;

use super::figures::Figures;
use super::lab::Lab;
use crate::host::cpu_time;

const KEYS: u64 = 2_000_000;
/// The time of a cell that has no end of its own.
const CELL_TIME: Duration = Duration::from_secs(3);
/// The puts in flight, or in one batch.
const PUTS: usize = 512;
/// The gets in one snapshot.
const GETS: usize = 10_000;
const VALUE_BYTES: usize = 100;

type Key = [u8; 16];
type Pair = (Key, [u8; VALUE_BYTES]);
type Open = fn(&Path) -> Result<Box<dyn Backend>>;

/// One side.
trait Backend: Sync {
    fn load(&self, numbers: Range<u64>) -> Result<()>;
    fn put(&self, pairs: &mut dyn Iterator<Item = Pair>) -> Result<()>;
    /// Swaps two values in one transaction.
    fn swap(&self, keys: [Key; 2]) -> Result<()>;
    /// Reads keys in one snapshot, and returns the bytes of their values.
    fn get(&self, keys: &mut dyn Iterator<Item = Key>) -> Result<usize>;
    /// The same for all keys.
    fn scan(&self) -> Result<usize>;
}

fn key(number: u64) -> Key {
    Rng::with_seed(number).u128(..).to_le_bytes()
}

fn pair(number: u64) -> Pair {
    let mut value = [0; VALUE_BYTES];
    Rng::with_seed(!number).fill(&mut value);
    (key(number), value)
}

/// The name of a load, its operations a second, and the microseconds of CPU for each.
type Cell = (&'static str, f64, f64);

/// Measures work that returns its number of operations. The CPU includes the background work that follows it.
fn cell(name: &'static str, work: impl FnOnce() -> Result<u64>) -> Result<Cell> {
    let cpu = || cpu_time(std::process::id());
    let (before, began) = (cpu()?, Instant::now());
    let (count, time, mut after) = (work()? as f64, began.elapsed(), cpu()?);
    loop {
        std::thread::park_timeout(Duration::from_millis(500));
        if std::mem::replace(&mut after, cpu()?) + Duration::from_millis(20) >= after {
            return Ok((name, count / time.as_secs_f64(), (after - before).as_secs_f64() * 1e6 / count));
        }
    }
}

/// Has some threads repeat a step for the time of a cell, and adds up what the steps count.
fn repeat(threads: u64, step: impl Fn(&mut Rng) -> Result<usize> + Sync) -> Result<u64> {
    let (end, step) = (Instant::now() + CELL_TIME, &step);
    let work = move |mut random| {
        std::iter::from_fn(|| (Instant::now() < end).then(|| step(&mut random))).sum::<Result<usize>>()
    };
    std::thread::scope(|scope| {
        let all = Vec::from_iter(
            (0..threads).map(|seed| scope.spawn(move || work(Rng::with_seed(threads << 32 | seed)))),
        );
        all.into_iter().map(|thread| Ok(thread.join().expect("no step panics")? as u64)).sum()
    })
}

fn exercise(side: &dyn Backend, keys: u64) -> Result<Vec<Cell>> {
    let put =
        |count| side.put(&mut (0..count).map(|seed| pair(Rng::with_seed(seed).u64(..keys)))).map(|()| count);
    let counted = |bytes: usize, count: usize| {
        ensure!(bytes == count * VALUE_BYTES, "keys are missing");
        Ok(count)
    };
    let get = |random: &mut Rng| counted(side.get(&mut (0..GETS).map(|_| key(random.u64(..keys))))?, GETS);
    let swap = |random: &mut Rng| side.swap([(); 2].map(|()| key(random.u64(..keys)))).map(|()| 1);
    Ok(vec![
        cell("bulk load", || side.load(0..keys).map(|()| keys))?,
        cell("puts, 512 in flight or in a batch", || put(keys / 4))?,
        cell("transactions of 64 threads", || repeat(64, swap))?,
        cell("keys of a scan", || repeat(1, |_| counted(side.scan()?, keys.try_into()?)))?,
        cell("gets in a snapshot", || repeat(1, get))?,
        cell("the same on two threads", || repeat(2, get))?,
    ])
}

pub(super) fn measure(lab: &Lab<'_>) -> Result<Figures> {
    let sides: [(&str, Open); 4] = [
        ("one node", ours::one),
        ("fjall", theirs::fjall),
        ("redb", theirs::redb),
        ("three nodes", ours::three),
    ];
    let run =
        |side: usize| exercise(&*sides[side].1(tempfile::tempdir_in(lab.dir)?.path())?, lab.scaled(KEYS));
    let mut figures = Figures::default();
    for round in lab.in_turns::<_, 4>(run)? {
        for ((side, _), cells) in sides.iter().zip(&round) {
            for (name, rate, cpu_us) in cells {
                figures.add(&format!("{name}: a second"), side, *rate);
                figures.add(&format!("{name}: µs of CPU"), side, *cpu_us);
            }
        }
        for peer in [1, 2] {
            for ((name, ours, _), (_, theirs, _)) in round[0].iter().zip(&round[peer]) {
                figures.add(&format!("{name}: a second"), &format!("over {}", sides[peer].0), ours / theirs);
            }
        }
    }
    ours::note_sizes(lab.dir, |row, mb| figures.add(row, sides[0].0, mb))?;
    Ok(figures)
}

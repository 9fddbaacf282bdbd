//! `compare map`: the map beside fjall and redb, with random keys of 16 bytes and values of 100. Every commit is synced.

mod ours;
mod theirs;

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fastrand::Rng;

use crate::host::cpu_time;
use crate::summary::median;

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

fn measure(side: &dyn Backend, keys: u64) -> Result<Vec<Cell>> {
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

pub fn run(dir: &Path, rounds: u32, keys: u64) -> Result<()> {
    let sides: [(&str, Open); 4] = [
        ("one node", ours::one),
        ("fjall", theirs::fjall),
        ("redb", theirs::redb),
        ("three nodes", ours::three),
    ];
    let mut results = [const { Vec::new() }; 4];
    for round in 0..rounds {
        for ((name, open), results) in sides.iter().zip(&mut results) {
            let cells = measure(&*open(tempfile::tempdir_in(dir)?.path())?, keys)?;
            eprintln!("round {round}, {name}: {cells:.2?}");
            results.push(cells);
        }
    }
    println!(
        "| thousands a second (µs of CPU for each) | one node | fjall | redb | three nodes | over fjall | over redb |"
    );
    println!("|---|---:|---:|---:|---:|---:|---:|");
    for (at, (name, ..)) in results[0][0].iter().enumerate() {
        let cells = results.each_ref().map(|side| {
            (median(side.iter().map(|cells| cells[at].1)), median(side.iter().map(|cells| cells[at].2)))
        });
        let ratios = [1, 2]
            .map(|side| format!("{:.2} ({:.2})", cells[0].0 / cells[side].0, cells[side].1 / cells[0].1));
        let cells = cells.map(|(rate, cpu)| format!("{:.1} ({cpu:.2})", rate / 1000.0));
        println!("| {name} | {} | {} |", cells.join(" | "), ratios.join(" | "));
    }
    ours::print_sizes(dir)
}

//! A map that grows from one node to five while a program writes to it. `cargo run --release --example growing`

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ringraft::{Batch, Engine, Map, wait};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const NODES: u16 = 5;
const PATIENCE: Duration = Duration::from_secs(120);
/// The keys that are written again and again. Each has 1,000 bytes.
const KEYS: u32 = 24_000;
const KEYS_PER_BATCH: u32 = 20;

/// Writes all keys in rounds, each with the number of its round. A batch has keys of all ranges.
fn write(map: &Map, is_over: &AtomicBool) -> u8 {
    let (mut round, batches) = (0_u8, KEYS / KEYS_PER_BATCH);
    while !is_over.load(Relaxed) {
        round = round.wrapping_add(1);
        for first in 0..batches {
            let keys = (first..KEYS).step_by(batches as usize).map(|key| format!("item/{key:05}"));
            let batch = keys.fold(Batch::new(), |batch, key| batch.put(key, [round; 1000]));
            // The id makes it safe to repeat a call whose leader has changed.
            let batch = batch.once(format!("item/{round} {first}"));
            while let Err(error) = map.commit(batch.clone()).wait() {
                println!("a batch is sent again: {error}");
            }
        }
    }
    round
}

/// The number of ranges that each node has a replica of.
fn replicas(engine: &Engine) -> BTreeMap<u16, usize> {
    let mut counts = BTreeMap::new();
    for group in engine.status().groups.iter().skip(1) {
        group.config.voters.iter().for_each(|node| *counts.entry(node.0).or_default() += 1);
    }
    counts
}

/// Starts a node. Each but the first joins the cluster of that one.
fn start(id: u16, dir: &Path, first: Option<&Engine>) -> Result<Engine, Failure> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let node = Engine::embedded(id, dir.join(id.to_string())).peer(id, address);
    let node = first.iter().fold(node, |node, first| node.join(&first.peer_address().to_string()));
    // The balancer waits 10 seconds by default.
    let engine =
        node.options(|options| options.balance_after = Duration::from_millis(500)).start(Map::machine)?;
    wait(engine.caught_up(PATIENCE))?;
    Ok(engine)
}

/// Starts the other nodes, and waits until each of them has a range.
fn grow(first: &Engine, dir: &Path) -> Result<Vec<Engine>, Failure> {
    let (others, began) =
        ((2..=NODES).map(|id| start(id, dir, Some(first))).collect::<Result<_, _>>()?, Instant::now());
    while replicas(first).len() < NODES.into() {
        (began.elapsed() < PATIENCE).then_some(()).ok_or("some node has got no range")?;
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(others)
}

/// Runs the five nodes in this process.
pub fn main() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let first = start(1, dir.path(), None)?;
    wait(first.grow_map())?;
    let (map, is_over) = (first.map()?, AtomicBool::new(false));
    let (others, round) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write(&map, &is_over));
        let others = grow(&first, dir.path());
        is_over.store(true, Relaxed);
        (others, writer.join().expect("it does not panic"))
    });
    let others = others?;
    for (group, key) in first.map_ranges() {
        println!("group {group} begins at \"{}\"", key.escape_ascii());
    }
    println!("the number of ranges on each node: {:?}", replicas(&first));

    let items = others[3].map()?.snapshot().wait()?.prefix("item/").into_iter();
    let current = items.filter(|item| item.as_ref().is_ok_and(|(_, value)| *value == [round; 1000])).count();
    assert_eq!(current, KEYS as usize);
    println!("node {NODES} reads all {KEYS} keys as they were written in round {round}");
    Ok(())
}

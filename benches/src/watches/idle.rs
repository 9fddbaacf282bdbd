//! Puts on one node of a map, in turns without watches and beside watches that they do not concern.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use ringraft::{Batch, Engine, Map};
use tokio::task::JoinSet;

use super::{WAIT, start_node};
use crate::callers::{Callers, Load, PER_CONNECTION};
use crate::cell::{Cell, Target, Times};
use crate::disk::Device;
use crate::host;
use crate::load::{CONNECTIONS, Operation, Run, Shape};
use crate::results::Results;
use crate::turns::Turns;
use crate::verdict::Settings;

const SHAPE: Shape = Shape { operation: Operation::Set, connections: CONNECTIONS, pipeline: 1 };
/// Watches that one batch wakes at the end of a cell.
const WOKEN_AT_ONCE: usize = 500;

/// The node with its callers.
pub(super) struct Node {
    callers: Callers,
    engine: Engine,
}

impl Node {
    pub(super) fn start(dir: &Path) -> anyhow::Result<Node> {
        Ok(Node { callers: Callers::new(PER_CONNECTION)?, engine: start_node(dir, Map::machine)? })
    }

    /// Writes every key, then reads all of them.
    pub(super) fn fill(&self) -> anyhow::Result<()> {
        self.callers.fill(async || Ok(self.engine.map()?))
    }

    /// Runs all rounds. The side without watches is the first of the results.
    pub(super) fn compare(
        &self,
        watches: u64,
        settings: Settings,
        device: &Device,
    ) -> anyhow::Result<Results> {
        let mut tables =
            vec![("no watches".into(), vec![Vec::new()]), ("idle watches".into(), vec![Vec::new()])];
        let mut turns = [(0, 0), (1, watches)];
        for round in 1..=settings.rounds {
            for (side, watches) in turns {
                let cell = self.measure(watches, settings.times, device)?;
                eprintln!(
                    "round {round}, {watches} watches: {:.0}/s, {:.2} us of CPU",
                    cell.rate, cell.cpu_micros
                );
                tables[side].1[0].push(cell);
            }
            turns.reverse();
        }
        Ok(Results { shapes: vec![format!("put_c{CONNECTIONS}")], tables })
    }

    /// Measures one cell. The watched prefixes have four lengths, none above that of the written keys, so each put must search them.
    fn measure(&self, watches: u64, times: Times, device: &Device) -> anyhow::Result<Cell> {
        let map = self.engine.map()?;
        let prefixes: Vec<String> = (0..watches).map(|at| format!("{at}/")).collect();
        let watchers = self.callers.wait(WAIT, watch_all(&map, &prefixes))?;
        let cell = Turns::new(1, times).cell(self, SHAPE, device)?;
        self.callers.wait(WAIT, wake_all(&map, &prefixes, watchers))?;
        // The callers' CPU is taken off, as it would hide a part of the difference.
        Ok(Cell { cpu_micros: cell.cpu_micros - cell.client_core * 1e6 / cell.rate, ..cell })
    }
}

/// Tasks that each wait for one event.
type Watchers = JoinSet<anyhow::Result<()>>;

/// Starts a watcher for each prefix.
async fn watch_all(map: &Map, prefixes: &[String]) -> anyhow::Result<Watchers> {
    let (revision, mut watchers) = (map.revision().await?, JoinSet::new());
    for prefix in prefixes {
        let (mut watch, prefix) = (map.watch(prefix.as_str(), revision), prefix.clone());
        watchers.spawn(async move {
            let changes = watch.recv().await?.changes;
            ensure!(
                matches!(&changes[..], [(key, _)] if key == prefix.as_bytes()),
                "{prefix} heard {changes:?}"
            );
            Ok(())
        });
    }
    map.revision().await?; // it is answered behind the watches' first questions
    Ok(watchers)
}

/// Changes a key under each prefix, which must be the first event of its watcher.
async fn wake_all(map: &Map, prefixes: &[String], watchers: Watchers) -> anyhow::Result<()> {
    for some in prefixes.chunks(WOKEN_AT_ONCE) {
        map.commit(some.iter().fold(Batch::new(), |batch, prefix| batch.put(prefix.as_str(), ""))).await?;
    }
    watchers.join_all().await.into_iter().collect()
}

impl Target for Node {
    fn name(&self) -> &'static str {
        "ringraft map"
    }

    fn processes(&self) -> Vec<u32> {
        vec![std::process::id()]
    }

    /// The client's CPU is that of this thread: the rest of the process is the node.
    fn load(&self, shape: Shape, requests: u64) -> anyhow::Result<Run> {
        let before = host::ring_thread_cpu_time()?;
        let run = self.callers.run(async || Ok(self.engine.map()?), Load::random(shape, requests)?)?;
        Ok(Run { client_cpu: host::ring_thread_cpu_time()?.saturating_sub(before), ..run })
    }

    /// The only replica has applied all that it has answered.
    fn wait_applied(&self, _: Duration) -> anyhow::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_watches_hear_only_their_own_change() {
        let dir = testkit::process::data_dir().unwrap();
        let (node, device) = (Node::start(dir.path()).unwrap(), Device::of(dir.path()).unwrap());
        let times = Times { warm_up: Duration::ZERO, measured: Duration::from_millis(50) };
        node.measure(100, times, &device).unwrap();
    }
}

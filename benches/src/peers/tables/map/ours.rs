//! The map of one node and of three, with default settings.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use ringraft::{Database, GroupId, LocalCluster, Map, MetricValue, wait};

use super::{Backend, Key, PUTS, Pair, pair};

struct Ours<N> {
    map: Map,
    _nodes: N,
}

pub(super) fn one(dir: &Path) -> Result<Box<dyn Backend>> {
    let database = Database::open(dir)?;
    Ok(Box::new(Ours { map: Map::clone(&database), _nodes: database }))
}

/// The map at the leader.
pub(super) fn three(dir: &Path) -> Result<Box<dyn Backend>> {
    let cluster = LocalCluster::new(
        3,
        |node| node.options(|all| all.data = dir.join(all.node.to_string())),
        Map::machine,
    )?;
    cluster.node(1).ready_blocking(Duration::from_secs(60))?;
    let leader = cluster.node(1).leader(GroupId(1)).map_or(1, |node| node.0);
    Ok(Box::new(Ours { map: cluster.node(leader).map()?, _nodes: cluster }))
}

impl<N: Sync> Backend for Ours<N> {
    fn load(&self, numbers: Range<u64>) -> Result<()> {
        Ok(wait(self.map.load(numbers.map(pair))).map(drop)?)
    }

    fn put(&self, pairs: &mut dyn Iterator<Item = Pair>) -> Result<()> {
        let mut puts = pairs.map(|(key, value)| self.map.put(key, value));
        let mut in_flight = VecDeque::from_iter(puts.by_ref().take(PUTS));
        while let Some(oldest) = in_flight.pop_front() {
            oldest.wait()?;
            in_flight.extend(puts.next());
        }
        Ok(())
    }

    fn swap(&self, [one, other]: [Key; 2]) -> Result<()> {
        Ok(wait(self.map.transact(async |tx| {
            let values = [tx.get(one).await?, tx.get(other).await?];
            [other, one]
                .into_iter()
                .zip(values)
                .for_each(|(key, value)| tx.put(key, value.unwrap_or_default()));
            Ok(())
        }))?)
    }

    fn get(&self, keys: &mut dyn Iterator<Item = Key>) -> Result<usize> {
        let snapshot = self.map.snapshot().wait()?;
        keys.map(|key| Ok(snapshot.get(key).wait()?.map_or(0, |value| value.len()))).sum()
    }

    fn scan(&self) -> Result<usize> {
        let mut bytes = 0;
        wait(self.map.snapshot().wait()?.range(..).visit(|_, value| bytes += value.len()))?;
        Ok(bytes)
    }
}

/// The files for 100,000 random keys of 200 bytes with values of 8, without a history, and after deleting each.
pub(super) fn note_sizes(dir: &Path, mut note: impl FnMut(&str, f64)) -> Result<()> {
    let database = Database::open(dir.join("sizes"))?;
    let keys = || (0..100_000).map(|number| [pair(2 * number).1, pair(2 * number + 1).1].concat());
    let mut weigh = |what: &str| {
        database.engine().take_snapshots();
        std::thread::sleep(Duration::from_secs(5));
        let metric =
            database.engine().metrics().into_iter().find(|metric| metric.name == "ringraft_files_bytes");
        if let Some(MetricValue::Gauge(bytes)) = metric.map(|metric| metric.value) {
            note(what, bytes as f64 / 1e6);
        }
    };
    database.set_history(0).wait()?;
    wait(database.load(keys().map(|key| (key, [7; 8]))))?;
    weigh("MB of files for 20.8 MB, without a history");
    Vec::from_iter(keys().map(|key| database.delete(key)))
        .into_iter()
        .try_for_each(|delete| delete.wait())?;
    weigh("the same after their deletion");
    Ok(())
}

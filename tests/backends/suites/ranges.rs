//! Runs the suites against three nodes whose map splits and merges all the time, at the keys that the suites have written.

use std::process::Command;
use std::time::Duration;

use embed::{LocalCluster, Map, wait};

/// Above this many ranges one is merged.
const RANGES_MAX: usize = 4;

#[test]
fn the_suites_pass_while_ranges_split_and_merge() {
    let cluster = LocalCluster::new(3, |node| node.shards(2), Map::machine).unwrap();
    let (engine, map) = (cluster.node(1), cluster.node(1).map().unwrap());
    engine.ready_blocking(Duration::from_secs(60)).unwrap();
    wait(engine.grow_map()).unwrap();
    let clients =
        Vec::from_iter(cluster.nodes().iter().map(|node| node.client_address().unwrap().to_string()));
    let mut suites = Command::new(std::env::current_exe().unwrap());
    suites.env(crate::CLUSTER, clients.join(",")).args([
        "--test-threads=1",
        "--skip=kills::",
        "--skip=ranges::",
    ]);
    let (mut suites, mut groups) = (suites.spawn().unwrap(), std::collections::BTreeSet::new());
    for turn in 0.. {
        if suites.try_wait().unwrap().is_some() {
            break;
        }
        let (ranges, items) = (engine.map_ranges(), map.page(.., 50).wait().unwrap_or_default());
        groups.extend(ranges.iter().map(|(group, _)| *group));
        // Most orders are refused, as another move is under way.
        let _is_begun = match items.get(turn % items.len().max(1)) {
            _ if ranges.len() > RANGES_MAX => {
                let place = 1 + turn % RANGES_MAX;
                wait(engine.merge_groups(ranges[place].0, ranges[place - 1].0))
            }
            Some((key, _)) => wait(engine.split_map(key)),
            None => Ok(()),
        };
    }
    println!("{} ranges were made", groups.len());
    assert!(suites.wait().unwrap().success() && groups.len() >= 10);
}

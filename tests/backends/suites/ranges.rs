//! Runs the suites against four nodes whose ranges split, merge and move all the time. They split at the keys that the suites have written.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use embed::{Engine, GroupId, LocalCluster, Map, wait};

/// Above this many ranges one is merged.
const RANGES_MAX: usize = 4;

/// The time between two orders, which leaves the cores to the suites.
const ORDER_GAP: Duration = Duration::from_millis(20);

const NODES: u16 = 4;

/// The nodes with a vote in a group, as far as a node knows.
fn voters(engine: &Engine, group: GroupId) -> BTreeSet<u16> {
    let own = engine.status().groups.into_iter().filter(|own| own.group == group);
    own.flat_map(|own| own.config.voters).map(|node| node.0).collect()
}

/// Orders one of a group's replicas to the node that has none, as `ringraft group move` does. False: that is refused.
fn move_replica(engine: &Engine, group: GroupId, turn: usize) -> bool {
    let voters = voters(engine, group);
    let (from, to) = (voters.iter().nth(turn % 3), (1..=NODES).find(|node| !voters.contains(node)));
    let Some((from, to)) = from.zip(to) else { return false };
    let (mut stream, mut reply) =
        (TcpStream::connect(engine.client_address().unwrap()).unwrap(), String::new());
    write!(stream, "RINGRAFT MEMBER MOVE {group} {from} {to}\r\n").unwrap();
    BufReader::new(stream).read_line(&mut reply).unwrap();
    reply.starts_with('+')
}

#[test]
fn the_suites_pass_while_ranges_split_merge_and_move() {
    let settings = |node: embed::Builder| node.shards(2).options(|options| options.replicas = Some(3));
    let cluster = LocalCluster::new(NODES, settings, Map::machine).unwrap();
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
    let (mut suites, mut groups) = (suites.spawn().unwrap(), BTreeSet::new());
    let mut moves = 0;
    for turn in 0.. {
        if suites.try_wait().unwrap().is_some() {
            break;
        }
        std::thread::park_timeout(ORDER_GAP);
        let (ranges, items) = (engine.map_ranges(), map.page(.., 50).wait().unwrap_or_default());
        groups.extend(ranges.iter().map(|(group, _)| *group));
        // Most orders are refused, as another move is under way.
        match items.get(turn % items.len().max(1)) {
            _ if moves < groups.len() / 2 => {
                moves += usize::from(move_replica(engine, ranges[turn % ranges.len()].0, turn));
            }
            _ if ranges.len() > RANGES_MAX => {
                let place = 1 + turn % RANGES_MAX;
                let _is_begun = wait(engine.merge_groups(ranges[place].0, ranges[place - 1].0));
            }
            Some((key, _)) => drop(wait(engine.split_map(key))),
            None => {}
        }
    }
    println!("{} ranges were made, and {moves} replicas moved", groups.len());
    assert!(suites.wait().unwrap().success() && groups.len() >= 10 && moves >= 4);
}

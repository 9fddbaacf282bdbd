//! What the library of release 0.4.0 has stored opens whole. `released/data/make_fourth.rs` says what that
//! is.

#[path = "../released/data/listing.rs"]
mod listing;
#[path = "../released/data/tally.rs"]
mod tally;

use ringraft::{Batch, Level, Map, MapError, StateMachine, wait};

use super::growing::{first_keys, merge};
use super::third_release::stock::{Stock, deliver, stock};
use super::versions::{released, upgrade};
use super::*;
use listing::{line, listing};
use tally::Tally;

/// Opens the three nodes of a folder at their own level, and again at the newest. `check` gets each node
/// while it leads all groups. Returns the nodes.
fn open<S: StateMachine>(
    dir: &Path,
    shards: u16,
    machine: fn(GroupId) -> S,
    mut check: impl FnMut(&Engine),
) -> [Engine; 3] {
    let peers = addresses::<3>();
    let mut open_at = |level| {
        let nodes = [1, 2, 3].map(|id| node(id, dir, &peers).shards(shards).start(machine).unwrap());
        for node in &nodes {
            let leads = |group| {
                node.transfer_leader_blocking(group, node.node().0).is_ok()
                    && node.leader(group) == Some(node.node())
            };
            until(|| node.status().groups.iter().skip(1).all(|of| leads(of.group)));
            check(node);
            assert!(node.level() == level && node.status().groups.iter().all(|of| of.differs_at.is_none()));
        }
        upgrade(&nodes);
        nodes
    };
    drop(open_at(Level(4)));
    open_at(Level::NEWEST)
}

/// Restores the backup of a folder.
fn restore<S: StateMachine>(dir: &Path, machine: fn(GroupId) -> S) -> Engine {
    let builder = node(1, &dir.join("restored"), &addresses::<1>()).restore_from(dir.join("backup"));
    let engine = builder.start(machine).unwrap();
    ready(&engine);
    engine
}

/// Asserts that a map has the keys, the revisions, the history and the locks that its folder lists.
fn assert_is_whole(map: &Map, dir: &Path) {
    let [keys, history] = ["keys", "history"].map(|name| std::fs::read_to_string(dir.join(name)).unwrap());
    until(|| map.get("short").wait() == Ok(None));
    assert_eq!(listing(map), keys);
    let holder = map.holder("lock 2").wait().unwrap().unwrap();
    assert_eq!(map.get("token/2").wait(), Ok(Some(holder.token.to_string().into())));

    let (since, history) = history.split_once('\n').unwrap();
    let mut written = Vec::from_iter(history.split_inclusive('\n').map(str::to_owned));
    let (mut watch, mut seen) = (map.watch("key/", since.parse().unwrap()), Vec::new());
    while seen.len() < written.len() {
        let changes = wait(watch.recv()).unwrap().changes;
        seen.extend(changes.iter().map(|(key, value)| line(key, value.as_deref())));
    }
    // Ranges keep only the order of each key.
    for lines in [&mut seen, &mut written] {
        lines.sort_by_key(|line| line.split(' ').next().map(str::to_owned));
    }
    assert_eq!(seen, written);
    assert_takes_writes(map);
}

/// Changes keys at both ends of a map, and takes that back.
fn assert_takes_writes(map: &Map) {
    let last = map.get_with_revision("sum").wait().unwrap().1;
    assert!(map.write(Batch::new().put("a", "").put("z", "")).wait().unwrap().unwrap() > last);
    assert_eq!(map.commit(Batch::new().require("z", "").delete("a").delete("z")).wait(), Ok(true));
}

fn assert_backup_is_whole(dir: &Path) -> Engine {
    let engine = restore(dir, Map::machine);
    let map = engine.map().unwrap();
    assert_eq!(listing(&map), std::fs::read_to_string(dir.join("keys")).unwrap());
    assert_takes_writes(&map);
    engine
}

#[test]
fn a_dated_map_opens_whole() {
    let archive = released("0.4.0");
    let dir = archive.path().join("dated");
    open(&dir, 1, Map::machine, |node| assert_is_whole(&node.map().unwrap(), &dir));
    assert_backup_is_whole(&dir);
}

#[test]
fn an_upgraded_map_opens_whole_with_its_lists() {
    let archive = released("0.4.0");
    let dir = archive.path().join("upgraded");
    open(&dir, 1, Map::machine, |node| {
        let map = node.map().unwrap();
        assert_is_whole(&map, &dir);
        // Only the lists reach back to the keys of release 0.2.0.
        assert!(matches!(wait(map.watch("0", 0).recv()), Err(MapError::TooOld { .. })));
        assert_eq!(map.watch("0", 0).changes().wait().unwrap().len(), 100);
    });
    assert_backup_is_whole(&dir);
}

#[test]
fn a_grown_map_opens_whole_and_ends_its_split() {
    let archive = released("0.4.0");
    let (dir, ranges) = (archive.path().join("grown"), ["", "key/20", "key/80"].map(str::as_bytes));
    let nodes = open(&dir, 2, Map::machine, |node| {
        until(|| first_keys(node) == ranges);
        assert_is_whole(&node.map().unwrap(), &dir);
    });
    merge(&nodes[0], 2);
    assert_is_whole(&nodes[0].map().unwrap(), &dir);
    assert_eq!(first_keys(&assert_backup_is_whole(&dir)), ranges[..2]);
}

#[test]
fn the_grown_map_of_the_archive_is_amid_its_split() {
    let archive = released("0.4.0");
    // A node alone has no quorum, so it shows what it has stored.
    let builder = node(1, &archive.path().join("grown"), &addresses::<3>());
    let alone = builder.shards(2).start(Map::machine).unwrap();
    until(|| alone.status().groups.iter().any(|of| of.group == GroupId(4) && of.last.0 >= 3));
    assert_eq!(first_keys(&alone), ["", "key/20"].map(str::as_bytes));
}

#[test]
fn a_machine_opens_whole_and_so_does_its_backup() {
    let archive = released("0.4.0");
    let dir = archive.path().join("stock");
    let check = |node: &Engine, nails: &mut i64| {
        let handle = node.handle::<Stock<2>>().unwrap();
        let counts = || handle.query_blocking(&()).unwrap();
        until(|| counts().iter().all(|(article, _)| article != "milk"));
        assert_eq!(counts(), [("nails".into(), *nails), ("salt".into(), 12)]);
        handle.propose_blocking(&deliver("nails", 1)).unwrap();
        *nails += 12;
    };
    let [mut of_nodes, mut of_backup] = [125; 2];
    open(&dir, 1, stock::<2>, |node| check(node, &mut of_nodes));
    let restored = restore(&dir, stock::<2>);
    (0..2).for_each(|_| check(&restored, &mut of_backup));
}

#[test]
fn a_state_machine_opens_whole_and_so_does_its_backup() {
    let archive = released("0.4.0");
    let dir = archive.path().join("tally");
    let check = |node: &Engine| {
        let group = node.group(1).unwrap();
        ["+g", "-g"].into_iter().for_each(|command| drop(group.propose_blocking(command).unwrap()));
        assert_eq!(group.query_blocking([]).unwrap(), b"a=3 c=2 e=1 f=1 ");
    };
    open(&dir, 1, |_| Tally::default(), check);
    check(&restore(&dir, |_| Tally::default()));
}

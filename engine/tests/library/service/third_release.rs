//! What a `Map` and a `Machine` of release 0.3.0 have stored opens whole. `released/data/make_third.rs` says what that is.

#[path = "../released/data/stock.rs"]
mod stock;

use std::collections::BTreeMap;

use ringraft::map::LOCKS;
use ringraft::{Level, Map, wait};

use super::versions::{released, upgrade};
use super::{PATIENCE, addresses, assert_says, make_leader, node, until};
use stock::{Stock, deliver, stock};

/// Asserts that the map has the release's history, and that the short leases have ended since, and no others.
fn assert_map_is_whole(map: &Map, events: &str) {
    let holder = |name| map.holder(name).wait().unwrap();
    until(|| map.get("short/1").wait() == Ok(None) && holder("passed").unwrap().value == b"candidate");
    let held = holder("held").unwrap();
    assert_eq!(map.get("token").wait(), Ok(Some(held.token.to_string().into())));
    assert_eq!((held.value, holder("released")), ("holder".into(), None));

    let (mut watch, mut written) = (map.watch("", 0), BTreeMap::new());
    for line in events.lines() {
        let event = wait(watch.recv()).unwrap();
        assert_eq!(format!("{} {:?}", event.revision, event.changes), line);
        written.extend(event.changes.into_iter().map(|(key, value)| (key, (value, event.revision))));
    }
    let keys = Vec::from_iter(map.page(.., 100).wait().unwrap().into_iter().map(|(key, _)| key));
    for key in &keys {
        assert_eq!(map.get_with_revision(key).wait().unwrap(), written[key]);
    }
    let (candidates, others): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| key.starts_with(LOCKS));
    assert_eq!(others, ["freed/1", "freed/2", "long/1", "long/2", "token"].map(str::as_bytes));
    assert_eq!(candidates.len(), 3, "two hold a lock, and one waits");
}

#[test]
fn a_released_map_keeps_its_leases_locks_revisions_and_history() {
    let (dir, peers) = (released("0.3.0"), addresses::<3>());
    let dir = dir.path().join("map");
    let events = std::fs::read_to_string(dir.join("events")).unwrap();
    for level in [Level(3), Level::NEWEST] {
        let nodes = [1, 2, 3].map(|id| node(id, &dir, &peers).start(Map::machine).unwrap());
        for node in &nodes {
            let map = make_leader(node).map().unwrap();
            assert_map_is_whole(&map, &events);
            let lock = map.lock("released", PATIENCE).wait().unwrap();
            assert!(lock.token() > map.get_with_revision("token").wait().unwrap().1);
            lock.unlock().wait().unwrap();
            assert_eq!((node.level(), node.status().groups[1].differs_at), (level, None));
        }
        upgrade(&nodes);
    }
}

#[test]
fn a_released_machine_of_version_2_replays_each_entry_by_its_version_and_keeps_its_timers() {
    let (dir, peers) = (released("0.3.0"), addresses::<3>());
    let settings = |id| node(id, &dir.path().join("stock"), &peers);
    assert_says(settings(1).start(stock::<1>), "version 2");
    let mut nails = 1 + 2 + 4 + 10 * 12;
    for level in [Level(3), Level::NEWEST] {
        let nodes = [1, 2, 3].map(|id| settings(id).start(stock::<2>).unwrap());
        for node in &nodes {
            let handle = make_leader(node).handle::<Stock<2>>().unwrap();
            let counts = || handle.query_blocking(&()).unwrap();
            until(|| counts().iter().all(|(article, _)| article != "milk"));
            assert_eq!(counts(), [("nails".into(), nails), ("salt".into(), 12)]);
            handle.propose_blocking(&deliver("nails", 1)).unwrap();
            nails += 12;
            assert_eq!((node.level(), node.status().groups[1].differs_at), (level, None));
        }
        upgrade(&nodes);
    }
}

//! What a `Map` and a `Machine` of release 0.3.0 have stored opens whole. `released/data/make_third.rs` says what that is.

#[path = "../released/data/stock.rs"]
pub(super) mod stock;

use std::collections::BTreeMap;

use client::wire::{Packet, PacketKind};
use machine::call::Outcome;
use ringraft::map::LOCKS;
use ringraft::{Engine, Level, LocalCluster, Map, wait};
use testkit::client::Value;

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
fn a_released_map_stays_whole_when_it_grows() {
    let (dir, peers) = (released("0.3.0"), addresses::<3>());
    let dir = dir.path().join("map");
    let nodes = [1, 2, 3].map(|id| node(id, &dir, &peers).start(Map::machine).unwrap());
    let map = make_leader(&nodes[0]).map().unwrap();
    assert_map_is_whole(&map, &std::fs::read_to_string(dir.join("events")).unwrap());
    let dated = || {
        let keys = map.page(.., 100).wait().unwrap().into_iter().map(|(key, _)| key);
        Vec::from_iter(keys.map(|key| (map.get_with_revision(&key).wait().unwrap(), key)))
    };
    let (before, held) = (dated(), map.holder("held").wait().unwrap().unwrap());
    upgrade(&nodes);
    wait(nodes[0].grow_map()).unwrap();
    [&b"freed/2"[..], b"long/2"].into_iter().for_each(|key| super::growing::split(&nodes[0], key));
    assert_eq!(dated(), before);
    assert_eq!(map.holder("held").wait().unwrap().unwrap().token, held.token);
    assert!(map.lock("released", PATIENCE).wait().unwrap().token() > held.token);
    let first = wait(map.watch("long/2", 0).recv()).unwrap();
    assert_eq!(first.changes[0].0, b"long/2");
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

/// What the client of release 0.3.0 sends for `get("z")`, `get_with_revision("z")`, `page(.., 9)`, `revision()` and `put("z", "of 0.3.0")`.
const CLIENT_CALLS: [(PacketKind, &[u8]); 5] = [
    (PacketKind::Read, b"\x04\xb1\xef\xa2\xdf\xfc\xf9\x03Get\xfa\x01z\xfd"),
    (PacketKind::Read, b"\x04\xb1\xef\xa2\xdf\xfc\xf9\x05Dated\xfa\x01z\xfd"),
    (PacketKind::Read, b"\x04\xb1\xef\xa2\xdf\xfc\xf9\x04Page\xfb\xf9\tUnbounded\xf9\tUnbounded\xf4\t\xfd\xfd"),
    (PacketKind::Read, b"\x06\xb1\xef\xa2\xdf\xff\xff\xff\xff\xff\xff\xff\xff"),
    (
        PacketKind::Write,
        b"\x03\0\0\0\0\0\0\0\0\0\0\0\0\xb1\xef\xa2\xdf\x14\xfb\xfb\xfd\xfb\xfb\xfa\x01z\xfa\x08of 0.3.0\xfd\xfd\xfb\xfd\xfd\
        \x8e\x0f\xa2\xef\xed\xf6QI\xa3\xb1\xa7(\xfc\xa5\xea\x18\x01\0\0\0\x07\0\0\0\0\0\0\0",
    ),
];

/// Makes those calls at group 1, and returns their outcomes.
fn outcomes_of_old_client(engine: &Engine) -> [Outcome; 5] {
    let mut client = testkit::client::Client::connect(engine.client_address().unwrap(), PATIENCE).unwrap();
    let mut ask = |kind: PacketKind, number: u64, body: &[u8]| {
        let packet = [&[kind as u8][..], &[0; 8], &number.to_le_bytes(), body].concat();
        let Value::Bulk(answer) = client.call(&[b"MACHINE", &packet]).unwrap() else {
            panic!("it is no packet")
        };
        Packet::decode(&answer).unwrap().number
    };
    ask(PacketKind::Greet, 0, b"");
    CLIENT_CALLS.map(|(kind, body)| Outcome::from_wire(ask(kind, 1, body).try_into().unwrap()))
}

#[test]
fn its_client_is_served_until_the_map_splits_and_is_refused_from_then_on() {
    let cluster = LocalCluster::new(1, |node| node.deadline(PATIENCE), Map::machine).unwrap();
    let (engine, map) = (cluster.node(1), cluster.node(1).map().unwrap());
    wait(engine.grow_map()).unwrap();
    assert_eq!(outcomes_of_old_client(engine), [Outcome::Done; 5]);
    assert_eq!(map.get("z").wait(), Ok(Some("of 0.3.0".into())));
    super::growing::split(engine, b"m");
    assert_eq!(outcomes_of_old_client(engine), [Outcome::Outdated; 5]);
}

//! The map through real nodes.

use std::time::Duration;

use ringraft::ordered::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use ringraft::{Batch, Engine, Map, MapError};

const HISTORY: u64 = 65_536;
const OWN_KEY_BYTES_MAX: usize = KEY_BYTES_MAX - 1;

fn pair(key: &str, value: &str) -> (Vec<u8>, Vec<u8>) {
    (key.into(), value.into())
}

#[test]
fn a_map_is_read_in_order_from_any_node_and_keeps_batches_whole() {
    let cluster = Engine::local_cluster(3, Map::machine).unwrap();
    assert!(cluster.wait_for_leaders(Duration::from_secs(30)));
    let map = Map::new(cluster.group(1));
    let elsewhere = Map::new(cluster.nodes()[1].group(1).unwrap());
    for number in 0..30 {
        map.put(format!("key {number:02}"), number.to_string()).wait().unwrap();
    }
    assert_eq!(elsewhere.get("key 07").wait().unwrap().as_deref(), Some(&b"7"[..]));
    assert_eq!(elsewhere.get("key").wait().unwrap(), None);
    assert_eq!(map.page("key 09".."key 2", 2).wait().unwrap(), [pair("key 09", "9"), pair("key 10", "10")]);
    assert_eq!(map.page_back(.., 1).wait().unwrap(), [pair("key 29", "29")]);
    assert!(!map.compare_and_set("key 01", Some(b"2"), None).wait().unwrap());
    assert!(map.compare_and_set("key 01", Some(b"1"), None).wait().unwrap());
    assert!(map.compare_and_set("key 01", None, Some(b"")).wait().unwrap());
    let batch = || Batch::new().require_missing("lock").put("lock", "me").delete("key 02");
    assert!(map.commit(batch()).wait().unwrap());
    assert!(!elsewhere.commit(batch()).wait().unwrap());
    assert_eq!(map.get("key 02").wait().unwrap(), None);
    let long = vec![b'x'; OWN_KEY_BYTES_MAX + 1];
    assert_eq!(map.put(long.clone(), "").wait(), Err(MapError::KeyTooLong(long.len())));
    map.put(&long[1..], "fits").wait().unwrap();
    map.put("", "the empty key").wait().unwrap();
    assert_eq!(map.page(.., 1).wait().unwrap(), [pair("", "the empty key")]);
    cluster.shutdown().unwrap();
}

#[test]
fn a_watch_hears_of_every_key_that_changes() {
    let cluster = Engine::local_cluster(1, Map::machine).unwrap();
    let map = Map::new(cluster.group(1));
    map.put("other", "1").wait().unwrap();
    map.put("jobs/1", "new").wait().unwrap();
    let mut watch = map.watch("jobs/", 0);
    assert_eq!(watch.changes().wait().unwrap(), [(b"jobs/1".to_vec(), Some(b"new".to_vec()))]);
    let seen = watch.seen();
    let (writer, waiting) = (map.clone(), std::thread::spawn(move || watch.changes().wait()));
    writer.put("other", "2").wait().unwrap();
    writer.delete("jobs/1").wait().unwrap();
    assert_eq!(waiting.join().unwrap().unwrap(), [(b"jobs/1".to_vec(), None)]);
    assert_eq!(map.watch("jobs", seen).changes().wait().unwrap(), [(b"jobs/1".to_vec(), None)]);

    let many = (0..100_000).fold(Batch::new(), |batch, number| batch.put(format!("many/{number}"), ""));
    assert!(map.commit(many.put("many/7", "again")).wait().unwrap());
    let changes = map.watch("many/", 0).changes().wait().unwrap();
    assert_eq!(changes.len(), 100_000, "each key once, and a batch whole");
    assert!(changes.contains(&(b"many/7".to_vec(), Some(b"again".to_vec()))));
    cluster.shutdown().unwrap();
}

#[test]
fn a_map_may_be_spread_by_ranges() {
    let cluster = Engine::local_cluster(1, Map::machine).unwrap();
    let group = |id: u32| cluster.group(id);
    let map = Map::spread([(b"m".to_vec(), group(2)), (Vec::new(), group(1)), (b"t".to_vec(), group(3))]);
    let keys = ["a", "l", "m", "s", "t", "z"];
    keys.iter().for_each(|key| map.put(*key, *key).wait().unwrap());
    let all: Vec<_> = keys.iter().map(|key| pair(key, key)).collect();
    assert_eq!(map.page(.., 100).wait().unwrap(), all);
    assert_eq!(map.page_back(.."t", 3).wait().unwrap(), [pair("s", "s"), pair("m", "m"), pair("l", "l")]);
    assert_eq!(map.commit(Batch::new().put("a", "").put("z", "")).wait(), Err(MapError::SeveralRanges));
    assert_eq!(map.watch("", 0).changes().wait(), Err(MapError::SeveralRanges));
    assert_eq!(map.watch("m", 0).changes().wait().unwrap().len(), 1);
    assert_eq!(Map::new(group(2)).page(.., 9).wait().unwrap().len(), 2, "m and s lie in group 2");
    cluster.shutdown().unwrap();
}

#[test]
fn pages_and_changes_of_large_values_come_whole() {
    let cluster = Engine::local_cluster(1, Map::machine).unwrap();
    let map = Map::new(cluster.group(1));
    let keys = ["big/1", "big/2", "big/3", "big/4", "big/5"];
    let too_long = vec![0; VALUE_BYTES_MAX + 1];
    assert_eq!(map.put("big/0", too_long).wait(), Err(MapError::ValueTooLong(VALUE_BYTES_MAX + 1)));
    let batch = keys.iter().fold(Batch::new().put("other", ""), |batch, key| batch.put(*key, ""));
    assert!(map.commit(batch).wait().unwrap());
    let of_batch = map.last_entry("").wait().unwrap();
    let mut all = keys.map(|key| pair(key, &key.repeat(600_000)));
    all.iter().for_each(|(key, value)| map.put(key.clone(), value.clone()).wait().unwrap());
    let mut watch = map.watch("big/", 0);
    assert!(watch.changes().wait().unwrap() == all.clone().map(|(key, value)| (key, Some(value))));
    assert_eq!(watch.seen(), of_batch);
    assert!(map.page(ringraft::Prefix::new("big/"), 9).wait().unwrap() == all);
    all.reverse();
    assert!(map.page_back(.."c", 4).wait().unwrap() == all[..4]);
    cluster.shutdown().unwrap();
}

#[test]
fn a_watch_from_too_long_ago_says_so() {
    let cluster = Engine::local_cluster(1, Map::machine).unwrap();
    let map = Map::new(cluster.group(1));
    for _ in 0..HISTORY / 1000 + 3 {
        let puts: Vec<_> = (0..1000).map(|number| map.put(number.to_string(), "")).collect();
        puts.into_iter().for_each(|put| put.wait().unwrap());
    }
    let last = map.last_entry("").wait().unwrap();
    let Err(MapError::TooOld { from }) = map.watch("", 0).changes().wait() else {
        panic!("the history has no end")
    };
    assert!(last - from >= HISTORY);
    assert_eq!(map.watch("", from - 1).changes().wait(), Err(MapError::TooOld { from }));
    assert_eq!(map.watch("", from).changes().wait().unwrap().len(), 1000);
    map.delete("7").wait().unwrap();
    assert_eq!(map.watch("", last).changes().wait().unwrap(), [(b"7".to_vec(), None)]);
    cluster.shutdown().unwrap();
}

#[test]
fn a_bulk_load_that_awaits_room_is_never_refused() {
    let cluster = Engine::local_cluster(1, Map::machine).unwrap();
    let (map, value) = (Map::new(cluster.group(1)), vec![7; 1 << 20]);
    // Together these are more than the calls that may wait.
    let calls = Vec::from_iter((0..300).map(|number| {
        cluster.nodes()[0].room_blocking();
        map.compare_and_set(number.to_string(), Some(&value), None)
    }));
    calls.into_iter().for_each(|call| assert_eq!(call.wait(), Ok(false)));
    cluster.shutdown().unwrap();
}

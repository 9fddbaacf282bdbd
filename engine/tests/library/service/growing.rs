//! A map that grows, on real nodes and threads.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::scope;

use ringraft::{Batch, Map, RegroupError, wait};

use super::backend::{ACCOUNTS, balances, metric, transfer};
use super::relay::Relay;
use super::*;

const ACCOUNT_COUNT: u16 = 40;

/// Nodes of two shards, whose map may grow.
fn growing(nodes: u16, settings: impl Fn(Builder) -> Builder) -> LocalCluster {
    let settings = |node: Builder| settings(node.shards(2).deadline(PATIENCE));
    let cluster = LocalCluster::new(nodes, settings, Map::machine).unwrap();
    wait(cluster.node(1).grow_map()).unwrap();
    ready(cluster.node(1));
    cluster
}

pub(super) fn first_keys(engine: &Engine) -> Vec<Vec<u8>> {
    engine.map_ranges().into_iter().map(|(_, first)| first).collect()
}

pub(super) fn split(engine: &Engine, key: &[u8]) {
    until(|| wait(engine.split_map(key)) != Err(RegroupError::Busy));
    until(|| first_keys(engine).contains(&key.to_vec()));
}

/// Merges a range into the one before it.
pub(super) fn merge(engine: &Engine, place: usize) {
    let ranges = engine.map_ranges();
    until(|| wait(engine.merge_groups(ranges[place].0, ranges[place - 1].0)) != Err(RegroupError::Busy));
    until(|| engine.map_ranges().len() < ranges.len());
}

/// Has each map make transfers while `work` runs.
fn beside_transfers(maps: &[Map], work: impl FnOnce()) {
    struct Ends<'e>(&'e AtomicBool);
    impl Drop for Ends<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let is_over = &AtomicBool::new(false);
    scope(|scope| {
        let _ends = Ends(is_over);
        for (map, seed) in maps.iter().zip(0..) {
            scope.spawn(move || {
                let mut random = fastrand::Rng::with_seed(seed);
                while !is_over.load(Relaxed) {
                    wait(transfer(map, random.u16(..ACCOUNT_COUNT), random.u16(..ACCOUNT_COUNT))).unwrap();
                    assert_eq!(sum(map), 0);
                }
            });
        }
        work();
    });
}

/// The sum in a snapshot. That of a client ends with a range that is merged away.
fn sum(map: &Map) -> i64 {
    let lost = Err(ringraft::MapError::Expired(ringraft::map::Expiry::NotHeld));
    let mut tries = (0..10).map(|_| balances(&map.snapshot().wait().unwrap()));
    tries.find(|found| *found != lost).unwrap().unwrap().iter().sum()
}

#[test]
fn handles_and_clients_do_not_notice_splits_and_merges() {
    let cluster = growing(3, |node| node);
    let (engine, client) = (cluster.node(1), wait(cluster.client().timeout(PATIENCE).connect()).unwrap());
    let maps = [cluster.node(2).map().unwrap(), client.map().unwrap()];
    let mut watches = maps.each_ref().map(|map| map.snapshot().wait().unwrap().watch("count"));
    beside_transfers(&maps, || {
        for round in 0..6_u8 {
            split(engine, &ACCOUNTS.encode_key(&(u16::from(round) * 7 % ACCOUNT_COUNT)));
            split(engine, format!("count {round}").as_bytes());
            let batch = (0..6).fold(Batch::new(), |batch, at| batch.put(format!("count {at}"), [round]));
            assert_eq!(maps[usize::from(round % 2)].commit(batch).wait(), Ok(true));
            assert_eq!(maps[0].get("count 3").wait(), Ok(Some(vec![round])));
            merge(engine, engine.map_ranges().len() - 1 - usize::from(round % 2));
        }
    });
    for (map, watch) in maps.iter().zip(&mut watches) {
        let mut seen = std::collections::BTreeMap::<Vec<u8>, Vec<u8>>::new();
        while seen.values().map(Vec::len).sum::<usize>() < 36 {
            for (key, value) in wait(watch.recv()).unwrap().changes {
                seen.entry(key).or_default().extend(value.unwrap());
            }
        }
        assert!(seen.values().all(|values| *values == [0, 1, 2, 3, 4, 5]), "{seen:?}");
        assert_eq!(map.page(ringraft::Prefix::new("count"), 100).wait().unwrap().len(), 6);
    }
}

#[test]
fn a_backup_is_of_one_moment_and_restores_into_another_cluster() {
    let (cluster, dir, peers) = (growing(3, |node| node), tempfile::tempdir().unwrap(), addresses::<2>());
    let (engine, map) = (cluster.node(2), cluster.node(3).map().unwrap());
    let once = |map: &Map, value: &str| map.commit(Batch::new().put("z", value).once("id")).wait().unwrap();
    once(&map, "first");
    wait(engine.backup(dir.path().join("whole"))).unwrap();
    [10, 20, 30].iter().for_each(|account| split(engine, &ACCOUNTS.encode_key(account)));
    merge(engine, 2);
    let ranges = first_keys(engine);
    beside_transfers(&[map.clone(), map], || {
        until(|| balances(&engine.map().unwrap().snapshot().wait().unwrap()).unwrap().len() > 30);
        wait(engine.backup(dir.path().join("split"))).unwrap();
    });
    drop(cluster);

    for (name, ranges, shards) in [("whole", vec![vec![]], 1), ("split", ranges, 3)] {
        let (from, home) = (dir.path().join(name), tempfile::tempdir().unwrap());
        let start =
            || node(1, home.path(), &peers[..1]).shards(shards).restore_from(&from).start(Map::machine);
        assert_eq!(sum(&ready(&start().unwrap()).map().unwrap()), 0);
        let first = start().unwrap();
        let map = ready(&first).map().unwrap();
        assert_eq!((first_keys(&first), sum(&map)), (ranges, 0));
        once(&map, "again");
        assert_eq!(map.get("z").wait().unwrap().unwrap(), b"first");
        first.add_member_blocking(2, peers[1]).unwrap();
        let second = node(2, home.path(), &peers).shards(shards).start(Map::machine).unwrap();
        wait(second.caught_up(PATIENCE)).unwrap();
        beside_transfers(&[second.map().unwrap()], || {
            split(&second, &ACCOUNTS.encode_key(&35));
            merge(&second, 1);
        });
    }
}

#[test]
fn a_split_map_is_restored_from_a_stopped_node_unless_its_table_is_older() {
    let (dir, peers) = (tempfile::tempdir().unwrap(), addresses::<1>());
    let builder = |name: &str| node(1, &dir.path().join(name), &peers).shards(2);
    let engine = builder("old").start(Map::machine).unwrap();
    let (map, data) = (ready(&engine).map().unwrap(), dir.path().join("old/node-1"));
    wait(engine.grow_map()).unwrap();
    [10, 20].iter().for_each(|account| split(&engine, &ACCOUNTS.encode_key(account)));
    wait(engine.backup(dir.path().join("checkpoints"))).unwrap();
    let older = std::fs::read(data.join("groups")).unwrap();
    beside_transfers(std::slice::from_ref(&map), || {
        split(&engine, &ACCOUNTS.encode_key(&30));
        merge(&engine, 1);
    });
    let (ranges, before) = (first_keys(&engine), map.page(.., 99).wait().unwrap());
    engine.shutdown().unwrap();

    let restored = builder("new").shards(3).restore_from(&data).start(Map::machine).unwrap();
    assert_eq!(
        (ready(&restored).map().unwrap().page(.., 99).wait(), first_keys(&restored)),
        (Ok(before), ranges)
    );
    merge(&restored, 1);
    restored.shutdown().unwrap();
    std::fs::write(data.join("groups"), older).unwrap();
    let refusal = builder("third").restore_from(&data).start(Map::machine).unwrap_err().to_string();
    assert!(
        refusal.contains("the range of group 1") && refusal.contains("amid a split or a merge"),
        "{refusal}"
    );
}

#[cfg(feature = "cli")]
#[test]
fn the_ranges_of_a_placed_map_are_restored_from_several_stopped_nodes() {
    let (dir, peers) = (tempfile::tempdir().unwrap(), addresses::<5>());
    let start =
        |id| node(id, dir.path(), &peers).options(|all| all.replicas = Some(3)).start(Map::machine).unwrap();
    let nodes = [1, 2, 3, 4, 5].map(start);
    wait(ready(&nodes[0]).grow_map()).unwrap();
    split(&nodes[0], b"m");
    let holders =
        |group: usize| Vec::from_iter(nodes[0].status().groups[group].config.voters.iter().map(|id| id.0));
    until(|| holders(1).len() == 3 && holders(2).len() == 3 && holders(1) != holders(2));
    nodes[0].map().unwrap().commit(Batch::new().put("a", "").put("z", "")).wait().unwrap();
    let partial = (1..=5).find(|id| !holders(2).contains(id)).unwrap();
    drop(nodes);

    assert_says(
        tool(dir.path(), &format!("restore --from node-{partial} --data none --node 1")),
        "is missing",
    );
    let all = String::from_iter((1..=5).map(|id| format!("--from node-{id} ")));
    tool(dir.path(), &format!("restore {all}--data new/node-1 --node 1 --shards 1")).unwrap();
    let restored = node(1, &dir.path().join("new"), &peers[..1]).start(Map::machine).unwrap();
    assert_eq!(ready(&restored).map().unwrap().page(.., 9).wait().unwrap().len(), 2);
}

#[test]
fn a_client_forgets_its_routes_when_a_restored_cluster_answers() {
    let (dir, [peer, address]) = (tempfile::tempdir().unwrap(), addresses());
    let builder = |name| node(1, &dir.path().join(name), &[peer]).client(address);
    let engine = builder("old").start(Map::machine).unwrap();
    wait(ready(&engine).grow_map()).unwrap();
    let remote =
        wait(ringraft::Client::to([address.to_string()]).timeout(PATIENCE).connect()).unwrap().map().unwrap();
    remote.put("p", "saved").wait().unwrap();
    split(&engine, b"m");
    assert!(engine.group(engine.map_ranges()[1].0).is_none());
    wait(engine.backup(dir.path().join("saved"))).unwrap();
    merge(&engine, 1);
    remote.put("p", "lost").wait().unwrap();
    drop(engine);

    let engine = builder("new").restore_from(dir.path().join("saved")).start(Map::machine).unwrap();
    assert_eq!(remote.get("p").wait().unwrap().unwrap(), b"saved");
    remote.put("p", "new").wait().unwrap();
    assert_eq!(engine.map().unwrap().get("p").wait().unwrap().unwrap(), b"new");
}

#[test]
fn a_client_goes_to_the_leaders_and_back_when_one_stops() {
    let mut cluster = growing(3, |node| node);
    split(cluster.node(1), b"m");
    let relay = Relay::to(cluster.node(1).client_address().unwrap());
    let map = wait(ringraft::Client::to([relay.address]).timeout(PATIENCE).connect()).unwrap().map().unwrap();
    let (value, upper) = (vec![7; 20_000], cluster.node(1).map_ranges()[1].0);
    for leader in [2, 3] {
        until(|| {
            let _asked_again = cluster.node(leader).transfer_leader_blocking(upper, leader);
            let before = relay.request_bytes();
            map.put("z", value.clone()).wait().unwrap();
            let is_led = cluster.node(1).leader(upper) == Some(cluster.node(leader).node());
            is_led && relay.request_bytes() - before < value.len()
        });
    }
    let swap = |count: u8| map.compare_and_set("y", (count > 0).then_some(&[count][..]), Some(&[count + 1]));
    for count in 0..20 {
        let answer = swap(count);
        (count == 10).then(|| cluster.stop(3).unwrap());
        assert_eq!(answer.wait(), Ok(true));
    }
}

#[test]
fn a_write_whose_answer_is_lost_beside_a_split_is_applied_once() {
    let cluster = growing(1, |node| node);
    let (engine, relay) = (cluster.node(1), Relay::to(cluster.node(1).client_address().unwrap()));
    let client = wait(ringraft::Client::to([relay.address]).timeout(PATIENCE).connect()).unwrap();
    relay.drop_answers();
    let answer = client.map().unwrap().compare_and_set("z", None, Some(b"once"));
    until(|| engine.map().unwrap().get("z").wait().unwrap().is_some());
    split(engine, b"m");
    assert_eq!(answer.wait(), Ok(true));
}

#[test]
fn a_node_without_a_replica_is_pushed_its_changes_and_so_needs_no_history() {
    let cluster = growing(4, |node| node.options(|options| options.replicas = Some(3)));
    let guest = || {
        let voters = cluster.node(1).status().groups[1].config.voters.clone();
        cluster.nodes().iter().find(|engine| voters.len() == 3 && !voters.contains(&engine.node()))
    };
    until(|| guest().is_some());
    let map = guest().unwrap().map().unwrap();
    let mut watches = std::collections::VecDeque::new();
    until(|| {
        map.set_history(1 << 20).wait().unwrap();
        watches.push_front(map.watch("", map.revision().wait().unwrap()));
        watches.truncate(2);
        let mut arrives = |value: u8| {
            map.put("key", [value]).wait().unwrap();
            wait(watches[0].recv()).is_ok_and(|event| event.changes == [(b"key".to_vec(), Some(vec![value]))])
        };
        assert!(arrives(0));
        map.set_history(0).wait().unwrap();
        (1..20).all(arrives)
    });
}

#[test]
fn the_snapshot_of_a_range_is_read_in_its_own_process_and_outlives_the_leader() {
    let mut cluster = growing(3, |node| node);
    let maps = [1, 2].map(|node| cluster.node(node).map().unwrap());
    maps[0].put("a", "old").wait().unwrap();
    let whole = maps[1].snapshot().wait().unwrap();
    split(cluster.node(1), b"m");
    merge(cluster.node(1), 1);
    make_leader(cluster.node(3));
    let later = maps.each_ref().map(|map| map.snapshot().wait().unwrap());
    maps[0].put("a", "new").wait().unwrap();
    cluster.stop(3).unwrap();
    for snapshot in later.iter().chain([&whole]) {
        assert_eq!(snapshot.get("a").wait().unwrap().unwrap(), b"old");
    }
}

#[test]
fn a_snapshot_of_several_ranges_is_read_from_local_followers() {
    let mut cluster = growing(3, |node| node);
    split(cluster.node(1), b"m");
    let map = cluster.node(1).map().unwrap();
    let put = |value| map.commit(Batch::new().put("a", value).put("z", value)).wait().unwrap();
    put("old");
    let snapshot = map.snapshot().wait().unwrap();
    put("new");
    [2, 3].into_iter().for_each(|node| cluster.stop(node).unwrap());
    assert_eq!(snapshot.get_many(["a", "z"]).wait(), Ok(vec![Some("old".into()); 2]));
}

#[test]
fn a_clients_transaction_outlives_a_merge_unless_its_reads_have_changed() {
    let cluster = growing(1, |node| node);
    let (engine, client) = (cluster.node(1), wait(cluster.client().timeout(PATIENCE).connect()).unwrap());
    let map = client.map().unwrap();
    [b"m", b"t"].into_iter().for_each(|key| split(engine, key));
    ["u", "v", "w"].into_iter().for_each(|key| map.put(key, "old").wait().unwrap());
    let [kept, changed] = ["u", "v"].map(|key| {
        let tx = map.begin().wait().unwrap();
        assert_eq!(tx.get(key).wait(), Ok(Some("old".into())));
        tx
    });
    let snapshot = map.snapshot().wait().unwrap();
    map.commit(Batch::new().put("v", "new").put("w", "new")).wait().unwrap();
    let gone = engine.map_ranges()[2].0;
    merge(engine, 2);
    until(|| engine.status().groups.iter().all(|group| group.group != gone));
    let expired = Err(ringraft::MapError::Expired(ringraft::map::Expiry::NotHeld));
    until(|| snapshot.get("w").wait() == expired);

    assert_eq!(changed.get("w").wait(), expired);
    assert_eq!(kept.get("w").wait(), Ok(Some("new".into())));
    kept.put("a", "written");
    kept.commit().wait().unwrap();
    assert_eq!(map.get("a").wait(), Ok(Some("written".into())));
}

#[test]
fn a_scan_over_many_ranges_doubles_those_that_it_has_taken() {
    let cluster = growing(1, |node| node);
    let (engine, map) = (cluster.node(1), cluster.node(1).map().unwrap());
    let keys = Vec::from_iter((b'a'..=b'p').map(|key| vec![key]));
    keys.iter().for_each(|key| map.put(key.clone(), "").wait().unwrap());
    keys[1..].iter().for_each(|key| split(engine, key));
    let [forth, back] = [map.page(.., 99), map.page_back(.., 99)].map(|page| page.wait().unwrap());
    assert!(forth.iter().map(|(key, _)| key).eq(&keys) && back.iter().rev().eq(&forth));
    let scan_five = async |tx: &ringraft::Transaction| {
        assert_eq!(tx.range(..).limit(5).into_vec().await?, forth[..5]);
        until(|| metric(engine, "read_snapshots") == 8);
        Ok::<_, ringraft::MapError>(())
    };
    wait(map.transact(scan_five)).unwrap();
}

#[test]
fn a_page_over_ranges_has_the_locks_of_its_moment() {
    let cluster = growing(1, |node| node);
    let (engine, map) = (cluster.node(1), cluster.node(1).map().unwrap());
    [b"f", b"m"].iter().for_each(|key| split(engine, *key));
    scope(|scope| {
        let holder = scope.spawn(|| {
            for _ in 0..200 {
                let lock = map.lock("name", PATIENCE).wait().unwrap();
                map.put("z", "held").wait().unwrap();
                map.delete("z").wait().unwrap();
                lock.unlock().wait().unwrap();
            }
        });
        while !holder.is_finished() {
            let page = map.page(.., 9).wait().unwrap();
            assert!(page.first().is_none_or(|(key, _)| key.starts_with(ringraft::map::LOCKS)), "{page:?}");
        }
    });
}

#[test]
fn reads_that_are_set_aside_hold_up_no_other_read_of_their_transaction() {
    let cluster = growing(1, |node| node);
    let (engine, map) =
        (cluster.node(1), wait(cluster.client().timeout(PATIENCE).connect()).unwrap().map().unwrap());
    split(engine, b"m");
    map.commit(Batch::new().put("a", "1").put("z", "2")).wait().unwrap();
    for count in 1..9 {
        let tx = map.begin().wait().unwrap();
        let mut aside = Vec::from_iter((0..count).map(|_| tx.range(..).count()));
        let context = &mut std::task::Context::from_waker(std::task::Waker::noop());
        aside.retain_mut(|scan| std::pin::Pin::new(scan).poll(context).is_pending());
        assert_eq!(tx.get("z").wait().unwrap().unwrap(), b"2");
        aside.into_iter().rev().for_each(|scan| assert_eq!(scan.wait(), Ok(2)));
    }
}

#[test]
fn a_long_history_of_all_sizes_comes_whole_through_splits_and_merges() {
    let cluster = growing(1, |node| node);
    let (engine, mut random) = (cluster.node(1), fastrand::Rng::with_seed(1));
    let (map, mut written) = (engine.map().unwrap(), std::collections::BTreeMap::<_, Vec<_>>::new());
    let cursor = map.snapshot().wait().unwrap().cursor();
    for step in [Ok("m"), Ok("f"), Ok("t"), Err(2), Ok("c"), Err(3), Err(1), Ok("p"), Err(1)] {
        let puts = (0..300_u16).map(|number| {
            let (key, bytes) =
                (vec![random.u8(b'a'..=b'z')], if number == 150 { 300_000 } else { random.usize(..900) });
            written.entry(key.clone()).or_default().push(bytes);
            map.put(key, vec![0; bytes])
        });
        Vec::from_iter(puts).into_iter().for_each(|put| put.wait().unwrap());
        step.map_or_else(|place| merge(engine, place), |key| split(engine, key.as_bytes()));
    }
    let (mut updates, mut seen) =
        (map.watch_from("", &cursor), std::collections::BTreeMap::<_, Vec<_>>::new());
    map.put("zz", "").wait().unwrap();
    written.insert("zz".into(), vec![0]);
    while seen.values().map(Vec::len).sum::<usize>() < written.values().map(Vec::len).sum() {
        for (key, value) in wait(updates.recv()).unwrap().changes {
            seen.entry(key).or_default().push(value.unwrap().len());
        }
    }
    assert_eq!(seen, written);
}

#[test]
fn the_changes_of_a_watch_come_from_all_ranges() {
    let cluster = growing(1, |node| node);
    let (engine, map) = (cluster.node(1), cluster.node(1).map().unwrap());
    split(engine, b"m");
    let (mut watch, mut seen) = (map.watch("", map.revision().wait().unwrap()), Vec::new());
    ["a", "z", "b", "y"].iter().for_each(|key| map.put(*key, "").wait().unwrap());
    while seen.len() < 3 {
        seen.extend(watch.changes().wait().unwrap());
    }
    seen.extend(wait(watch.recv()).unwrap().changes);
    seen.sort();
    assert_eq!(Vec::from_iter(seen.iter().map(|(key, _)| key[0])), b"abyz");
}

#[test]
fn an_id_is_used_up_for_the_keys_of_all_ranges() {
    let cluster = growing(1, |node| node);
    let (map, client) = (cluster.node(1).map().unwrap(), wait(cluster.client().connect()).unwrap());
    split(cluster.node(1), b"m");
    for (id, first, second) in [("b", "a1", "z1"), ("c", "z2", "a2"), ("x", "a3", "z3"), ("y", "z4", "a4")] {
        assert_eq!(map.commit(Batch::new().put(first, "").once(id)).wait(), Ok(true));
        for batch in [Batch::new(), Batch::new().put(first, "again")] {
            assert_eq!(client.map().unwrap().commit(batch.put(second, "").once(id)).wait(), Ok(true));
        }
        assert_eq!([first, second].map(|key| map.get(key).wait().unwrap()), [Some(vec![]), None]);
    }
}

#[test]
fn a_watch_that_goes_on_after_any_event_misses_nothing() {
    let cluster = growing(1, |node| node);
    let (map, keys) = (cluster.node(1).map().unwrap(), ["z0", "a0", "z1", "a1", "z2", "a2"]);
    split(cluster.node(1), b"m");
    let began = map.revision().wait().unwrap();
    keys.iter().for_each(|key| map.put(*key, "").wait().unwrap());
    for count in 1..keys.len() {
        let (mut watch, mut seen) = (map.watch("", began), std::collections::BTreeSet::new());
        for place in 1.. {
            let event = wait(watch.recv()).unwrap();
            seen.extend(event.changes.into_iter().map(|(key, _)| key));
            if place == count {
                watch = map.watch("", event.revision);
            } else if keys.iter().all(|key| seen.contains(key.as_bytes())) {
                break;
            }
        }
    }
}

#[test]
fn a_large_map_splits_by_itself_near_its_middle_and_only_after_the_call() {
    let settings = |node: Builder| {
        node.shards(2).balance().options(|options| {
            (options.balance_after, options.group_mib) =
                (Duration::from_millis(100), ringraft::Mib::from_bytes(2 << 20));
        })
    };
    let cluster = LocalCluster::new(1, settings, Map::machine).unwrap();
    let (engine, map) = (ready(cluster.node(1)), cluster.node(1).map().unwrap());
    let value = |seed| {
        Vec::from_iter(
            std::iter::repeat_with({
                let mut random = fastrand::Rng::with_seed(seed);
                move || random.u8(..)
            })
            .take(1000),
        )
    };
    wait(map.load((0..3000_u16).map(|key| (format!("{key:04}"), value(key.into()))))).unwrap();
    assert_eq!(
        (wait(engine.split_map(b"a")), engine.map_ranges()),
        (Err(RegroupError::OtherMachine), vec![])
    );
    wait(engine.grow_map()).unwrap();
    for bytes in [0, 1025] {
        assert_eq!(wait(engine.split_map(&vec![b'a'; bytes])), Err(RegroupError::KeyLength(bytes)));
    }
    until(|| engine.map_ranges().len() > 1);
    let boundary: u16 = String::from_utf8(first_keys(engine).remove(1)).unwrap().parse().unwrap();
    assert!((1000..2000).contains(&boundary), "{boundary}");
    assert_eq!(map.snapshot().wait().unwrap().range(..).into_iter().map(Result::unwrap).count(), 3000);
}

#[test]
fn small_neighbours_merge_by_themselves() {
    let cluster =
        growing(1, |node| node.options(|options| options.balance_after = Duration::from_millis(50)));
    let (engine, map) = (cluster.node(1), cluster.node(1).map().unwrap());
    map.commit(Batch::new().put("a", "").put("z", "")).wait().unwrap();
    split(engine, b"m");
    until(|| first_keys(engine) == [b""]);
    assert_eq!(map.page(.., 9).wait().unwrap().len(), 2);
}

/// Small segments make small rounds.
#[test]
fn a_split_and_a_merge_end_beside_writers_that_outrun_their_rounds() {
    const KEYS: u32 = 100;
    let cluster = growing(1, |node| node.segment_bytes(64 << 10));
    let (engine, map) = (cluster.node(1), cluster.node(1).map().unwrap());
    let write_all = |round: u8| {
        let answers = Vec::from_iter((0..KEYS).map(|key| map.put(format!("z{key}"), [round; 1000])));
        answers.into_iter().for_each(|answer| answer.wait().unwrap());
    };
    map.set_history(256 << 10).wait().unwrap();
    write_all(0);
    let last = scope(|scope| {
        let moves = scope.spawn(|| {
            split(engine, b"m");
            merge(engine, 1);
        });
        (1..=u8::MAX).cycle().take_while(|_| !moves.is_finished()).inspect(|round| write_all(*round)).last()
    });
    let values = map.snapshot().wait().unwrap().range(..).into_iter().map(|item| item.unwrap().1);
    assert_eq!(values.filter(|value| *value == [last.unwrap(); 1000]).count(), KEYS as usize);
}

#[test]
fn a_transaction_within_a_range_is_one_entry_of_that_range() {
    let cluster = growing(1, |node| node);
    let (engine, map) = (cluster.node(1), cluster.node(1).map().unwrap());
    split(engine, &ACCOUNTS.encode_key(&10));
    let entries = || [1, 2].map(|place| engine.status().groups[place].last.0);
    let before = entries();
    (0..200).for_each(|_| wait(transfer(&map, 11, 12)).map(drop).unwrap());
    until(|| entries()[1] >= before[1] + 200);
    // The last entries of the split may be among them.
    let [other, own] = [0, 1].map(|place| entries()[place] - before[place]);
    assert!(other < 20 && own < 220, "{other} {own}");
}

#[test]
fn a_large_range_travels_as_files_with_its_ids_leases_and_history() {
    let by_files = |options: &mut ringraft::Options| {
        options.snapshot_after_mib = Some(ringraft::Mib::from_bytes(1 << 20))
    };
    let cluster = growing(3, |node| node.options(by_files));
    let (engine, map) = (cluster.node(1), cluster.node(1).map().unwrap());
    let pair = |key: u16| {
        let mut value = vec![0; 1000];
        fastrand::Rng::with_seed(key.into()).fill(&mut value);
        (format!("{key:04}").into_bytes(), value)
    };
    wait(map.load((0..3000).map(pair))).unwrap();
    let delete = async |tx: &ringraft::Transaction| {
        tx.delete_range("2000".."2900");
        Ok::<_, ringraft::MapError>(())
    };
    wait(map.transact(delete)).unwrap();
    let (cursor, lease) = (map.snapshot().wait().unwrap().cursor(), map.lease(PATIENCE).wait().unwrap());
    map.put_leased("leased", "", &lease).wait().unwrap();
    map.commit(Batch::new().put("once", "first").once("id")).wait().unwrap();
    let extracted = || cluster.nodes().iter().map(|node| metric(node, "extracted_bytes_total")).sum::<u64>();

    // The size of the range is measured from time to time.
    until(|| {
        split(engine, b"1000");
        (extracted() == 0).then(|| merge(engine, 1)).is_none()
    });
    assert!((1_100_000..1_400_000).contains(&extracted()), "{}", extracted());
    assert_eq!(wait(map.watch_from("", &cursor).recv()).unwrap().changes[0].0, b"leased");
    map.commit(Batch::new().put("once", "again").once("id")).wait().unwrap();
    lease.revoke().wait().unwrap();
    let kept = (0..2000).chain(2900..3000).map(pair).chain([("once".into(), "first".into())]);
    assert!(map.snapshot().wait().unwrap().range(..).into_iter().map(Result::unwrap).eq(kept));
}

#[test]
fn commands_over_the_same_ranges_share_their_entries_and_keep_their_own_results() {
    let cluster = growing(1, |node| node);
    let (engine, map) = (cluster.node(1), cluster.node(1).map().unwrap());
    split(engine, b"m");
    let (entries, keys) =
        (|| engine.status().groups[1].last.0, |number| ["a", "z"].map(|side| format!("{side}{number}")));
    let before = entries();
    let commit = |number: u16| {
        let [low, high] = keys(number);
        let batch = Batch::new().put(low, "").put(&*high, "");
        map.commit(if number.is_multiple_of(3) { batch.require(high, "other") } else { batch })
    };
    for (answer, number) in Vec::from_iter((0..900).map(commit)).into_iter().zip(0_u16..) {
        let holds = !number.is_multiple_of(3);
        assert_eq!(answer.wait(), Ok(holds));
        assert_eq!(keys(number).map(|key| map.get(key).wait().unwrap().is_some()), [holds; 2]);
    }
    // Alone each of the 600 would take a Prepare and a Commit.
    until(|| entries() > before);
    assert!(entries() - before < 600, "{}", entries() - before);
}

#[test]
fn a_cluster_of_several_groups_or_of_another_machine_does_not_grow() {
    let spread = LocalCluster::new(1, |node| node.groups(2), Map::machine).unwrap();
    let other = LocalCluster::new(1, |node| node, account::<1>).unwrap();
    for (cluster, refusal) in [(spread, RegroupError::SeveralGroups), (other, RegroupError::OtherMachine)] {
        assert_eq!(wait(ready(cluster.node(1)).grow_map()), Err(refusal));
    }
}

#[cfg(feature = "cli")]
#[test]
fn the_tools_split_at_keys_show_them_as_text_and_back_them_up() {
    let (cluster, dir) = (growing(3, |node| node.password("a password")), tempfile::tempdir().unwrap());
    let (target, map) = (cluster.node(2).client_address().unwrap(), cluster.node(1).map().unwrap());
    let run = |line: &str| tool(dir.path(), &format!("{line} --target {target}"));
    [&b"a"[..], b"m\x1b[0", b"z"].iter().for_each(|key| map.put(*key, "kept").wait().unwrap());
    until(|| !cluster.node(2).map_ranges().is_empty());
    let listed = run(r"group split --at m\x1b[ --wait 1m").unwrap();
    assert!(listed.contains(r#""m\x1b[""#) && listed.contains("first key"), "{listed}");
    assert!(run("status").unwrap().contains(r#""m\x1b[""#));
    assert_says(run("group split 1 --at x"), "lies in the range of group 2");
    assert_says(run(r"group split --at x\y"), "backslash");
    run("group split 2 --wait 1m").unwrap();
    assert_eq!(first_keys(cluster.node(2)), [&b""[..], b"m\x1b[", b"z"]);
    assert_says(run("group split 1 --wait 1m"), "too few keys");
    run("balance off").unwrap();
    run("backup --out saved").unwrap();
    assert!(!run("group merge 1 2 --wait 1m").unwrap().contains(r"\x1b"));

    let said = tool(dir.path(), "restore --from saved --data node-1 --node 1 --shards 1").unwrap();
    assert!(said.contains("3 groups") && !said.contains("INFO"), "{said}");
    let restored = node(1, dir.path(), &addresses::<1>()).start(Map::machine).unwrap();
    assert_eq!(ready(&restored).map().unwrap().page(.., 9).wait().unwrap().len(), 3);
    assert_eq!(restored.map_ranges().len(), 3);
    drop(restored);
    assert!(tool(dir.path(), "restore --from node-1 --data other --node 1").unwrap().contains("restored"));
}

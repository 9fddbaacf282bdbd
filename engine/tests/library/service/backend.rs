//! The map as a storage backend, on real nodes and threads.

use std::sync::Arc;
use std::thread::scope;

use ringraft::map::Expiry;
use ringraft::{Database, Engine, LocalCluster, Map, MapError, MetricValue, Reader, Table, wait};

use super::versions::{released, upgrade};
use super::{PATIENCE, addresses, assert_says, checkpoint, make_leader, node, ready, until};

pub(super) const ACCOUNTS: Table<u16, i64> = Table::new("accounts");

pub(super) fn metric(engine: &Engine, name: &str) -> u64 {
    match engine
        .metrics()
        .into_iter()
        .find(|metric| metric.name.strip_prefix("ringraft_") == Some(name))
        .unwrap()
        .value
    {
        MetricValue::Counter(value) | MetricValue::Gauge(value) => value,
        other => panic!("{other:?}"),
    }
}

fn flush(engine: &Engine) {
    checkpoint(engine, engine.map().unwrap().revision().wait().unwrap());
}

fn noise(keys: u64) -> impl Iterator<Item = (Vec<u8>, [u8; 8])> {
    (0..keys).map(|seed| {
        let mut key = vec![b'n'; 200];
        fastrand::Rng::with_seed(seed).fill(&mut key[1..]);
        (key, seed.to_le_bytes())
    })
}

pub(super) async fn transfer(map: &Map, from: u16, to: u16) -> Result<(), MapError> {
    map.transact(async |tx| {
        let accounts = tx.table(ACCOUNTS);
        accounts.put(&from, &(accounts.get(&from).await?.unwrap_or(0) - 1));
        accounts.add(&to, 1);
        Ok(())
    })
    .await
}

pub(super) fn balances(reader: &Reader) -> Result<Vec<i64>, MapError> {
    reader.table(ACCOUNTS).range(..).into_iter().map(|row| Ok(row?.1)).collect()
}

fn three() -> LocalCluster {
    LocalCluster::new(3, |node| node.deadline(PATIENCE), Map::machine).unwrap()
}

#[test]
fn a_command_may_exceed_the_segments_of_some_nodes() {
    let sizes = std::cell::RefCell::new([1 << 20, 8 << 20, 1 << 20].into_iter());
    let settings =
        |node: ringraft::Builder| node.deadline(PATIENCE).segment_bytes(sizes.borrow_mut().next().unwrap());
    let (mut cluster, value) = (LocalCluster::new(3, settings, Map::machine).unwrap(), vec![7; 3 << 20]);
    for leader in [1, 2] {
        let map = make_leader(cluster.node(leader)).map().unwrap();
        map.put(leader.to_string(), &*value).wait().unwrap();
    }
    (1..=3).for_each(|node| cluster.stop(node).unwrap());
    [1, 3].into_iter().for_each(|node| _ = cluster.restart(node, Map::machine).unwrap());
    for key in ["1", "2"] {
        assert!(cluster.node(3).map().unwrap().get(key).wait().unwrap().as_ref() == Some(&value));
    }
}

#[test]
fn a_database_becomes_the_first_node_of_a_cluster() {
    let (dir, [one, two]) = (tempfile::tempdir().unwrap(), addresses());
    let open = || Database::open(dir.path().join("node-1"));
    let database = open().unwrap();
    wait(transfer(&database, 1, 2)).unwrap();
    assert!(open().is_err(), "it is open already");
    assert_says(database.engine().add_member_blocking(2, two), "Engine::embedded");
    let snapshot = database.snapshot().wait().unwrap();
    drop(database);
    assert_eq!(balances(&snapshot), Err(MapError::Expired(Expiry::Stopped)));
    wait(transfer(&open().unwrap(), 1, 2)).unwrap();

    let first = node(1, dir.path(), &[one]).start(Map::machine).unwrap();
    let second = node(2, dir.path(), &[]).peer(2, two).join(&one.to_string()).start(Map::machine).unwrap();
    wait(second.caught_up(PATIENCE)).unwrap();
    assert_eq!(balances(&make_leader(&second).map().unwrap().snapshot().wait().unwrap()), Ok(vec![-2, 2]));
    // The directory knows of its peer once that has become active, which follows its catching up.
    until(|| dir.path().join("node-1/peers").exists());
    drop((first, second));
    assert_says(open(), "cluster of several");
}

#[test]
fn a_hot_key_starves_no_caller_and_costs_few_entries() {
    let cluster = three();
    let remote = wait(cluster.client().connect()).unwrap().map().unwrap();
    let maps = [cluster.node(1).map().unwrap(), cluster.node(2).map().unwrap(), remote];
    tokio::runtime::Builder::new_multi_thread().build().unwrap().block_on(async {
        let tasks = Vec::from_iter(maps.iter().cycle().take(30).cloned().map(|map| {
            tokio::spawn(async move {
                for _ in 0..5 {
                    transfer(&map, 1, 2).await.unwrap();
                }
            })
        }));
        futures_util::future::try_join_all(tasks).await.unwrap();
    });
    assert_eq!(balances(&maps[2].snapshot().wait().unwrap()), Ok(vec![-150, 150]));
    let entries = maps[0].revision().wait().unwrap();
    assert!(entries < 150 * 10, "{entries}");
}

#[test]
fn plain_puts_starve_no_transaction_of_their_program() {
    let dir = tempfile::tempdir().unwrap();
    let map: &Map = &Database::open(dir.path()).unwrap();
    transact_beside_puts(map, &|_| map.clone(), 100);
}

#[test]
fn plain_puts_starve_no_transaction_of_another_program() {
    let cluster = three();
    let (client, engine) = (wait(cluster.client().connect()).unwrap(), cluster.node(2));
    let map_of = |writer: u8| if writer < 2 { engine.map() } else { client.map() }.unwrap();
    transact_beside_puts(&cluster.node(1).map().unwrap(), &map_of, u32::MAX);
}

/// Commits five slow transactions that read a key, which four writers keep putting. They take a new handle for each put.
fn transact_beside_puts(map: &Map, map_of: &(dyn Fn(u8) -> Map + Sync), runs_max: u32) {
    scope(|threads| {
        let running = Arc::new(());
        for writer in 0..4 {
            let running = Arc::downgrade(&running);
            threads.spawn(move || {
                while running.strong_count() > 0 {
                    map_of(writer).put("hot", "plain").wait().unwrap();
                }
            });
        }
        for _ in 0..5 {
            let runs = std::cell::Cell::new(0);
            let slow = async |tx: &ringraft::Transaction| {
                assert!(runs.replace(runs.get() + 1) < runs_max, "it starves");
                tx.put("copy", tx.get("hot").await?.unwrap_or_default());
                tx.add("commits", 1);
                // Each of these waits for the puts that are under way.
                (0..20).try_for_each(|_| map.revision().wait().map(drop))
            };
            wait(map.transact(slow)).unwrap();
        }
    });
    assert_eq!(map.get("commits").wait(), Ok(Some(5_i64.to_le_bytes().into())));
}

#[test]
fn threads_see_a_constant_sum_beside_flushes_compactions_and_changes_of_leader() {
    let cluster = three();
    let mut maps = Vec::from_iter(cluster.nodes().iter().map(|node| node.map().unwrap()));
    wait(maps[0].table(ACCOUNTS).load((0..300).map(|account| (account, 0)))).unwrap();
    let first = maps[1].snapshot().wait().unwrap();
    maps.push(wait(cluster.client().connect()).unwrap().map().unwrap());
    scope(|threads| {
        // The threads end when this is dropped, also by a panic.
        let running = Arc::new(());
        for (seed, map) in (0..).zip(&maps) {
            let (running, mut random) = (Arc::downgrade(&running), fastrand::Rng::with_seed(seed));
            threads.spawn(move || {
                while running.strong_count() > 0 {
                    let snapshot = map.snapshot().wait().unwrap();
                    wait(transfer(map, random.u16(..300), random.u16(..300))).unwrap();
                    match balances(&snapshot) {
                        Ok(all) => assert_eq!((all.len(), all.iter().sum()), (300, 0)),
                        Err(error) => assert_eq!(
                            (seed, error),
                            (3, MapError::Expired(Expiry::NotHeld)),
                            "only a client's ends with its leader"
                        ),
                    }
                }
            });
        }
        for node in cluster.nodes() {
            wait(make_leader(node).map().unwrap().load(noise(1000))).unwrap();
            cluster.nodes().iter().for_each(flush);
        }
    });
    assert_eq!(balances(&first), Ok(vec![0; 300]));
}

#[test]
fn a_stale_snapshot_needs_no_quorum_and_a_clients_snapshot_is_let_go() {
    let mut cluster = three();
    let (local, remote) = (
        make_leader(cluster.node(1)).map().unwrap(),
        wait(cluster.client().connect()).unwrap().map().unwrap(),
    );
    wait(transfer(&remote, 1, 2)).unwrap();
    let snapshot = remote.snapshot().wait().unwrap();
    wait(transfer(&local, 1, 2)).unwrap();
    until(|| metric(cluster.node(1), "read_snapshot_oldest_seconds") > 0);
    assert_eq!(balances(&snapshot), Ok(vec![-1, 1]));
    drop(snapshot);
    until(|| metric(cluster.node(1), "read_snapshots") == 0);
    [2, 3].into_iter().for_each(|node| cluster.stop(node).unwrap());
    assert_eq!(balances(&local.stale_snapshot().wait().unwrap()), Ok(vec![-2, 2]));
}

#[test]
fn a_key_is_stored_once_is_read_cold_by_tasks_and_gives_its_room_back() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Database::open_with(&dir, |node| node.checked_at_start_bytes(0)).unwrap();
    open().set_history(0).wait().unwrap();
    let database = open();
    wait(database.load(noise(10_000))).unwrap();
    flush(database.engine());
    until(|| metric(database.engine(), "files_bytes") > 2_000_000);
    assert!(metric(database.engine(), "files_bytes") < 2_500_000);
    drop(database);
    let database = open();
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        let tx = database.begin().await.unwrap();
        for (key, value) in noise(100) {
            assert_eq!(tx.get(key).await, Ok(Some(value.into())));
        }
        assert_eq!(tx.range(..).rev().count().await, Ok(10_000));
        tx.delete_range(..);
        tx.commit().await.unwrap();
    });
    flush(database.engine());
    until(|| metric(database.engine(), "files_bytes") < 100_000);
}

#[test]
fn a_cursor_ends_with_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let (database, backup) = (Database::open(dir.path().join("old")).unwrap(), dir.path().join("backup"));
    wait(transfer(&database, 1, 2)).unwrap();
    wait(database.engine().backup(&backup)).unwrap();
    let restored = Database::open_with(dir.path().join("new"), |node| node.restore_from(backup)).unwrap();
    let [old, new] = [&database, &restored].map(|map| map.snapshot().wait().unwrap().cursor());
    wait(transfer(&restored, 1, 2)).unwrap();
    assert_eq!(wait(restored.watch_from("", &old).recv()), Err(MapError::OtherCluster));
    assert_eq!(
        wait(restored.watch_from("", &new).recv()).unwrap().rows(ACCOUNTS),
        Ok(vec![(1, Some(-2)), (2, Some(2))])
    );
}

#[test]
fn a_released_map_gets_transactions_with_its_upgrade_and_keeps_its_revisions() {
    let (dir, peers) = (released("0.3.0"), addresses::<3>());
    let nodes = [1, 2, 3].map(|id| node(id, &dir.path().join("map"), &peers).start(Map::machine).unwrap());
    let map = ready(&nodes[0]).map().unwrap();
    let refused =
        [wait(transfer(&map, 1, 2)), map.set_history(0).wait(), map.stale_snapshot().wait().map(drop)];
    assert_eq!(refused, [const { Err(MapError::Level) }; 3]);
    let lease = map.lease(PATIENCE).wait().unwrap();
    ["kept", "leased"].into_iter().for_each(|key| _ = map.put_leased(key, "", &lease).wait().unwrap());
    upgrade(&nodes);
    let [one, other] = [(); 2].map(|()| map.begin().wait().unwrap());
    assert_eq!(one.get_with_revision("token").wait(), map.get_with_revision("token").wait());
    assert_eq!(other.prefix("long/").count().wait(), Ok(2));
    [&one, &other].into_iter().for_each(|tx| tx.put("kept", "new"));
    map.delete("long/1").wait().unwrap();
    assert_eq!([one, other].map(|tx| tx.commit().wait()), [Ok(()), Err(MapError::Conflict)]);
    lease.revoke().wait().unwrap();
    assert_eq!(["kept", "leased"].map(|key| map.get(key).wait().unwrap()), [Some("new".into()), None]);
    wait(map.load(noise(2000))).unwrap();
    let tx = map.begin().wait().unwrap();
    tx.delete_range("n".."o");
    tx.commit().wait().unwrap();
    assert!(matches!(map.watch("n", 0).changes().wait(), Err(MapError::TooOld { .. })));
    assert_eq!(map.watch("kept", 0).changes().wait(), Ok(vec![("kept".into(), Some("new".into()))]));
}

#[test]
fn writes_that_wait_for_a_transaction_outlast_a_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let db = Database::open(dir.path()).unwrap();
    let mut tx = db.begin().wait().unwrap();
    // Four losses set the brake, and show that nobody awaits the answers.
    for run in ["1", "2", "3", "4"] {
        tx.put("copy", tx.get("hot").wait().unwrap().unwrap_or_default());
        drop(db.put("hot", run));
        tx = tx.commit_or_restart().wait().unwrap().unwrap();
    }
    drop(db.put("hot", "held"));
    drop(db);
    assert_eq!(Database::open(dir.path()).unwrap().get("hot").wait().unwrap().unwrap(), b"held");
}

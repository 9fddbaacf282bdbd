//! A spread map that begins to grow.

use ringraft::{Batch, Group, Map, MapError, RegroupError, wait};

use super::growing::{first_keys, merge, split};
use super::*;

const LEASE: Duration = Duration::from_secs(600);

/// The keys of locks sort into group 3, and the highest into group 2.
fn spread(group: impl Fn(u32) -> Option<Group>, last: &str) -> Map {
    Map::spread([("", 1), ("\0a", 3), (last, 2)].map(|(first, id)| (first.into(), group(id).unwrap())))
}

fn keys(map: &Map) -> String {
    let (up, mut down) = (map.page("a".., 99).wait().unwrap(), map.page_back("a".., 99).wait().unwrap());
    down.reverse();
    assert_eq!(up, down);
    String::from_utf8(up.into_iter().flat_map(|(key, _)| key).collect()).unwrap()
}

#[test]
fn a_spread_map_grows_once_its_boundaries_are_stated_and_its_handles_go_on() {
    let settings = |node: Builder| node.shards(2).groups(3).deadline(PATIENCE);
    let cluster = LocalCluster::new(3, settings, Map::machine).unwrap();
    let engine = ready(cluster.node(1));
    let remote = || {
        let client = wait(cluster.client().timeout(PATIENCE).connect()).unwrap();
        spread(|id| client.group(id), "m")
    };
    let (map, idle, observer) = (spread(|id| engine.group(id), "m"), [(); 7].map(|()| remote()), remote());
    let once = |map: &Map, value: &str| map.commit(Batch::new().put("z", value).once("an id")).wait();
    wait(map.load(["a", "l", "m", "s"].map(|key| (key, "old")))).unwrap();
    assert_eq!(once(&map, "first"), Ok(true));
    let (revision, lease) = (map.get_with_revision("s").wait().unwrap().1, map.lease(LEASE).wait().unwrap());
    let mut watches = [&map, &observer].map(|map| map.watch("s", revision));
    let (lock, elected) = (map.lock("name", LEASE).wait().unwrap(), observer.next_holder("other", 0));
    let token = lock.token();
    let refusal = |map: &Map| wait(engine.grow_spread_map(map)).unwrap_err().to_string();
    assert!(refusal(&map).contains("group 3 has a lease or a lock"));
    lock.unlock().wait().unwrap();
    assert!(refusal(&spread(|id| engine.group(id), "n")).contains("group 2 has the key \"m\" outside"));
    assert!(refusal(&engine.map().unwrap()).contains("each of the 3 groups once"));
    assert_eq!(wait(engine.grow_map()), Err(RegroupError::SeveralGroups));
    assert_eq!(map.commit(Batch::new().put("a", "").put("z", "")).wait(), Err(MapError::SeveralRanges));

    assert_eq!(wait(observer.watch("", 0).recv()), Err(MapError::SeveralRanges));
    assert_eq!(observer.snapshot().wait().err(), Some(MapError::SeveralRanges));

    std::thread::scope(|scope| {
        let elected = scope.spawn(|| elected.wait().unwrap().token);
        assert_eq!([(); 2].map(|()| wait(engine.grow_spread_map(&map))), [Ok(()), Ok(())]);
        let won = map.lock("other", LEASE).wait().unwrap();
        assert_eq!(elected.join().unwrap(), won.token());
    });
    assert_eq!(
        (first_keys(engine), keys(&idle[0])),
        (["", "\0a", "m"].map(Vec::from).into(), "almsz".into())
    );
    assert_eq!(map.commit(Batch::new().put("a", "new").put("s", "new")).wait(), Ok(true));
    let cursor = map.snapshot().wait().unwrap().cursor();
    let (mut all, mut updates) =
        (idle[3].watch("", map.revision().wait().unwrap()), idle[4].watch_from("", &cursor));
    assert_eq!(wait(idle[5].transact(async |tx| tx.get("a").await)), Ok(Some("new".into())));
    let across = || idle[6].commit(Batch::new().require("a", "new").put("m", "old")).wait();
    assert_eq!([across(), across()], [Err(MapError::SeveralRanges), Ok(true)]);
    let changed = vec![("m".into(), Some("old".into()))];
    assert_eq!(
        [wait(all.recv()).unwrap().changes, wait(updates.recv()).unwrap().changes],
        [changed.clone(), changed]
    );
    map.put_leased("t", "", &lease).wait().unwrap();
    split(engine, b"p");
    merge(engine, 2);
    merge(engine, 1);
    assert!(map.get_with_revision("s").wait().unwrap().1 > revision);
    assert!(idle[1].lock("name", LEASE).wait().unwrap().token() > token);
    assert_eq!((once(&idle[2], "again"), map.get("z").wait()), (Ok(true), Ok(Some("first".into()))));
    lease.revoke().wait().unwrap();
    // The groups 2 and 3 have gone.
    for map in [spread(|id| cluster.node(2).group(id), "m"), remote(), cluster.node(3).map().unwrap()] {
        assert_eq!((map.get("m").wait(), keys(&map)), (Ok(Some("old".into())), "almsz".into()));
        assert_eq!(map.stale_snapshot().wait().unwrap().get("s").wait(), Ok(Some("new".into())));
    }
    map.delete("s").wait().unwrap();
    for watch in &mut watches {
        assert_eq!(
            [(); 2].map(|()| wait(watch.recv()).unwrap().changes.remove(0).1),
            [Some("new".into()), None]
        );
    }
}

#[test]
fn a_map_that_was_spread_outlives_a_restart_and_a_restore() {
    let (dir, peers) = (tempfile::tempdir().unwrap(), addresses::<1>());
    let builder = |name: &str| node(1, &dir.path().join(name), &peers);
    for name in ["a", "z"] {
        let engine = builder("old").groups(3).start(Map::machine).unwrap();
        let map = spread(|id| ready(&engine).group(id), "m");
        map.put(name, "").wait().unwrap();
        wait(engine.grow_spread_map(&map)).unwrap();
        merge(&engine, 1);
        wait(engine.backup(dir.path().join(name))).unwrap();
    }
    for (backup, all, ranges) in [("a", "a", 2), ("z", "az", 1), ("z", "az", 1)] {
        let restored = builder(&format!("from {backup}")).groups(3).restore_from(dir.path().join(backup));
        let engine = restored.start(Map::machine).unwrap();
        let map = spread(|id| ready(&engine).group(id), "m");
        assert_eq!((keys(&map), first_keys(&engine).len()), (all.into(), ranges));
    }
}

#[cfg(feature = "cli")]
#[test]
fn ranges_whose_table_is_damaged_are_not_salvaged_as_a_spread_map() {
    let dir = tempfile::tempdir().unwrap();
    let engine = node(1, dir.path(), &addresses::<1>()).groups(3).start(Map::machine).unwrap();
    wait(engine.grow_spread_map(&spread(|id| ready(&engine).group(id), "m"))).unwrap();
    engine.shutdown().unwrap();
    std::fs::write(dir.path().join("node-1/groups"), "damaged").unwrap();
    assert_says(
        tool(dir.path(), "restore --from node-1 --salvage --data new --node 1"),
        "the table of its ranges",
    );
}

#[test]
fn a_spread_map_loads_keys_of_all_groups_together_and_grows_right_after_a_restore() {
    let (dir, peers) = (tempfile::tempdir().unwrap(), addresses::<1>());
    let builder = |name: &str| node(1, &dir.path().join(name), &peers).groups(3);
    let engine = builder("old").start(Map::machine).unwrap();
    let map = spread(|id| ready(&engine).group(id), "m");
    wait(map.load((0..2000).map(|number| (format!("{}{number}", ["a", "z"][number % 2]), "")))).unwrap();
    assert!(map.revision_beside("z").wait().unwrap() < 50);
    wait(engine.backup(dir.path().join("backup"))).unwrap();
    engine.shutdown().unwrap();
    let engine = builder("new").restore_from(dir.path().join("backup")).start(Map::machine).unwrap();
    let map = spread(|id| ready(&engine).group(id), "m");
    assert_eq!(wait(engine.grow_spread_map(&map)), Ok(()));
    assert_eq!(map.page("a".., 9999).wait().unwrap().len(), 2000);
}

#[test]
fn a_spread_map_that_cannot_begin_to_grow_is_backed_up_and_restored() {
    let (dir, [peer, client]) = (tempfile::tempdir().unwrap(), addresses());
    let builder = |name: &str| node(1, &dir.path().join(name), &[peer]).groups(3);
    // The call waits as long as the deadline for the map to grow.
    let settings = builder("old").client(client).password("a password").deadline(Duration::from_secs(10));
    let engine = settings.start(Map::machine).unwrap();
    until(|| engine.level() == ringraft::Level::NEWEST);
    let first = |engine: &Engine| Map::new(ready(engine).group(1).unwrap());
    let map = spread(|id| ready(&engine).group(id), "m");
    wait(map.load([("a", ""), ("z", "")])).unwrap();
    // The stray key comes behind the call's question to group 1.
    let mut growing = Box::pin(engine.grow_spread_map(&map));
    assert!(futures_util::FutureExt::now_or_never(&mut growing).is_none());
    Map::new(engine.group(1).unwrap()).put("stray", "").wait().unwrap();
    assert_says(wait(growing), "came during the call");

    wait(engine.backup(dir.path().join("backup"))).unwrap();
    #[cfg(feature = "cli")]
    tool(dir.path(), &format!("backup --out of-the-tool --target {client}")).unwrap();
    engine.shutdown().unwrap();
    let sources = ["backup", "old/node-1"].into_iter().chain(cfg!(feature = "cli").then_some("of-the-tool"));
    for (number, source) in sources.enumerate() {
        let engine = builder(&number.to_string()).restore_from(dir.path().join(source)).start(Map::machine);
        let engine = engine.unwrap();
        let map = spread(|id| ready(&engine).group(id), "m");
        assert_eq!((keys(&map), first(&engine).get("stray").wait()), ("az".into(), Ok(Some(vec![]))));
        first(&engine).delete("stray").wait().unwrap();
        assert_eq!(wait(engine.grow_spread_map(&map)), Ok(()));
        assert_eq!(map.commit(Batch::new().put("b", "").put("y", "")).wait(), Ok(true));
        assert_eq!(keys(&map), "abyz");
    }
}

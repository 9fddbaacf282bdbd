//! Revisions that a program remembers: across a restore, and those that are still to come.

use ringraft::map::LOCKS;
use ringraft::{Batch, Map, MapError, WatchError, wait};

use super::growing::split;
use super::*;

fn put(map: &Map, key: &str, value: &str) -> u64 {
    map.write(Batch::new().put(key, value)).wait().unwrap().unwrap()
}

/// The errors of both ways to read a watch.
fn errors_of(map: &Map, prefix: &str, after: u64) -> [MapError; 2] {
    [
        wait(map.watch(prefix, after).recv()).unwrap_err(),
        map.watch(prefix, after).changes().wait().unwrap_err(),
    ]
}

#[test]
fn a_restored_map_issues_no_revision_again_and_ends_the_watches_of_earlier_ones() {
    for has_split in [false, true] {
        let (dir, peers) = (tempfile::tempdir().unwrap(), addresses::<1>());
        let builder = |round: u8| node(1, &dir.path().join(round.to_string()), &peers);
        let mut engine = builder(0).start(Map::machine).unwrap();
        put(&ready(&engine).map().unwrap(), "z", "saved");
        if has_split {
            wait(engine.grow_map()).unwrap();
            split(&engine, b"m");
        }
        for round in 1..=2 {
            let (map, backup) = (engine.map().unwrap(), dir.path().join(format!("backup {round}")));
            let saved = put(&map, "z", "saved");
            wait(engine.backup(&backup)).unwrap();
            let lost = (0..20).map(|_| put(&map, "z", "lost")).max().unwrap();
            drop(engine);
            let start = || builder(round).restore_from(&backup).start(Map::machine).unwrap();
            engine = start();
            let map = ready(&engine).map().unwrap();
            assert_eq!(map.get_with_revision("z").wait(), Ok((Some("saved".into()), saved)));
            for error in errors_of(&map, "z", lost) {
                assert!(matches!(error, MapError::TooOld { from } if from > lost), "{error}");
            }
            let (mut watch, first) = (map.watch("z", map.revision().wait().unwrap()), put(&map, "z", "new"));
            assert!(first > lost);
            assert_eq!(wait(watch.recv()).unwrap().changes, [("z".into(), Some("new".into()))]);
            assert_eq!(map.commit(Batch::new().require_revision("z", lost)).wait(), Ok(false));

            checkpoint(&engine, engine.applied(GroupId(1)).unwrap().0);
            drop(engine);
            engine = start();
            assert!(put(&ready(&engine).map().unwrap(), "z", "after a restart") > first);
        }
    }
}

#[test]
fn a_restored_machine_issues_no_revision_again() {
    let (dir, peers) = (tempfile::tempdir().unwrap(), addresses::<1>());
    let builder = |name: &str| node(1, &dir.path().join(name), &peers);
    let engine = builder("old").start(account::<1>).unwrap();
    wait(ready(&engine).backup(dir.path().join("backup"))).unwrap();
    let lost = (0..20).map(|_| send(&engine, &Command::Charge).1).max().unwrap();
    drop(engine);

    let engine = builder("new").restore_from(dir.path().join("backup")).start(account::<1>).unwrap();
    let handle = ready(&engine).handle::<Account<1>>().unwrap();
    let Err(WatchError::TooOld { from }) = wait(handle.watch("", lost).recv()) else { panic!("it goes on") };
    let (balance, revision) = send(&engine, &Command::Charge);
    assert!(balance == -1 && revision > lost);
    assert_eq!(wait(handle.watch("", from).recv()).unwrap().revision, revision);
    let error = wait(handle.watch("", revision + 1000).recv()).unwrap_err();
    assert!(matches!(error, WatchError::StillToCome { present } if present >= revision), "{error}");
}

#[test]
fn a_revision_is_refused_only_if_no_range_has_reached_it() {
    let cluster = LocalCluster::new(3, |node| node.deadline(PATIENCE), Map::machine).unwrap();
    let client = wait(cluster.client().timeout(PATIENCE).connect()).unwrap();
    let maps = [cluster.node(2).map().unwrap(), cluster.node(3).map().unwrap(), client.map().unwrap()];
    let writer = make_leader(cluster.node(1)).map().unwrap();
    for has_split in [false, true] {
        if has_split {
            wait(cluster.node(1).grow_map()).unwrap();
            split(cluster.node(1), b"m");
        }
        for map in &maps {
            // The followers may not have applied this write, and after the split it is of another range.
            let seen = put(&writer, "z", "");
            let mut watches = [&b"a"[..], LOCKS].map(|prefix| map.watch(prefix, seen));
            for error in [seen + (1 << 40), u64::MAX].into_iter().flat_map(|after| errors_of(map, "a", after))
            {
                assert!(matches!(error, MapError::StillToCome { present } if present >= seen), "{error}");
            }
            put(&writer, "a", "next");
            writer.lock("name", PATIENCE).wait().unwrap().unlock().wait().unwrap();
            let [key, lock] = watches.each_mut().map(|watch| wait(watch.recv()).unwrap().changes.remove(0).0);
            assert!(key == b"a" && lock.starts_with(LOCKS));
        }
    }
}

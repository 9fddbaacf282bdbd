//! Transactions, snapshots and loads of the map over a `Test`.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::RangeBounds;
use std::time::Duration;

use fastrand::Rng;
use futures_util::{FutureExt, StreamExt, stream};
use ringraft_client::map::{Item, LOCKS, MapMachine};
use ringraft_client::*;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn map() -> (Test<MapMachine>, Map) {
    let test = Test::new(MapMachine);
    let map = Map::new(test.group());
    (test, map)
}

fn write(map: &Map, change: impl Fn(&Transaction)) -> Result<(), MapError> {
    let tx = map.begin().wait()?;
    change(&tx);
    tx.commit().wait()
}

fn numbered(count: u32) -> impl Iterator<Item = (Vec<u8>, &'static str)> {
    (0..count).map(|number| ((b'n', number).to_key(), "value"))
}

fn draw_key(random: &mut Rng) -> Vec<u8> {
    (0..random.u8(..5)).map(|_| random.choice([0, 1, 2, 255]).unwrap()).collect()
}

fn draw_bound(random: &mut Rng) -> Bound<Vec<u8>> {
    let key = draw_key(random);
    match random.u8(..7) {
        0 => Unbounded,
        1..4 => Included(key),
        _ => Excluded(key),
    }
}

/// Runs the steps of a seed on a model, and on a transaction that must read the same. Returns what they have read.
fn run(seed: u64, model: &mut Model, tx: Option<&Transaction>) -> Vec<Vec<Item>> {
    let (random, mut read) = (&mut Rng::with_seed(seed), Vec::new());
    for step in 0..random.u8(1..12) {
        let (key, range) = (draw_key(random), (draw_bound(random), draw_bound(random)));
        match random.u8(..if step == 0 { 15 } else { 40 }) {
            0..15 => {
                let value = random.i64(0..1 << 40).to_le_bytes();
                tx.inspect(|tx| tx.put(key.clone(), value));
                model.insert(key, value.into());
            }
            15..20 => _ = (tx.inspect(|tx| tx.delete(key.clone())), model.remove(&key)),
            20..25 => {
                tx.inspect(|tx| tx.add(key.clone(), 3));
                let value = model.entry(key).or_insert(vec![0; 8]);
                *value = (i64::from_le_bytes(value[..].try_into().unwrap()) + 3).to_le_bytes().into();
            }
            25 => {
                tx.inspect(|tx| tx.delete_range(range.clone()));
                model.retain(|key, _| !range.contains(key));
            }
            26..33 => {
                let value = model.get(&key).cloned();
                tx.inspect(|tx| assert_eq!(tx.get(&key).wait().unwrap(), value));
                read.push(value.map(|value| (key, value)).into_iter().collect());
            }
            _ => {
                let (descending, limit) = (random.bool(), random.choice([1, 3, 1000]).unwrap());
                let mut items =
                    Vec::from_iter(model.clone().into_iter().filter(|(key, _)| range.contains(key)));
                if descending {
                    items.reverse();
                }
                items.truncate(limit);
                if let Some(scan) = tx.map(|tx| tx.range(range).limit(limit)) {
                    assert_eq!(
                        Result::from_iter(if descending { scan.rev() } else { scan }),
                        Ok(items.clone())
                    );
                }
                read.push(items);
            }
        }
    }
    read
}

#[test]
fn a_transaction_commits_only_if_it_would_read_the_same_at_its_commit() {
    let ((test, map), random) = (map(), &mut Rng::with_seed(1));
    let (mut model, mut open, mut ends) = (Model::new(), Vec::new(), [0, 0]);
    for seed in 0..4000 {
        let tx = map.begin().wait().unwrap();
        open.push((seed, run(seed, &mut model.clone(), Some(&tx)), tx));
        if open.len() > 2 {
            let (seed, read, tx) = open.swap_remove(random.usize(..3));
            let end = tx.commit().wait();
            ends[usize::from(end.is_ok())] += 1;
            match end {
                Ok(()) => assert_eq!(run(seed, &mut model, None), read, "seed {seed}"),
                Err(error) => assert!(error == MapError::Conflict && !read.is_empty()),
            }
            assert_eq!(Result::from_iter(map.snapshot().wait().unwrap().range(..)), Ok(model.clone()));
        }
    }
    assert!(ends[0] > 500 && ends[1] > 2000, "{ends:?}");
    Test::replay(MapMachine, &test.log()).unwrap();
}

#[test]
fn only_the_part_of_a_range_that_was_taken_conflicts_also_without_a_history() {
    for (key, is_put, conflicts) in
        [("a", true, true), ("b", false, true), ("c", true, false), ("d", false, false)]
    {
        let (_test, map) = map();
        map.set_history(0).wait().unwrap();
        wait(map.load([("b", ""), ("d", "")])).unwrap();
        let tx = map.begin().wait().unwrap();
        assert_eq!(tx.range(..).keys().into_iter().next(), Some(Ok("b".into())));
        tx.put("result", "");
        if is_put { map.put(key, "") } else { map.delete(key) }.wait().unwrap();
        assert_eq!(tx.commit().wait().err(), conflicts.then_some(MapError::Conflict), "{key}");
    }
}

#[test]
fn a_closure_runs_again_after_a_conflict_and_its_error_changes_nothing() {
    let ((_test, map), runs) = (map(), Cell::new(0));
    let seen = wait(map.transact(async |tx| {
        let seen = tx.get("key").await?;
        tx.add("commits", 1);
        if runs.replace(runs.get() + 1) < 4 {
            write(&map, |other| other.put("key", [runs.get()]))?;
        }
        Ok(seen)
    }));
    let failed: Result<(), Box<dyn std::error::Error>> = wait(map.try_transact(async |tx| {
        tx.add("commits", 1);
        Err("no".into())
    }));
    assert!(seen == Ok(Some(vec![4])) && failed.is_err());
    assert_eq!(map.get("commits").wait(), Ok(Some(1_i64.to_le_bytes().into())));
}

#[test]
fn a_mistake_fails_the_whole_transaction_with_its_cause() {
    let (_test, map) = map();
    map.put("text", "seven").wait().unwrap();
    write(&map, |tx| tx.add("most", i64::MAX)).unwrap();
    let fails = |mistake: fn(&Transaction)| {
        write(&map, |tx| {
            tx.put("other", "");
            mistake(tx);
        })
        .unwrap_err()
    };
    assert_eq!(fails(|tx| tx.add("text", 1)), MapError::NoCounter("text".into()));
    assert_eq!(fails(|tx| tx.add("most", 1)), MapError::Overflow("most".into()));
    assert_eq!(fails(|tx| tx.put(vec![1; 1 << 17], "")), MapError::KeyTooLong(1 << 17));
    assert_eq!(fails(|tx| tx.delete(LOCKS)), MapError::KeyOfLocks);
    assert_eq!(fails(|tx| (0..33).for_each(|key| tx.put([key], vec![0; 1 << 20]))), MapError::TooLarge);
    assert_eq!(map.get("other").wait(), Ok(None));
    write(&map, |tx| (0..64).for_each(|key| tx.put([key / 2], vec![key; 1 << 20]))).unwrap();
    let values = map.snapshot().wait().unwrap().get_many((0..33).map(|key| [key])).wait().unwrap();
    assert!(values.into_iter().eq((0..33).map(|key| (key < 32).then(|| vec![2 * key + 1; 1 << 20]))));
}

#[test]
fn a_deleted_range_spares_locks_and_escapes_no_watch() {
    let (_test, map) = map();
    let lock = map.lock("name", Duration::from_secs(9)).wait().unwrap();
    assert_eq!(wait(map.load(numbered(5000))), Ok(5000));
    let (before, revision) = (map.snapshot().wait().unwrap(), map.revision().wait().unwrap());
    let [mut stream, mut keys] = [(); 2].map(|()| map.watch("n", revision));
    write(&map, |tx| tx.delete_range(..(b'n', 3_u32).to_key())).unwrap();
    write(&map, |tx| tx.delete_range(..)).unwrap();
    let count = |snapshot: &Snapshot| snapshot.range(..).count().wait().unwrap();
    assert_eq!([&before, &map.snapshot().wait().unwrap()].map(count), [5000, 0]);
    assert!(map.commit(Batch::new().require_lock(&lock)).wait().unwrap());

    let few = wait(before.watch("n").recv()).unwrap();
    assert_eq!(few.changes, Vec::from_iter(numbered(3).map(|(key, _)| (key, None))));
    let cursor = serde_json::from_str(&serde_json::to_string(&few.cursor).unwrap()).unwrap();
    assert_eq!(wait(map.watch_from("n", &cursor).recv()).unwrap().cleared, [("\0locks0".into(), None)]);
    assert!(wait(stream.recv()).unwrap().changes == few.changes && keys.changes().wait() == Ok(few.changes));
    let too_old = MapError::TooOld { from: revision + 2 };
    assert!(wait(stream.recv()).unwrap_err() == too_old && keys.changes().wait() == Err(too_old));
}

#[test]
fn the_history_keeps_every_change_within_its_bound() {
    let (_test, map) = map();
    let put = |number: usize| {
        map.write(Batch::new().put("key", vec![7; number % 100 * 200])).wait().unwrap().unwrap()
    };
    let forgotten = || match wait(map.watch("", 0).recv()) {
        Err(MapError::TooOld { from }) => from,
        other => panic!("{other:?}"),
    };
    map.set_history(4_000_000).wait().unwrap();
    let mut revisions = Vec::from_iter((0..1000).map(put));
    let from = forgotten();
    revisions.retain(|revision| *revision > from);
    assert!((370..=410).contains(&revisions.len()), "{}", revisions.len());
    let mut watch = map.watch("", from);
    revisions.iter().for_each(|revision| assert_eq!(wait(watch.recv()).unwrap().revision, *revision));
    map.set_history(0).wait().unwrap();
    assert_eq!(put(1), forgotten());
}

#[test]
fn tables_have_sums_pages_and_revisions() {
    const USED: Table<(u8, u8), i64> = Table::new("used");
    let (_test, map) = map();
    wait(map.table(USED).load([((1, 1), 10), ((1, 2), 20), ((2, 1), 30)])).unwrap();
    let before = map.snapshot().wait().unwrap();
    write(&map, |tx| tx.table(USED).add(&(1, 2), -25)).unwrap();
    let (after, revision) = (map.snapshot().wait().unwrap(), map.revision().wait().unwrap());
    let later = after.table(USED).prefix_within(&(1,), (Excluded((1, 1)), Unbounded));
    assert_eq!(later.with_revisions().into_vec().wait(), Ok(vec![(((1, 2), -5), revision)]));
    assert_eq!(map.table(USED).prefix_after(&(1,), &(1, 1), 9).wait(), Ok(vec![((1, 2), -5)]));
    assert_eq!(before.table(USED).get_many(&[(1, 2), (9, 9)]).wait(), Ok(vec![Some(20), None]));
    assert_eq!(wait(before.watch("").recv()).unwrap().rows(USED), Ok(vec![((1, 2), Some(-5))]));
    wait(map.table(USED).load((0..2000_u16).map(|number| (number.to_le_bytes().into(), 0)))).unwrap();
    let mut updates = map.snapshot().wait().unwrap().watch("");
    write(&map, |tx| tx.table(USED).delete_range(..)).unwrap();
    assert_eq!(wait(updates.recv()).unwrap().rows(USED), Err(MapError::RangeDeleted));
}

#[test]
fn a_load_says_how_far_it_has_come() {
    let (_test, map) = map();
    let error =
        wait(map.load(numbered(3000).chain([(vec![1; 1 << 17], "")]).chain(numbered(4000)))).unwrap_err();
    assert_eq!((error.loaded, error.cause), (3000, MapError::KeyTooLong(1 << 17)));
    assert_eq!(map.snapshot().wait().unwrap().range(..).count().wait(), Ok(3000));
}

#[test]
fn an_id_can_wait_for_the_success_of_its_batch() {
    let (_test, map) = map();
    let take = || {
        map.commit(Batch::new().require("key", "there").delete("key").once_if_applied("id")).wait().unwrap()
    };
    assert!(!take());
    for left in [None, Some("there".into())] {
        map.put("key", "there").wait().unwrap();
        assert!(take() && map.get("key").wait() == Ok(left));
    }
}

#[test]
fn a_turn_ends_although_its_transaction_stands_still() {
    let (test, map) = map();
    let [one, other] = [(); 2].map(|()| map.begin().wait().unwrap());
    [&one, &other]
        .into_iter()
        .for_each(|tx| tx.put("copy", tx.get("key").wait().unwrap().unwrap_or_default()));
    map.put("key", "").wait().unwrap();
    let (_stands_still, mut next) =
        (one.commit_or_restart().wait().unwrap().unwrap(), other.commit_or_restart());
    assert!((&mut next).now_or_never().is_none());
    test.advance(Duration::from_secs(10));
    assert!(matches!(next.now_or_never(), Some(Ok(Some(_)))));
}

#[test]
fn a_load_stores_what_it_has_while_its_stream_waits() {
    let (_test, map) = map();
    assert_eq!(map.load_stream(stream::iter(numbered(3)).chain(stream::pending())).now_or_never(), None);
    assert_eq!(map.page(.., 9).wait().unwrap().len(), 3);
}

#[test]
fn a_closure_cannot_write_to_its_map_past_its_transaction() {
    let [(test, map), (_other_test, other)] = [map(), map()];
    let inside = wait(map.transact(async |tx| {
        tx.put("outer", "");
        other.put("key", "").await?;
        let answers = [
            Map::new(test.group()).put("key", "").await,
            map.load([("key", "")]).await.map(drop).map_err(MapError::from),
            map.transact(async |_| Ok(())).await,
            other.transact(async |_| map.delete("key").await).await,
        ];
        assert_eq!(answers, [const { Err(MapError::InTransaction) }; 4]);
        Ok(())
    }));
    assert_eq!((inside, map.page(.., 9).wait()), (Err(MapError::InTransaction), Ok(Vec::new())));
    assert_eq!(other.get("key").wait(), Ok(Some(Vec::new())));

    // Another task on the thread of a waiting closure may write.
    let mut waiting = Box::pin(map.transact(async |_| std::future::pending::<Result<(), _>>().await));
    assert_eq!((waiting.as_mut().now_or_never(), map.put("key", "").wait()), (None, Ok(())));
}

#[test]
fn a_running_scan_sees_changes_but_no_added_keys() {
    let (_test, map) = map();
    wait(map.load(["a", "b", "c", "d"].map(|key| (key, "old")))).unwrap();
    let (tx, mut seen) = (map.begin().wait().unwrap(), Vec::new());
    tx.put("e", "old");
    for (key, value) in tx.range(..).limit(99).into_iter().map(Result::unwrap) {
        tx.put([&key[..], b"/copy"].concat(), "");
        ["b", "d", "e"].into_iter().for_each(|key| tx.delete(key));
        ["c", "d", "e"].into_iter().for_each(|key| tx.put(key, "new"));
        seen.push([key, value].concat());
    }
    assert_eq!(seen, [b"aold", b"cnew", b"dnew", b"enew"]);
    assert_eq!((tx.range(..).count().wait(), tx.commit().wait()), (Ok(8), Ok(())));
}

#[test]
fn a_row_of_another_type_is_named() {
    const AGES: Table<String, u8> = Table::new("people");
    let ((_test, map), key) = (map(), "ada".to_owned());
    map.table(Table::new("people")).put(&key, &"text".to_owned()).wait().unwrap();
    let snapshot = map.snapshot().wait().unwrap();
    for error in [
        map.table(AGES).get(&key).wait().unwrap_err(),
        map.table(AGES).page(.., 1).wait().unwrap_err(),
        snapshot.table(AGES).get_many([&key]).wait().unwrap_err(),
        snapshot.table(AGES).range(..).first().wait().unwrap_err(),
    ] {
        assert!(["people", "ada"].iter().all(|name| error.to_string().contains(name)), "{error}");
    }
}

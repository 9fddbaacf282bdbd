//! A store is a sorted map, whatever is flushed, merged, evicted or restarted meanwhile.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::RangeBounds;

use fastrand::Rng;
use raft::Index;
use testkit::disk::SimDisk;

use super::group::{Group, cold, key};
use crate::Encoding;
use crate::{Changes, Ends, NotYet, Store};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;
type Range = (Bound<Vec<u8>>, Bound<Vec<u8>>);

const KEYS: u32 = 4000;

/// Mostly short, sometimes open or upside down.
fn range(rng: &mut Rng) -> Range {
    let from = rng.u32(5..KEYS);
    let len = [20, 200, 1500][rng.usize(..3)];
    let to = from + rng.u32(..len) - 5;
    let mut end = |number| match rng.u8(..30) {
        0 => Unbounded,
        1..15 => Included(key(number)),
        _ => Excluded(key(number)),
    };
    (end(from), end(to))
}

fn ends(range: &Range) -> Ends<'_> {
    (range.0.as_ref().map(Vec::as_slice), range.1.as_ref().map(Vec::as_slice))
}

fn compare(rng: &mut Rng, group: &Group, changes: &Changes, model: &Model) {
    for key in (0..10).map(|_| key(rng.u32(..KEYS))) {
        let (found, _) = group.serve(|store| Ok(changes.get(store, &key)?.map(<[u8]>::to_vec)));
        assert_eq!(found.as_ref(), model.get(&key), "{}", key.escape_ascii());
    }
    let (range, descending) = (range(rng), rng.bool());
    let mut expected: Vec<_> = model
        .iter()
        .filter(|(key, _)| range.contains(*key))
        .map(|(key, value)| (&key[..], &value[..]))
        .collect();
    if descending {
        expected.reverse();
    }
    let walk = |store: &Store| {
        Ok(changes.range(store, ends(&range), descending).collect::<Result<Vec<_>, NotYet>>()? == expected)
    };
    assert!(group.serve(walk).0, "{range:?}, descending: {descending}");
    let briefs = |store: &Store| {
        let all = store.range(ends(&range), false).collect::<Result<Vec<_>, _>>()?;
        let briefs = store.briefs(ends(&range)).collect::<Result<Vec<_>, _>>()?;
        Ok(all.len() == briefs.len()
            && all.iter().zip(briefs).all(|((key, value), (of, brief))| {
                (*key, value.len()) == (of, brief.bytes) && value.starts_with(brief.front)
            }))
    };
    assert!(rng.u8(..8) > 0 || group.serve(briefs).0, "{range:?}");
}

fn command(rng: &mut Rng, group: &mut Group, model: &mut Model) {
    let mut changes = Changes::default();
    group.index += 1;
    for _ in 0..rng.u8(1..4) {
        let (first, count) = (rng.u32(..KEYS), [3, 50, 600][rng.usize(..3)]);
        let keys = (first..KEYS).step_by(rng.usize(1..4)).take(count).map(key);
        match rng.u8(..8) {
            0 => {
                let range = range(rng);
                group.serve(|store| changes.delete_range(store, ends(&range)));
                model.retain(|key, _| !range.contains(key));
            }
            1 => keys.for_each(|key| {
                model.remove(&key);
                changes.delete(key);
            }),
            _ => keys.for_each(|key| {
                let value = format!("{}.", group.index)
                    .repeat(rng.usize(1..30) * if count == 50 { 10 } else { 1 })
                    .into_bytes();
                model.insert(key.clone(), value.clone());
                changes.put(key, value);
            }),
        }
    }
    compare(rng, group, &changes, model);
    changes.commit(&mut group.store, Index(group.index));
    let key = key(rng.u32(..KEYS));
    let changed = group.store.change(&key, |mut value| value.write_at(0, b"x"));
    assert_eq!(changed, Ok(model.get_mut(&key).map(|value| value[0] = b'x')));
}

/// Begins a compaction of any free runs, takes a step of each, or gives one up half way.
fn compact_some(rng: &mut Rng, group: &mut Group, compactions: &mut Vec<crate::Compaction<SimDisk>>) {
    let Some(manifest) = group.loader.folder.manifest(super::GROUP) else { return };
    compactions.retain(|compaction| {
        compaction.has_steps() && compaction.place_in(&manifest).is_some() && rng.u8(..12) > 0
    });
    let free = compactions
        .iter()
        .filter_map(|compaction| compaction.place_in(&manifest))
        .fold(manifest.runs.len(), |free, runs| free.min(runs.start));
    if free > 1 && rng.u8(..4) == 0 {
        let start = rng.usize(..free - 1);
        compactions.push(group.begin_compaction(
            start..rng.usize(start + 2..2 * free).min(free),
            [3000, 20_000][rng.usize(..2)],
        ));
    }
    compactions.iter_mut().for_each(|compaction| _ = group.step(compaction).unwrap());
}

#[test]
fn a_store_agrees_with_a_sorted_map() {
    for seed in 0..testkit::needs::size(4, 24) {
        println!("seed {seed}");
        let rng = &mut Rng::with_seed(seed);
        let mut group = Group::new(
            [0, 100_000, 400_000, u64::MAX][rng.usize(..4)],
            [0, 100_000, u64::MAX][rng.usize(..3)],
        );
        let (mut model, mut flush, mut compactions) = (Model::new(), None, Vec::new());
        for round in 0..300 {
            if round == 60 && seed % 4 > 0 {
                group.write_as([Encoding::Raw, Encoding::Lz4, Encoding::Zstd][rng.usize(..3)]);
            }
            if group.encoding != Encoding::Padded && flush.is_none() {
                compact_some(rng, &mut group, &mut compactions);
            }
            group.store.release_blocks();
            match rng.u8(..100) {
                0..30 => match flush.take() {
                    Some(flush) => group.end_flush(flush, rng.u8(..4) > 0),
                    None => flush = Some(group.begin_flush()),
                },
                30..55 => group.maintain(rng.usize(..12)),
                55..61 if flush.is_none() => {
                    group.flush();
                    group.restart(rng.bool()).unwrap();
                }
                61 if flush.is_none() => group.store.forget_checkpoint(),
                62 => {
                    group.store.clear();
                    model.clear();
                }
                _ => command(rng, &mut group, &mut model),
            }
            compare(rng, &group, &Changes::default(), &model);
        }
    }
}

#[test]
fn a_large_range_is_deleted_unread_and_its_room_comes_back() {
    let (mut group, _) = cold(&[20_000], u64::MAX);
    let (mut changes, before) = (Changes::default(), group.loader.folder.live_bytes());
    group.serve(|store| changes.delete_range(store, (Included(&key(1000)), Excluded(&key(199_000)))));
    group.index += 1;
    changes.commit(&mut group.store, Index(group.index));
    let count =
        |store: &Store| Ok(store.range((Unbounded, Unbounded), false).collect::<Result<Vec<_>, _>>()?.len());
    assert_eq!(group.serve(count).0, 200);
    assert!(group.loader.cache.bytes() < before / 20 && group.store.bytes() == 0);
    group.flush();
    assert!(group.loader.folder.live_bytes() < before / 20);
    assert_eq!((group.serve(count).0, group.store.range_tombstones()), (200, &Default::default()));
}

fn bytes_from(store: &Store, start: &[u8]) -> u64 {
    store.landmarks((start, None)).iter().map(|(_, bytes)| bytes).sum()
}

#[test]
fn overwrites_leave_the_size_of_a_span_as_it_is_and_deletions_lower_it() {
    let (mut group, mut rng) = (Group::new(0, 64 << 20), fastrand::Rng::with_seed(1));
    let size = |group: &Group| {
        group.serve(|store| store.get(b"\xff").map(drop));
        bytes_from(&group.store, b"")
    };
    for round in 0..5 {
        for number in (0..8000).filter(|_| round == 0 || rng.bool()) {
            group.store.put(&key(number), (&[1; 1000], b""), |_| ());
        }
        assert!((7_300_000..8_900_000).contains(&size(&group)), "{} in round {round}", size(&group));
        group.flush();
        group.maintain(1000);
    }
    (0..6000).for_each(|number| group.store.delete(&key(number)));
    assert!((1_700_000..2_400_000).contains(&size(&group)), "{}", size(&group));
}

#[test]
fn landmarks_divide_the_keys_of_files_and_memory_by_size() {
    let mut group = Group::new(0, 64 << 20);
    let middle = |store: &Store, start: &[u8]| {
        let all = store.landmarks((start, None));
        let mut rest = bytes_from(store, start) / 2;
        let found = all.iter().find(|(_, bytes)| rest.checked_sub(*bytes).map(|left| rest = left).is_none());
        found.expect("some keys").0.to_vec()
    };
    for number in 0..8000 {
        group.store.put(&key(number), (&[1; 1000], b""), |_| ());
        if number == 5999 {
            assert!((key(2500)..key(3500)).contains(&middle(&group.store, b"")));
            group.flush();
            group.maintain(1000);
        }
    }
    group.serve(|store| store.get(&key(0)).map(drop));
    assert!((3_500_000..4_700_000).contains(&bytes_from(&group.store, &key(4000))));
    assert!((key(3500)..key(4700)).contains(&middle(&group.store, b"")));
    assert!((key(5500)..key(6600)).contains(&middle(&group.store, &key(4000))));
}

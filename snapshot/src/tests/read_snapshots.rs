//! Read snapshots beside a model, while their store is written, flushed and compacted.

use std::collections::BTreeMap;
use std::ops::Bound::Unbounded;
use std::ops::ControlFlow;

use machine::call::reading::{Course, Unread};
use raft::Index;

use super::group::{Group, key};
use crate::{Encoding, Footprint, Layers, OnMiss, Store};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn group(cache_bytes: u64) -> Group {
    let mut group = Group::new(0, cache_bytes);
    group.store = Store::new(0);
    group.store.allow_snapshots();
    group.write_as(Encoding::Lz4);
    group
}

fn get(layers: Layers<'_>, key: &[u8], on_miss: OnMiss<'_>) -> Result<Option<Vec<u8>>, Unread> {
    let mut found = None;
    layers.get(key, on_miss, &mut |value| found = Some(value.to_vec())).map(|()| found)
}

fn assert_holds(layers: Layers<'_>, model: &Model, random: &mut fastrand::Rng) {
    let (descending, mut expected) = (random.bool(), model.iter().map(|(key, value)| (&key[..], &value[..])));
    let compare = |key: &[u8], value: Option<&[u8]>| {
        if let Some(value) = value {
            assert_eq!(Some((key, value)), if descending { expected.next_back() } else { expected.next() });
        }
        ControlFlow::Continue(())
    };
    layers
        .walk((Unbounded, Unbounded), Course { descending, has_values: true }, OnMiss::Load, compare)
        .unwrap();
    assert_eq!(expected.next(), None);
    for key in (0..10).map(|_| key(random.u32(..300))) {
        assert_eq!(get(layers, &key, OnMiss::Load), Ok(model.get(&key).cloned()));
    }
}

#[test]
fn each_snapshot_stays_as_its_store_was() {
    for seed in 0..6 {
        let (random, mut group) = (&mut fastrand::Rng::with_seed(seed), group(100_000));
        let (mut model, mut snapshots, mut flush) = (Model::new(), Vec::new(), None);
        for step in 0..3000_u32 {
            group.index += 1;
            group.store.tidy_sealed(random.usize(..2), 0);
            let number = random.u32(..300);
            let (first, end) = (key(number), key(number + 20));
            match random.u16(..1000) {
                0..600 => {
                    let value = step.to_string().repeat(100).into_bytes();
                    group.store.put(&first, (&value, b""), |_| ());
                    model.insert(first, value);
                }
                600..750 => {
                    group.store.delete(&first);
                    model.remove(&first);
                }
                750..765 => {
                    group.store.delete_span((&first, Some(&end)), Index(group.index));
                    model.retain(|key, _| *key < first || *key >= end);
                }
                765..775 => match flush.take() {
                    Some(flush) => group.end_flush(flush, random.u8(..4) > 0),
                    None => flush = Some(group.begin_flush()),
                },
                775..780 if flush.is_none() && group.store.reads_files() => {
                    _ = group.compact(20_000).unwrap()
                }
                780 if flush.is_none() => group.store.forget_checkpoint(),
                775..820 => {
                    group.maintain(2);
                    group.loader.cache.review_readers();
                    assert_holds(group.store.layers(), &model, random);
                    assert_eq!(group.store.range((Unbounded, Unbounded), false).count(), model.len());
                }
                820..900 => snapshots.push((group.store.read_snapshot().unwrap(), model.clone())),
                _ if snapshots.len() as u64 > seed => {
                    let (snapshot, then) = snapshots.swap_remove(random.usize(..snapshots.len()));
                    assert_holds(snapshot.layers(), &then, random);
                }
                _ => assert_eq!(group.store.get(&first), Ok(model.get(&first).map(Vec::as_slice))),
            }
        }
    }
}

#[test]
fn a_snapshot_after_each_write_leaves_few_tables() {
    let (mut store, mut held) = (group(0).store, None);
    for number in 0..20_000 {
        store.tidy_sealed(1, 11);
        store.put(&key(number * 7919 % 20_000), (b"v", b""), |_| ());
        held = store.read_snapshot();
        assert!(store.sealed_count() <= 30);
    }
    let mut footprint = Footprint::beside(store.layers());
    footprint.add(held.unwrap().layers());
    assert_eq!(footprint.memory_bytes, 0);
}

#[test]
fn a_reader_loads_blocks_within_the_limit_and_holds_files_that_were_replaced() {
    let mut group = group(200_000);
    let write = |group: &mut Group, times| {
        (0..3000).map(key).for_each(|key| group.store.put(&key, (&key.repeat(times), b""), |_| ()));
        group.flush();
    };
    write(&mut group, 20);
    let (snapshot, bytes) = (group.store.read_snapshot().unwrap(), group.manifest().bytes());
    write(&mut group, 1);
    group.compact(u64::MAX).unwrap();
    for key in (200..3000).step_by(200).map(key) {
        group.loader.cache.review_readers();
        assert!(group.loader.cache.bytes() <= 200_000);
        let found =
            [OnMiss::Fail, OnMiss::Load, OnMiss::Fail].map(|on_miss| get(snapshot.layers(), &key, on_miss));
        assert_eq!(found, [Err(Unread::NotYet), Ok(Some(key.repeat(20))), Ok(Some(key.repeat(20)))]);
    }
    let mut footprint = Footprint::beside(group.store.layers());
    footprint.add(snapshot.layers());
    assert_eq!(footprint.disk_bytes, bytes);
}

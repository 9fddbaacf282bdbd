//! Compressed files: their size, their damage, and the memory of those who read them.

use std::ops::Bound::Unbounded;

use fastrand::Rng;
use testkit::disk::block_on;

use super::group::{Group, key};
use crate::{Encoding, FileStream, NotYet};

fn text(number: u32, bytes: usize) -> Vec<u8> {
    format!("{number:09} ").repeat(bytes / 10).into_bytes()
}

/// A group that has just started with one file.
fn group_of(encoding: Encoding, cache_bytes: u64, values: impl Iterator<Item = Vec<u8>>) -> Group {
    let mut group = Group::new(0, cache_bytes);
    group.write_as(encoding);
    (0..).zip(values).for_each(|(number, value)| group.store.put(&key(number), (&value, b""), |_| ()));
    group.flush();
    group.restart(false).unwrap();
    group
}

#[test]
fn values_of_any_size_come_back_and_random_ones_stay_raw() {
    for encoding in [Encoding::Lz4, Encoding::Zstd] {
        let sizes = [10, 60, 70, 16_380, 100_000, 262_110, 262_120].into_iter().chain([1000; 1000]);
        let values = Vec::from_iter((0..).zip(sizes).map(|(number, bytes)| text(number, bytes)));
        let group = group_of(encoding, 0, values.iter().cloned());
        assert!(group.store.range((Unbounded, Unbounded), false).map(|item| item.unwrap().1).eq(&values));
        let file = group.manifest().runs[0][0];
        assert!(file.bytes < file.plain_bytes / 4, "{file:?}");
        block_on(async {
            FileStream::open(&group.disk, &group.loader.folder.path(file.name)).await?.verify().await
        })
        .unwrap();

        let mut random = Rng::with_seed(1);
        let group = group_of(encoding, 0, (0..500).map(|_| (0..1000).map(|_| random.u8(1..)).collect()));
        assert!((500_000..550_000).contains(&group.manifest().bytes()));
    }
}

#[test]
fn a_walk_over_keys_loads_a_small_part() {
    let group = group_of(Encoding::Lz4, u64::MAX, (0..2000).map(|number| text(number, 1000)));
    let (bytes, rounds) = group.serve(|store| {
        store.briefs((Unbounded, Unbounded)).map(|item| Ok(item?.1.bytes)).sum::<Result<usize, NotYet>>()
    });
    assert_eq!(bytes, 2_000_000);
    assert!(rounds.iter().flatten().map(crate::Load::blocks).sum::<u64>() <= 6);
}

#[test]
fn rot_in_a_compressed_block_is_found_by_reads_and_compactions() {
    for encoding in [Encoding::Lz4, Encoding::Zstd] {
        let mut group = group_of(encoding, 0, (0..2000).map(|number| text(number, 1000)));
        let path = group.loader.folder.path(group.manifest().runs[0][0].name);
        let mut bytes = group.disk.bytes(&path).unwrap();
        bytes[8000] ^= 1;
        group.disk.put(&path, &bytes);
        group.restart(false).unwrap();
        assert!(group.store.range((Unbounded, Unbounded), false).count() < 2000);
        assert!(group.loader.cache.lookups().take_damage().is_some_and(|error| error.is_corrupt()));
        assert!(matches!(group.compact(u64::MAX), Err(crate::FlushError::Below(_))));
    }
}

#[test]
fn borrowed_values_outlast_their_eviction_and_the_memory_of_their_reader() {
    let group = group_of(Encoding::Lz4, 0, (0..400).map(|number| text(number, 100_000)));
    let get = |number| {
        if number < 10 {
            group.serve(|store| store.get(&key(number)).map(drop));
        }
        group.store.get(&key(number)).unwrap().unwrap()
    };
    let values = Vec::from_iter((0..400).map(get));
    assert!((0..).zip(values).all(|(number, value)| value == text(number, 100_000)));
    assert!(group.loader.cache.bytes() < 400_000);
}

//! Several runs as one.

use std::collections::BTreeMap;

use proptest::prelude::*;
use testkit::disk::{SimDisk, block_on};

use super::{Items, build, id, open};
use crate::Merge;

const LARGE_BYTES: usize = 1200 << 10;

async fn merge_all(disk: &SimDisk, files: &[crate::Located]) -> Items {
    let mut merge = Merge::open(disk, crate::runs_of(disk, files).await.unwrap(), b"").await.unwrap();
    let mut items = Items::new();
    while let Some(item) = merge.peek().await.unwrap() {
        items.push((item.key.to_vec(), item.value.to_vec()));
        let again = merge.peek().await.unwrap().map(|item| (item.key.to_vec(), item.value.to_vec()));
        assert_eq!(again.as_ref(), items.last(), "looking changes nothing");
        assert!(merge.held_bytes() < 3 * LARGE_BYTES, "it holds only the large values of one key");
        merge.pass();
    }
    merge.pass();
    assert!(merge.peek().await.unwrap().is_none());
    items
}

/// `runs` newest first; each is written as a file of its own.
fn check(runs: &[BTreeMap<Vec<u8>, Vec<u8>>]) {
    let disk = SimDisk::new();
    let (folder, _) = open(&disk, &[]);
    let mut expected = BTreeMap::new();
    let mut paths = Vec::new();
    for (items, index) in runs.iter().rev().zip(1..) {
        expected.extend(items.clone());
        let items: Items = items.clone().into_iter().collect();
        let finished = block_on(build(&folder, id(index), &items)).unwrap();
        paths.insert(0, (folder.path(finished.reference.name), finished.reference));
        drop(finished.guard); // nothing is collected here
    }
    assert_eq!(block_on(merge_all(&disk, &paths)), expected.into_iter().collect::<Items>());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(testkit::needs::size(4, 64)))]
    #[test]
    fn a_merge_is_what_a_map_makes_of_its_runs(
        runs in prop::collection::vec(
            prop::collection::btree_map(prop::collection::vec(0..4_u8, 0..5), prop::collection::vec(any::<u8>(), 0..9), 0..40),
            0..=12,
        )
    ) {
        check(&runs);
    }
}

#[test]
fn a_merge_goes_over_the_ends_of_what_is_read_at_once() {
    // Several megabytes each, values longer than a block among them, and half of the keys in both.
    let items = |step: u32, fill: u8| -> BTreeMap<Vec<u8>, Vec<u8>> {
        let value = |number: u32| vec![fill; if number.is_multiple_of(500) { 70_000 } else { 900 }];
        (0..4000).map(|number| (format!("{:06}", number * step).into_bytes(), value(number))).collect()
    };
    check(&[items(2, 7), items(1, 9), items(3, 5)]);
    check(&[BTreeMap::new(), items(1, 9), BTreeMap::new()]);
}

#[test]
fn a_merge_reads_a_large_value_only_when_its_key_is_next() {
    // Each run shares one large value's key with the next. Short values stand at the start and between them.
    let run = |run: u8| -> BTreeMap<Vec<u8>, Vec<u8>> {
        let large = [run, run + 1, run + 20].map(|key| (vec![key + 10], vec![run; LARGE_BYTES]));
        large.into_iter().chain([run % 2 * 12, 20].map(|key| (vec![key, run], vec![run]))).collect()
    };
    check(&[2, 0, 3, 1, 4].map(run));
}

#[test]
fn damage_in_one_of_the_runs_is_told() {
    let disk = SimDisk::new();
    let (folder, _) = open(&disk, &[]);
    let items: Items =
        (0..9000_u32).map(|number| (format!("{number:06}").into_bytes(), vec![1; 300])).collect();
    let finished = block_on(build(&folder, id(1), &items)).unwrap();
    let path = folder.path(finished.reference.name);
    let mut bytes = disk.bytes(&path).unwrap();
    bytes[2_000_000] ^= 1;
    disk.put(&path, &bytes);
    let failed = block_on(async {
        let mut merge = Merge::open(&disk, vec![vec![(path, finished.reference)]], b"").await.unwrap();
        let mut found = 0;
        loop {
            match merge.peek().await {
                Ok(Some(_)) => found += 1,
                Ok(None) => return (found, None),
                Err(error) => return (found, Some(error)),
            }
            merge.pass();
        }
    });
    assert!(failed.0 > 1000 && failed.1.is_some_and(|error| error.is_corrupt()), "{} items", failed.0);
}

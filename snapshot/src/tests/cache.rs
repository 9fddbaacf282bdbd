//! Blocks are missed, loaded, verified and evicted.

use std::ops::Bound::{Excluded, Unbounded};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use testkit::disk::block_on;

use super::GROUP;
use super::group::{Group, REFUSED, cold, key};
use crate::cache::pager::Bytes;
use crate::file::reader::Section;
use crate::{Load, NotYet, SnapshotError};

/// Of each round and file: the section that was loaded, and how many blocks.
fn shape(rounds: &[Vec<Load>]) -> Vec<Vec<(Option<Section>, u64)>> {
    rounds.iter().map(|loads| loads.iter().map(|load| (load.section, load.blocks())).collect()).collect()
}

fn rounds_of_get(group: &Group, number: u32) -> Vec<Vec<Load>> {
    let (len, rounds) = group.serve(|store| Ok(store.get(&key(number))?.map(<[u8]>::len)));
    assert_eq!(len, Some(300));
    rounds
}

/// Indexes are the time that a first answer takes after a start, and filters are three times as long.
#[test]
fn the_first_lookup_waits_for_all_indexes_at_once_and_for_no_filters() {
    let (group, _) = cold(&[8000, 1000, 400], u64::MAX);
    let rounds = |number| shape(&rounds_of_get(&group, number));
    assert!(rounds(2).is_empty(), "the first block of the newest file is read without an index");
    let (one, filters) = (vec![(None, 1)], vec![(Some(Section::Filters), 1)]);
    let indexes = vec![(Some(Section::Index), 0); 3];
    assert_eq!(rounds(20_000), [indexes, one.clone(), one.clone(), one.clone()]);
    assert_eq!(rounds(40_000), [filters.clone(), filters.clone(), filters]);
    assert_eq!(rounds(60_000), [one], "newer files need not be read any more");
    assert!(rounds(60_000).is_empty());
    let missed = (0..2000)
        .filter(|number| group.store.resident_only(|| group.store.get(&key(number * 40 + 9))).is_err());
    assert!(missed.count() < 120, "about one absent key in a hundred passes each file's filter");
}

#[test]
fn a_walk_loads_from_all_files_at_once_and_more_the_longer_it_is() {
    for descending in [false, true] {
        let (group, _) = cold(&[8000, 1000, 400], u64::MAX);
        let first = key(19_999);
        let ends = (Excluded(&first[..]), Unbounded);
        let (count, rounds) = group
            .serve(|store| store.range(ends, descending).try_fold(0, |count, item| item.map(|_| count + 1)));
        assert_eq!((count, &shape(&rounds)[1]), (7050, &vec![(None, 1); 3]));
        assert!(rounds.len() < 20, "{} rounds for 140 blocks", rounds.len());
    }
}

#[test]
fn a_request_is_set_aside_for_each_miss_unless_it_outgrows_the_cache() {
    for (cache_bytes, earlier, expected) in
        [(u64::MAX, 0, 71), (u64::MAX, 12, 71), (100_000, 0, 16), (100_000, 12, 4)]
    {
        let ((group, _), mut attempts) = (cold(&[8000], cache_bytes), crate::Attempts::default());
        attempts.count_earlier(earlier);
        let (found, rounds) = group.serve_after(attempts, |store| {
            (1..=70).try_fold(0, |found, number| Ok(found + store.get(&key(number * 1000))?.iter().count()))
        });
        assert_eq!((found, rounds.len()), (70, expected));
    }
}

#[test]
fn an_attempt_that_has_missed_a_whole_round_reads_no_more() {
    let (group, _) = cold(&[8000], u64::MAX);
    rounds_of_get(&group, 1000);
    let (store, lookups) = (&group.store, group.loader.cache.lookups());
    let reads = || {
        let walked = store.range((Excluded(&key(999)), Unbounded), false).next();
        [store.get(&key(1000)).is_ok(), matches!(walked, Some(Ok(_)))]
    };
    let attempt = lookups.resident_only(1, || {
        let seen = [1000, 2000].map(|misses| {
            (0..misses).for_each(|_| assert!(store.get(&key(70_000)).is_err()));
            // The shard goes on with other requests, and takes the wanted blocks.
            let paused = lookups.pause();
            assert_eq!(lookups.resident_only(1, reads), Ok([true; 2]));
            drop(group.loader.cache.take_wanted());
            lookups.resume(paused);
            reads()
        });
        (seen, lookups.waiting(reads))
    });
    assert_eq!(attempt, Err(([[true; 2], [false; 2]], [true; 2])));
}

#[test]
fn the_cache_keeps_its_bound_and_the_blocks_that_are_used() {
    let (group, _) = cold(&[8000], 200_000);
    let mut loads_of_hot = 0;
    for number in 1..70 {
        rounds_of_get(&group, number * 1000);
        loads_of_hot += rounds_of_get(&group, 79_000).len();
        assert!(group.loader.cache.bytes() <= 200_000);
    }
    assert!(loads_of_hot <= 2, "{loads_of_hot}");
    assert_eq!(rounds_of_get(&group, 1000).len(), 1, "it was evicted");
}

#[test]
fn what_a_machine_makes_of_missing_blocks_is_dropped_even_a_panic() {
    let (group, files) = cold(&[2000], u64::MAX);
    let ask = |number| {
        let get = AssertUnwindSafe(|| files.get(&key(number)).expect("it was flushed").len());
        group.loader.cache.lookups().probe(1, || catch_unwind(get).ok())
    };
    assert_eq!(ask(9000), Err(NotYet));
    rounds_of_get(&group, 9000);
    assert_eq!((ask(9000), ask(9001)), (Ok(Some(300)), Ok(None)), "without a miss a panic is one");
}

#[test]
fn a_rotten_block_is_not_loaded() {
    let (mut group, files) = cold(&[2000], u64::MAX);
    let path = files.files().next().unwrap().file.path();
    let mut bytes = group.disk.bytes(path).unwrap();
    bytes[50_000] ^= 1;
    group.disk.put(path, &bytes);
    let whole = group.restart(true);
    assert!(matches!(whole, Err(SnapshotError::Corrupt { offset: 30_000.., .. })), "{whole:?}");
    let files = group.restart(false).unwrap();
    rounds_of_get(&group, 9000);
    for _again in 0..2 {
        assert!(files.at_hand(|| files.get(&key(1300))).is_err());
        assert!(group.load().is_err_and(|error| error.is_corrupt()));
    }
}

#[test]
fn a_file_with_foreign_entries_is_refused_and_not_damaged() {
    let mut group = Group::new(u64::MAX, u64::MAX);
    group.store.put(b"key", (REFUSED, b""), |_| ());
    group.flush();
    for is_whole in [false, true] {
        let error = group.restart(is_whole).unwrap_err();
        assert!(
            error.is_refused() && !error.is_corrupt() && error.to_string().ends_with("refused"),
            "{error}"
        );
    }
}

#[test]
fn files_are_kept_while_they_are_open_also_an_empty_one() {
    let (mut group, files) = cold(&[0], u64::MAX);
    assert_eq!((files.get(b"key"), files.entries_from(b"").count()), (None, 0));
    group.store.clear();
    group.loader.folder.forget(GROUP);
    assert_eq!(block_on(group.loader.collect()).unwrap(), 0);
    drop(files);
    assert_eq!(block_on(group.loader.collect()).unwrap(), 1);
}

#[test]
fn a_closed_file_stays_mapped_until_a_collection_unmaps_and_deletes_it() {
    let (mut group, files) = cold(&[8000], u64::MAX);
    let Some(Bytes::Mapped(map)) = files.files().next().map(|open| open.file.bytes()) else {
        panic!("it is mapped")
    };
    let map = Arc::downgrade(map);
    group.store = crate::Store::new(0);
    group.loader.folder.forget(GROUP);
    drop(files);
    assert!(group.loader.has_garbage() && map.strong_count() == 1);
    assert_eq!(block_on(group.loader.folder.collect()).unwrap(), 0, "no mapped file is deleted");
    assert_eq!(block_on(group.loader.collect()).unwrap(), 1);
    assert!(!group.loader.has_garbage() && map.strong_count() == 0);
}

#[test]
fn a_block_whose_pages_the_system_has_taken_back_is_missed_and_loaded_again() {
    let (mut group, _) = cold(&[8000], u64::MAX);
    group.restart(true).unwrap();
    let (cache, rounds) = (&group.loader.cache, |number| rounds_of_get(&group, number).len());
    assert_eq!((cache.review_pages(), cache.lookups().may_miss(), rounds(40_000)), (0, false, 0));
    cache.take_pages_back();
    assert!(cache.review_pages() > 0 && cache.lookups().may_miss());
    assert_eq!([rounds(40_000), rounds(40_000), rounds(60_000)], [1, 0, 1]);
    cache.review_pages();
    assert_eq!(rounds(40_000), 0, "its pages are there in the next period too");

    cache.take_pages_back();
    assert!(cache.review_pages() > 0);
    assert_eq!(rounds(40_000), 1);
    (0..8000).for_each(|number| _ = rounds(number * 10));
    let lost: u64 = (0..1000).map(|_| cache.review_pages()).sum();
    assert!(lost > 100 && !cache.lookups().may_miss(), "the checks end when no more than {lost} are lost");
}

#[test]
fn a_write_of_a_new_key_seldom_touches_a_block() {
    let (mut group, _) = cold(&[8000], u64::MAX);
    group.restart(false).unwrap();
    (0..8000).for_each(|number| _ = rounds_of_get(&group, number * 10));
    group.loader.cache.take_pages_back();
    group.loader.cache.review_pages();
    let mut touched = |offset: u32| {
        (0..8000_u32)
            .step_by(40)
            .for_each(|number| group.store.put(&key(number * 10 + offset), (b"v", b""), |_| ()));
        group.loader.cache.review_pages()
    };
    let (by_new, by_old) = (touched(5), touched(0));
    assert!(by_new < 15 && by_old > 50, "{by_new} and {by_old} blocks");
}

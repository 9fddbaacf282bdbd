//! The count of dead bytes follows what is deleted or replaced, and what merges drop.

use std::cell::Cell;
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;

use raft::Index;
use testkit::disk::block_on;

use super::group::{Group, cold, key};
use super::spec;
use crate::{Changes, FlushError, Flushed, Merges, Rest};

const KEYS: u32 = 4000;

fn flush(group: &mut Group, merges: Merges) -> Result<Flushed, FlushError> {
    let flushed =
        block_on(group.begin_flush().merging(merges, crate::Reach::ALL).run(
            crate::BuildSpec { encoding: crate::Encoding::Raw, ..spec() },
            Rc::new(|_| Box::pin(async {})),
        ));
    group.store.flushed(flushed.is_ok());
    flushed.iter().for_each(|flushed| group.loader.folder.publish(&flushed.manifest));
    flushed
}

fn assert_about(found: u64, expected: u64) {
    assert!(found.abs_diff(expected) <= expected / 6, "{found} is not about {expected}");
}

#[test]
fn deleted_keys_count_with_their_values_until_a_merge_drops_them() {
    for value_bytes in [30, 1000, 9000] {
        let mut group = Group::new(u64::MAX, u64::MAX);
        (0..KEYS).for_each(|number| group.store.put(&key(number), (&vec![1; value_bytes], b""), |_| ()));
        let all_bytes = flush(&mut group, Merges::BySize).unwrap().manifest.bytes();
        assert_eq!(group.store.hidden_bytes(), 0);
        (0..KEYS / 4).for_each(|number| group.store.put(&key(number), (&[1], b""), |_| ()));
        (0..KEYS / 2).chain(KEYS..2 * KEYS).for_each(|number| group.store.delete(&key(number)));
        let hidden_bytes = group.store.hidden_bytes();
        assert_about(hidden_bytes, all_bytes / 2);

        let above = flush(&mut group, Merges::Fewest).unwrap();
        assert_eq!((above.manifest.runs.len(), above.dropped_bytes, group.store.hidden_bytes()), (2, 0, 0));
        let merged = flush(&mut group, Merges::All).unwrap();
        assert_eq!((merged.manifest.runs.len(), merged.dropped_bytes), (1, hidden_bytes));
        assert_about(merged.manifest.bytes(), all_bytes / 2);
    }
}

#[test]
fn a_second_flush_at_one_entry_takes_the_place_of_the_first() {
    let mut group = Group::new(u64::MAX, u64::MAX);
    (0..KEYS).for_each(|number| group.store.put(&key(number), (&[1; 30], b""), |_| ()));
    flush(&mut group, Merges::BySize).unwrap();
    for number in 0..3 {
        group.index = 1;
        group.store.delete(&key(number));
        let files = flush(&mut group, Merges::Fewest).unwrap().manifest.runs.concat();
        assert_eq!(Vec::from_iter(files.iter().map(|file| file.name.id.index)), [Index(2), Index(1)]);
    }
}

#[test]
fn keys_that_are_not_in_memory_and_ranges_count_once() {
    let (mut group, files) = cold(&[KEYS], u64::MAX);
    (0..KEYS / 4).for_each(|number| group.store.delete(&key((KEYS - 1 - number) * 10)));
    assert_about(group.store.hidden_bytes(), files.bytes() / 4);
    for part in [4, 3, 2] {
        let end = key(KEYS * 10 / part);
        let (changes, _) = group.serve(|store| {
            let mut changes = Changes::default();
            changes.delete_range(store, (Unbounded, Excluded(&end))).map(|()| changes)
        });
        group.index += 1;
        changes.commit(&mut group.store, Index(group.index));
    }
    assert_about(group.store.hidden_bytes(), files.bytes() / 4 * 3);
    group.store.clear();
    assert_eq!(group.store.hidden_bytes(), u64::MAX);
}

#[test]
fn dead_bytes_count_for_an_eighth_of_a_compactions_pace() {
    let paced_bytes = |deleted: u32| {
        let mut group = Group::new(0, u64::MAX);
        group.write_as(crate::Encoding::Raw);
        (0..KEYS).for_each(|number| group.store.put(&key(number), (&[1; 1000], b""), |_| ()));
        group.flush();
        (0..deleted).for_each(|number| group.store.delete(&key(number)));
        group.flush();
        let sum = Rc::new(Cell::new(0));
        let counted = Rc::clone(&sum);
        let rest: Rest = Rc::new(move |bytes| {
            counted.update(|sum| sum + bytes as u64);
            Box::pin(async {})
        });
        let mut compaction = group.begin_compaction(0..group.manifest().runs.len(), u64::MAX);
        block_on(compaction.begin_step().unwrap().run(&group.disk, rest)).unwrap();
        sum.get()
    };
    assert_about(paced_bytes(1), 1000 * u64::from(KEYS));
    assert_about(paced_bytes(KEYS - 1), 1000 * u64::from(KEYS) / 8);
}

#[test]
fn a_key_that_is_not_in_memory_counts_with_the_size_that_its_caller_knows() {
    let (mut group, _) = cold(&[KEYS], u64::MAX);
    for _ in 0..2 {
        (KEYS - 10..KEYS).for_each(|number| group.store.delete_sized(&key(number * 10), Some(5000)));
        assert_eq!(group.store.hidden_bytes(), 50_000);
    }
}

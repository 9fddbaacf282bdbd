//! What a compaction writes and frees, and what a crash leaves of it.

use std::ops::Bound::{Excluded, Included, Unbounded};

use raft::Index;

use super::group::{Group, key};
use super::open;
use crate::{Changes, Encoding, RangeTombstones, room_to_merge};

const FILE_BYTES: u64 = 100_000;

/// Flushes these keys, and a head as each machine has one.
fn add(group: &mut Group, keys: impl Iterator<Item = u32>, value: &[u8]) {
    keys.map(key).chain([Vec::new()]).for_each(|key| group.store.put(&key, (value, b""), |_| ()));
    group.flush();
}

/// A released file with `keys` keys, converted into one run.
fn converted(keys: u32) -> Group {
    let mut group = Group::new(0, u64::MAX);
    add(&mut group, 0..keys, &[1; 1000]);
    group.write_as(Encoding::Raw);
    group.compact(FILE_BYTES).unwrap();
    group
}

fn count(group: &Group) -> usize {
    group.store.range((Excluded(&[][..]), Unbounded), false).count()
}

#[test]
fn files_are_bounded_and_inputs_go_as_they_are_passed() {
    let mut group = converted(4000);
    add(&mut group, (0..4000).step_by(40), &[2; 1000]);
    let (before, mut compaction) = (group.manifest(), group.begin_compaction(0..2, FILE_BYTES));
    let room = room_to_merge(&before.runs, FILE_BYTES);
    assert!(room < before.bytes() / 8);
    while compaction.has_steps() {
        let held = group.manifest().bytes();
        let written = group.step(&mut compaction).unwrap();
        assert!(written < FILE_BYTES + 20_000 && held + written <= before.bytes() + room);
    }
    assert_eq!((group.manifest().runs.len(), count(&group)), (1, 4000));
}

#[test]
fn files_without_changes_are_not_written_again_nor_deleted_ones_read() {
    let mut group = converted(4000);
    group.index += 1;
    group.store.delete_span((&key(1000), Some(&key(3000))), Index(group.index));
    add(&mut group, 5000..5010, &[2; 1000]);
    assert!(group.compact(FILE_BYTES).unwrap() < 5 * FILE_BYTES);
    assert_eq!((count(&group), group.store.range_tombstones().bytes()), (2010, 0));
    assert!(group.manifest().bytes() < 2_400_000);
}

#[test]
fn a_crash_at_any_operation_leaves_the_same_keys() {
    for crash in 0.. {
        let mut group = converted(300);
        (0..300).step_by(3).for_each(|number| group.store.delete(&key(number)));
        add(&mut group, 0..0, &[2]);
        group.disk.cut_power_after(crash);
        if group.compact(FILE_BYTES).is_ok() {
            return assert!(crash > 15);
        }
        group.disk.crash(crash);
        group.loader.folder = open(&group.disk, &[group.manifest()]).0;
        group.restart(true).unwrap();
        assert_eq!(count(&group), 200, "crash {crash}");
        group.compact(FILE_BYTES).unwrap();
        assert_eq!((group.manifest().runs.len(), count(&group)), (1, 200), "crash {crash}");
    }
}

#[test]
fn a_large_range_gets_a_tombstone_however_many_there_are() {
    let mut group = converted(4000);
    for number in (100_000..).step_by(2).take(RangeTombstones::BYTES_MAX / 30) {
        group.store.delete_span((&key(number), Some(&key(number + 1))), Index(5));
    }
    let mut changes = Changes::default();
    changes.delete_range(&group.store, (Included(&key(0)), Excluded(&key(4000)))).unwrap();
    changes.commit(&mut group.store, Index(6));
    assert_eq!((count(&group), group.store.memtable_bytes()), (0, 0));
}

#[test]
fn the_parts_of_large_values_are_copied_by_one_compaction_only() {
    let mut group = converted(1);
    for id in 0..10 {
        (0..20).for_each(|part| group.store.put(&[b'p', id, part], (&[1; 4000], b""), |_| ()));
        group.store.put(&[b'z', !id], (b"owner", b""), |_| ());
        add(&mut group, [(!id).into()].into_iter(), b"head");
        let written = group.compact(FILE_BYTES).unwrap();
        assert!(written < 120_000, "{written} bytes for value {id}");
    }
    assert_eq!(count(&group), 1 + 10 * 22);
}

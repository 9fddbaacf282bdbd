//! The log without a shard: the tests play the groups.

use std::time::Duration;

use raft::{EntryId, EntryKind, EntrySpec, GroupId, Index, Term, Time};
use testkit::disk::SimDisk;

use super::ShardLog;
use crate::shard::fixtures::{Parts, START};

const GROUP: GroupId = GroupId(1);

fn append(log: &mut ShardLog<SimDisk>, index: u64) {
    let id = EntryId::new(Term(1), Index(index));
    let spec = EntrySpec { group: GROUP, incarnation: 0, id, kind: EntryKind::Noop };
    raft::encode_entry(log.entries_space(GROUP, 0, id, 1, raft::entry_bytes(0)), spec, 0, |_| {});
}

fn at(millis: u64) -> Time {
    START + Duration::from_millis(millis)
}

#[test]
fn a_batch_that_expects_more_waits_two_milliseconds_at_most() {
    let Parts { log, .. } = &mut Parts::new(1, 1);
    append(log, 1);
    let behind = Some(super::UnderWay { gathered: 1, issued: 2, ..Default::default() });
    log.end_turn(at(0), behind);
    append(log, 2);
    log.end_turn(at(1), behind);
    assert_eq!((log.visible(GROUP), log.deadline()), (Index(0), at(2)));
    log.end_turn(at(2), behind);
    assert_eq!(log.visible(GROUP), Index(2));
}

#[test]
fn a_batch_is_durable_once_the_disk_answers_and_the_log_is_unhealthy_while_that_is_late() {
    let Parts { log, disk, .. } = &mut Parts::new(1, 1);
    disk.hold(true);
    append(log, 1);
    let batch = log.building();
    log.end_turn(at(0), None);
    assert!(!log.poll_durable(Time(0), 0).unwrap() && log.durable() < batch);
    let timeout = std::time::Duration::from_secs(1);
    assert!(log.is_healthy(at(499), timeout) && !log.is_healthy(at(500), timeout));
    disk.hold(false);
    disk.release_all();
    assert!(log.poll_durable(Time(0), 0).unwrap());
    assert!(log.durable() == batch && log.is_healthy(at(500), timeout));
}

#[test]
fn entries_are_read_back_for_the_replica_that_asked() {
    let Parts { log, .. } = &mut Parts::new(1, 1);
    (1..=3).for_each(|index| append(log, index));
    log.end_turn(at(0), None);
    log.poll_durable(Time(0), 0).unwrap();
    log.load_to_apply(7, GROUP, Index(2), Index(3));
    assert!(log.take_loaded().is_empty(), "it has not started");
    log.start_loads(false, |_| false);
    let (load, entries) = log.take_loaded().pop().expect("the disk answers at once");
    let bytes: usize = entries.unwrap().iter().map(|buffer| buffer.len()).sum();
    assert_eq!((load.replica, bytes), (7, 2 * raft::entry_bytes(0)));
}

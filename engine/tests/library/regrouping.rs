//! Splits and merges that a program asks for.

use std::time::{Duration, Instant};

use ringraft::kv::{Command, Condition, key_slot};
use ringraft::{Engine, GroupId, RegroupError, wait};
use testkit::poll;
use testkit::process::{data_dir, free_ports};

#[test]
fn a_program_splits_and_merges_and_finds_its_keys_by_new_handles() {
    let (dir, peer) = (data_dir().unwrap(), ([127, 0, 0, 1], free_ports(1)).into());
    let engine = Engine::embedded(1, dir.path()).peer(1, peer).start_kv().unwrap();
    let until =
        |is_so: &dyn Fn() -> bool| assert!(poll::until(Instant::now() + Duration::from_secs(60), is_so));
    let (group, get) =
        (|| engine.group_of_slot(key_slot(b"d")).unwrap(), Command::Get { key: b"d" }.to_vec());
    let set = |value| Command::Set { key: b"d", value, condition: Condition::Always, get: false }.to_vec();
    until(&|| group().propose_blocking(set(b"1")).is_ok());
    let old = group();

    until(&|| wait(engine.split_group(8000)).is_ok());
    until(&|| engine.ranges() == [(GroupId(1), 0..8000), (GroupId(2), 8000..16384)]);
    assert!(old.propose_blocking(set(b"2")).is_err());
    assert_eq!(group().query_blocking(get.clone()).unwrap(), b"$1\r\n1\r\n");
    assert_eq!(wait(engine.merge_groups(GroupId(2), GroupId(7))), Err(RegroupError::NoBoundary));
    assert_eq!(wait(engine.split_group(0)), Err(RegroupError::NoBoundary));

    wait(engine.merge_groups(GroupId(1), GroupId(2))).unwrap();
    until(&|| engine.group(1).is_none() && engine.leader(GroupId(1)).is_none());
    assert_eq!(group().query_blocking(get).unwrap(), b"$1\r\n1\r\n");
}

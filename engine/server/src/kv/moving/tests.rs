//! The steps of a slot move between two machines. The key `b` is in the lower half of the slots, and `d` in the upper one.

use net::steps::{Claim, Step, StepAction};
use raft::EntryId;
use redis::cross_group::Change;
use redis::pack::put_number;
use redis::{Command, Parts, Redirect};

use super::*;
use crate::kv::tests::fixture::FakeCluster;
use node::compat::{Progress, StateMachine};
use node::moves::steps::Left;

const UPPER: Range<u16> = 8192..SLOT_COUNT;
const FILL: &[u8] = b"for n = 1, 3000 do redis.call('rpush', KEYS[1], 'element' .. n) end";

fn group(slots: Range<u16>) -> FakeCluster {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    cluster.groups[0] = Kv::with_memory(slots, u64::MAX);
    cluster.at_level(3)
}

fn id(nonce: u64) -> TransactionId {
    TransactionId { age_ms: 1, nonce }
}

fn run(kv: &mut Kv, step: &Step<'_>) -> Vec<u8> {
    let mut answer = Vec::new();
    match step.is_write() {
        true => _ = kv.apply(EntryId::default(), &step.to_vec(), &mut answer),
        false => kv.query(&step.to_vec(), &mut answer),
    }
    answer
}

fn ask(kv: &mut Kv, nonce: u64, step: &Move<'_>) -> Vec<u8> {
    let mut answer = Vec::new();
    step.as_step(id(nonce), |step| answer = run(kv, step));
    answer
}

/// Sends the keys of the upper slots. Returns the number of rounds.
fn copy(giver: &mut Kv, taker: &mut Kv, nonce: u64) -> u64 {
    assert_eq!(
        ask(giver, nonce, &Move::Give { version: giver.range_version(), slots: UPPER, with_keyless: false }),
        YES
    );
    assert_eq!(
        ask(
            taker,
            nonce,
            &Move::Take { version: taker.range_version(), slots: UPPER, outlives_flush: false }
        ),
        YES
    );
    let is_last = |round: &u64| {
        let answer = ask(giver, nonce, &Move::Export { round: *round, bytes: 10_000 });
        let (left, records) = Left::split(&answer).unwrap();
        assert_eq!(ask(taker, nonce, &Move::Fill { round: *round, shift_ms: 0, records }), YES);
        left == Left::Nothing
    };
    (1..100).find(is_last).unwrap()
}

fn prepare(giver: &mut Kv, taker: &mut Kv, nonce: u64) {
    let handing = Handing {
        id: id(nonce),
        slots: UPPER,
        drawn: giver.drawn(),
        sums: Own::decode(&taker.holdings(0).own).unwrap().arrived,
    };
    let mut body = Vec::new();
    Claim { is_whole: true, ..Claim::default() }.put(&mut body);
    put_number(&mut body, 0);
    Change::Slots(&handing.encode()).put(&mut body);
    for kv in [giver, taker] {
        let action =
            StepAction::Prepare { grant: 0, growth: 0, only_removes: true, groups: &[], body: &body };
        assert_eq!(run(kv, &Step::new(id(nonce), action)), YES);
    }
}

fn commit(both: [&mut Kv; 2], nonce: u64) {
    both.into_iter()
        .for_each(|kv| drop(run(kv, &Step::new(id(nonce), StepAction::Commit { forgotten: &[] }))));
}

fn move_upper(giver: &mut FakeCluster, taker: &mut FakeCluster, nonce: u64) {
    let (giver, taker) = (&mut giver.groups[0], &mut taker.groups[0]);
    copy(giver, taker, nonce);
    prepare(giver, taker, nonce);
    commit([giver, taker], nonce);
}

/// The machine that a checkpoint of this one gives.
fn restarted(kv: &mut Kv) -> Kv {
    let (mut image, mut entries) = (kv.freeze(), Vec::<(Vec<u8>, Vec<u8>)>::new());
    while image.write(&mut entries, 1 << 20) != Progress::Done {}
    let mut restored = group(0..0).groups.remove(0);
    entries.iter().for_each(|(key, value)| restored.restore_entry(key, value).unwrap());
    restored
}

/// The numbers of its keys, by its count and by a walk.
fn keys(kv: &Kv) -> [usize; 2] {
    [kv.len(), kv.walk(0, Position::slot_start(0)).count()]
}

#[test]
fn a_flush_before_the_survey_is_not_sent_behind_the_extract() {
    let mut giver = group(0..SLOT_COUNT).at_level(4);
    ["SET d 0", "SELECT 1", "SET d 1"].into_iter().for_each(|line| drop(giver.line(line)));
    let give = Move::Give { version: RangeVersion::FIRST, slots: UPPER, with_keyless: false };
    assert_eq!(ask(&mut giver.groups[0], 1, &give), YES);
    ["FLUSHDB", "SET d 2"].into_iter().for_each(|line| drop(giver.line(line)));
    assert!(ask(&mut giver.groups[0], 1, &Move::Survey { round: 1 }).starts_with(YES));
    let answer = ask(&mut giver.groups[0], 1, &Move::Export { round: 2, bytes: 10_000 });
    assert_eq!(Left::split(&answer), Some((Left::Nothing, &[][..])));
}

#[test]
fn beside_an_extract_only_the_changed_parts_of_a_large_value_are_sent() {
    let mut giver = group(0..SLOT_COUNT);
    giver.run(&[b"EVAL", FILL, b"1", b"{d}list"]);
    let give = Move::Give { version: RangeVersion::FIRST, slots: UPPER, with_keyless: false };
    assert_eq!(ask(&mut giver.groups[0], 1, &give), YES);
    assert!(ask(&mut giver.groups[0], 1, &Move::Survey { round: 1 }).starts_with(YES));
    giver.line("LSET {d}list 1500 changed");
    let answer = ask(&mut giver.groups[0], 1, &Move::Export { round: 2, bytes: 1 << 20 });
    let has = |word: &str| answer.windows(word.len()).any(|bytes| bytes == word.as_bytes());
    assert_eq!(["changed", "element700", "element2300"].map(has), [true, false, false]);
}

#[test]
fn an_extract_lacks_the_keys_of_files_that_are_older_than_their_range_tombstone() {
    use node::app::{HEAD_KEY, Stored};
    use snapshot::{Item, Sieve};

    let mut giver = group(0..SLOT_COUNT);
    giver.line("SET d 1");
    let kv = &mut giver.groups[0];
    let (mut image, mut entries) = (kv.freeze(), Vec::<(Vec<u8>, Vec<u8>)>::new());
    while image.write(&mut entries, 1 << 20) != Progress::Done {}
    let (key, value) = entries.iter().find(|(key, _)| key.ends_with(b"d")).unwrap();
    kv.store.delete_span((key, Some(&[&key[..], &[0]].concat())), raft::Index(9));
    let mut sieve = SlotSieve::new(id(1), UPPER);
    sieve.keeps(Item { key: HEAD_KEY, value: &kv.save_head() }, raft::Index(10));
    assert_eq!([8, 10].map(|file| sieve.keeps(Item { key, value }, raft::Index(file))), [false, true]);
}

#[test]
fn keys_are_hidden_until_their_slots_follow_also_through_a_checkpoint() {
    let (mut one, mut other) = (group(0..SLOT_COUNT), group(0..0));
    one.line("MSET b 1 d 2");
    one.run(&[b"EVAL", FILL, b"1", b"{d}list"]);
    let (giver, taker) = (&mut one.groups[0], &mut other.groups[0]);
    assert!(copy(giver, taker, 1) > 3, "a large value takes several rounds");
    *taker = restarted(taker);
    assert_eq!((keys(giver), keys(taker)), ([3; 2], [0; 2]));
    prepare(giver, taker, 1);
    commit([giver, taker], 1);
    *giver = restarted(giver);
    assert_eq!((keys(giver), keys(taker)), ([1; 2], [2; 2]));
    (0..200).for_each(|_| node::app::App::maintain(giver));
    assert!(!giver.has_leftovers() && (1..=giver.drawn()).all(|id| giver.parts(id, 0).next().is_none()));
    assert_eq!(other.line("LINDEX {d}list 2999"), "$11\r\nelement3000\r\n");
}

#[test]
fn a_key_expires_only_in_the_group_that_has_its_slot() {
    let (mut one, mut other) = (group(0..SLOT_COUNT), group(0..0));
    one.line("SET d 1 PX 1000");
    let ms = u64::try_from(one.view.now.as_millis()).unwrap() + 2000;
    let expire = |kv: &mut Kv| {
        kv.execute(&Command::Time { ms }, &mut Vec::new());
        kv.values_from(Position::slot_start(0)).count()
    };
    let (giver, taker) = (&mut one.groups[0], &mut other.groups[0]);
    copy(giver, taker, 1);
    assert_eq!(expire(taker), 1);
    prepare(giver, taker, 1);
    commit([giver, taker], 1);
    assert_eq!((expire(giver), expire(taker), taker.len()), (1, 0, 0));
}

#[test]
fn no_late_step_changes_what_a_prepared_move_relies_on() {
    let (mut one, mut other) = (group(0..SLOT_COUNT), group(0..0));
    one.line("SET d 1");
    let (giver, taker) = (&mut one.groups[0], &mut other.groups[0]);
    let round = copy(giver, taker, 1) + 1;
    prepare(giver, taker, 1);
    assert_eq!(
        ask(taker, 2, &Move::Take { version: taker.range_version(), slots: UPPER, outlives_flush: false }),
        NEVER
    );
    assert_eq!(ask(taker, 1, &Move::Fill { round, shift_ms: 0, records: &[] }), NEVER);
    commit([giver, taker], 1);
    assert_eq!(other.line("GET d"), "$1\r\n1\r\n");
}

#[test]
fn a_key_that_was_left_behind_does_not_come_back_with_its_slot() {
    let (mut one, mut other) = (group(0..SLOT_COUNT), group(0..0));
    one.line("MSET d 1 {d}kept 2");
    move_upper(&mut one, &mut other, 1);
    assert_eq!(other.line("DEL d"), ":1\r\n");
    assert!(one.groups[0].has_leftovers());
    move_upper(&mut other, &mut one, 2);
    assert_eq!((one.line("EXISTS d {d}kept"), keys(&one.groups[0])), (":1\r\n".to_owned(), [1; 2]));
}

#[test]
fn keys_without_deadlines_go_at_once_and_their_parts_follow_though_their_database_is_emptied() {
    let (mut one, mut other) = (group(0..SLOT_COUNT), group(0..0));
    one.line("MSET b 1 d 2");
    one.run(&[b"EVAL", FILL, b"1", b"{d}list"]);
    move_upper(&mut one, &mut other, 1);
    assert_eq!(one.groups[0].values_from(Position::slot_start(0)).count(), 1);
    ["SELECT 1", "SET b 1", "SELECT 0", "FLUSHDB"].into_iter().for_each(|line| drop(one.line(line)));
    let giver = &mut one.groups[0];
    (0..200).for_each(|_| node::app::App::maintain(giver));
    assert!((1..=giver.drawn()).all(|id| giver.parts(id, 0).next().is_none()));
    assert_eq!(giver.owners_from(Position::slot_start(0)).count(), 0);
}

#[test]
fn the_memory_for_rows_follows_the_slots() {
    let (mut one, mut other) = (group(0..SLOT_COUNT), group(0..0));
    [&mut one, &mut other].into_iter().for_each(|cluster| cluster.groups[0].group.saved_bytes_max = 1 << 20);
    let share = |cluster: &FakeCluster| cluster.groups[0].memory_share(1);
    assert_eq!(share(&one), None);
    copy(&mut one.groups[0], &mut other.groups[0], 1);
    assert_eq!([share(&one), share(&other)], [Some(1 << 20), Some(1 << 19)]);
    move_upper(&mut one, &mut other, 2);
    assert_eq!([share(&one), share(&other)], [Some(1 << 19); 2]);
}

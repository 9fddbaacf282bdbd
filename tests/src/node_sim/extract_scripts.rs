//! Scripts about splits whose keys travel as files.

use fastrand::Rng;
use raft::GroupId;
use runtime::probe::take_marks;
use testkit::client::Value;

use super::failover_scripts::calm_leader;
use super::moving_scripts::{Model, await_rest, begin, bulk, expect, regroup};
use super::race_scripts::ask;
use super::script::Script;
use crate::core_sim::trace::Trace;

/// The time in which a node learns the size of a group.
const MEASURED_US: u64 = 300_000;

/// Three nodes with one group and two shards, whose splits all travel as files.
fn one_group(random: &mut Rng, trace: Trace) -> (Script, Model) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.spanning_clients, profile.regroups, profile.shards) = (1, true, 2);
        profile.extracts_all = true;
        (profile.links.jitter_us, profile.links.lost_per_mille) = (profile.links.jitter_us / 12, 0);
    });
    (0..3).for_each(|machine| script.until_done(machine, "DEL none"));
    let model = Model::load(&mut script);
    (script, model)
}

/// Orders the split, and returns the machine that extracts it.
fn begin_split(script: &mut Script) -> usize {
    script.pass(MEASURED_US);
    let leader = calm_leader(script);
    script.until_done(leader, "DEL awake");
    take_marks();
    begin(script, "SPLIT 8000");
    let is_by_files = script.world.table().is_some_and(|table| table.extractor.is_some());
    script.claim(is_by_files, "the split names no extractor");
    leader
}

fn upper_group(script: &Script) -> GroupId {
    script.world.table().map_or(GroupId(1), |table| table.ranges.group(8000))
}

/// Checks that the split has ended in one step, with the keys of its extract.
fn claim_extracted(script: &mut Script) {
    let marks = take_marks();
    let is_used = marks.contains_key("extract.catches_up") && !marks.contains_key("moving.step");
    script.claim(is_used, &format!("the keys have not come by the extract: {marks:?}"));
}

/// Values, parts and deadlines come through, beside writes, a flush, and large values that trade their keys. So they do after a restart.
pub fn keys_come_through_an_extract(mut random: Rng, trace: Trace) {
    let (mut script, mut model) = one_group(&mut random, trace);
    let mut names = ["one", "two"];
    for name in names {
        let elements: String = (0..60).map(|number| format!(" {name}{number:0>300}")).collect();
        expect(&mut script, 0, &format!("SELECT 2; RPUSH {{d}}{name}{elements}"), &Value::Integer(60));
    }
    let short_lived = "SELECT 3; SET {d}brief 1 EX 40; HSET {d}h a 1; HEXPIRE {d}h 40 FIELDS 1 a; SELECT 4; SET {d}old 1; DBSIZE";
    expect(&mut script, 0, short_lived, &Value::Integer(1));
    begin_split(&mut script);
    let (flushes_at, mut step) = (random.u32(..30), 0);
    while script.world.table_unrest().is_some() || step <= flushes_at {
        script.claim(step < 2000, "the split does not end");
        if step == flushes_at {
            expect(&mut script, 0, "SELECT 4; FLUSHDB; SET {d}new 1; DBSIZE", &Value::Integer(1));
        }
        model.write(&mut script, random.usize(..3), &mut random);
        let trade = "SELECT 2; RENAME {d}one {d}spare; RENAME {d}two {d}one; RENAME {d}spare {d}two; DBSIZE";
        expect(&mut script, 0, trade, &Value::Integer(2));
        names.reverse();
        // Without a pause the changes would be too many for an extract.
        script.pass(random.u64(..20_000));
        step += 1;
    }
    claim_extracted(&mut script);
    for _ in 0..2 {
        model.compare(&mut script, 0);
        expect(&mut script, 0, "SELECT 4; KEYS *", &Value::Array(vec![bulk("{d}new")]));
        for (key, name) in ["one", "two"].into_iter().zip(names) {
            let elements = (0..60).map(|number| bulk(&format!("{name}{number:0>300}"))).collect();
            expect(&mut script, 0, &format!("SELECT 2; LRANGE {{d}}{key} 0 -1"), &Value::Array(elements));
        }
        (0..3).for_each(|machine| script.cut_power(machine));
        (0..3).for_each(|machine| script.restart(machine));
        ["SET b 1", "DEL b", "SET d 1", "DEL d"].into_iter().for_each(|line| script.until_done(0, line));
    }
    script.pass(45_000_000);
    expect(&mut script, 0, "SELECT 3; DBSIZE", &Value::Integer(0));
    script.end();
}

/// A part that changes without its key's head is sent again.
pub fn parts_change_beside_an_extract(mut random: Rng, trace: Trace) {
    let (mut script, _) = one_group(&mut random, trace);
    expect(&mut script, 0, "SETRANGE {d}long 70000 end", &Value::Integer(70_003));
    expect(&mut script, 0, "SETRANGE {d}long 0 00000000", &Value::Integer(70_003));
    begin_split(&mut script);
    let mut step = 0;
    while script.world.table_unrest().is_some() {
        expect(&mut script, 0, "GETRANGE {d}long 0 7", &bulk(&format!("{step:08}")));
        step += 1;
        expect(&mut script, 0, &format!("SETRANGE {{d}}long 0 {step:08}"), &Value::Integer(70_003));
    }
    claim_extracted(&mut script);
    script.end();
}

/// Slots have left a group and come back. Their keys of that time are still in its files, and stay out of an extract.
pub fn an_extract_has_no_deleted_range(mut random: Rng, trace: Trace) {
    let (mut script, model) = one_group(&mut random, trace);
    // With few deadlines among the keys, a range tombstone takes them.
    let keys: String = (0..500).map(|number| format!(" {{d}}{number} 1")).collect();
    expect(&mut script, 0, &format!("SELECT 2; MSET{keys}; DBSIZE"), &Value::Integer(500));
    // With enough other keys, no compaction drops them.
    for number in 1..=10 {
        expect(
            &mut script,
            0,
            &format!("SELECT 2; SET {{b}}{number} {number:0>30000}; DBSIZE"),
            &Value::Integer(500 + number),
        );
    }
    (0..3).for_each(|machine| script.save(machine));
    regroup(&mut script, "SPLIT 8000");
    expect(&mut script, 0, "SELECT 2; DEL {d}7", &Value::Integer(1));
    regroup(&mut script, "MERGE 2 1");
    begin_split(&mut script);
    await_rest(&mut script);
    expect(&mut script, 0, "SELECT 2; EXISTS {d}7 {d}8", &Value::Integer(1));
    model.compare(&mut script, 0);
    script.end();
}

/// The extractor is lost at any moment, for a while or for long. The split ends without it, and nothing is lost.
pub fn a_split_outlives_its_extractor(mut random: Rng, trace: Trace) {
    let (mut script, mut model) = one_group(&mut random, trace);
    for round in 0..3 {
        let extractor = begin_split(&mut script);
        script.pass(random.u64(..round * 400_000 + 1));
        script.cut_power(extractor);
        let (other, returns_soon) = ((extractor + 1) % 3, round > 0 && random.bool());
        if returns_soon {
            script.restart(extractor);
        }
        script.wait("the end of the split", |script| upper_group(script) != GroupId(1));
        ["SET b 1", "DEL b", "SET d 1", "DEL d"].into_iter().for_each(|line| script.until_done(other, line));
        model.write(&mut script, other, &mut random);
        model.compare(&mut script, other);
        script.restart(extractor);
        let upper = upper_group(&script);
        await_rest(&mut script);
        regroup(&mut script, &format!("MERGE {upper} 1"));
    }
    script.end();
}

/// A split is cancelled at any moment. Then one meets too many changes for its extract, and ends by steps.
pub fn an_extract_is_given_up(mut random: Rng, trace: Trace) {
    let (mut script, model) = one_group(&mut random, trace);
    begin_split(&mut script);
    script.pass(random.u64(..300_000));
    script.until_done(0, "RINGRAFT GROUP CANCEL 1");
    await_rest(&mut script);
    if let upper @ GroupId(2..) = upper_group(&script) {
        regroup(&mut script, &format!("MERGE {upper} 1"));
    }
    let groups = script.world.groups();
    script.claim(groups.len() == 2, &format!("{groups:?} are left"));

    begin_split(&mut script);
    script.pass(random.u64(100_000..200_000));
    let keys: String = (0..400).map(|number| format!(" {{d}}{number} 1")).collect();
    expect(&mut script, 0, &format!("SELECT 2; MSET{keys}; DBSIZE"), &Value::Integer(400));
    await_rest(&mut script);
    script.claim(take_marks().contains_key("moving.step"), "the changes were not too many");
    let reply = ask(&mut script, 0, "SELECT 2; KEYS *");
    script.claim(reply.items().map(<[Value]>::len) == Some(400), "keys are lost");
    model.compare(&mut script, 0);
    script.end();
}

/// A split by files empties no client's cache, and neither does one that is cancelled.
pub fn caches_outlive_an_extract(mut random: Rng, trace: Trace) {
    let (mut script, _) = one_group(&mut random, trace);
    script.send(random.usize(..3), &["HELLO 3", "CLIENT TRACKING ON", "GET {d}cached"].map(String::from));
    script.send_more(3, &["PING".to_owned()]);
    begin_split(&mut script);
    if random.bool() {
        script.until_done(0, "RINGRAFT GROUP CANCEL 1");
    }
    await_rest(&mut script);
    script.pass(1_000_000);
    let is_emptied = script.world.caller.heard.windows(10).any(|word| word == b"invalidate");
    script.claim(script.is_connected() && !is_emptied, "the cache is emptied");
    script.replies(0);
    script.end();
}

/// Some disks have no room for the extract. The split does not wait for them with an unfounded group.
pub fn a_split_does_not_await_a_small_disk(mut random: Rng, trace: Trace) {
    let (mut script, model) = one_group(&mut random, trace);
    let extractor = begin_split(&mut script);
    let small = Vec::from_iter((1..=random.usize(1..3)).map(|step| (extractor + step) % 3));
    small.iter().for_each(|machine| script.disk(*machine).set_free_bytes(Some(0)));
    script.wait("a founded group", |script| {
        script.world.table().is_some_and(|table| table.unfounded() != Some(GroupId(2)))
    });
    small.iter().for_each(|machine| script.disk(*machine).set_free_bytes(None));
    await_rest(&mut script);
    model.compare(&mut script, 0);
    script.end();
}

//! Scripts about what clients have and hear while groups change. docs/internals/groups.md lists the state of a group.
//!
//! The tag `{b}` is in the lower half of the slots, and `{d}` in the upper one.

use fastrand::Rng;
use raft::GroupId;
use testkit::client::Value;

use super::failover_scripts::{calm_leader, lines};
use super::moving_scripts::{await_rest, begin, bulk, expect, one_group, regroup};
use super::profile::Placement;
use super::race_scripts::ask;
use super::script::Script;
use crate::core_sim::trace::Trace;

/// A split, and a merge in each direction.
const CHANGES: [&str; 4] = ["SPLIT 8192", "MERGE 2 1", "SPLIT 8192", "MERGE 1 3"];

/// Four nodes, so that each group has a guest.
pub(super) fn with_guest(random: &mut Rng, trace: Trace) -> Script {
    let mut script = Script::begin(random.fork(), trace, 4, |profile| {
        (profile.spanning_clients, profile.regroups, profile.links.lost_per_mille) = (1, true, 0);
        profile.placement =
            Some(Placement { replicas: 3, zones: 0, replace_after_us: 600_000_000, is_restless: false });
    });
    script.until_done(0, "RINGRAFT BALANCE OFF");
    super::placing_scripts::settle(&mut script);
    script.until_done(0, "DEL awake");
    script
}

fn each(count: u32, line: impl FnMut(u32) -> String) -> String {
    Vec::from_iter((0..count).map(line)).join("; ")
}

/// A cache near its limit loses no key and refuses no write.
pub fn moves_evict_nothing(mut random: Rng, trace: Trace) {
    let mut script = with_guest(&mut random, trace);
    ask(&mut script, 0, &each(80, |key| format!("SET user:{key} {key:01000}")));
    for change in CHANGES {
        let policy = if random.u8(..3) == 0 { "noeviction" } else { "allkeys-lru" };
        script.until_done(0, &format!("CONFIG SET maxmemory 100k maxmemory-policy {policy}"));
        script.pass(2_000_000);
        script.send_aside(0, &format!("RINGRAFT GROUP {change}"));
        let until_us = script.now_us() + 1_500_000;
        while script.now_us() < until_us {
            expect(&mut script, random.usize(..4), "SETRANGE user:1 0 x", &Value::Integer(1000));
        }
        await_rest(&mut script);
        expect(&mut script, 0, "DBSIZE", &Value::Integer(80));
    }
    script.end();
}

/// A key that cannot be evicted fills more than its group's share. Hot keys stay there, since another group has unused ones.
pub fn the_coldest_keys_of_all_groups_go_first(mut random: Rng, trace: Trace) {
    let mut script = with_guest(&mut random, trace);
    regroup(&mut script, "SPLIT 8192");
    ask(&mut script, 0, &each(120, |item| format!("RPUSH {{b}}jobs {item:01000}")));
    script.until_done(
        0,
        &format!(
            "CONFIG SET maxmemory 200k maxmemory-policy volatile-{}",
            if random.bool() { "lru" } else { "lfu" }
        ),
    );
    let mut misses = 0;
    for round in 0..60 {
        ask(&mut script, 0, &each(20, |key| format!("SET cold{round}:{key} {key:0100} EX 9999")));
        let values =
            ask(&mut script, 0, &format!("MGET {}", each(40, |key| format!("hot{key}")).replace(';', "")));
        for (key, _) in
            values.items().into_iter().flatten().enumerate().filter(|(_, value)| **value == Value::Null)
        {
            misses += u32::from(round > 0);
            ask(&mut script, 0, &format!("SET hot{key} {key:0100} EX 9999"));
        }
        script.pass(300_000);
    }
    let keys = ask(&mut script, 0, "DBSIZE");
    script.claim(
        misses < 60 && matches!(keys, Value::Integer(300..750)),
        &format!("{misses} of 2,400 reads miss, with {keys:?} keys"),
    );
    script.end();
}

/// Each piece of a group's state, with a command that shows it and that command's reply.
fn load_state(script: &mut Script) -> Vec<(String, Value)> {
    script.until_done(
        0,
        "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0 lfu-decay-time 0 notify-keyspace-events E$",
    );
    ask(
        script,
        0,
        r##"FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function(k) return k[1] end)""##,
    );
    let digest = ask(script, 0, r#"SCRIPT LOAD "return KEYS[1]""#).text().unwrap_or_default();
    let mut questions = Vec::new();
    for tag in ["{b}", "{d}"] {
        ask(
            script,
            0,
            &format!(
                "SET {tag}s v EX 9999; HSET {tag}h f v; HEXPIRE {tag}h 9999 FIELDS 1 f; SELECT 3; SET {tag}s three"
            ),
        );
        ask(
            script,
            0,
            &format!("XADD {tag}x 1 f v; XGROUP CREATE {tag}x g 0; XREADGROUP GROUP g c STREAMS {tag}x >"),
        );
        ask(script, 0, &each(20, |item| format!("RPUSH {tag}l {item:01000}; INCR {tag}used")));
        let all = [
            "PEXPIRETIME #s",
            "HPEXPIRETIME #h FIELDS 1 f",
            "SELECT 3; GET #s",
            "XPENDING #x g",
            "LINDEX #l 19",
            "OBJECT FREQ #used",
            "FCALL f 1 #s",
        ];
        questions.extend(
            all.map(|line| line.replace('#', tag)).into_iter().chain([format!("EVALSHA {digest} 1 {tag}s")]),
        );
    }
    questions.push("MULTI; OBJECT FREQ {b}used; OBJECT FREQ {d}used; EXEC".to_owned());
    let with_reply = |line: String| {
        let reply = ask(script, 0, &line);
        script.claim(reply.error_code().is_none(), &format!("{line}: {reply:?}"));
        (line, reply)
    };
    questions.into_iter().map(with_reply).collect()
}

/// All state comes through each change, also at a node that sleeps meanwhile. A client there hears of every write, or is closed.
pub fn all_state_comes_through_each_change(mut random: Rng, trace: Trace) {
    let mut script = with_guest(&mut random, trace);
    let state = load_state(&mut script);
    for change in CHANGES.map(Some).into_iter().chain([None]) {
        let (own, sleeps) = (random.usize(1..4), random.bool() && change.is_some());
        let keys = Vec::from_iter((0..10).map(|key| format!("{}k{key}", ["{b}", "{d}"][key % 2])));
        script.send(
            own,
            &lines(&[
                "HELLO 3",
                "CLIENT TRACKING ON",
                &format!("MGET {}", keys.join(" ")),
                "SUBSCRIBE __keyevent@0__:set",
            ]),
        );
        script.send_more(4, &lines(&["BLPOP {d}jobs 0"]));
        script.pass(1_500_000);
        if sleeps {
            script.pause(own, random.u64(300_000..4_000_000));
        }
        match change {
            Some(change) => script.send_aside(0, &format!("RINGRAFT GROUP {change}")),
            None => {
                let (holders, guests): (Vec<_>, Vec<_>) =
                    (0..4).partition(|machine| script.world.is_holder(*machine, GroupId(3)));
                script.send_aside(
                    0,
                    &format!("RINGRAFT MEMBER MOVE 3 {} {}", holders[random.usize(..3)] + 1, guests[0] + 1),
                );
            }
        }
        for key in &keys {
            if sleeps {
                script.until_done(0, &format!("SET {key} 1"));
            } else {
                script.send_aside(0, &format!("SET {key} 1"));
                script.pass(random.u64(1000..60_000));
            }
        }
        script.pass(6_000_000);
        await_rest(&mut script);
        script.until_done(0, "RPUSH {d}jobs job");
        script.pass(2_000_000);
        claim_heard(&mut script, &keys, sleeps);
        ask(&mut script, 0, "DEL {d}jobs");
        state.iter().for_each(|(line, right)| expect(&mut script, own, line, right));
    }
    for machine in 0..4 {
        if script.world.is_holder(machine, GroupId(3)) {
            script.lead_group(GroupId(3), machine);
            state.iter().for_each(|(line, right)| expect(&mut script, machine, line, right));
        }
    }
    script.end();
}

fn claim_heard(script: &mut Script, keys: &[String], may_be_closed: bool) {
    let (is_open, heard) = (script.is_connected(), script.replies(0));
    let of_kind = |kind: &str| {
        Vec::from_iter(
            heard
                .iter()
                .filter_map(Value::items)
                .filter(|words| words[0] == bulk(kind))
                .filter_map(<[Value]>::last),
        )
    };
    let (events, invalidated) = (of_kind("message"), of_kind("invalidate"));
    let is_told = |key: &String| {
        events.contains(&&bulk(key))
            && invalidated.iter().any(|some| some.items().is_none_or(|some| some.contains(&bulk(key))))
    };
    let has_all = keys.iter().all(is_told) && of_kind("{d}jobs").len() == 1;
    script.claim(
        if is_open { has_all } else { may_be_closed },
        &format!("a client hears {heard:?}, and is open: {is_open}"),
    );
}

/// A script that was sent once stays known to its connection, and its messages keep their order, whichever group has its key.
pub fn scripts_keep_their_names_and_their_order(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    [1, 2, 0, 1, 2, 0].into_iter().for_each(|machine| script.lead(machine));
    regroup(&mut script, "SPLIT 8192");
    // A shorter text would travel with each call.
    let text = format!("return(redis.call('publish','news',redis.call('incr',KEYS[1])))--{:0512}", 0);
    let digest = ask(&mut script, 0, &format!("EVAL \"return(redis.sha1hex(ARGV[1]))\" 0 \"{text}\""))
        .text()
        .unwrap_or_default();
    let by_name = format!("EVALSHA {digest} 1 b");
    (0..3).for_each(|machine| {
        drop(ask(&mut script, machine, &format!("EVAL \"{text}\" 1 b; {by_name}; {by_name}")))
    });
    script.send(0, &lines(&["SUBSCRIBE news"]));
    script.pass(2_000_000);
    // The messages of the third node reach the subscriber long after a step of the merge has ended.
    (0..3).for_each(|group| script.lead_group(GroupId(group), 1));
    script.hear_late(0, 1, 150_000);
    script.send_aside(0, "RINGRAFT GROUP MERGE 1 2");
    let mut calls = 60;
    while script.world.table().is_some_and(|table| !table.ranges.slots(GroupId(1)).is_empty()) {
        calls += 1;
        script.send_aside(calls % 3, &by_name);
        script.pass(random.u64(..4000));
    }
    script.pass(2_000_000);
    for call in 0..60 {
        script.send_aside(call % 3, &by_name);
        script.pass(random.u64(..600));
    }
    end_with_sorted_messages(script, calls);
}

/// The messages of scripts on one key keep their order while a split turns some of those scripts into cross-group transactions.
pub fn scripts_keep_their_order_when_a_split_parts_their_keys(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    let publish = "redis.call('publish','news',redis.call('incr',KEYS[1]))";
    let forms =
        [format!("EVAL \"{publish}\" 1 b"), format!("EVAL \"{publish}redis.call('incr',KEYS[2])\" 2 b a")];
    script.send(0, &lines(&["SUBSCRIBE news"]));
    script.pass(2_000_000);
    (0..2).for_each(|group| script.lead_group(GroupId(group), 1));
    script.hear_late(0, 1, 50_000);
    script.send_aside(1, "RINGRAFT GROUP SPLIT 8192");
    let (mut calls, mut after_split) = (0, 0);
    while after_split < 60 {
        calls += 1;
        after_split +=
            u32::from(script.world.table().is_some_and(|table| table.ranges.slots(GroupId(1)).len() == 8192));
        script.send_aside(random.usize(..3), &forms[random.usize(..2)]);
        script.pass(random.u64(..8000));
    }
    end_with_sorted_messages(script, calls);
}

/// The messages of scripts on one key keep their order in pipelines over two groups, also after either group has a new leader.
pub fn pipelines_keep_the_order_of_their_messages(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    regroup(&mut script, "SPLIT 8192");
    let count = "redis.call('publish','news',redis.call('incr',KEYS[1]))";
    let counting =
        [format!("EVAL \"{count}\" 1 b"), format!("EVAL \"{count}redis.call('incr',KEYS[2])\" 2 b a")];
    let others = [
        "INCR a",
        "EVAL \"redis.call('publish','other',redis.call('incr',KEYS[1]))\" 1 a",
        "PUBLISH other 0",
    ];
    script.send(0, &lines(&["SUBSCRIBE news"]));
    script.pass(2_000_000);
    script.hear_late(0, 1, 20_000);
    for _ in 0..3 {
        for _ in 0..10 {
            let pipeline =
                [(); 2].map(|()| format!("{}\r\n{}", others[random.usize(..3)], counting[random.usize(..2)]));
            script.send_aside(random.usize(..3), &pipeline.join("\r\n"));
            script.pass(random.u64(..8000));
            script.send_aside(random.usize(..3), &counting[0]);
            script.pass(random.u64(..60_000));
        }
        script.pass(2_000_000);
        script.lead_group(GroupId(random.u32(1..3)), random.usize(..3));
    }
    end_with_sorted_messages(script, 90);
}

/// Checks that the subscriber has heard `calls` ascending numbers.
fn end_with_sorted_messages(mut script: Script, calls: usize) {
    let heard = Vec::from_iter(
        script
            .replies(calls + 1)
            .iter()
            .skip(1)
            .filter_map(|push| push.items()?.last()?.text()?.parse::<u32>().ok()),
    );
    script.claim(heard.len() == calls && heard.is_sorted(), &format!("the messages are {heard:?}"));
    script.end();
}

/// A WATCH whose keys a split parts on its way holds, and still sees a write.
pub fn a_watch_is_parted_with_its_keys(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    script.send_aside(0, "RINGRAFT GROUP SPLIT 8192");
    for _ in 0..40 {
        let is_changed = random.u8(..4) == 0;
        script.send(random.usize(..3), &lines(&["WATCH b d"]));
        script.send_more(1, &lines(&[if is_changed { "INCR d" } else { "PING" }, "MULTI", "INCR b", "EXEC"]));
        let replies = script.replies(4);
        script
            .claim(replies[3].items().is_none() == is_changed, &format!("the transaction gets {replies:?}"));
    }
    script.end();
}

/// A move ends though one database is filled and flushed all the time, and no flushed key comes back.
pub fn a_move_outlives_the_flushes_of_one_database(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    ask(&mut script, 0, &format!("SELECT 5; {}", each(150, |key| format!("SET {{d}}{key} {key:0200}"))));
    for change in CHANGES {
        let (db, mut round) = ([0, 9][random.usize(..2)], 0);
        begin(&mut script, change);
        while script.world.table_unrest().is_some() {
            round += 1;
            script.claim(round < 300, &format!("{change} does not end"));
            ask(&mut script, random.usize(..3), &format!("SELECT {db}; FLUSHDB; SET {{d}}{round} 1"));
            script.pass(random.u64(50_000..150_000));
            expect(
                &mut script,
                0,
                &format!("SELECT {db}; KEYS *"),
                &Value::Array(vec![bulk(&format!("{{d}}{round}"))]),
            );
        }
        expect(&mut script, 0, "SELECT 5; DBSIZE", &Value::Integer(150));
    }
    script.end();
}

/// A split, a merge and a removal are cancelled at any point, also as a node dies. No key and no empty group is left behind.
pub fn changes_are_cancelled(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    ask(&mut script, 0, &each(400, |key| format!("SET {key} {key:0200}")));
    for _ in 0..4 {
        let (from, change) = match script.world.groups().into_iter().find(|group| group.0 > 1) {
            Some(upper) => (upper.0, format!("MERGE {upper} 1")),
            None => (1, "SPLIT 1".to_owned()),
        };
        script.send_aside(0, &format!("RINGRAFT GROUP {change}"));
        script.wait("the order", |script| script.world.table_unrest().is_some());
        script.pass(random.u64(..2) * random.u64(..600_000));
        ask(&mut script, 0, &format!("RINGRAFT GROUP CANCEL {from}"));
        if random.bool() {
            script.restart(random.usize(1..3));
        }
        await_rest(&mut script);
        calm_leader(&mut script);
        let ranges = script.world.table().expect("a node runs").ranges.clone();
        script.claim(
            ranges.by_id().all(|range| !range.slots.is_empty()) && ranges.slots(GroupId(1)).len() > 1,
            &format!("the groups are {ranges:?}"),
        );
        script.until_done(0, "DEL awake");
        expect(&mut script, 0, "DBSIZE", &Value::Integer(400));
    }
    script.kill(2);
    script.pass(4_000_000);
    script.until_done(0, "RINGRAFT MEMBER REMOVE 2");
    script.pass(random.u64(..3_000_000));
    script.until_done(0, "RINGRAFT MEMBER KEEP 2");
    script.restart(2);
    script.pass(5_000_000);
    let is_kept =
        script.voters() == 3 && script.world.machines[1].running().is_some_and(|node| node.is_active());
    script.claim(is_kept, "node 2 does not stay");
    script.end();
}

//! Scripts about bundles and rounds. The witness compares each answer with that of the third machine, which applies in series.

use fastrand::Rng;
use testkit::client::Value;

use super::long_work::LONG_US;
use super::moving_scripts;
use super::profile::Profile;
use super::script::Script;
use crate::core_sim::trace::Trace;

const MS: u64 = 1000;

/// Three machines of three shards, the first of which leads.
fn begin(random: &mut Rng, trace: Trace) -> Script {
    begin_with(random, trace, |_| {})
}

fn begin_with(random: &mut Rng, trace: Trace, change: impl FnOnce(&mut Profile)) -> Script {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.has_bundles, profile.shards) = (true, 3);
        (profile.links.lost_per_mille, profile.links.delay_us, profile.links.jitter_us) = (0, 200, 0);
        change(profile);
    });
    script.pass(2000 * MS + random.u64(..100 * MS));
    script.lead(0);
    script.put(0, "k", "old");
    let rounds =
        script.world.machines[0].running().map(|node| node.directory().metrics(0).rounds_total.get());
    script.claim(rounds > Some(0), "a SET has taken no round");
    script
}

/// The names of `count` set members, separated by spaces: `m0 m1 ...`.
fn members(count: usize) -> String {
    Vec::from_iter((0..count).map(|number| format!("m{number}"))).join(" ")
}

fn claim_reply(script: &mut Script, machine: usize, line: &str, expected: &Value) {
    let seen = script.ask_at_once(machine, line);
    script.claim(seen.as_ref() == Some(expected), &format!("{line} gives {seen:?}"));
}

/// A write in a round wakes a blocked client, and breaks a watch.
pub fn a_round_tells_waiters_and_watchers(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace);
    for machine in [0, 1, 0] {
        script.block(machine, "BLPOP jobs 0");
        script.ask_at_once(0, "RPUSH jobs one");
        script.pass(100 * MS);
        claim_reply(&mut script, 0, "LLEN jobs", &Value::Integer(0));
        script.send(machine, &["WATCH k".to_owned()]);
        script.pass(100 * MS);
        script.send_aside(1, "SET k new");
        script.pass(100 * MS);
        script.send_more(1, &["MULTI", "SET never 1", "EXEC"].map(String::from));
        let count = script.replies(3).len();
        script.claim(count == 3, "the transaction is not answered");
        claim_reply(&mut script, 0, "EXISTS never", &Value::Integer(0));
    }
    script.end();
}

/// Each bundle of a round has its own time, and a read sees no key beyond its deadline.
pub fn bundles_keep_their_times(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace);
    for machine in [0, 1, 0, 1] {
        script.ask_at_once(machine, "SET brief 1 PX 30");
        script.pass(35 * MS);
        claim_reply(&mut script, machine, "EXISTS brief", &Value::Integer(0));
    }
    (0..3).for_each(|machine| script.slow_log(machine, 200 * MS));
    for number in 0..30 {
        script.send_aside(number % 2, "INCR n\r\nPEXPIRE n 20 NX\r\nPEXPIRETIME n\r\nINCR n");
        script.pass(3 * MS);
    }
    script.pass(3000 * MS);
    claim_reply(&mut script, 0, "DBSIZE", &Value::Integer(1));
    script.end();
}

/// Large sets give the same members on all replicas: in bundles and in scripts, after a restart, and under new names.
pub fn partitions_draw_alike_on_all_replicas(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace);
    let (members, each) =
        (members(200), |shape: &str| Vec::from_iter((0..8).map(|set| shape.replace('#', &set.to_string()))));
    script.pipeline(0, &each(&format!("SADD s# {members}")));
    for step in 0..3 {
        script.pipeline(0, &[vec!["SPOP s0".to_owned(); 5], each("SPOP s#")].concat());
        script.ask_at_once(0, "SPOP s1");
        if step == 1 {
            script.save(2);
            script.pass(500 * MS);
            script.restart(2);
            script.wait_has_all(2);
            script.pipeline(0, &each("SPOP s#"));
        }
        let popped = script
            .ask_at_once(0, "EVAL \"return redis.call('SPOP','s2')\" 0")
            .and_then(|member| member.text());
        script.claim(
            popped.as_ref().is_some_and(|member| member.starts_with('m')),
            &format!("the script pops {popped:?}"),
        );
        claim_reply(
            &mut script,
            0,
            &format!("SISMEMBER s2 {}", popped.unwrap_or_default()),
            &Value::Integer(0),
        );
    }
    script.pipeline(0, &[each("SADD s# last"), each("RENAME s# other#")].concat());
    let removed = script.pipeline(1, &each("SREM other# last"));
    script.claim(removed == vec![Value::Integer(1); 8], &format!("SREM gives {removed:?}"));
    script.end();
}

/// A read follows its connection's write, though that is in another bundle.
pub fn a_connection_has_one_bundle_under_way(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace);
    (0..3).for_each(|machine| script.slow_log(machine, 200 * MS));
    script.send(0, &["SET fresh 1".to_owned()]);
    script.pass(20 * MS);
    script.send_more(0, &["EXISTS fresh".to_owned()]);
    let replies = script.replies(2);
    script.claim(replies.last() == Some(&Value::Integer(1)), &format!("the replies are {replies:?}"));
    script.end();
}

/// A leader that is cut off answers no bundle of reads in the round of an earlier entry.
pub fn a_round_takes_no_read_without_proof(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace);
    script.world.weather.slow(|_, to| if to == 0 { 300 * MS } else { 0 });
    script.send_aside(0, "SET other 2");
    script.pass(50 * MS);
    script.world.weather.slow(|from, to| if from == 0 || to == 0 { 3000 * MS } else { 0 });
    script.send(0, &["GET k".to_owned()]);
    script.pass(500 * MS);
    let has_committed = script.holds(0, "other").is_some();
    script
        .claim(has_committed && !script.has_reply(), "the entry has not committed, or the read is answered");
    script.heal();
    script.end();
}

/// The bundles of a follower arrive late, within the first split. None changes its key between the last copy and the hand-over.
pub fn a_split_loses_no_write_of_a_bundle(mut random: Rng, trace: Trace) {
    let (mut script, count) = (begin_with(&mut random, trace, |profile| profile.regroups = true), 300);
    script.world.weather.slow(|from, _| if from == 1 { 700 * MS } else { 2 * MS });
    for step in 0..count {
        if step == 250 {
            script.send_aside(0, "RINGRAFT GROUP SPLIT 8192");
        }
        script.send_aside(1, "INCR {d}count");

        script.pass(3 * MS);
    }
    script.pass(1000 * MS);
    script.heal();
    moving_scripts::await_rest(&mut script);
    script.pass(3000 * MS);
    claim_reply(&mut script, 0, "INCRBY {d}count 0", &Value::Integer(count));
    script.end();
}

/// A script that leaves its partition, draws a number or publishes runs alone, and takes effect once.
pub fn unfit_scripts_leave_their_bundles(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace);
    let members = members(100);
    script.pipeline(0, &["a", "b"].map(|set| format!("SADD {set} {members}")));
    for (machine, count) in [(0, 1), (1, 2), (0, 3)] {
        let stray = "EVAL \"redis.call('INCR',KEYS[1]) return redis.call('INCR','far')\" 1 near";
        claim_reply(&mut script, machine, stray, &Value::Integer(count));
        claim_reply(&mut script, machine, "INCRBY near 0", &Value::Integer(count));
        script.pipeline(0, &vec!["SPOP a".to_owned(); 5]);
        let popped = script.ask_at_once(machine, "EVAL \"return redis.call('SPOP',KEYS[1])\" 1 b");
        let member = popped.and_then(|member| member.text()).unwrap_or_default();
        claim_reply(&mut script, 0, &format!("SISMEMBER b {member}"), &Value::Integer(0));
    }
    script.send(1, &["SUBSCRIBE news".to_owned()]);
    script.pass(500 * MS);
    script.send_aside(0, "EVAL \"redis.call('PUBLISH','news','hello')\" 1 near");
    let count = script.replies(2).len();
    script.claim(count == 2, "the script's message is lost");
    script.end();
}

/// The leader dies at some point of a follower's bundle of scripts. Each script takes effect once, and gets its own reply.
pub fn bundled_scripts_outlast_their_leader(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace);
    let lines = Vec::from_iter(
        (0..12).map(|number| format!("EVAL \"return 10*redis.call('INCR',KEYS[1])\" 1 c{}", number / 2)),
    );
    runtime::probe::take_marks();
    let began_us = script.now_us();
    let mut replies = script.pipeline(1, &lines);
    let took_us = script.now_us() - began_us;
    script.claim(runtime::probe::take_marks().contains_key("round.decides"), "no round has decided");
    script.send(1, &lines);
    script.pass(random.u64(..=took_us));
    script.restart(0);
    replies.extend(script.replies(lines.len()));
    replies.extend(script.pipeline(1, &lines));
    let expected = (0..36).map(|place| Value::Integer(10 * (place / 12 * 2 + place % 2 + 1)));
    script.claim(expected.eq(replies.iter().cloned()), &format!("the scripts give {replies:?}"));
    script.end();
}

/// SCRIPT KILL ends a script in a bundle, on a worker or in series. The other commands of that bundle take effect once.
pub fn a_script_in_a_bundle_can_be_killed(mut random: Rng, trace: Trace) {
    let mut script = begin_with(&mut random, trace, |profile| profile.work_unit_us = 1);
    let endless = "EVAL \"redis.call('INCR',KEYS[1]) while true do end\" 1 n";
    let lines = ["MSET a 1 b 2 c 3", "INCR n", endless, "EVAL \"return redis.call('INCR',KEYS[1])\" 1 n"];
    for (leader, origin, count) in [(0, 0, 1), (0, 1, 3), (2, 1, 5)] {
        script.lead(leader);
        script.put(origin, "k", "new");
        runtime::probe::take_marks();
        script.send(origin, &lines.map(String::from));
        script.pass(30 * MS);
        script.claim(
            !runtime::probe::take_marks().contains_key("bundle.returned"),
            "the script has left its bundle",
        );
        script.send_aside(random.usize(..3), "SCRIPT KILL");
        let replies = script.replies(lines.len());
        let is_right = matches!(&replies[..], [_, Value::Integer(first), killed, Value::Integer(last)]
            if (*first, *last) == (count, count + 1) && *killed == Value::Error(redis::KILLED.into()));
        script.claim(is_right, &format!("the pipeline gives {replies:?}"));
    }
    script.end();
}

/// Bundles of scripts arrive faster than they are decided. A write between them is passed by one batch at most.
pub fn bundles_of_scripts_starve_no_request(mut random: Rng, trace: Trace) {
    let mut script = begin_with(&mut random, trace, |profile| profile.work_unit_us = 1);
    // It takes 70 ms, so a round has time for six.
    let slow = "EVAL \"for i=1,560000 do end return redis.call('INCR',KEYS[1])\" 1 n";
    for step in 0..40 {
        script.send_aside(0, slow);
        if step == 10 {
            script.send(0, &["GETDEL n".to_owned()]);
        }
        script.pass(if step < 10 { 6 * MS } else { 50 * MS });
    }
    let passed = script.replies(1).pop().and_then(|count| count.text()?.parse::<u32>().ok());
    script.claim(passed.is_some_and(|count| count <= 20), &format!("{passed:?} scripts have come first"));
    script.pass(5000 * MS);
    script.end();
}

/// A write or a script begins in a round, and needs longer than a deadline. Both get their answers at any node, and so do the writes
/// of other connections that wait meanwhile. A worker applies the first write, while the owner may take the later work over.
pub fn requests_wait_for_a_long_round(random: Rng, trace: Trace) {
    wait_for_long_rounds(random, trace, |_| {});
}

/// The same with a deadline that ends before a share is 100 ms old.
pub fn a_long_round_outlasts_a_short_deadline(random: Rng, trace: Trace) {
    wait_for_long_rounds(random, trace, |profile| profile.deadline_us = 80 * MS);
}

fn wait_for_long_rounds(mut random: Rng, trace: Trace, change: impl FnOnce(&mut Profile)) {
    let mut script = begin_with(&mut random, trace, |profile| {
        profile.work_unit_us = 200;
        change(profile);
    });
    script.until_done(0, "CONFIG SET busy-reply-threshold 60000");
    let members = members(1000);
    let (plain, scripted) = ("SADD", "EVAL \"return redis.call('SADD',KEYS[1],unpack(ARGV))\" 1");
    let first = random.usize(..2);
    let works = [(plain, first), (plain, 1 - first), (scripted, 0), (scripted, 1)];
    for (count, (command, machine)) in (1..).zip(works) {
        script.pass(10_000 * MS); // the shards make bundles again
        runtime::probe::take_marks();
        let began_us = script.now_us();
        script.send(machine, &[format!("{command} s{count} {members}")]);
        script.pass(100 * MS);
        script.claim(runtime::probe::take_marks().contains_key("round.forked"), "no round has begun");
        (0..2).for_each(|other| script.send_aside(other, "INCR n"));
        let (replies, took_us) = (script.replies(1), script.now_us() - began_us);
        script.claim(replies == [Value::Integer(1000)], &format!("work {count} gives {replies:?}"));
        script.claim(took_us > LONG_US, &format!("work {count} is meant to be long, and took {took_us} us"));
        script.pass(500 * MS);
        claim_reply(&mut script, 0, "INCRBY n 0", &Value::Integer(2 * count));
    }
    script.end();
}

/// A worker of machine 0 needs seconds for one write, and leaves nothing to the owner.
pub fn a_worker_applies_a_long_write(mut random: Rng, trace: Trace) {
    let mut script = begin_with(&mut random, trace, |profile| profile.work_unit_us = 200);
    let applied_by_workers = |script: &mut Script| -> u64 {
        let directory = script.world.machines[0].running().expect("nothing stops it").directory();
        (0..3).map(|shard| directory.metrics(shard).round_commands_total.get()).sum()
    };
    let before = applied_by_workers(&mut script);
    let replies = script.pipeline(0, &[format!("SADD s {}", members(1000))]);
    script.claim(replies == [Value::Integer(1000)], &format!("the write gives {replies:?}"));
    let count = applied_by_workers(&mut script) - before;
    script.claim(count == 1, &format!("the workers have applied {count} commands"));
    script.end();
}

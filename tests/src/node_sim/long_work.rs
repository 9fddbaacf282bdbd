//! Scripts about commands that take longer than an election timeout and a deadline.

use fastrand::Rng;
use testkit::client::Value;

use super::machine::Process;
use super::script::{GROUP, Script};
use super::world::World;
use crate::core_sim::trace::Trace;

/// The members of the set, and the calls of the script.
const COUNT: i64 = 1000;
/// Longer than a request's deadline, with the grace of a node that has passed it on.
pub(super) const LONG_US: u64 = 3_200_000;

/// Three nodes on which a thousand elements take seconds.
fn three_slow(random: &mut Rng, trace: Trace) -> Script {
    three_slow_with(random, trace, super::profile::DEADLINE_US)
}

fn three_slow_with(random: &mut Rng, trace: Trace, deadline_us: u64) -> Script {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.work_unit_us, profile.links.lost_per_mille, profile.deadline_us) = (200, 0, deadline_us);
    });
    (0..3).for_each(|machine| script.until_done(machine, "HDEL h f"));
    script.until_done(0, "CONFIG SET busy-reply-threshold 60000");
    script
}

/// A long write, a long script and a pipeline of shorter ones cost no election. They get their answers at any node,
/// and so do the commands that wait behind them.
pub fn long_work_keeps_the_leader(mut random: Rng, trace: Trace) {
    let mut script = three_slow(&mut random, trace);
    script.pass(8_000_000); // the group has gone to its preferred leader
    let leader = script.leader().expect("the group has just taken a request");
    let members: Vec<String> = (0..COUNT).map(|member| format!("m{member}")).collect();
    let calls =
        |count| format!("EVAL \"for i=1,{count} do redis.call('exists','k'..i) end return {count}\" 0");
    let works = [
        (vec![format!("SADD s {}", members.join(" "))], COUNT),
        (vec!["SUNIONSTORE copy s s".to_owned()], COUNT),
        (vec![calls(COUNT / 2)], COUNT / 2),
        (vec![calls(COUNT / 50); 30], COUNT / 50),
    ];
    let term = script.term();
    for (count, (mut lines, answer)) in (1..).zip(works) {
        let mut expected = vec![Value::Integer(answer); lines.len()];
        lines.push("INCR n".to_owned());
        expected.push(Value::Integer(count));
        // By turns at the leader and at a follower.
        let (machine, began_us) = ((leader + usize::from(count % 2 == 1)) % 3, script.now_us());
        let replies = script.pipeline(machine, &lines);
        script.claim(replies == expected, &format!("work {count} is answered with {replies:?}"));
        let took_us = script.now_us() - began_us;
        script.claim(took_us > LONG_US, &format!("work {count} is meant to be long, and took {took_us} us"));
    }
    let is_same_term = script.term() == term;
    script.claim(is_same_term, "there was no election");
    script.end();
}

/// Three nodes whose memtables are full after a few writes.
fn three_with_small_memtables(random: &mut Rng, trace: Trace) -> Script {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.snapshot_after_bytes, profile.unsaved_bytes_max) = (8 << 10, 16 << 10);
        profile.links.lost_per_mille = 0;
    });
    script.pass(8_000_000); // the group has gone to its preferred leader
    script
}

/// Writes that wait for a slow flush of the leader's full memtables get their answers. A follower answers from its own
/// replica, so its writes need not wait.
pub fn writes_wait_for_a_slow_flush(mut random: Rng, trace: Trace) {
    let mut script = three_with_small_memtables(&mut random, trace);
    for through in 0..2 {
        script.put(0, "k", "v");
        let leader = script.leader().expect("the group has just taken a request");
        let until_us = script.now_us() + 2 * LONG_US;
        script.disk(leader).freeze_others_until(until_us);
        for number in 0..20 {
            let set = format!("SET k{through}-{number} {}", "v".repeat(4000));
            let replies = script.pipeline((leader + through) % 3, &[set]);
            script.claim(replies == [Value::Simple("OK".into())], &format!("a write gets {replies:?}"));
        }
        let has_waited = script.now_us() > until_us;
        script.claim(has_waited == (through == 0), "only the leader's clients wait for its flush");
    }
    script.end();
}

/// A write that waits for a flush that hangs is applied once. It gets `TIMEOUT` after a minute, or when its node is cut off.
pub fn a_flush_that_hangs_holds_no_write_for_ever(mut random: Rng, trace: Trace) {
    const HANG_US: u64 = 80_000_000;
    let mut script = three_with_small_memtables(&mut random, trace);
    for (key, loses_leader) in [("waits", false), ("loses", true)] {
        script.put(0, "k", "v");
        let leader = script.leader().expect("the group has just taken a request");
        let (follower, began_us) = ((leader + 1) % 3, script.now_us());
        script.disk(leader).freeze_others_until(began_us + HANG_US);
        let mut sent = 0;
        let waits = |script: &mut Script| {
            sent += 1;
            script.send(leader, &[format!("APPEND {key} {}", "v".repeat(8000))]);
            script.pass(LONG_US / 8);
            !script.has_reply()
        };
        script.wait("a write to wait", waits);
        if loses_leader {
            script.cut(&[leader]);
        }
        while !script.has_reply() && script.now_us() < began_us + HANG_US {
            script.pass(100_000);
        }
        let (took_us, replies) = (script.now_us() - began_us, script.replies(1));
        let in_time = if loses_leader { 0..30_000_000 } else { 60_000_000..HANG_US };
        let has_timed_out = replies.first().and_then(Value::error_code) == Some("TIMEOUT");
        script.claim(has_timed_out && in_time.contains(&took_us), &format!("{replies:?} after {took_us} us"));
        script.heal();
        script.pass(HANG_US.saturating_sub(took_us));
        let length = script.pipeline(follower, &[format!("STRLEN {key}")]);
        script.claim(length == [Value::Integer(8000 * sent)], &format!("{sent} writes leave {length:?}"));
    }
    script.end();
}

/// A script whose leader is cut off half way has changed nothing, and one that is killed from another node neither.
pub fn a_script_that_is_cut_short_changes_nothing(mut random: Rng, trace: Trace) {
    let mut script = three_slow(&mut random, trace);
    for is_killed in [true, false] {
        let leader = script.leader().expect("the group has just taken a request");
        let other = (leader + 1) % 3;
        script.block(leader, "EVAL \"redis.call('set','half','way') while true do end\" 0");
        if is_killed {
            let killed = script.ask_at_once(other, "SCRIPT KILL");
            script.claim(killed == Some(Value::Simple("OK".into())), &format!("the kill answers {killed:?}"));
        } else {
            script.cut(&[leader]);
        }
        script.put(other, "after", "it");
        // Before its deadline the request would go to the next leader.
        script.pass(6_000_000);
        script.heal();
        let half = script.get(other, "half");
        script.claim(half == Some(None), &format!("the script has left {half:?}"));
        script.pass(4_000_000);
        let again = script.ask_at_once(other, "SCRIPT KILL");
        script.claim(again.is_some_and(|again| again.error_code() == Some("NOTBUSY")), "no script runs");
    }
    script.end();
}

/// A script is killed, and its leader is replaced while it runs the next script, before it has answered. The
/// next leader runs only that second script.
pub fn a_killed_script_stays_dead(mut random: Rng, trace: Trace) {
    // With the usual deadline the requests may time out before the next leader is there.
    let mut script = three_slow_with(&mut random, trace, 20_000_000);
    for is_at_leader in [false, true] {
        script.pass(8_000_000); // the group has gone to its preferred leader
        let leader = script.leader().expect("the group is calm");
        let own = if is_at_leader { leader } else { (leader + random.usize(1..3)) % 3 };
        script.send_aside(own, "EVAL \"while true do end\" 0");
        script.pass(500_000);
        script.send(own, &["EVAL \"for i=1,200 do redis.call('exists','k'..i) end return 7\" 0".to_owned()]);
        script.pass(100_000);
        script.send_aside(own, "SCRIPT KILL");
        script.pass(200_000);
        script.claim(is_busy(&script.world, leader) && !script.has_reply(), "the second script runs");
        script.cut(&[leader]);
        let (others, until_us) = ([1, 2].map(|step| (leader + step) % 3), script.now_us() + LONG_US);
        script.world.run_while(until_us, |world| !others.iter().any(|other| leads(world, *other)));
        script.heal();
        script.pass(3 * LONG_US);
        let runs = (0..3).any(|machine| is_busy(&script.world, machine));
        script.claim(!runs, "the killed script runs again");
        // A node that was cut off for too long closes the connection instead.
        let replies = script.replies(usize::from(script.is_connected()));
        let is_served = replies == [Value::Integer(7)] || is_at_leader && replies.is_empty();
        script.claim(is_served, &format!("the second script gets {replies:?}"));
    }
    script.end();
}

fn leads(world: &World, machine: usize) -> bool {
    let Process::Up(node) = &world.machines[machine].process else { return false };
    node.raft(0, GROUP).is_some_and(raft::Raft::is_leader)
}

fn is_busy(world: &World, machine: usize) -> bool {
    matches!(&world.machines[machine].process, Process::Up(node) if node.is_busy(0, GROUP))
}

/// Has the leader count the set `s` under a fresh lease. Returns the leader once that read has paused.
fn begin_long_read(script: &mut Script) -> usize {
    script.put(0, "awake", "1");
    let leader = script.leader().expect("the group has just taken a write");
    script.ask_at_once(leader, "GET awake");
    script.send(leader, &["SINTERCARD 2 s s".to_owned()]);
    script.world.run_while(script.now_us() + LONG_US, |world| !is_busy(world, leader));
    script.claim(is_busy(&script.world, leader), "the read is meant to be long");
    leader
}

/// A leader sleeps amid a long read by lease, and is replaced. One of the reads ends in the turn that deposes it, and is retried.
pub fn a_long_read_outlasts_its_lease(random: Rng, trace: Trace) {
    const MEMBERS: i64 = 300;
    let mut script = Script::begin(random, trace, 3, |profile| {
        (profile.work_unit_us, profile.links.lost_per_mille) = (200, 0);
        (profile.lease_reads, profile.deadline_us) = (true, 10_000_000);
    });
    let members = Vec::from_iter((0..MEMBERS).map(|member| format!("m{member}")));
    script.until_done(0, &format!("SADD s {}", members.join(" ")));
    // Each try first measures the read, and then stops the leader this long before the read's last turn.
    for before_us in [1_000, 4_000, 8_000] {
        script.pass(8_000_000);
        let (leader, began_us) = (begin_long_read(&mut script), script.now_us());
        script.world.run_while(began_us + LONG_US, |world| is_busy(world, leader));
        let took_us = script.now_us() - began_us;
        let leader = begin_long_read(&mut script);
        script.pass(took_us.saturating_sub(before_us));
        script.pause(leader, 2_500_000);
        let replies = script.replies(1);
        script.claim(replies == [Value::Integer(MEMBERS)], &format!("the members count as {replies:?}"));
    }
    script.end();
}

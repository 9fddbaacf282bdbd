//! Scripts about time: delayed messages, one wrong wall clock, or all of them, as behind a wrong time server.

use fastrand::Rng;
use testkit::client::Value;

use super::expiring::{Expiring, WallClock};
use super::script::Script;
use crate::core_sim::trace::Trace;

const SECOND_US: u64 = 1_000_000;

/// How far a time may be off: the clocks' own errors, the tolerance of a group, and the waits of a request.
const SLACK_MS: i64 = 4000;

fn integer(script: &mut Script, machine: usize, line: &str) -> i64 {
    for _ in 0..20 {
        if let Some(Value::Integer(number)) = script.ask_at_once(machine, line) {
            return number;
        }
        script.pass(SECOND_US / 2);
    }
    super::violated("script", format!("{line} is not answered"))
}

fn claim_near(script: &mut Script, what: &str, found: i64, right: i64) {
    script.claim((found - right).abs() <= SLACK_MS, &format!("{what} is {found}, and should be {right}"));
}

/// A lock of one second ends, absolute times are those of the wall clock, and the key `old` has aged since `born_ms` as the world has.
fn claim_time_runs(script: &mut Script, machine: usize, born_ms: i64) {
    script.put(machine, "lock", "1 PX 1000");
    script.pass(2 * SECOND_US);
    let is_held = integer(script, machine, "EXISTS lock") == 1;
    script.claim(!is_held, "a lock of one second ends");
    let at = script.wall_ms() + 600_000;
    script.put(machine, "absolute", &format!("1 PXAT {at}"));
    let left = integer(script, machine, "PTTL absolute");
    claim_near(script, "the life of a key of ten minutes", left, at - script.wall_ms());
    let told = integer(script, machine, "PEXPIRETIME absolute");
    script.claim(told == at, &format!("a deadline of {at} is told as {told}"));
    let time = integer(script, machine, r#"EVAL "return redis.call('TIME')[1] * 1000" 0"#);
    claim_near(script, "the time of a script", time, script.wall_ms());
    let left = integer(script, machine, "PTTL old");
    claim_near(script, "the life of an old key", left, 1_000_000 - (script.world_ms() - born_ms));
}

/// All clocks go back and later forward again. Time runs on through that, changes of leader, checkpoints and restarts.
pub fn time_runs_on_when_all_clocks_step(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| profile.links.lost_per_mille = 0);
    script.put(0, "old", "1 PX 1000000");
    let (born_ms, step_ms) = (script.world_ms(), random.i64(3_600_000..400 * 86_400_000));
    for by_ms in [-step_ms, step_ms] {
        script.pass(SECOND_US);
        script.step_wall_clocks(by_ms);
        script.pass(SECOND_US);
        claim_time_runs(&mut script, random.usize(..3), born_ms);
        script.lead(random.usize(..3));
        claim_time_runs(&mut script, random.usize(..3), born_ms);
        for machine in (0..3).filter(|_| random.bool()) {
            script.save(machine);
        }
        script.pass(3 * SECOND_US);
        (0..3).for_each(|machine| script.restart(machine));
        script.pass(5 * SECOND_US);
        claim_time_runs(&mut script, random.usize(..3), born_ms);
    }
    script.end();
}

/// The leader's clock alone is a day ahead. The group keeps the time of the majority.
pub fn a_leader_has_a_wrong_clock(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |profile| profile.links.lost_per_mille = 0);
    script.put(0, "old", "1 PX 1000000");
    let born_ms = script.world_ms();
    script.world.machines[0].wall = WallClock::Off(86_400_000);
    script.restart(0);
    script.pass(5 * SECOND_US);
    script.lead(0);
    claim_time_runs(&mut script, 0, born_ms);
    script.end();
}

/// A node that has just started knows the time as soon as it takes clients.
pub fn the_first_time_comes_with_the_members(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.links.lost_per_mille, profile.links.delay_us, profile.links.jitter_us) = (0, 50, 0);
    });
    script.put(0, "k", "1");
    script.kill(0);
    script.restart(0);
    script.wait("a leader", |script| script.leader().is_some());
    script.ask_at_once(0, "GET k");
    let began_us = script.now_us();
    let (reply, took_us) = (script.ask_at_once(0, "EXPIRE k 100"), script.now_us() - began_us);
    script.claim(
        reply == Some(Value::Integer(1)) && took_us < 100_000,
        &format!("EXPIRE gives {reply:?} after {took_us} us"),
    );
    script.end();
}

/// Delays all messages to one machine, or all from it, until the clocks have been compared.
pub(super) fn delay_messages(script: &mut Script, random: &mut Rng) {
    let (machine, is_inbound, late_us) = (random.usize(..3), random.bool(), random.u64(200_000..400_000));
    script
        .world
        .weather
        .slow(|from, to| if machine == if is_inbound { to } else { from } { late_us } else { 0 });
}

/// With true clocks, keys end exactly on time, whatever delays the messages and whichever node leads.
pub fn delays_do_not_move_the_time(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.has_true_clocks, profile.links.lost_per_mille) = (true, 0);
    });
    script.put(0, "begun", "1 PX 1");
    let lives_ms: Vec<u64> = (1..=600).map(|number| number * 50).collect();
    let writes: Vec<_> = lives_ms.iter().map(|ms| format!("SET k{ms} 1 PX {ms}")).collect();
    let sent_us = script.now_us();
    let replies = script.pipeline(0, &writes);
    script.claim(replies == vec![Value::Simple("OK".into()); writes.len()], "the keys are written");
    let written_us = (sent_us, Some(script.now_us()));
    let keys: Vec<_> =
        lives_ms.iter().map(|ms| Expiring { key: Vec::new(), lives_ms: *ms, written_us }).collect();
    let question = lives_ms.iter().fold("EXISTS".to_owned(), |line, ms| format!("{line} k{ms}"));
    for _ in 0..4 {
        delay_messages(&mut script, &mut random);
        script.pass(5_500_000);
        script.heal();
        script.pass(400_000);
        for machine in [0, 1, 2, 0] {
            let asked_us = script.now_us();
            let found = usize::try_from(integer(&mut script, machine, &question)).expect("a count");
            let read_us = (asked_us, script.now_us());
            let count =
                |is_there| keys.iter().filter(|key| key.must_be_there(read_us, 0) == Some(is_there)).count();
            let right = count(true)..=keys.len() - count(false);
            script.claim(right.contains(&found), &format!("{found} keys are there, and {right:?} should be"));
            script.lead(machine);
        }
    }
    script.end();
}

/// A key lives for all of its time, wherever in a millisecond it is written.
pub fn a_key_outlives_its_last_millisecond(mut random: Rng, trace: Trace) {
    const LIVES_MS: u64 = 60_000;
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        profile.has_true_clocks = true;
        (profile.links.delay_us, profile.links.jitter_us, profile.links.lost_per_mille) = (50, 0, 0);
    });
    script.put(0, "begun", "1 PX 1");
    let leader = script.leader().unwrap_or_default();
    for number in 0..20 {
        script.pass(random.u64(..1000));
        let end_us = script.now_us() + LIVES_MS * 1000;
        let reply = script.ask_at_once(leader, &format!("SET k{number} 1 PX {LIVES_MS}"));
        script.claim(reply == Some(Value::Simple("OK".into())), "the key is written");
        let told_ms = integer(&mut script, 0, &format!("PEXPIRETIME k{number}"));
        let true_ms = WallClock::Off(0).read_us(end_us).div_ceil(1000);
        script
            .claim(told_ms.unsigned_abs() >= true_ms, &format!("a key ends at {told_ms}, before {true_ms}"));
    }
    script.end();
}

/// A node starts and reaches only a node whose clock is days behind. What it writes meanwhile does not end
/// when the third node is back.
pub fn a_bare_quorum_has_a_clock_that_is_days_behind(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |profile| {
        (profile.has_true_clocks, profile.links.lost_per_mille) = (true, 0);
    });
    script.put(0, "k", "1");
    script.kill(2);
    script.world.machines[1].wall.step(-3 * 86_400_000);
    (0..2).for_each(|machine| script.restart(machine));
    script.put(0, "plain", "1");
    script.pass(2 * SECOND_US);
    script.send_aside(0, "SET lock 1 PX 3600000");
    script.pass(SECOND_US / 2);
    script.restart(2);
    script.pass(7 * SECOND_US);
    let is_written = (0..3).any(|machine| script.holds(machine, "lock").is_some());
    let left_ms = integer(&mut script, 0, "PTTL lock");
    script.claim(is_written && left_ms > 3_500_000, &format!("a lock of an hour has {left_ms} ms left"));
    script.end();
}

//! Scripts about transactions over several groups.

use fastrand::Rng;
use testkit::client::Value;

use super::failover_scripts::{calm_leader, lines};
use super::script::Script;
use crate::core_sim::trace::Trace;

/// Three nodes with four groups, on links that lose nothing.
pub(super) fn three(random: &mut Rng, trace: Trace) -> Script {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.groups, profile.spanning_clients, profile.pace_us) = (4, 4, 10_000);
        let links = &mut profile.links;
        (links.delay_us, links.jitter_us, links.lost_per_mille) =
            (links.delay_us / 4, links.jitter_us / 12, 0);
        (profile.timing.write_us, profile.timing.sync_us) = (200, 500);
    });
    (0..3).for_each(|machine| script.until_done(machine, "MSET a 0 b 0 c 0 d 0"));
    script
}

/// The clients of a living node get no error, whenever a leader of their groups dies or its links break.
pub fn a_leader_that_dies_amid_pipelines_is_no_event(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    script.world.spanning.keep_to(0);
    script.world.profile.life_us = 0;
    script.world.begin_spanning();
    for _ in 0..4 {
        let victim = random.usize(1..3);
        calm_leader(&mut script);
        script.lead(victim);
        script.world.profile.life_us = script.now_us() + 300_000;
        script.pass(random.u64(150_000..250_000));
        let dies = random.u8(..4) > 0;
        if dies {
            script.kill(victim)
        } else {
            script.reset_links(victim)
        }
        script.pass(150_000);
        script.wait("all replies", |script| script.world.spanning.is_idle());
        if dies {
            script.restart(victim);
        }
    }
    let (done, errors) =
        (script.world.spanning.recording.done, script.world.spanning.recording.errors.clone());
    script.claim(done > 40 && errors.is_empty(), &format!("{done} requests are done beside {errors:?}"));
    script.end();
}

/// A transaction is whole or absent, and its keys are free, at whichever step its coordinator dies.
pub fn a_dead_coordinator_leaves_all_or_nothing(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for round in 1..8 {
        calm_leader(&mut script);
        let victim = random.usize(..3);
        script.send(victim, &[format!("MSET a {round} b {round} c {round} d {round}")]);
        script.pass(random.u64(..6_000));
        let is_acknowledged = script.has_reply();
        script.kill(victim);
        script.replies(0);
        script.pass(3_000_000);
        let read = |key| script.pipeline((victim + 1) % 3, &lines(&[key])).pop();
        let values = ["GET a", "GET b", "GET c", "GET d"].map(read);
        let is_new = values[0] == Some(Value::Bulk(round.to_string().into()));
        let is_whole =
            values.iter().all(|value| matches!(value, Some(Value::Bulk(_))) && *value == values[0]);
        script.claim(is_whole && (is_new || !is_acknowledged), &format!("round {round} leaves {values:?}"));
        script.restart(victim);
    }
    script.end();
}

/// A SCRIPT KILL that is answered with OK ends the script, also if that was about to become a transaction or to make another pass.
pub fn a_kill_outlasts_the_attempts_of_its_script(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.groups, profile.work_unit_us) = (2, 20);
        (profile.links.delay_us, profile.links.jitter_us, profile.links.lost_per_mille) = (50, 0, 0);
    });
    (0..16).for_each(|key| script.put(0, &format!("k{key}"), &"x".repeat(1000)));
    let lines = [
        "EVAL \"pcall(redis.call,'GET','b') while true do end\" 1 a",
        // The first pass guesses that the key is missing, and pauses behind the script.
        "MULTI\r\nEVAL \"while redis.call('EXISTS','k'..2) == 1 do end\" 0\r\nLCS k0 k3 LEN\r\nEXEC",
        "EVAL \"for i=0,1e9 do local n=#redis.call('GET','k'..i%16) end\" 2 a b",
    ];
    for line in lines {
        script.send_aside(0, line);
        script.pass(random.u64(..20_000));
        let kill =
            |script: &mut Script| script.ask_at_once(0, "SCRIPT KILL") == Some(Value::Simple("OK".into()));
        script.wait("a script to kill", kill);
        script.pass(1_500_000);
        let runs_on = kill(&mut script);
        script.claim(!runs_on, &format!("{line} runs on"));
    }
    script.end();
}

/// A kill comes while a long command runs between two scripts, within one group or in a transaction. It ends neither.
pub fn a_kill_between_two_scripts_ends_neither(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.groups, profile.work_unit_us) = (2, 20);
        (profile.links.delay_us, profile.links.jitter_us, profile.links.lost_per_mille) = (50, 0, 0);
    });
    (0..4).for_each(|key| script.put(0, &format!("k{key}"), &"x".repeat(1500)));
    for (other, count) in [("k1", "2"), ("k3", "4")] {
        let short = "EVAL \"return redis.call('INCR','a')\" 1 a";
        script.send_aside(0, &format!("MULTI\r\n{short}\r\nLCS k0 {other} LEN\r\n{short}\r\nEXEC"));
        script.pass(150_000);
        let reply = script.ask_at_once(0, "SCRIPT KILL");
        let code = reply.as_ref().and_then(Value::error_code);
        script.claim(code == Some("NOTBUSY"), &format!("the kill gets {reply:?}"));
        script.wait("both scripts", |script| script.get(0, "a") == Some(Some(count.to_owned())));
    }
    script.end();
}

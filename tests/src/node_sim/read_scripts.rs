//! Scripts about what a read waits for.

use fastrand::Rng;
use testkit::client::Value;

use super::moving_scripts::bulk;
use super::script::Script;
use crate::core_sim::trace::Trace;

const MS: u64 = 1000;

/// A cluster whose first machine leads, with the key `k`. A message takes `delay_us`.
fn calm(random: &mut Rng, trace: Trace, nodes: u16, delay_us: u64) -> Script {
    let mut script = Script::begin(random.fork(), trace, nodes, |profile| {
        (profile.links.lost_per_mille, profile.links.split_per_mille) = (0, 0);
        (profile.links.delay_us, profile.links.jitter_us) = (50, 0);
    });
    script.pass(2000 * MS + random.u64(..100 * MS));
    script.lead(0);
    script.put(0, "k", "old");
    script.world.weather.slow(|_, _| delay_us);
    script
}

fn claim_read_within(script: &mut Script, machine: usize, time_us: u64) {
    let began_us = script.now_us();
    let (seen, took_us) = (script.ask_at_once(machine, "GET k"), script.now_us() - began_us);
    script.claim(
        seen == Some(bulk("old")) && took_us <= time_us,
        &format!("GET gives {seen:?} after {took_us} us"),
    );
}

/// With a round trip of 20 ms between the nodes, a follower answers a read within 25.
pub fn a_followers_read_takes_one_round_trip(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 3, 10 * MS);
    (0..3).for_each(|machine| claim_read_within(&mut script, machine, 25 * MS));
    script.end();
}

/// While all disks stand, a read passes the writes of other clients and their reads. It waits for its own connection's write.
pub fn a_read_waits_for_no_write_of_another_client(mut random: Rng, trace: Trace) {
    let nodes = [1, 3][random.usize(..2)];
    let mut script = calm(&mut random, trace, nodes, 0);
    (0..nodes.into()).for_each(|machine| script.slow_log(machine, 300 * MS));
    for machine in (0..nodes.into()).cycle().take(12) {
        script.send_aside(machine, "INCR other\r\nGET other");
        script.pass(3 * MS);
        claim_read_within(&mut script, machine, 10 * MS);
    }
    let replies = script
        .pipeline(random.usize(..usize::from(nodes)), &["GET k", "SET k new", "GET k"].map(String::from));
    script.claim(
        replies == [bulk("old"), Value::Simple("OK".into()), bulk("new")],
        &format!("the replies are {replies:?}"),
    );
    script.end();
}

/// A transaction's client has its reply before the Commit is applied. Its next read sees the transaction all the same.
pub fn a_read_waits_for_the_commit_of_a_transaction(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.groups, profile.spanning_clients, profile.timing.write_us) = (2, 1, 40 * MS);
    });
    script.until_done(0, "MSET a 0 b 0");
    for value in ["1", "2", "3"] {
        script.ask_at_once(0, &format!("MSET a {value} b {value}"));
        let seen = script.ask_at_once(0, "GET a");
        script.claim(seen == Some(bulk(value)), &format!("GET gives {seen:?} after MSET {value}"));
    }
    script.end();
}

/// A leader is cut off, and so may have been replaced. After a read it still gets what was on its way: the acknowledgements of an
/// earlier entry, and a witness for another read. Neither lets it answer.
pub fn a_leader_takes_no_proof_from_before_a_read(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 3, 0);
    script.world.weather.slow(|_, to| if to == 0 { 300 * MS } else { 0 });
    script.send_aside(0, "SET other 2");
    script.send_aside(2, "GET other");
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

/// A leader of five has lost all followers but one. The two are no quorum.
pub fn one_witness_of_five_is_no_quorum(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 5, 0);
    script.world.weather.cut(|from, to| (from < 2) != (to < 2));
    script.send(1, &["GET k".to_owned()]);
    script.pass(500 * MS);
    script.claim(!script.has_reply(), "two of five nodes answer a read");
    script.heal();
    script.end();
}

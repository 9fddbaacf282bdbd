//! Scripts about clients that leave, and about bursts of long replies.

use fastrand::Rng;
use testkit::client::Value;

use super::machine::client_address;
use super::redis_scripts::three;
use super::script::Script;
use crate::core_sim::trace::Trace;

fn blocked_clients(script: &mut Script, machine: usize) -> u64 {
    let Some(node) = script.world.machines[machine].running() else { return 0 };
    (0..node.shards()).map(|shard| node.metrics(shard).blocked_clients.get()).sum()
}

/// A client sends a long pipeline and closes. All its commands run, but its blocking pop takes nothing.
pub fn a_pipeline_outlives_its_client(mut random: Rng, trace: Trace) {
    const COUNT: usize = 3000;
    let mut script = three(&mut random, trace);
    let machine = random.usize(..3);
    script.until_done(machine, "RPUSH jobs a");
    let mut lines = vec!["INCR n".to_owned(); COUNT];
    lines.extend(["BLPOP jobs 0", "WAIT 3 0", "SET last run"].map(String::from));
    script.send(machine, &lines);
    // Its connection must be accepted before it can be closed.
    script.replies(1);
    script.wait_holds(machine, "last", Some("run"));
    let found = (script.holds(machine, "n"), script.ask(machine, "LLEN jobs"));
    script.claim(found == (Some(COUNT.to_string()), Some(Value::Integer(1))), &format!("{found:?} is left"));
    script.end();
}

/// A WAIT outlasts a change of the leader, and ends with its client.
pub fn a_wait_ends_with_its_replicas_or_its_client(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    script.lead(0);
    script.cut(&[2]);
    script.send(1, &["SET k v", "WAIT 2 0"].map(String::from));
    script.wait("a blocked client", |script| blocked_clients(script, 1) == 1);
    script.pass(random.u64(..1_000_000));
    script.lead(1);
    script.pass(3_000_000);
    script.heal();
    let replies = script.replies(2);
    script.claim(replies.get(1) == Some(&Value::Integer(2)), &format!("WAIT answers {replies:?}"));

    let machine = random.usize(..2);
    script.send(machine, &["SET k w", "WAIT 3 0"].map(String::from));
    script.wait("a blocked client", |script| blocked_clients(script, machine) == 1);
    script.pass(random.u64(..1_000_000));
    script.replies(1);
    script.wait("the end of its wait", |script| blocked_clients(script, machine) == 0);
    script.pass(2_000_000);
    script.end();
}

/// Clients ask at one moment for more than a small node can hold, and read only after a second. Each gets its
/// reply, at the leader and at a follower.
pub fn a_burst_of_long_replies_closes_no_client(random: Rng, trace: Trace) {
    const CLIENTS: u64 = 32;
    const BYTES: u64 = 8 << 20;
    let mut script = Script::begin(random, trace, 2, |profile| profile.links.lost_per_mille = 0);
    for machine in 0..2 {
        while script.world.machines[machine].running().is_none_or(|node| node.memory_bytes > 256 << 20) {
            script.restart(machine);
            script.until_done(machine, "GET n");
        }
    }
    script.until_done(0, &format!("SETRANGE long {} x", BYTES - 1));
    script.pass(8_000_000); // the group has gone to its preferred leader
    let leader = script.leader().expect("the group is calm");
    let from_script = r#"EVAL "return redis.call('GET', KEYS[1])" 1 long"#;
    for (machine, long) in [(leader, "GETEX long EX 1000"), (1 - leader, from_script)] {
        // The write keeps the first answer from showing the size before all commands have started.
        let lines = format!("INCR n\r\n{long}");
        let ask = |_| script.world.ask_unread(client_address(machine, 0), &lines);
        let connections = Vec::from_iter((0..CLIENTS).map(ask));
        script.pass(1_000_000);
        connections.into_iter().for_each(|connection| script.world.read_from_now(connection));
        script.wait("all replies", |script| {
            let Some(node) = script.world.machines[machine].running() else { return false };
            (0..node.shards()).map(|shard| node.metrics(shard).sent_bytes_total.get()).sum::<u64>()
                > CLIENTS * BYTES
        });
    }
    script.until_done(0, "DEL long");
    script.end();
}

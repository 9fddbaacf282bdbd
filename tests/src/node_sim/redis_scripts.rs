//! Scripts about what holds over all nodes: users, eviction, the order of blocked clients, and Lua's scripts.

use fastrand::Rng;
use raft::GroupId;
use testkit::client::Value;

use super::script::{GROUP, Script};
use crate::core_sim::trace::Trace;

/// Three nodes at the newest level, on links that lose nothing.
pub(super) fn three(random: &mut Rng, trace: Trace) -> Script {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.snapshot_after_bytes, profile.links.lost_per_mille) = (4 << 10, 0);
    });
    (0..3).for_each(|machine| script.until_done(machine, "HDEL h f"));
    script
}

fn may_read(script: &mut Script, machine: usize, key: usize) -> bool {
    script.ask_at_once(machine, &format!("ACL DRYRUN u GET {key}")) == Some(Value::Simple("OK".into()))
}

/// A change is in force on a slow node when it is answered, reaches one that was away, and outlasts restarts.
pub fn users_hold_on_all_nodes(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for slow in 0..3 {
        // Group 0's leader is late, and the node that asks is not.
        for through in [(slow + 1) % 3, (slow + 2) % 3] {
            let key = 3 * slow + through;
            script.hear_late(slow, through, 100_000);
            script.until_done(through, &format!("ACL SETUSER u reset +get ~{key}"));
            let is_in_force = may_read(&mut script, slow, key);
            script.claim(is_in_force, "a change that is answered is in force");
        }
    }
    script.heal();
    let away = random.usize(..3);
    script.cut(&[away]);
    script.until_done((away + 1) % 3, "ACL SETUSER u resetkeys ~99");
    (0..3).for_each(|machine| script.save(machine));
    script.pass(random.u64(..2_000_000));
    script.heal();
    for machine in 0..3 {
        script.restart(machine);
        script
            .wait("the last rules", |script| may_read(script, machine, 99) && !may_read(script, machine, 7));
    }
    script.end();
}

/// A right is withdrawn while a node is down. Commands that reach the node before its peers do are refused.
pub fn a_returning_node_awaits_the_newest_users(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for away in 0..3 {
        let other = (away + 1) % 3;
        script.kill(away);
        script.until_done(other, "ACL SETUSER default -incr -strlen");
        script.restart(away);
        script.send(away, &["STRLEN n".to_owned(), "INCR n".to_owned()]);
        let replies = script.replies(2);
        let is_refused = replies.iter().all(|reply| reply.error_code().is_some());
        script.claim(is_refused, &format!("machine {away} answers {replies:?} by old rules"));
        script.until_done(other, "ACL SETUSER default +@all");
        script.until_done(away, "STRLEN n");
    }
    script.end();
}

/// A right is withdrawn, and the only node that has applied that stays down. Of the two nodes that start, one
/// has the change in its log, and does not know that it is committed.
pub fn a_restarted_quorum_awaits_the_users_in_its_log(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    script.wait("a leader of group 0", |script| script.leader_of(GroupId(0)).is_some());
    let leader = script.leader_of(GroupId(0)).expect("it was awaited");
    let (logging, away) = ((leader + 1) % 3, (leader + 2) % 3);
    script.kill(away);
    script.until_done(leader, "HDEL h f");
    let setup = |script: &mut Script| {
        script.world.machines[leader].running().map(|node| node.directory().access.valid().setup.encode())
    };
    let before = setup(&mut script);
    script.send(leader, &["ACL SETUSER default -strlen".to_owned()]);
    let is_applied = (0..200_000).any(|_| {
        script.pass(10);
        setup(&mut script) != before
    });
    script.claim(is_applied, "the leader has not applied the change");
    script.kill(logging);
    let replies = script.replies(1);
    script.claim(replies == [Value::Simple("OK".into())], &format!("the change gives {replies:?}"));
    script.kill(leader);
    [logging, away].into_iter().for_each(|machine| script.restart(machine));
    let asked = if random.bool() { logging } else { away };
    script.wait("the refusal", |script| {
        let reply = script.ask_at_once(asked, "STRLEN n");
        let is_served = matches!(reply, Some(Value::Integer(_)));
        script.claim(!is_served, &format!("machine {asked} answers by old rules"));
        reply.is_some_and(|reply| reply.error_code() == Some("NOPERM"))
    });
    script.until_done(asked, "ACL SETUSER default +@all");
    script.end();
}

/// Far above `maxmemory` a leader with a slow log takes few writes. All are done in the end, also under another leader.
pub fn writers_wait_for_evictions(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.segment_bytes, profile.log_bytes_max, profile.groups) = (2 << 20, 64 << 20, 1);
        (profile.snapshot_after_bytes, profile.state_bytes_max) = (32 << 20, u64::MAX);
        (profile.links.lost_per_mille, profile.links.delay_us, profile.links.jitter_us) = (0, 2000, 0);
    });
    script.pass(2_000_000);
    script.lead(0);
    script.until_done(0, "CONFIG SET maxmemory 1000 maxmemory-policy allkeys-random");
    script.pass(500_000);
    let leader = |script: &mut Script| {
        let node = script.world.machines[0].running().expect("it runs");
        (node.metrics(0).dataset_bytes.get(), node.raft(0, GROUP).expect("it has the group").last().0)
    };
    script.send_aside(0, &format!("MSET{}", String::from_iter((0..500).map(|key| format!(" {key} v")))));
    let is_above = (0..10_000).any(|_| {
        script.pass(100);
        leader(&mut script).0 > 2000
    });
    script.claim(is_above, "the keys have never been above the limit");
    (0..3).for_each(|machine| script.slow_log(machine, 100_000));
    let before = leader(&mut script).1;
    script.send(0, &vec![format!("APPEND k {}", "v".repeat(20_000)); 12]);
    script.pass(90_000);
    let taken = leader(&mut script).1 - before;
    script.claim(taken < 8, &format!("the log has taken {taken} entries"));
    if random.bool() {
        script.begin_transfer(0, 1);
    }
    let replies = script.replies(12);
    script.claim(replies.iter().all(|reply| matches!(reply, Value::Integer(_))), &format!("{replies:?}"));
    script.end();
}

/// Through restarts and new leaders the keys stay within the limit, and those without a deadline stay.
pub fn all_replicas_evict_the_same_keys(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let (order, value) = (["lru", "lfu", "random", "ttl"][random.usize(..4)], "v".repeat(460));
    script.until_done(0, &format!("CONFIG SET maxmemory 10000 maxmemory-policy volatile-{order}"));
    for key in 0..60 {
        let expiry = if key % 6 == 0 { "" } else { " EX 9999" };
        script.put(random.usize(..3), &format!("k{key}"), &format!("{value}{expiry}"));
        match random.u8(..20) {
            0 => script.restart(random.usize(..3)),
            1 => script.lead(random.usize(..3)),
            _ => {}
        }
    }
    script.wait("the limit", |script| matches!(script.ask(0, "DBSIZE"), Some(Value::Integer(18..=20))));
    (0..60).step_by(6).for_each(|key| script.wait_holds(random.usize(..3), &format!("k{key}"), Some(&value)));
    script.end();
}

/// Clients of two nodes are served in the order of their coming, though the third, which led, is killed.
pub fn waiters_keep_their_order(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    script.lead(2);
    (0..5).for_each(|nth| script.block(random.usize(..2), &format!("BLMOVE q got{nth} LEFT LEFT 0")));
    script.until_done(2, "RPUSH q 0 1 2 3 4");
    script.pass(random.u64(..20_000));
    script.restart(2);
    for nth in 0..5 {
        let own = Some(Value::Array(vec![Value::Bulk(nth.to_string().into())]));
        script
            .wait("each to get its element", |script| script.ask(0, &format!("LRANGE got{nth} 0 -1")) == own);
    }
    script.end();
}

/// The SHA-1 of a text, by a script that does not make the text known.
fn name_of(script: &mut Script, text: &str) -> String {
    let line = format!("EVAL return(redis.sha1hex(ARGV[1])) 0 {text}");
    let name = (0..20).find_map(|_| script.ask(0, &line)?.text());
    script.claim(name.as_ref().is_some_and(|name| name.len() == 40), "a script is answered");
    name.unwrap_or_default()
}

/// A loaded script is known on all nodes, and one that came by EVAL on its own, whichever node leads, restarts or gets a snapshot.
pub fn scripts_are_not_forgotten(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    // The texts have no blanks, which part the words of a line.
    let (home, count) = (random.usize(..3), "return(redis.call('incr',KEYS[1]))");
    let texts = [format!("{count}--loaded"), count.to_owned(), format!("{count}--{}", "large".repeat(200))];
    let names = texts.each_ref().map(|text| name_of(&mut script, text));
    script.lead((home + 1) % 3);
    script.until_done(random.usize(..3), &format!("SCRIPT LOAD {}", texts[0]));
    texts[1..].iter().for_each(|text| script.until_done(home, &format!("EVAL {text} 1 n")));
    for round in 0..5 {
        let other = (home + random.usize(1..3)) % 3;
        match if round == 0 { 0 } else { random.u8(..4) } {
            0 => script.lead((home + 2) % 3),
            1 => script.lead(random.usize(..3)),
            2 => script.restart(other),
            _ => {
                script.cut(&[other]);
                (0..10).for_each(|_| script.put(home, "filler", &"v".repeat(900)));
                (0..3).for_each(|machine| script.save(machine));
                script.heal();
            }
        }
        for (name, through) in names.iter().zip([other, home, home]) {
            script.wait("a script to be answered", |script| {
                let answer = script.ask(through, &format!("EVALSHA {name} 1 n"));
                script.claim(matches!(answer, None | Some(Value::Integer(_))), "a script is known");
                answer.is_some()
            });
        }
    }
    script.wait_has_all(home);
    script.until_done((home + 1) % 3, "SCRIPT FLUSH");
    script.lead(random.usize(..3));
    let (exists, none) = (format!("SCRIPT EXISTS {}", names[0]), Some(Value::Array(vec![Value::Integer(0)])));
    (0..3).for_each(|machine| script.wait("the flush", |script| script.ask(machine, &exists) == none));
    script.end();
}

/// A script that SCRIPT EXISTS has confirmed runs in a transaction at another node, though it came by EVAL and its node has died.
pub fn a_confirmed_script_outlives_its_node(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let texts = ["return(redis.call('incr',KEYS[1]))", "return(", "return(1)"];
    let names = texts.map(|text| name_of(&mut script, text));
    script.lead(0);
    script.until_done(0, &format!("EVAL {} 1 n", texts[0]));
    super::race_scripts::ask(&mut script, 0, &format!("EVAL {} 0", texts[1]));
    let exists = (0..20).find_map(|_| script.ask(0, &format!("SCRIPT EXISTS {}", names.join(" "))));
    script.kill(0);
    script.until_done(1, "SET n 7");
    let reply = super::race_scripts::ask(&mut script, 1, &format!("MULTI; EVALSHA {} 1 n; EXEC", names[0]));
    script.claim(reply == Value::Array(vec![Value::Integer(8)]), &format!("the transaction gets {reply:?}"));
    script.claim(
        exists == Some(Value::Array([1, 0, 0].map(Value::Integer).into())),
        &format!("SCRIPT EXISTS answers {exists:?}"),
    );
    script.end();
}

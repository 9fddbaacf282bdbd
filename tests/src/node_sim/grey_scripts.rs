//! Scripts about half-broken clusters: broken links, slow nodes, frozen disks, and groups without a quorum.

use fastrand::Rng;
use raft::GroupId;
use testkit::client::Value;

use super::failover_scripts::lines;
use super::machine::client_address;
use super::moving_scripts::{bulk, expect, regroup};
use super::placing_scripts::settle;
use super::profile::{Placement, Profile};
use super::race_scripts::ask;
use super::script::{GROUP, Script};
use crate::core_sim::trace::Trace;

/// Nodes that keep the order of pipelines, on links of at most 1 ms.
fn calm(random: &mut Rng, trace: Trace, nodes: u16, change: impl FnOnce(&mut Profile)) -> Script {
    let mut script = Script::begin(random.fork(), trace, nodes, |profile| {
        let links = &mut profile.links;
        (links.delay_us, links.jitter_us, links.lost_per_mille) =
            (links.delay_us / 4, links.jitter_us / 12, 0);
        profile.spanning_clients = 1;
        change(profile);
    });
    script.until_done(0, "SADD set member");
    script.pass(8_000_000);
    script
}

/// The machine that all of these name as the master.
fn master(script: &mut Script, machines: &[usize]) -> usize {
    let hosts = Vec::from_iter(machines.iter().map(|machine| {
        ask(script, *machine, "SENTINEL GET-MASTER-ADDR-BY-NAME shop").items()?.first()?.text()
    }));
    let is_named = |machine: &usize| {
        hosts.iter().all(|host| *host == Some(client_address(*machine, 0).ip().to_string()))
    };
    let named = (0..script.world.machines.len()).find(is_named);
    script.claim(named.is_some(), &format!("the masters are {hosts:?}"));
    named.unwrap_or(0)
}

fn claim_says(script: &mut Script, machine: usize, line: &str, words: &str) {
    let text = ask(script, machine, line).text().unwrap_or_default();
    script.claim(text.contains(words), &format!("{line} lacks {words}: {text}"));
}

/// Each loss of the master is one failover, of which a survivor tells. A node that returns changes nothing.
pub fn all_nodes_name_one_master(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 3, |_| {});
    let mut old = master(&mut script, &[random.usize(..3)]);
    for _ in 0..5 {
        let others = [(old + 1) % 3, (old + 2) % 3];
        script.send(others[random.usize(..2)], &lines(&["PSUBSCRIBE +sw*"]));
        script.pass(1_000_000);
        match random.u8(..3) {
            0 => script.kill(old),
            1 => script.stop(old),
            _ => script.cut(&[old]),
        }
        script.pass(1_500_000);
        let new = master(&mut script, &others);
        script.pass(random.u64(..6_000_000));
        script.heal();
        if script.world.machines[old].running().is_none() {
            script.restart(old);
        }
        script.pass(12_000_000);
        let heard = script.replies(0);
        let heard = Vec::from_iter(heard.iter().filter_map(|push| push.items()?.get(3)?.text()));
        let moved = format!("{} {}", client_address(old, 0), client_address(new, 0)).replace(':', " ");
        script.claim(
            heard == [format!("mymaster {moved}"), format!("shop {moved}")],
            &format!("a subscriber hears {heard:?}"),
        );
        old = master(&mut script, &[0, 1, 2]);
        let leads = script.leader() == Some(new);
        script
            .claim(old == new && leads, &format!("machine {new} does not stay the master, or does not lead"));
    }
    script.end();
}

/// A Sentinel client hears of a node's return twice, in case it subscribes late, and an application does not. A series of new settings moves no leader.
pub fn a_return_is_announced_and_settings_are_no_fault(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 3, |_| {});
    script.lead_group(GroupId(0), 1);
    script.lead(0);
    let term = script.term();
    script.pipeline(1, &Vec::from_iter((1..60).map(|count| format!("CONFIG SET slowlog-max-len {count}"))));
    let stays = script.term() == term;
    script.claim(stays, "the leader has changed");
    script.send(1, &lines(&["PSUBSCRIBE * [-+]sdown"]));
    script.kill(2);
    script.pass(1_000_000);
    script.restart(2);
    script.pass(3_000_000);
    let heard = script.replies(0);
    let is_right = matches!(&heard[2..], [event, again] if event == again && event.items().is_some_and(|words| words[1..3] == [bulk("[-+]sdown"), bulk("-sdown")]));
    script.claim(is_right, &format!("a subscriber hears {heard:?}"));
    script.end();
}

/// The leader falls sick. After ten seconds the others are as quick as before, and stay so while its own clients call for it.
pub fn a_sick_node_is_avoided(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 3, |_| {});
    let has_sentinels = random.bool();
    for fault in ["has a broken link", "is far slower", "has a disk that does not answer"] {
        let sick = if has_sentinels { master(&mut script, &[0, 1, 2]) } else { 0 };
        let others @ [near, far] = [(sick + 1) % 3, (sick + 2) % 3];
        script.pass(5_000_000);
        script.lead(sick);
        let usual_us = time_writes(&mut script, &others);
        match fault {
            "has a broken link" => script.cut_between(sick, far),
            "is far slower" => {
                script.world.weather.slow(|from, to| if from == sick || to == sick { 150_000 } else { 0 })
            }
            _ => script.slow_log(sick, 40_000_000),
        }
        // Those behind the first few writes wait for the next leader, if a disk is frozen.
        for _ in 0..8 {
            let reply = script.pipeline(near, &lines(&["INCR n"]));
            script.claim(
                matches!(reply[..], [Value::Integer(_)]),
                &format!("a node {fault}, and a write gets {reply:?}"),
            );
        }
        script.pass(10_000_000);
        for _ in 0..2 {
            let (took_us, named) =
                (time_writes(&mut script, &others), has_sentinels.then(|| master(&mut script, &others)));
            script.claim(
                took_us < 2 * usual_us && named != Some(sick),
                &format!("a node {fault}: {took_us} us after {usual_us}, master {named:?}"),
            );
            for _ in 0..200 {
                script.send_aside(sick, "INCR n");
                script.pass(50_000);
            }
        }
        claim_says(&mut script, near, "RINGRAFT STATUS", &format!("node {} {fault}", sick + 1));
        claim_says(&mut script, near, "INFO ringraft", "ringraft_nodes_spare:0");
        claim_says(&mut script, near, "RINGRAFT STATUS", &format!("without node {}, group", near + 1));
        script.heal();
        script.pass(40_000_000);
        claim_says(&mut script, near, "RINGRAFT STATUS", r#""sick":null"#);
    }
    script.end();
}

/// A transfer waits for a node that is dead, or that the leader cannot reach, which makes the leader sick. A node that returns within a
/// minute leads. One that returns later does not.
pub fn a_waiting_transfer_lapses(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 3, |_| {});
    for (is_dead, away_us, leads) in
        [(true, 30_000_000, true), (true, 65_000_000, false), (false, 65_000_000, false)]
    {
        script.lead_group(GroupId(0), 1);
        script.lead(0);
        if is_dead {
            script.kill(2)
        } else {
            script.cut_between(0, 2)
        }
        script.pass(1_000_000);
        script.begin_transfer(0, 2);
        script.pass(away_us);
        if is_dead {
            script.restart(2);
        } else {
            claim_says(&mut script, 1, "RINGRAFT STATUS", "has a broken link");
            script.heal();
        }
        // The placer may take the leadership back a little later.
        let has_led = (0..400).any(|_| {
            script.pass(100_000);
            script.leader() == Some(2)
        });
        script.claim(has_led == leads, &format!("the node returns after {away_us} us, and leads: {has_led}"));
    }
    script.end();
}

fn time_writes(script: &mut Script, machines: &[usize]) -> u64 {
    let began_us = script.now_us();
    for machine in machines.iter().cycle().take(40) {
        expect(script, *machine, &format!("SET k {}", script.now_us()), &Value::Simple("OK".into()));
        expect(script, *machine, "PUBLISH news m", &Value::Integer(0));
    }
    script.now_us() - began_us
}

/// Each write of the master's disk takes a tenth of a second, or its process stands still most of the time. It stops being the master and the leader.
pub fn a_slow_disk_or_process_is_avoided(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 3, |_| {});
    let sick = master(&mut script, &[0, 1, 2]);
    script.lead(sick);
    let is_disk = random.bool();
    for step in 0..500 {
        if is_disk {
            script.slow_log(sick, 100_000);
        } else if step % 16 == 0 {
            script.pause(sick, 300_000);
        }
        if step % 10 == 0 {
            script.send_aside(sick, "INCR n");
        }
        script.pass(20_000);
    }
    let is_avoided = master(&mut script, &[0, 1, 2]) != sick && script.leader() != Some(sick);
    script.claim(is_avoided, "the slow node is the master, or leads");
    claim_says(&mut script, (sick + 1) % 3, "RINGRAFT STATUS", &format!("node {} is far slower", sick + 1));
    script.end();
}

/// A snapshot that is asked for does not wait for a follower whose disk is frozen.
pub fn a_snapshot_passes_a_frozen_follower(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 3, |_| {});
    script.lead(0);
    script.slow_log(2, 20_000_000);
    script.put(0, "k", "v");
    script.send_aside(0, "RINGRAFT SNAPSHOT");
    script.pass(3_000_000);
    let is_saved =
        script.world.machines[0].raft(GROUP).is_some_and(|raft| raft.compacted().index == raft.last());
    script.claim(is_saved, "the leader has not saved its group");
    script.pass(20_000_000);
    script.end();
}

/// Six nodes. Group 0 and the tag `{b}` are on the first three, and the tag `{d}` is on the others.
pub(super) fn two_halves(random: &mut Rng, trace: Trace) -> Script {
    let mut script = calm(random, trace, 6, |profile| {
        profile.regroups = true;
        profile.placement =
            Some(Placement { replicas: 3, zones: 0, replace_after_us: 600_000_000, is_restless: false });
    });
    script.until_done(0, "RINGRAFT BALANCE OFF");
    settle(&mut script);
    regroup(&mut script, "SPLIT 8192");
    for (group, wanted) in [(0, 1..4), (1, 1..4), (2, 4..7)] {
        loop {
            settle(&mut script);
            let voters =
                Vec::from_iter(script.world.holders(GroupId(group)).into_iter().flatten().map(|node| node.0));
            let Some(from) = voters.iter().find(|node| !wanted.contains(*node)) else { break };
            let to = wanted.clone().find(|node| !voters.contains(node)).expect("a group has three voters");
            script.until_done(0, &format!("RINGRAFT MEMBER MOVE {group} {from} {to}"));
        }
    }
    script
}

/// Group 0 and a group of keys lose their quorum. The other keys are served, also by a node that has missed a change of users.
pub fn what_has_a_quorum_serves(mut random: Rng, trace: Trace) {
    let mut script = two_halves(&mut random, trace);
    claim_says(&mut script, 3, "INFO replication", "connected_slaves:2");
    script.kill(5);
    script.until_done(3, "ACL SETUSER late on >word +ping");
    (0..2).for_each(|machine| script.kill(machine));
    // The group is not known to be down yet, so these begin as one transaction.
    script.pass(500_000);
    let replies = script.pipeline(3, &lines(&["INCR {d}early", "GET {b}k", "INCR {d}early"]));
    script.claim(replies.last() == Some(&Value::Integer(2)), &format!("a pipeline gets {replies:?}"));
    script.restart(5);
    script.pass(10_000_000);
    for (machine, count) in (2..6).zip((0..).step_by(3)) {
        script.send(
            machine,
            &lines(&[
                "INCR {d}n",
                "GET {b}k",
                "INCR {d}n",
                "OBJECT FREQ {b}k",
                "MSET {b}k 1 {d}n 0",
                "INCR {d}n",
            ]),
        );
        let replies = script.replies(6);
        let seen = replies.iter().map(|reply| reply.error_code().map_or(Ok(reply.clone()), Err));
        let right = [Some(1), None, Some(2), None, None, Some(3)]
            .map(|step| step.map(|step| Value::Integer(count + step)).ok_or("CLUSTERDOWN"));
        script.claim(seen.eq(right), &format!("a pipeline at machine {machine} gets {replies:?}"));
        expect(&mut script, machine, "AUTH late word", &Value::Simple("OK".into()));
    }
    // The restarted node has no replica of the lost group, and knows all the same that it is down.
    let began_us = script.now_us();
    let replies = script.pipeline(5, &lines(&["INCR {b}n", "INCR {d}many"].repeat(1000)));
    script.claim(
        replies.last() == Some(&Value::Integer(1000)) && script.now_us() < began_us + 1_000_000,
        "a pipeline waits for a lost group",
    );
    let name = ask(&mut script, 3, "SCRIPT LOAD return(KEYS[1])").text().unwrap_or_default();
    expect(&mut script, 4, &format!("EVALSHA {name} 1 d"), &bulk("d"));
    master(&mut script, &[2, 3, 4, 5]);
    // Half of the members are away now, and the restarted leader must still know the time.
    script.kill(2);
    script.restart(3);
    script.pass(5_000_000);
    script.lead_group(GroupId(2), 3);
    expect(&mut script, 3, "EXPIRE {d}n 100", &Value::Integer(1));
    (0..3).for_each(|machine| script.restart(machine));
    script.until_done(3, "SET {b}k 1");
    script.pass(2_000_000);
    (0..6).for_each(|machine| expect(&mut script, machine, &format!("EVALSHA {name} 1 b"), &bulk("b")));
    script.end();
}

/// A prepared transaction loses the quorum of one group. Its key in the other stays locked and unexpired, and all others expire.
pub fn keys_expire_beside_a_stuck_lock(mut random: Rng, trace: Trace) {
    let mut script = two_halves(&mut random, trace);
    script.until_done(0, "CONFIG SET notify-keyspace-events Ex");
    script.send(0, &lines(&["SUBSCRIBE __keyevent@0__:expired"]));
    script.pass(100_000);
    ask(&mut script, 0, "SET {d}k 0; SET {b}locked 1 PX 2000; SET {b}free 1 PX 3000");
    for some in 0..4 {
        let pairs = String::from_iter((0..1500).map(|key| format!(" {{b}}{} 1", 1500 * some + key)));
        ask(&mut script, 0, &format!("MSETEX 1500{pairs} PX 2000"));
    }
    // Deadlines in a file leave tombstones, and a range must get past more of those than it may have.
    (0..3).for_each(|machine| script.save(machine));
    (3..6).for_each(|machine| script.slow_log(machine, 20_000_000));
    script.send_aside(0, "MULTI\r\nPERSIST {b}locked\r\nSET {d}k 1\r\nEXEC");
    script.pass(7_000_000);
    let expired =
        Vec::from_iter(script.replies(0).iter().skip(1).filter_map(|push| push.items()?.last()?.text()));
    let named = Vec::from_iter(expired.iter().filter(|key| key[3..].parse::<u32>().is_err()));
    script.claim(
        expired.len() == 6001 && named == ["{b}free"],
        &format!("{} keys have expired, with {named:?}", expired.len()),
    );
    for machine in 0..3 {
        let locked = ask(&mut script, machine, "GET {b}locked");
        script.claim(locked.error_code() == Some("TRYAGAIN"), &format!("the locked key gives {locked:?}"));
    }
    script.pass(20_000_000);
    let is_committed = ask(&mut script, 0, "GET {d}k") == bulk("1");
    expect(&mut script, 0, "EXISTS {b}locked", &Value::Integer(is_committed.into()));
    script.end();
}

/// A write gets no outcome, and the one behind it is refused. Commands on a key that stays locked then fail together.
pub fn a_pipeline_waits_once_and_never_passes_a_write_in_doubt(mut random: Rng, trace: Trace) {
    let mut script = two_halves(&mut random, trace);
    regroup(&mut script, "SPLIT 4000"); // between the tags `{b}` and `{c}`
    settle(&mut script);
    (3..6).for_each(|machine| script.slow_log(machine, 40_000_000));
    script.send_aside(0, "MSET {b}locked 1 {d}k 1");
    script.send(0, &lines(&["INCR {d}n"]));
    script.pass(1_500_000);
    script.send_more(0, &lines(&["INCR {b}n"]));
    let replies = script.replies(2);
    script.claim(
        replies.iter().map(Value::error_code).eq(["TIMEOUT", "CLUSTERDOWN"].map(Some)),
        &format!("{replies:?}"),
    );
    script.pass(5_000_000);
    let began_us = script.now_us();
    let replies = script.pipeline(0, &lines(&["MSET {b}locked 2 {c}k 2", "MSET {b}k 2 {c}k 2"].repeat(10)));
    let are_right = replies.iter().map(Value::error_code).eq([Some("TRYAGAIN"), None].repeat(10));
    script.claim(
        are_right && script.now_us() < began_us + 6_000_000,
        &format!("{replies:?} after {} us", script.now_us() - began_us),
    );
    script.pass(40_000_000);
    script.end();
}

/// Requests at all nodes wait for the locks of a long script over groups, and get no error.
pub fn requests_wait_for_a_holder_that_works(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 3, |profile| (profile.groups, profile.work_unit_us) = (2, 200));
    script.until_done(0, "CONFIG SET busy-reply-threshold 60000");
    for (count, machine) in (1..).zip(0..3) {
        script.pass(3_000_000); // leaders follow the last script
        let text = "for i=1,800 do redis.call('exists',KEYS[2]) end redis.call('incr',KEYS[1])";
        script.send_aside(random.usize(..3), &format!("EVAL \"{text}\" 2 b d"));
        script.pass(300_000);
        let began_us = script.now_us();
        expect(&mut script, machine, "GET b", &bulk(&count.to_string()));
        script.claim(script.now_us() > began_us + 3_500_000, "the script is too short to show anything");
    }
    script.end();
}

/// The leader's disk freezes under a follower's writes. None fails, as the frozen node stays out of the election.
pub fn a_write_at_a_healthy_node_outlasts_the_election_after_a_frozen_disk(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.links.lost_per_mille, profile.links.delay_us, profile.links.jitter_us) = (0, 200, 0);
    });
    script.pass(8_000_000 + random.u64(..100_000));
    script.lead(0);
    script.put(0, "k", "1");
    script.slow_log(0, 20_000_000);
    for count in 1..12 {
        let replies = script.pipeline(1, &["INCR n".into()]);
        script.claim(replies == [Value::Integer(count)], &format!("write {count} gets {replies:?}"));
    }
    script.end();
}

/// A long script delays its leader's answers to the other nodes. That leader stays, as the next one would fare no better.
pub fn long_work_makes_no_node_slow(mut random: Rng, trace: Trace) {
    let mut script = calm(&mut random, trace, 3, |profile| profile.work_unit_us = 200);
    script.lead(0);
    let term = script.term();
    script.world.weather.slow(|from, _| if from == 0 { 60_000 } else { 0 });
    for _ in 0..10 {
        script.send_aside(0, "EVAL \"for i=1,50000 do end\" 1 k");
        script.pass(1_000_000);
    }
    let is_same = script.term() == term;
    script.claim(is_same, "there was an election");
    script.end();
}

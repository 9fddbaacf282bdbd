//! Scripts about clusters with more nodes than replicas: what the clients of guests see, and how replicas move.

use fastrand::Rng;
use raft::{GroupId, NodeId};
use testkit::client::Value;

use super::failover_scripts::{claim_replies, lines};
use super::profile::Placement;
use super::script::{GROUP, Script};
use crate::core_sim::trace::Trace;

/// A node that is away for this long is replaced.
const REPLACE_AFTER_US: u64 = 40_000_000;

/// Nodes of which three hold the group, on links that take at most 1 ms and lose nothing.
pub(super) fn placed(random: &mut Rng, trace: Trace, nodes: u16, zones: usize) -> Script {
    let mut script = Script::begin(random.fork(), trace, nodes, |profile| {
        let links = &mut profile.links;
        (links.delay_us, links.jitter_us, links.lost_per_mille) =
            (links.delay_us / 4, links.jitter_us / 12, 0);
        profile.placement =
            Some(Placement { replicas: 3, zones, replace_after_us: REPLACE_AFTER_US, is_restless: false });
    });
    // Only the script moves replicas, unless a group needs that.
    script.until_done(0, "RINGRAFT BALANCE OFF");
    script.until_done(0, "SADD set member");
    settle(&mut script);
    script
}

/// Waits until no replica moves, and the nodes have been connected for a while. Returns the leader, another holder and a guest.
pub(super) fn settle(script: &mut Script) -> [usize; 3] {
    script.pass(3_000_000);
    script.wait("the replicas to rest", |script| {
        script.world.holders(GROUP).is_some()
            && script.world.placing_unrest().is_none()
            && script.leader().is_some()
    });
    script.pass(2_000_000);
    script.until_done(0, "SET awake 1");
    let (leader, machines) =
        (script.leader().expect("the group has just taken a write"), 0..script.world.machines.len());
    let (holders, guests): (Vec<usize>, Vec<usize>) = machines
        .filter(|machine| *machine != leader)
        .partition(|machine| script.world.is_holder(*machine, GROUP));
    [leader, holders[0], guests[0]]
}

/// Orders the move of a replica through a connection of its own.
pub(super) fn begin_move(script: &mut Script, from: usize, to: usize) {
    script.send_aside(to, &format!("RINGRAFT MEMBER MOVE {GROUP} {} {}", from + 1, to + 1));
}

/// A holder lets go of the files of a backup whose node leaves the cluster in the middle of it.
pub fn a_backup_ends_with_its_node(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 4, 0);
    let [leader, _, guest] = settle(&mut script);
    let keeps_files = |script: &mut Script| {
        let left = script.world.machines[leader].running().map(|node| node.leftovers(0));
        left.into_iter().flatten().any(|(what, count)| what == "snapshot files in use" && count > 0)
    };
    script.save(leader);
    script.pass(1_000_000);
    script.send_aside(guest, &format!("RINGRAFT FILES {GROUP}"));
    script.wait("the holder to keep files", keeps_files);
    script.remove(guest);
    script.pass(1_000_000);
    let is_released = !keeps_files(&mut script);
    script.claim(is_released, "files are kept for a node that has left");
    script.end();
}

/// Whatever befalls the leader or the replicas amid the pipeline of a guest, each write takes effect once and gets its reply.
pub fn a_guest_writes_exactly_once(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 4, 0);
    for round in 0..10 {
        let [leader, holder, guest] = settle(&mut script);
        let has_scripts = random.bool();
        let mut write = |count| match has_scripts && random.bool() {
            true => {
                (format!("EVAL \"return(redis.call('incr',KEYS[1]))\" 1 n{round}"), Value::Integer(count))
            }
            false => (format!("INCR n{round}"), Value::Integer(count)),
        };
        let (pipeline, event): ((Vec<_>, Vec<_>), _) = ((1..=30).map(&mut write).unzip(), random.u8(..7));
        if event >= 5 {
            begin_move(&mut script, leader, guest);
            script.pass(random.u64(..400_000));
        }
        script.send(if event == 6 { leader } else { guest }, &pipeline.0);
        script.pass(random.u64(..3_000));
        match event {
            0..=2 => script.kill(leader),
            3 => script.reset_links(guest),
            4 => script.begin_transfer(leader, holder),
            _ => {}
        }
        claim_replies(&mut script, &pipeline, &format!("event {event}"));
        if event <= 2 {
            script.restart(leader);
        }
    }
    script.end();
}

/// A client hears each event once and in its order, while its node is a guest, gets a replica and loses that, and while leaders die.
pub fn events_reach_a_node_whatever_it_holds(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 4, 0);
    let [_, _, own] = settle(&mut script);
    script.until_done(own, "CONFIG SET notify-keyspace-events EA");
    script.send(own, &lines(&["SUBSCRIBE __keyevent@0__:incrby"]));
    for round in 0..6 {
        let [leader, holder, guest] = settle(&mut script);
        let kills = round % 3 == 0 && leader != own;
        match guest == own {
            _ if kills => {}
            true => begin_move(&mut script, holder, own),
            false => begin_move(&mut script, own, guest),
        }
        for step in 0..20 {
            if kills && step == 10 {
                script.kill(leader);
                script.pass(3_000_000);
            }
            script.send_aside(own, &format!("INCR k{}", 20 * round + step));
            script.pass(20_000 + random.u64(..40_000));
        }
        if kills {
            script.restart(leader);
        }
    }
    script.pass(3_000_000);
    let heard =
        Vec::from_iter(script.replies(121).iter().skip(1).filter_map(|push| push.items()?.last()?.text()));
    script.claim(
        heard.iter().cloned().eq((0..120).map(|key| format!("k{key}"))),
        &format!("the events are {heard:?}"),
    );
    script.end();
}

/// A blocked client of a guest gets its element once, also from a leader that dies with the reply.
pub fn a_waiter_at_a_guest_gets_its_element(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 4, 0);
    for round in 0..6 {
        let [leader, holder, guest] = settle(&mut script);
        script.send(guest, &lines(&["BLPOP jobs 0"]));
        script.pass(500_000);
        script.send_aside(holder, &format!("RPUSH jobs {round} second"));
        script.pass(random.u64(..4_000));
        match round % 3 {
            0 => script.kill(leader),
            1 => script.begin_transfer(leader, holder),
            _ => begin_move(&mut script, leader, guest),
        }
        let popped = script.replies(1);
        let element = popped.first().and_then(|reply| reply.items()?.last()?.text());
        script.claim(element == Some(round.to_string()), &format!("BLPOP answers {popped:?}"));
        if round % 3 == 0 {
            script.restart(leader);
        }
        settle(&mut script);
        let left = script.pipeline(guest, &lines(&["LLEN jobs", "DEL jobs"]));
        script
            .claim(left == [Value::Integer(1), Value::Integer(1)], &format!("the list is left as {left:?}"));
    }
    script.end();
}

/// A key that a client of a guest tracks is invalidated, also if the guest was out of reach for longer than the feed lasts.
pub fn a_cache_at_a_guest_is_invalidated(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 5, 0);
    for is_cut in [false, true] {
        let [leader, _, guest] = settle(&mut script);
        script.send(guest, &lines(&["HELLO 3", "CLIENT TRACKING ON", "GET cached"]));
        script.send_more(3, &lines(&["PING"]));
        script.pass(1_000_000);
        if is_cut {
            script.cut_between(guest, leader);
            script.pause(guest, 16_000_000); // or the leadership would go to a node that it reaches
        }
        script.put(leader, "cached", &format!("{is_cut}"));
        if is_cut {
            script.load(leader, 15_000_000);
            script.heal();
        }
        script.pass(8_000_000);
        let is_told =
            !script.is_connected() || script.world.caller.heard.windows(10).any(|word| word == b"invalidate");
        script.claim(is_told, &format!("the cache keeps an old value; its node was cut off: {is_cut}"));
        script.replies(0);
    }
    script.end();
}

/// A replica stays until its successor has caught up, and a move to a node that is away is given up.
pub fn a_move_to_a_silent_node_takes_no_voter(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 5, 0);
    let [_, holder, guest] = settle(&mut script);
    script.hear_late(guest, guest, 200_000);
    begin_move(&mut script, holder, guest);
    script.pass(3_000_000);
    script.heal();
    let [leader, holder, guest] = settle(&mut script);
    let voters = script.world.holders(GROUP);
    script.cut(&[guest]);
    script.until_done(leader, &format!("RINGRAFT MEMBER MOVE {GROUP} {} {}", holder + 1, guest + 1));
    settle(&mut script);
    let now = script.world.holders(GROUP);
    script.claim(now == voters, &format!("the voters were {voters:?}, and are {now:?}"));
    script.heal();
    script.end();
}

/// Moves a replica of a group, by an order through the machine `at`.
fn move_replica(script: &mut Script, at: usize, group: GroupId, [from, to]: [usize; 2]) {
    script.until_done(at, &format!("RINGRAFT MEMBER MOVE {group} {} {}", from + 1, to + 1));
    script.wait("the move", |script| !script.world.is_holder(from, group));
}

/// A voter misses that a replica has moved away, and asks it for votes. That node makes no replica for those, and when it gets an
/// empty one back, it does not elect the voter, which lacks a write.
pub fn a_replica_that_returns_elects_no_stale_voter(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 5, 0);
    // The orders come from a node without a replica.
    let ([_, _, guest], planner) =
        (settle(&mut script), script.leader_of(GroupId(0)).expect("it has taken commands"));
    if script.world.is_holder(planner, GROUP) {
        move_replica(&mut script, planner, GROUP, [planner, guest]);
    }
    let [leader, stale, _] = settle(&mut script);
    let other = |holds| {
        (0..5).find(|machine| {
            ![leader, stale, planner].contains(machine) && script.world.is_holder(*machine, GROUP) == holds
        })
    };
    let [moving, next] = [true, false].map(|holds| other(holds).expect("three of five hold the group"));
    let has_replica = |script: &Script| script.world.machines[moving].raft(GROUP).is_some();
    script.cut(&[stale]);
    move_replica(&mut script, planner, GROUP, [moving, next]);
    script.wait("the old replica to go", |script| !has_replica(script));
    script.put(leader, "kept", "1");
    // The stale voter reaches only that node, and that node no other holder.
    let reach = |one, other| {
        [stale, planner].contains(&other) && one == moving
            || ![one, other].iter().any(|end| [stale, moving].contains(end))
    };
    script.world.weather.cut(|from, to| !reach(from, to) && !reach(to, from));
    for _ in 0..400 {
        script.pass(20_000);
        script.claim(!has_replica(&script), "a message has made a replica");
    }
    script.until_done(planner, &format!("RINGRAFT MEMBER MOVE {GROUP} {} {}", stale + 1, moving + 1));
    script.wait("an empty replica", |script| has_replica(script));
    script.pass(8_000_000);
    script.heal();
    settle(&mut script);
    let kept = script.get(stale, "kept");
    script.claim(kept == Some(Some("1".into())), &format!("the key is {kept:?}"));
    script.end();
}

/// WAIT counts the nodes that hold a write, and `maxmemory` also the groups of which the leader of a write is a guest.
pub fn wait_counts_replicas_and_maxmemory_all_groups(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 7, 0);
    let [_, holder, guest] = settle(&mut script);
    let waited = script.pipeline(guest, &lines(&["WAIT 6 300", "SET b 1", "WAIT 6 300"]));
    script.claim(
        waited.iter().filter(|reply| **reply == Value::Integer(2)).count() == 2,
        &format!("WAIT answers {waited:?}"),
    );

    // The key `b` stays in the first group, and `a` goes to the second.
    script.until_done(holder, "RINGRAFT GROUP SPLIT 8192");
    script.wait("the split", |script| {
        script.world.groups().len() == 3 && script.world.table().is_some_and(|table| table.order.is_none())
    });
    let second = script.world.groups()[2];
    move_replica(&mut script, holder, second, [holder, guest]);
    script.until_done(holder, &format!("SET b {:x<4000}", ""));
    script.until_done(holder, "CONFIG SET maxmemory 2000");
    script.pass(2_000_000);
    script.lead_group(second, guest);
    let refused = script.ask(guest, "SET a 1");
    script.claim(
        refused.as_ref().and_then(Value::error_code) == Some("OOM"),
        &format!("SET answers {refused:?}"),
    );
    script.until_done(holder, "CONFIG SET maxmemory 0");
    script.end();
}

/// With three zones the loss of one stops nothing. Its replica is made anew, and goes back to that zone when it returns.
pub fn a_lost_zone_is_replaced_and_comes_back(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 7, 3);
    // Two of seven nodes are few enough to be replaced.
    let (zone, other) = ([1, 4], 0);
    script.put(other, "kept", "1");
    zone.into_iter().for_each(|machine| script.kill(machine));
    script.put(other, "kept", "2");
    script.pass(REPLACE_AFTER_US);
    script.wait("three voters that run", |script| {
        script.world.holders(GROUP).is_some_and(|voters| {
            voters.len() == 3 && !voters.contains(&NodeId(2)) && !voters.contains(&NodeId(5))
        })
    });
    zone.into_iter().for_each(|machine| script.restart(machine));
    settle(&mut script);
    let kept = script.get(zone[0], "kept");
    script.claim(kept == Some(Some("2".into())), &format!("the key is {kept:?}"));
    script.end();
}

/// A replica returns to a node whose earlier replica of the group is not destroyed yet, because its flush hangs. The end of the
/// earlier one takes nothing from the new one.
pub fn a_replica_returns_before_its_predecessor_is_destroyed(mut random: Rng, trace: Trace) {
    const HANG_US: u64 = 5_000_000;
    let mut script = placed(&mut random, trace, 4, 0);
    let [leader, holder, guest] = settle(&mut script);
    script.save(holder);
    script.pass(1_000_000);
    script.put(leader, "kept", "1");
    script.wait_holds(holder, "kept", Some("1"));
    script.disk(holder).freeze_others_until(script.now_us() + HANG_US);
    script.save(holder);
    move_replica(&mut script, leader, GROUP, [holder, guest]);
    script.wait("the old replica to go", |script| script.world.machines[holder].raft(GROUP).is_none());
    move_replica(&mut script, leader, GROUP, [guest, holder]);
    script.pass(HANG_US);
    script.put(leader, "kept", "2");
    script.restart(holder);
    script.wait_holds(holder, "kept", Some("2"));
    script.end();
}

//! Scripts about the balancer, connections that change their shard, and nodes that change their number of shards.

use fastrand::Rng;
use raft::GroupId;
use runtime::CoreLoad;
use testkit::client::Value;

use super::moving_scripts::{await_rest, bulk, expect, regroup};
use super::script::Script;
use crate::core_sim::trace::Trace;

/// Requests on one key at a time, in both halves of the slots, and requests on both at once.
const APART: &[&str] = &["INCR b", "INCR d"];
const TOGETHER: &[&str] = &["MSET {b}x 1 {d}x 1"];
/// The loads of the two cores of each node.
const BUSY: CoreLoad = CoreLoad { busy: 900, used: 900, room: 0 };
const FREE: CoreLoad = CoreLoad { busy: 0, used: 0, room: 900 };
const TAKEN: CoreLoad = CoreLoad { room: 100, ..FREE };
const HALF: CoreLoad = CoreLoad { busy: 600, used: 600, room: 400 };
/// The time between two requests at the usual rate.
const GAP_US: u64 = 4_000;

fn three_nodes(random: &mut Rng, trace: Trace, groups: u32, balances: bool) -> Script {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.spanning_clients, profile.regroups, profile.balances, profile.shards, profile.groups) =
            (1, true, balances, 2, groups);
        (profile.links.jitter_us, profile.links.lost_per_mille) = (profile.links.jitter_us / 12, 0);
    });
    (0..3).for_each(|machine| script.until_done(machine, "DEL none"));
    script
}

fn groups(script: &Script) -> usize {
    script.world.groups().len() - 1
}

/// Sends `lines` in turn on one connection for a time, or until the number of groups changes. Each gets a good answer.
fn drive(script: &mut Script, cores: [CoreLoad; 2], lines: &[&str], gap_us: u64, for_us: u64) {
    script.world.set_core_loads(|shard| cores[usize::from(shard)]);
    let (until_us, before, mut sent) = (script.now_us() + for_us, groups(script), 1);
    script.send(0, &["PING".to_owned()]);
    while script.now_us() < until_us && groups(script) == before {
        script.world.caller_adds(lines[sent % lines.len()]);
        script.pass(gap_us);
        sent += 1;
    }
    let replies = script.replies(sent);
    script.world.set_core_loads(|_| FREE);
    let wrong = replies.iter().find(|reply| reply.error_code().is_some());
    script.claim(
        replies.len() == sent && wrong.is_none(),
        &format!("{} of {sent} replies have {wrong:?}", replies.len()),
    );
}

fn claim_groups(script: &mut Script, count: usize, when: &str) {
    let found = groups(script);
    script.claim(found == count, &format!("{found} groups {when}"));
}

/// A busy group splits only where a core has room and no work is cut. A pause undoes nothing, and a long rest leaves one group.
pub fn a_group_splits_where_that_pays_and_merges_after_its_load(mut random: Rng, trace: Trace) {
    let mut script = three_nodes(&mut random, trace, 1, true);
    drive(&mut script, [BUSY, FREE], TOGETHER, GAP_US, 2_000_000);
    claim_groups(&mut script, 1, "though a boundary cuts all work");
    drive(&mut script, [BUSY, TAKEN], &["PING"], GAP_US, 1_000_000);
    drive(&mut script, [BUSY, TAKEN], APART, GAP_US, 2_000_000);
    claim_groups(&mut script, 1, "though no core has room");
    drive(&mut script, [BUSY, FREE], APART, GAP_US, 5_000_000);
    drive(&mut script, [HALF, HALF], APART, GAP_US / 2, 4_000_000);
    drive(&mut script, [FREE, FREE], &["PING"], 100_000, 3_000_000);
    claim_groups(&mut script, 2, "after a split that has paid, and a pause");
    drive(&mut script, [FREE, FREE], &["PING"], 100_000, 20_000_000);
    claim_groups(&mut script, 1, "long after the load");
    script.end();
}

/// A split that lowers the rate is undone, and is not made again before `balance on`, whichever node leads group 0.
pub fn a_split_that_lowers_the_rate_is_undone_once(mut random: Rng, trace: Trace) {
    let mut script = three_nodes(&mut random, trace, 1, true);
    for round in 1..=2 {
        drive(&mut script, [BUSY, FREE], APART, GAP_US, 5_000_000);
        claim_groups(&mut script, 2, "under load");
        script.lead_group(GroupId(0), round);
        drive(&mut script, [HALF, HALF], APART, 2 * GAP_US, 5_000_000);
        claim_groups(&mut script, 1, "after a split that has halved the rate");
        script.lead_group(GroupId(0), 0);
        drive(&mut script, [BUSY, FREE], APART, GAP_US, 2_000_000);
        claim_groups(&mut script, 1, "after a split was undone");
        script.until_done(1, "RINGRAFT BALANCE ON");
    }
    script.end();
}

/// A connection goes to the shard of its keys while its commands come, and keeps their order, its name and its database.
pub fn a_connection_follows_its_keys_to_another_shard(mut random: Rng, trace: Trace) {
    let mut script = three_nodes(&mut random, trace, 1, false);
    regroup(&mut script, "SPLIT 8000");
    script.send(0, &["SELECT 3", "CLIENT SETNAME mine"].map(str::to_owned));
    let count = 2_000;
    for number in 0..count {
        script.world.caller_adds(if number < count / 2 { "INCR d" } else { "INCR b" });
        script.pass(random.u64(..GAP_US + 2_000));
    }
    ["CLIENT GETNAME", "GET d"].into_iter().for_each(|line| script.world.caller_adds(line));
    let replies = script.replies(count + 4);
    let counted = (1..=1_000).chain(1..=1_000).map(Value::Integer).chain([bulk("mine"), bulk("1000")]);
    script.claim(
        replies.iter().skip(2).cloned().eq(counted),
        &format!("{} replies end in {:?}", replies.len(), replies.last()),
    );
    let info = super::race_scripts::ask(&mut script, 0, "INFO everything").text().unwrap_or_default();
    script.claim(info.contains("ringraft_resettled_total:2\r"), "the connection has not gone there and back");
    script.end();
}

/// Nodes change their shards one at a time, and all at once right after a write. Every key stays.
pub fn keys_outlast_changes_of_shards(mut random: Rng, trace: Trace) {
    let mut script = three_nodes(&mut random, trace, 4, false);
    let keys = ["a", "b", "c", "d"];
    for round in 0..6 {
        if random.bool() {
            script.save(random.usize(..3));
        }
        keys.into_iter().for_each(|key| script.until_done(round % 3, &format!("SET {key} {round}")));
        let machines = if round % 2 == 0 { 0..3 } else { round % 3..round % 3 + 1 };
        machines.clone().for_each(|machine| script.kill(machine));
        for machine in machines {
            let other = (script.world.machines[machine].shards() + random.u16(..3)) % 4 + 1;
            script.world.change_shards(machine, other);
            script.restart(machine);
        }
        (0..3).for_each(|machine| script.until_done(machine, "MSET {a}x 1 {b}x 1 {c}x 1 {d}x 1"));
        await_rest(&mut script);
        expect(
            &mut script,
            random.usize(..3),
            "MGET a b c d",
            &Value::Array(vec![bulk(&round.to_string()); 4]),
        );
    }
    script.end();
}

/// A node comes back with another number of shards at another address, and needs a snapshot of group 0. The snapshot goes to the
/// address that the members list, so the node has to tell its address before it can see any change.
pub fn a_node_changes_its_shards_and_its_address_at_once(mut random: Rng, trace: Trace) {
    let mut script = three_nodes(&mut random, trace, 1, false);
    let moved = random.usize(..3);
    let others = [(moved + 1) % 3, (moved + 2) % 3];
    let members_log = |script: &mut Script, machine: usize| {
        let raft = script.world.machines[machine].running()?.raft(0, GroupId(0))?;
        Some((raft.compacted().index, raft.last()))
    };
    let (_, had) = members_log(&mut script, moved).expect("all three have group 0");
    script.kill(moved);
    script.until_done(others[0], "CONFIG SET maxmemory 1gb");
    for machine in others {
        script.wait("group 0 to compact what the node lacks", |script| {
            script.save(machine);
            members_log(script, machine).is_some_and(|(compacted, _)| compacted > had)
        });
    }
    script.world.change_shards(moved, 3);
    script.move_away(moved);
    script.wait("the node to have the snapshot", |script| {
        members_log(script, moved).is_some_and(|(_, last)| last > had)
    });
    script.put(moved, "k", "v");
    script.end();
}

/// Busy clients are spread over the shards, and come back when their load is light. Their history stays linearizable, also through
/// a change of leader.
pub fn connections_spread_under_load_and_return(mut random: Rng, trace: Trace) {
    let mut script =
        Script::begin(random.fork(), trace, 2, |profile| (profile.shards, profile.clients) = (3, 99));
    let serving = |script: &mut Script| {
        script.world.machines[0].running().map(|node| node.directory().metrics(0).serving_shards.get())
    };
    script.world.set_core_loads(|shard| if shard == 0 { BUSY } else { FREE });
    script.begin_clients();
    script.wait("three shards to serve", |script| serving(script) == Some(3));
    let other = 1 - script.leader().unwrap_or(0);
    script.lead(other);
    script.world.set_core_loads(|_| FREE);
    script.wait("one shard to serve", |script| serving(script) == Some(1));
    let moved =
        script.world.machines[0].running().map(|node| node.directory().metrics(0).resettled_total.get());
    script.claim(moved > Some(0), "no connection has left shard 0");
    script.end();
}

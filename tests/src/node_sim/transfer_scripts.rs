//! Scripts about snapshots that lose their purpose on the way. Both ends cancel them long before a timeout would.

use fastrand::Rng;
use raft::{GroupId, NodeId, Raft};

use super::failover_scripts::{calm_leader, three};
use super::machine::Process;
use super::moving_scripts::regroup;
use super::placing_scripts::{begin_move, placed, settle};
use super::script::{GROUP, Script};
use super::world::World;
use crate::core_sim::trace::Trace;

/// A transfer ends within this time once its node knows that it has no purpose.
const CANCEL_US: u64 = 1_000_000;
/// A snapshot begins to arrive within this time.
const BEGIN_US: u64 = 10_000_000;

const SENT: &str = "snapshots sent";
const RECEIVED: &str = "snapshots received";

/// Whether a machine's node has a transfer in the named queue.
fn has(world: &World, machine: usize, queue: &str) -> bool {
    let Process::Up(node) = &world.machines[machine].process else { return false };
    (0..node.shards()).flat_map(|shard| node.leftovers(shard)).any(|(name, count)| name == queue && count > 0)
}

/// Writes the key `a`, and has a machine cut the log of the key's group behind that write.
fn write_and_compact(script: &mut Script, machine: usize, group: GroupId) {
    script.until_done(machine, "INCR a");
    script.pass(200_000);
    let last = script.world.machines[machine].raft(group).map(Raft::last);
    script.wait("the log to be cut", |script| {
        script.save(machine);
        script.world.machines[machine].raft(group).map(|raft| raft.compacted().index) >= last
    });
}

/// Lets time pass up to the turn in which a machine accepts a snapshot.
fn await_snapshot(script: &mut Script, target: usize) {
    script.world.run_while(script.now_us() + BEGIN_US, |world| !has(world, target, RECEIVED));
    script.claim(has(&script.world, target, RECEIVED), "no snapshot arrives");
}

/// Has a machine miss a write of a group, and accept the snapshot with it. Returns the sender.
fn begin_snapshot(script: &mut Script, group: GroupId, target: usize) -> usize {
    script.kill(target);
    script.pass(3_000_000);
    (1..3).for_each(|step| write_and_compact(script, (target + step) % 3, group));
    script.world.start(target);
    await_snapshot(script, target);
    script.leader_of(group).expect("a leader sends the snapshot")
}

fn claim_cancelled(script: &mut Script, machine: usize, queue: &str) {
    script.pass(CANCEL_US);
    script.claim(!has(&script.world, machine, queue), &format!("machine {machine} still has {queue}"));
}

/// Waits until the replica at `source` no longer has `target` as a member.
fn await_removal(script: &mut Script, source: usize, target: usize) {
    let node = NodeId(script.world.machines[target].node);
    script.wait("the target to leave the group", |script| {
        script.world.machines[source].raft(GROUP).is_some_and(|raft| !raft.is_member(node))
    });
}

/// The target of a replica move is cut off amid its snapshot, and the move is given up.
pub fn a_transfer_ends_with_its_move(mut random: Rng, trace: Trace) {
    let mut script = placed(&mut random, trace, 5, 0);
    let [source, holder, target] = settle(&mut script);
    write_and_compact(&mut script, source, GROUP);
    begin_move(&mut script, holder, target);
    await_snapshot(&mut script, target);
    script.cut(&[target]);
    await_removal(&mut script, source, target);
    claim_cancelled(&mut script, source, SENT);
    script.heal();
    script
        .wait("the target to drop its replica", |script| script.world.machines[target].raft(GROUP).is_none());
    claim_cancelled(&mut script, target, RECEIVED);
    script.end();
}

/// A node is cut off amid its snapshot, and is removed from the cluster.
pub fn a_transfer_ends_with_its_member(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let target = (calm_leader(&mut script) + 1) % 3;
    let source = begin_snapshot(&mut script, GROUP, target);
    script.cut(&[target]);
    script.until_done(source, &format!("RINGRAFT MEMBER REMOVE {}", target + 1));
    await_removal(&mut script, source, target);
    claim_cancelled(&mut script, source, SENT);
    script.heal();
    script.remove(target);
    script.end();
}

/// A node is cut off amid the snapshot of a group, which is then merged into another.
pub fn a_transfer_ends_with_its_group(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |profile| {
        (profile.regroups, profile.links.lost_per_mille) = (true, 0)
    });
    regroup(&mut script, "SPLIT 8192");
    script.pass(8_000_000);
    // The target leads no other group, so that it misses no election and needs no other snapshot.
    let leaders = [GroupId(0), GROUP].map(|group| script.leader_of(group));
    let target = (0..3).find(|machine| !leaders.contains(&Some(*machine))).expect("two groups, three nodes");
    let group = script.world.groups()[2];
    let source = begin_snapshot(&mut script, group, target);
    script.cut(&[target]);
    script.until_done(source, &format!("RINGRAFT GROUP MERGE {group} {GROUP}"));
    for (machine, queue) in [(source, SENT), (target, RECEIVED)] {
        script.wait("the group to retire", |script| script.world.machines[machine].raft(group).is_none());
        claim_cancelled(&mut script, machine, queue);
        script.heal();
    }
    script.end();
}

/// A node dies amid a snapshot, and comes back without the shard that was receiving it.
pub fn a_transfer_follows_its_replica_to_another_shard(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |profile| {
        (profile.groups, profile.regroups, profile.links.lost_per_mille) = (2, true, 0);
    });
    script.pass(8_000_000);
    let (group, target) = (GroupId(2), 2);
    script.kill(target);
    script.world.change_shards(target, 3);
    script.restart(target);
    script.pass(8_000_000);
    begin_snapshot(&mut script, group, target);
    script.kill(target);
    script.world.change_shards(target, 1);
    script.restart(target);
    let took_us = script.wait_has_all(target);
    script.claim(took_us < BEGIN_US, &format!("the target catches up after {took_us} us"));
    script.end();
}

/// A leader hands over amid a snapshot. The target takes the next leader's snapshot in its place, although that is older.
pub fn a_transfer_ends_with_its_leadership(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let source = calm_leader(&mut script);
    let (target, next) = ((source + 1) % 3, (source + 2) % 3);
    begin_snapshot(&mut script, GROUP, target);
    script.cut(&[target]);
    script.lead(next);
    claim_cancelled(&mut script, source, SENT);
    script.kill(source); // it would take the leadership back
    script.heal();
    script.wait_holds(target, "a", Some("2"));
    claim_cancelled(&mut script, target, RECEIVED);
    script.end();
}

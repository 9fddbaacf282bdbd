//! Scripts about disks that are not what they were, and about nodes that run twice.

use fastrand::Rng;
use raft::{GroupId, Standing};

use super::machine::Process;
use super::moving_scripts::{bulk, expect};
use super::script::{GROUP, Script};
use crate::core_sim::trace::Trace;

const LOG: &str = "shard-000/log";
const SNAPSHOTS: &str = "shard-000/snapshots";

/// Three nodes that have a key.
fn three(random: &mut Rng, trace: Trace, spares: u16) -> Script {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.links.lost_per_mille, profile.spares) = (0, spares)
    });
    script.put(0, "k", "old");
    (0..3).for_each(|machine| script.wait_holds(machine, "k", Some("old")));
    script
}

/// The machine is a voter again: it serves with only one other node.
fn end_recovered(mut script: Script, machine: usize) {
    let is_normal = |script: &mut Script| {
        [GroupId(0), GROUP].iter().all(|group| {
            script.world.machines[machine]
                .raft(*group)
                .is_some_and(|raft| raft.standing() == Standing::Normal)
        })
    };
    script.wait_holds(machine, "k", Some("new"));
    script.wait("the recovery", is_normal);
    script.pass(3_000_000);
    script.kill((machine + 1) % 3);
    script.restart(machine);
    script.put(machine, "last", "1");
    expect(&mut script, machine, "GET k", &bulk("new"));
    script.end();
}

fn claim_no_old_value(script: &mut Script, machine: usize) {
    for _ in 0..4 {
        let found = script.get(machine, "k");
        script.claim(
            found.as_ref().is_none_or(|value| value.as_deref() == Some("new")),
            &format!("a read gives {found:?}"),
        );
        script.pass(1_000_000);
    }
}

/// A node's log goes back, and only a node that is down has the last write. The other two do not go on without it.
pub fn an_older_log_does_not_vote(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 0);
    let older = script.world.take_image(1);
    script.restart(1);
    script.kill(2);
    script.put(0, "k", "new");
    script.pass(2_000_000);
    script.kill(0);
    let mixed = script.world.take_image(1).with(&older, if random.bool() { LOG } else { "shard-000" });
    script.world.put_image(1, &mixed);
    script.restart(1);
    // It may end before it has logged anything of its recovery.
    script.restart(1);
    script.restart(2);
    claim_no_old_value(&mut script, 2);
    script.restart(0);
    end_recovered(script, 1);
}

/// A whole directory goes back. A peer that has heard its node since then tells it so.
pub fn an_older_directory_does_not_vote(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 0);
    let older = script.world.take_image(1);
    script.restart(1);
    script.put(1, "between", "1");
    script.pass(2_000_000);
    script.lead(0);
    script.cut_between(0, 2);
    script.put(0, "k", "new");
    script.kill(0);
    script.world.put_image(1, &older);
    script.restart(1);
    claim_no_old_value(&mut script, 2);
    script.heal();
    script.restart(0);
    end_recovered(script, 1);
}

/// A leader sleeps while the others elect a new one. A node that has forgotten that election does not confirm the sleeper.
pub fn an_older_log_confirms_no_deposed_leader(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 0);
    script.lead(0);
    script.put(0, "between", "1");
    let older = script.world.take_image(1);
    script.restart(1);
    script.put(1, "between", "2");
    script.pause(0, 60_000_000);
    let slept_at = script.world.machines[0].clock.read(script.now_us());
    script.cut(&[0]);
    script.put(2, "k", "new");
    script.pass(2_000_000);
    script.kill(2);
    let mixed = script.world.take_image(1).with(&older, LOG);
    script.world.put_image(1, &mixed);
    script.reset_links(0);
    script.heal();
    script.restart(1);
    script.pass(200_000);
    script.restart(1);
    // Its clock has stood still, as that of a suspended machine.
    let (now_us, sleeper) = (script.now_us(), &mut script.world.machines[0]);
    (sleeper.clock, sleeper.paused_until) =
        (super::machine::Clock::new(now_us, slept_at.0, 1_000_000), now_us);
    script.world.resume(0);
    claim_no_old_value(&mut script, 0);
    script.restart(2);
    end_recovered(script, 1);
}

/// A guest's log goes back, and may have had a vote. A replica that it gains much later recovers before it votes, also after a restart.
pub fn an_older_log_of_a_guest_does_not_vote(mut random: Rng, trace: Trace) {
    let mut script = super::group_state_scripts::with_guest(&mut random, trace);
    super::moving_scripts::regroup(&mut script, "SPLIT 8192");
    let group = GroupId(2);
    let (holders, guests): (Vec<_>, Vec<_>) =
        (0..4).partition(|machine| script.world.is_holder(*machine, group));
    let (holder, guest) = (holders[0], guests[0]);
    let older = script.world.take_image(guest);
    script.restart(guest);
    script.until_done(guest, "CONFIG SET timeout 999");
    script.pass(2_000_000);
    let mixed = script.world.take_image(guest).with(&older, LOG);
    script.world.put_image(guest, &mixed);
    script.restart(guest);
    script.pass(10_000_000);
    if random.bool() {
        script.restart(guest);
        script.until_done(guest, "DEL awake");
    }
    script.world.weather.slow(|_, _| 5000);
    script.send_aside(holder, &format!("RINGRAFT MEMBER MOVE {group} {} {}", holder + 1, guest + 1));
    let standing = |script: &Script| script.world.machines[guest].raft(group).map(raft::Raft::standing);
    for _ in 0..10_000 {
        if standing(&script).is_none() {
            script.pass(1000);
        }
    }
    let first = standing(&script);
    script.claim(first == Some(Standing::Recovering), &format!("the new replica is {first:?}"));
    script.wait("the recovery", |script| standing(script) == Some(Standing::Normal));
    script.end();
}

/// A node without its sorted files gets them back. One without its log does not start.
pub fn an_emptied_folder_loses_nothing(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 0);
    script.kill(2);
    script.put(0, "k", "new");
    script.wait_holds(1, "k", Some("new"));
    script.save(1);
    script.pass(2_000_000);
    script.kill(0);
    let whole = script.world.take_image(1);
    script.world.put_image(1, &whole.clone().without(LOG));
    script.world.start(1);
    script.wait("the refusal", |script| matches!(script.world.machines[1].process, Process::Ended));
    script.world.give_up_errands();
    script.world.put_image(1, &whole.without(SNAPSHOTS));
    [1, 2].into_iter().for_each(|machine| script.restart(machine));
    claim_no_old_value(&mut script, 2);
    script.restart(0);
    end_recovered(script, 1);
}

/// A running node whose segments are deleted puts them back, and ends.
pub fn deleted_segments_are_put_back(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 0);
    let (disk, starts) = (script.disk(1).clone(), script.world.machines[1].starts);
    disk.paths()
        .iter()
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .for_each(|path| disk.take_away(path));
    script.put(0, "k", "new");
    script.wait("its next start", |script| {
        script.world.machines[1].starts > starts && script.world.machines[1].listens()
    });
    end_recovered(script, 1);
}

/// Rot in a sorted file that nothing reads is found, also after the first pass of the scrub.
pub fn the_scrub_finds_rot_in_sorted_files(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 0);
    script.put(0, "k", "new");
    script.wait_holds(1, "k", Some("new"));
    script.save(1);
    script.pass(12_000_000);
    let disk = script.damaged_disk(1);
    let is_of_keys = |path: &std::path::PathBuf| {
        path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"g1-"))
    };
    let file = disk.paths().into_iter().find(is_of_keys).expect("it was saved");
    disk.flip_bit(&file, 4096 + random.u64(..32), 0);
    let rotten = disk.bytes(&file);
    // The simulator gives a disk up whose log has not grown since its damage.
    (0..3).for_each(|_| drop(script.ask_at_once(0, "SET between 1")));
    script.wait("the end of the rotten file", |_| disk.bytes(&file) != rotten);
    end_recovered(script, 1);
}

/// A copy of an older directory is put back, and no running node remembers what came after it.
pub fn an_older_copy_does_not_vote(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 0);
    let older = script.world.take_image(1);
    script.restart(1);
    script.kill(2);
    script.put(0, "k", "new");
    script.kill(0);
    script.world.put_copy(1, &older);
    // The second start still knows that it runs on a copy.
    [1, 1, 2].into_iter().for_each(|machine| script.restart(machine));
    claim_no_old_value(&mut script, 2);
    script.restart(0);
    end_recovered(script, 1);
}

/// A volume goes back to before a restart of its node. A peer that has heard that start tells it so, after a
/// restart of its own.
pub fn an_older_volume_does_not_vote(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 0);
    let older = script.world.take_image(1);
    script.restart(1);
    script.put(1, "between", "1");
    script.pass(3_000_000);
    script.kill(2);
    script.put(0, "k", "new");
    script.kill(0);
    script.world.put_image(1, &older);
    [1, 2].into_iter().for_each(|machine| script.restart(machine));
    claim_no_old_value(&mut script, 2);
    script.restart(1);
    claim_no_old_value(&mut script, 2);
    script.restart(0);
    end_recovered(script, 1);
}

/// All directories are copied, and only one copy has the last write. The cluster waits for that one, and
/// keeps the write.
pub fn a_copied_cluster_starts_once_all_have_met(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 0);
    let newest = random.usize(..3);
    let others = [(newest + 1) % 3, (newest + 2) % 3];
    let older = others.map(|machine| {
        let image = script.world.take_image(machine);
        script.restart(machine);
        image
    });
    script.put(newest, "k", "new");
    script.wait_holds(newest, "k", Some("new"));
    let whole = script.world.take_image(newest);
    script.world.put_copy(newest, &whole);
    others.iter().zip(&older).for_each(|(machine, image)| script.world.put_copy(*machine, image));
    others.into_iter().for_each(|machine| script.restart(machine));
    claim_no_old_value(&mut script, others[0]);
    script.restart(newest);
    script.wait_holds(others[1], "k", Some("new"));
    end_recovered(script, others[0]);
}

/// A copy starts at another address while its node is paused. It ends, takes no write, and the node stays the
/// member.
pub fn a_copy_displaces_no_paused_node(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 1);
    let (real, copy) = (random.usize(..3), 3);
    let image = script.world.take_image(real);
    script.restart(real);
    script.put(real, "k", "new");
    script.pause(real, 8_000_000);
    script.pass(2_000_000);
    script.world.put_copy(copy, &image);
    script.world.start(copy);
    script.pass(4_000_000);
    script.send_aside(copy, "FLUSHALL");
    script
        .wait("the end of the copy", |script| matches!(script.world.machines[copy].process, Process::Ended));
    expect(&mut script, real, "GET k", &bulk("new"));
    script.world.replace_disk(copy);
    (script.world.machines[copy].node, script.world.machines[copy].starts) = (4, 0);
    script.end();
}

/// A single node grows to three. It then starts with an empty disk, or with a copy from before the growth,
/// and serves no client.
pub fn a_founder_that_forgot_its_peers_serves_nobody(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.links.lost_per_mille, profile.spares) = (0, 2)
    });
    script.put(0, "k", "old");
    let single = script.world.take_image(0);
    script.restart(0);
    [1, 2].into_iter().for_each(|machine| script.add(machine));
    script.put(0, "k", "new");
    script.pass(5_000_000);
    let whole = script.world.take_image(0);
    script.put(1, "between", "1");
    for is_empty in [true, false] {
        script.kill(0);
        if is_empty {
            script.world.replace_disk(0)
        } else {
            script.world.put_copy(0, &single)
        }
        for _ in 0..2 {
            script.pass(random.u64(..3_000_000));
            script.restart(0);
            let first = script.ask_at_once(0, "GET k");
            script.claim(
                first.as_ref().is_none_or(|reply| reply.error_code().is_some()),
                &format!("a read gives {first:?}"),
            );
            claim_no_old_value(&mut script, 0);
        }
    }
    script.world.put_copy(0, &whole);
    script.restart(0);
    end_recovered(script, 0);
}

/// A copy of a running node ends, and takes no write.
pub fn a_copy_displaces_no_running_node(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace, 1);
    let (real, copy) = (random.usize(..3), 3);
    let image = script.world.take_image(real);
    script.restart(real);
    script.put(real, "k", "new");
    script.pass(3_000_000);
    script.world.put_image(copy, &image);
    // Its boot number is that of the real node, and then higher.
    for _ in 0..2 {
        script.world.machines[copy].process = Process::Down;
        script.world.start(copy);
        script.pass(random.u64(..100_000));
        script.send_aside(copy, "FLUSHALL");
        script.wait("the end of the copy", |script| {
            matches!(script.world.machines[copy].process, Process::Ended)
        });
        expect(&mut script, real, "GET k", &bulk("new"));
    }
    script.world.replace_disk(copy);
    (script.world.machines[copy].node, script.world.machines[copy].starts) = (4, 0);
    script.end();
}

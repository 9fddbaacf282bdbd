//! Scripts about disks that are full.

use fastrand::Rng;
use testkit::client::Value;

use super::script::Script;
use crate::core_sim::trace::Trace;

/// A disk of this size holds the log's three segments, and about a hundred values with their reserve.
const SMALL_BYTES: u64 = 3 << 20;
const VALUE_BYTES: usize = 7000;
/// These values are more than a small disk holds, with all of its reserve.
const KEYS_MAX: usize = 330;
const SEGMENT_BYTES: u64 = 256 << 10;

fn begin(random: &mut Rng, trace: Trace, nodes: u16, segment_bytes: u64) -> Script {
    let mut script = Script::begin(random.fork(), trace, nodes, |profile| {
        (profile.links.lost_per_mille, profile.segment_bytes) = (0, segment_bytes);
    });
    script.until_done(0, "HDEL h f");
    script
}

/// Gives small disks to the first `machines`.
fn shrink(script: &mut Script, random: &mut Rng, machines: usize) {
    for machine in 0..machines {
        script.disk(machine).set_capacity(Some(SMALL_BYTES + random.u64(..200_000)));
    }
    // The nodes last measured disks without a limit. Writes before their next measurement would use up the reserve.
    script.pass(1_000_000);
}

fn set(script: &mut Script, machine: usize, key: usize) -> Option<Value> {
    script.ask_at_once(machine, &format!("SET k{key} {}", "x".repeat(VALUE_BYTES)))
}

/// Writes until three tries in a row are refused, or until `keys_max`. Returns the number of keys.
fn fill(script: &mut Script, machine: usize, keys_max: usize) -> usize {
    let (mut keys, mut refusals, mut failures) = (0, 0, 0);
    while refusals < 3 && keys < keys_max {
        let answer = set(script, machine, keys);
        if answer == Some(Value::Simple("OK".into())) {
            (keys, refusals, failures) = (keys + 1, 0, 0);
        } else {
            refusals += usize::from(answer.as_ref().and_then(Value::error_code) == Some("NOSPACE"));
            failures += 1;
            script.claim(failures < 10, &format!("a write is neither taken nor refused: {answer:?}"));
            script.pass(1_000_000);
        }
    }
    keys
}

/// Any of the disks is small. Keys are deleted, expire or are flushed, around restarts and changes of leader.
/// Then writes go on, and every replica has them.
pub fn full_disks_are_emptied(mut random: Rng, trace: Trace) {
    let nodes = if random.u8(..4) == 0 { 1 } else { 3 };
    let mut script = begin(&mut random, trace, nodes, SEGMENT_BYTES);
    let nodes = usize::from(nodes);
    let small = random.usize(1..=nodes);
    shrink(&mut script, &mut random, small);
    let keys = fill(&mut script, random.usize(..nodes), KEYS_MAX);
    script.claim((keys < KEYS_MAX) == (small > nodes / 2), &format!("{keys} keys on {small} small disks"));
    script.claim(keys > 50, "the reserve takes most of the disk");
    for _ in 0..random.u8(..4) {
        script.restart(random.usize(..nodes));
    }
    let (through, kept) = (random.usize(..nodes), 10);
    let is_flushed = random.u8(..3) == 0;
    if is_flushed {
        script.until_done(through, "FLUSHALL");
    } else {
        for key in kept..keys {
            let line = if key % 2 == 0 { format!("DEL k{key}") } else { format!("PEXPIRE k{key} 500") };
            let answer = script.ask_at_once(through, &line);
            let code = answer.as_ref().map_or(Some("silence"), Value::error_code);
            script.claim(code != Some("NOSPACE"), &format!("{line} is refused"));
            if code.is_some() {
                script.until_done(through, &line);
            }
            if random.usize(..keys) == 0 {
                script.restart(random.usize(..nodes));
            }
        }
    }
    end_with_writes(script, nodes, through, is_flushed);
}

/// A client goes on writing through all refusals. The disk keeps the room for a copy of its keys.
pub fn a_full_disk_keeps_its_reserve(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace, 1, SEGMENT_BYTES);
    shrink(&mut script, &mut random, 1);
    let mut keys = 0;
    for _ in 0..KEYS_MAX {
        keys += usize::from(set(&mut script, 0, keys) == Some(Value::Simple("OK".into())));
        script.pass(300_000);
    }
    let holds_copy = (2 * keys * VALUE_BYTES) as u64 + 2 * SEGMENT_BYTES <= SMALL_BYTES;
    script.claim(keys > 50 && holds_copy, &format!("the disk has taken {keys} keys"));
    script.until_done(0, "FLUSHALL");
    end_with_writes(script, 1, 0, true);
}

/// A follower with a full disk is behind when the other follower fails. If it lacks little, the group goes on
/// deleting. If it lacks more than its disk holds, it keeps the room to come back.
pub fn a_full_follower_is_needed(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace, 3, SEGMENT_BYTES);
    shrink(&mut script, &mut random, 1);
    let is_far_behind = random.bool();
    let mut keys = fill(&mut script, 1, if is_far_behind { KEYS_MAX } else { 130 });
    script.pass(2_000_000);
    while script.holds(0, &format!("k{}", keys - 1)).is_some() {
        script.put(1, &format!("k{keys}"), &"x".repeat(VALUE_BYTES));
        script.pass(2_000_000);
        keys += 1;
    }
    script.lead(1);
    script.kill(2);
    script.pass(5_000_000);
    if !is_far_behind {
        script.delete(1, "k1");
    }
    script.restart(2);
    (40..keys).for_each(|key| script.delete(1, &format!("k{key}")));
    end_with_writes(script, 3, 1, false);
}

/// A full follower refuses a snapshot that cannot fit, and takes the smaller one after deletions. `trace` must keep its lines.
pub fn a_snapshot_is_too_large(mut random: Rng, trace: Trace) {
    let mut script = begin(&mut random, trace.clone(), 3, SEGMENT_BYTES);
    shrink(&mut script, &mut random, 1);
    let keys = fill(&mut script, 1, KEYS_MAX);
    script.pass(40_000_000);
    let text = trace.text();
    script.claim(text.contains("the receiver's disk has"), "the leader does not learn why it is refused");
    script.claim(!text.contains("no longer receiving"), "the snapshot is written until the disk is full");
    (40..keys).for_each(|key| script.delete(1, &format!("k{key}")));
    end_with_writes(script, 3, 1, false);
}

/// A node with a full disk is killed again and again, some time after it has started. Deleting still frees its disk.
pub fn a_full_node_keeps_crashing(mut random: Rng, trace: Trace) {
    let nodes = if random.bool() { 1 } else { 3 };
    let mut script = begin(&mut random, trace, nodes, SEGMENT_BYTES);
    let nodes = usize::from(nodes);
    shrink(&mut script, &mut random, nodes);
    let keys = fill(&mut script, 0, KEYS_MAX);
    let life_us_max = 1000 << random.u8(..11);
    for key in 10..30 {
        script.restart(0);
        script.send_aside(nodes - 1, &format!("DEL k{key}"));
        script.pass(random.u64(..life_us_max));
    }
    (10..keys).for_each(|key| script.delete(0, &format!("k{key}")));
    end_with_writes(script, nodes, 0, false);
}

/// Another program takes all room of every disk. Only the two segments that a log gives up are left, and they do not hold the keys.
fn take_all_room(script: &mut Script, nodes: usize) {
    for machine in 0..nodes {
        script.disk(machine).set_capacity(Some(script.disk(machine).used_bytes()));
    }
    script.pass(12_000_000);
}

/// Restarts a node up to ten times in quick succession.
fn restart_often(script: &mut Script, random: &mut Rng, nodes: usize) {
    let (machine, life_us_max) = (random.usize(..nodes), 1000 << random.u8(..11));
    for _ in 0..random.u8(1..=10) {
        script.restart(machine);
        script.pass(random.u64(..life_us_max));
    }
}

/// Another program fills every disk. Any number of the keys is deleted one by one, between restarts, and FLUSHALL frees the disks.
pub fn another_program_fills_the_disks(mut random: Rng, trace: Trace) {
    let nodes = if random.bool() { 1 } else { 3 };
    let mut script = begin(&mut random, trace, nodes, SEGMENT_BYTES);
    let nodes = usize::from(nodes);
    let keys = fill(&mut script, 0, KEYS_MAX);
    (0..nodes).filter(|_| random.bool()).for_each(|machine| script.save(machine));
    // The disks fill up during the flushes, or after them.
    script.pass(if random.bool() { 0 } else { 2_000_000 });
    take_all_room(&mut script, nodes);
    let deleted = random.usize(20..=keys);
    for key in 0..deleted {
        remove(&mut script, nodes, &format!("DEL k{key}"));
        if random.usize(..deleted) < 3 {
            restart_often(&mut script, &mut random, nodes);
        }
    }
    claim_keys(&mut script, keys - deleted);
    remove(&mut script, nodes, "FLUSHALL");
    end_with_writes(script, nodes, 0, true);
}

/// The deletions alone are more than the room that another program has left. They are refused in the end, and nothing is lost. The
/// node still starts, and goes on after FLUSHALL or when the room returns.
pub fn deletions_outgrow_the_last_room(mut random: Rng, trace: Trace) {
    let groups = random.u32(1..=2);
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.links.lost_per_mille, profile.segment_bytes, profile.groups) = (0, SEGMENT_BYTES, groups);
    });
    script.until_done(0, "HDEL h f");
    let keys = fill(&mut script, 0, KEYS_MAX);
    take_all_room(&mut script, 1);
    let absent = "y".repeat(random.usize(4000..8000));
    let (mut deleted, mut refusals) = (0, 0);
    while refusals < 5 {
        let answer = script.ask_at_once(0, &format!("DEL k{deleted} {absent}"));
        if answer == Some(Value::Integer(1)) {
            (deleted, refusals) = (deleted + 1, 0);
        } else {
            let is_refused = answer.as_ref().and_then(Value::error_code) == Some("NOSPACE");
            script.claim(is_refused, &format!("a deletion is neither taken nor refused: {answer:?}"));
            refusals += 1;
            script.pass(1_000_000);
        }
    }
    script.claim(deleted >= 10, &format!("only {deleted} deletions are taken"));
    restart_often(&mut script, &mut random, 1);
    claim_keys(&mut script, keys - deleted);
    let kept = if random.u8(..4) == 0 {
        script.disk(0).set_capacity(None);
        keys - deleted
    } else {
        remove(&mut script, 1, "FLUSHALL");
        0
    };
    script.put(0, "after", "yes");
    claim_keys(&mut script, kept + 1);
    script.end();
}

/// The disks of a quorum fill up at any moment of a split. FLUSHALL is taken, and the split ends: by a
/// cancellation on the full disks, or by itself once there is room.
pub fn a_split_meets_full_disks(mut random: Rng, trace: Trace) {
    let by_files = random.bool();
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.links.lost_per_mille, profile.segment_bytes) = (0, SEGMENT_BYTES);
        (profile.spanning_clients, profile.regroups, profile.extracts_all) = (1, true, by_files);
        profile.shards = random.u16(1..=2);
    });
    script.until_done(0, "HDEL h f");
    let keys = fill(&mut script, 0, 100);
    script.pass(1_000_000);
    super::moving_scripts::begin(&mut script, "SPLIT 8000");
    script.pass(random.u64(..200_000));
    let (first, count) = (random.usize(..3), random.usize(2..=3));
    let full =
        Vec::from_iter((first..first + count).flat_map(|at| script.world.machines[at % 3].disks.clone()));
    full.iter().for_each(|disk| disk.set_capacity(Some(disk.used_bytes())));
    script.pass(random.u64(1_000_000..15_000_000));
    if script.world.table_unrest().is_some() && random.bool() {
        script.until_done(0, "RINGRAFT GROUP CANCEL 1");
        super::moving_scripts::await_rest(&mut script);
        claim_keys(&mut script, keys);
    }
    remove(&mut script, 3, "FLUSHALL");
    claim_keys(&mut script, 0);
    full.iter().for_each(|disk| disk.set_capacity(None));
    super::moving_scripts::await_rest(&mut script);
    script.put(0, "after", "yes");
    claim_keys(&mut script, 1);
    script.end();
}

/// The disks of a quorum fill up on the new group's shard just before a split. The split is cancelled, and
/// FLUSHALL is taken before and after that.
pub fn a_split_onto_full_disks_is_cancelled(mut random: Rng, trace: Trace) {
    let by_files = random.bool();
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.links.lost_per_mille, profile.segment_bytes, profile.shards) = (0, SEGMENT_BYTES, 2);
        (profile.spanning_clients, profile.regroups, profile.extracts_all) = (1, true, by_files);
    });
    script.until_done(0, "HDEL h f");
    let mut keys = fill(&mut script, 0, 30);
    script.pass(1_000_000);
    // The leader of group 0 would refuse the split for its own disk.
    let others = Vec::from_iter((0..3).filter(|machine| !script.leads_members(*machine)));
    let full = Vec::from_iter(others.iter().map(|machine| script.world.machines[*machine].disks[1].clone()));
    full.iter().for_each(|disk| disk.set_capacity(Some(disk.used_bytes())));
    super::moving_scripts::begin(&mut script, "SPLIT 8000");
    script.pass(random.u64(1_000_000..15_000_000));
    if random.bool() {
        remove(&mut script, 3, "FLUSHALL");
        keys = 0;
    }
    script.until_done(0, "RINGRAFT GROUP CANCEL 1");
    script.wait("the end of the split", |script| script.world.table().is_some_and(|it| it.order.is_none()));
    claim_keys(&mut script, keys);
    remove(&mut script, 3, "FLUSHALL");
    full.iter().for_each(|disk| disk.set_capacity(None));
    script.pass(15_000_000);
    script.put(0, "after", "yes");
    super::moving_scripts::regroup(&mut script, "SPLIT 9000");
    claim_keys(&mut script, 1);
    script.end();
}

/// Repeats a removal until it is taken. A failure lists the files that hold the room.
fn remove(script: &mut Script, nodes: usize, line: &str) {
    for _ in 0..30 {
        if script.ask_at_once(0, line).is_some_and(|answer| answer.error_code().is_none()) {
            return;
        }
        script.pass(500_000);
    }
    let files =
        |machine| {
            let disk = script.disk(machine);
            Vec::from_iter(disk.paths().iter().filter_map(|path| {
                Some(format!("{} {}", path.file_name()?.display(), disk.bytes(path)?.len()))
            }))
        };
    let files = Vec::from_iter((0..nodes).map(files));
    script.claim(false, &format!("{line} is not taken beside {files:?}"));
}

fn claim_keys(script: &mut Script, keys: usize) {
    script.until_done(0, "DBSIZE");
    let found = script.ask(0, "DBSIZE");
    script.claim(found == keys.try_into().ok().map(Value::Integer), &format!("{found:?} keys for {keys}"));
}

/// Writes go on, and reach every replica.
fn end_with_writes(mut script: Script, nodes: usize, through: usize, is_flushed: bool) {
    script.put(through, "after", "yes");
    // A follower that was left behind waits for its leader's next checkpoint.
    script.pass(35_000_000);
    script.put(through, "last", "yes");
    for machine in 0..nodes {
        script.wait_holds(machine, "last", Some("yes"));
        let is_kept = script.holds(machine, "k0").is_some();
        script.claim(is_kept != is_flushed, "the keys that were not deleted stay");
    }
    script.end();
}

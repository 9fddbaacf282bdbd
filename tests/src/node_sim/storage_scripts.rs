//! Scripts about checkpoints, sorted files and segments that random lives meet once in hundreds.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use testkit::client::Value;
use testkit::disk::{Fault, Silent, SimDisk};

use super::profile::Profile;
use super::script::Script;
use super::world::Happening;
use crate::core_sim::trace::Trace;

const KEYS: usize = 60;

/// Three nodes whose group has gone to its preferred leader, and that leader.
fn three(random: Rng, trace: Trace, change: impl FnOnce(&mut Profile)) -> (Script, usize) {
    let mut script = Script::begin(random, trace, 3, |profile| {
        profile.links.lost_per_mille = 0;
        change(profile);
    });
    script.pass(8_000_000);
    let leader = script.leader().expect("the group has had time to elect one");
    (script, leader)
}

fn value() -> String {
    "x".repeat(2000)
}

/// Writes keys through a machine, and has it save them.
fn put_and_save(script: &mut Script, machine: usize, keys: std::ops::Range<usize>) {
    let sets: Vec<String> = keys.map(|key| format!("SET k{key} {}", value())).collect();
    let replies = script.pipeline(machine, &sets);
    script
        .claim(replies.iter().all(|reply| reply.error_code().is_none()), &format!("writes get {replies:?}"));
    script.save(machine);
    script.pass(200_000);
}

/// Reads all keys through a machine. A read may fail, but not answer anything else.
fn claim_keys(script: &mut Script, machine: usize) {
    let gets: Vec<String> = (0..KEYS).map(|key| format!("GET k{key}")).collect();
    let is_right = |reply: &Value| reply.error_code().is_some() || *reply == Value::Bulk(value().into());
    let wrong = script.pipeline(machine, &gets).iter().position(|reply| !is_right(reply));
    script.claim(wrong.is_none(), &format!("key {wrong:?} has another value"));
}

/// The keys outgrow their memory, and are read from the files from then on.
pub fn keys_outgrow_their_memory(random: Rng, trace: Trace) {
    let (mut script, leader) = three(random, trace, |profile| profile.state_bytes_max = 100_000);
    (0..KEYS).step_by(10).for_each(|from| put_and_save(&mut script, leader, from..from + 10));
    claim_keys(&mut script, leader);
    script.end();
}

/// A large value is deleted, and a large database emptied, and no entry follows. The tombstones stay within the bound
/// of the memtables, also on a node that starts again half way.
pub fn deleting_takes_bounded_memory(mut random: Rng, trace: Trace) {
    const BOUND_BYTES: u64 = 64 << 10;
    let (mut script, leader) = three(random.fork(), trace, |profile| {
        (profile.unsaved_bytes_max, profile.state_bytes_max) = (BOUND_BYTES, 0);
    });
    script.pipeline(leader, &["SELECT 1".to_owned(), "SET kept here".to_owned()]);
    for (adding, deleting) in [("HSET h", "DEL h"), ("MSET", "FLUSHDB")] {
        for from in (0..12_000).step_by(500) {
            let pairs: Vec<String> = (from..from + 500).map(|number| format!("f{number} v")).collect();
            script.pipeline(leader, &[format!("{adding} {}", pairs.join(" "))]);
        }
        let replies = script.pipeline(leader, &[deleting.to_owned()]);
        script.claim(replies.iter().all(|reply| reply.error_code().is_none()), "it is deleted");
        script.pass(random.u64(..20_000));
        script.restart((leader + 1) % 3);
        script.wait_has_all((leader + 1) % 3);
        script.wait("all to be freed", |script| {
            let looks: Vec<(u64, bool)> = (0..3).filter_map(|machine| script.memtable(machine)).collect();
            script.claim(
                looks.iter().all(|look| look.0 < 4 * BOUND_BYTES),
                &format!("after {deleting}: {looks:?}"),
            );
            looks.len() == 3 && looks.iter().all(|(_, has_work)| !has_work)
        });
        let size = script.pipeline(leader, &["DBSIZE".to_owned()]);
        script.claim(size == [Value::Integer(0)], &format!("{size:?} keys are left"));
    }
    script.end();
}

/// A bit of a value in the leader's file flips.
pub fn a_block_rots(random: Rng, trace: Trace) {
    a_block_goes_bad(random, trace, |disk, path, at| disk.flip_bit(path, at, 0));
}

/// The disk refuses to read a block of the leader's file.
pub fn a_block_cannot_be_read(random: Rng, trace: Trace) {
    a_block_goes_bad(random, trace, SimDisk::refuse_block);
}

/// The leader starts again with a spoiled block. No client gets a wrong value, and the node heals.
fn a_block_goes_bad(random: Rng, trace: Trace, spoil: fn(&SimDisk, &Path, u64)) {
    let (mut script, leader) = three(random, trace, |profile| {
        (profile.state_bytes_max, profile.mapped_bytes_max, profile.checked_at_start_bytes) = (0, 0, 0);
        profile.scrub_seconds = 3600; // a read must find it
    });
    put_and_save(&mut script, leader, 0..KEYS);
    script.cut_power(leader);
    let disk = script.damaged_disk(leader);
    let (bytes, path) = largest_sorted_file(&disk);
    let at = bytes.len() / 2;
    spoil(&disk, &path, at as u64);
    script.restart(leader);
    script.pass(8_000_000);
    claim_keys(&mut script, leader);
    script.end();
}

/// A script outgrows the cache, so it waits for the disk and meets a damaged block itself. What it has computed is not logged.
pub fn nothing_is_logged_after_a_damaged_block(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.state_bytes_max, profile.mapped_bytes_max, profile.checked_at_start_bytes) = (0, 0, 0);
        (profile.scrub_seconds, profile.groups) = (3600, 1);
        // A packet that is sent again would bring the script to the next start, which has no damage.
        profile.links.lost_per_mille = 0;
    });
    for key in 0..KEYS {
        script.put(0, &format!("k{key}"), &String::from_iter((0..9000).map(|_| random.alphanumeric())));
    }
    script.save(0);
    script.pass(3_000_000);
    script.cut_power(0);
    let disk = script.damaged_disk(0);
    let (bytes, path) = largest_sorted_file(&disk);
    let flip = || disk.flip_bit(&path, bytes.len() as u64 / 2, 0);
    flip();
    // The script must come before the check that follows a start.
    script.world.plan(1_000, Happening::Start { machine: 0 });
    script.pass(8_000);
    let count = "local n = 0 while redis.call('GET', 'k'..n) do n = n + 1 end redis.call('SET', 'count', n)";
    script.send_aside(0, &format!("EVAL \"{count}\" 0"));
    script.world.run_while(script.now_us() + 1_000_000, |world| world.machines[0].listens());
    script.claim(!script.world.machines[0].listens(), "the node has not ended");
    flip();
    script.restart(0);
    script.put(0, "awake", "1");
    let count = script.get(0, "count");
    script.claim(count == Some(None), &format!("the script has counted {count:?} keys"));
    script.end();
}

/// A follower whose log is slow applies what the others have committed, is asked to save, and loses its power.
pub fn saves_overtake_the_log(mut random: Rng, trace: Trace) {
    let saves = random.usize(1..5);
    let (mut script, leader) = three(random, trace, |_| {});
    let follower = (leader + 1) % 3;
    put_and_save(&mut script, follower, 0..KEYS);
    script.slow_log(follower, 900_000);
    for _ in 0..saves {
        put_and_save(&mut script, leader, 0..KEYS);
        script.save(follower);
    }
    script.cut_power(follower);
    script.end();
}

/// The power goes while a batch of several sectors is written. A start finds the value whole, or the one before.
pub fn long_batches_are_torn(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 1, |_| {});
    script.put(0, "k", "v");
    for letter in 'a'..='t' {
        let (before, after) = (script.get(0, "k"), letter.to_string().repeat(6000));
        script.slow_log(0, 200_000);
        script.send_aside(0, &format!("SET k {after}"));
        script.pass(100_000);
        script.cut_power(0);
        script.restart(0);
        script.put(0, "other", "v");
        let found = script.get(0, "k");
        script.claim(found == before || found == Some(Some(after)), "the value is torn");
    }
    script.end();
}

/// Later batches reach the disk before an earlier one. No write is acknowledged until that one is there too.
pub fn batches_overtake_a_slow_one(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 1, |_| {});
    script.put(0, "k", "v");
    script.slow_log(0, 900_000);
    script.send(0, &["SET k slow".to_owned()]);
    script.pass(50_000);
    script.slow_log(0, 0);
    for key in 0..10 {
        script.send_aside(0, &format!("SET k{key} {}", value().repeat(10)));
        script.pass(30_000);
    }
    script.claim(!script.has_reply(), "a write is acknowledged before its batch is on the disk");
    script.replies(1);
    script.end();
}

/// A follower's disk loses the header of a new segment. The follower ends, since no start would find that segment.
pub fn the_header_of_a_segment_is_lost(random: Rng, trace: Trace) {
    let (mut script, leader) = three(random, trace, |_| {});
    let follower = (leader + 1) % 3;
    script.damaged_disk(follower).arm_front(Some(Silent::Lost));
    (0..KEYS + 10).for_each(|key| script.put(leader, &format!("k{key}"), "v"));
    script.claim(!script.world.machines[follower].listens(), "it writes into a segment without a header");
    script.end();
}

/// Starts fill a small log with sparse segments while no flush ends, so old entries are relocated behind new ones. A start finds both.
pub fn entries_are_relocated_before_a_start(random: Rng, trace: Trace) {
    let mut script =
        Script::begin(random, trace, 1, |profile| profile.log_bytes_max = 12 * profile.segment_bytes);
    for round in 1..=24 {
        script.disk(0).freeze_others_until(script.now_us() + 60_000_000);
        script.put(0, "round", &round.to_string());
        script.disk(0).freeze_others_until(0);
        script.restart(0);
    }
    script.wait_holds(0, "round", Some("24"));
    script.end();
}

/// A follower's disk loses the batch with a group's last entry, and takes later ones of another group. Its next start knows that it
/// lacks something.
pub fn the_last_entry_of_a_group_is_lost(random: Rng, trace: Trace) {
    let (mut script, leader) = three(random, trace, |profile| profile.groups = 2);
    let follower = (leader + 1) % 3;
    script.put(leader, "b", "old");
    script.pass(500_000);
    script.damaged_disk(follower).arm(Silent::Lost);
    for key in ["b", "a", "a", "a"] {
        script.put(leader, key, "new");
        script.pass(150_000);
    }
    script.restart(follower);
    script.wait_holds(follower, "b", Some("new"));
    script.end();
}

/// One new segment cannot be made, and a checkpoint frees old ones before the next try. The log is not full then.
pub fn a_segment_cannot_be_made(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 1, |_| {});
    script.put(0, "k", "v");
    for _ in 0..6 {
        script.disk(0).fail_next(Fault::Create, ErrorKind::StorageFull);
        for _ in 0..4 {
            script.pipeline(0, &vec![format!("SET k {}", value()); KEYS]);
        }
        script.save(0);
        script.pass(2_000_000);
        script.put(0, "k", "v");
    }
    script.end();
}

/// Many clients' writes arrive in one turn, and are larger together than a segment.
pub fn a_turn_outgrows_a_segment(random: Rng, trace: Trace) {
    let (mut script, leader) = three(random, trace, |_| {});
    let (follower, value) = ((leader + 1) % 3, value().repeat(10));
    script.put(follower, "awake", "1");
    script.pause(leader, 200_000);
    for key in 0..KEYS {
        script.send_aside([leader, follower][key % 2], &format!("SET k{key} {value}"));
    }
    (0..KEYS).for_each(|key| script.wait_holds(follower, &format!("k{key}"), Some(&value)));
    script.end();
}

/// An entry rots in the leader's log while a follower lacks it. The follower gets it by a snapshot.
pub fn an_entry_rots_before_it_is_sent(random: Rng, trace: Trace) {
    let (mut script, leader) = three(random, trace, |_| {});
    let behind = (leader + 1) % 3;
    script.kill(behind);
    script.put(leader, "k", &value());
    script.restart(leader); // the entry leaves its memory
    script.lead(leader);
    script.put(leader, "later", "1");
    let disk = script.damaged_disk(leader);
    let place = |path: &Path| disk.bytes(path)?.windows(8).position(|bytes| bytes == b"xxxxxxxx");
    let found = disk.paths().into_iter().find_map(|path| Some((place(&path)?, path)));
    let (at, path) = found.expect("the log has the value");
    disk.flip_bit(&path, at as u64, 0);
    script.restart(behind);
    script.wait_holds(behind, "k", Some(&value()));
    script.end();
}

/// Small files are merged above a large one. A key of that one stays deleted.
pub fn a_tombstone_outlasts_merges_above_its_key(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 1, |_| {});
    script.put(0, "gone", "soon");
    put_and_save(&mut script, 0, 0..10 * KEYS);
    script.pass(2_000_000);
    script.delete(0, "gone");
    [1, KEYS].into_iter().for_each(|keys| put_and_save(&mut script, 0, 0..keys));
    script.pass(1_000_000);
    script.restart(0);
    script.put(0, "awake", "1");
    let found = script.get(0, "gone");
    script.claim(found == Some(None), &format!("the deleted key is {found:?}"));
    script.end();
}

/// A follower cannot read its sorted file at a start, and gets the keys from its leader again.
pub fn a_file_cannot_be_read_at_a_start(random: Rng, trace: Trace) {
    let (mut script, leader) = three(random, trace, |_| {});
    let follower = (leader + 1) % 3;
    put_and_save(&mut script, follower, 0..KEYS);
    script.pass(1_000_000);
    script.cut_power(follower);
    let disk = script.damaged_disk(follower);
    let (bytes, path) = largest_sorted_file(&disk);
    [0, bytes.len() - 1].into_iter().for_each(|at| disk.refuse_block(&path, at as u64));
    script.restart(follower);
    script.wait_holds(follower, "k0", Some(&value()));
    script.end();
}

fn largest_sorted_file(disk: &SimDisk) -> (Vec<u8>, PathBuf) {
    let files = disk.paths().into_iter().filter(|path| path.extension().is_some_and(|end| end == "run"));
    let files = files.filter_map(|path| Some((disk.bytes(&path)?, path)));
    files.max_by_key(|(bytes, _)| bytes.len()).expect("the keys were saved")
}

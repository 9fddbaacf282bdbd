//! Deleting gives room back: by itself, and also on a disk that is full. Dear commands shorten the log too.

use std::io::Write;
use std::ops::Range;
use std::time::{Duration, Instant};

use ringraft_tests::core_sim::trace::Trace;
use ringraft_tests::fuse_disk::{Disk, available};
use ringraft_tests::node_sim::{full_disks, run, script::Script};
use testkit::client::{Client, Value};
use testkit::needs::{script_seeds, size};
use testkit::poll;
use testkit::process::{Cluster, Options, TempDir, data_dir};

use super::bad_disk::walk;
use super::served::save;

const PATIENCE: Duration = Duration::from_secs(60);
const DISK_BYTES: u64 = 32 << 20;
const VALUE_BYTES: usize = 10_000;
/// Keys in one pipeline.
const STEP: usize = 16;

/// A cluster whose nodes have small file systems. Fields are dropped in order.
struct Small {
    cluster: Cluster,
    _disks: Vec<Disk>,
    _dir: TempDir,
}

fn on_small_disks(nodes: u16, shards: u16) -> Option<Small> {
    if !available() {
        return None;
    }
    let dir = data_dir().unwrap();
    let args = ["--segment-bytes", "2097152"].map(String::from).to_vec();
    let options =
        Options { nodes, shards, groups: Some(4), args, dir: Some(dir.path().into()), ..Options::default() };
    let mut cluster = Cluster::prepare(&options).unwrap();
    let bytes = DISK_BYTES * u64::from(shards);
    let disks = cluster.ids().map(|id| Disk::start(&cluster.data(id), bytes).unwrap()).collect();
    cluster.start_all().unwrap();
    cluster.wait_leaders(PATIENCE).unwrap();
    Some(Small { cluster, _disks: disks, _dir: dir })
}

fn wait(cluster: &Cluster, what: &str, is_so: impl FnMut() -> bool) {
    assert!(poll::until(Instant::now() + PATIENCE, is_so), "waited in vain for {what}\n{}", cluster.log(1));
}

/// Sends `name key rest` for each of `keys` in one pipeline, and returns the first error.
fn refusal(
    client: &mut Client,
    name: &str,
    keys: impl Iterator<Item = usize>,
    rest: &[&[u8]],
) -> Option<String> {
    let keys: Vec<String> = keys.map(|key| format!("key{key}")).collect();
    let commands: Vec<_> =
        keys.iter().map(|key| [&[name.as_bytes(), key.as_bytes()][..], rest].concat()).collect();
    client.pipeline(&commands).unwrap().iter().find_map(|reply| reply.error_code().map(String::from))
}

/// The same until all are done. Only a change of leaders may be in the way.
fn on_keys(cluster: &Cluster, name: &str, keys: impl IntoIterator<Item = usize>, rest: &[&[u8]]) {
    let mut client = cluster.client(1).unwrap();
    for some in Vec::from_iter(keys).chunks(STEP) {
        wait(cluster, name, || {
            let refusal = refusal(&mut client, name, some.iter().copied(), rest);
            assert!(name == "SET" || refusal.as_deref() != Some("NOSPACE"), "{name}\n{}", cluster.log(1));
            refusal.is_none()
        });
    }
}

fn set(cluster: &Cluster, keys: Range<usize>) {
    on_keys(cluster, "SET", keys, &[&[b'x'; VALUE_BYTES]]);
}

/// Writes new keys until they are refused for two seconds, and returns the end of those that were taken.
fn fill(cluster: &Cluster, from: usize) -> usize {
    let mut client = cluster.client(1).unwrap();
    let (mut end, mut taken_at) = (from, Instant::now());
    wait(cluster, "a full disk", || {
        loop {
            match refusal(&mut client, "SET", end..end + STEP, &[&[b'x'; VALUE_BYTES]]) {
                None => (end, taken_at) = (end + STEP, Instant::now()),
                Some(code) => return code == "NOSPACE" && taken_at.elapsed() > Duration::from_secs(2),
            }
        }
    });
    end
}

fn restart(cluster: &mut Cluster) {
    cluster.kill_all();
    cluster.start_all().unwrap();
    cluster.wait_leaders(PATIENCE).unwrap();
}

/// The reply to the last of `lines`, once no change of leaders is in its way.
fn last_reply(cluster: &Cluster, lines: &[&str]) -> Value {
    let reply = poll::until_some(Instant::now() + PATIENCE, || {
        let mut client = cluster.client(1).unwrap();
        let reply = lines.iter().map(|line| client.line(line).unwrap()).reduce(|_, last| last)?;
        (!matches!(reply.error_code(), Some("CLUSTERDOWN" | "TIMEOUT" | "TRYAGAIN"))).then_some(reply)
    });
    reply.unwrap_or_else(|| panic!("no reply to {lines:?}\n{}", cluster.log(1)))
}

/// Between two refused writes, a transaction that deletes and adds is refused whole. False: a compaction has made room.
fn refuses_a_transaction(cluster: &Cluster) -> bool {
    let lines = ["INCR n", "GET n", "MULTI", "DEL n", "SET n 0", "EXEC", "GET n", "INCR n"];
    let commands = lines.map(|line| Vec::from_iter(line.split(' ').map(str::as_bytes)));
    let replies = cluster.client(1).unwrap().pipeline(&commands).unwrap();
    let is_refused = |place: usize| replies[place].error_code() == Some("NOSPACE");
    let is_full = is_refused(0) && is_refused(7);
    assert!(!is_full || is_refused(5) && replies[1] == replies[6], "{replies:?}");
    is_full
}

fn full_disks_are_emptied(nodes: u16, shards: u16) {
    let Some(Small { cluster, .. }) = &mut on_small_disks(nodes, shards) else { return };
    last_reply(cluster, &["INCR n", "RPUSH list a b c"]);
    // After a flush has found no room, writes are refused for longer than `fill` waits.
    let mut end = 0;
    wait(cluster, "keys on a quarter of the disk, and a refused transaction", || {
        end = fill(cluster, end);
        (end * VALUE_BYTES) as u64 > DISK_BYTES / 4 && refuses_a_transaction(cluster)
    });
    (0..2).for_each(|_| restart(cluster));

    let one = Value::Array(vec![Value::Integer(1)]);
    assert_eq!(last_reply(cluster, &["MULTI", "DEL key0", "EXEC"]), one);
    assert_eq!(last_reply(cluster, &["WATCH key1", "MULTI", "UNLINK key1", "EXEC"]), one);
    assert_eq!(last_reply(cluster, &["LPOP list"]), Value::Bulk(b"a".to_vec()));
    let mut client = cluster.client(1).unwrap();
    let script = client.call(&[b"EVAL", b"return redis.call('del', KEYS[1])", b"1", b"key2"]).unwrap();
    assert_eq!(script, Value::Integer(1));
    on_keys(cluster, "DEL", 0..end / 8, &[]);
    on_keys(cluster, "UNLINK", end / 8..end / 4, &[]);
    on_keys(cluster, "PEXPIRE", end / 4..end / 2, &[b"1"]);
    set(cluster, end..end + end / 4);
    assert_eq!(last_reply(cluster, &[&format!("STRLEN key{}", end - 1)]), Value::Integer(10_000));

    fill(cluster, end + end / 4);
    cluster.command(if nodes == 1 { "FLUSHDB" } else { "FLUSHALL" }, PATIENCE).unwrap();
    set(cluster, 0..end / 2);
    cluster.wait_caught_up(PATIENCE).unwrap();
}

#[test]
fn a_full_disk_is_emptied_by_commands_that_delete() {
    full_disks_are_emptied(1, 1);
}

#[test]
fn three_full_disks_are_emptied_by_commands_that_delete() {
    full_disks_are_emptied(3, 1);
}

#[test]
fn a_full_disk_of_two_shards_is_emptied_by_commands_that_delete() {
    full_disks_are_emptied(1, 2);
}

fn take_all_room(path: &std::path::Path) {
    let mut file = std::fs::File::create(path).unwrap();
    for bytes in [1 << 20, 4096] {
        while file.write_all(&vec![7; bytes]).is_ok() {}
    }
}

#[test]
fn a_node_starts_on_a_disk_that_a_half_received_snapshot_has_filled() {
    let Some(Small { cluster, .. }) = &mut on_small_disks(1, 1) else { return };
    set(cluster, 0..100);
    cluster.kill_all();
    take_all_room(&cluster.data(1).join("shard-000/snapshots/g1-i9999-t1-b1.run.part"));
    restart(cluster);
    set(cluster, 100..200);
    assert_eq!(last_reply(cluster, &["DBSIZE"]), Value::Integer(200));
}

#[test]
fn a_disk_that_another_program_has_filled_is_emptied_too() {
    let Some(Small { cluster, .. }) = &mut on_small_disks(1, 1) else { return };
    set(cluster, 0..900);
    save(cluster);
    take_all_room(&cluster.data(1).join("ballast"));
    fill(cluster, 900);
    restart(cluster);
    on_keys(cluster, "DEL", 0..100, &[]);
    cluster.command("FLUSHALL", PATIENCE).unwrap();
    set(cluster, 0..100);
}

fn files_bytes(cluster: &Cluster) -> u64 {
    let files = walk(&cluster.data(1).join("shard-000/snapshots"));
    files.iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

#[test]
fn the_files_shrink_by_themselves_when_keys_are_deleted_or_expire() {
    let cluster = &mut Cluster::start(&Options { nodes: 1, groups: Some(1), ..Options::default() }).unwrap();
    cluster.wait_leaders(PATIENCE).unwrap();
    set(cluster, 0..1000);
    save(cluster);
    let all_bytes = files_bytes(cluster);
    let shrinks_to = |cluster: &Cluster, percent: u64, after: &str| {
        wait(cluster, &format!("{percent} % after {after}"), || {
            files_bytes(cluster) <= all_bytes * percent / 100
        });
    };
    // Neither the files nor the log have enough deleted keys alone.
    on_keys(cluster, "DEL", 0..130, &[]);
    save(cluster);
    assert!(files_bytes(cluster) >= all_bytes, "a few deleted keys are not worth a compaction");
    on_keys(cluster, "DEL", 130..250, &[]);
    restart(cluster);
    shrinks_to(cluster, 77, "DEL and a restart");
    on_keys(cluster, "PEXPIRE", 250..500, &[b"200"]);
    shrinks_to(cluster, 52, "keys have expired");
    assert_eq!(last_reply(cluster, &["DBSIZE"]), Value::Integer(500));
    last_reply(cluster, &["SELECT 1", "SET other x", "SELECT 0", "FLUSHDB"]);
    shrinks_to(cluster, 3, "FLUSHDB");
    set(cluster, 0..300);
    save(cluster);
    cluster.command("FLUSHALL", PATIENCE).unwrap();
    shrinks_to(cluster, 3, "FLUSHALL");
}

/// Plays a script on several seeds.
fn play(script: fn(fastrand::Rng, Trace)) {
    let has_failed = |seed: &u64| {
        let trace = Trace::aloud(100_000);
        let Err(failure) = run::script(*seed, &trace, script) else { return false };
        let is_of_disks = |line: &&str| ["disk", "save", "snapshot"].iter().any(|word| line.contains(word));
        println!("{}\n{failure:?}", Vec::from_iter(trace.text().lines().filter(is_of_disks)).join("\n"));
        true
    };
    let failed = Vec::from_iter(script_seeds(size(4, 40)).filter(has_failed));
    assert!(failed.is_empty(), "the seeds {failed:?} have failed");
}

#[test]
fn simulated_full_disks_are_emptied() {
    play(full_disks::full_disks_are_emptied);
}

#[test]
fn a_full_disk_keeps_the_room_for_a_compaction() {
    play(full_disks::a_full_disk_keeps_its_reserve);
}

#[test]
fn a_full_follower_that_the_quorum_needs_keeps_the_room_to_come_back() {
    play(full_disks::a_full_follower_is_needed);
}

#[test]
fn a_full_follower_refuses_a_snapshot_that_cannot_fit() {
    play(full_disks::a_snapshot_is_too_large);
}

#[test]
fn a_full_disk_is_emptied_after_many_crashes() {
    play(full_disks::a_full_node_keeps_crashing);
}

#[test]
fn simulated_disks_that_another_program_has_filled_are_emptied() {
    play(full_disks::another_program_fills_the_disks);
}

#[test]
fn deletions_leave_the_last_room_to_starts_and_flushall() {
    play(full_disks::deletions_outgrow_the_last_room);
}

/// The log of these commands is far too short for a checkpoint by bytes.
#[test]
fn a_start_repeats_little_of_the_work_of_dear_commands() {
    const COMMANDS: u64 = 200;
    run::script(0, &Trace::silent(), |random, trace| {
        let mut script = Script::begin(random, trace, 1, |profile| profile.work_unit_us = 200);
        let members: Vec<String> = (0..100).map(|member| format!("m{member}")).collect();
        script.until_done(0, &format!("SADD set {}", members.join(" ")));
        let began_us = script.now_us();
        for _ in 0..COMMANDS {
            let copied = script.pipeline(0, &["SUNIONSTORE copy set set".to_owned()]);
            assert_eq!(copied, [Value::Integer(100)]);
        }
        let (worked_us, (saved, applied)) = (script.now_us() - began_us, script.log(0));
        assert!(worked_us > 10_000_000, "the commands took only {worked_us} us");
        let left_us = (applied.0 - saved.0) * worked_us / COMMANDS;
        assert!(left_us < 4_000_000, "a start repeats {left_us} us of {worked_us}");
        script.restart(0);
        script.put(0, "after", "yes");
        script.end();
    })
    .unwrap();
}

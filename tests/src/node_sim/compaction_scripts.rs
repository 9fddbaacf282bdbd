//! Scripts about compactions, slowed writers and long reads.

use std::collections::BTreeMap;

use fastrand::Rng;
use testkit::client::Value;

use super::moving_scripts::bulk;
use super::profile::Profile;
use super::script::Script;
use crate::core_sim::trace::Trace;

const MS: u64 = 1000;
const KEYS: usize = 400;

/// A cluster whose keys are in files, and whose first machine leads.
pub(super) fn on_files(random: &mut Rng, trace: Trace, change: impl FnOnce(&mut Profile)) -> (Script, usize) {
    let nodes = [1, 3][random.usize(..2)];
    let mut script = Script::begin(random.fork(), trace, nodes, |profile| {
        (profile.links.lost_per_mille, profile.links.delay_us, profile.links.jitter_us) = (0, 50, 0);
        (profile.state_bytes_max, profile.mapped_bytes_max) = (0, 0);
        change(profile);
    });
    script.pass(2000 * MS);
    script.lead(0);
    (script, nodes.into())
}

pub(super) fn write_all(script: &mut Script, lines: &[String]) {
    script.put(0, "awake", "1");
    let replies = script.pipeline(0, lines);
    script.claim(
        replies.len() == lines.len() && replies.iter().all(|reply| reply.error_code().is_none()),
        &format!("writes get {replies:?}"),
    );
}

/// Keys are written and deleted while compactions run, the power fails, and followers return by snapshots.
pub fn compactions_outlast_power_cuts(mut random: Rng, trace: Trace) {
    let cache_bytes = [0, u64::MAX][random.usize(..2)];
    let (mut script, nodes) = on_files(&mut random, trace, |profile| {
        (profile.snapshot_after_bytes, profile.mapped_bytes_max) = (16 << 10, cache_bytes)
    });
    let (mut model, mut has_compacted) = (BTreeMap::new(), false);
    for round in 0..60 {
        let lines = Vec::from_iter((0..30).map(|_| match (random.usize(..KEYS), random.u8(..4)) {
            (key, 0) => {
                model.remove(&key);
                format!("DEL k{key}")
            }
            (key, _) => {
                model.insert(key, format!("{round}.").repeat(random.usize(1..300)));
                format!("SET k{key} {}", model[&key])
            }
        }));
        write_all(&mut script, &lines);
        script.pass(random.u64(..150 * MS));
        has_compacted |= script.world.machines[0]
            .running()
            .is_some_and(|node| node.metrics(0).compacted_bytes_total.get() > 0);
        match round % 20 {
            10 if nodes > 1 => script.cut_power(2),
            14 if nodes > 1 => script.restart(2),
            7 | 19 => {
                script.cut_power(0);
                script.restart(0);
            }
            _ => {}
        }
    }
    script.claim(has_compacted, "no compaction has run");
    for (machine, key) in (0..nodes).flat_map(|machine| (0..KEYS).map(move |key| (machine, key))) {
        script.wait_holds(machine, &format!("k{key}"), model.get(&key).map(String::as_str));
    }
    script.end();
}

/// Nearly all keys are deleted while a compaction copies them at the pace for a busy node. Their room is back before that would have ended.
pub fn a_compaction_of_deleted_keys_is_cancelled(mut random: Rng, trace: Trace) {
    const MIB: u64 = 1 << 20;
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.segment_bytes, profile.log_bytes_max, profile.groups) = (2 << 20, 64 << 20, 1);
        (profile.snapshot_after_bytes, profile.unsaved_bytes_max) = (MIB, 8 * MIB);
        (profile.state_bytes_max, profile.mapped_bytes_max) = (0, u64::MAX);
    });
    let delete = |keys: std::ops::Range<usize>| {
        [format!("DEL{}", String::from_iter(keys.map(|key| format!(" k{key}"))))]
    };
    let debt_and_files = |script: &mut Script| {
        script.ask_at_once(0, "GET awake");
        script.pass(10 * MS);
        let metrics = script.world.machines[0].running().expect("it runs").metrics(0);
        (metrics.compaction_debt_bytes.get(), metrics.files_plain_bytes.get())
    };
    for some in 0..KEYS / 10 {
        write_all(
            &mut script,
            &Vec::from_iter((0..10).map(|key| format!("SET k{} {}", 10 * some + key, "x".repeat(60_000)))),
        );
    }
    script.save(0);
    script.pass(10_000 * MS);
    write_all(&mut script, &delete(0..KEYS / 4));
    script.wait("a compaction of all runs", |script| debt_and_files(script).0 > 16 * MIB);
    write_all(&mut script, &delete(KEYS / 4..KEYS - 5));
    script.save(0);
    let began_us = script.now_us();
    script.wait("the room", |script| debt_and_files(script).1 < MIB);
    let took_us = script.now_us() - began_us;
    script.claim(took_us < 2000 * MS, &format!("the room is back after {took_us} us"));
    script.wait_holds(0, &format!("k{}", KEYS - 1), Some(&"x".repeat(60_000)));
    script.end();
}

pub(super) fn claim_at_once(script: &mut Script, machine: usize, line: &str) {
    let began_us = script.now_us();
    let (reply, took_us) = (script.ask_at_once(machine, line), script.now_us() - began_us);
    script.claim(
        reply.as_ref().is_some_and(|reply| reply.error_code().is_none()) && took_us <= 50 * MS,
        &format!("{line} gives {reply:?} after {took_us} us"),
    );
}

/// A flush hangs, so writers are slowed more and more. Reads are answered at once, and every write takes effect in the end.
pub fn reads_pass_slowed_writers(mut random: Rng, trace: Trace) {
    let ((mut script, nodes), value) = (
        on_files(&mut random, trace, |profile| {
            // The log must need no new segment while the disk hangs.
            (profile.segment_bytes, profile.log_bytes_max) = (2 << 20, 64 << 20);
            profile.unsaved_bytes_max = 1 << 20;
        }),
        "x".repeat(10_000),
    );
    script.put(0, "hot", "1");
    script.disk(0).freeze_others_until(script.now_us() + 2000 * MS);
    for key in 0..130 {
        script.send_aside(key % nodes, &format!("SET k{key} {value}"));
        script.pass(if key < 80 { 10 * MS } else { 100 });
    }
    claim_at_once(&mut script, random.usize(..nodes), "GET hot");
    (0..130).for_each(|key| script.wait_holds(0, &format!("k{key}"), Some(&value)));
    let slowed_us =
        script.world.machines[0].running().map(|node| node.metrics(0).writes_slowed_us_total.get());
    script.claim(slowed_us > Some(100 * MS), &format!("writers were slowed for {slowed_us:?} us"));
    script.end();
}

/// The files exceed the cache, and the writes pause. A long log is flushed then, but not while a follower lacks it.
pub fn a_pause_of_the_writes_shortens_the_next_start(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.segment_bytes, profile.log_bytes_max, profile.groups) = (2 << 20, 128 << 20, 1);
        (profile.state_bytes_max, profile.mapped_bytes_max) = (0, 0);
    });
    let claim_flushed = |script: &mut Script, is_flushed: bool| {
        script.pass(5000 * MS);
        let (flushed, applied) = script.log(0);
        script.claim(
            (flushed == applied) == is_flushed,
            &format!("{flushed} of {applied} entries are flushed"),
        );
    };
    script.pass(2000 * MS);
    script.lead(0);
    script.put(0, "saved", "1");
    script.save(0);
    claim_flushed(&mut script, true);
    let writes = vec![format!("SET k {}", "x".repeat(60_000)); 10];
    write_all(&mut script, &writes);
    claim_flushed(&mut script, false);
    script.kill(2);
    (0..30).for_each(|_| write_all(&mut script, &writes));
    claim_flushed(&mut script, false);
    script.restart(2);
    script.wait_has_all(2);
    claim_flushed(&mut script, true);
    script.end();
}

/// A follower loses its power within a transfer. It installs the files that it had by then, and is not sent them again.
pub fn a_transfer_outlasts_its_receivers_restart(mut random: Rng, trace: Trace) {
    let (mut script, value) = (
        Script::begin(random.fork(), trace, 3, |profile| profile.snapshot_after_bytes = 16 << 10),
        "x".repeat(2000),
    );
    script.pass(2000 * MS);
    script.lead(0);
    script.kill(2);
    for round in 0..20 {
        write_all(&mut script, &Vec::from_iter((0..10).map(|key| format!("SET k{round}.{key} {value}"))));
        script.pass(200 * MS);
    }
    script.pass(5000 * MS);
    let files = |script: &Script| {
        let is_of_keys = |name: &str| {
            snapshot::Stage::parse(name)
                .is_some_and(|(name, stage)| name.group.0 == 1 && stage == snapshot::Stage::Complete)
        };
        Vec::from_iter(
            script
                .disk(2)
                .paths()
                .into_iter()
                .filter(|path| path.file_name().is_some_and(|name| is_of_keys(&name.to_string_lossy()))),
        )
    };
    let own = files(&script);
    script.restart(2);
    script.wait("the first files", |script| files(script).len() >= own.len() + 3);
    script.cut_power(2);
    let arrived = files(&script);
    runtime::probe::take_marks();
    script.restart(2);
    script.wait_holds(2, "k19.9", Some(&value));
    let has_resumed = runtime::probe::take_marks().contains_key("install.keeps_files");
    script.claim(
        has_resumed && arrived.iter().all(|path| own.contains(path) || files(&script).contains(path)),
        "files were sent twice",
    );
    script.end();
}

/// A read takes over a second. Short reads pass it and the write that waits for it, unless their key has expired meanwhile.
pub fn short_reads_pass_a_long_one(mut random: Rng, trace: Trace) {
    let (mut script, nodes) =
        on_files(&mut random, trace, |profile| (profile.groups, profile.work_unit_us) = (1, 50));
    write_all(&mut script, &["SET hot 1", "SET brief 1 PX 400"].map(String::from));
    script.send_aside(0, &format!("EXISTS{}", " hot".repeat(4000)));
    script.pass(100 * MS);
    script.send_aside(0, "SET hot 2");
    script.pass(500 * MS);
    let machine = random.usize(..nodes);
    claim_at_once(&mut script, machine, "GET hot");
    let replies = ["GET hot", "GET brief", "GET hot"].map(|line| script.ask_at_once(machine, line));
    script.claim(
        replies == [bulk("1"), Value::Null, bulk("2")].map(Some),
        &format!("the reads give {replies:?}"),
    );
    script.end();
}

/// A SCAN goes on from its cursor through all partitions of a memtable.
pub fn a_scan_finds_the_keys_of_all_partitions(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 1, |_| {});
    write_all(&mut script, &Vec::from_iter((0..KEYS).map(|key| format!("SET k{key} 1"))));
    let (mut cursor, mut found) = (Some("0".to_owned()), 0);
    while let Some(from) = cursor {
        let reply = script.ask_at_once(0, &format!("SCAN {from} MATCH k* COUNT 50"));
        let Some([next, Value::Array(keys)]) = reply.as_ref().and_then(Value::items) else { break };
        (cursor, found) = (next.text().filter(|next| next != "0"), found + keys.len());
    }
    script.claim(found == KEYS, &format!("SCAN finds {found} keys"));
    script.end();
}

//! Scripts about the number of keys, and about the limit on their size.

use fastrand::Rng;
use testkit::client::Value;

use super::compaction_scripts::{claim_at_once, on_files, write_all};
use super::moving_scripts::{await_rest, begin};
use super::profile::Profile;
use super::script::Script;
use crate::core_sim::trace::Trace;

const MS: u64 = 1000;

/// Sets some keys to values that do not compress, with few commands.
fn set_keys(script: &mut Script, random: &mut Rng, keys: std::ops::Range<usize>, value_bytes: usize) {
    for some in Vec::from_iter(keys).chunks(20_000 / value_bytes) {
        let mut pair = |key| format!(" {{{}}}{key} {}", some[0], text(random, value_bytes));
        write_all(script, &[format!("MSET{}", String::from_iter(some.iter().map(&mut pair)))]);
    }
}

fn text(random: &mut Rng, bytes: usize) -> String {
    String::from_iter((0..bytes).map(|_| random.alphanumeric()))
}

fn integer(number: usize) -> Value {
    Value::Integer(number.try_into().expect("a script has few keys"))
}

/// The log must begin no segment while reads hang, since it reads each header back.
fn small_cache(profile: &mut Profile) {
    (profile.segment_bytes, profile.log_bytes_max, profile.mapped_bytes_max) = (4 << 20, 64 << 20, 64 << 10);
}

/// A cluster with 1,500 keys on the disk alone, whose count is an estimate.
fn with_estimate(random: &mut Rng, trace: Trace, groups: u32) -> (Script, usize) {
    let (mut script, nodes) = on_files(random, trace, |profile| {
        small_cache(profile);
        (profile.groups, profile.spanning_clients, profile.regroups) = (groups, 1, true);
    });
    for first in [0, 500, 1000] {
        set_keys(&mut script, random, first..first + 500, 400);
        (0..nodes).for_each(|machine| script.save(machine));
        script.pass(500 * MS);
    }
    // These replace a value unseen, whatever the files' filters say of the new keys.
    set_keys(&mut script, random, 0..100, 400);
    script.delete(0, "awake");
    (script, nodes)
}

/// Each way to ask for the number of cold keys gets the exact one: after blind writes, after a start, and
/// while slots move.
pub fn cold_keys_are_counted_exactly(mut random: Rng, trace: Trace) {
    let groups = random.u32(1..=2);
    let (mut script, nodes) = with_estimate(&mut random, trace, groups);
    let (mut keys, first_form) = (1500, random.usize(..3));
    for round in 0..3 {
        // A start replays these writes before it has any filter, so all of them seem to replace a value.
        set_keys(&mut script, &mut random, keys..keys + 50, 400);
        script.delete(0, "awake");
        (0..nodes).for_each(|machine| script.restart(machine));
        ["DEL b", "DEL d"].into_iter().for_each(|line| script.until_done(0, line));
        keys += 51;
        if round == 2 {
            begin(&mut script, "SPLIT 12000");
        }
        let set = format!("SET new{round} 1");
        let lines = match (first_form + round) % 3 {
            0 => vec![set.as_str(), "DBSIZE"],
            1 => vec![set.as_str(), "EVAL \"return redis.call('dbsize')\" 0"],
            _ => vec!["MULTI", set.as_str(), "DBSIZE", "EXEC"],
        };
        let replies = script
            .pipeline(random.usize(..nodes), &Vec::from_iter(lines.iter().map(|line| String::from(*line))));
        let count = replies.last().and_then(|last| last.items().map_or(Some(last), <[Value]>::last));
        script.claim(count == Some(&integer(keys)), &format!("{lines:?} gives {replies:?} for {keys} keys"));
    }
    while script.world.table_unrest().is_some() {
        let replies = script.pipeline(random.usize(..nodes), &["DBSIZE".to_owned()]);
        script.claim(
            replies == [integer(keys)],
            &format!("DBSIZE gives {replies:?} for {keys} keys that move"),
        );
        script.pass(random.u64(..50 * MS));
    }
    script.end();
}

/// The number of keys with long names. A count reads the names alone, and needs a dozen loads for them.
const LONG_KEYS: u64 = 600;

fn set_long_key(key: u64) -> String {
    format!("SET {} 1", text(&mut Rng::with_seed(key), 4000))
}

/// A cluster whose count of those keys is an estimate, and the right answer to DBSIZE.
fn with_long_keys(random: &mut Rng, trace: Trace) -> (Script, usize, Value) {
    // The cache holds a third of them, and so keeps the blocks that one load has read ahead.
    let (mut script, nodes) = on_files(random, trace, |profile| {
        small_cache(profile);
        profile.mapped_bytes_max = 1 << 20;
    });
    write_all(&mut script, &Vec::from_iter((0..LONG_KEYS).map(set_long_key)));
    script.save(0);
    script.pass(1000 * MS);
    write_all(&mut script, &Vec::from_iter((0..20).map(set_long_key)));
    script.put(0, "hot", "1");
    // The keys `hot` and `awake` count too.
    (script, nodes, Value::Integer(LONG_KEYS.cast_signed() + 2))
}

/// A count takes many loads from a slow disk, and longer than a timeout. Other clients are served meanwhile.
pub fn a_long_count_holds_up_only_its_connection(mut random: Rng, trace: Trace) {
    const FROZEN_US: u64 = 900 * MS;
    let (mut script, nodes, keys) = with_long_keys(&mut random, trace);
    script.disk(0).freeze_reads_until(script.now_us() + FROZEN_US);
    script.send(random.usize(..nodes), &["DBSIZE".to_owned()]);
    let began_us = script.now_us();
    for round in 2.. {
        script.claim(round < 100, "the count does not end");
        script.pass(50 * MS);
        script.send_aside(0, &format!("SET hot {round}"));
        script.pass(50 * MS);
        let is_served = script.holds(0, "hot") == Some(round.to_string());
        script.claim(is_served, "a write waits for the count");
        // The next freeze begins just behind the end of this one, so that few loads pass.
        script.pass(FROZEN_US - 100 * MS + 50);
        if script.has_reply() {
            break;
        }
        script.disk(0).freeze_reads_until(script.now_us() + FROZEN_US);
    }
    let (replies, took_ms) = (script.replies(1), (script.now_us() - began_us) / MS);
    script.claim(replies == [keys], &format!("DBSIZE gives {replies:?} after {took_ms} ms"));
    script.claim(took_ms > 2000, &format!("the count has taken only {took_ms} ms"));
    script.pass(1000 * MS);
    claim_at_once(&mut script, 0, "DBSIZE");
    script.end();
}

/// Other clients keep replacing cold keys. A count ends all the same.
pub fn a_count_ends_beside_writers(mut random: Rng, trace: Trace) {
    let (mut script, nodes, keys) = with_long_keys(&mut random, trace);
    for write in 0..1000 {
        if write == 50 {
            script.send(random.usize(..nodes), &["DBSIZE".to_owned()]);
        } else if write > 50 && script.has_reply() {
            break;
        }
        script.send_aside(0, &set_long_key(write % LONG_KEYS));
        script.pass(200);
    }
    script.claim(script.has_reply(), "the count does not end beside the writes");
    let replies = script.replies(1);
    script.claim(replies == [keys], &format!("DBSIZE gives {replies:?}"));
    script.end();
}

/// Two keys have the same position and expiry, and one of them changes. The other expires on every replica,
/// also after a restart.
pub fn keys_that_share_a_deadline_expire(mut random: Rng, trace: Trace) {
    let (mut script, nodes) = on_files(&mut random, trace, |_| {});
    let (mut twins, at_ms) = (["{t}28064", "{t}47144"], script.wall_ms() + 15_000);
    for key in twins {
        script.until_done(0, &format!("SET {key} {} PXAT {at_ms}", text(&mut random, 9000)));
        (0..nodes).filter(|_| random.bool()).for_each(|machine| script.save(machine));
    }
    random.shuffle(&mut twins);
    script.delete(0, twins[0]);
    for machine in (0..nodes).filter(|_| random.bool()) {
        script.save(machine);
        script.restart(machine);
    }
    script.pass(20_000 * MS);
    for machine in 0..nodes {
        let keys = script.world.machines[machine].running().map(|node| node.metrics(0).keys.get());
        script.claim(keys == Some(0), &format!("machine {machine} keeps {keys:?} keys"));
    }
    script.end();
}

/// Writes 7 kB through a machine as soon as that takes connections, and claims that none of it is taken.
fn claim_refused(script: &mut Script, machine: usize) {
    let set = format!("SET more {}", "x".repeat(7000));
    let lines = [set.as_str(), "EVAL \"return redis.call('set', KEYS[1], 1)\" 1 more"].map(String::from);
    for _ in 0..2000 {
        script.send(machine, &lines);
        script.pass(MS);
        if script.is_connected() {
            let replies = script.replies(2);
            let codes = Vec::from_iter(replies.iter().map(Value::error_code));
            script.claim(!codes.contains(&None), &format!("writes beyond the limit get {replies:?}"));
            if codes == [Some("OOM"); 2] {
                return;
            }
        }
        script.pass(10 * MS);
    }
    script.claim(false, "the writes are not refused for the limit");
}

/// The keys exceed `maxmemory`, and only logs have them. No node takes a write: neither while it replays its
/// log, nor while it catches up or joins.
pub fn maxmemory_holds_at_a_node_that_lacks_data(mut random: Rng, trace: Trace) {
    let (nodes, groups) = ([1, 3, 3][random.usize(..3)], random.u32(1..=2));
    let mut script = Script::begin(random.fork(), trace, nodes, |profile| {
        (profile.links.lost_per_mille, profile.groups, profile.snapshot_after_bytes) = (0, groups, 4 << 20);
        (profile.segment_bytes, profile.log_bytes_max) = (2 << 20, 64 << 20);
    });
    let nodes = usize::from(nodes);
    script.until_done(0, "CONFIG SET maxmemory 100k");
    script.pass(1000 * MS);
    if nodes > 1 {
        script.kill(2);
    }
    ["DEL b", "DEL d"].into_iter().for_each(|line| script.until_done(0, line));
    for key in 0..7 {
        script.put(0, &format!("k{key}"), &"x".repeat(if key < 6 { 15_000 } else { 40_000 }));
    }
    if nodes > 1 {
        // It learns the users and settings long before the keys.
        let prompt = usize::from(script.leads_members(1));
        script.lead(1 - prompt);
        script.hear_late(2, prompt, 300 * MS);
        script.restart(2);
        claim_refused(&mut script, 2);
        script.hear_late(2, prompt, 0);
        script.remove(2);
        script.begin_adding(2);
        claim_refused(&mut script, 2);
        script.await_vote(2);
    }
    (0..nodes).for_each(|machine| script.restart(machine));
    claim_refused(&mut script, random.usize(..nodes));
    script.delete(0, "k6");
    script.put(0, "more", "1");
    script.end();
}

/// The keys exceed `maxmemory` by little. No write is taken at any moment of a split or a merge.
pub fn maxmemory_holds_while_slots_move(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.spanning_clients, profile.regroups, profile.shards) = (1, true, 2);
        profile.links.lost_per_mille = 0;
    });
    (0..20).for_each(|key| script.put(0, &format!("k{key}"), &"x".repeat(2000)));
    script.until_done(0, "CONFIG SET maxmemory 38k");
    script.pass(1000 * MS);
    for change in ["SPLIT 8000", "MERGE 2 1"] {
        begin(&mut script, change);
        for round in 0.. {
            script.claim(round < 20_000, "the move does not end");
            (0..3).for_each(|machine| script.send_aside(machine, "SET more 1\r\nQUIT"));
            script.pass(random.u64(500..3000));
            if script.world.table_unrest().is_none() {
                break;
            }
        }
        await_rest(&mut script);
        script.pass(1000 * MS);
        let more = script.get(0, "more");
        script.claim(more == Some(None), &format!("a write beyond the limit is taken during {change}"));
    }
    script.end();
}

/// Evictions wait for a disk that hangs. Writers wait with them, so the data stays near the limit.
pub fn writers_wait_for_cold_evictions(mut random: Rng, trace: Trace) {
    const LIMIT_BYTES: u64 = 500_000;
    let (mut script, _) = on_files(&mut random, trace, |profile| {
        (profile.segment_bytes, profile.log_bytes_max, profile.mapped_bytes_max) =
            (4 << 20, 64 << 20, 64 << 10);
        (profile.snapshot_after_bytes, profile.unsaved_bytes_max) = (8 << 20, 32 << 20);
    });
    script.until_done(0, &format!("CONFIG SET maxmemory {LIMIT_BYTES} maxmemory-policy allkeys-random"));
    set_keys(&mut script, &mut random, 0..400, 1000);
    script.save(0);
    script.pass(1000 * MS);
    script.until_done(0, "EXISTS a b c d");
    script.disk(0).freeze_reads_until(script.now_us() + 1500 * MS);
    let (writes, mut bytes_max) = (150, 0);
    script.send(0, &[format!("SET new {}", text(&mut random, 9000))]);
    for write in 1..writes {
        let replies = script.send_more(1, &[format!("SET new{write} {}", text(&mut random, 9000))]);
        script.claim(replies == [Value::Simple("OK".into())], &format!("a write gets {replies:?}"));
        let node = script.world.machines[0].running();
        bytes_max = bytes_max.max(node.map_or(0, |node| node.metrics(0).dataset_bytes.get()));
    }
    script.replies(1);
    script.claim(
        bytes_max < LIMIT_BYTES * 9 / 8 + 100_000,
        &format!("the data has grown to {bytes_max} bytes"),
    );
    script.end();
}

//! Scripts about requests that wait for the disk.

use fastrand::Rng;
use testkit::client::Value;

use super::compaction_scripts::{claim_at_once, on_files, write_all};
use super::moving_scripts::bulk;
use super::profile::Profile;
use super::script::{GROUP, Script};
use crate::core_sim::trace::Trace;

const MS: u64 = 1000;

/// A cluster whose keys `k0` to `k19` are on the leader's disk alone, and their value. It does not compress, as tiny files stay in memory.
fn with_cold_keys(random: &mut Rng, trace: Trace) -> (Script, usize, String) {
    with_cold_keys_and(random, trace, |_| {})
}

fn with_cold_keys_and(random: &mut Rng, trace: Trace, change: fn(&mut Profile)) -> (Script, usize, String) {
    // The log must begin no segment while reads hang, since it reads each header back.
    let (mut script, nodes) = on_files(random, trace, |profile| {
        (profile.segment_bytes, profile.log_bytes_max) = (2 << 20, 64 << 20);
        change(profile);
    });
    let value = String::from_iter((0..9000).map(|_| random.alphanumeric()));
    for _ in 0..2 {
        write_all(&mut script, &Vec::from_iter((0..20).map(|key| format!("SET k{key} {value}"))));
        script.save(0);
        script.pass(1000 * MS);
    }
    (script, nodes, value)
}

/// The blocks that a machine has loaded since its start. Reads that block its shard do not count.
fn loaded(script: &mut Script, machine: usize) -> u64 {
    script.world.machines[machine].running().map_or(0, |node| node.metrics(0).blocks_brought_total.get())
}

/// The size of all keys, as a machine knows it.
fn dataset_bytes(script: &mut Script, machine: usize) -> u64 {
    info_number(script, machine, "used_memory_dataset")
}

/// A field of a machine's INFO, in the sections that need no key.
fn info_number(script: &mut Script, machine: usize, field: &str) -> u64 {
    let info =
        script.ask_at_once(machine, "INFO memory stats").and_then(|info| info.text()).unwrap_or_default();
    info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok()).unwrap_or(0)
}

/// While a read waits for the disk, other clients read and write. The later commands of its own connection wait.
pub fn a_cold_read_holds_up_only_its_connection(mut random: Rng, trace: Trace) {
    let (mut script, nodes, old) = with_cold_keys(&mut random, trace);
    let machine = random.usize(..nodes);
    let freeze = |script: &mut Script| {
        script.put(0, "hot", "old");
        script.disk(0).freeze_reads_until(script.now_us() + 400 * MS);
    };
    freeze(&mut script);
    script.send_aside(machine, "MGET k0 k1 k2");
    script.pass(10 * MS);
    ["GET hot", "SET hot other", "GET hot"]
        .into_iter()
        .for_each(|line| claim_at_once(&mut script, machine, line));
    script.pass(1000 * MS);

    freeze(&mut script);
    let replies = script.pipeline(machine, &["GET k3", "SET k3 new"].map(String::from));
    script.claim(
        replies == [bulk(&old), Value::Simple("OK".into())],
        "a read sees a later write of its connection",
    );

    freeze(&mut script);
    script.send(machine, &["GET k4", "GET hot"].map(String::from));
    script.pass(20 * MS);
    script.send_aside(0, "MSET k4 new hot new");
    let replies = script.replies(2);
    script.claim(
        replies.len() == 2 && replies != [bulk("new"), bulk("old")],
        "the second read sees an older state",
    );
    script.end();
}

/// The cache keeps no block beyond its round. Pipelines of cold reads get their answers, and the loads grow only with their length.
pub fn reads_do_not_starve_without_a_cache(mut random: Rng, trace: Trace) {
    const READS: usize = 200;
    /// A read has at most 6 probes and 28 attempts, in each of two files.
    const BLOCKS_PER_READ_MAX: u64 = 2 * (6 + 28);
    let ((mut script, _), value) = (on_files(&mut random, trace, |_| {}), "x".repeat(9000));
    for keys in [0..READS / 2, READS / 2..READS] {
        write_all(&mut script, &Vec::from_iter(keys.map(|key| format!("SET k{key} {value}"))));
        script.save(0);
        script.pass(1000 * MS);
    }
    let (before, mut reads) =
        (loaded(&mut script, 0), Vec::from_iter((0..READS).map(|key| format!("GETRANGE k{key} 0 0"))));
    random.shuffle(&mut reads);
    script.send_aside(0, &reads.join("\r\n"));
    reads.reverse();
    let replies = script.pipeline(0, &reads);
    script.claim(replies == vec![bulk("x"); READS], &format!("the reads give {replies:?}"));
    let blocks = loaded(&mut script, 0) - before;
    script.claim(
        (READS as u64 / 2..2 * READS as u64 * BLOCKS_PER_READ_MAX).contains(&blocks),
        &format!("{blocks} blocks were loaded"),
    );
    script.end();
}

/// A write waits for its block before it is appended. Other connections pass it, and its own does not.
pub fn writes_load_their_blocks_before_they_commit(mut random: Rng, trace: Trace) {
    let (mut script, nodes, old) = with_cold_keys(&mut random, trace);
    write_all(&mut script, &["SET hot 1".to_owned()]);
    script.pass(50 * MS);
    script.disk(0).freeze_reads_until(script.now_us() + 400 * MS);
    script.send_aside(random.usize(..nodes), "APPEND k2 y\r\nAPPEND hot 3\r\nAPPEND k2 z");
    script.pass(60 * MS);
    claim_at_once(&mut script, random.usize(..nodes), "GET hot");
    claim_at_once(&mut script, 0, "APPEND hot 2");
    script.pass(1000 * MS);
    let cold = script.ask_at_once(random.usize(..nodes), "GET k2");
    script.claim(cold == Some(bulk(&format!("{old}yz"))), "cold writes have lost their order");
    let hot = script.ask_at_once(0, "GET hot");
    script.claim(hot == Some(bulk("123")), &format!("the warm writes leave {hot:?}"));
    script.end();
}

/// A restarted node has few entries to apply, and their keys are on its slow disk. A transfer to it waits for that, and no client does,
/// whether it is asked for after the node has the entries, or its link, or neither.
pub fn a_transfer_waits_for_a_cold_replay(mut random: Rng, trace: Trace) {
    let (mut script, nodes, _) = with_cold_keys(&mut random, trace);
    for moment in (0..3).filter(|_| nodes == 3) {
        script.save(0);
        script.pass(1000 * MS);
        script.lead(1);
        script.cut(&[0]);
        script.restart(0);
        script.put(1, "hot", "1");
        (0..20).for_each(|key| script.until_done(1, &format!("APPEND k{key} x")));
        script.pass(300 * MS);
        let thaws_us = script.now_us() + 6000 * MS;
        script.disk(0).freeze_reads_until(thaws_us);
        script.heal();
        let last = |script: &mut Script, machine: usize| {
            script.world.machines[machine].running()?.raft(0, GROUP).map(|raft| raft.last())
        };
        let has_leader = |script: &mut Script| {
            script.world.machines[0].running().and_then(|node| node.raft(0, GROUP)?.leader()).is_some()
        };
        match moment {
            0 => script.wait("the entries", |script| last(script, 0) == last(script, 1)),
            1 => script.wait("the link", has_leader),
            _ => {}
        }
        script.begin_transfer(1, 0);
        while script.now_us() < thaws_us - 200 * MS {
            script.pass(100 * MS);
            let leader = script.leader();
            script.claim(leader != Some(0), "a node leads that has not applied its log");
            claim_at_once(&mut script, 1, "GET hot");
        }
        script.pass(3000 * MS);
        let leader = script.leader();
        script.claim(leader == Some(0), "the transfer is forgotten");
    }
    script.end();
}

/// A write finds a score on the disk, and by that a page. Both are loaded before it is appended, so no entry misses a block.
pub fn writes_load_the_parts_of_large_values(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.segment_bytes, profile.log_bytes_max, profile.groups) = (2 << 20, 64 << 20, 1);
        (profile.state_bytes_max, profile.mapped_bytes_max) = (0, 400 << 10);
    });
    let mut text = |bytes| String::from_iter((0..bytes).map(|_| random.alphanumeric()));
    for key in 0..20 {
        let members = String::from_iter((0..600).map(|score| format!(" {score} {}", text(100))));
        write_all(&mut script, &[format!("ZADD z{key}{members} 300 middle")]);
    }
    script.save(0);
    script.pass(3000 * MS);
    script.restart(0);
    script.put(0, "awake", "1");
    script.pass(1000 * MS);
    runtime::probe::take_marks();
    for key in 0..20 {
        let reply = script.ask_at_once(0, &format!("ZREM z{key} middle"));
        script.claim(reply == Some(Value::Integer(1)), &format!("ZREM gives {reply:?}"));
    }
    let marks = runtime::probe::take_marks();
    let (ahead, late) = (marks.get("write.loads_ahead"), marks.get("apply.cold"));
    script
        .claim(ahead.is_some() && late.is_none(), &format!("{ahead:?} loads were ahead, and {late:?} late"));
    script.end();
}

/// The leader changes while a follower's cold write waits and warm writes have arrived behind it. Each write takes effect once.
pub fn warm_and_cold_writes_outlast_their_leader(mut random: Rng, trace: Trace) {
    let (mut script, nodes, old) = with_cold_keys(&mut random, trace);
    let (follower, other) = (1 % nodes, 2 % nodes);
    write_all(&mut script, &["MSET near 0 far 0", "APPEND k0 y", "APPEND k1 y"].map(String::from));
    script.pass(50 * MS);
    let thaw_us = script.now_us() + 400 * MS;
    script.disk(0).freeze_reads_until(thaw_us);
    for (machine, line) in [(follower, "APPEND k2 y"), (follower, "INCR near"), (other, "INCR far")] {
        script.send_aside(machine, line);
        script.pass(40 * MS);
    }
    let have_passed = ["GET near", "GET far"].map(|line| script.ask_at_once(0, line) == Some(bulk("1")));
    script.claim(have_passed == [true; 2] && script.now_us() < thaw_us, "a warm write has not passed");
    if nodes > 1 && random.bool() {
        script.restart(0)
    } else {
        script.lead(other)
    }
    script.pass(3000 * MS);
    for (key, value) in [("k2", &*format!("{old}y")), ("near", "1"), ("far", "1")] {
        script.wait_holds(follower, key, Some(value));
    }
    script.end();
}

/// A script, a transaction, a WATCH and a read behind a write wait for the disk. Requests of all these kinds pass them.
pub fn every_cold_request_holds_up_only_its_connection(mut random: Rng, trace: Trace) {
    let (mut script, nodes, _) = with_cold_keys(&mut random, trace);
    let kinds = [
        "EVAL \"return redis.call('APPEND',KEYS[1],'y')\" 1 #",
        "EVAL \"return redis.call('APPEND','#','y')\" 0",
        "MULTI\r\nAPPEND # y\r\nEXEC",
        "WATCH #\r\nAPPEND # y",
        "SET other 1\r\nSTRLEN #\r\nAPPEND # y",
    ];
    for (number, cold) in kinds.iter().enumerate() {
        script.ask_at_once(0, "SET hot 0");
        let (key, thaw_us) = (format!("k{number}"), script.now_us() + 400 * MS);
        script.disk(0).freeze_reads_until(thaw_us);
        script.send_aside(random.usize(..nodes), &format!("{}\r\nAPPEND hot !", cold.replace('#', &key)));
        script.pass(40 * MS);
        for warm in kinds {
            script.pipeline(
                random.usize(..nodes),
                &Vec::from_iter(warm.lines().map(|line| line.replace('#', "hot"))),
            );
        }
        script.claim(script.now_us() < thaw_us, &format!("warm requests have waited for {cold:?}"));
        script.pass(thaw_us + 150 * MS - script.now_us());
        let replies = script.pipeline(0, &["GET hot".to_owned(), format!("STRLEN {key}")]);
        script.claim(
            replies == [bulk("0yyyyy!"), Value::Integer(9001)],
            &format!("{cold:?} leaves {replies:?}"),
        );
    }
    script.end();
}

/// A follower loses its link while its write and its script wait for the leader's disk. It sends them again, and each takes effect once.
pub fn cold_requests_are_not_doubled(mut random: Rng, trace: Trace) {
    let (mut script, nodes, _) = with_cold_keys(&mut random, trace);
    script.put(nodes - 1, "awake", "1");
    script.disk(0).freeze_reads_until(script.now_us() + 900 * MS);
    script.send_aside(nodes - 1, "APPEND k0 y");
    script.send_aside(nodes - 1, "EVAL \"return redis.call('APPEND','k1','y')\" 0");
    script.pass(20 * MS);
    if nodes > 1 {
        script.reset_links(nodes - 1);
    }
    script.pass(3000 * MS);
    let lengths = script.pipeline(0, &["STRLEN k0", "STRLEN k1"].map(String::from));
    script.claim(lengths == vec![Value::Integer(9001); 2], &format!("the lengths are {lengths:?}"));
    script.end();
}

/// A script loops after it has missed a block, or after the script before it has. One SCRIPT KILL ends it.
pub fn a_killed_cold_script_does_not_run_again(mut random: Rng, trace: Trace) {
    let (mut script, ..) = with_cold_keys_and(&mut random, trace, |profile| profile.work_unit_us = 1);
    for keys in [["hot", "k0"], ["k5", "hot"]] {
        script.put(0, "hot", "1");
        let [short, endless] = keys.map(|key| format!("EVAL \"redis.call('GET','{key}')"));
        script.send(0, &[format!("{short}\" 0"), format!("{endless} while true do end\" 0")]);
        script.pass(50 * MS);
        script.send_aside(0, "SCRIPT KILL");
        let replies = script.replies(2);
        let expected = [Value::Null, Value::Error(redis::KILLED.into())];
        script.claim(replies == expected, &format!("the scripts answer {replies:?}"));
    }
    script.end();
}

/// A script is killed while its lane waits for the disk. The same call of another client passes it, and is not killed in its place.
pub fn a_kill_ends_no_equal_script(mut random: Rng, trace: Trace) {
    const SCRIPT: &str = "EVAL \"if redis.call('GET','hot') == '1' then while true do end end return 7\" 0";
    let (mut script, ..) = with_cold_keys_and(&mut random, trace, |profile| profile.work_unit_us = 1);
    script.put(0, "hot", "1");
    script.disk(0).freeze_reads_until(script.now_us() + 400 * MS);
    script.send_aside(0, &format!("EVAL \"redis.call('GET','k0')\" 0\r\n{SCRIPT}"));
    script.pass(50 * MS);
    let replies = ["SCRIPT KILL", "SET hot 0", SCRIPT].map(|line| script.ask_at_once(0, line));
    let ok = Value::Simple("OK".into());
    script.claim(replies == [ok.clone(), ok, Value::Integer(7)].map(Some), &format!("it gets {replies:?}"));
    script.end();
}

/// A transaction over several groups waits for the disk at its Lock. The other requests of these groups go on.
pub fn a_cold_transaction_holds_up_no_group(mut random: Rng, trace: Trace) {
    let (mut script, nodes, old) = with_cold_keys_and(&mut random, trace, |profile| {
        profile.groups = 2;
    });
    // The keys `a`, `k0` and `k1` are in one group, and `b`, `k2` and `k3` in the other.
    for cold in ["MGET k0 k2", "RENAME k1 k3"] {
        ["a", "b"].into_iter().for_each(|key| script.put(0, key, "1"));
        (0..nodes).for_each(|machine| script.disk(machine).freeze_reads_until(script.now_us() + 300 * MS));
        runtime::probe::take_marks();
        script.send_aside(random.usize(..nodes), cold);
        script.pass(40 * MS);
        for warm in ["INCR a", "INCR b", "GET a", "GET b"] {
            claim_at_once(&mut script, 0, warm);
        }
        let is_cold = runtime::probe::take_marks().contains_key("write.loads_ahead");
        script.claim(is_cold, &format!("{cold} has not waited for the disk"));
        script.pass(500 * MS);
    }
    let values = Value::Array(vec![Value::Null, bulk(&old)]);
    let is_done = script.ask_at_once(0, "MGET k1 k3") == Some(values);
    script.claim(is_done, "the transactions have left other values");
    script.end();
}

/// A transaction overwrites a cold key of one group and a warm one of another. However slow the disk is, no recovery aborts it.
pub fn a_slow_disk_aborts_no_transaction(mut random: Rng, trace: Trace) {
    let (mut script, nodes, _) = with_cold_keys_and(&mut random, trace, |profile| profile.groups = 2);
    script.put(0, "b", "old");
    (0..nodes).for_each(|machine| script.disk(machine).freeze_reads_until(script.now_us() + 900 * MS));
    runtime::probe::take_marks();
    script.send_aside(0, "MSET k0 new b new");
    script.pass(1500 * MS);
    let is_aborted = runtime::probe::take_marks().contains_key("commit.aborted_by_recovery");
    script.claim(!is_aborted, "a recovery has aborted the transaction");
    let values = script.ask_at_once(0, "MGET k0 b");
    script.claim(values == Some(Value::Array(vec![bulk("new"); 2])), "the transaction has left other values");
    script.end();
}

/// An MSET overwrites cold keys of two groups. Neither it nor a later request waits for the disk.
pub fn a_blind_transaction_waits_for_no_disk(mut random: Rng, trace: Trace) {
    let (mut script, nodes, _) = with_cold_keys_and(&mut random, trace, |profile| profile.groups = 2);
    ["a", "b"].into_iter().for_each(|key| script.put(0, key, "1"));
    (0..nodes).for_each(|machine| script.disk(machine).freeze_reads_until(script.now_us() + 900 * MS));
    for line in ["MSET k0 new k2 new", "INCR a", "INCR b", "MGET k0 k2"] {
        claim_at_once(&mut script, 0, line);
    }
    script.pass(1500 * MS);
    let values = script.ask_at_once(random.usize(..nodes), "MGET k0 k2");
    script.claim(values == Some(Value::Array(vec![bulk("new"); 2])), "the transaction has left other values");
    script.end();
}

/// Under a `maxmemory` a blind write needs the sizes of its cold keys. Over several groups it waits for them at its Lock.
pub fn a_weighed_transaction_holds_up_no_group(mut random: Rng, trace: Trace) {
    let (mut script, nodes, _) = with_cold_keys_and(&mut random, trace, |profile| profile.groups = 2);
    script.until_done(0, "CONFIG SET maxmemory 1gb");
    script.pass(2000 * MS);
    let undeclared = "EVAL \"redis.call('SET','k1','new') redis.call('SET','k3','new')\" 2 x y";
    for cold in ["MSET k0 new k2 new", undeclared] {
        ["a", "b"].into_iter().for_each(|key| script.put(0, key, "1"));
        script.disk(0).freeze_reads_until(script.now_us() + 400 * MS);
        script.send_aside(random.usize(..nodes), cold);
        script.pass(100 * MS);
        ["INCR a", "INCR b"].into_iter().for_each(|warm| claim_at_once(&mut script, 0, warm));
        script.pass(1000 * MS);
    }
    let values = script.ask_at_once(0, "MGET k0 k1 k2 k3");
    script.claim(values == Some(Value::Array(vec![bulk("new"); 4])), &format!("the keys are {values:?}"));
    script.end();
}

/// A transaction overwrites cold keys under a `maxmemory`, with more changes than the ledger holds. It uses each key once, and all
/// replicas weigh them alike.
pub fn a_large_transaction_is_weighed_by_all_replicas(mut random: Rng, trace: Trace) {
    const OVERWRITE: &str = "EVAL \"for i=0,39 do redis.call('SET','k'..i,string.rep('x',60000)) end\" 2 a b";
    let (mut script, nodes, _) = with_cold_keys_and(&mut random, trace, |profile| profile.groups = 2);
    // These small keys keep the share of unweighed keys low. A count would load the cold blocks too.
    script.until_done(0, &format!("MSET{}", String::from_iter((0..1000).map(|key| format!(" s{key} 1")))));
    script.until_done(
        0,
        "CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lfu lfu-log-factor 0 lfu-decay-time 0",
    );
    (0..nodes).for_each(|machine| script.save(machine));
    script.pass(2000 * MS);
    let loaded_before = Vec::from_iter((0..nodes).map(|machine| loaded(&mut script, machine)));
    let reply = script.ask_at_once(0, OVERWRITE);
    script.claim(reply == Some(Value::Null), &format!("the script gives {reply:?}"));
    script.pass(2000 * MS);
    for (machine, before) in loaded_before.into_iter().enumerate() {
        let has_loaded = loaded(&mut script, machine) > before;
        script.claim(has_loaded, &format!("machine {machine} has blocked its shard to read the old values"));
        let bytes = dataset_bytes(&mut script, machine);
        script.claim(bytes >= 40 * 60_000, &format!("machine {machine} has {bytes} bytes"));
    }
    for lines in [&["MSET k0 a k1 b k2 c k3 d"][..], &["MULTI", "TOUCH k0 k1 k2 k3", "EXEC"]] {
        let before = script.ask_at_once(0, "OBJECT FREQ k0");
        script.pipeline(0, &Vec::from_iter(lines.iter().map(ToString::to_string)));
        let uses = [before, script.ask_at_once(0, "OBJECT FREQ k0")];
        let is_one = matches!(uses, [Some(Value::Integer(old)), Some(Value::Integer(new))] if new == old + 1);
        script.claim(is_one, &format!("{lines:?} has left the frequencies {uses:?}"));
    }
    script.end();
}

/// All keys are cold, and far above a new `maxmemory`. An idle leader evicts them by each policy.
pub fn cold_keys_are_evicted(mut random: Rng, trace: Trace) {
    let (mut script, ..) =
        with_cold_keys_and(&mut random, trace, |profile| profile.mapped_bytes_max = 400 << 10);
    for (round, policy) in
        ["allkeys-lru", "allkeys-random", "volatile-lfu", "volatile-ttl"].into_iter().enumerate()
    {
        script.until_done(0, "CONFIG SET maxmemory 0");
        let mut set = |key| {
            let value = String::from_iter((0..9000).map(|_| random.alphanumeric()));
            format!("SET {round}.{key} {value} EX 9999")
        };
        write_all(&mut script, &Vec::from_iter((0..100).map(&mut set)));
        script.save(0);
        script.pass(2000 * MS);
        script.until_done(0, &format!("CONFIG SET maxmemory 400k maxmemory-policy {policy}"));
        let until_us = script.now_us() + 15_000 * MS;
        while dataset_bytes(&mut script, 0) > 400_000 && script.now_us() < until_us {
            script.pass(500 * MS);
        }
        let bytes = dataset_bytes(&mut script, 0);
        script.claim((300_000..=400_000).contains(&bytes), &format!("{policy} has left {bytes} bytes"));
    }
    script.end();
}

/// The cache keeps no block beyond its round, and a read that follows its write needs two rounds. It ends although other reads pass it.
pub fn passing_reads_starve_no_request(mut random: Rng, trace: Trace) {
    let (mut script, _, value) = with_cold_keys_and(&mut random, trace, |profile| profile.groups = 1);
    write_all(&mut script, &Vec::from_iter((0..20).map(|field| format!("HSET h {field} {value}"))));
    script.save(0);
    script.pass(2000 * MS);
    script.put(0, "hot", "1");
    script.send(0, &["SET other 1", "HGET h 10"].map(String::from));
    let until_us = script.now_us() + 1500 * MS;
    while script.world.caller.replies.len() < 2 && script.now_us() < until_us {
        script.send_aside(0, "GET hot");
        script.pass(MS / 2);
    }
    let is_answered = script.world.caller.replies.get(1) == Some(&bulk(&value));
    script.claim(is_answered, "the cold read is not answered beside the hot ones");
    script.replies(2);
    script.end();
}

/// The keys exceed `maxmemory` and the cache. The first write after a start is refused, and a delete makes room.
pub fn maxmemory_holds_after_a_start(mut random: Rng, trace: Trace) {
    let (mut script, nodes, _) = with_cold_keys(&mut random, trace);
    // Without a limit no count begins, so the size must come from the checkpoint.
    script.restart(0);
    script.until_done(0, "EXISTS absent");
    script.wait("the size of the keys", |script| dataset_bytes(script, 0) > 100_000);
    script.until_done(0, "CONFIG SET maxmemory 100k");
    script.pass(2000 * MS);
    (0..nodes).for_each(|machine| script.save(machine));
    script.pass(1000 * MS);
    (0..nodes).for_each(|machine| script.restart(machine));
    let reply = script.ask(random.usize(..nodes), "SET more 1");
    script.claim(reply.as_ref().and_then(Value::error_code) == Some("OOM"), &format!("SET gives {reply:?}"));
    script.until_done(0, &format!("DEL{}", String::from_iter((0..10).map(|key| format!(" k{key}")))));
    script.until_done(0, "SET more 1");
    script.end();
}

/// Large hashes are deleted while the cache holds less than half of them. Freeing them loads each block about once.
pub fn cold_values_are_freed_in_a_small_cache(mut random: Rng, trace: Trace) {
    const HASHES: u64 = 8;
    const FIELDS: u64 = 3000;
    const BLOCKS_MAX: u64 = 1000;
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.segment_bytes, profile.log_bytes_max, profile.groups) = (2 << 20, 64 << 20, 1);
        (profile.state_bytes_max, profile.mapped_bytes_max) = (0, 1_000_000);
    });
    let mut text = |bytes| String::from_iter((0..bytes).map(|_| random.alphanumeric()));
    for some in 0..HASHES * FIELDS / 500 {
        let fields = String::from_iter((0..500).map(|field| format!(" {some}.{field} {}", text(100))));
        write_all(&mut script, &[format!("HSET h{}{fields}", some % HASHES)]);
    }
    script.save(0);
    script.pass(3000 * MS);
    let before = loaded(&mut script, 0);
    // The first hash stays, so that its blocks lie between the records of the deleted ones and their parts.
    write_all(&mut script, &Vec::from_iter((1..HASHES).map(|hash| format!("DEL h{hash}"))));
    script.pass(20_000 * MS);
    let blocks = loaded(&mut script, 0) - before;
    script.claim((1..BLOCKS_MAX).contains(&blocks), &format!("{blocks} blocks were loaded"));
    script.end();
}

/// All blocks are resident until the system takes their pages back. A read then waits aside for its block, and a SET needs none.
/// Blocks that nobody reads come back once the shortage is over.
pub fn pages_that_the_system_takes_back_are_loaded_aside(mut random: Rng, trace: Trace) {
    let (mut script, _, value) = with_cold_keys_and(&mut random, trace, |profile| {
        (profile.mapped_bytes_max, profile.groups) = (u64::MAX, 1);
    });
    let keys = Vec::from_iter((0..200).map(|key| format!("k{key}")));
    write_all(&mut script, &Vec::from_iter(keys.iter().map(|key| format!("SET {key} {value}"))));
    script.save(0);
    script.pass(3000 * MS);
    script.put(0, "hot", "1");
    script.world.machines[0].running().into_iter().for_each(|node| node.take_pages_back());
    script.pass(110 * MS);

    let before = loaded(&mut script, 0);
    script.disk(0).freeze_reads_until(script.now_us() + 400 * MS);
    script.send_aside(0, "GET k0");
    ["GET hot", "SET k1 new"].into_iter().for_each(|line| claim_at_once(&mut script, 0, line));
    let replies = script.pipeline(0, &Vec::from_iter(keys[2..].iter().map(|key| format!("GET {key}"))));
    script.claim(replies == vec![bulk(&value); keys.len() - 2], "the keys have other values");
    let blocks = loaded(&mut script, 0) - before;
    script.claim(blocks >= keys.len() as u64 / 3, &format!("only {blocks} blocks were loaded again"));

    script.world.machines[0].running().into_iter().for_each(|node| node.take_pages_back());
    script.pass(60_000 * MS);
    let before = loaded(&mut script, 0);
    script.pipeline(0, &Vec::from_iter(keys.iter().map(|key| format!("GET {key}"))));
    let blocks = loaded(&mut script, 0) - before;
    script.claim(blocks == 0, &format!("{blocks} blocks have not come back by themselves"));
    script.end();
}

/// A pipeline deletes many cold keys with each command. It loads few blocks for each key, although the cache holds those of three commands only.
pub fn commands_with_many_keys_do_not_load_too_far_ahead(mut random: Rng, trace: Trace) {
    const KEYS: u64 = 1200;
    let (mut script, _, value) = with_cold_keys_and(&mut random, trace, |profile| {
        (profile.mapped_bytes_max, profile.groups) = (3_000_000, 1);
    });
    for some in 0..KEYS / 100 {
        write_all(
            &mut script,
            &Vec::from_iter((0..100).map(|key| format!("SET d{} {value}", 100 * some + key))),
        );
    }
    script.save(0);
    script.pass(5000 * MS);
    let delete =
        |some| format!("DEL{}", String::from_iter((0..20).map(|key| format!(" d{}", 20 * some + key))));
    let (before, replies) =
        (loaded(&mut script, 0), script.pipeline(0, &Vec::from_iter((0..KEYS / 20).map(delete))));
    script.claim(
        replies.iter().all(|reply| *reply == Value::Integer(20)),
        &format!("the deletes give {replies:?}"),
    );
    let blocks = loaded(&mut script, 0) - before;
    script.claim(blocks < 3 * KEYS, &format!("{blocks} blocks were loaded"));
    script.end();
}

/// The keys that a machine has removed as expired since its start.
fn expired(script: &mut Script, machine: usize) -> u64 {
    info_number(script, machine, "expired_keys")
}

/// Keys and fields on the disk expire while the disk hangs. Other requests go on, and see none of them afterwards.
pub fn cold_keys_expire_beside_other_requests(mut random: Rng, trace: Trace) {
    let (mut script, nodes, value) = with_cold_keys_and(&mut random, trace, |profile| profile.groups = 1);
    write_all(
        &mut script,
        &Vec::from_iter((0..10).map(|key| format!("HSET h{key} f 1 stays {}", &value[..2000]))),
    );
    let expire = |key| [format!("PEXPIRE k{key} 4000"), format!("HPEXPIRE h{key} 4000 FIELDS 1 f")];
    write_all(&mut script, &Vec::from_iter((0..10).flat_map(expire)));
    let due_us = script.now_us() + 4000 * MS;
    script.save(0);
    script.pass(2000 * MS);
    script.put(0, "hot", "1");
    script.pass(due_us - 300 * MS - script.now_us());
    script.disk(0).freeze_reads_until(script.now_us() + 900 * MS);
    for _ in 0..8 {
        ["GET hot", "INCR hot"].into_iter().for_each(|line| claim_at_once(&mut script, 0, line));
        script.pass(90 * MS);
    }
    script.pass(5000 * MS);
    let replies = script.pipeline(random.usize(..nodes), &["EXISTS k0 k9 k10", "DBSIZE"].map(String::from));
    script.claim(replies.first() == Some(&Value::Integer(1)), &format!("the keys give {replies:?}"));
    let count = expired(&mut script, 0);
    script.claim(count == 10, &format!("{count} keys have expired"));
    let count = info_number(&mut script, 0, "expired_subkeys");
    script.claim(count == 10, &format!("{count} fields have expired"));
    script.end();
}

const EXPIRING_KEYS: u64 = 8000;

/// A cluster whose cache holds a fifth of its keys, at the moment when those expire. Every hundredth key stays, and so does a hash.
fn at_a_mass_expiry(random: &mut Rng, trace: Trace) -> (Script, usize) {
    let (mut script, nodes) = before_a_mass_expiry(random, trace);
    while script.pipeline(0, &["EXISTS k1".to_owned()]) == [Value::Integer(1)] {
        script.pass(300);
    }
    (script, nodes)
}

/// The same 300 ms earlier.
fn before_a_mass_expiry(random: &mut Rng, trace: Trace) -> (Script, usize) {
    let (mut script, nodes) = on_files(random, trace, |profile| {
        (profile.segment_bytes, profile.log_bytes_max, profile.groups) = (2 << 20, 64 << 20, 1);
        profile.mapped_bytes_max = 1_000_000;
    });
    let time = script.ask_at_once(0, "EVAL \"return redis.call('TIME')[1]+0\" 0");
    let Some(Value::Integer(seconds)) = time else { panic!("a calm cluster tells its time") };
    let (at, mut text) = (seconds + 31, |bytes| String::from_iter((0..bytes).map(|_| random.alphanumeric())));
    for some in 0..EXPIRING_KEYS / 250 {
        let pairs = String::from_iter((0..250).map(|key| format!(" k{} {}", some * 250 + key, text(200))));
        write_all(&mut script, &[format!("MSETEX 250{pairs} EXAT {at}")]);
    }
    let fields = String::from_iter((0..300).map(|field| format!(" {field} {}", text(50))));
    write_all(
        &mut script,
        &[format!("HSET gone{fields}"), format!("EXPIREAT gone {at}"), format!("HSET h{fields}")],
    );
    (0..nodes).for_each(|machine| script.save(machine));
    script.pass(2000 * MS);
    write_all(
        &mut script,
        &Vec::from_iter((0..EXPIRING_KEYS).step_by(100).map(|key| format!("SET k{key} stays"))),
    );
    // The expiry takes a few milliseconds, and the clocks differ by more.
    script.pass((at * 1000 - 300 - script.wall_ms()).cast_unsigned() * MS);
    (script, nodes)
}

fn claim_lasting_keys(script: &mut Script, machine: usize) {
    let reply = script.ask(machine, "KEYS [kgh]*");
    let count = if let Some(Value::Array(keys)) = reply { keys.len() as u64 } else { 0 };
    script.claim(count == EXPIRING_KEYS / 100 + 1, &format!("{count} keys are left"));
    let fields = script.ask(machine, "HLEN h");
    script.claim(fields == Some(Value::Integer(300)), &format!("the lasting hash has {fields:?}"));
}

/// Thousands of cold keys expire in one millisecond. The leader takes them in their own order, and so loads far fewer blocks than keys.
pub fn a_mass_expiry_reads_each_block_about_once(mut random: Rng, trace: Trace) {
    let (mut script, _) = at_a_mass_expiry(&mut random, trace);
    let before = loaded(&mut script, 0);
    script.pass(10_000 * MS);
    let (count, blocks) = (expired(&mut script, 0), loaded(&mut script, 0) - before);
    script.claim(count == EXPIRING_KEYS / 100 * 99 + 1, &format!("{count} keys have expired"));
    script.claim(blocks < EXPIRING_KEYS / 8, &format!("{blocks} blocks were loaded"));
    claim_lasting_keys(&mut script, 0);
    script.end();
}

/// The group is never idle during a long pipeline of reads that need a time entry, or of scripts. The keys expire meanwhile.
pub fn a_mass_expiry_goes_on_under_steady_requests(mut random: Rng, trace: Trace) {
    let (mut script, _) = at_a_mass_expiry(&mut random, trace);
    for line in ["SORT_RO absent", "EVAL \"return redis.call('incr',KEYS[1])\" 1 count"] {
        let mut lines = vec![line; 20_000];
        (lines[0], lines[19_999]) = ("DBSIZE", "DBSIZE");
        let replies = script.pipeline(0, &Vec::from_iter(lines.into_iter().map(String::from)));
        let counts = (replies.first(), replies.last());
        let has_gone_on = matches!(counts, (Some(Value::Integer(first)), Some(Value::Integer(last))) if *last < (first - 1000).max(100));
        script.claim(has_gone_on, &format!("before and after {line} there are {counts:?} keys"));
    }
    script.end();
}

/// Evictions begin together with a mass expiry, and then the disk hangs. A read that needs no block is answered at once.
pub fn evictions_wait_for_no_expired_key(mut random: Rng, trace: Trace) {
    let (mut script, _) = before_a_mass_expiry(&mut random, trace);
    let thaws_us = script.now_us() + 600 * MS;
    script.disk(0).freeze_reads_until(thaws_us);
    script.ask_at_once(0, "CONFIG SET maxmemory 200k maxmemory-policy volatile-random");
    script.pass(thaws_us + 200 - script.now_us());
    script.disk(0).freeze_reads_until(script.now_us() + 100 * MS);
    claim_at_once(&mut script, 0, "GET absent");
    script.pass(10_000 * MS);
    let count = expired(&mut script, 0);
    script.claim(count == EXPIRING_KEYS / 100 * 99 + 1, &format!("{count} keys have expired"));
    claim_lasting_keys(&mut script, 0);
    script.end();
}

/// A long pipeline of writes keeps a cache at its `maxmemory`, so that an eviction is always due. The expiry goes on meanwhile.
pub fn a_mass_expiry_goes_on_under_steady_evictions(mut random: Rng, trace: Trace) {
    let (mut script, _) = before_a_mass_expiry(&mut random, trace);
    let bytes_max = dataset_bytes(&mut script, 0) - 50_000;
    script.ask_at_once(0, &format!("CONFIG SET maxmemory {bytes_max} maxmemory-policy allkeys-random"));
    while script.pipeline(0, &["EXISTS k1 k2 k3".to_owned()]) != [Value::Integer(0)] {
        script.pass(300);
    }
    runtime::probe::take_marks();
    script.pipeline(0, &Vec::from_iter((0..40_000).map(|key| format!("SET new{key} {}", "x".repeat(100)))));
    script.claim(
        runtime::probe::take_marks().contains_key("expiry.scans"),
        "no scan for expired keys has begun",
    );
    script.end();
}

/// Keys lose their deadlines while only one replica has them on disk, so that it keeps a thousand deadlines more. Other keys expire
/// among those. The witness checks that each entry removes as many keys on every replica.
pub fn left_over_deadlines_delay_no_removal(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.segment_bytes, profile.log_bytes_max, profile.groups) = (2 << 20, 64 << 20, 1);
        (profile.state_bytes_max, profile.mapped_bytes_max) = (0, 0);
        profile.snapshot_after_bytes = 32 << 20;
    });
    script.pass(2000 * MS);
    script.lead(0);
    let pairs =
        |name: &str, some: usize| String::from_iter((0..250).map(|key| format!(" {name}{some}.{key} v")));
    let at_ms = script.wall_ms() + 30_000;
    write_all(
        &mut script,
        &Vec::from_iter((0..4).map(|some| format!("MSETEX 250{} PXAT {at_ms}", pairs("k", some)))),
    );
    let cold = random.usize(..3);
    script.wait_has_all(cold);
    script.save(cold);
    script.pass(2000 * MS);
    write_all(&mut script, &Vec::from_iter((0..4).map(|some| format!("MSET{}", pairs("k", some)))));
    write_all(&mut script, &[format!("MSETEX 250{} PXAT {at_ms}", pairs("gone", 0))]);
    script.pass(40_000 * MS);
    for machine in 0..3 {
        let count = expired(&mut script, machine);
        script.claim(count == 250, &format!("{count} keys have expired on machine {machine}"));
    }
    script.end();
}

/// Thousands of keys on the disk are overwritten, and keep their deadlines there. `volatile-ttl` evicts the earliest keys behind those.
pub fn evictions_pass_left_over_deadlines(mut random: Rng, trace: Trace) {
    let (mut script, nodes) = on_files(&mut random, trace, |profile| {
        (profile.segment_bytes, profile.log_bytes_max, profile.groups) = (2 << 20, 64 << 20, 1);
        (profile.snapshot_after_bytes, profile.mapped_bytes_max) = (32 << 20, 400 << 10);
    });
    let pairs = |some: usize| String::from_iter((0..250).map(|key| format!(" k{some}.{key} v")));
    let save = |script: &mut Script| {
        (0..nodes).for_each(|machine| script.save(machine));
        script.pass(2000 * MS);
    };
    write_all(&mut script, &Vec::from_iter((0..12).map(|some| format!("MSETEX 250{} EX 5000", pairs(some)))));
    let mut set = |key: usize| {
        let value = String::from_iter((0..9000).map(|_| random.alphanumeric()));
        format!("SET late{key} {value} EX {}", 6000 + 10 * key)
    };
    write_all(&mut script, &Vec::from_iter((0..60).map(&mut set)));
    save(&mut script);
    write_all(&mut script, &Vec::from_iter((0..12).map(|some| format!("MSET{}", pairs(some)))));
    save(&mut script);
    // The estimate of the size has had its time to settle.
    script.pass(5000 * MS);
    runtime::probe::take_marks();
    let limit = dataset_bytes(&mut script, 0) - 20 * 9000;
    script.until_done(0, &format!("CONFIG SET maxmemory {limit} maxmemory-policy volatile-ttl"));
    script.pass(1500 * MS);
    script.claim(
        runtime::probe::take_marks().contains_key("evict.passes_deadlines"),
        "no deadline is left over",
    );
    let bytes = dataset_bytes(&mut script, 0);
    script.claim(bytes <= limit, &format!("{bytes} bytes are left, with a limit of {limit}"));
    let mut exists = |key: &str| script.ask(0, &format!("EXISTS {key}")) == Some(Value::Integer(1));
    let left = Vec::from_iter((0..60).map(|key| exists(&format!("late{key}"))));
    let is_right = left.is_sorted() && !left[0] && left[30] && exists("k0.0");
    script.claim(is_right, &format!("these keys with a deadline are left: {left:?}"));
    script.end();
}

/// The leader hands over or is killed in the middle of a scan. Each replica removes all expired keys, and no other.
pub fn a_mass_expiry_outlasts_its_leader(mut random: Rng, trace: Trace) {
    let (mut script, nodes) = at_a_mass_expiry(&mut random, trace);
    runtime::probe::take_marks();
    // The whole scan takes a few milliseconds.
    let scans = (0..100_000).any(|_| {
        script.pass(50);
        runtime::probe::take_marks().contains_key("expiry.scans")
    });
    script.claim(scans, "no scan begins");
    if nodes == 1 || random.bool() {
        script.restart(0)
    } else {
        script.begin_transfer(0, 1)
    }
    script.pass(15_000 * MS);
    for machine in 0..nodes {
        let info = script.ask(machine, "INFO keyspace").and_then(|info| info.text()).unwrap_or_default();
        let bytes = dataset_bytes(&mut script, machine);
        script.claim(bytes < 100_000, &format!("machine {machine} has {bytes} bytes: {info}"));
    }
    claim_lasting_keys(&mut script, random.usize(..nodes));
    script.end();
}

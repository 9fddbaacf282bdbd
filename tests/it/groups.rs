//! Groups that split and merge, at real nodes.

use std::process::Output;
use std::time::Instant;

use ringraft_tests::spanning::threads::Load;
use serde_json::{Value as Json, json};
use testkit::client::Value;
use testkit::needs::size;
use testkit::poll;
use testkit::process::{Cluster, Options, data_dir};

use super::backups::{backup, check, refused, restore, run, start, succeeded};
use super::import::{PATIENCE, connect, lines, repeated, shell};
use super::import_sources::one_node;
use super::spanning::assert_balanced;

/// Runs `ringraft group` at all nodes that are up.
fn group(cluster: &Cluster, words: &str) -> Output {
    let targets = Vec::from_iter(
        cluster.ids().filter(|id| cluster.is_up(*id)).map(|id| cluster.address(id).to_string()),
    );
    run(&Vec::from_iter(format!("group {words} --target {}", targets.join(",")).split(' ')))
}

/// Splits or merges, and waits for the end.
#[track_caller]
pub fn regroup(cluster: &Cluster, words: &str) {
    let output = group(cluster, &format!("{words} --wait 10m"));
    assert!(output.status.success(), "{words}: {output:?}");
}

/// The ids and the slots of the groups, in the order of those.
pub fn listed(cluster: &Cluster) -> Vec<(u64, Json)> {
    let layout = succeeded(&group(cluster, "ls --json"));
    let groups = layout["groups"].as_array().expect("a list");
    groups.iter().map(|group| (group["id"].as_u64().expect("an id"), group["slots"][0].clone())).collect()
}

/// Splits the first group, and merges that into its new neighbour.
pub fn split_and_merge(cluster: &Cluster) {
    let before = listed(cluster);
    regroup(cluster, &format!("split {}", before[0].0));
    regroup(cluster, &format!("merge {} {}", before[0].0, listed(cluster)[1].0));
    let after = listed(cluster);
    assert!(after[0].0 != before[0].0 && after[0].1 == before[0].1 && after[1..] == before[1..], "{after:?}");
}

/// Splits and merges the groups of a cluster that has one, without a pause, while `work` runs. Returns the number of moves.
pub fn beside_moves(cluster: &Cluster, work: impl FnOnce() + Send) -> usize {
    let mut moves = 0;
    let done = std::thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            split_and_merge(cluster);
            moves += 2;
        }
        work.join()
    });
    done.map_or_else(|panic| std::panic::resume_unwind(panic), |()| moves)
}

#[test]
fn watches_tracked_keys_and_events_come_through_moves() {
    let cluster = start(Options { groups: Some(1), shards: 2, ..Options::default() });
    let [writer, watcher, cache, listener] = &mut [1, 2, 3, 2].map(|id| connect(cluster.address(id)));
    lines(writer, "MSET b 1 d 1; CONFIG SET notify-keyspace-events EA");
    lines(listener, "PSUBSCRIBE __keyevent*");
    ["HELLO 3", "CLIENT TRACKING ON"]
        .into_iter()
        .for_each(|line| drop(cache.line(line).expect("it answers")));
    for (change, key) in [("split 1", "d"), ("merge 1 2", "b")] {
        lines(watcher, "WATCH b d");
        lines(cache, &format!("GET {key}"));
        regroup(&cluster, change);
        assert_eq!(
            lines(watcher, &format!("MULTI; SET {key} 2; EXEC")),
            Value::Array(vec![Value::Simple("OK".into())]),
            "{change}"
        );
        let told = cache.receive_until(format!("\r\n{key}\r\n").as_bytes()).expect("an invalidation");
        assert!(told.starts_with(b">2\r\n$10\r\ninvalidate"), "{}", told.escape_ascii());
        let event = listener.receive().expect("an event");
        assert_eq!(
            Vec::from_iter(event.items().expect("a message")[2..].iter().filter_map(Value::text)),
            ["__keyevent@0__:set", key]
        );
    }
}

#[test]
fn the_history_is_serial_while_groups_split_and_merge_and_nodes_die() {
    let mut cluster = start(Options { groups: Some(1), shards: 2, ..Options::default() });
    Load::during(&cluster.addresses(), 3, |load| {
        for victim in (1..=3).cycle().take(size(2, 30)) {
            load.await_requests(200);
            assert!(group(&cluster, &format!("split {}", listed(&cluster)[0].0)).status.success());
            cluster.kill(victim);
            let has_ended =
                || succeeded(&group(&cluster, "ls --json"))["move"].is_null() && listed(&cluster).len() == 2;
            assert!(poll::until(Instant::now() + PATIENCE, has_ended), "the split does not end");
            load.await_requests(200);
            let groups = listed(&cluster);
            regroup(&cluster, &format!("merge {} {}", groups[0].0, groups[1].0));
            cluster.start_node(victim).expect("it starts");
            assert!(poll::until(Instant::now() + PATIENCE, || listed(&cluster).len() == 1));
        }
    });
}

#[test]
fn a_node_that_starts_after_a_merge_is_missed_by_no_shard() {
    let mut cluster = start(Options { groups: Some(2), shards: 2, ..Options::default() });
    regroup(&cluster, "merge 2 1");
    for id in [1, 3] {
        cluster.kill(id);
        cluster.start_node(id).expect("it starts");
    }
    let misses_none = |id| {
        succeeded(&run(&["status", "--json", "--target", &cluster.address(id).to_string()]))["missing"]
            == json!([])
    };
    assert!(poll::until(Instant::now() + PATIENCE, || cluster.ids().all(misses_none)));
}

#[test]
fn backups_are_of_one_moment_beside_moves() {
    let cluster = start(Options { groups: Some(2), shards: 2, ..Options::default() });
    let (copy, dir) = (one_node(1), data_dir().expect("a directory"));
    regroup(&copy, "split 1 --at 100");
    Load::during(&cluster.addresses(), 5, |load| {
        for round in 0..size(2, 10) {
            load.await_requests(400);
            let (out, from) = (dir.path().join(round.to_string()), cluster.address(1));
            std::thread::scope(|scope| {
                scope.spawn(|| succeeded(&backup(from, &out)));
                split_and_merge(&cluster);
            });
            succeeded(&restore(copy.address(1), &out, &[]));
            assert_balanced(&copy);
        }
    });
}

#[test]
fn keys_outlast_moves_and_come_back_from_a_crash_an_export_and_a_stopped_node() {
    let mut cluster = start(Options { nodes: 1, groups: Some(1), shards: 2, ..Options::default() });
    let client = &mut connect(cluster.address(1));
    lines(client, &repeated(3000, |n| format!("SET key{n} {n} EXAT 4000000000; ZADD z {n} member{n};")));
    let summary = |cluster: &Cluster| {
        let client = &mut connect(cluster.address(1));
        ["DBSIZE", "EXPIRETIME key7", "ZRANK z member2999"].map(|line| lines(client, line))
    };
    let right = [3001, 4_000_000_000, 2998].map(Value::Integer);
    ["split 1", "split 2 --at 9000", "merge 1 2"].into_iter().for_each(|words| regroup(&cluster, words));
    assert_eq!(summary(&cluster), right);
    cluster.kill_all();
    cluster.start_all().expect("it starts");
    cluster.command("MSET key1 1 key2 2 key3 3", PATIENCE).expect("the log is applied");
    assert_eq!(listed(&cluster), [(2, json!([0, 8999])), (3, json!([9000, 16383]))]);
    assert_eq!(summary(&cluster), right);

    let (copy, dir) = (one_node(1), data_dir().expect("a directory"));
    let (from, to) = (cluster.address(1), copy.address(1));
    succeeded(&shell(dir.path(), &format!("$R export --json --target {from} --for redis --out dump.rdb")));
    succeeded(&shell(dir.path(), &format!("$R import --json --target {to} dump.rdb")));
    assert_eq!(summary(&copy), right);
    for is_saved in [false, true] {
        if is_saved {
            cluster.start_all().expect("it starts");
            cluster.command("MSET key1 1 key2 2 key3 3", PATIENCE).expect("the log is applied");
            succeeded(&backup(from, &dir.path().join("saved")));
            regroup(&cluster, "split 2 --at 10");
        }
        cluster.kill_all();
        lines(&mut connect(to), "FLUSHALL");
        succeeded(&restore(to, &cluster.data(1), &[]));
        assert_eq!(summary(&copy), right);
    }
}

#[test]
fn a_key_that_was_deleted_between_a_split_and_a_merge_is_in_no_backup_and_no_dump() {
    let (mut cluster, copy, dir) = (one_node(1), one_node(1), data_dir().expect("a directory"));
    let (from, client) = (cluster.address(1), &mut connect(cluster.address(1)));
    let save = || {
        assert!(run(&["snapshot", "take", "--wait", "1m", "--target", &from.to_string()]).status.success())
    };
    // The first file is too large to be merged with the next one, so it keeps the key.
    lines(client, &repeated(200, |n| format!("SET {{b}}{n} {n:0>20000};")));
    lines(client, "MSET {d}gone 1 {d}kept 1");
    save();
    regroup(&cluster, "split 1");
    lines(client, "DEL {d}gone");
    regroup(&cluster, &format!("merge {} 1", listed(&cluster)[1].0));
    save();
    succeeded(&backup(from, &dir.path().join("saved")));
    succeeded(&restore(copy.address(1), &dir.path().join("saved"), &[]));
    assert_eq!(
        lines(&mut connect(copy.address(1)), "KEYS {d}*"),
        Value::Array(vec![Value::Bulk("{d}kept".into())])
    );
    cluster.kill_all();
    let dumped = run(&["snapshot", "dump", "--data", cluster.data(1).to_str().expect("text")]).stdout;
    assert_eq!(
        ["{d}gone", "{d}kept"].map(|key| String::from_utf8_lossy(&dumped).contains(key)),
        [false, true]
    );
}

#[test]
fn a_stopped_node_with_half_a_move_is_refused_as_a_source() {
    let mut cluster = start(Options { nodes: 1, groups: Some(2), shards: 2, ..Options::default() });
    let data = cluster.data(1);
    let in_data = |line| assert!(shell(&data, line).status.success());
    cluster.stop(1).expect("it stops");
    in_data("cp -r shard-001 ../before");
    cluster.start_all().expect("it starts");
    cluster.wait_leaders(PATIENCE).expect("it finds its leaders");
    regroup(&cluster, "split 2");
    assert_eq!(listed(&cluster)[2].0, 3, "the new group is on shard 0");
    cluster.stop(1).expect("it stops");
    in_data("rm -r shard-001 && mv ../before shard-001");
    refused(&check(&data), 1, &["one half of a slot move"]);
}

#[test]
fn the_wait_for_a_split_outlasts_its_only_target() {
    let mut cluster = start(Options { groups: Some(1), shards: 2, ..Options::default() });
    lines(&mut connect(cluster.address(1)), &repeated(1000, |n| format!("SET key{n} {n:0>20000};")));
    let [first, second] = [1, 2].map(|id| cluster.address(id).to_string());
    let output = std::thread::scope(|scope| {
        let split = scope.spawn(|| run(&["group", "split", "1", "--wait", "10m", "--target", &first]));
        let is_ordered = || succeeded(&run(&["group", "ls", "--json", "--target", &second]))["version"] != 0;
        assert!(poll::until(Instant::now() + PATIENCE, is_ordered));
        cluster.kill(1);
        split.join().expect("it does not panic")
    });
    assert!(output.status.success() && listed(&cluster).len() == 2, "{output:?}");
}

#[test]
fn an_impossible_split_or_merge_is_refused_with_its_cause() {
    let cluster = one_node(4);
    for (words, code, cause) in [
        ("split 9", 2, "no group 9"),
        ("split 0", 2, "no group 0"),
        ("split 1 --at 5000", 2, "from 1 to 4095"),
        ("merge 1 3", 1, "follow each other"),
        ("merge 2 2", 1, "follow each other"),
    ] {
        refused(&group(&cluster, words), code, &[cause]);
    }
    assert_eq!(listed(&cluster).len(), 4);
}

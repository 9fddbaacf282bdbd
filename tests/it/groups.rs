//! Groups that split and merge, at real nodes.

use std::time::Instant;

use ringraft_tests::spanning::threads::Load;
use ringraft_tests::steps::{
    PATIENCE, backup, check, connect, group, lines, listed, one_node, refused, regroup, repeated, restore,
    run, shell, split_and_merge, start, succeeded,
};
use serde_json::json;
use testkit::client::Value;
use testkit::needs::size;
use testkit::poll;
use testkit::process::{Cluster, Options, data_dir};

use super::spanning::assert_balanced;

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
fn a_stopped_node_with_half_a_move_gives_each_key_once() {
    let mut cluster = start(Options { nodes: 1, groups: Some(2), shards: 2, ..Options::default() });
    let data = cluster.data(1);
    let in_data = |line| assert!(shell(&data, line).status.success());
    lines(&mut connect(cluster.address(1)), &repeated(100, |n| format!("SET key{n} 1;")));
    cluster.stop(1).expect("it stops");
    in_data("cp -r shard-001 ../before");
    cluster.start_all().expect("it starts");
    cluster.wait_leaders(PATIENCE).expect("it finds its leaders");
    regroup(&cluster, "split 2");
    assert_eq!(listed(&cluster)[2].0, 3, "the new group is on shard 0");
    let moved = (1..)
        .map(|n| format!("key{n}"))
        .find(|key| ringraft::kv::key_slot(key.as_bytes()) >= 12288)
        .expect("a key");
    lines(&mut connect(cluster.address(1)), &format!("DEL {moved}"));
    cluster.stop(1).expect("it stops");
    in_data("rm -r shard-001 && mv ../before shard-001");
    refused(&check(&data), 5, &["the log has been longer"]);
    assert_eq!(
        succeeded(&shell(&data, "$R restore --from . --check --salvage --json"))["keys"],
        99,
        "the group that has taken a slot has it"
    );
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
fn a_large_split_travels_as_files_which_backups_and_starts_read() {
    let args = ["--snapshot-after-mib", "1"].map(String::from).into();
    let mut cluster = start(Options { groups: Some(1), shards: 2, args, ..Options::default() });
    let fill = |n| format!("SET key{n} {n:0>1000} EX 9999; HSET {{d}}hash {n} {n};");
    lines(&mut connect(cluster.address(1)), &repeated(3000, fill));
    let extracted = |id| {
        let status = succeeded(&run(&["status", "--json", "--target", &cluster.address(id).to_string()]));
        status["metrics"]["ringraft_extracted_bytes_total"].as_u64().expect("a metric")
    };
    // A split takes steps if its group's size is not known yet, or its leader changes.
    let splits_by_files = || {
        if let [_, (upper, _)] = listed(&cluster)[..] {
            regroup(&cluster, &format!("merge {upper} 1"));
        }
        regroup(&cluster, "split 1");
        cluster.ids().map(extracted).sum::<u64>() > 1 << 20
    };
    assert!(poll::until(Instant::now() + PATIENCE, splits_by_files));
    let assert_whole = |cluster: &Cluster| {
        let client = &mut connect(cluster.address(1));
        let numbers = ["DBSIZE", "HLEN {d}hash", "HINCRBY {d}hash 77 0"].map(|line| lines(client, line));
        assert_eq!(numbers, [3001, 3000, 77].map(Value::Integer));
        (1..3000).step_by(99).for_each(|n| {
            assert_eq!(lines(client, &format!("GET key{n}")).text(), Some(format!("{n:0>1000}")))
        });
    };
    assert_whole(&cluster);

    let (copy, dir) = (one_node(1), data_dir().expect("a directory"));
    succeeded(&backup(cluster.address(2), &dir.path().join("backup")));
    succeeded(&restore(copy.address(1), &dir.path().join("backup"), &[]));
    assert_whole(&copy);
    cluster.kill_all();
    assert_eq!(succeeded(&shell(&cluster.data(1), "$R restore --from . --check --json"))["keys"], 3001);
    cluster.start_all().expect("they start");
    cluster.wait_leaders(PATIENCE).expect("they find their leaders");
    assert_whole(&cluster);
}

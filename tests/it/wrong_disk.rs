//! Nodes whose directory is not what it was: tidied by a job, put back from an older copy, or copied and started twice.

use std::time::Instant;

use ringraft_tests::steps::{PATIENCE, check, connect, lines, refused, repeated, shell, start};
use testkit::client::Value;
use testkit::poll;
use testkit::process::{Cluster, Options, free_ports};

use super::data_dir::{replace, run_to_end, snapshot};

/// Runs a shell's command line in a node's directory.
#[track_caller]
fn in_directory(cluster: &Cluster, id: u16, line: &str) {
    let output = shell(&cluster.data(id), line);
    assert!(output.status.success(), "{output:?}");
}

fn write_keys(cluster: &Cluster, prefix: &str) {
    cluster
        .command(&format!("MSET {}", repeated(100, |n| format!("{prefix}{n} v"))), PATIENCE)
        .expect("it serves");
}

fn write_and_save(cluster: &Cluster, prefix: &str) {
    write_keys(cluster, prefix);
    in_directory(cluster, 1, &format!("$R snapshot take --wait 1m --target {}", cluster.address(1)));
}

fn assert_keys(cluster: &Cluster, id: u16, count: i64) {
    cluster.wait_leaders(PATIENCE).expect("it has leaders");
    assert_eq!(lines(&mut connect(cluster.address(id)), "DBSIZE"), Value::Integer(count));
}

#[test]
fn a_node_without_its_log_is_refused_and_keeps_its_sorted_files() {
    for (nodes, remedy) in [(1, "restore a backup"), (3, "member remove")] {
        let mut cluster = start(Options { nodes, shards: 2, groups: Some(2), ..Options::default() });
        write_and_save(&cluster, "k");
        cluster.kill_all();
        let data = cluster.data(1);
        for shard in ["shard-000", "shard-001"] {
            for tidy in ["rm $f", "mv $f $f.gz", "n=$(stat -c%s $f); : >$f; truncate -s $n $f"] {
                let line = format!("cp -a {shard}/log ../kept; for f in {shard}/log/*.log; do {tidy}; done");
                in_directory(&cluster, 1, &line);
                let files = || snapshot(&data.join(shard).join("snapshots"));
                let (before, mut resharded) = (files(), cluster.spec(1));
                let (ended, log) = run_to_end(cluster.spec(1));
                assert!(ended.code() == Some(5) && log.contains(remedy), "{tidy}: {ended}\n{log}");
                refused(&shell(&data, "$R log verify --data ."), 5, &["is gone", shard]);
                refused(&check(&data), 5, &["is gone", shard]);
                replace(&mut resharded, "--shards", "1");
                let (ended, log) = run_to_end(resharded);
                assert!(!ended.success() && log.contains("is gone"), "{tidy}: {ended}\n{log}");
                assert!(!before.is_empty() && files() == before, "{tidy}");
                in_directory(&cluster, 1, &format!("rm -r {shard}/log; mv ../kept {shard}/log"));
            }
        }
        cluster.start_all().expect("it starts with its files");
        assert_keys(&cluster, 1, 100);
    }
}

#[test]
fn a_single_node_whose_log_names_missing_files_deletes_no_newer_one() {
    let mut cluster = start(Options { nodes: 1, groups: Some(1), ..Options::default() });
    write_and_save(&cluster, "old");
    cluster.stop(1).expect("it ends");
    in_directory(&cluster, 1, "cp -a shard-000 ../older");
    cluster.start_all().expect("it starts");
    write_and_save(&cluster, "new");
    cluster.stop(1).expect("it ends");
    in_directory(&cluster, 1, "for f in $(ls ../older/snapshots); do rm -f shard-000/snapshots/$f; done");
    in_directory(&cluster, 1, "rm -r shard-000/log; mv ../older/log shard-000");
    let files = || snapshot(&cluster.data(1).join("shard-000/snapshots"));
    let (before, (ended, log)) = (files(), run_to_end(cluster.spec(1)));
    assert!(ended.code() == Some(5) && log.contains("is missing"), "{ended}\n{log}");
    assert!(!before.is_empty() && files() == before);
}

#[test]
fn a_follower_with_an_older_copy_of_its_directory_catches_up_under_the_same_leader() {
    let mut cluster = start(Options { groups: Some(1), ..Options::default() });
    in_directory(&cluster, 1, &format!("$R transfer --group 1 --to 1 --target {}", cluster.address(1)));
    cluster.stop(2).expect("it ends");
    in_directory(&cluster, 2, "cp -a . ../older");
    cluster.start_node(2).expect("it starts");
    write_keys(&cluster, "before");
    cluster.wait_caught_up(PATIENCE).expect("node 2 acknowledges them");
    cluster.stop(2).expect("it ends");
    in_directory(&cluster, 2, "rm -r ./*; cp -a ../older/. .");
    cluster.start_node(2).expect("it starts");
    let is_told = || cluster.log(1).contains("lacks entries that it has acknowledged");
    assert!(poll::until(Instant::now() + PATIENCE, is_told), "{}", cluster.log(1));
    cluster.wait_caught_up(PATIENCE).expect("it gets them again");
    cluster.kill(3);
    write_keys(&cluster, "after");
    assert_keys(&cluster, 2, 200);
}

#[test]
fn a_copy_of_a_running_node_ends_and_displaces_nothing() {
    let mut cluster = start(Options { groups: Some(1), ..Options::default() });
    write_keys(&cluster, "k");
    // Node 1 dials its peers, and node 3 is dialled. The copies' boot numbers are equal to their nodes', and then higher.
    for id in [1, 3] {
        cluster.stop(id).expect("it ends");
        in_directory(&cluster, id, &format!("cp -a . ../copy{id}"));
        cluster.start_node(id).expect("it starts");
        cluster.wait_caught_up(PATIENCE).expect("it is back");
        let (mut copy, client) = (cluster.spec(id), &mut connect(cluster.address(id)));
        replace(&mut copy, "--data", cluster.data(id).with_file_name(format!("copy{id}")));
        replace(&mut copy, "--client", format!("127.0.0.1:{}", free_ports(1)));
        replace(&mut copy, "--cluster", format!("{id}=127.0.0.1:{}", free_ports(1)));
        let words = format!("node {id} is running already");
        for _ in 0..2 {
            let (ended, log) = run_to_end(copy.clone());
            assert!(ended.code() == Some(2) && log.contains(&words), "{ended}\n{log}");
            assert_eq!(lines(client, "DBSIZE"), Value::Integer(100));
        }
        assert!(cluster.ids().any(|peer| cluster.log(peer).contains(&words)), "a peer says why");
    }
}

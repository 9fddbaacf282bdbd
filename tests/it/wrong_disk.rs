//! Nodes whose directory is not what it was: tidied by a job, put back from an older copy, or copied and started twice.

use std::time::Instant;

use ringraft_tests::steps::{
    PATIENCE, check, connect, lines, one_node, refused, repeated, shell, start, succeeded,
};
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
    // A read waits for the Commits of an MSET over groups, which follow its reply.
    let exists = format!("EXISTS {}", repeated(100, |n| format!("{prefix}{n}")));
    assert!(poll::until(Instant::now() + PATIENCE, || cluster.ask(&exists) == Some(Value::Integer(100))));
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
    assert!(ended.code() == Some(5) && log.contains("the log has been longer"), "{ended}\n{log}");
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
    let is_told = || cluster.log(2).contains("is an older copy");
    assert!(poll::until(Instant::now() + PATIENCE, is_told), "{}", cluster.log(1));
    cluster.wait_caught_up(PATIENCE).expect("it gets them again");
    cluster.kill(3);
    write_keys(&cluster, "after");
    assert_keys(&cluster, 2, 200);
}

/// Replaces the directory of a stopped node by a copy of it.
fn replace_by_copy(cluster: &Cluster, id: u16) {
    in_directory(cluster, id, "cp -a . ../moving; rm -r ./*; cp -a ../moving/. .; rm -r ../moving");
}

fn confirm_copy(data: &std::path::Path, words: &str) {
    let output = shell(data, "$R confirm-copy --data .");
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains(words), "{output:?}");
}

/// Asserts that the node serves no read of `k0`: it closes the connection, or answers with an error.
#[track_caller]
fn assert_unserved(cluster: &Cluster, id: u16) {
    let reply = connect(cluster.address(id)).line("GET k0");
    assert!(reply.as_ref().ok().is_none_or(|reply| reply.error_code().is_some()), "{reply:?}");
}

fn await_log(cluster: &Cluster, id: u16, words: &str) {
    assert!(
        poll::until(Instant::now() + PATIENCE, || cluster.log(id).contains(words)),
        "{}",
        cluster.log(id)
    );
}

#[test]
fn a_copy_takes_a_new_address_only_when_it_is_confirmed() {
    let mut cluster = start(Options { groups: Some(1), ..Options::default() });
    cluster.stop(3).expect("it ends");
    in_directory(&cluster, 3, "cp -a . ../copy");
    cluster.start_node(3).expect("it starts");
    write_keys(&cluster, "k");
    let (mut copy, data) = (cluster.spec(3), cluster.data(3).with_file_name("copy"));
    let address = format!("127.0.0.1:{}", free_ports(1));
    replace(&mut copy, "--data", &data);
    replace(&mut copy, "--cluster", format!("3={address}"));
    let mut beside = copy.clone();
    replace(&mut beside, "--client", format!("127.0.0.1:{}", free_ports(1)));
    cluster.pause(3);
    let (ended, log) = run_to_end(beside);
    assert!(
        ended.code() == Some(2) && log.contains("If the original will never run again"),
        "{ended}\n{log}"
    );
    cluster.resume(3);
    assert_keys(&cluster, 3, 100);

    cluster.kill(3);
    confirm_copy(&cluster.data(3), "is no copy");
    confirm_copy(&data, "replaces its original");
    cluster.launch_as(3, copy).and_then(|()| cluster.wait_ready(3)).expect("it starts");
    await_log(&cluster, 3, "has all that its disk may have lacked");
    let members = || shell(&data, &format!("$R member ls --target {}", cluster.address(1))).stdout;
    assert!(poll::until(Instant::now() + PATIENCE, || String::from_utf8_lossy(&members()).contains(&address)));
    cluster.kill(1);
    write_keys(&cluster, "after");
    assert_eq!(lines(&mut connect(cluster.address(3)), "DBSIZE"), Value::Integer(200));
}

#[test]
fn an_older_copy_that_is_written_over_its_directory_loses_no_write() {
    let mut cluster = start(Options { groups: Some(1), ..Options::default() });
    cluster.stop(2).expect("it ends");
    in_directory(&cluster, 2, "cp -a . ../older");
    cluster.start_node(2).expect("it starts");
    cluster.kill(3);
    write_keys(&cluster, "k");
    cluster.kill_all();
    in_directory(&cluster, 2, "cp -a ../older/. .");
    [2, 3].into_iter().try_for_each(|id| cluster.start_node(id)).expect("they start");
    await_log(&cluster, 3, "2 of 2 groups have no leader");
    assert_unserved(&cluster, 3);
    cluster.start_node(1).expect("it starts");
    assert_keys(&cluster, 2, 100);
}

#[test]
fn a_copied_cluster_starts_once_its_members_have_met_or_are_confirmed() {
    let mut cluster = start(Options { shards: 2, groups: Some(2), ..Options::default() });
    write_and_save(&cluster, "k");
    cluster.kill_all();
    let list = Vec::from_iter((1..=3).map(|id| format!("{id}=127.0.0.1:{}", free_ports(2)))).join(",");
    let start_copy = |cluster: &mut Cluster, id| {
        replace_by_copy(cluster, id);
        let mut spec = cluster.spec(id);
        replace(&mut spec, "--cluster", &list);
        cluster.launch_as(id, spec).and_then(|()| cluster.wait_ready(id)).expect("it starts");
    };
    (1..=3).for_each(|id| start_copy(&mut cluster, id));
    assert_keys(&cluster, 1, 100);
    cluster.wait_caught_up(PATIENCE).expect("all have the keys");

    cluster.kill_all();
    (1..=2).for_each(|id| start_copy(&mut cluster, id));
    await_log(&cluster, 1, "3 of 3 groups have no leader");
    assert_unserved(&cluster, 1);
    (1..=2).for_each(|id| confirm_copy(&cluster.data(id), "replaces its original"));
    assert_keys(&cluster, 1, 100);
}

#[test]
fn the_copy_of_a_single_node_starts() {
    let mut cluster = one_node(2);
    write_keys(&cluster, "k");
    cluster.kill_all();
    replace_by_copy(&cluster, 1);
    cluster.start_all().expect("it starts");
    assert_keys(&cluster, 1, 100);
}

/// The kinds of files in a directory. `$s` is the number of a shard, or stands for all.
const KINDS: [&str; 11] = [
    "node.toml",
    "cluster",
    "boot",
    "machine",
    "groups",
    "log-end-00$s",
    "shard-00$s/log/*",
    "shard-00$s/snapshots/*",
    "shard-00$s/log",
    "shard-00$s/snapshots",
    "shard-00$s",
];
/// What befalls the file or folder `$f`.
const MISHAPS: [&str; 5] = [
    "rm -r $f",
    "find $f -type f -exec truncate -s 0 {} +",
    "gzip -1 -r $f",
    "rm -r $f; cp -a ../older/$f $f || true",
    "rm -r $f; cp -a ../other/$f $f || true",
];

#[test]
fn whatever_befalls_a_kind_of_file_a_node_has_all_keys_or_refuses_and_keeps_its_data() {
    let options = Options { nodes: 1, shards: 2, groups: Some(2), ..Options::default() };
    let [mut cluster, mut other] = [(); 2].map(|()| start(options.clone()));
    for node in [&mut cluster, &mut other] {
        write_and_save(node, "old");
        node.stop(1).expect("it ends");
    }
    in_directory(&cluster, 1, &format!("cp -a . ../older; cp -a {} ../other", other.data(1).display()));
    cluster.start_all().expect("it starts");
    write_and_save(&cluster, "saved");
    ringraft_tests::steps::regroup(&cluster, "split 2");
    write_keys(&cluster, "logged");
    cluster.stop(1).expect("it ends");
    in_directory(&cluster, 1, "cp -a . ../whole");
    let (data, mut random, mut wrong) = (cluster.data(1), fastrand::Rng::with_seed(75), Vec::new());
    let mut draw = |kind, mishap| {
        (kind, mishap, ["0", "1", "?"][random.usize(..3)], ["cat", "head -1", "tail -1"][random.usize(..3)])
    };
    let kinds = (0..testkit::needs::size(1, 4)).flat_map(|_| KINDS);
    let drawn = kinds.flat_map(|kind| MISHAPS.map(|mishap| draw(kind, mishap)));
    // The log then goes on in another file, and only its entries are lost.
    let last_file = ("shard-00$s/log/*", "gzip -1 $f", "1", "tail -1");
    for (kind, mishap, shard, some) in drawn.chain([last_file]) {
        let line = format!(
            "s={shard}; ls -d {kind} || exit 1; for f in $(ls -d {kind} | {some}); do {mishap}; done"
        );
        in_directory(&cluster, 1, &format!("rm -r ./*; cp -a ../whole/. .; {line}"));
        let sorted = || {
            Vec::from_iter(
                snapshot(&data).into_iter().filter(|(path, _)| path.to_string_lossy().contains(".run")),
            )
        };
        let (before, checked, verified) =
            (sorted(), check(&data), shell(&data, "$R log verify --data . && $R snapshot verify --data ."));
        let starts = cluster.start_node(1).is_ok() && cluster.wait_leaders(PATIENCE).is_ok();
        let is_right = if starts {
            cluster.command("SET old1 v", PATIENCE).is_ok()
                && cluster.ask("DBSIZE") == Some(Value::Integer(300))
                && checked.status.success()
                && succeeded(&checked)["keys"] == 300
        } else {
            sorted() == before && !checked.status.success()
        };
        if !is_right || starts != verified.status.success() {
            wrong.push(format!(
                "{line}: starts: {starts}\n{checked:?}\n{verified:?}\n{:?}",
                cluster.log(1).lines().last()
            ));
        }
        cluster.kill(1);
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_node_whose_log_is_deleted_under_it_puts_it_back_and_ends() {
    let mut cluster = one_node(1);
    write_keys(&cluster, "k");
    for (line, is_whole) in
        [("find . -name '*.log' -delete", true), ("rm -r shard-000/log", true), ("rm -r ./*", false)]
    {
        // `rm` fails if the node puts a file back before the directory is gone.
        cluster.pause(1);
        in_directory(&cluster, 1, line);
        cluster.resume(1);
        drop(cluster.ask("SET k1 new"));
        let ended = cluster.wait_end(1, PATIENCE).expect("it ends");
        assert!(!ended.success() && cluster.log(1).contains("deleted"), "{}", cluster.log(1));
        if is_whole {
            cluster.start_node(1).expect("it starts");
            assert_keys(&cluster, 1, 100);
        }
    }
}

#[test]
fn the_sorted_files_of_a_node_without_its_log_are_salvaged() {
    let mut cluster = one_node(2);
    ["first", "second"].iter().for_each(|prefix| write_and_save(&cluster, prefix));
    cluster.kill_all();
    in_directory(&cluster, 1, "find . -name '*.log' -delete");
    refused(&check(&cluster.data(1)), 5, &["--salvage"]);
    let new = one_node(1);
    refused(
        &shell(&cluster.data(1), &format!("$R restore --from . --salvage --target {}", new.address(1))),
        0,
        &["writes may be missing"],
    );
    assert_keys(&new, 1, 200);
}

#[test]
fn a_restore_needs_no_file_of_the_control_group() {
    let mut cluster = one_node(2);
    write_and_save(&cluster, "first");
    cluster.kill_all();
    in_directory(&cluster, 1, "truncate --no-create --size 100 shard-000/snapshots/g0-*");
    refused(&check(&cluster.data(1)), 5, &["g0-"]);
    let new = one_node(1);
    in_directory(&cluster, 1, &format!("$R restore --from . --target {}", new.address(1)));
    assert_keys(&new, 1, 100);
}

/// Waits until nodes 2 and 3 have claimed node 1, which a restart does not undo, even while they are silent.
/// Leaves node 1 down and the others paused.
fn assert_stays_claimed(cluster: &mut Cluster) {
    // A load balancer must not take it.
    let is_closed = || connect(cluster.address(1)).line("PING").is_err();
    assert!(poll::until(Instant::now() + PATIENCE, is_closed), "{}", cluster.log(1));
    let checked = shell(&cluster.data(1), &format!("$R status --check --target {}", cluster.address(1)));
    refused(&checked, 1, &["serves no client", "by accident"]);
    assert_unserved(cluster, 1);
    cluster.kill(1);
    [2, 3].into_iter().for_each(|id| cluster.pause(id));
    cluster.start_node(1).expect("it starts");
    assert_unserved(cluster, 1);
    cluster.kill(1);
}

#[test]
fn a_cluster_that_was_founded_by_accident_serves_no_client_and_joins_no_other() {
    let mut cluster = start(Options { nodes: 1, spare: 2, groups: Some(1), ..Options::default() });
    for id in [2, 3] {
        cluster
            .launch_as(id, super::growing::joining(&cluster, id, cluster.peer_address(1)))
            .and_then(|()| cluster.wait_ready(id))
            .expect("it joins");
        in_directory(&cluster, id, &format!("$R status --wait 1m --target {}", cluster.address(id)));
    }
    cluster.kill(1);
    cluster.wipe(1).and_then(|()| cluster.start_node(1)).expect("it starts");
    assert_unserved(&cluster, 1);
    assert_stays_claimed(&mut cluster);
    // While its former peers are silent for long, it does found a cluster.
    cluster.wipe(1).and_then(|()| cluster.start_node(1)).expect("it founds anew");
    lines(&mut connect(cluster.address(1)), "SET k0 v");
    [2, 3].into_iter().for_each(|id| cluster.resume(id));
    assert_stays_claimed(&mut cluster);
    [2, 3].into_iter().for_each(|id| cluster.resume(id));
    for member in [cluster.peer_address(2), cluster.address(2)] {
        let (ended, log) = run_to_end(super::growing::joining(&cluster, 1, member));
        assert!(ended.code() == Some(2) && log.contains("join with an empty directory"), "{ended}\n{log}");
    }
}

#[test]
fn a_joined_node_finds_its_cluster_at_new_addresses() {
    let mut cluster = start(Options { spare: 1, groups: Some(1), ..Options::default() });
    cluster
        .launch_as(4, super::growing::joining(&cluster, 4, cluster.peer_address(1)))
        .and_then(|()| cluster.wait_ready(4))
        .expect("it joins");
    let serves = |cluster: &Cluster| {
        in_directory(cluster, 4, &format!("$R status --check --wait 1m --target {}", cluster.address(4)))
    };
    serves(&cluster);
    cluster.kill_all();
    let [one, two, three, four] =
        [(); 4].map(|()| std::net::SocketAddr::from(([127, 0, 0, 1], free_ports(1))));
    // It starts first, when nothing answers.
    let mut joined = super::growing::joining(&cluster, 4, one);
    replace(&mut joined, "--peer-listen", four.to_string());
    cluster.launch_as(4, joined).and_then(|()| cluster.wait_ready(4)).expect("it starts");
    for id in 1..=3 {
        let mut spec = cluster.spec(id);
        replace(&mut spec, "--cluster", format!("1={one},2={two},3={three}"));
        cluster.launch_as(id, spec).expect("it starts");
    }
    serves(&cluster);
}

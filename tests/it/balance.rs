//! The balancer at real nodes. Other tests share their cores, so groups split for their size here, and not for their load.

use std::process::Output;
use std::sync::mpsc;
use std::time::Instant;

use ringraft::cli::certificates::Certificates;
use ringraft_tests::steps::{
    PATIENCE, backup, connect, lines, listed, regroup, repeated, restore, run, shell, start, succeeded,
};
use serde_json::Value as Json;
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::{Cluster, Options, data_dir};

/// Nodes with two shards, whose groups are large from 1 MiB on.
fn eager(nodes: u16, groups: Option<u32>) -> Cluster {
    balancing_after("100ms", nodes, groups)
}

fn balancing_after(time: &str, nodes: u16, groups: Option<u32>) -> Cluster {
    let args = ["--balance-after", time, "--group-mib", "1"].map(String::from).into();
    start(Options { nodes, groups, shards: 2, args, ..Options::default() })
}

fn balance(cluster: &Cluster, words: &str) -> Output {
    run(&Vec::from_iter(format!("balance {words} --target {}", cluster.address(1)).split(' ')))
}

fn status(cluster: &Cluster) -> Json {
    succeeded(&balance(cluster, "status --json"))
}

fn advises_tags(cluster: &Cluster) -> bool {
    String::from_utf8_lossy(&balance(cluster, "status").stdout).contains("one hash tag")
}

/// Writes 3 MiB.
fn fill(client: &mut Client) {
    lines(client, &repeated(3000, |n| format!("SET key{n} {n:0>1000};")));
}

/// Sends commands one at a time until `is_so` holds. `line` gets the number of a key.
#[track_caller]
fn work_until(client: &mut Client, line: impl Fn(u32) -> String, is_so: impl Fn() -> bool) {
    let work = || {
        (1..=300).for_each(|n| assert_eq!(lines(client, &line(n)).error_code(), None));
        is_so()
    };
    assert!(poll::until(Instant::now() + PATIENCE, work));
}

fn relocated(cluster: &Cluster) -> u64 {
    let status = succeeded(&run(&["status", "--json", "--target", &cluster.address(1).to_string()]));
    status["metrics"]["ringraft_resettled_total"].as_u64().expect("a metric")
}

#[test]
fn a_new_cluster_splits_by_itself_where_no_work_is_cut_and_goes_back_to_one_group() {
    let cluster = eager(3, None);
    let client = &mut connect(cluster.address(1));
    fill(client);
    let line = |n| format!("MGET key{n} key{} key{} key{}", n + 300, 2 * n, 7 * n);
    work_until(client, line, || advises_tags(&cluster));
    assert_eq!(listed(&cluster).len(), 1);
    work_until(client, |n| format!("GET key{n}"), || listed(&cluster).len() == 2);
    assert_eq!(lines(client, "DBSIZE"), Value::Integer(3000));
    lines(client, "FLUSHALL");
    assert!(poll::until(Instant::now() + PATIENCE, || listed(&cluster).len() == 1), "{}", status(&cluster));
}

#[test]
fn keys_that_scripts_do_not_declare_keep_a_group_whole() {
    // A leader takes few samples of scripts in a second, and those of a shorter time are gone when `balance status` has started.
    let cluster = balancing_after("5s", 3, None);
    let client = &mut connect(cluster.address(2));
    fill(client);
    assert!(
        poll::until(Instant::now() + PATIENCE, || !advises_tags(&cluster)),
        "the pipeline of the filling counts"
    );
    work_until(
        client,
        |n| format!("EVAL redis.call('mget',unpack(ARGV)) 0 key{n} key{} key{}", n + 300, 7 * n),
        || advises_tags(&cluster),
    );
    assert_eq!(listed(&cluster).len(), 1);
}

#[test]
fn a_given_number_of_groups_stays_until_balance_on() {
    let cluster = eager(1, Some(6));
    let is_advised = || status(&cluster)["findings"].as_array().is_some_and(|findings| findings.len() == 5);
    assert!(poll::until(Instant::now() + PATIENCE, is_advised));
    let advice = status(&cluster);
    assert!(
        advice["why_off"].as_str().is_some_and(|why| why.contains("--groups"))
            && advice["findings"][0]["due_in_seconds"].is_null(),
        "{advice}"
    );
    assert!(balance(&cluster, "on").status.success());
    assert!(poll::until(Instant::now() + PATIENCE, || listed(&cluster).len() == 1), "{}", status(&cluster));
    assert!(balance(&cluster, "off").status.success());
    assert_eq!(status(&cluster)["on"], false);
}

#[test]
fn import_and_restore_split_an_empty_target_first() {
    let (source, dir) = (eager(1, Some(1)), data_dir().expect("a directory"));
    lines(
        &mut connect(source.address(1)),
        &repeated(3000, |n| {
            format!("SET key{n} {};", String::from_iter((0..1000).map(|_| fastrand::alphanumeric())))
        }),
    );
    let from = source.address(1);
    succeeded(&backup(from, &dir.path().join("saved")));
    succeeded(&shell(dir.path(), &format!("$R export --json --target {from} --for redis --out dump.rdb")));
    for is_import in [true, false] {
        let target = eager(1, None);
        let to = target.address(1);
        assert!(poll::until(Instant::now() + PATIENCE, || status(&target)["on"] == true));
        let output = match is_import {
            true => shell(dir.path(), &format!("$R import --json --target {to} dump.rdb")),
            false => restore(to, &dir.path().join("saved"), &[]),
        };
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stderr).contains("at slot 8192"),
            "{output:?}"
        );
        assert_eq!((listed(&target).len(), lines(&mut connect(to), "DBSIZE")), (2, Value::Integer(3000)));
    }
}

#[test]
fn connections_follow_their_keys_to_the_new_shard_and_keep_their_state() {
    let dir = data_dir().expect("a directory");
    let tls = Certificates::make(dir.path()).expect("certificates");
    let [cert, key, ca] = [&tls.cert, &tls.key, &tls.ca].map(|path| path.display().to_string());
    let args = vec!["--tls-cert".into(), cert, "--tls-key".into(), key];
    let cluster = start(Options { nodes: 1, groups: Some(1), shards: 2, args, ..Options::default() });
    let (client, target) = (&mut connect(cluster.address(1)), cluster.address(1).to_string());
    let id = lines(client, "SELECT 3; CLIENT SETNAME mine; SET d 7; CLIENT ID");
    // The connection of a backup stays with its files.
    let saving = std::cell::RefCell::new(connect(cluster.address(1)));
    saving.borrow_mut().line("RINGRAFT FILES 1").expect("an answer");
    regroup(&cluster, "split 1");
    work_until(
        client,
        |_| "GET d; GET d".to_owned(),
        || {
            (0..100).for_each(|_| drop(lines(&mut saving.borrow_mut(), "GET d")));
            relocated(&cluster) > 0
        },
    );
    assert_eq!(relocated(&cluster), 1);
    let kept = ["CLIENT ID", "CLIENT GETNAME", "GET d"].map(|line| lines(client, line));
    assert_eq!(kept, [id, Value::Bulk("mine".into()), Value::Bulk("7".into())]);
    // The one key of this load is on one shard, and its four connections begin on both.
    let load = [
        "bench",
        "--json",
        "--tls",
        "--tls-ca",
        &ca,
        "--keys",
        "1",
        "-c",
        "4",
        "-P",
        "8",
        "--duration",
        "3s",
        "--target",
        &target,
    ];
    let has_moved =
        || succeeded(&run(&load))["groups"] == serde_json::json!([2, 2]) && relocated(&cluster) >= 3;
    assert!(poll::until(Instant::now() + PATIENCE, has_moved));
}

#[test]
fn a_list_of_clients_has_each_connection_once_while_they_change_their_shards() {
    const CLIENTS: usize = 6;
    let cluster = start(Options { nodes: 1, groups: Some(2), shards: 2, ..Options::default() });
    let (mut lister, mut clients) =
        (connect(cluster.address(1)), [(); CLIENTS].map(|()| connect(cluster.address(1))));
    clients.iter_mut().for_each(|client| drop(lines(client, "CLIENT SETNAME mover")));
    std::thread::scope(|scope| {
        let (_goes_on, end) = mpsc::channel::<()>();
        scope.spawn(move || {
            while end.try_recv() == Err(mpsc::TryRecvError::Empty) {
                assert_eq!(
                    lines(&mut lister, "CLIENT LIST").text().unwrap().matches("name=mover").count(),
                    CLIENTS
                );
            }
        });
        for read in ["GET a", "GET b"].repeat(3) {
            let (before, deadline) = (relocated(&cluster), Instant::now() + PATIENCE);
            let work = || {
                (0..300).for_each(|turn| drop(lines(&mut clients[turn % CLIENTS], read)));
                relocated(&cluster) > before
            };
            assert!(poll::until(deadline, work));
        }
    });
}

//! What clients have and hear when groups split and merge, also at a node that is behind or lacks a group.

use ringraft_tests::steps::{call, connect, lines, one_node, regroup, repeated, run, start};
use testkit::client::Value;
use testkit::process::{Cluster, Options};

use super::import;

#[track_caller]
fn tool(cluster: &Cluster, id: u16, words: &str) -> Vec<u8> {
    let output = run(&Vec::from_iter(format!("{words} --target {}", cluster.address(id)).split(' ')));
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

/// Five nodes with two groups, and a node other than the first that has no replica of group 2. That group has the tag `{d}`.
pub fn with_guest() -> (Cluster, u16) {
    let args = ["--replicas", "3"].map(String::from).into();
    let cluster = start(Options { nodes: 5, groups: Some(1), args, ..Options::default() });
    let mut guest = None;
    let mut has_guest = |group: usize| {
        testkit::poll::until(std::time::Instant::now() + ringraft_tests::steps::PATIENCE, || {
            let status: serde_json::Value =
                serde_json::from_slice(&tool(&cluster, 1, "status --json")).expect("JSON");
            let voters = status["groups"][group]["config"]["voters"].as_array().cloned().unwrap_or_default();
            guest = (2..=5_u16).rfind(|id| !voters.contains(&(*id).into()));
            voters.len() == 3
        })
    };
    assert!(has_guest(1));
    tool(&cluster, 1, "balance off");
    regroup(&cluster, "split 1");
    assert!(has_guest(2));
    (cluster, guest.expect("two nodes have no replica"))
}

#[test]
fn a_guest_that_misses_the_end_of_a_merged_group_invalidates_all_of_its_keys() {
    let (mut cluster, guest) = with_guest();
    let [writer, cache] = &mut [1, guest].map(|id| connect(cluster.address(id)));
    lines(writer, &repeated(20, |n| format!("SET {{d}}{n} old;")));
    drop(cache.line("HELLO 3").expect("it answers"));
    lines(cache, &format!("CLIENT TRACKING ON; {}", repeated(20, |n| format!("GET {{d}}{n};"))));
    cluster.pause(guest);
    (1..=19).for_each(|n| drop(lines(writer, &format!("SET {{d}}{n} new"))));
    regroup(&cluster, "merge 2 1");
    cluster.resume(guest);
    // The last key, all keys, or the end of the connection, which empties a cache too.
    let ends = [&b"{d}19\r\n"[..], b"_\r\n", b""];
    while !ends.contains(&&cache.receive_until(b"\r\n").expect("an invalidation")[..]) {}
}

#[test]
fn a_guest_that_keeps_up_keeps_its_subscribers_through_a_merge() {
    let (cluster, guest) = with_guest();
    let [writer, listener] = &mut [1, guest].map(|id| connect(cluster.address(id)));
    lines(writer, "CONFIG SET notify-keyspace-events EA");
    lines(listener, "PSUBSCRIBE __keyevent*");
    regroup(&cluster, "merge 2 1");
    regroup(&cluster, "split 1");
    lines(writer, "SET {d}after 1");
    let heard = listener.receive_until(b"{d}after\r\n").expect("an event");
    assert!(heard.ends_with(b"{d}after\r\n"), "its connection was closed");
}

#[test]
fn every_tool_works_at_a_guest() {
    let (cluster, guest) = with_guest();
    lines(&mut connect(cluster.address(1)), "MSET b 1 d 1");
    let dir = testkit::process::data_dir().expect("a directory");
    for words in [
        "snapshot take --wait 30s",
        "status --check",
        "member ls",
        "group ls",
        "balance status",
        "upgrade",
        "backup --out DIR/backup",
        "restore --into-existing --from DIR/backup",
        "export --for redis --out DIR/dump.rdb",
        "import --into-existing DIR/dump.rdb",
        "group merge 2 1 --wait 1m",
        "bench --requests 10 --warmup 0s",
    ] {
        tool(&cluster, guest, &words.replace("DIR", &dir.path().to_string_lossy()));
    }
}

#[test]
fn a_function_keeps_no_reply_of_a_discarded_pass() {
    let cluster = one_node(2);
    let client = &mut connect(cluster.address(1));
    lines(client, "SET {d}rate 19");
    for read in ["call", "pcall"] {
        let library = format!(
            "#!lua name=shop\nlocal rate redis.register_function('price', function(keys, args)
                rate = rate or tonumber(redis.{read}('GET', args[1])) or 0
                redis.call('SET', keys[1], 100 + rate) return 100 + rate end)"
        );
        call(client, &[b"FUNCTION", b"LOAD", b"REPLACE", library.as_bytes()]);
        for _ in 0..3 {
            assert_eq!(lines(client, "FCALL price 1 {b}price {d}rate"), Value::Integer(119), "{read}");
            assert_eq!(lines(client, "GET {b}price"), Value::Bulk(b"119".into()));
        }
    }
}

#[test]
fn an_export_at_a_guest_that_misses_a_merge_has_all_writes() {
    let Some(redis) = testkit::process::Redis::start() else { return };
    let ((mut cluster, guest), dir) = (with_guest(), testkit::process::data_dir().expect("a directory"));
    let mut spec = import::tool(&cluster, &["export", "--follow", &redis.address().to_string()], dir.path());
    super::data_dir::replace(&mut spec, "--target", cluster.address(guest).to_string());
    let (mut export, writer) = (import::await_following(spec), &mut connect(cluster.address(1)));
    cluster.pause(guest);
    (1..=20).for_each(|n| drop(lines(writer, &format!("SET {{d}}{n} new"))));
    regroup(&cluster, "merge 2 1");
    cluster.resume(guest);
    export.terminate();
    import::assert_exits(&mut export, 0);
    assert_eq!(lines(&mut connect(redis.address()), "DBSIZE"), Value::Integer(20));
}

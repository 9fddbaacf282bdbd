//! Groups that split and merge, and the backups and exports of such groups.

use ringraft_tests::steps::{
    PATIENCE, backup, connect, group, lines, listed, one_node, refused, regroup, repeated, restore, run,
    shell, start, succeeded,
};
use serde_json::json;
use testkit::client::Value;
use testkit::process::{Cluster, Options, data_dir};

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

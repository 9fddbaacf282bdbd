//! Strings and requests that are larger than one entry, at real nodes.

use std::net::SocketAddr;

use ringraft_tests::steps::{
    self, assert_error, backup, call, connect, lines, one_node, restore, shell, start, succeeded,
};
use testkit::client::Value;
use testkit::process::{Options, REDIS_8, Redis, data_dir};

use super::containers::Limited;
use super::import::{assert_exits, await_following, saved, tool};

fn noise() -> Vec<u8> {
    let mut bytes = vec![0; 34 << 20];
    fastrand::Rng::with_seed(1).fill(&mut bytes);
    bytes
}

#[test]
fn a_large_transaction_goes_through_a_follower_and_outlasts_a_crash() {
    let (mut cluster, value) = (start(Options { groups: Some(1), ..Options::default() }), noise());
    let client = &mut connect(cluster.address(2));
    lines(client, "WATCH n; MULTI; INCR n");
    call(client, &[b"SET", b"s", &value, b"EX", b"900"]);
    let replies = client.pipeline(&[vec![b"EXEC"], vec![b"APPEND", b"s", b"!"]]).expect("replies");
    assert_eq!(replies[0].items(), Some(&[Value::Integer(1), Value::Simple("OK".into())][..]));
    assert_eq!(replies[1], Value::Integer((34 << 20) + 1));
    assert_eq!(lines(client, "COMMANDLOG LEN large-request"), Value::Integer(1));
    cluster.kill_all();
    cluster.start_all().expect("the nodes start");
    cluster.command("SET after 1", steps::PATIENCE).expect("the log is applied");
    let client = &mut connect(cluster.address(3));
    assert!(lines(client, "GET s") == Value::Bulk([&value[..], b"!"].concat()));
    assert_eq!(lines(client, "COMMANDLOG LEN large-reply"), Value::Integer(1));
    assert!(matches!(lines(client, "TTL s"), Value::Integer(1..=900)));
}

fn digests(server: SocketAddr) -> Value {
    lines(&mut connect(server), "MULTI; DIGEST dense; DIGEST sparse; DIGEST zeros; EXPIRETIME sparse; EXEC")
}

#[test]
fn large_strings_come_in_and_go_out_by_every_way() {
    let Some(redis) = Redis::start_named(REDIS_8) else { return };
    let (cluster, dir) = (one_node(1), data_dir().expect("a directory"));
    let (theirs, ours, out) = (redis.address(), cluster.address(1), dir.path().join("backup"));
    call(&mut connect(theirs), &[b"SET", b"dense", &noise()]);
    lines(
        &mut connect(theirs),
        "SETBIT sparse 7 1; SETBIT sparse 150000000 1; EXPIREAT sparse 4000000000; SETBIT zeros 140000000 0",
    );
    let wanted = digests(theirs);
    succeeded(&shell(&saved(&redis), &format!("$R import --json --target {ours} dump.rdb")));
    succeeded(&backup(ours, &out));
    lines(&mut connect(ours), "FLUSHALL");
    succeeded(&restore(ours, &out, &[]));
    assert_eq!(digests(ours), wanted);
    for (from, to) in [(ours, theirs), (theirs, ours)] {
        for key in ["dense", "zeros"] {
            lines(&mut connect(from), &format!("MIGRATE {} {} {key} 0 60000 REPLACE", to.ip(), to.port()));
        }
        assert_eq!(digests(to), wanted);
    }
    succeeded(&shell(dir.path(), &format!("$R export --json --target {ours} --for redis --out dump.rdb")));
    let program = testkit::needs::program(REDIS_8).expect("it has started");
    let loaded = Redis::start_in(&program, dir.path(), &["--save", ""]).expect("it loads the file");
    assert_eq!(digests(loaded.address()), wanted);
}

#[test]
fn a_small_node_takes_its_longest_requests_and_refuses_longer_ones() {
    if testkit::needs::is_left_to_long_run() {
        return;
    }
    let Some(limited) = Limited::new(400 << 20) else { return };
    let cluster =
        start(Options { nodes: 1, groups: Some(1), places: vec![limited.place()], ..Options::default() });
    let (client, value) = (&mut connect(cluster.address(1)), noise());
    for key in [b"a", b"b", b"a", b"c"] {
        call(client, &[b"SET", key, &value[..33 << 20]]);
        let Value::Bulk(payload) = call(client, &[b"DUMP", key]) else { panic!("no payload") };
        lines(client, "MULTI");
        call(client, &[b"RESTORE", b"copy", b"0", &payload, b"REPLACE"]);
        assert_eq!(
            lines(client, "STRLEN copy; EXEC").items().map(|replies| &replies[1]),
            Some(&Value::Integer(33 << 20))
        );
    }
    let reply = client.call(&[b"SET", b"a", &value]).expect("a reply");
    assert!(matches!(&reply, Value::Error(words) if words.contains("at most 34952533 bytes")), "{reply:?}");
    lines(client, "SETBIT sparse 4294967295 1");
    assert_error(client, "GETDEL sparse", "ERR the result is longer than 50 MiB");
    assert_error(client, "BITOP NOT dense sparse", "OOM");
}

#[test]
fn an_import_outlasts_its_only_target_and_splits_a_command_of_a_million_elements() {
    let Some(redis) = Redis::start_named(REDIS_8) else { return };
    let (mut cluster, dir) =
        (start(Options { groups: Some(1), ..Options::default() }), data_dir().expect("a directory"));
    let source = &mut connect(redis.address());
    lines(source, "CONFIG SET repl-diskless-sync-delay 0");
    let mut spec = tool(&cluster, &["import", "--from", &redis.address().to_string()], dir.path());
    *spec.args.last_mut().expect("the targets") = cluster.address(1).to_string().into();
    let mut import = await_following(spec);
    cluster.kill(1);
    call(source, &[vec![&b"RPUSH"[..], b"many"], vec![b"x"; 1_100_000]].concat());
    import.terminate();
    assert_exits(&mut import, 0);
    assert_eq!(lines(&mut connect(cluster.address(2)), "LLEN many"), Value::Integer(1_100_000));
}

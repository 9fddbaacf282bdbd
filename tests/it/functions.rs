//! Function libraries on real nodes.

use std::time::Duration;

use ringraft_tests::steps::{call, connect, lines, run, start};
use testkit::client::Value;
use testkit::process::{Options, Redis};

/// The parentheses prevent a tail call, whose line Lua forgets: its error would name line 1, unlike in Redis.
fn library(name: &str) -> Vec<u8> {
    format!("#!lua name={name}\nredis.register_function('{name}', function(keys, args) return (redis.call('rpush', keys[1], args[1])) end)").into()
}

#[test]
fn every_group_keeps_its_libraries_through_a_crash_and_a_new_leader() {
    let mut cluster = start(Options { groups: Some(4), ..Options::default() });
    let client = &mut connect(cluster.address(1));
    for name in ["saved", "deleted"] {
        assert_eq!(call(client, &[b"FUNCTION", b"LOAD", &library(name)]), Value::Bulk(name.into()));
    }
    lines(client, "FLUSHALL");
    let targets = format!("{},{}", cluster.address(2), cluster.address(3));
    assert!(run(&["snapshot", "take", "--wait", "30s", "--target", &targets]).status.success());
    call(client, &[b"FUNCTION", b"LOAD", &library("logged")]);
    lines(
        client,
        "FUNCTION DELETE deleted; FCALL saved 1 a x; FCALL saved 1 b x; FCALL saved 1 c x; FCALL saved 1 d x",
    );
    cluster.kill_all();
    [2, 3].into_iter().try_for_each(|node| cluster.start_node(node)).expect("they start");
    cluster.wait_leaders(Duration::from_secs(60)).expect("two nodes find leaders");
    let client = &mut connect(cluster.address(2));
    // One key of each group.
    for key in ["a", "b", "c", "d"] {
        assert_eq!(
            lines(client, &format!("FCALL saved 1 {key} x; FCALL logged 1 {key} x")),
            Value::Integer(3)
        );
        assert_eq!(
            client.line(&format!("FCALL deleted 1 {key} x")).expect("a reply"),
            Value::Error("ERR Function not found".into())
        );
    }
}

#[test]
fn replies_and_errors_are_those_of_redis() {
    let Some(redis) = Redis::start() else { return };
    let cluster = start(Options { nodes: 1, groups: Some(1), ..Options::default() });
    let mut clients = [cluster.address(1), redis.address()].map(connect);
    let mut same = |args: &[&[u8]]| {
        let [ours, theirs] = clients.each_mut().map(|client| client.call(args).expect("a reply"));
        assert!(
            ours == theirs || args[0] == b"HELLO",
            "{}\n{ours:?}\n{theirs:?}",
            args.join(&b' ').escape_ascii()
        );
    };
    let flagged =
        "redis.register_function{function_name='look', description='d', flags={'no-writes', 'allow-oom'},
        callback=function(_, args) return (redis.call(unpack(args))) end}";
    for lua in ["(", "x = 1", "return math", "redis.register_function(1)", "return", flagged, flagged] {
        same(&[b"FUNCTION", b"LOAD", format!("#!lua name=other\n{lua}").as_bytes()]);
    }
    for code in
        [&b"return"[..], b"#!lua", b"#!js name=a\n", b"#!lua name='a\n", &library("look"), &library("push")]
    {
        same(&[b"FUNCTION", b"LOAD", code]);
    }
    let script = "FCALL PUSH 1 k v; FCALL push 0; FCALL push x; FCALL_RO push 1 k v; FCALL_RO look 0 get k; FCALL look 0 del k;
        FCALL look 0 lrange k 0 x; FCALL look 0 publish a b; ZADD z 1.5 a;
        FCALL look 0 zrange z 0 1 withscores; FUNCTION LIST LIBRARYNAME OTH* WITHCODE; FUNCTION STATS; FUNCTION store x;
        FUNCTION RESTORE x; FUNCTION FLUSH a b; FUNCTION DELETE none; FUNCTION KILL; HELLO 3; FUNCTION LIST LIBRARYNAME push;
        MULTI; FUNCTION DELETE push; FCALL push 1 k v; FUNCTION STATS; EXEC";
    script.split(';').for_each(|line| same(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>()));
}

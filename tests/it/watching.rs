//! What tools ask: MONITOR, SLOWLOG, LATENCY, the statistics of commands, CLIENT PAUSE.

use std::time::{Duration, Instant};

use ringraft_tests::steps::{assert_error, connect, lines, start};
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::Options;

/// All strings of a reply.
fn flat(value: &Value) -> String {
    value.items().map_or_else(
        || value.text().unwrap_or_default(),
        |items| items.iter().map(flat).collect::<Vec<_>>().join(" "),
    )
}

#[track_caller]
fn shows(client: &mut Client, line: &str, part: &str) {
    let mut last = String::new();
    let is_shown = poll::until(Instant::now() + Duration::from_secs(30), || {
        last = flat(&lines(client, line));
        last.contains(part)
    });
    assert!(is_shown, "{line}: {last}");
}

#[test]
fn tools_see_the_commands_of_a_node_and_pause_those_of_all() {
    let cluster = start(Options { groups: Some(1), shards: 2, ..Options::default() });
    let [tool, monitor, client, far] = &mut [1, 1, 1, 2].map(|node| connect(cluster.address(node)));
    lines(tool, "CONFIG SET slowlog-log-slower-than 0 latency-monitor-threshold 1; CONFIG RESETSTAT");
    lines(monitor, "MONITOR");
    lines(client, "AUTH default secret; SET k a\"b");
    for end in [r#""AUTH" "(redacted)" "(redacted)""#, r#""SET" "k" "a\"b""#] {
        assert_eq!(
            flat(&monitor.receive().expect("a line")).split_once("] ").map(|(_, words)| words),
            Some(end)
        );
    }
    shows(tool, "SLOWLOG GET", "AUTH (redacted) (redacted)");
    assert_error(client, "LPUSH k x", "WRONGTYPE");
    assert_error(client, "LPUSH k", "ERR wrong number");
    shows(tool, "INFO commandstats", "rejected_calls=1,failed_calls=1");
    shows(tool, "INFO errorstats", "errorstat_WRONGTYPE:count=1");
    shows(tool, "LATENCY HISTOGRAM lpush", "lpush calls");
    shows(tool, "SETRANGE large 16000000 x; BITOP NOT large large; DEL large; LATENCY LATEST", "command");

    lines(tool, "CLIENT PAUSE 600000 WRITE");
    far.send(b"EXISTS k\r\nINCR n\r\nINCR n\r\n").expect("it is sent");
    assert_eq!(far.receive().expect("a read goes on"), Value::Integer(1));
    shows(&mut connect(cluster.address(2)), "CLIENT LIST", "flags=b");
    assert_eq!(lines(tool, "EXISTS n"), Value::Integer(0));
    let mut leaving = connect(cluster.address(1));
    leaving.send(b"INCR n\r\n").expect("it is sent");
    shows(tool, "INFO clients", "blocked_clients:1");
    drop(leaving);
    shows(tool, "INFO clients", "blocked_clients:0");
    lines(tool, "CLIENT UNPAUSE");
    assert_eq!([(); 2].map(|()| far.receive().expect("a reply")), [1, 2].map(Value::Integer));
    lines(tool, "CLIENT PAUSE 50");
    assert_eq!(lines(far, "INCR n"), Value::Integer(3));
}

#[test]
fn reads_of_all_types_count_as_hits_and_misses() {
    let cluster = start(Options { groups: Some(1), ..Options::default() });
    let nodes = &mut [1, 2, 3].map(|node| connect(cluster.address(node)));
    lines(&mut nodes[0], "HSET h f v; RPUSH l a; SET s v; LPOP none");
    lines(&mut nodes[0], "HGETALL h; HGET h none; LRANGE l 0 -1; GET s; ZCARD none; GET none");
    lines(&mut nodes[0], "EXISTS h; TTL s; TYPE none; WATCH s; MGET s none s");
    let mut total = |name: &str| -> u64 {
        let count = |node: &mut Client| {
            let info = flat(&lines(node, "INFO stats"));
            info.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok())
        };
        nodes.iter_mut().filter_map(count).sum()
    };
    assert_eq!((total("keyspace_hits:"), total("keyspace_misses:")), (8, 4));
}

#[test]
fn each_node_shows_the_commands_of_its_clients_scripts() {
    let cluster = start(Options { groups: Some(1), ..Options::default() });
    lines(&mut connect(cluster.address(1)), "CONFIG SET redis-version 8.4; ACL SETUSER u on nopass ~k +@all");
    for node in 1..=3 {
        let [monitor, client] = &mut [node; 2].map(|node| connect(cluster.address(node)));
        shows(client, "AUTH u any; INFO server", "redis_version:8.4.0");
        lines(monitor, "MONITOR");
        lines(client, "EVAL redis.call('hset','k',redis.REDIS_VERSION,0.1) 0");
        let [_eval, call] = [(); 2].map(|()| flat(&monitor.receive().expect("a line")));
        assert!(call.ends_with(r#"[0 lua] "hset" "k" "8.4.0" "0.1""#), "{call}");
    }
}

#[test]
fn a_blocked_client_that_has_lost_its_right_takes_nothing() {
    let cluster = start(Options { groups: Some(1), ..Options::default() });
    let [admin, worker] = &mut [1, 1].map(|node| connect(cluster.address(node)));
    lines(admin, "ACL SETUSER u on nopass ~jobs +@all");
    lines(worker, "AUTH u any");
    worker.send(b"BLPOP jobs 0\r\n").expect("it is sent");
    shows(admin, "INFO clients", "blocked_clients:1");
    lines(admin, "ACL SETUSER u resetkeys; RPUSH jobs secret");
    assert_eq!(worker.receive().expect("it ends").error_code(), Some("NOPERM"));
    assert_eq!(lines(admin, "LLEN jobs"), Value::Integer(1));
    assert_error(worker, "LPOP jobs", "NOPERM");
    shows(admin, "INFO stats", "acl_access_denied_key:1");
}

#[test]
fn a_script_leaves_only_the_keys_tracked_that_it_has_read() {
    let cluster = start(Options { groups: Some(1), ..Options::default() });
    let [cache, writer] = &mut [2, 1].map(|node| connect(cluster.address(node)));
    lines(
        cache,
        "HELLO 3; CLIENT TRACKING on; GET before; EVAL redis.call('get','read') 3 before read unread",
    );
    lines(writer, "SET unread 1");
    for key in ["before", "read"] {
        lines(writer, &format!("SET {key} 1"));
        assert_eq!(flat(&cache.receive().expect("a push")), format!("invalidate {key}"));
    }
}

#[test]
fn listeners_hear_of_replaced_values_and_expired_fields() {
    let cluster = start(Options { groups: Some(1), ..Options::default() });
    let [listener, writer] = &mut [2, 1].map(|node| connect(cluster.address(node)));
    lines(listener, "CONFIG SET notify-keyspace-events Khoc; SUBSCRIBE __keyspace@0__:k");
    lines(writer, "SET k 1; INCR k; SET k 3; HSET h a 1; RENAME h k; HPEXPIRE k 1 FIELDS 1 a");
    for event in ["overwritten", "overwritten", "type_changed", "hexpire", "hexpired"] {
        assert_eq!(flat(&listener.receive().expect("an event")), format!("message __keyspace@0__:k {event}"));
    }
}

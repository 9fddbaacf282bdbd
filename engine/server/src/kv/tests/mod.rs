//! The commands on real machines: plans for both views of the cluster, and replies that differ from Redis's.

pub(crate) mod differential;
mod fields;
pub(crate) mod fixture;
mod large;
mod limits;
mod spanning;
mod spanning_costs;

use std::collections::BTreeSet;
use std::time::Duration;

use fixture::{FakeCluster, FakeView};
use net::resp::Proto;
use node::base::level::Level;
use raft::{GroupId, NodeId};
use redis::{
    Command, KEY_BYTES_MAX, Leader, Place, Plan, Position, Redirect, Request, SLOT_COUNT, Statistics,
    VALUE_BYTES_MAX, key_slot, moved, node_id, plan,
};

fn place(node: u16, shard: u16) -> Place {
    Place { node: NodeId(node), shard }
}

/// A key of a group.
fn key_in(view: &FakeView, group: u32) -> String {
    (0..)
        .map(|n| format!("k{n}"))
        .find(|key| view.map.group(key_slot(key.as_bytes())) == GroupId(group))
        .unwrap()
}

#[test]
fn one_key_commands_become_one_request_for_its_group() {
    let view = FakeView::new(16, Redirect::Proxy);
    let mut session = FakeCluster::new(16, Redirect::Proxy).session;
    let mut out = Vec::new();
    let args: [&[u8]; 2] = [b"gEt", b"foo"];
    let Plan::One(request) = plan(&mut session, &args, &view, &mut out) else { panic!("one group has it") };
    let expected = Request { group: GroupId(12), slot: 12182, command: Command::Get { key: b"foo" } };
    assert_eq!((request, out.is_empty()), (expected, true));
    assert_eq!(session.last_command, "get");
    let args: [&[u8]; 3] = [b"DECRBY", b"foo", b"5"];
    let Plan::One(request) = plan(&mut session, &args, &view, &mut out) else { panic!("one group has it") };
    assert_eq!(request.command, Command::IncrBy { key: b"foo", by: -5 });
    assert!(request.may_write());
}

#[test]
fn commands_on_keys_of_many_groups_scatter_and_gather() {
    let mut cluster = FakeCluster::new(16, Redirect::Proxy);
    let keys: Vec<String> = (1..=16).map(|group| key_in(&cluster.view, group)).collect();
    for (n, key) in keys.iter().enumerate().filter(|(n, _)| n % 3 != 0) {
        assert_eq!(cluster.line(&format!("SET {key} value{n}")), "+OK\r\n");
    }
    assert_eq!(cluster.line("DBSIZE"), ":10\r\n");
    let (a, b, c) = (&keys[7], &keys[0], &keys[2]);
    assert_eq!(
        cluster.line(&format!("MGET {a} {b} {c} {a}")),
        "*4\r\n$6\r\nvalue7\r\n$-1\r\n$6\r\nvalue2\r\n$6\r\nvalue7\r\n"
    );
    assert_eq!(cluster.line(&format!("EXISTS {a} {b} {c} {a}")), ":3\r\n");
    let crossed = "-CROSSSLOT Keys in request don't hash to the same slot\r\n";
    assert_eq!(cluster.line(&format!("MSET {a} 1 {b} 2")), crossed);
    assert_eq!(cluster.line("MSET {t}a 1 {t}b 2"), "+OK\r\n");
    assert_eq!(cluster.line(&format!("DEL {a} {b} {c} {a} {{t}}a")), ":3\r\n");
    assert_eq!(cluster.line("FLUSHALL"), "+OK\r\n");
    assert_eq!(cluster.line("DBSIZE"), ":0\r\n");
    let mut alone = FakeCluster::new(1, Redirect::Proxy);
    assert_eq!(alone.line(&format!("MSET {a} 1 {b} 2")), "+OK\r\n");
}

#[test]
fn cluster_nodes_send_clients_to_the_leader() {
    let mut cluster = FakeCluster::new(6, Redirect::Moved);
    let (own, other) = (key_in(&cluster.view, 1), key_in(&cluster.view, 4));
    assert_eq!(cluster.line(&format!("SET {own} 1")), "+OK\r\n");
    let slot = key_slot(other.as_bytes());
    for command in
        [format!("GET {other}"), format!("SET {other} 1"), format!("DEL {other}"), format!("MGET {other}")]
    {
        assert_eq!(cluster.line(&command), format!("-MOVED {slot} 127.0.0.1:6201\r\n"), "{command}");
    }
    let crossed = "-CROSSSLOT Keys in request don't hash to the same slot\r\n";
    assert_eq!(cluster.line(&format!("MGET {own} {other}")), crossed);
    assert_eq!(cluster.line(&format!("DEL {own} {other}")), crossed);
    // The group has no leader: the request waits in the engine for the end of the election.
    cluster.view.leaders[3] = Some(Leader { place: place(2, 1), current: false });
    assert_eq!(cluster.line(&format!("SET {other} 1")), "+OK\r\n");
    cluster.view.leaders[3] = None;
    assert_eq!(cluster.line(&format!("GET {other}")), "$1\r\n1\r\n");
    assert_eq!(cluster.line("SELECT 1"), "-ERR SELECT is not allowed in cluster mode\r\n");
    let mut out = Vec::new();
    moved(&cluster.view, 5, place(9, 0), &mut out);
    assert_eq!(out, b"-CLUSTERDOWN Hash slot not served\r\n", "the leader's node is not known yet");
}

/// SCAN through to the end; answers how many steps it took.
fn scan(cluster: &mut FakeCluster, count: usize) -> (BTreeSet<String>, usize) {
    let (mut cursor, mut found, mut steps) = ("0".to_string(), BTreeSet::new(), 0);
    loop {
        let reply = cluster.line(&format!("SCAN {cursor} COUNT {count}"));
        let mut lines = reply.split("\r\n");
        cursor = lines.nth(2).unwrap().to_string();
        found.extend(lines.skip(2).step_by(2).filter(|key| !key.is_empty()).map(str::to_string));
        steps += 1;
        if cursor == "0" {
            return (found, steps);
        }
    }
}

#[test]
fn commands_on_all_keys_cover_the_cluster_or_what_this_shard_leads() {
    for redirect in [Redirect::Proxy, Redirect::Moved] {
        let mut cluster = FakeCluster::new(12, Redirect::Proxy);
        let all: BTreeSet<String> = (0..500).map(|n| format!("key{n}")).collect();
        all.iter().for_each(|key| assert_eq!(cluster.line(&format!("SET {key} x")), "+OK\r\n"));
        cluster.view.redirect = redirect;
        // As a cluster node this shard, (1, 0), leads groups 1 and 7.
        let visible = |key: &&String| {
            let group = cluster.view.map.group(key_slot(key.as_bytes())).0;
            redirect == Redirect::Proxy || group == 1 || group == 7
        };
        let visible: BTreeSet<String> = all.iter().filter(visible).cloned().collect();
        assert_eq!(cluster.line("DBSIZE"), format!(":{}\r\n", visible.len()));
        for count in [1, 10, 1000] {
            let (found, steps) = scan(&mut cluster, count);
            assert_eq!(found, visible, "{redirect:?} by {count}");
            assert!(steps >= if redirect == Redirect::Proxy { 12 } else { 2 });
        }
        let keys = cluster.line("KEYS key*");
        assert!(keys.starts_with(&format!("*{}\r\n", visible.len())));
        for _ in 0..50 {
            let random = cluster.line("RANDOMKEY");
            assert!(visible.contains(random.lines().nth(1).unwrap()), "{random:?}");
        }
        assert_eq!(cluster.line("FLUSHALL"), "+OK\r\n");
        cluster.view.redirect = Redirect::Proxy;
        assert_eq!(cluster.line("DBSIZE"), format!(":{}\r\n", all.len() - visible.len()));
    }
}

#[test]
fn a_shard_that_leads_nothing_has_no_keys() {
    let mut cluster = FakeCluster::new(3, Redirect::Moved);
    cluster.view.own = place(3, 1);
    assert_eq!(cluster.line("DBSIZE"), ":0\r\n");
    assert_eq!(cluster.line("KEYS *"), "*0\r\n");
    assert_eq!(cluster.line("RANDOMKEY"), "$-1\r\n");
    assert_eq!(cluster.line("SCAN 0"), "*2\r\n$1\r\n0\r\n*0\r\n");
    assert_eq!(cluster.line("FLUSHDB"), "+OK\r\n");
}

#[test]
fn scan_cursors_from_anywhere_are_safe() {
    let mut cluster = FakeCluster::new(5, Redirect::Proxy);
    let end = Position::slot_start(SLOT_COUNT).cursor();
    for cursor in [end - 1, end, end + 1, u64::MAX] {
        assert_eq!(cluster.line(&format!("SCAN {cursor}")), "*2\r\n$1\r\n0\r\n*0\r\n");
    }
    assert_eq!(cluster.line("SCAN 12345"), format!("*2\r\n${}\r\n", next_digits(&cluster)) + &next(&cluster));
}

fn next(cluster: &FakeCluster) -> String {
    let start = cluster.view.map.slots(GroupId(2)).start;
    format!("{}\r\n*0\r\n", Position::slot_start(start).cursor())
}

fn next_digits(cluster: &FakeCluster) -> usize {
    next(cluster).find('\r').unwrap()
}

#[test]
fn keys_and_values_have_limits() {
    let mut cluster = FakeCluster::new(2, Redirect::Proxy).at_level(2);
    let (key, long_key) = (vec![b'k'; KEY_BYTES_MAX], vec![b'k'; KEY_BYTES_MAX + 1]);
    let (value, long_value) = (vec![0; VALUE_BYTES_MAX], vec![0; VALUE_BYTES_MAX + 1]);
    assert_eq!(cluster.run(&[b"SET", &key, b"v"]), b"+OK\r\n");
    let too_long = b"-ERR key exceeds maximum allowed size (65536 bytes)\r\n";
    assert_eq!(cluster.run(&[b"SET", &long_key, b"v"]), too_long);
    assert_eq!(cluster.run(&[b"MGET", b"a", &long_key]), too_long);
    assert_eq!(cluster.run(&[b"MSET", b"a", &long_key]), b"+OK\r\n", "as a value it is short");
    let too_long = b"-ERR string exceeds maximum allowed size (16 MiB in ringraft)\r\n";
    assert_eq!(cluster.run(&[b"SET", b"a", &long_value]), too_long);
    assert_eq!(cluster.run(&[b"MSET", b"a", &long_value]), too_long);
    assert_eq!(cluster.run(&[b"SET", b"a", &value]), b"+OK\r\n");
    assert_eq!(cluster.run(&[b"APPEND", b"a", b"x"]), too_long);
    assert_eq!(cluster.run(&[b"SETRANGE", b"a", b"16777215", b"xx"]), too_long);
    assert_eq!(cluster.run(&[b"SETRANGE", b"a", b"16777215", b"x"]), b":16777216\r\n");
}

#[test]
fn commands_after_the_first_release_need_the_feature_level() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    cluster.view.level = Level::FIRST;
    for line in ["SET k v EX 10", "TTL k", "SETBIT k 1 1", "RENAME k l"] {
        let reply = cluster.line(line);
        assert!(
            reply.starts_with("-LEVEL this command needs feature level 2")
                && reply.contains("ringraft upgrade"),
            "{reply}"
        );
    }
    assert_eq!(cluster.line("SET k v EX x"), "-ERR value is not an integer or out of range\r\n");
    assert_eq!((cluster.line("SET k v NX"), cluster.line("FLUSHALL")), ("+OK\r\n".into(), "+OK\r\n".into()));
    assert_eq!(cluster.line("GET k"), "$-1\r\n");
}

#[test]
fn keys_are_gone_when_their_time_has_come() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    let at = |cluster: &mut FakeCluster, ms: u64, lines: &[(&str, &str)]| {
        cluster.view.now = Duration::from_millis(1_700_000_000_000 + ms);
        lines.iter().for_each(|(line, reply)| {
            assert_eq!(cluster.line(line), format!("{reply}\r\n"), "{line} at {ms}")
        });
    };
    at(
        &mut cluster,
        0,
        &[
            ("SET a 1 PX 1000", "+OK"),
            ("SETEX b 2 2", "+OK"),
            ("SET c 3", "+OK"),
            ("PEXPIRE c 500", ":1"),
            ("PTTL a", ":1000"),
            ("TTL b", ":2"),
            ("EXPIRETIME b", ":1700000002"),
            ("INCR a", ":2"),
            ("DBSIZE", ":3"),
        ],
    );
    // The commands may have run at the very end of their millisecond, so the keys outlive their last one.
    at(
        &mut cluster,
        500,
        &[("PTTL c", ":0"), ("GET c", "$1\r\n3"), ("SET c 4 KEEPTTL", "+OK"), ("PERSIST b", ":1")],
    );
    at(&mut cluster, 501, &[("GET c", "$-1"), ("SETNX c 5", ":1"), ("TTL c", ":-1"), ("DBSIZE", ":3")]);
    at(&mut cluster, 999, &[("PTTL a", ":1"), ("GETEX a PX 5", "$1\r\n2")]);
    at(&mut cluster, 1004, &[("GET a", "$1\r\n2")]);
    at(&mut cluster, 1005, &[("EXISTS a b c", ":2"), ("DBSIZE", ":2"), ("KEYS a", "*0")]);
    // A new leader whose clock is behind does not revive expired keys.
    at(&mut cluster, 900, &[("GET a", "$-1"), ("SET a 1 PX 10", "+OK"), ("PTTL a", ":10")]);
}

#[test]
fn databases_have_keys_of_their_own() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    let all = |cluster: &mut FakeCluster, lines: &[(&str, &str)]| {
        lines
            .iter()
            .for_each(|(line, reply)| assert_eq!(cluster.line(line), format!("{reply}\r\n"), "{line}"));
    };
    all(
        &mut cluster,
        &[
            ("SET a zero", "+OK"),
            ("SELECT 3", "+OK"),
            ("GET a", "$-1"),
            ("SET a three PXAT 4000000000000", "+OK"),
            ("MGET a b", "*2\r\n$5\r\nthree\r\n$-1"),
            ("KEYS *", "*1\r\n$1\r\na"),
            ("SCAN 0", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\na"),
            ("RANDOMKEY", "$1\r\na"),
            ("SWAPDB 3 0", "+OK"),
            ("GET a", "$4\r\nzero"),
            ("SELECT 0", "+OK"),
            ("PEXPIRETIME a", ":4000000000000"),
            ("MOVE a 5", ":1"),
            ("DBSIZE", ":0"),
            ("RINGRAFT IN 5 GET a", "$5\r\nthree"),
            ("RINGRAFT IN 5 FLUSHDB", "+OK"),
            ("RINGRAFT IN 5 DBSIZE", ":0"),
            ("RINGRAFT IN 3 DBSIZE", ":1"),
            ("SELECT 3", "+OK"),
            ("FLUSHALL", "+OK"),
            ("DBSIZE", ":0"),
        ],
    );
}

#[test]
fn the_shape_of_the_cluster_in_all_its_forms() {
    let mut cluster = FakeCluster::new(6, Redirect::Moved);
    cluster.view.leaders[1] = Some(Leader { place: place(1, 0), current: true });
    cluster.view.leaders[5] = None;
    let id = node_id(*b"cluster-identity", place(1, 0));
    assert!(id.len() == 40 && id.bytes().all(|digit| digit.is_ascii_hexdigit()));
    assert_eq!(cluster.line("CLUSTER MYID"), format!("$40\r\n{id}\r\n"));
    // Groups 1 and 2 are neighbours of one leader; group 6 never had one, and the asked shard stands in.
    let slots = cluster.line("CLUSTER SLOTS");
    let first = format!("*5\r\n*3\r\n:0\r\n:5460\r\n*4\r\n$9\r\n127.0.0.1\r\n:6100\r\n$40\r\n{id}\r\n*0\r\n");
    assert!(slots.starts_with(&first), "{slots}");
    let nodes = cluster.line("CLUSTER NODES");
    let lines: Vec<&str> = nodes.lines().skip(1).filter(|line| !line.is_empty()).collect();
    assert_eq!(lines.len(), 6);
    assert_eq!(
        lines[0],
        format!("{id} 127.0.0.1:6100@16100 myself,master - 0 0 7 connected 0-5460 13653-16383")
    );
    assert!(lines[1].ends_with(":6101@16101 master - 0 0 7 connected"), "{}", lines[1]);
    let ids: BTreeSet<&str> = lines.iter().map(|line| &line[..40]).collect();
    assert_eq!(ids.len(), 6);
    let shards = cluster.line("CLUSTER SHARDS");
    assert!(
        shards.starts_with(
            "*6\r\n*4\r\n$5\r\nslots\r\n*4\r\n:0\r\n:5460\r\n:13653\r\n:16383\r\n$5\r\nnodes\r\n*1\r\n*14\r\n"
        ),
        "{shards}"
    );
    let info = cluster.line("CLUSTER INFO");
    for line in
        ["cluster_state:fail", "cluster_slots_assigned:13653", "cluster_known_nodes:6", "cluster_size:4"]
    {
        assert!(info.contains(line), "{line} in {info}");
    }
    cluster.view.leaders[5] = Some(Leader { place: place(3, 1), current: true });
    assert!(cluster.line("CLUSTER INFO").contains("cluster_state:ok\r\ncluster_slots_assigned:16384\r\n"));
    assert_eq!(cluster.line("CLUSTER KEYSLOT foo"), ":12182\r\n");
}

#[test]
fn one_master_has_all_slots_and_the_other_nodes_are_its_replicas_unless_clients_are_redirected() {
    let mut cluster = FakeCluster::new(6, Redirect::Proxy);
    cluster.view.own = place(1, 1);
    cluster.view.nodes[2].reachable = false;
    let (slots, master) = (cluster.line("CLUSTER SLOTS"), node_id(*b"cluster-identity", place(1, 0)));
    assert!(
        slots.starts_with("*1\r\n*4\r\n:0\r\n:16383\r\n")
            && slots.contains(":6200\r\n")
            && !slots.contains(":6300"),
        "{slots}"
    );
    let nodes = cluster.line("CLUSTER NODES");
    assert!(
        nodes.contains(&format!("{master} 127.0.0.1:6100@16100 myself,master - 0 0 7 connected 0-16383\n"))
    );
    for replica in [":6200@16200 slave", ":6300@16300 slave,fail"] {
        assert!(nodes.contains(&format!("{replica} {master} ")), "{nodes}");
    }
    assert_eq!(nodes.matches('@').count(), 3, "{nodes}");
    let shards = cluster.line("CLUSTER SHARDS");
    assert!(shards.starts_with("*1\r\n") && shards.matches("\r\nreplica\r\n").count() == 2, "{shards}");
    assert!(cluster.line("CLUSTER INFO").contains("cluster_known_nodes:3\r\ncluster_size:1\r\n"));
    // Every shard of a node gives the same identity and port.
    assert_eq!(cluster.line("CLUSTER MYID"), format!("$40\r\n{master}\r\n"));
    assert!(cluster.line("INFO server").contains(&format!("run_id:{master}\r\ntcp_port:6100\r\n")));
    assert!(cluster.line("CONFIG GET port").ends_with("6100\r\n"));
    cluster.view.redirect = Redirect::Moved;
    assert!(cluster.line("CLUSTER SLOTS").starts_with("*6\r\n*3\r\n"));
    assert!(cluster.line("CONFIG GET port").ends_with("6101\r\n"));
    assert!(cluster.line("SENTINEL MASTERS").contains("--redirect moved"));
}

#[test]
fn stack_exchange_redis_finds_a_cluster_only_where_clients_are_redirected() {
    for handshake in ["CLIENT SETINFO lib-name SE.Redis-aspnet", "SENTINEL MASTERS"] {
        for redirect in [Redirect::Proxy, Redirect::Moved] {
            let mut cluster = FakeCluster::new(6, redirect);
            cluster.line(handshake);
            for question in ["CLUSTER NODES", "CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER INFO"] {
                let reply = cluster.line(question);
                let is_refused = reply.starts_with("-ERR This instance has cluster support disabled");
                assert_eq!(is_refused, redirect == Redirect::Proxy, "{handshake}, {question}: {reply}");
            }
        }
    }
}

#[test]
fn slots_can_be_looked_into() {
    let mut cluster = FakeCluster::new(7, Redirect::Moved);
    cluster.view.redirect = Redirect::Proxy;
    for key in ["{foo}1", "{foo}2", "{foo}3"] {
        cluster.line(&format!("SET {key} x"));
    }
    assert_eq!(cluster.line("CLUSTER COUNTKEYSINSLOT 12182"), ":3\r\n");
    assert!(cluster.line("CLUSTER GETKEYSINSLOT 12182 2").starts_with("*2\r\n$6\r\n{foo}"));
    assert_eq!(cluster.line("CLUSTER GETKEYSINSLOT 12182 0"), "*0\r\n");
    assert_eq!(cluster.line("CLUSTER COUNTKEYSINSLOT 16384"), "-ERR Invalid slot\r\n");
    assert_eq!(cluster.line("CLUSTER COUNTKEYSINSLOT x"), "-ERR value is not an integer or out of range\r\n");
    assert_eq!(cluster.line("CLUSTER GETKEYSINSLOT 1 -1"), "-ERR Invalid slot or number of keys\r\n");
}

#[test]
fn info_says_what_tools_look_for() {
    let mut cluster = FakeCluster::new(3, Redirect::Proxy);
    cluster.view.statistics =
        Statistics { keys: 42, clients: 7, memory_bytes: 1 << 20, ..Statistics::default() };
    let info = cluster.line("INFO");
    for line in [
        "redis_version:7.4.0",
        "redis_mode:standalone",
        "ringraft_version:",
        "role:master",
        "connected_clients:7",
        "used_memory:1048576",
        "used_memory_human:1.00M",
        "cluster_enabled:0",
        "tcp_port:6100",
        "db0:keys=42,expires=0,avg_ttl=0",
    ] {
        assert!(info.contains(line), "{line} in {info}");
    }
    let keyspace = "# Keyspace\r\ndb0:keys=42,expires=0,avg_ttl=0\r\n";
    assert_eq!(cluster.line("INFO keyspace"), format!("${}\r\n{keyspace}\r\n", keyspace.len()));
    let two = cluster.line("INFO CLUSTER cpu");
    assert!(two.contains("# CPU\r\n") && two.contains("\r\n\r\n# Cluster\r\n") && !two.contains("# Server"));
    assert_eq!(cluster.line("INFO nothing"), "$0\r\n\r\n");
    cluster.view.redirect = Redirect::Moved;
    assert!(
        cluster.line("INFO").contains("redis_mode:cluster")
            && cluster.line("INFO").contains("cluster_enabled:1")
    );
    cluster.line("HELLO 3");
    assert!(cluster.line("INFO cpu").starts_with("=58\r\ntxt:# CPU\r\n"), "{}", cluster.line("INFO cpu"));
    assert!(cluster.line("HELLO").contains("$4\r\nmode\r\n$7\r\ncluster\r\n"));
}

#[test]
fn connections_tell_about_themselves() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    cluster.line("CLIENT SETNAME me");
    assert_eq!(cluster.line("CLIENT SETINFO LIB-NAME redis-py"), "+OK\r\n");
    assert_eq!(cluster.line("CLIENT SETINFO lib-ver 8.1"), "+OK\r\n");
    assert_eq!(cluster.line("CLIENT SETINFO FOO x"), "-ERR Unrecognized option 'FOO'\r\n");
    let bad = "-ERR lib-ver cannot contain spaces, newlines or special characters.\r\n";
    assert_eq!(cluster.run(&[b"CLIENT", b"SETINFO", b"LIB-VER", b"a b"]), bad.as_bytes());
    let info = cluster.line("CLIENT INFO");
    for field in [
        "id=5 ",
        "addr=127.0.0.1:50000 laddr=127.0.0.1:6100 ",
        "name=me age=0 ",
        "cmd=client|info ",
        "resp=2 ",
    ] {
        assert!(info.contains(field), "{field} in {info}");
    }
    assert!(info.ends_with("lib-name=redis-py lib-ver=8.1\n\r\n"));
    assert_eq!(cluster.line("CLIENT LIST ID 5 6"), info.replace("client|info", "client|list"));
    assert_eq!(cluster.line("CLIENT LIST ID 6"), "$0\r\n\r\n");
    assert_eq!(cluster.line("CLIENT KILL 127.0.0.1:1"), "-ERR No such client\r\n");
    assert_eq!(cluster.line("CLIENT KILL ID 5"), ":0\r\n", "not who asks");
    assert_eq!(cluster.line("CLIENT KILL ID x"), "-ERR client-id should be greater than 0\r\n");
    assert_eq!(cluster.line("CLIENT KILL ID 5 TYPE replica SKIPME no"), ":0\r\n");
    assert_eq!(cluster.line("CLIENT KILL MAXAGE 9 SKIPME no"), ":0\r\n");
    assert_eq!(cluster.line("CLIENT KILL ID 5 ADDR"), "-ERR syntax error\r\n");
    assert!(!cluster.closed);
    assert_eq!(cluster.line("CLIENT KILL 127.0.0.1:50000"), "+OK\r\n");
    assert!(std::mem::take(&mut cluster.closed));
    assert_eq!(cluster.line("TIME"), "*2\r\n$10\r\n1700000000\r\n$6\r\n123456\r\n");
    cluster.line("HELLO 3");
    assert_eq!(cluster.session.proto, Proto::Resp3);
    assert_eq!(cluster.line("GET nosuch"), "_\r\n");
    assert_eq!(cluster.line("READONLY"), "+OK\r\n");
    assert!(cluster.session.readonly);
    assert_eq!(cluster.line("ASKING"), "+OK\r\n");
    assert!(cluster.session.asking);
    assert_eq!(cluster.line("PING"), "+PONG\r\n");
    assert!(!cluster.session.asking, "it holds for one command");
    assert_eq!(cluster.line("RESET"), "+RESET\r\n");
    assert!(
        cluster.session.proto == Proto::Resp2 && !cluster.session.readonly && cluster.session.name.is_empty()
    );
    assert_eq!(cluster.line("QUIT"), "+OK\r\n");
    assert!(cluster.closed);
}

#[test]
fn keys_that_do_not_expire_say_so() {
    let mut cluster = FakeCluster::new(4, Redirect::Proxy);
    cluster.line("SET number 12");
    cluster.line("SET short value");
    cluster.run(&[b"SET", b"long", &[b'x'; 100]]);
    for command in ["TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"] {
        assert_eq!(cluster.line(&format!("{command} short")), ":-1\r\n");
        assert_eq!(cluster.line(&format!("{command} none")), ":-2\r\n");
    }
    assert_eq!(
        (cluster.line("PERSIST short"), cluster.line("PERSIST none")),
        (":0\r\n".into(), ":0\r\n".into())
    );
    let encodings =
        ["number", "short", "long", "none"].map(|key| cluster.line(&format!("OBJECT ENCODING {key}")));
    assert_eq!(encodings, ["$3\r\nint\r\n", "$6\r\nembstr\r\n", "$3\r\nraw\r\n", "$-1\r\n"]);
    assert_eq!(cluster.line("OBJECT REFCOUNT long"), ":1\r\n");
    assert_eq!(
        cluster.line("OBJECT IDLETIME long"),
        "-ERR An LRU maxmemory policy is not selected, idle time not tracked.\r\n"
    );
    assert_eq!(cluster.line("MEMORY USAGE long SAMPLES 0"), ":132\r\n");
    assert_eq!(cluster.line("MEMORY USAGE none"), "$-1\r\n");
    assert_eq!(cluster.line("MEMORY USAGE long SAMPLES"), "-ERR syntax error\r\n");
    cluster.line("HELLO 3");
    assert_eq!(cluster.line("OBJECT ENCODING none"), "_\r\n");
}

#[test]
fn waits_and_statuses_are_passed_to_the_engine() {
    let view = FakeView::new(2, Redirect::Proxy);
    let mut session = FakeCluster::new(2, Redirect::Proxy).session;
    let mut out = Vec::new();
    let wait: [&[u8]; 3] = [b"WAIT", b"2", b"1500"];
    let planned = plan(&mut session, &wait, &view, &mut out);
    let expected = Some(Duration::from_millis(1500));
    assert!(matches!(planned, Plan::Wait { replicas: 2, timeout } if timeout == expected));
    let wait: [&[u8]; 3] = [b"WAIT", b"-1", b"0"];
    let planned = plan(&mut session, &wait, &view, &mut out);
    assert!(matches!(planned, Plan::Wait { replicas: 0, timeout: None }));
    let status: [&[u8]; 3] = [b"ringraft", b"status", b"json"];
    let planned = plan(&mut session, &status, &view, &mut out);
    assert!(matches!(planned, Plan::Status([b"json"])));
    assert!(matches!(plan(&mut session, &[], &view, &mut out), Plan::Done));
    assert!(out.is_empty());
    let reset: [&[u8]; 2] = [b"CONFIG", b"RESETSTAT"];
    assert!(matches!(plan(&mut session, &reset, &view, &mut out), Plan::ResetStatistics));
    assert_eq!(out, b"+OK\r\n");
    let snapshot: [&[u8]; 2] = [b"RINGRAFT", b"SNAPSHOT"];
    assert!(matches!(plan(&mut session, &snapshot, &view, &mut out), Plan::CheckpointAll));
}

#[test]
fn settings_tell_the_truth_and_only_harmless_ones_change() {
    let mut cluster = FakeCluster::new(1, Redirect::Moved);
    assert_eq!(cluster.line("CONFIG GET appendonly"), "*2\r\n$10\r\nappendonly\r\n$3\r\nyes\r\n");
    assert_eq!(cluster.line("CONFIG GET save"), "*2\r\n$4\r\nsave\r\n$0\r\n\r\n");
    assert_eq!(cluster.line("CONFIG GET databases"), "*2\r\n$9\r\ndatabases\r\n$1\r\n1\r\n");
    assert_eq!(cluster.line("CONFIG GET cluster-en*"), "*2\r\n$15\r\ncluster-enabled\r\n$3\r\nyes\r\n");
    assert_eq!(
        cluster.line("CONFIG GET p?rt maxcl*"),
        "*4\r\n$10\r\nmaxclients\r\n$5\r\n10000\r\n$4\r\nport\r\n$4\r\n6100\r\n"
    );
    assert_eq!(cluster.line("CONFIG SET hash-max-listpack-entries 5 hz 20"), "+OK\r\n");
    assert_eq!(cluster.line("CONFIG SET appendonly yes"), "+OK\r\n");
    cluster.view.level = node::base::level::Level(2);
    assert_eq!(cluster.line("CONFIG SET timeout 0 maxclients 10000 tcp-keepalive 300"), "+OK\r\n");
    assert!(cluster.line("CONFIG SET timeout 5").starts_with("-LEVEL "));
    assert_eq!(cluster.view.setup.encode(), b"", "release 0.2 can read it");
    assert_eq!(
        cluster.line("CONFIG SET appendonly no"),
        "-ERR CONFIG SET failed (possibly related to argument 'appendonly') - can't set immutable config\r\n"
    );
}

#[test]
fn help_lists_the_subcommands_that_exist() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    for container in ["CLIENT", "CLUSTER", "COMMAND", "CONFIG", "FUNCTION", "RINGRAFT"] {
        let help = cluster.line(&format!("{container} HELP"));
        let title = format!("+{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:\r\n");
        assert!(help.contains(&title) && help.contains("\r\n+HELP\r\n"), "{help}");
    }
    assert!(cluster.line("COMMAND DOCS get").starts_with("*2\r\n$3\r\nget\r\n*8\r\n$7\r\nsummary\r\n"));
    let count = redis::table::all(&cluster.view).count();
    assert_eq!(cluster.line("COMMAND COUNT"), format!(":{count}\r\n"));
    assert!(cluster.line("COMMAND").starts_with(&format!("*{count}\r\n*10\r\n")));
    assert!(cluster.line("COMMAND DOCS").starts_with(&format!("*{}\r\n", 2 * count)));
    assert!(cluster.line("COMMAND LIST FILTERBY ACLCAT connection").contains("\r\nping\r\n"));
}

#[test]
fn a_transaction_is_one_command() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    for (line, reply) in [
        ("MULTI", "+OK\r\n"),
        ("SET n 1 EX 100", "+QUEUED\r\n"),
        ("MULTI", "-ERR MULTI calls can not be nested\r\n"),
        ("INCR n", "+QUEUED\r\n"),
        ("SELECT 3", "+QUEUED\r\n"),
        ("SET other x", "+QUEUED\r\n"),
        ("INCR other", "+QUEUED\r\n"),
        ("SELECT 0", "+QUEUED\r\n"),
        ("PING", "+QUEUED\r\n"),
        ("GET n", "+QUEUED\r\n"),
    ] {
        assert_eq!(cluster.line(line), reply, "{line}");
    }
    let wrong = "-ERR value is not an integer or out of range";
    assert_eq!(cluster.line("GET n"), "+QUEUED\r\n");
    assert_eq!(
        cluster.line("EXEC").replace("\r\n", "|"),
        format!("*9|+OK|:2|+OK|+OK|{wrong}|+OK|+PONG|$1|2|$1|2|")
    );
    assert_eq!(cluster.line("TTL n"), ":100\r\n");
    for end in ["DISCARD", "RESET"] {
        assert_eq!(cluster.line("MULTI"), "+OK\r\n");
        assert_eq!(cluster.line("INCR n"), "+QUEUED\r\n");
        assert!(cluster.line(end).starts_with('+'));
        assert_eq!(cluster.line("GET n"), "$1\r\n2\r\n", "after {end}");
    }
    assert_eq!(cluster.line("MULTI"), "+OK\r\n");
    assert_eq!(cluster.line("INCR n"), "+QUEUED\r\n");
    assert!(cluster.line("NOSUCH n").starts_with("-ERR unknown command 'NOSUCH'"));
    assert!(cluster.line("EXEC").starts_with("-EXECABORT "));
    assert_eq!(cluster.line("GET n"), "$1\r\n2\r\n", "nothing of it was applied");
    assert_eq!(cluster.line("EXEC"), "-ERR EXEC without MULTI\r\n");
}

#[test]
fn a_transaction_over_several_groups_is_refused_whole() {
    let mut cluster = FakeCluster::new(16, Redirect::Proxy);
    let (a, b) = (key_in(&cluster.view, 1), key_in(&cluster.view, 2));
    for line in ["MULTI".to_owned(), format!("SET {a} 1"), format!("SET {b} 1")] {
        assert!(cluster.line(&line).starts_with('+'));
    }
    assert!(cluster.line("EXEC").starts_with("-EXECABORT CROSSSLOT"));
    assert_eq!(cluster.line("DBSIZE"), ":0\r\n");
    for line in ["MULTI", "SET {t}a 1", "SET {t}b 1"] {
        assert!(cluster.line(line).starts_with('+'));
    }
    assert_eq!(cluster.line("EXEC"), "*2\r\n+OK\r\n+OK\r\n");
}

#[test]
fn a_transaction_does_nothing_if_a_watched_key_has_changed() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    let end = |cluster: &mut FakeCluster, between: &str| -> String {
        for line in
            ["SET there 1 PX 500", "SET x 1", "WATCH x missing there", between, "MULTI", "SET x 3", "GET x"]
        {
            assert!(!cluster.line(line).starts_with('-'), "{line}");
        }
        cluster.line("EXEC")
    };
    for changed in
        ["SET x 1", "DEL x", "EXPIRE x 100", "APPEND missing a", "FLUSHALL", "SWAPDB 0 1", "RENAME x y"]
    {
        assert_eq!(end(&mut cluster, changed), "*-1\r\n", "{changed}");
        cluster.line("DEL missing");
    }
    for other in ["GET x", "SET other 1", "DEL missing", "UNWATCH"] {
        assert_eq!(end(&mut cluster, other), "*2\r\n+OK\r\n$1\r\n3\r\n", "{other}");
    }
    for line in ["SET there 1 PX 500", "WATCH there", "MULTI", "PING"] {
        assert!(cluster.line(line).starts_with('+'));
    }
    cluster.view.now += Duration::from_millis(501);
    assert_eq!(cluster.line("EXEC"), "*-1\r\n", "it has expired");
    assert_eq!(cluster.line("WATCH there"), "+OK\r\n");
    assert_eq!(cluster.line("MULTI"), "+OK\r\n");
    assert_eq!(cluster.line("EXEC"), "*0\r\n", "it had expired before");
}

#[test]
fn scripts_run_on_the_keys() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    let script: &[u8] = b"redis.call('set', KEYS[1], ARGV[1]) return redis.call('get', KEYS[1])";
    assert_eq!(cluster.run(&[b"EVAL", script, b"1", b"a", b"x"]), b"$1\r\nx\r\n");
    assert_eq!(cluster.line("GET a"), "$1\r\nx\r\n");
    let name = cluster.run(&[b"SCRIPT", b"LOAD", b"return redis.call('strlen', KEYS[1])"]);
    let name = String::from_utf8(name).unwrap();
    let name = name.trim_start_matches("$40").trim();
    assert_eq!(cluster.line(&format!("EVALSHA {name} 1 a")), ":1\r\n");
    assert_eq!(cluster.line(&format!("SCRIPT EXISTS {name} x")), "*2\r\n:1\r\n:0\r\n");
    assert_eq!(cluster.line("EVAL x -1"), "-ERR Number of keys can't be negative\r\n");
    assert_eq!(cluster.line("EVAL x 2 a"), "-ERR Number of keys can't be greater than number of args\r\n");
    assert_eq!(cluster.line("MULTI"), "+OK\r\n");
    assert_eq!(cluster.line(&format!("EVALSHA {name} 1 a")), "+QUEUED\r\n");
    assert_eq!(cluster.line("EXEC"), "*1\r\n:1\r\n");
    let mut many = FakeCluster::new(16, Redirect::Proxy);
    let (a, b) = (key_in(&many.view, 1), key_in(&many.view, 2));
    let script = format!("return redis.call('get', '{b}')");
    let reply = many.run(&[b"EVAL", script.as_bytes(), b"1", a.as_bytes()]);
    assert!(reply.starts_with(b"-ERR Script attempted to access a key of another group"));
}

#[test]
fn a_script_stays_within_its_user_and_its_group() {
    let mut cluster = FakeCluster::new(2, Redirect::Proxy);
    for (script, refusal) in [
        ("'script','help'", "not allowed"),
        ("'function','a','b'", "not allowed"),
        ("'xgroup','create','b','g',0,'mkstream'", "another group"),
    ] {
        assert!(cluster.line(&format!("EVAL redis.call({script}) 1 a")).contains(refusal), "{script}");
    }
    cluster.line("ACL SETUSER u on nopass ~a +@all");
    cluster.line("AUTH u any");
    cluster.line("MULTI");
    for line in ["EVAL redis.call('get','{a}secret') 1 a", "SLOWLOG RESET", "RINGRAFT IN 0 RESET"] {
        assert_eq!(cluster.line(line), "+QUEUED\r\n");
    }
    assert!(cluster.line("EXEC").starts_with("*3\r\n-ERR The user executing the script"));
}

#[test]
fn pushed_elements_of_any_length_come_back() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    cluster.line("RPUSH k first");
    for element in (1..1100).map(|len| "x".repeat(len)) {
        cluster.line(&format!("LPUSH k {element}"));
        assert_eq!(cluster.line("LPOP k").lines().nth(1), Some(&element[..]));
    }
    assert_eq!(cluster.line("LRANGE k 0 -1"), "*1\r\n$5\r\nfirst\r\n");
}

#[test]
fn random_members_come_in_no_long_runs() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    cluster.line("ZADD k 1 a 2 b 3 c");
    for round in 0..200 {
        let seen: std::collections::BTreeSet<_> = (0..50).map(|_| cluster.line("ZRANDMEMBER k")).collect();
        assert_eq!(seen.len(), 3, "{round}");
    }
}

#[test]
fn a_watch_that_the_level_has_refused_guards_its_transaction() {
    for (level, reply) in [(1, "-EXECABORT"), (3, "*-1")] {
        let mut cluster = FakeCluster::new(1, Redirect::Proxy);
        cluster.view.level.0 = 1;
        assert!(cluster.line("WATCH k").starts_with("-LEVEL"));
        cluster.view.level.0 = level;
        assert!(["MULTI", "SET k v", "EXEC"].map(|line| cluster.line(line))[2].starts_with(reply));
    }
}

//! What clients and tools are told of the cluster is so.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::{Cluster, Options, Redirect, free_ports};

/// Within this everything here is so, on a busy machine too.
const PATIENCE: Duration = Duration::from_secs(60);

fn cluster(redirect: Redirect) -> Cluster {
    let options = Options { nodes: 3, shards: 2, groups: Some(6), redirect, ..Options::default() };
    let cluster = Cluster::start(&options);
    let cluster = cluster.unwrap_or_else(|error| panic!("{error}"));
    cluster.wait_leaders(PATIENCE).unwrap_or_else(|error| panic!("{error}"));
    cluster
}

fn text(client: &mut Client, line: &str) -> String {
    match client.line(line).expect("an answer") {
        Value::Bulk(text) => String::from_utf8(text).expect("text"),
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn a_dead_node_is_called_dead_and_a_live_one_alive() {
    let mut cluster = cluster(Redirect::Proxy);
    let mut client = cluster.client(1).expect("it is up");
    let port = format!(":{}@", cluster.address(2).port());
    let line = |client: &mut Client| {
        let nodes = text(client, "CLUSTER NODES");
        nodes.lines().find(|line| line.contains(&port)).expect("it is a member").to_owned()
    };
    assert!(!line(&mut client).contains("fail"), "{}", line(&mut client));
    cluster.kill(2);
    let is_dead = |line: String| line.contains(",fail ") && line.ends_with(" disconnected");
    assert!(poll::until(Instant::now() + PATIENCE, || is_dead(line(&mut client))), "{}", line(&mut client));
    let shards = format!("{:?}", client.line("CLUSTER SHARDS").expect("an answer"));
    let fail = format!("{:?}", b"fail".as_slice());
    assert_eq!(shards.matches(fail.trim_matches(['[', ']'])).count(), 1, "{shards}");
    cluster.start_node(2).expect("it starts again");
    assert!(poll::until(Instant::now() + PATIENCE, || !is_dead(line(&mut client))), "{}", line(&mut client));
}

#[test]
fn wait_waits_for_the_other_nodes() {
    let mut cluster = cluster(Redirect::Proxy);
    let mut client = cluster.client(1).expect("it is up");
    let asked = |client: &mut Client, line: &str| {
        let (begun, answer) = (Instant::now(), client.line(line).expect("an answer"));
        (answer, begun.elapsed())
    };
    assert_eq!(asked(&mut client, "WAIT 0 100").0, Value::Integer(2), "nothing was written: all have it");
    for key in 0..50 {
        client.line(&format!("SET k{key} v")).expect("an answer");
        assert_eq!(asked(&mut client, "WAIT 2 20000").0, Value::Integer(2));
    }
    cluster.kill(3);
    let is_written = || client.line("SET k v").is_ok_and(|answer| answer == Value::Simple("OK".into()));
    assert!(poll::until(Instant::now() + PATIENCE, is_written));
    let (answer, took) = asked(&mut client, "WAIT 2 700");
    assert_eq!(answer, Value::Integer(1), "one of two is dead");
    assert!(took >= Duration::from_millis(700), "{took:?}");
    assert_eq!(asked(&mut client, "WAITAOF 1 2 100").0, Value::Array(vec![Value::Integer(1); 2]));
}

#[test]
fn the_clients_of_all_shards_are_listed_and_ended() {
    let cluster = cluster(Redirect::Proxy);
    let mut clients: Vec<Client> = Vec::new();
    for (name, address) in ["one", "two"].iter().zip(cluster.shard_addresses(1)) {
        let mut client = Client::connect(address, PATIENCE).expect("it is up");
        client.line(&format!("CLIENT SETNAME {name}")).expect("an answer");
        clients.push(client);
    }
    let list = text(&mut clients[0], "CLIENT LIST");
    let field = |name: &str, field: &str| {
        let line =
            list.lines().find(|line| line.contains(&format!(" name={name} "))).expect("both are listed");
        let value = line.split(' ').find_map(|word| word.strip_prefix(field)).expect("a field");
        value.to_owned()
    };
    let ended = clients[0].line(&format!("CLIENT KILL ID {}", field("two", "id="))).expect("an answer");
    assert_eq!(ended, Value::Integer(1));
    assert!(clients[1].line("PING").is_err(), "its connection is gone");
    let ended = clients[0].line(&format!("CLIENT KILL {}", field("one", "addr="))).expect("it is told so");
    assert_eq!(ended, Value::Simple("OK".into()));
    assert!(clients[0].line("PING").is_err());
}

/// The kernel's list of connections says in its sixth column which timer runs: 02 is that of keepalive.
/// The number of a connection says which shard serves it.
#[test]
fn all_shards_serve_the_clients_of_one_port() {
    let cluster = cluster(Redirect::Proxy);
    let mut clients: Vec<Client> = (0..4).map(|_| cluster.client(1).expect("it is up")).collect();
    let mut shards = BTreeSet::new();
    for at in 0..clients.len() {
        let Value::Integer(id) = clients[at].line("CLIENT ID").expect("an answer") else {
            panic!("a number")
        };
        shards.insert(id % 2);
        assert_eq!(
            clients[at].line(&format!("SET key{at} {at}")).expect("an answer").text().as_deref(),
            Some("OK")
        );
        let next = (at + 1) % clients.len();
        assert_eq!(text(&mut clients[next], &format!("GET key{at}")), at.to_string());
    }
    assert_eq!(shards, BTreeSet::from([0, 1]));
}

#[test]
fn clients_that_are_gone_without_a_word_are_noticed() {
    let cluster = cluster(Redirect::Proxy);
    let mut client = cluster.client(1).expect("it is up");
    client.line("PING").expect("an answer");
    let port = format!(":{:04X}", cluster.address(1).port());
    let has_timer = || {
        let list = std::fs::read_to_string("/proc/net/tcp").expect("Linux has it");
        list.lines().any(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let is_served = words[1].ends_with(&port) && words[3] == "01";
            is_served && words[5].starts_with("02:")
        })
    };
    assert!(poll::until(Instant::now() + PATIENCE, has_timer));
}

/// Clients of Redis Cluster walk over all keys master by master.
#[test]
fn a_walk_over_all_masters_misses_no_key_while_leaders_move() {
    let cluster = cluster(Redirect::Moved);
    let addresses: Vec<_> = cluster.ids().flat_map(|id| cluster.shard_addresses(id)).collect();
    let mut clients: Vec<Client> =
        addresses.iter().map(|address| Client::connect(*address, PATIENCE).expect("it is up")).collect();
    for key in 0..600 {
        let set = format!("SET key{key} v");
        let is_set =
            || clients.iter_mut().any(|client| client.line(&set).ok() == Some(Value::Simple("OK".into())));
        assert!(poll::until(Instant::now() + PATIENCE, is_set));
    }
    let lead = |clients: &mut [Client], node: u16| {
        for group in 1..=6 {
            let is_led = || {
                clients[0].line(&format!("RINGRAFT TRANSFER {group} {node}")).expect("an answer");
                let status = cluster.status(1).expect("a status");
                status.groups.iter().any(|of| of.group == group && of.leader == Some(u64::from(node)))
            };
            assert!(
                poll::until(Instant::now() + PATIENCE, is_led),
                "node {node} does not lead group {group}"
            );
        }
    };
    lead(&mut clients, 3);
    let mut found = BTreeSet::new();
    for (at, node) in (1..=3).enumerate() {
        for shard in 0..2 {
            let mut cursor = "0".to_owned();
            loop {
                let answer =
                    clients[2 * at + shard].line(&format!("SCAN {cursor} COUNT 50")).expect("an answer");
                let Value::Array(parts) = answer else { panic!("{answer:?}") };
                let [Value::Bulk(next), Value::Array(keys)] = &parts[..] else { panic!("{parts:?}") };
                found.extend(keys.iter().map(|key| format!("{key:?}")));
                cursor = String::from_utf8_lossy(next).into_owned();
                if cursor == "0" {
                    break;
                }
            }
        }
        if node == 1 {
            lead(&mut clients, 1); // where the walk has been
        }
    }
    assert_eq!(found.len(), 600);
}

/// What Prometheus's own parser makes of `/metrics`, and whether that is what a load client did.
const PARSED: &str = "
import sys, urllib.request
from prometheus_client.openmetrics.parser import text_string_to_metric_families as parse
url = 'http://' + sys.argv[1] + '/metrics'
from prometheus_client.parser import text_string_to_metric_families as parse_classic
assert {family.type for family in parse_classic(urllib.request.urlopen(url).read().decode())} == {'counter', 'gauge', 'histogram'}
page = urllib.request.urlopen(urllib.request.Request(url, headers={'Accept': 'application/openmetrics-text'}))
assert page.headers['Content-Type'].startswith('application/openmetrics-text'), page.headers
families = {family.name: family for family in parse(page.read().decode())}
total = lambda name, sample: int(sum(one.value for one in families[name].samples if one.name == sample))
print(total('ringraft_commands', 'ringraft_commands_total'), total('ringraft_hits', 'ringraft_hits_total'),
      total('ringraft_read_seconds', 'ringraft_read_seconds_count'), total('ringraft_commit_seconds', 'ringraft_commit_seconds_count'))
";

#[test]
fn prometheus_reads_what_a_load_client_did() {
    let python = std::env::var_os("RINGRAFT_PYTHON").map_or("python3".into(), std::path::PathBuf::from);
    let imports =
        Command::new(&python).args(["-c", "import prometheus_client"]).stderr(Stdio::null()).status();
    if !imports.is_ok_and(|status| status.success()) {
        return testkit::needs::skip("python-packages", "no Python has prometheus_client");
    }
    let http = format!("127.0.0.1:{}", free_ports(1));
    let args = ["--http", &http].map(str::to_owned).into();
    let cluster =
        Cluster::start(&Options { nodes: 1, shards: 2, args, ..Options::default() }).expect("it starts");
    cluster.wait_leaders(PATIENCE).expect("it leads");
    let mut clients: Vec<Client> = cluster
        .shard_addresses(1)
        .iter()
        .map(|at| Client::connect(*at, PATIENCE).expect("it is up"))
        .collect();
    let parsed = || {
        let output = Command::new(&python).args(["-c", PARSED, &http]).output().expect("python starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let numbers = String::from_utf8(output.stdout).expect("numbers");
        numbers.split_whitespace().map(|word| word.parse().expect("a number")).collect::<Vec<u64>>()
    };
    let before = parsed();
    for client in &mut clients {
        for key in 0..100 {
            client.line(&format!("SET key{key} v")).expect("an answer");
            client.line(&format!("GET key{key}")).expect("an answer");
        }
    }
    let grown: Vec<u64> = parsed().iter().zip(&before).map(|(after, before)| after - before).collect();
    assert_eq!(grown[..3], [400, 200, 200]);
    assert!(grown[3] >= 200, "{grown:?}: the cluster writes of its own accord, too");
}

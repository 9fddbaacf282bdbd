//! A node that stops, or is alone, closes its clients' connections, and so does one whose subscribers have missed a message.

use std::borrow::BorrowMut;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ringraft_tests::released;
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::{Cluster, Options, Spec, free_ports};

use crate::service::{reaches, wait_serves};

pub const PATIENCE: Duration = Duration::from_secs(60);

pub fn soon(what: &str, is_so: impl FnMut() -> bool) {
    assert!(poll::until(Instant::now() + PATIENCE, is_so), "waited in vain for {what}");
}

/// A connection that has sent these commands, and read a reply to each.
pub fn client(address: SocketAddr, lines: &[&str]) -> Client {
    let mut client = Client::connect(address, PATIENCE).unwrap();
    for line in lines {
        let reply = client.line(line).unwrap();
        assert_eq!(reply.error_code(), None, "{line}: {reply:?}");
    }
    client
}

/// A subscriber, a tracking client and a blocked client of a node.
fn waiting_clients(cluster: &Cluster, id: u16) -> Vec<Client> {
    let address = cluster.address(id);
    let mut blocked = client(address, &["SET cached 1"]);
    blocked.send(b"BRPOP jobs 0\r\n").unwrap();
    let mut observer = client(address, &[]);
    soon("a blocked client", || {
        observer.line("INFO clients").unwrap().text().unwrap().contains("blocked_clients:1")
    });
    let tracking = client(address, &["HELLO 3", "CLIENT TRACKING on", "GET cached"]);
    vec![client(address, &["SUBSCRIBE news"]), tracking, blocked]
}

fn assert_closed_without_a_word(clients: impl IntoIterator<Item = impl BorrowMut<Client>>) {
    for (place, mut client) in clients.into_iter().enumerate() {
        assert_eq!(
            client.borrow_mut().receive_to_end().unwrap().escape_ascii().to_string(),
            "",
            "client {place}"
        );
    }
}

fn sent(address: SocketAddr, line: &str) -> Client {
    let mut client = client(address, &[]);
    client.send(format!("{line}\r\n").as_bytes()).unwrap();
    client
}

fn started(options: &Options) -> Cluster {
    let cluster = Cluster::start(options).unwrap();
    wait_serves(&cluster, &[1, 2, 3], PATIENCE, "the start");
    cluster
}

#[test]
fn a_stopping_node_closes_connections_without_an_error() {
    let mut cluster = started(&Options { shards: 2, groups: Some(2), ..Options::default() });
    let mut clients = waiting_clients(&cluster, 1);
    clients.push(client(cluster.address(1), &["PING"]));
    assert!(cluster.stop(1).unwrap().success());
    assert_closed_without_a_word(clients);
    let popped = client(cluster.address(2), &["RPUSH jobs a"]).line("BRPOP jobs 30").unwrap();
    assert!(popped.items().is_some(), "the closed client has taken no job: {popped:?}");
}

#[test]
fn a_node_that_is_alone_closes_connections_and_serves_its_operator() {
    let mut cluster =
        Cluster::prepare(&Options { shards: 2, groups: Some(2), ..Options::default() }).unwrap();
    let (mut spec, pages) = (cluster.spec(1), SocketAddr::from(([127, 0, 0, 1], free_ports(1))));
    spec.args.push(format!("--http={pages}").into());
    cluster.launch_as(1, spec).unwrap();
    cluster.start_all().unwrap();
    wait_serves(&cluster, &[1], PATIENCE, "the start");
    let address = cluster.address(1);
    let (mut clients, mut tool) = (waiting_clients(&cluster, 1), client(address, &["RINGRAFT STATUS"]));
    clients.push(client(address, &["PING"]));
    [2, 3].into_iter().for_each(|id| cluster.kill(id));
    soon("the loss of the peers", || !reaches(&cluster, 1, 2) && !reaches(&cluster, 1, 3));
    // Its deadline passes before the node counts as alone.
    clients.push(sent(address, "GET cached"));
    assert_closed_without_a_word(clients);
    let lines = [
        "HELLO 3",
        "PING",
        "ROLE",
        "SET k v",
        "SUBSCRIBE news",
        "PUBLISH news m",
        "BRPOP jobs 0",
        "CLUSTER SLOTS",
    ];
    assert_closed_without_a_word(lines.map(|line| sent(address, line)));

    assert_eq!(tool.line("RINGRAFT STATUS").unwrap().error_code(), None);
    let info = client(address, &["CLIENT LIST", "RINGRAFT STATUS"]).line("INFO replication").unwrap();
    assert!(info.text().unwrap().contains("role:alone"), "{info:?}");
    for (path, status) in [("healthz", "HTTP/1.1 200"), ("readyz", "HTTP/1.1 503")] {
        let page = sent(pages, &format!("GET /{path} HTTP/1.1\r\n")).receive_to_end().unwrap();
        assert!(page.starts_with(status.as_bytes()), "{}", page.escape_ascii());
    }
    cluster.start_node(2).unwrap();
    wait_serves(&cluster, &[1], PATIENCE, "the return of a quorum");
}

/// Leaves node 1 alone. It must close the connections that wait, and refuse the commands of the others.
fn assert_refuses(mut cluster: Cluster) {
    let (clients, mut plain) = (waiting_clients(&cluster, 1), client(cluster.address(1), &["PING"]));
    [2, 3].into_iter().for_each(|id| cluster.kill(id));
    assert_closed_without_a_word(clients);
    assert_eq!(plain.line("GET cached").unwrap().error_code(), Some("CLUSTERDOWN"));
    assert_eq!(plain.line("PING").unwrap(), Value::Simple("PONG".into()));
}

#[test]
fn a_setting_has_a_node_refuse_commands() {
    assert_refuses(started(&Options { args: vec!["--close-connections=no".into()], ..Options::default() }));
}

#[test]
fn an_updated_cluster_keeps_refusing_commands() {
    let Some(program) = released::SECOND.server() else { return };
    let mut cluster = Cluster::prepare(&Options::default()).unwrap();
    // Node 1 is new, as one is that has replaced a node of the old release.
    cluster.launch_as(2, Spec { program, ..cluster.spec(2) }).unwrap();
    cluster.start_all().unwrap();
    wait_serves(&cluster, &[1, 2], PATIENCE, "the start");
    cluster.stop(2).unwrap();
    cluster.start_node(2).unwrap();
    crate::upgrade::raise_to(&cluster, ringraft::Level::NEWEST.0);
    assert_refuses(cluster);
}

#[test]
fn only_subscribers_that_have_missed_a_message_are_closed() {
    let mut cluster = started(&Options { shards: 2, groups: Some(2), ..Options::default() });
    let subscriber = |address| client(address, &["SUBSCRIBE news"]);
    let mut served = subscriber(cluster.address(2));
    let mut missing: Vec<Client> = (0..2).map(|_| subscriber(cluster.address(3))).collect();
    let mut publisher = client(cluster.address(1), &[]);
    assert_eq!(publisher.line("PUBLISH news first").unwrap(), Value::Integer(3));
    missing.iter_mut().chain([&mut served]).for_each(|client| drop(client.receive().unwrap()));
    cluster.pause(3);
    soon("the end of the link", || !reaches(&cluster, 1, 3));
    assert_eq!(publisher.line("PUBLISH news second").unwrap(), Value::Integer(1));
    cluster.resume(3);
    assert_closed_without_a_word(&mut missing); // their sockets stay open, and count no more
    let mut again = subscriber(cluster.address(3));
    assert_eq!(publisher.line("PUBLISH news third").unwrap(), Value::Integer(2));
    let next = |client: &mut Client| client.receive().unwrap().items().unwrap()[2].text().unwrap();
    assert_eq!([next(&mut served), next(&mut served), next(&mut again)], ["second", "third", "third"]);
}

#[test]
fn a_message_that_reaches_no_quorum_is_not_acknowledged() {
    let mut cluster = started(&Options { shards: 2, groups: Some(2), ..Options::default() });
    // Several connections, so that both shards are likely to have one.
    let mut publishers: Vec<Client> =
        (0..6).map(|_| client(cluster.address(1), &["PUBLISH news heard"])).collect();
    cluster.pause(2);
    cluster.pause(3);
    publishers.iter_mut().for_each(|client| client.send(b"PUBLISH news unheard\r\n").unwrap());
    assert_closed_without_a_word(publishers);
}

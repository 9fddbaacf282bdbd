//! Connections belong to the cluster: its settings limit them, and its commands reach them at any node.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

use testkit::client::{Client, Value};
use testkit::process::{Cluster, Options};

use crate::closing::{PATIENCE, client, soon};
use crate::service::wait_serves;

fn start() -> Cluster {
    let cluster = Cluster::start(&Options { shards: 2, groups: Some(2), ..Options::default() }).unwrap();
    wait_serves(&cluster, &[1, 2, 3], PATIENCE, "the start");
    cluster
}

/// The hundredths of a second until the kernel probes a client's connection from the node's side.
fn keepalive(client: &mut Client) -> Option<u64> {
    let info = client.line("CLIENT INFO").unwrap().text().unwrap();
    let port = |field| info.split(field).nth(1).unwrap().split(' ').next().unwrap().parse::<u16>().unwrap();
    let ends = format!(":{:04X} 0100007F:{:04X} ", port(" laddr=127.0.0.1:"), port(" addr=127.0.0.1:"));
    let mut timer = String::new();
    // The timer of retransmission, 01, hides that of keepalive, 02.
    soon("an acknowledged reply", || {
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        timer = table.split(&ends).nth(1).and_then(|rest| rest.split(' ').nth(2)).unwrap_or("01").to_owned();
        !timer.starts_with("01")
    });
    timer.strip_prefix("02:").map(|ticks| u64::from_str_radix(ticks, 16).unwrap())
}

#[test]
fn settings_of_the_cluster_limit_the_connections_of_each_node() {
    let cluster = start();
    let (mut operator, address) =
        (client(cluster.address(1), &["CONFIG SET tcp-keepalive 60"]), cluster.address(2));
    assert!(keepalive(&mut client(address, &[])).is_some_and(|left| left <= 6000));
    operator.line("CONFIG SET tcp-keepalive 0").unwrap();
    assert_eq!(keepalive(&mut client(address, &[])), None);

    let mut idle = client(address, &[]);
    soon("one client", || {
        idle.line("INFO clients").unwrap().text().unwrap().contains("connected_clients:1\r")
    });
    operator.line("CONFIG SET maxclients 3").unwrap();
    let (mut subscriber, mut blocked) = (client(address, &["SUBSCRIBE news"]), client(address, &["PING"]));
    assert_eq!(
        client(address, &[]).receive().unwrap(),
        Value::Error("ERR max number of clients reached".into())
    );

    blocked.send(b"BRPOP jobs 0\r\n").unwrap();
    operator.line("CONFIG SET timeout 1").unwrap();
    assert_eq!(idle.receive_to_end().unwrap(), b"");
    let mut writer = client(cluster.address(1), &["CONFIG SET timeout 0", "RPUSH jobs a"]);
    assert_eq!(writer.line("PUBLISH news m").unwrap(), Value::Integer(1));
    assert!(
        [&mut subscriber, &mut blocked].iter_mut().all(|client| client.receive().unwrap().items().is_some())
    );
}

//! Blocking commands on a cluster.

use std::time::{Duration, Instant};

use ringraft_tests::steps::{assert_error, connect, lines, start};
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::{Cluster, Options};

const PATIENCE: Duration = Duration::from_secs(60);

fn await_blocked(cluster: &Cluster, node: u16, count: usize) {
    let (mut client, line) = (connect(cluster.address(node)), format!("\nblocked_clients:{count}\r"));
    let has_them = || lines(&mut client, "INFO clients").text().is_some_and(|info| info.contains(&line));
    assert!(poll::until(Instant::now() + PATIENCE, has_them), "node {node} has {count} blocked clients");
}

/// A client that has sent these lines and is the `nth` that its node has blocked.
fn blocked(cluster: &Cluster, node: u16, nth: usize, commands: &str) -> Client {
    let mut client = connect(cluster.address(node));
    client.send(commands.as_bytes()).expect("it is sent");
    await_blocked(cluster, node, nth);
    client
}

fn popped(client: &mut Client) -> String {
    let reply = client.receive().expect("a reply");
    reply.items().and_then(|items| items.last()?.text()).unwrap_or_else(|| panic!("{reply:?}"))
}

#[test]
fn clients_of_all_nodes_are_served_in_their_order_and_a_dead_leader_takes_no_element() {
    let mut cluster = start(Options { groups: Some(1), shards: 2, ..Options::default() });
    let status = cluster.status(1).expect("a status");
    let leader = status.groups.iter().find(|group| group.group == 1).and_then(|group| group.leader);
    let leader = u16::try_from(leader.unwrap_or(1)).expect("a node");
    let (a, b) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let mut clients = [(leader, 1), (a, 1), (b, 1), (b, 2), (a, 2)]
        .map(|(node, nth)| blocked(&cluster, node, nth, "BLPOP q 0\r\n"));
    cluster.kill(leader);
    cluster.wait_leaders(PATIENCE).expect("two nodes find a leader");
    let pusher = &mut connect(cluster.address(a));
    lines(pusher, "RPUSH q 1 2 3 4 5");
    assert_eq!(clients[1..].iter_mut().map(popped).collect::<Vec<_>>(), ["1", "2", "3", "4"]);
    assert_eq!(lines(pusher, "LLEN q"), Value::Integer(1));
}

#[test]
fn later_commands_wait_and_a_client_that_leaves_or_is_unblocked_takes_nothing() {
    let cluster = start(Options { groups: Some(2), shards: 2, ..Options::default() });
    let other = &mut connect(cluster.address(2));
    drop(blocked(&cluster, 2, 1, "BLPOP q 0\r\n"));
    await_blocked(&cluster, 2, 0);
    let mut client = blocked(&cluster, 2, 1, "CLIENT ID\r\nBLPOP q 0\r\nBRPOP q 0\r\nINCR n\r\n");
    let Ok(Value::Integer(id)) = client.receive() else { panic!("an id") };
    assert_eq!(lines(other, &format!("CLIENT UNBLOCK {id} ERROR")), Value::Integer(1));
    assert_eq!(client.receive().expect("a reply").error_code(), Some("UNBLOCKED"));
    assert_eq!(lines(other, "EXISTS n"), Value::Integer(0));
    lines(other, "RPUSH q x");
    assert_eq!((popped(&mut client), client.receive().expect("a reply")), ("x".into(), Value::Integer(1)));
    assert_eq!(lines(&mut client, "BLPOP q 0.05").items(), None, "its time is up");
    let before = lines(other, "CONFIG RESETSTAT; SET s 1; INFO errorstats");
    assert_error(other, "BLPOP s 0", "WRONGTYPE");
    let after = lines(other, "GET s; INFO errorstats").text().unwrap_or_default();
    assert!(after.contains("WRONGTYPE:count=1"), "{before:?}, then {after}");
}

/// Redis 7.0 answers such a reader with a stream that has no entries.
#[test]
fn a_reader_of_a_stream_waits_on_if_the_entry_is_gone_before_its_turn() {
    let cluster = start(Options { groups: Some(1), ..Options::default() });
    let writer = &mut connect(cluster.address(1));
    for removal in ["XDEL s 1", "XTRIM s MAXLEN 0"] {
        lines(writer, "DEL s; XGROUP CREATE s g 0 MKSTREAM");
        let reads = ["XREAD BLOCK 0 STREAMS s 0\r\n", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >\r\n"];
        let readers = [1, 2].map(|nth| blocked(&cluster, 2, nth, reads[nth - 1]));
        lines(writer, &format!("MULTI; XADD s 1 f gone; {removal}; EXEC; XADD s 2 f kept"));
        let kept = lines(writer, "XREAD STREAMS s 0");
        assert!(kept.items().is_some(), "{kept:?}");
        for mut reader in readers {
            assert_eq!(reader.receive().expect("a reply"), kept, "after {removal}");
        }
    }
}

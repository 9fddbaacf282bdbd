//! WATCH on a cluster, through the leader and through a follower.

use std::time::{Duration, Instant};

use ringraft_tests::steps::{connect, lines, start};
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::{Cluster, Options};

const PATIENCE: Duration = Duration::from_secs(60);

fn three() -> Cluster {
    start(Options { groups: Some(1), ..Options::default() })
}

fn is_applied(client: &mut Client, commands: &str) -> bool {
    lines(client, commands).items().is_some()
}

fn lead(cluster: &Cluster, node: u16) {
    let leads = || {
        let _asked_again = cluster.ask(&format!("RINGRAFT TRANSFER 1 {node}"));
        let status = cluster.status(node).expect("a status");
        status.groups.iter().any(|group| group.group == 1 && group.leader == Some(node.into()))
    };
    assert!(poll::until(Instant::now() + PATIENCE, leads), "node {node} leads");
}

#[test]
fn every_watch_holds_until_exec() {
    let cluster = three();
    let other = &mut connect(cluster.address(1));
    for node in 1..=3 {
        let client = &mut connect(cluster.address(node));
        for later in ["WATCH b", "WATCH a", "SELECT 1; WATCH a; SELECT 0"] {
            lines(client, "WATCH a");
            lines(other, "SET a 5");
            assert!(!is_applied(client, &format!("{later}; MULTI; SET a 90; EXEC")), "{later}");
            lines(client, "WATCH a; WATCH b; WATCH c");
            lines(other, "SET b 5");
            assert!(!is_applied(client, &format!("{later}; MULTI; SET a 90; EXEC")), "{later}");
        }
        lines(client, "WATCH a");
        assert_eq!(client.line("EXEC").expect("a reply").error_code(), Some("ERR"));
        lines(other, "SET a 5");
        assert!(!is_applied(client, "MULTI; SET a 90; EXEC"), "EXEC without MULTI ends no watch");
    }
    let client = &mut connect(cluster.address(3));
    for leaders in [&[2][..], &[2, 1]] {
        lead(&cluster, 1);
        lines(client, "WATCH a");
        lead(&cluster, 2);
        lines(other, "SET a 5");
        leaders.iter().for_each(|node| lead(&cluster, *node));
        assert!(!is_applied(client, "WATCH b; MULTI; SET a 90; EXEC"), "{leaders:?}");
    }
    assert_eq!(lines(other, "GET a").text().as_deref(), Some("5"));
    lines(client, "WATCH a");
    [2, 3, 1].into_iter().for_each(|node| lead(&cluster, node));
    assert!(is_applied(client, "MULTI; SET a 90; EXEC"), "a planned move keeps a watch");
}

#[test]
fn pipelined_watches_take_effect_in_their_order() {
    let cluster = three();
    for node in 1..=3 {
        let client = &mut connect(cluster.address(node));
        for (before, is_unchanged) in [
            ("WATCH w", true),
            ("WATCH w; GET w; WATCH v", true),
            ("SET w 0; WATCH w", true),
            ("WATCH w; MULTI; SET w 2; EXEC; WATCH w", true),
            ("WATCH w; SET w 0; UNWATCH; WATCH w", true),
            ("WATCH w; SET w 0; MULTI; DISCARD", true),
            ("WATCH w; SET w 0; RESET", true),
            ("WATCH w; SET w 0", false),
            ("WATCH w; SET w 0; WATCH w", false),
        ] {
            // A change of leader may break a watch, so one of three tries must succeed.
            let commands = format!("{before}; MULTI; SET w 1; EXEC");
            assert_eq!((0..3).any(|_| is_applied(client, &commands)), is_unchanged, "{before} at {node}");
        }
    }
}

/// Watches that stayed with the leader would push the oldest one out of its 16 MiB.
#[test]
fn watches_that_have_ended_take_no_room() {
    let cluster = start(Options { nodes: 1, groups: Some(2), shards: 2, ..Options::default() });
    let keys: Vec<String> = (0..100).map(|number| format!("{{a}}{number:060000}")).collect();
    let watch = format!("WATCH {}", keys.join(" "));
    let oldest = &mut connect(cluster.address(1));
    lines(oldest, "WATCH {a}; SET {a}n 0");
    for end in ["UNWATCH", "MULTI; INCR {a}n; EXEC", "MULTI; DISCARD", "RESET", "QUIT"] {
        let mut kept = Vec::new();
        for _ in 0..3 {
            let mut client = connect(cluster.address(1));
            lines(&mut client, &format!("{watch}; {end}"));
            if end == "QUIT" {
                assert_eq!(client.receive_to_end().expect("it closes"), b"");
            }
            kept.push(client);
        }
    }
    assert_eq!(lines(oldest, "MULTI; INCR {a}n; EXEC").items(), Some(&[Value::Integer(4)][..]));
}

#[test]
fn a_watch_that_is_refused_lets_no_transaction_through() {
    let cluster = start(Options {
        nodes: 1,
        groups: Some(2),
        redirect: testkit::process::Redirect::Moved,
        ..Options::default()
    });
    let client = &mut connect(cluster.address(1));
    for before in ["PING", "WATCH a"] {
        lines(client, before);
        assert_eq!(client.line("WATCH a b").expect("a reply").error_code(), Some("CROSSSLOT"));
        assert!(!is_applied(client, "WATCH a; MULTI; SET a 1; EXEC"), "{before}");
    }
    assert!(is_applied(client, "WATCH a; MULTI; SET a 1; EXEC"));
}

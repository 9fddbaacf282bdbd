//! No reply is lost to its size or to a slow reader: at the leader, through a follower, through another shard.

use std::time::Duration;

use ringraft_tests::steps::{call, connect, start};
use testkit::client::{Client, Value, encode};
use testkit::needs;
use testkit::process::{Cluster, Options, Share};

/// Keys of the first and of the second group.
const KEYS: [&[u8]; 2] = [b"b", b"a"];

fn two_groups_on_two_shards(share: Share) -> Cluster {
    let args = vec!["--deadline".to_owned(), "20s".to_owned()];
    start(Options {
        shards: 2,
        groups: Some(2),
        args,
        share,
        has_small_segments: false,
        ..Options::default()
    })
}

/// A connection to the second shard of a node, whose small replies have opened its window wide.
fn pooled(cluster: &Cluster, node: u16) -> Client {
    let connect = || Client::connect(cluster.address(node), Duration::from_secs(60)).expect("it is up");
    let mut client = std::iter::repeat_with(connect)
        .take(100)
        .find_map(|mut client| {
            let info = client.line("INFO ringraft").expect("an answer").text()?;
            info.contains("ringraft_shard:1\r\n").then_some(client)
        })
        .expect("the shards get the connections in turn");
    let replies = client.pipeline(&vec![vec![&b"GET"[..], b"missing"]; 3000]).expect("all replies");
    assert!(replies.iter().all(|reply| *reply == Value::Null));
    client
}

fn value(number: usize, bytes: usize) -> Vec<u8> {
    format!("{number:010}").repeat(bytes / 10).into()
}

#[track_caller]
fn expect_bulk(client: &mut Client, expected: &[u8]) {
    match client.receive().expect("the connection lives") {
        Value::Bulk(bytes) => assert!(bytes == expected, "another value of {} bytes", bytes.len()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_pipeline_gets_every_large_reply_whatever_its_earlier_replies_were() {
    const BYTES: usize = 200_000;
    let (cluster, count) = (two_groups_on_two_shards(Share::HalfCore), needs::size(200, 1000));
    let leader = cluster.status(1).expect("it is up").groups[1].leader.expect("there is one");
    let leader = u16::try_from(leader).expect("a node's id");
    for node in [leader, leader % 3 + 1] {
        let (client, queue) = (&mut connect(cluster.address(node)), KEYS[0]);
        for number in 0..count {
            call(client, &[b"RPUSH", queue, &value(number, BYTES)]);
        }
        let client = &mut pooled(&cluster, node);
        client.send(&encode(&[b"LPOP", queue]).repeat(count)).expect("it is up");
        (0..count).for_each(|number| expect_bulk(client, &value(number, BYTES)));

        // The write behind the reads must not overtake them, although they are repeated.
        for key in KEYS {
            let (client, large) = (&mut pooled(&cluster, node), value(7, BYTES));
            call(client, &[b"SET", key, &large]);
            let commands = [encode(&[b"GET", b"missing"]).repeat(100), encode(&[b"GET", key]).repeat(count)];
            let client = &mut pooled(&cluster, node);
            client.send(&[commands.concat(), encode(&[b"DEL", key])].concat()).expect("it is up");
            (0..100).for_each(|_| assert_eq!(client.receive().expect("a reply"), Value::Null));
            (0..count).for_each(|_| expect_bulk(client, &large));
            assert_eq!(client.receive().expect("a reply"), Value::Integer(1));
        }
    }
}

/// The most memory that a node's process has had.
fn peak_mib(cluster: &Cluster, node: u16) -> u64 {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", cluster.process_id(node).expect("it runs")));
    let status = status.expect("a living process has one");
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("Linux says so");
    kib.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") >> 10
}

#[test]
fn a_slow_reader_is_held_back_in_bounded_memory_and_stops_no_other_client() {
    let (cluster, large) = (two_groups_on_two_shards(Share::HalfCore), value(1, 256 << 10));
    call(&mut connect(cluster.address(1)), &[b"SET", KEYS[0], &large]);
    let mut slow: Vec<Client> = cluster.ids().map(|node| pooled(&cluster, node)).collect();
    let before = cluster.ids().map(|node| peak_mib(&cluster, node)).max().expect("three nodes");
    for client in &mut slow {
        client.send(&encode(&[b"GET", KEYS[0]]).repeat(8000)).expect("it is up");
    }
    for round in 1..=100 {
        slow.iter_mut().for_each(|client| expect_bulk(client, &large));
        let other = &mut connect(cluster.address(1 + round % 3));
        assert_eq!(call(other, &[b"INCR", b"{b}counter"]), Value::Integer(round.into()));
    }
    for node in cluster.ids() {
        let peak = peak_mib(&cluster, node);
        assert!(peak < before + 400, "node {node}: {before} MiB, then {peak} MiB, for 2 GiB of replies");
    }
}

#[test]
fn a_reply_longer_than_a_frame_comes_through_every_node_in_both_protocols() {
    const BYTES: usize = 4 << 20;
    let cluster = two_groups_on_two_shards(needs::size(Share::HalfCore, Share::Machine));
    let count = needs::size(10, 120);
    let terms = || cluster.status(1).expect("it is up").groups.iter().map(|group| group.term).sum::<u64>();
    for (number, key) in KEYS.into_iter().enumerate() {
        call(&mut connect(cluster.address(1)), &[b"SET", key, &value(number, BYTES)]);
    }
    let before = terms();
    // The keys of one group, and of both.
    for (node, groups) in cluster.ids().flat_map(|node| [(node, 1), (node, 2)]) {
        let client = &mut connect(cluster.address(node));
        call(client, &[b"HELLO", [b"2", b"3"][usize::from(node) % 2]]);
        let keys = (0..count).map(|place| KEYS[place % groups]);
        let command: Vec<&[u8]> =
            [&b"MGET"[..]].into_iter().chain(keys).chain([&b"{b}missing"[..]]).collect();
        let expected = (0..count).map(|place| Value::Bulk(value(place % groups, BYTES))).chain([Value::Null]);
        assert!(call(client, &command) == Value::Array(expected.collect()), "node {node}, {groups} groups");
    }
    assert_eq!(terms(), before, "no election");
}

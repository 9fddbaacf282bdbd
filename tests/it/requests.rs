//! Requests are answered, and answered rightly: at a planned stop, in long pipelines, with large values, beyond the limits.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use testkit::client::{Client, Value, encode};
use testkit::needs;
use testkit::poll;
use testkit::process::{Cluster, Options, Share};

/// Within this everything here is answered, on a busy machine too.
const PATIENCE: Duration = Duration::from_secs(60);

fn cluster(nodes: u16, shards: u16) -> Cluster {
    started(&Options { nodes, shards, has_small_segments: false, ..Options::default() })
}

fn started(options: &Options) -> Cluster {
    let cluster = Cluster::start(options).unwrap_or_else(|error| panic!("{error}"));
    cluster.wait_leaders(PATIENCE).unwrap_or_else(|error| panic!("{error}"));
    cluster
}

fn connect(address: SocketAddr) -> Client {
    Client::connect(address, PATIENCE).expect("it is up")
}

fn ok() -> Value {
    Value::Simple("OK".into())
}

/// Adds to a counter until the connection ends: how often it was acknowledged.
fn count(address: SocketAddr, key: &str) -> i64 {
    let (mut client, mut acknowledged) = (connect(address), 0);
    loop {
        match client.line(&format!("INCR {key}")) {
            Ok(Value::Integer(_)) => acknowledged += 1,
            Ok(other) => panic!("{other:?}"),
            Err(_) => return acknowledged,
        }
    }
}

#[test]
fn a_planned_stop_answers_whatever_was_applied() {
    // A stop waits only for a moment, so the syncs of other clusters would leave writes with an unknown outcome.
    let mut cluster = started(&Options { nodes: 3, shards: 2, share: Share::Machine, ..Options::default() });
    for round in 0..4_u16 {
        let (stopped, other) = (1 + round % 3, 1 + (round + 1) % 3);
        let keys: Vec<String> = (0..12).map(|client| format!("n{round}-{client}")).collect();
        let addresses = cluster.shard_addresses(stopped);
        let counting: Vec<_> = keys
            .iter()
            .zip(addresses.iter().cycle())
            .map(|(key, address)| {
                let (key, address) = (key.clone(), *address);
                std::thread::spawn(move || count(address, &key))
            })
            .collect();
        let mut reader = connect(cluster.address(other));
        let mut read = |key: &str| match reader.line(&format!("GET {key}")) {
            Ok(Value::Bulk(number)) => String::from_utf8_lossy(&number).parse().unwrap_or(0),
            _ => 0_i64,
        };
        let all_count = poll::until(Instant::now() + PATIENCE, || keys.iter().all(|key| read(key) > 20));
        assert!(all_count, "nobody is served");
        let status = cluster.stop(stopped).expect("it ends in time");
        assert!(status.success(), "{status}");
        for (key, counting) in keys.iter().zip(counting) {
            let acknowledged = counting.join().expect("it counts or ends");
            assert_eq!(read(key), acknowledged, "{key}, round {round}");
        }
        cluster.start_node(stopped).expect("it starts again");
        cluster.wait_leaders(PATIENCE).expect("all groups are led");
    }
}

#[test]
fn large_writes_are_slowed_down_and_not_refused() {
    // The writes of other tests can stall the disk until the leader steps down.
    let cluster =
        started(&Options { has_small_segments: false, share: Share::Machine, ..Options::default() });
    let value = vec![b'v'; 512 << 10];
    for id in cluster.ids() {
        let keys: Vec<String> = (0..60).map(|number| format!("{id}-{number}")).collect();
        let sets: Vec<Vec<&[u8]>> = keys.iter().map(|key| vec![b"SET", key.as_bytes(), &value]).collect();
        let replies = connect(cluster.address(id)).pipeline(&sets).expect("all answers");
        assert!(replies.iter().all(|reply| *reply == ok()), "node {id}: {replies:?}");
    }
    let address = cluster.address(2);
    let writers: Vec<_> = (0..50)
        .map(|number| {
            std::thread::spawn(move || {
                let (key, value) = (format!("w{number}"), vec![b'v'; 1_000_000]);
                connect(address).call(&[b"SET", key.as_bytes(), &value]).expect("an answer")
            })
        })
        .collect();
    let replies: Vec<Value> = writers.into_iter().map(|writer| writer.join().expect("it writes")).collect();
    assert!(replies.iter().all(|reply| *reply == ok()), "{replies:?}");
}

#[test]
fn a_value_may_be_larger_than_the_whole_log() {
    let args = ["--segment-bytes", "1048576", "--log-bytes-max", "8388608"].map(Into::into).into();
    let mut cluster = started(&Options { args, share: Share::Machine, ..Options::default() });
    let values = b"abc".map(|byte| vec![byte; 10 << 20]);
    for (id, value) in cluster.ids().zip(&values) {
        assert_eq!(connect(cluster.address(id)).call(&[b"SET", &value[..1], value]).ok(), Some(ok()));
    }
    cluster.kill_all();
    cluster.start_all().expect("they start again");
    cluster.wait_leaders(PATIENCE).expect("all groups are led");
    for value in values {
        let read = connect(cluster.address(1)).call(&[b"GET", &value[..1]]).ok();
        assert!(read == Some(Value::Bulk(value)), "a value is lost");
    }
}

#[test]
fn who_sends_a_long_pipeline_before_it_reads_is_answered() {
    let cluster = cluster(1, 1);
    let (key, value) = ([b'k'; 400], [b'v'; 100]);
    let mut client = connect(cluster.address(1));
    assert_eq!(client.call(&[b"SET", &key, &value]).ok(), Some(ok()));
    let request = encode(&[b"GET", &key]);
    let count = (80 << 20) / request.len();
    client.send(&request.repeat(count)).expect("the server takes all of it");
    for at in 0..count {
        let reply = client.receive().expect("an answer to each");
        assert!(matches!(&reply, Value::Bulk(bytes) if bytes[..] == value), "answer {at} is {reply:?}");
    }
    assert_eq!(client.line("PING").ok(), Some(Value::Simple("PONG".into())));
}

/// The error that a request gets, on a connection that then goes on.
fn refused(client: &mut Client, args: &[&[u8]]) -> String {
    let reply = client.call(args).expect("an answer, not the end of the connection");
    let Value::Error(text) = reply else { panic!("{reply:?}") };
    assert_eq!(client.line("PING").ok(), Some(Value::Simple("PONG".into())), "after {text}");
    text
}

#[test]
fn beyond_a_limit_the_error_names_it_and_arrives() {
    let cluster = cluster(1, 1);
    let address = cluster.address(1);
    let mut client = connect(address);
    let large = vec![b'v'; 20_000_000];
    assert!(refused(&mut client, &[b"PUBLISH", b"big", &large]).contains("at most 16 MiB"));
    client
        .pipeline(&[vec![b"MULTI"], vec![b"SET", b"half", b"1"], vec![b"RPUSH", b"big", &large]])
        .expect("replies");
    assert!(refused(&mut client, &[b"EXEC"]).starts_with("EXECABORT"));
    assert!(refused(&mut client, &[b"SET", &large[..(64 << 10) + 1], b"v"]).contains("65536 bytes"));
    let part = &large[..4 << 20];
    let channels = [vec![&b"SUBSCRIBE"[..]], vec![part; 17]].concat();
    assert!(refused(&mut client, &channels).contains("at most 64 MiB"));
    let many = [vec![&b"DEL"[..]], vec![&b"x"[..]; 1 << 20]].concat();
    assert!(refused(&mut client, &many).contains("at most 1048576 arguments"));
    // After an error in the protocol nothing can follow, but it is read before the end.
    for endless in [&b"x"[..], b"*1\r\n$1\r\nx\r\n*1\r\n:"] {
        let mut client = connect(address);
        client.send(&[endless, &vec![b'1'; 30 << 20]].concat()).expect("all is taken");
        let said = client.receive_to_end().expect("an orderly end");
        assert!(String::from_utf8_lossy(&said).contains("-ERR Protocol error: "), "{}", said.escape_ascii());
    }
}

#[test]
fn redis_tools_are_told_why_a_value_is_refused() {
    let cluster = cluster(1, 1);
    let port = cluster.address(1).port().to_string();
    let run = |program: &str, args: &[&str], input: &[u8]| {
        let program = needs::program(program)?;
        let mut command = Command::new(program);
        command
            .args(["-p", &port])
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("it is installed");
        child.stdin.take().expect("piped").write_all(input).expect("it reads its input");
        let (mut out, mut errors) = (String::new(), String::new());
        child.stdout.take().expect("piped").read_to_string(&mut out).expect("text");
        child.stderr.take().expect("piped").read_to_string(&mut errors).expect("text");
        child.wait().expect("it ends");
        Some(out + &errors)
    };
    let large = vec![b'v'; 20_000_000];
    if let Some(said) = run("redis-cli", &["-x", "rpush", "big"], &large) {
        assert!(said.contains("at most 16 MiB"), "{said:?}");
    }
    if let Some(said) =
        run("redis-benchmark", &["-t", "lpush", "-d", "20000000", "-n", "4", "-c", "2", "-q"], b"")
    {
        assert!(said.contains("at most 16 MiB"), "{said:?}");
    }
}

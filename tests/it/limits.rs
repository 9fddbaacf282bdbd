//! Requests at the limits of replies and of memory, on real nodes: refused whole or answered, and no node ends.

use std::time::{Duration, Instant};

use ringraft_tests::released;
use testkit::client::{Client, Value, encode};
use testkit::process::{Cluster, Options, Spec};
use testkit::{needs, poll};

use crate::containers::Limited;

const PATIENCE: Duration = Duration::from_secs(120);
const MIB: usize = 1 << 20;

fn options() -> Options {
    Options {
        groups: Some(1),
        args: ["--deadline", "60s"].map(String::from).into(),
        has_small_segments: false,
        ..Options::default()
    }
}

fn connect(cluster: &Cluster, id: u16) -> Client {
    Client::connect(cluster.address(id), PATIENCE).unwrap()
}

/// Sends commands that are parted by semicolons in one write, and returns their replies.
fn pipeline(client: &mut Client, lines: &str) -> Vec<Value> {
    let commands: Vec<Vec<&[u8]>> =
        lines.split(';').map(|line| line.split(' ').map(str::as_bytes).collect()).collect();
    client.pipeline(&commands).unwrap()
}

fn last(client: &mut Client, lines: &str) -> Value {
    pipeline(client, lines).pop().unwrap()
}

/// Makes the list `q` of 40 elements of 1 MiB.
fn push_40_mib(client: &mut Client) {
    client.send(&encode(&[b"RPUSH", b"q", &[b'x'; MIB]]).repeat(40)).unwrap();
    (1..=40).for_each(|len| assert_eq!(client.receive().unwrap(), Value::Integer(len)));
}

fn is_refusal(reply: &Value, words: &str) -> bool {
    matches!(reply, Value::Error(error) if error.contains(words))
}

fn lead_at(cluster: &Cluster, id: u16) {
    let leads = || {
        let _asked = cluster.ask(&format!("RINGRAFT TRANSFER 1 {id}"));
        cluster
            .status(id)
            .is_ok_and(|status| status.groups.iter().any(|of| (of.group, of.leader) == (1, Some(id.into()))))
    };
    assert!(poll::until(Instant::now() + PATIENCE, leads), "node {id} leads");
}

#[test]
fn pipelines_and_a_follower_that_catches_up_may_exceed_a_segment() {
    let mut options = options();
    options.args.extend(["--segment-bytes", "65536"].map(String::from));
    let mut cluster = Cluster::start(&options).unwrap();
    cluster.wait_leaders(PATIENCE).unwrap();
    lead_at(&cluster, 1);
    cluster.kill(3);
    let mut client = connect(&cluster, 1);
    client.send(&encode(&[b"RPUSH", b"q", &[b'x'; 1000]]).repeat(600)).unwrap();
    (1..=600).for_each(|len| assert_eq!(client.receive().unwrap(), Value::Integer(len)));
    cluster.start_node(3).unwrap();
    lead_at(&cluster, 3);
    assert_eq!(connect(&cluster, 3).line("LLEN q").unwrap(), Value::Integer(600));
}

#[test]
fn a_transaction_drains_a_long_list_through_leader_and_follower() {
    let cluster = Cluster::start(&options()).unwrap();
    cluster.wait_leaders(PATIENCE).unwrap();
    lead_at(&cluster, 1);
    // The list gets its name from an entry that is not applied when the transaction is screened.
    for (id, lines) in [(1, "RENAME q r;MULTI;LRANGE r 0 -1;DEL r;EXEC"), (2, "MULTI;LPOP q 99;INCR n;EXEC")]
    {
        let mut client = connect(&cluster, id);
        push_40_mib(&mut client);
        let reply = last(&mut client, lines);
        let [list, done] = reply.items().unwrap() else { panic!("two replies") };
        assert_eq!((list.items().map(<[_]>::len), done), (Some(40), &Value::Integer(1)), "{lines}");
        assert_eq!(client.line("EXISTS q r").unwrap(), Value::Integer(0));
    }
}

#[test]
fn in_a_cluster_of_two_releases_such_a_transaction_is_refused_whole() {
    let Some(old) = released::SECOND.server() else { return };
    let mut cluster = Cluster::prepare(&options()).unwrap();
    cluster.launch_as(3, Spec { program: old, ..cluster.spec(3) }).unwrap();
    (1..=2).for_each(|id| cluster.launch(id).unwrap());
    (1..=3).for_each(|id| drop(cluster.wait_ready(id).unwrap()));
    cluster.wait_leaders(PATIENCE).unwrap();
    lead_at(&cluster, 1);
    let mut client = connect(&cluster, 1);
    let has_lists = || client.line("LLEN q").unwrap() == Value::Integer(0);
    assert!(poll::until(Instant::now() + PATIENCE, has_lists), "the cluster reaches level 2");
    push_40_mib(&mut client);
    for id in 1..=3 {
        lead_at(&cluster, 1);
        let mut client = connect(&cluster, id);
        let reply = last(&mut client, "RENAME q r;MULTI;LRANGE r 0 -1;DEL r;EXEC");
        assert!(is_refusal(&reply, "longer than 32 MiB"), "through node {id}");
        let reply = last(&mut client, "RENAME r q;MULTI;LPOP q 2;SORT q ALPHA LIMIT 0 1 STORE s;INCR n;EXEC");
        assert_eq!(reply.items().unwrap()[2], Value::Integer(id.into()));
    }
    // The old release has applied the same, and answers the reads that this one makes of writing commands.
    lead_at(&cluster, 3);
    let replies = pipeline(&mut connect(&cluster, 1), "LLEN q;LLEN s;GETEX n;SORT none");
    let expected =
        [Value::Integer(34), Value::Integer(1), Value::Bulk(b"3".into()), Value::Array(Vec::new())];
    assert_eq!(replies, expected);
}

/// A node with 400 MiB, and its control group.
fn small_node() -> Option<(Cluster, Limited)> {
    let limited = Limited::new(400 << 20)?;
    let cluster = Cluster::start(&Options { nodes: 1, places: vec![limited.place()], ..options() }).unwrap();
    cluster.wait_leaders(PATIENCE).unwrap();
    Some((cluster, limited))
}

fn restart(cluster: &mut Cluster) -> Client {
    cluster.kill(1);
    cluster.start_node(1).unwrap();
    cluster.wait_leaders(PATIENCE).unwrap();
    connect(cluster, 1)
}

#[test]
fn short_commands_that_make_large_values_do_not_end_a_small_node() {
    let Some((mut cluster, limited)) = small_node() else { return };
    let mut client = connect(&cluster, 1);
    client.line("SETRANGE sparse 16000000 x").unwrap();
    let writes = (0..40).map(|key| format!("BITOP NOT k{key} sparse")).collect::<Vec<_>>().join(";");
    assert!(is_refusal(
        &last(&mut client, &format!("MULTI;{writes};EXEC")),
        "OOM the request needs more than 80 MiB"
    ));
    let script = b"for key = 1, 1000 do redis.call('bitop', 'not', key, 'sparse') end";
    assert!(is_refusal(&client.call(&[b"EVAL", script, b"0"]).unwrap(), "OOM the request needs more"));
    assert_eq!(client.line("DBSIZE").unwrap(), Value::Integer(1));
    assert_eq!(pipeline(&mut client, &writes), vec![Value::Integer(16_000_001); 40]);
    assert_eq!(restart(&mut cluster).line("STRLEN k39").unwrap(), Value::Integer(16_000_001));
    drop((cluster, limited));
}

/// With `RINGRAFT_LONG` the collections have 5 million elements.
#[test]
fn commands_on_large_collections_do_not_end_a_small_node() {
    let Some((mut cluster, limited)) = small_node() else { return };
    let (len, width) = needs::size((20_000, 5000), (5_000_000, 16));
    let mut client = connect(&cluster, 1);
    for first in (0..len).step_by(1000) {
        let members: Vec<String> = (first..first + 1000).map(|at| format!("{at:0width$}")).collect();
        let added = client.line(&format!("SADD s {}", members.join(" "))).unwrap();
        assert_eq!(added, Value::Integer(1000));
    }
    let pop = format!("SPOP s {len}");
    for line in [
        "SUNIONSTORE d s",
        "ZUNIONSTORE d 1 s",
        "COPY s d",
        "SORT s ALPHA STORE d",
        "SMEMBERS s",
        "DUMP s",
        &pop,
    ] {
        assert!(is_refusal(&client.line(line).unwrap(), " MiB"), "{line}");
    }
    let replies = pipeline(&mut restart(&mut cluster), "SCARD s;EXISTS d");
    assert_eq!(replies, [Value::Integer(len), Value::Integer(0)]);
    drop((cluster, limited));
}

//! Ordinary programs, unmodified, do their main job with a cluster as with one Redis. They stand in `programs/`: a file for each
//! kind and language.
//!
//! redis-py's client-side cache runs with its demand for Redis 7.4 lowered.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ringraft_tests::steps;
use testkit::client::{Client, Value};
use testkit::needs;
use testkit::process::{Cluster, Options, free_ports};

/// Each program has a limit of its own; this one ends a whole file of them, with its child processes.
const FILE_SECONDS: &str = "600";

/// The path in an environment variable, or a notice.
pub fn setting(need: &str, variable: &str) -> Option<PathBuf> {
    let path = std::env::var_os(variable).map(PathBuf::from);
    if path.is_none() {
        needs::skip(need, format_args!("{variable} is not set (see docs/internals/testing.md)"));
    }
    path
}

/// Runs the programs of a kind with one group and with many, and in a long run while groups split and merge, and while nodes come and go.
fn run(kind: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("it/programs").join(kind);
    let python = setting("python-packages", "RINGRAFT_PYTHON")
        .map(|python| [python, "-B".into(), file.with_extension("py")]);
    let node = setting("node-packages", "RINGRAFT_NODE_PACKAGES")
        .map(|packages| ["node".into(), file.with_extension("mjs"), packages]);
    let commands = Vec::from_iter(python.into_iter().chain(node));
    if commands.is_empty() {
        return;
    }
    // Other tests may stall the disk for so long that a leader is replaced. In a long run, a request waits for the locks of a script
    // that deletes 200,000 jobs.
    let args = ["--deadline", needs::size("20s", "60s")];
    if needs::size(false, true) {
        super::growing::beside_growth(&args, |nodes| run_through(&commands, nodes, "nodes that come and go"));
    }
    for (groups, moves) in [(1, false), (16, false), (1, true)].into_iter().take(needs::size(2, 3)) {
        let cluster = Cluster::start(&Options {
            args: args.map(String::from).into(),
            groups: Some(groups),
            ..Options::default()
        })
        .unwrap_or_else(|error| panic!("{error}"));
        cluster.wait_leaders(Duration::from_secs(20)).unwrap_or_else(|error| panic!("{error}"));
        let nodes = [2, 3].map(|id| cluster.address(id));
        let run_all = || run_through(&commands, &nodes, &format!("{groups} groups"));
        if moves {
            println!("beside {} moves", super::groups::beside_moves(&cluster, run_all));
        } else {
            run_all();
        }
    }
}

/// Runs the programs of both languages, each language through another node.
fn run_through(commands: &[[PathBuf; 3]], nodes: &[SocketAddr], setting: &str) {
    // The programs expect no keys of an earlier round.
    steps::lines(&mut steps::connect(nodes[0]), "FLUSHALL");
    for (words, node) in commands.iter().zip(nodes) {
        let mut command = Command::new("timeout");
        command.arg(FILE_SECONDS).args(words).arg(node.port().to_string());
        let output = command.env("FREE_PORT", free_ports(1).to_string()).output().expect("timeout runs");
        let (text, errors) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(
            output.status.success() && text.ends_with("all good\n"),
            "{words:?}, {setting}: {text}\n{errors}"
        );
        print!("{text}");
    }
    println!("they work with {setting}");
}

#[test]
fn caches_and_sessions_keep_their_values() {
    run("caches");
}

#[test]
fn locks_and_limits_hold() {
    run("locks");
}

#[test]
fn task_queues_run_their_tasks() {
    run("queues");
}

#[test]
fn web_servers_exchange_messages() {
    run("messages");
}

#[test]
fn clients_use_all_types() {
    run("structures");
}

/// The texts of a reply's items.
fn texts(reply: &Value) -> Vec<String> {
    reply.items().unwrap_or_default().iter().filter_map(Value::text).collect()
}

#[test]
fn a_message_reaches_subscribers_at_all_shards_of_all_nodes() {
    let cluster = Cluster::start(&Options { shards: 2, ..Options::default() }).expect("a cluster");
    cluster.wait_leaders(Duration::from_secs(20)).expect("leaders");
    let addresses: Vec<_> = cluster.ids().flat_map(|id| cluster.shard_addresses(id)).collect();
    let connect = |address| Client::connect(address, Duration::from_secs(10)).expect("a connection");
    let mut subscribers: Vec<Client> = addresses.iter().copied().map(connect).collect();
    for subscriber in &mut subscribers {
        subscriber.line("SUBSCRIBE news").expect("a subscription");
    }
    let mut expect = |message: &str| {
        for subscriber in &mut subscribers {
            assert_eq!(texts(&subscriber.receive().expect("a message")), ["message", "news", message]);
        }
    };
    for (number, address) in addresses.iter().enumerate() {
        let message = format!("number-{number}");
        let mut client = connect(*address);
        assert_eq!(client.line(&format!("PUBLISH news {message}")).unwrap(), Value::Integer(6));
        expect(&message);
        for line in ["MULTI", "SET key value", "PUBLISH news together", "EXEC"] {
            client.line(line).unwrap();
        }
        expect("together");
    }
}

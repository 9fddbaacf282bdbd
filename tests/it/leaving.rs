//! A client that has left: its commands run, it takes no element, and it is freed.

use std::io::Write;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use fastrand::Rng;
use ringraft::cli::certificates::Certificates;
use ringraft_tests::core_sim::trace::Trace;
use ringraft_tests::node_sim::{connection_scripts, run};
use ringraft_tests::steps::start;
use testkit::client::{Client, Value};
use testkit::needs;
use testkit::process::{Cluster, Options, data_dir};

use crate::closing::{client, soon};

fn simulated(seeds: u64, play: fn(Rng, Trace)) {
    (0..seeds).for_each(|seed| run::script(seed, &Trace::silent(), play).unwrap());
}

#[test]
fn a_pipeline_outlives_its_client() {
    simulated(3, connection_scripts::a_pipeline_outlives_its_client);
}

#[test]
fn a_wait_ends_with_its_replicas_or_its_client() {
    simulated(3, connection_scripts::a_wait_ends_with_its_replicas_or_its_client);
}

#[test]
fn a_burst_of_long_replies_closes_no_client() {
    simulated(1, connection_scripts::a_burst_of_long_replies_closes_no_client);
}

fn one_node(args: Vec<String>) -> Cluster {
    start(Options { nodes: 1, args, ..Options::default() })
}

/// Waits until the node has this many clients beside `observer`, and this many of them are blocked.
fn await_clients(observer: &mut Client, connected: usize, blocked: usize) {
    let lines = [format!("connected_clients:{}\r", connected + 1), format!("\nblocked_clients:{blocked}\r")];
    soon(&lines.concat(), || {
        let info = observer.line("INFO clients").unwrap().text().unwrap();
        lines.iter().all(|line| info.contains(line))
    });
}

/// 300 transactions, of which each pushes a job.
fn transactions() -> String {
    "MULTI\r\nRPUSH jobs j\r\nEXEC\r\n".repeat(300)
}

#[test]
fn all_commands_of_a_sender_that_reads_nothing_are_run() {
    let cluster = start(Options { shards: 2, groups: Some(2), ..Options::default() });
    for node in cluster.ids() {
        let mut observer = client(cluster.address(node), &["DEL jobs last"]);
        let commands = format!("{}BLPOP jobs 0\r\nSET last run\r\n", transactions());
        client(cluster.address(node), &["PING"]).send(commands.as_bytes()).unwrap();
        soon("the last command", || observer.line("EXISTS last").unwrap() == Value::Integer(1));
        assert_eq!(observer.line("LLEN jobs").unwrap(), Value::Integer(300), "at node {node}");
        await_clients(&mut observer, 0, 0);
    }
}

#[test]
fn all_commands_of_such_a_sender_are_run_under_tls() {
    const SENDER: &str = "\
import socket, ssl, sys
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname = False
context.load_verify_locations(sys.argv[2])
with context.wrap_socket(socket.create_connection(('127.0.0.1', int(sys.argv[1])))) as server:
    server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    server.sendall(b'PING\\r\\n')
    server.recv(100)
    server.sendall(sys.stdin.buffer.read())
";
    let Some(python) = needs::program("python3") else { return };
    let dir = data_dir().unwrap();
    let tls = Certificates::make(dir.path()).unwrap();
    let cluster = one_node(vec![
        format!("--tls-cert={}", tls.cert.display()),
        format!("--tls-key={}", tls.key.display()),
    ]);
    let (address, mut sender) = (cluster.address(1), Command::new(python));
    sender.args(["-c", SENDER, &address.port().to_string()]).arg(&tls.ca).stdin(Stdio::piped());
    let mut sender = sender.spawn().unwrap();
    sender.stdin.take().unwrap().write_all(transactions().as_bytes()).unwrap();
    assert!(sender.wait().unwrap().success());
    let mut observer = client(address, &[]);
    await_clients(&mut observer, 0, 0);
    assert_eq!(observer.line("LLEN jobs").unwrap(), Value::Integer(300));
}

#[test]
fn a_client_that_has_left_is_freed_whatever_it_waited_for() {
    let cluster = one_node(Vec::new());
    let mut observer = client(cluster.address(1), &[]);
    // Its end lies behind more input than a node reads ahead.
    let pop = format!("BLPOP jobs 0\r\n{}", format!("SET a {}\r\n", "x".repeat(60_000)).repeat(40));
    for commands in ["WAIT 1 0\r\n", "WAITAOF 1 1 0\r\n", &pop] {
        let mut waiting = client(cluster.address(1), &["SET a 1"]);
        waiting.send(commands.as_bytes()).unwrap();
        await_clients(&mut observer, 1, 1);
        drop(waiting);
        await_clients(&mut observer, 0, 0);
    }

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let migrate = format!("MIGRATE 127.0.0.1 {} a 0 3600000\r\n", silent.local_addr().unwrap().port());
    client(cluster.address(1), &[]).send(migrate.as_bytes()).unwrap();
    let _target = silent.accept().unwrap();
    await_clients(&mut observer, 0, 0);
    assert_eq!(observer.line("EXISTS a").unwrap(), Value::Integer(1));
}

#[test]
fn a_client_in_wait_is_blocked_and_can_be_unblocked() {
    let cluster = start(Options { shards: 2, groups: Some(2), ..Options::default() });
    let [mut observer, mut waiting] = [(); 2].map(|()| client(cluster.address(2), &[]));
    let Value::Integer(id) = waiting.line("CLIENT ID").unwrap() else { panic!("an id is a number") };
    for how in ["TIMEOUT", "ERROR"] {
        waiting.send(b"SET a 1\r\nSET b 1\r\nWAIT 3 0\r\nINCR b\r\n").unwrap();
        (0..2).for_each(|_| assert_eq!(waiting.receive().unwrap().error_code(), None));
        await_clients(&mut observer, 1, 1);
        assert!(observer.line("CLIENT LIST").unwrap().text().unwrap().contains(" flags=b "));
        assert_eq!(observer.line("GET b").unwrap(), Value::Bulk(b"1".into()), "later commands wait");
        assert_eq!(observer.line(&format!("CLIENT UNBLOCK {id} {how}")).unwrap(), Value::Integer(1));
        match waiting.receive().unwrap() {
            Value::Integer(count) => assert!(how == "TIMEOUT" && count <= 2),
            error => assert_eq!((how, error.error_code()), ("ERROR", Some("UNBLOCKED"))),
        }
        assert_eq!(waiting.receive().unwrap(), Value::Integer(2));
        await_clients(&mut observer, 1, 0);
    }
}

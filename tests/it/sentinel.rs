//! Every node answers as a Sentinel, and real Sentinel clients find another node when theirs is gone.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use testkit::client::{Client, Value};
use testkit::process::{Cluster, Options, free_ports};

use crate::closing::{client, soon};
use crate::programs::setting;

const PASSWORD: &str = "of-the-shop";
const LOGIN: &str = "AUTH of-the-shop";

/// A cluster with a password, whose nodes have Sentinel ports.
struct Site {
    cluster: Cluster,
    sentinels: Vec<SocketAddr>,
}

impl Site {
    fn start(options: Options) -> Site {
        let args = vec![format!("--password={PASSWORD}"), "--sentinel-masters=shop".into()];
        let cluster = Cluster::prepare(&Options { args, ..options }).unwrap();
        let sentinels = cluster.ids().map(|_| ([127, 0, 0, 1], free_ports(1)).into()).collect();
        let mut site = Site { cluster, sentinels };
        site.cluster.ids().for_each(|id| site.launch(id));
        site.cluster.ids().for_each(|id| site.wait_serves(id));
        site
    }

    fn sentinel(&self, id: u16) -> SocketAddr {
        self.sentinels[usize::from(id) - 1]
    }

    fn launch(&mut self, id: u16) {
        let mut spec = self.cluster.spec(id);
        spec.args.push(format!("--sentinel={}", self.sentinel(id)).into());
        self.cluster.launch_as(id, spec).unwrap();
        self.cluster.wait_ready(id).unwrap();
    }

    /// Waits until a node takes writes, and knows the Sentinel ports of the others.
    fn wait_serves(&self, id: u16) {
        let others = || ask(&mut client(self.sentinel(id), &[]), "SENTINEL SENTINELS shop");
        soon("the other Sentinels", || others().matches("flags sentinel").count() == 2);
        let write = || client(self.cluster.address(id), &[LOGIN]).line("SET k v").ok();
        soon("a write", || write() == Some(Value::Simple("OK".into())));
    }
}

/// The texts and numbers of a reply, at any depth, separated by spaces.
fn words(reply: &Value) -> String {
    match reply {
        Value::Array(items) => items.iter().map(words).collect::<Vec<_>>().join(" "),
        Value::Integer(number) => number.to_string(),
        other => other.text().unwrap_or_else(|| "nil".into()),
    }
}

fn ask(client: &mut Client, line: &str) -> String {
    words(&client.line(line).unwrap())
}

#[test]
fn a_node_is_named_until_it_stops_or_is_alone() {
    let mut site = Site::start(Options { shards: 2, groups: Some(2), ..Options::default() });
    let [one, two, three] = [1, 2, 3].map(|id| format!("127.0.0.1 {}", site.cluster.address(id).port()));
    let mut member = client(site.cluster.address(1), &[]);
    assert!(ask(&mut member, "SENTINEL MASTERS").starts_with("NOAUTH"));
    member.line(LOGIN).unwrap();
    assert_eq!(ask(&mut member, "SENTINEL GET-MASTER-ADDR-BY-NAME any"), one);
    assert_eq!(ask(&mut member, "ROLE"), format!("master 0 {two} 0 {three} 0"));
    assert!(ask(&mut member, "INFO replication").contains("role:master\r\nconnected_slaves:2"));
    assert_eq!(ask(&mut member, "SENTINEL REPLICAS any"), "", "all nodes call themselves masters");
    let port_of = |address: SocketAddr| format!("port {} ", address.port());
    assert!(ask(&mut member, "SENTINEL SENTINELS any").contains(&port_of(site.cluster.address(2))));

    let mut stranger = client(site.sentinel(1), &["CLIENT SETNAME app", "AUTH any", "RESET", LOGIN]);
    assert!(ask(&mut stranger, "SENTINEL SENTINELS any").contains(&port_of(site.sentinel(2))));
    assert!(ask(&mut stranger, "SENTINEL MASTERS").starts_with("name shop ip 127.0.0.1"));
    // StackExchange.Redis 2 sends only MASTERS first, and keeps its order only if it learns of all nodes.
    for (first, listed) in [("PING", 2), ("HELLO 3", 0), ("CLIENT SETINFO lib-name redis-py", 0)] {
        let replicas =
            ask(&mut client(site.sentinel(1), &[first, "SENTINEL MASTERS"]), "SENTINEL REPLICAS shop");
        assert_eq!((replicas.matches("flags slave").count(), replicas.is_empty()), (listed, listed == 0));
    }
    assert_eq!(ask(&mut client(site.sentinel(1), &[]), "SENTINEL REPLICAS shop"), "");
    assert!(!ask(&mut stranger, "INFO everything").contains("keys"));
    for line in ["GET k", "PUBLISH c m", "CLIENT LIST", "CONFIG GET *", "MULTI", "MONITOR", "RINGRAFT STATUS"]
    {
        assert!(ask(&mut stranger, line).ends_with("at the Sentinel port"), "{line}");
    }
    stranger.line("PSUBSCRIBE *").unwrap();
    let mut application = client(site.cluster.address(1), &[LOGIN, "PSUBSCRIBE app*", "PSUBSCRIBE +*"]);
    assert_eq!(ask(&mut member, "PUBLISH secret m"), "0");
    member.line("SUBSCRIBE +switch-master").unwrap();
    let mut elsewhere = client(site.sentinel(2), &["SUBSCRIBE +switch-master"]);
    assert_eq!(ask(&mut client(site.sentinel(2), &[]), "SENTINEL GET-MASTER-ADDR-BY-NAME shop"), one);

    site.cluster.stop(1).unwrap();
    for name in ["any", "shop"] {
        let switch = format!("+switch-master {name} {one} {two}");
        assert_eq!(words(&member.receive().unwrap()), format!("message {switch}"));
        assert_eq!(words(&elsewhere.receive().unwrap()), format!("message {switch}"));
        let old = format!("master {name} {one}");
        for event in [
            format!("+sdown {old}"),
            format!("+odown {old} #quorum 2/2"),
            "+new-epoch 1".into(),
            format!("+failover-end {old}"),
            switch,
        ] {
            assert_eq!(words(&stranger.receive().unwrap()), format!("pmessage * {event}"));
        }
    }
    assert_eq!(application.receive_to_end().unwrap(), b"");
    site.cluster.kill(3);
    assert_eq!(elsewhere.receive_to_end().unwrap(), b"");
    // The connections that a node has when it finds itself alone are closed.
    let ask_alone = |line| client(site.sentinel(2), &[]).line(line).ok().map(|reply| words(&reply));
    soon("a master that is down", || {
        ask_alone("SENTINEL MASTERS").is_some_and(|words| words.contains("s_down"))
    });
    soon("a closed connection in place of an address", || {
        ask_alone("SENTINEL GET-MASTER-ADDR-BY-NAME shop").is_none()
    });
}

#[test]
fn one_node_calls_itself_the_master_on_request_and_a_reluctant_one_is_passed_over() {
    let args = vec!["--single-master".into()];
    let mut cluster = Cluster::prepare(&Options { args, groups: Some(3), ..Options::default() }).unwrap();
    for id in cluster.ids() {
        let mut spec = cluster.spec(id);
        spec.args.push(format!("--leads={}", id != 1).into());
        cluster.launch_as(id, spec).unwrap();
    }
    cluster.ids().for_each(|id| _ = cluster.wait_ready(id).unwrap());
    cluster.wait_leaders(ringraft_tests::steps::PATIENCE).unwrap();
    let at = |id, line: &str| ask(&mut client(cluster.address(id), &[]), line);
    let masters = || Vec::from_iter(cluster.ids().filter(|id| at(*id, "ROLE").starts_with("master")));
    soon(
        "one master that leads",
        || matches!(masters()[..], [id @ 2..=3] if at(id, "INFO ringraft").contains("groups_led:3")),
    );
    let port = cluster.address(masters()[0]).port();
    assert_eq!(at(1, "ROLE"), format!("slave 127.0.0.1 {port} connected 0"));
    assert!(
        at(1, "INFO replication")
            .contains(&format!("role:slave\r\nmaster_host:127.0.0.1\r\nmaster_port:{port}"))
    );
    assert_eq!(at(1, "SENTINEL REPLICAS any").matches("flags slave").count(), 2);
    assert_eq!(at(1, "SET k v"), "OK");
    let (old, new) = if masters() == [2] { (2, 3) } else { (3, 2) };
    let mut early = client(cluster.address(new), &["PING"]);
    cluster.kill(old);
    assert_eq!(early.receive_to_end().unwrap(), b"", "a node whose role changes closes its connections");
    assert!(ask(&mut client(cluster.address(new), &[]), "ROLE").starts_with("master"));
}

/// A program of `programs/sentinel.*`. It ends with its input, or at its time limit.
struct Program(Child);

impl Program {
    fn start(words: &[&std::ffi::OsStr]) -> Program {
        let mut command = Command::new("timeout");
        Program(command.arg("120").args(words).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    /// Has its clients write, and returns the ports of their nodes.
    fn write(&mut self) -> Vec<u16> {
        writeln!(self.0.stdin.as_mut().unwrap()).unwrap();
        let mut lines = BufReader::new(self.0.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
        let line = lines.find(|line| line.starts_with("at ")).expect("the program goes on");
        line.split(' ').skip(1).map(|port| port.parse().unwrap()).collect()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ended = self.0.wait();
    }
}

#[test]
fn sentinel_clients_outlive_a_stop_and_a_kill_of_their_node() {
    let python = setting("python-packages", "RINGRAFT_PYTHON");
    let (Some(python), Some(packages)) = (python, setting("node-packages", "RINGRAFT_NODE_PACKAGES")) else {
        return;
    };
    let mut site = Site::start(Options::default());
    let ports = |all: &[SocketAddr]| {
        all.iter().map(|address| address.port().to_string()).collect::<Vec<_>>().join(",")
    };
    let (sentinels, clients) = (ports(&site.sentinels), ports(&site.cluster.addresses()));
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("it/programs/sentinel");
    let (py, mjs) = (file.with_extension("py"), file.with_extension("mjs"));
    let mut programs = [
        Program::start(&[
            python.as_ref(),
            "-B".as_ref(),
            py.as_ref(),
            PASSWORD.as_ref(),
            sentinels.as_ref(),
            clients.as_ref(),
        ]),
        Program::start(&[
            "node".as_ref(),
            mjs.as_ref(),
            packages.as_ref(),
            PASSWORD.as_ref(),
            sentinels.as_ref(),
        ]),
    ];
    let [one, two] = [1, 2].map(|id| site.cluster.address(id).port());
    let mut write = || programs.iter_mut().flat_map(Program::write).collect::<Vec<_>>();
    assert_eq!(write(), [one; 3]);
    site.cluster.stop(1).unwrap();
    assert_eq!(write(), [two; 3]);
    site.launch(1);
    site.wait_serves(1);
    assert_eq!(write(), [two; 3], "the return of a node moves no client");
    site.cluster.kill(2);
    assert!(!write().contains(&two));
}

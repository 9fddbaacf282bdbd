//! Real cluster clients, which send some commands to every master, see each key once.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::process::{Command, Output};

use ringraft_tests::steps::{PATIENCE, connect, lines, repeated, start};
use testkit::client::Value;
use testkit::process::{Cluster, Options, Redirect};

use crate::closing::{client, soon};
use crate::growing::{await_rest, eager, joining, voters};
use crate::programs::setting;
use crate::upgrade::wait_level;

/// The most clusters that are started to get one whose leaderships stay in place during the scans.
const ATTEMPTS: usize = 5;

/// The terms of the groups, if each node leads two of them.
fn terms(cluster: &Cluster) -> Option<Vec<u64>> {
    let mut groups = cluster.status(1).expect("a running node").groups;
    groups.retain(|group| group.group != 0);
    let is_even =
        cluster.ids().all(|id| groups.iter().filter(|group| group.leader == Some(id.into())).count() == 2);
    is_even.then(|| groups.iter().map(|group| group.term).collect())
}

/// Runs the clients, which expect this number of masters.
fn run_clients(python: impl AsRef<OsStr>, node: SocketAddr, masters: usize) -> Output {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/it/programs/cluster_clients.py");
    let mut command = Command::new(python);
    command.args(["-B", file, &node.port().to_string()]).env("MASTERS", masters.to_string()).output().unwrap()
}

fn assert_good(output: &Output) {
    let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success() && text.ends_with("all good\n"), "{text}\n{errors}");
}

#[test]
fn by_default_they_find_one_master_also_after_growth() {
    let Some(python) = setting("python-packages", "RINGRAFT_PYTHON") else { return };
    let mut cluster = start(Options { shards: 2, ..eager(3, 1, Some(8), &[]) });
    cluster.command("CONFIG SET notify-keyspace-events E$", PATIENCE).unwrap();
    lines(&mut connect(cluster.address(1)), &repeated(200, |key| format!("SET key:{key} early;")));
    cluster.launch_as(4, joining(&cluster, 4, cluster.peer_address(1))).unwrap();
    cluster.wait_ready(4).unwrap();
    // With more nodes than replicas, no node can lead all groups.
    await_rest(&cluster, 1, |status| voters(status).iter().any(|voters| voters.contains(&4)));
    let ask = |id, line| client(cluster.address(id), &[]).line(line).unwrap();
    let master = |id| {
        let nodes = ask(id, "CLUSTER NODES").text().unwrap();
        let masters = Vec::from_iter(nodes.lines().filter(|line| line.contains("master")));
        assert!(nodes.lines().count() == 4 && matches!(masters[..], [only] if only.ends_with(" 0-16383")));
        masters[0].split([':', '@']).nth(1).map(str::to_owned)
    };
    let named = || ask(1, "SENTINEL GET-MASTER-ADDR-BY-NAME any").items()?.get(1)?.text();
    soon("the master of the Sentinels at all nodes", || cluster.ids().all(|id| master(id) == named()));
    cluster.ids().for_each(|id| assert_eq!(ask(id, "DBSIZE"), Value::Integer(200)));
    assert_good(&run_clients(&python, cluster.address(4), 1));
}

#[test]
fn cluster_clients_count_scan_load_and_hear_once() {
    let Some(python) = setting("python-packages", "RINGRAFT_PYTHON") else { return };
    for _ in 0..ATTEMPTS {
        let cluster = start(Options { groups: Some(6), redirect: Redirect::Moved, ..Options::default() });
        wait_level(&cluster, ringraft::Level::NEWEST.0);
        // Each node leads group 1 once, and then its preferred leader has it again.
        for id in cluster.ids() {
            soon("a transfer", || {
                cluster.ask(&format!("RINGRAFT TRANSFER 1 {id}"));
                cluster.status(id).unwrap().groups[1].leader == Some(id.into())
            });
        }
        soon("even leaderships", || terms(&cluster).is_some());
        let before = terms(&cluster);
        cluster.ids().for_each(|id| drop(client(cluster.address(id), &[]).line("BLPOP none 2"))); // the nodes learn that no scan is under way
        cluster.command("CONFIG SET notify-keyspace-events E$", PATIENCE).unwrap();
        let output = run_clients(&python, cluster.address(1), 3);
        if terms(&cluster) == before {
            return assert_good(&output);
        }
        println!("a leadership has moved: {:?}", cluster.status(1));
    }
    panic!("leaderships have moved in each of {ATTEMPTS} healthy clusters");
}

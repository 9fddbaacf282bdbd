//! Real cluster clients, which send some commands to every master, see each key once under `--redirect moved`.

use std::process::Command;

use ringraft_tests::steps::{PATIENCE, start};
use testkit::process::{Cluster, Options, Redirect};

use crate::closing::{client, soon};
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

#[test]
fn cluster_clients_count_scan_load_and_hear_once() {
    let Some(python) = setting("python-packages", "RINGRAFT_PYTHON") else { return };
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/it/programs/cluster_clients.py");
    for _ in 0..ATTEMPTS {
        let cluster = start(Options { groups: Some(6), redirect: Redirect::Moved, ..Options::default() });
        wait_level(&cluster, 4);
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
        let port = cluster.address(1).port().to_string();
        let output = Command::new(&python).args(["-B", file, &port]).output().unwrap();
        if terms(&cluster) == before {
            let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
            return assert!(output.status.success() && text.ends_with("all good\n"), "{text}\n{errors}");
        }
        println!("a leadership has moved: {:?}", cluster.status(1));
    }
    panic!("leaderships have moved in each of {ATTEMPTS} healthy clusters");
}

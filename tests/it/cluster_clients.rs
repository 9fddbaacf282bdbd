//! Real cluster clients, which send some commands to every master, see each key once under `--redirect moved`.

use std::process::Command;
use std::time::Instant;

use ringraft_tests::steps::{PATIENCE, start};
use testkit::poll;
use testkit::process::{Cluster, Options, Redirect};

use crate::programs::setting;
use crate::upgrade::wait_level;

/// The most clusters that are started to get one whose leaderships stay in place.
const ATTEMPTS: usize = 5;

/// Whether each node leads two groups, which no other node has led. `SCAN` at a node also covers the groups that it has led in the
/// last hour.
fn has_first_leaders(cluster: &Cluster) -> bool {
    let mut groups = cluster.status(1).expect("a running node").groups;
    groups.retain(|group| group.group != 0 && group.term == 1);
    cluster.ids().all(|id| groups.iter().filter(|group| group.leader == Some(id.into())).count() == 2)
}

#[test]
fn cluster_clients_count_scan_load_and_hear_once() {
    let Some(python) = setting("python-packages", "RINGRAFT_PYTHON") else { return };
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/it/programs/cluster_clients.py");
    for _ in 0..ATTEMPTS {
        let cluster = start(Options { groups: Some(6), redirect: Redirect::Moved, ..Options::default() });
        wait_level(&cluster, 4);
        let rests = || cluster.status(1).unwrap().groups.iter().all(|group| group.quiesced);
        assert!(poll::until(Instant::now() + PATIENCE, rests), "the founding does not end");
        cluster.command("CONFIG SET notify-keyspace-events E$", PATIENCE).unwrap();
        let port = cluster.address(1).port().to_string();
        let output = has_first_leaders(&cluster)
            .then(|| Command::new(&python).args(["-B", file, &port]).output().unwrap());
        if let Some(output) = output.filter(|_| has_first_leaders(&cluster)) {
            let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
            return assert!(output.status.success() && text.ends_with("all good\n"), "{text}\n{errors}");
        }
        println!("a leadership has moved: {:?}", cluster.status(1));
    }
    panic!("leaderships have moved in each of {ATTEMPTS} healthy clusters");
}

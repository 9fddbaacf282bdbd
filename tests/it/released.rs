//! What was released opens whole in every later build: data directories and backups.

use std::time::{Duration, Instant};

use net::steps::{Step, StepAction};
use ringraft::Level;
use ringraft_tests::released::{Archive, Contents, FIRST, FOURTH, SECOND, THIRD};
use ringraft_tests::steps;
use serde_json::{Value as Json, json};
use testkit::client::Client;
use testkit::process::{Cluster, Options, data_dir};
use testkit::{needs, poll};

use crate::upgrade::{raise_to, status, wait_level};

const PATIENCE: Duration = Duration::from_secs(60);

/// The archives that `tests/released/interrupt.py` makes. Each has a test of its own.
const MOVING: &str = "moving";
const PREPARED: &str = "prepared";

fn is_interrupted(archive: &Archive) -> bool {
    [MOVING, PREPARED].contains(&archive.name.as_str())
}

/// Compares through every node, or in the short form through the last one.
fn has_all(cluster: &Cluster, contents: &Contents, when: &str) {
    cluster.wait_leaders(PATIENCE).unwrap();
    let last = cluster.ids().last();
    for id in cluster.ids().filter(|id| needs::is_long() || Some(*id) == last) {
        let mut client = Client::connect(cluster.address(id), PATIENCE).unwrap();
        assert_eq!(contents.compare(&mut client), Ok(()), "node {id}, {when}");
    }
}

/// Starts an archive's nodes. Its log must replay to the same state at the release's level and at the newest,
/// and its keys must come through slot moves. The short form starts a cluster of several nodes only once.
///
/// `before` looks at the nodes before their first start, and `after` looks at them after it.
fn open(archive: &Archive, before: impl FnOnce(&Cluster), after: impl FnOnce(&Cluster)) {
    let (name, contents) = (&archive.name, archive.contents().unwrap());
    let dir = data_dir().unwrap();
    let options =
        Options { has_small_segments: is_interrupted(archive), ..steps::unpacked(archive, dir.path()) };
    let mut cluster = Cluster::prepare(&options).unwrap();
    before(&cluster);
    cluster.start_all().unwrap();
    cluster.wait_leaders(PATIENCE).unwrap();
    after(&cluster);
    has_all(&cluster, &contents, &format!("{name} after the first start"));
    wait_level(&cluster, archive.release.level);
    if options.nodes > 1 && !needs::is_long() {
        return;
    }

    raise_to(&cluster, Level::NEWEST.0);
    cluster.kill_all();
    cluster.start_all().unwrap();
    has_all(&cluster, &contents, &format!("{name} after a kill at the newest level"));

    steps::split_and_merge(&cluster);
    cluster.ids().for_each(|id| assert!(cluster.stop(id).unwrap().success()));
    cluster.start_all().unwrap();
    has_all(&cluster, &contents, &format!("{name} after a split, a merge and a planned stop"));
}

fn restore(archive: &Archive) {
    let dir = data_dir().unwrap();
    let backup = archive.unpack(dir.path()).unwrap();
    let cluster = steps::start(Options { nodes: 1, ..Options::default() });
    steps::succeeded(&steps::restore(cluster.address(1), &backup, &[]));
    has_all(&cluster, &archive.contents().unwrap(), &format!("{} after the restore", archive.name));
}

fn check(archives: &[Archive]) {
    for archive in archives.iter().filter(|archive| !is_interrupted(archive)) {
        if archive.is_backup() {
            restore(archive)
        } else {
            open(archive, |_| (), |_| ())
        }
        println!("{} of {} is whole", archive.name, archive.release.commit);
    }
}

/// A log of 0.2.0 among them has entries whose effect depends on that release's limit on replies.
#[test]
fn the_archives_of_the_repository_open_whole() {
    [FIRST, SECOND, THIRD, FOURTH].into_iter().for_each(|release| check(&release.small_archives()));
}

fn of_third_release(name: &str) -> Archive {
    THIRD.small_archives().into_iter().find(|archive| archive.name == name).unwrap()
}

/// The steps of transactions and slot moves that a stopped node's log has of a group, oldest first.
fn logged_steps(cluster: &Cluster, id: u16, group: u32) -> Vec<Step<'static>> {
    let (data, group) = (format!("--data={}", cluster.data(id).display()), format!("--group={group}"));
    let output = steps::run(&["log", "dump", "--json", "--entries", &data, &group]);
    assert!(output.status.success(), "{output:?}");
    let records = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Json>();
    let entries =
        records.flat_map(|record| record.unwrap()["entries"].as_array().cloned().unwrap_or_default());
    let step = |entry: Json| {
        let hex = entry["command"].as_str().unwrap();
        let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        Step::decode(Vec::from_iter(bytes).leak())
    };
    entries
        .filter_map(step)
        .filter(|step| !matches!(step.action, StepAction::Forget { .. } | StepAction::Bounded { .. }))
        .collect()
}

/// The sum of a metric over all nodes.
fn total(cluster: &Cluster, metric: &str) -> u64 {
    cluster.ids().map(|id| status(cluster, id)["metrics"][metric].as_u64().unwrap()).sum()
}

#[track_caller]
fn until(holds: impl FnMut() -> bool) {
    assert!(poll::until(Instant::now() + PATIENCE, holds));
}

#[test]
fn a_slot_move_that_the_third_release_was_killed_in_ends() {
    let is_half_done = |cluster: &Cluster| {
        let steps = logged_steps(cluster, 1, 2);
        let copied = steps.iter().map(|step| match step.action {
            StepAction::Move { bytes, .. } => bytes.len(),
            _ => panic!("the copying has ended: {step:?}"),
        });
        assert!(
            (100_000..3_000_000).contains(&copied.sum::<usize>()),
            "the new group has a part of its 4 MB"
        );
    };
    open(&of_third_release(MOVING), is_half_done, |cluster| {
        until(|| steps::listed(cluster) == [(1, json!([0, 999])), (2, json!([1000, 16383]))]);
        until(|| cluster.ids().all(|id| status(cluster, id)["table"].get("move") == Some(&Json::Null)));
        until(|| total(cluster, "ringraft_locked_keys") == 0);
    });
}

#[test]
fn a_transaction_that_the_third_release_has_prepared_is_committed_whole_and_unlocked() {
    let is_prepared = |cluster: &Cluster| {
        // Node 3 was frozen, and is not needed for the quorum of group 1.
        let replicas = [(1, 1), (2, 1), (1, 2), (3, 2), (4, 2)];
        let last = replicas.map(|(id, group)| logged_steps(cluster, id, group).pop().unwrap());
        let is_prepare = |step: &Step<'_>| matches!(step.action, StepAction::Prepare { .. });
        assert!(last.iter().all(|step| is_prepare(step) && step.id == last[0].id), "{last:?}");
    };
    open(&of_third_release(PREPARED), is_prepared, |cluster| {
        until(|| {
            total(cluster, "ringraft_transactions_recovered_total") > 0
                && total(cluster, "ringraft_locked_keys") == 0
        });
        // Only node 1 has the transaction from its checkpoint.
        let mut client = crate::upgrade::client_of_new_leader(cluster, 1);
        for number in 0..20 {
            let before = client.line(&format!("SET account:{number} new GET")).unwrap();
            assert_eq!(before.text().as_deref(), Some("new"), "account {number}");
        }
    });
}

#[test]
fn the_large_archives_of_the_first_release_open_whole() {
    if needs::is_left_to_long_run() {
        return;
    }
    check(&FIRST.large_archives().unwrap_or_default());
}

#[test]
fn the_large_archives_of_the_second_release_open_whole() {
    if needs::is_left_to_long_run() {
        return;
    }
    check(&SECOND.large_archives().unwrap_or_default());
}

#[test]
fn the_large_archives_of_the_third_release_open_whole() {
    if needs::is_left_to_long_run() {
        return;
    }
    check(&THIRD.large_archives().unwrap_or_default());
}

#[test]
fn the_large_archives_of_the_fourth_release_open_whole() {
    if needs::is_left_to_long_run() {
        return;
    }
    check(&FOURTH.large_archives().unwrap_or_default());
}

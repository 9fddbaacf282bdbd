//! What scripts and load balancers ask in a rolling restart: is a node ready, may one be stopped, and does the cluster serve?

use std::process::Output;
use std::time::{Duration, Instant};

use ringraft_tests::steps::{refused, run, start, succeeded};
use ringraft_tests::switch::{Rule, Switch};
use ringraft_tests::workload::{Plan, Workload};
use testkit::client::Value;
use testkit::poll;
use testkit::process::{Cluster, Options};

use crate::service::{self, START};

/// Runs `ringraft status` at a node.
fn status(cluster: &Cluster, at: u16, flags: &str) -> Output {
    let line = format!("status --target {} {flags}", cluster.address(at));
    run(&line.split_whitespace().collect::<Vec<_>>())
}

/// Waits until `ringraft status` passes at a node.
#[track_caller]
fn wait(cluster: &Cluster, at: u16, flags: &str) -> serde_json::Value {
    succeeded(&status(cluster, at, &format!("--json --wait 60s {flags}")))
}

/// Waits until a probe fails with `words`.
#[track_caller]
fn fails(cluster: &Cluster, id: u16, path: &str, words: &str) {
    let says = || cluster.page(id, path).is_err_and(|reason| reason.contains(words));
    assert!(poll::until(Instant::now() + START, says), "{words:?}: {:?}", cluster.page(id, path));
}

/// Node 3 misses 8 MiB of writes and fetches them over a slow link, from a snapshot if the others have taken one.
fn a_node_returns(by_snapshot: bool) {
    let Some(switch) = Switch::start(3, 0) else { return };
    let _inside = switch.enter();
    let mut cluster = start(Options { pages: true, places: switch.places(), ..Options::default() });
    wait(&cluster, 1, "--may-stop 3");
    cluster.stop(3).expect("it stops");
    service::wait_serves(&cluster, &[1], START, "a stop");
    let (mut client, mut value) = (cluster.client(1).expect("a connection"), vec![0; 32 << 10]);
    for key in 0..256 {
        fastrand::fill(&mut value);
        let stored = client.call(&[b"SET", key.to_string().as_bytes(), &value]);
        assert_eq!(stored.expect("a reply"), Value::Simple("OK".into()));
    }
    if by_snapshot {
        let both = format!("{},{}", cluster.address(1), cluster.address(2));
        assert!(run(&["snapshot", "take", "--wait", "60s", "--target", &both]).status.success());
    }
    let applied = |cluster: &Cluster, id| cluster.status(id).expect("a status").groups[1].applied;
    let written = applied(&cluster, 1).max(applied(&cluster, 2));

    switch.between(&[3], &[1, 2], Rule { rate_bytes: Some(200_000), ..Rule::default() });
    cluster.start_node(3).expect("it starts");
    let lack = if by_snapshot { "bytes of a snapshot" } else { "group 1 has applied entry" };
    fails(&cluster, 3, "/readyz", lack);
    refused(&status(&cluster, 3, "--wait 100ms"), 4, &[]);
    fails(&cluster, 2, "/stopz", "node 3 has not caught up");
    refused(&status(&cluster, 1, "--may-stop 2"), 1, &["without node 2", "; node 3 "]);
    refused(&status(&cluster, 1, "--may-stop 1 --wait 100ms"), 4, &["without node 1"]);
    assert!(cluster.page(3, "/metrics").expect("metrics").contains("\nringraft_groups_behind 1\n"));
    assert!(cluster.page(3, "/healthz").is_ok());
    wait(&cluster, 1, "--may-stop 3");
    assert!(cluster.page(3, "/readyz").is_err() && applied(&cluster, 3) < written);

    switch.heal();
    assert!(poll::until(Instant::now() + START, || cluster.page(3, "/readyz").is_ok()));
    assert!(applied(&cluster, 3) >= written);
    assert!(wait(&cluster, 3, "")["behind"].is_null());
    wait(&cluster, 2, "--may-stop 2");
    cluster.stop(2).expect("it stops");
    service::wait_serves(&cluster, &[1, 3], START, "the next stop");
}

#[test]
fn a_node_that_waits_for_a_snapshot_is_not_ready_and_keeps_the_others_from_stopping() {
    a_node_returns(true);
}

#[test]
fn a_node_that_fetches_a_long_log_is_not_ready_and_keeps_the_others_from_stopping() {
    a_node_returns(false);
}

#[test]
fn nodes_stay_ready_under_load_while_leaders_move_and_stop() {
    let mut cluster = start(Options { pages: true, groups: Some(3), shards: 2, ..Options::default() });
    cluster.ids().for_each(|id| drop(wait(&cluster, id, "")));
    let workload = Workload::start(cluster.addresses(), Plan::default());
    // Each look at a cluster's progress is also a probe of its nodes.
    let stays_ready_until = |cluster: &Cluster, is_done: &dyn Fn() -> bool| {
        let probe = |id| assert_eq!(cluster.page(id, "/readyz").as_deref(), Ok("ready\n"), "node {id}");
        let look = || {
            service::up(cluster).into_iter().for_each(probe);
            is_done()
        };
        assert!(poll::until(Instant::now() + START, look));
    };
    for to in [2, 3, 1, 3] {
        let goal = workload.acknowledged() + 100;
        stays_ready_until(&cluster, &|| {
            (0..=3).for_each(|group| drop(cluster.ask(&format!("RINGRAFT TRANSFER {group} {to}"))));
            let groups = cluster.status(to).expect("a status").groups;
            groups.iter().all(|group| group.leader == Some(to.into())) && workload.acknowledged() >= goal
        });
    }
    cluster.stop(3).expect("it stops");
    stays_ready_until(&cluster, &|| cluster.wait_leaders(Duration::ZERO).is_ok());
    service::judge(&cluster, workload, 50);
}

#[test]
fn exit_codes_and_probes_tell_of_a_new_node_a_frozen_one_and_a_lost_quorum() {
    let mut cluster = start(Options {
        pages: true,
        spare: 1,
        groups: Some(4),
        args: vec!["--replicas=4".into()],
        ..Options::default()
    });
    wait(&cluster, 1, "--check");
    assert!(poll::until(Instant::now() + START, || cluster.page(1, "/stopz").is_ok()));
    refused(&status(&cluster, 1, "--may-stop 4"), 1, &["knows no node 4"]);
    refused(&status(&cluster, 1, "--may-stop 0"), 2, &["--may-stop"]);
    refused(&status(&cluster, 1, "--may-stop 1 --check"), 2, &["--check"]);

    cluster.start_node(4).expect("it starts");
    fails(&cluster, 4, "/readyz", "belongs to no cluster");
    fails(&cluster, 4, "/stopz", "not known here yet");
    cluster
        .command(&format!("RINGRAFT MEMBER ADD 4={}", cluster.peer_address(4)), START)
        .expect("it is added");
    let groups = wait(&cluster, 4, "")["groups"].clone();
    assert!(groups.as_array().expect("groups").iter().all(|group| group["role"] != "joining"), "{groups}");

    // With or without a vote of node 4, the loss of node 3 leaves no voter to spare.
    cluster.pause(3);
    fails(&cluster, 1, "/stopz", "; node 3 ");
    wait(&cluster, 1, "--may-stop 3");
    wait(&cluster, 1, "--check");

    // Node 1 still knows leaders when the check begins, so only its reads can show the outage.
    cluster.pause(2);
    refused(&status(&cluster, 1, "--check"), 3, &["does not serve"]);
    fails(&cluster, 1, "/readyz", "");
    assert!(status(&cluster, 1, "").status.success());
    [2, 3].into_iter().for_each(|id| cluster.resume(id));
    wait(&cluster, 1, "--check");
    wait(&cluster, 2, "--may-stop 1");
}

//! What tools, probes and cluster clients see of real nodes when only a part of the cluster is in reach.

use ringraft_tests::steps::{
    PATIENCE, backup, connect, lines, one_node, refused, regroup, restore, start, succeeded,
};
use testkit::client::Value;
use testkit::process::{Options, Redirect, data_dir, free_ports};

use crate::closing::{client, soon};
use crate::growing::{await_rest, eager, tool};

#[test]
fn a_backup_needs_only_one_address() {
    let args = vec![format!("--advertise=127.0.0.1:{}", free_ports(2))];
    let (cluster, dir) =
        (start(Options { groups: Some(1), args, ..Options::default() }), data_dir().unwrap());
    for id in cluster.ids() {
        let (out, copy) = (dir.path().join(id.to_string()), one_node(1));
        lines(&mut connect(cluster.address(1)), "INCR n");
        succeeded(&backup(cluster.address(id), &out));
        succeeded(&restore(copy.address(1), &out, &[]));
        assert_eq!(lines(&mut connect(copy.address(1)), "GET n").text(), Some(id.to_string()));
    }
}

#[test]
fn a_founder_that_has_lost_its_disk_passes_no_check_of_a_load_balancer() {
    let mut cluster = start(Options { groups: Some(1), ..Options::default() });
    cluster.kill(1);
    cluster.wipe(1).and_then(|()| cluster.start_node(1)).unwrap();
    let ask = |line| client(cluster.address(1), &[]).line(line).ok();
    soon("a closed connection", || ask("PING").is_none());
    assert!(ask("INFO replication").unwrap().text().unwrap().contains("role:alone"));
}

#[test]
fn a_cluster_client_hears_each_event_once_while_the_leader_changes() {
    let cluster =
        start(Options { groups: Some(1), shards: 1, redirect: Redirect::Moved, ..Options::default() });
    cluster.command("CONFIG SET notify-keyspace-events E$", PATIENCE).unwrap();
    let mut subscribers = Vec::from_iter(
        cluster.ids().map(|id| client(cluster.address(id), &["SUBSCRIBE __keyevent@0__:incrby"])),
    );
    let mut nodes = Vec::from_iter(cluster.ids().map(|id| client(cluster.address(id), &[])));
    let mut count = 0;
    for to in (1..=3).cycle().take(30) {
        std::thread::scope(|scope| {
            let mut operator = client(cluster.address(to), &[]);
            let transfer = scope.spawn(move || operator.line(&format!("RINGRAFT TRANSFER 1 {to}")));
            while !transfer.is_finished() {
                nodes.iter_mut().for_each(|node| drop(node.line("INCR n")));
            }
        });
    }
    soon("a last write", || {
        nodes.iter_mut().any(|node| {
            if let Ok(Value::Integer(last)) = node.line("INCR n") {
                count = last;
                true
            } else {
                false
            }
        })
    });
    cluster.wait_applied(PATIENCE).unwrap();
    for subscriber in &mut subscribers {
        let mut push = subscriber.line("PING").unwrap();
        while push.items().unwrap().len() == 3 {
            (push, count) = (subscriber.receive().unwrap(), count - 1);
        }
    }
    assert_eq!(count, 0, "writes without an event");
}

#[test]
fn nodes_stay_ready_without_group_0_and_their_keys_go_to_a_new_cluster() {
    let (mut cluster, dir) =
        (start(Options { pages: true, ..eager(6, 0, Some(1), &["--replicas", "3"]) }), data_dir().unwrap());
    refused(&tool(&cluster, 1, "balance off"), 0, &[]);
    let voters = |status: &serde_json::Value, group: usize| -> Vec<u16> {
        serde_json::from_value(status["groups"][group]["config"]["voters"].clone()).unwrap_or_default()
    };
    let (of_members, of_keys) = loop {
        let status = await_rest(&cluster, 1, |status| (0..2).all(|group| voters(status, group).len() == 3));
        let [members, keys] = [0, 1].map(|group| voters(&status, group));
        let Some(from) = keys.iter().find(|id| members.contains(id)) else { break (members, keys) };
        let to = cluster.ids().find(|id| !members.contains(id) && !keys.contains(id)).unwrap();
        regroup(&cluster, &format!("move 1 {from} {to}"));
        await_rest(&cluster, 1, |status| voters(status, 1).contains(&to));
    };
    of_members.iter().for_each(|id| cluster.kill(*id));
    let (target, copy) = (cluster.address(of_keys[0]), one_node(1));
    soon("a refused change", || {
        client(target, &[])
            .line("ACL SETUSER late")
            .is_ok_and(|reply| reply.error_code() == Some("CLUSTERDOWN"))
    });
    lines(&mut connect(target), "BLPOP none 4; SET k v"); // a node without any quorum is alone by then
    of_keys.iter().for_each(|id| assert_eq!(cluster.page(*id, "/readyz").as_deref(), Ok("ready\n")));
    succeeded(&backup(target, &dir.path().join("keys")));
    succeeded(&restore(copy.address(1), &dir.path().join("keys"), &[]));
    assert_eq!(lines(&mut connect(copy.address(1)), "GET k").text().as_deref(), Some("v"));
}

//! Clusters of two releases: updated node by node under load, back again, and for good. Nothing acknowledged is lost, every node serves
//! in each mixture, and what cannot go back says so.

use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use ringraft_tests::released::{FIRST, FOURTH, Release, SECOND, THIRD};
use ringraft_tests::spanning::threads::Load;
use ringraft_tests::steps::{self, listed, regroup};
use ringraft_tests::types::Threads;
use ringraft_tests::workload::{Plan, Workload};
use serde_json::Value as Json;
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::{Cluster, Options, Spec, find_ringraft};

use crate::data_dir::assert_refused;
use crate::membership::{add, wait_members};
use crate::service::{ALL_SERVE, START, judge, let_work, seed, up, wait_serves};

/// A cluster that has to do no more than agree has a level within this.
const SOON: Duration = Duration::from_secs(20);

/// The level of this build.
const NEWEST: u16 = ringraft::Level::NEWEST.0;

fn spec(cluster: &Cluster, id: u16, program: &Path) -> Spec {
    Spec { program: program.to_path_buf(), ..cluster.spec(id) }
}

fn start_node(cluster: &mut Cluster, id: u16, program: &Path) {
    cluster.launch_as(id, spec(cluster, id, program)).unwrap();
    cluster.wait_ready(id).unwrap();
}

/// Has a node run another program, after a planned end or a crash.
fn replace(cluster: &mut Cluster, id: u16, program: &Path, rng: &mut fastrand::Rng) {
    if rng.bool() {
        assert!(cluster.stop(id).unwrap().success());
    } else {
        cluster.kill(id);
    }
    start_node(cluster, id, program);
}

/// What a node of this build says of the cluster.
pub fn status(cluster: &Cluster, id: u16) -> Json {
    let output = ringraft(cluster, &[id], &["status", "--json"]);
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn ringraft(cluster: &Cluster, ids: &[u16], args: &[&str]) -> Output {
    let targets: Vec<String> = ids.iter().map(|id| cluster.address(*id).to_string()).collect();
    Command::new(cluster.binary()).args(args).args(["--target", &targets.join(",")]).output().unwrap()
}

pub fn wait_level(cluster: &Cluster, level: u16) {
    for id in up(cluster) {
        let has_it = || status(cluster, id)["level"].as_u64() == Some(level.into());
        assert!(poll::until(Instant::now() + SOON, has_it), "node {id}: {}", status(cluster, id));
    }
}

/// Three nodes of an earlier release.
fn start_old(options: &Options, old: &Path) -> Cluster {
    let mut cluster = Cluster::prepare(options).unwrap();
    (1..=3).for_each(|id| cluster.launch_as(id, spec(&cluster, id, old)).unwrap());
    (1..=3).for_each(|id| drop(cluster.wait_ready(id).unwrap()));
    cluster.wait_leaders(START).unwrap();
    cluster
}

#[test]
fn a_cluster_of_the_first_release_is_updated_node_by_node_and_goes_back_until_its_level_is_raised() {
    update(FIRST, Some(8));
}

#[test]
fn a_cluster_of_the_second_release_is_updated_and_goes_back_under_load_with_all_types() {
    update(SECOND, None);
}

#[test]
fn a_cluster_of_the_third_release_is_updated_and_goes_back_with_splits_and_cross_group_transactions() {
    update(THIRD, Some(1));
}

#[test]
fn a_cluster_of_the_fourth_release_is_updated_and_goes_back_with_splits_and_cross_group_transactions() {
    update(FOURTH, Some(1));
}

#[test]
fn a_cluster_of_the_third_release_is_updated_while_slots_move_beside_transactions() {
    const KEYS: i64 = 400;
    let Some(old) = THIRD.server() else { return };
    let args = ["--transfer-mib-per-second", "1"].map(String::from).into();
    let mut cluster = start_old(&Options { shards: 2, groups: Some(1), args, ..Options::default() }, &old);
    cluster.command("SET begun 1 EX 1000", SOON).unwrap();
    regroup(&cluster, "split 1");
    let fill = format!("for n = 1, {KEYS} do redis.call('set', 'moved:' .. n, ('x'):rep(20000) .. n) end");
    cluster.client(1).unwrap().call(&[b"EVAL", fill.as_bytes(), b"0"]).unwrap();
    let is_moving = |cluster: &Cluster, id| status(cluster, id)["table"]["move"].is_object();
    let (new, mut rng) = (find_ringraft().unwrap(), fastrand::Rng::with_seed(seed()));
    Load::during(&[1, 2, 3].map(|id| cluster.address(id)), seed(), |load| {
        for id in 1..=3 {
            let has_a_move = poll::until(Instant::now() + SOON, || {
                is_moving(&cluster, id) || {
                    ringraft(&cluster, &[id], &["group", "split", &listed(&cluster)[0].0.to_string()]);
                    false
                }
            });
            assert!(has_a_move, "{}", status(&cluster, id));
            load.await_requests(100);
            replace(&mut cluster, id, &new, &mut rng);
            wait_serves(&cluster, &[1, 2, 3], ALL_SERVE, &format!("node {id} was updated"));
        }
        raise_to(&cluster, NEWEST);
        load.await_requests(100);
    });
    assert!(poll::until(Instant::now() + START, || !is_moving(&cluster, 1)), "{}", status(&cluster, 1));
    assert!(listed(&cluster).len() > 2);
    let count = "local n = 0 while redis.call('get', 'moved:' .. n + 1) == ('x'):rep(20000) .. n + 1 do n = n + 1 end return n";
    let found = cluster.client(2).unwrap().call(&[b"EVAL", count.as_bytes(), b"0"]).unwrap();
    assert_eq!(found, Value::Integer(KEYS));
}

/// Updates a cluster of `release` while clients use what that release has, and judges their histories.
fn update(release: Release, groups: Option<u32>) {
    let Some(old) = release.server() else { return };
    let mut cluster = start_old(&Options { spare: 1, shards: 2, groups, ..Options::default() }, &old);
    let seed = seed();
    let clients: Vec<_> = (1..=3).flat_map(|id| cluster.shard_addresses(id)).collect();
    let collections = (release.level >= 2).then(|| {
        // A new cluster has its level a moment after its leaders.
        cluster.command("SET begun 1 EX 1000", SOON).unwrap();
        Threads::start(clients.clone(), seed)
    });
    let workload = Workload::start(clients, Plan { seed, ..Plan::default() });
    let work = || {
        let_work(&workload, 100);
        collections.iter().for_each(|collections| collections.let_work(100));
    };
    if release.level >= THIRD.level {
        regroup(&cluster, "split 1");
        Load::during(&[1, 2, 3].map(|id| cluster.address(id)), seed, |load| {
            roll(&mut cluster, release, &old, seed, |cluster| {
                split_or_merge(cluster);
                load.await_requests(100);
                work();
            });
        });
    } else {
        roll(&mut cluster, release, &old, seed, |_| work());
    }
    if let Some(report) = collections.map(Threads::judge) {
        assert!(report.is_linearizable(), "{report}");
    }
    judge(&cluster, workload, 100);
}

/// Makes three groups of two, or two of three.
fn split_or_merge(cluster: &Cluster) {
    match &listed(cluster)[..] {
        [(first, _), _] => regroup(cluster, &format!("split {first}")),
        [(first, _), (second, _), _] => regroup(cluster, &format!("merge {first} {second}")),
        groups => panic!("{groups:?}"),
    }
}

/// Takes a cluster from `release` to this build, back, there again, and to the newest level. `work` runs in each mixture.
fn roll(cluster: &mut Cluster, release: Release, old: &Path, seed: u64, work: impl Fn(&Cluster)) {
    let (new, mut rng) = (&*find_ringraft().unwrap(), fastrand::Rng::with_seed(seed));
    work(cluster);
    for (way, program) in [("updated", new), ("taken back", old), ("updated again", new)] {
        let mut ids = [1, 2, 3];
        rng.shuffle(&mut ids);
        for (done, id) in ids.into_iter().enumerate() {
            replace(cluster, id, program, &mut rng);
            wait_serves(cluster, &[1, 2, 3], ALL_SERVE, &format!("node {id} was {way}"));
            work(cluster);
            if way == "updated" && done < 2 {
                // The next node runs the old release. If that cannot answer, the second target does.
                let next = ids[done + 1];
                let flags = ["status", "--wait", "60s", "--may-stop", &next.to_string()];
                let output = ringraft(cluster, &[next, id], &flags);
                assert!(output.status.success(), "{output:?}");
                let alone = ringraft(cluster, &[next], &flags);
                if release.level < THIRD.level {
                    steps::refused(&alone, 1, &["cannot tell"]);
                } else {
                    assert!(alone.status.success(), "{alone:?}");
                }
            }
            if way == "updated again" && done < 2 {
                assert_raise_is_refused(cluster, id, release);
            }
        }
    }
    wait_level(cluster, release.level);
    let advice = format!("all nodes support {NEWEST}: `ringraft upgrade --to {NEWEST}` raises it");
    let shown = || String::from_utf8_lossy(&ringraft(cluster, &[1], &["upgrade"]).stdout).into_owned();
    assert!(poll::until(Instant::now() + SOON, || shown().contains(&advice)), "{}", shown());
    raise_to(cluster, NEWEST);
    work(cluster);
    only_the_new_release_takes_part(cluster, release, old, new);
    work(cluster);
}

/// Some node still runs `release`, and `ringraft upgrade` says so.
fn assert_raise_is_refused(cluster: &Cluster, through: u16, release: Release) {
    let reason = format!("runs a release that supports level {}: update it first", release.level);
    let mut said = String::new();
    // Right after a restart the command may find no leader, or a node whose release is not known yet.
    let is_refused = poll::until(Instant::now() + SOON, || {
        let output = ringraft(cluster, &[through], &["upgrade", "--to", &NEWEST.to_string()]);
        assert!(!output.status.success(), "{output:?}");
        said = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.code() == Some(1) && said.contains(&reason)
    });
    assert!(is_refused, "{said}");
}

/// Raises the level of a cluster whose nodes all run this build.
pub fn raise_to(cluster: &Cluster, level: u16) {
    let mut last = None;
    let is_raised = poll::until(Instant::now() + SOON, || {
        last.insert(ringraft(cluster, &[1], &["upgrade", "--to", &level.to_string()])).status.success()
    });
    assert!(is_raised, "{last:?}");
    wait_level(cluster, level);
}

/// The way back is closed, and says so; and a node of the old release cannot join.
fn only_the_new_release_takes_part(cluster: &mut Cluster, release: Release, old: &Path, new: &Path) {
    cluster.stop(3).unwrap();
    let (found, known) = (NEWEST - 1, release.level - 1);
    let reason =
        format!("format is {found}, this program knows up to {known}: use the program that wrote it");
    assert_refused(spec(cluster, 3, old), &cluster.data(3), &["node.toml", &reason]);
    start_node(cluster, 3, new);

    cluster.launch_as(4, spec(cluster, 4, old)).unwrap();
    add(cluster, 4);
    let told = || cluster.log(4).contains("update the node with the older release");
    assert!(poll::until(Instant::now() + SOON, told), "{}", cluster.log(4));
    assert_eq!(cluster.members().unwrap().last(), Some(&(4, "joining".to_owned())));
    cluster.kill(4);
    start_node(cluster, 4, new);
    wait_members(cluster, &[1, 2, 3, 4]);
    wait_level(cluster, NEWEST);
    let status = || steps::succeeded(&ringraft(cluster, &[1], &["status", "--json"]));
    let has_voters = |count| {
        status()["groups"]
            .as_array()
            .unwrap()
            .iter()
            .all(|group| group["config"]["voters"].as_array().unwrap().len() == count)
    };
    if release.level < THIRD.level {
        // Such a cluster keeps a copy on every node until it is given a number of replicas.
        assert!(poll::until(Instant::now() + SOON, || has_voters(4)) && status()["placing"].is_null());
        assert!(ringraft(cluster, &[1], &["balance", "replicas", "3"]).status.success());
    }
    assert!(poll::until(Instant::now() + SOON, || has_voters(3)));
}

/// Makes a node the leader of group 1, and connects to it.
pub fn client_of_new_leader(cluster: &Cluster, id: u16) -> Client {
    let leads = || {
        let _asked_again = cluster.ask(&format!("RINGRAFT TRANSFER 1 {id}"));
        let groups = cluster.status(id).map(|status| status.groups).unwrap_or_default();
        groups.iter().any(|group| group.group == 1 && group.leader == Some(id.into()))
    };
    assert!(poll::until(Instant::now() + START, leads), "node {id} does not get to lead");
    Client::connect(cluster.address(id), 3 * SOON).unwrap()
}

/// In 0.2.0 the limit on replies decides what these commands change. Whichever release leads, both must apply the same.
#[test]
fn replicas_of_two_releases_agree_on_commands_with_replies_beyond_32_mib() {
    let Some(old) = SECOND.server() else { return };
    let args = vec!["--deadline".to_owned(), "30s".to_owned()];
    let mut cluster = start_old(&Options { args, has_small_segments: false, ..Options::default() }, &old);
    cluster.command("SET begun 1 EX 1000", SOON).unwrap();
    assert!(cluster.stop(1).unwrap().success());
    cluster.start_node(1).unwrap();
    let element = vec![0; 1 << 20];
    for leader in [1, 2] {
        let mut client = client_of_new_leader(&cluster, leader);
        let list = format!("list{leader}");
        for _ in 0..33 {
            let _length = client.call(&[b"RPUSH", list.as_bytes(), &element]).unwrap();
        }
        let strings = (1..=3).map(|number| format!("string{leader}-{number}"));
        let fill = strings.clone().map(|key| format!("SETRANGE {key} 12000000 x"));
        let take = strings.map(|key| format!("GETDEL {key}"));
        let rest = ["EXEC".to_owned(), format!("LPOP {list} 33")];
        for line in fill.chain(["MULTI".to_owned()]).chain(take).chain(rest) {
            let _of_either_release = client.line(&line).unwrap();
        }
    }
    let states = [1, 2].map(|id| {
        let mut client = client_of_new_leader(&cluster, id);
        let strings = (1..=2).flat_map(|leader| (1..=3).map(move |n| format!("STRLEN string{leader}-{n}")));
        let lines = strings.chain(["LLEN list1".to_owned(), "LLEN list2".to_owned()]);
        lines.map(|line| client.line(&line).unwrap()).collect::<Vec<_>>()
    });
    assert!(states[0].iter().all(|length| matches!(length, Value::Integer(_))), "{states:?}");
    assert_eq!(states[0], states[1]);
}

#[test]
fn a_new_cluster_has_the_newest_level_at_once_and_keeps_it() {
    let mut cluster = Cluster::start(&Options { groups: Some(4), ..Options::default() }).unwrap();
    wait_level(&cluster, NEWEST);
    cluster.kill_all();
    // It is known before anybody is asked.
    cluster.launch(2).unwrap();
    cluster.wait_ready(2).unwrap();
    assert_eq!(status(&cluster, 2)["level"].as_u64(), Some(NEWEST.into()));
    cluster.start_all().unwrap();
    wait_level(&cluster, NEWEST);
}

/// A leader of 0.2.0 cannot continue a watch safely, so it is not asked to: the transaction is refused.
#[test]
fn a_second_watch_overwrites_nothing_in_a_cluster_of_two_releases() {
    let Some(old) = SECOND.server() else { return };
    let mut cluster = start_old(&Options::default(), &old);
    cluster.command("SET begun 1 EX 1000", SOON).unwrap();
    assert!(cluster.stop(1).unwrap().success());
    cluster.start_node(1).unwrap();
    // Node 1 runs this build, as the client's node or as the leader.
    for (node, leader) in [(1, 1), (1, 2), (2, 1)] {
        let (mut other, mut client) = (client_of_new_leader(&cluster, leader), cluster.client(node).unwrap());
        for is_changed in [true, false] {
            assert_eq!(client.line("WATCH a").unwrap().error_code(), None);
            if is_changed {
                assert_eq!(other.line("SET a 5").unwrap().error_code(), None);
            }
            let is_refused = client.line("WATCH b").unwrap().error_code().is_some();
            assert_eq!(is_refused, leader == 2, "node {node}, leader {leader}");
            let is_applied = steps::lines(&mut client, "MULTI; SET a 90; EXEC").items().is_some();
            assert_eq!(is_applied, !is_changed && !is_refused, "node {node}, leader {leader}");
        }
    }
}

#[test]
fn sentinel_clients_are_sent_to_the_agreed_master_when_the_level_rises() {
    let Some(old) = THIRD.server() else { return };
    let mut cluster = start_old(&Options { groups: Some(1), ..Options::default() }, &old);
    cluster.kill_all();
    cluster.start_all().and_then(|()| cluster.wait_leaders(START)).unwrap();
    let client = |id, lines| crate::closing::client(cluster.address(id), lines);
    let master =
        |id| client(id, &[]).line("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").ok()?.items()?.get(1)?.text();
    let port = |id| cluster.address(id).port().to_string();
    crate::closing::soon("each node naming itself", || cluster.ids().all(|id| master(id) == Some(port(id))));
    let listeners = Vec::from_iter(cluster.ids().map(|id| (id, client(id, &["SUBSCRIBE +switch-master"]))));
    crate::closing::soon("the upgrade", || {
        ringraft(&cluster, &[1], &["upgrade", "--to", "4"]).status.success()
    });
    wait_level(&cluster, 4);
    let agreed = master(1).unwrap();
    for (id, mut listener) in listeners.into_iter().filter(|(id, _)| port(*id) != agreed) {
        let event = listener.receive().unwrap().items().unwrap()[2].text().unwrap();
        assert_eq!(event, format!("mymaster 127.0.0.1 {} 127.0.0.1 {agreed}", port(id)));
    }
}

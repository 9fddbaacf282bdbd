//! Clusters with more nodes than replicas, of real processes.

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::Output;
use std::time::Instant;

use ringraft_tests::spanning::threads::Load;
use ringraft_tests::steps::{
    PATIENCE, backup, connect, lines, listed, one_node, refused, repeated, restore, run, start, succeeded,
};
use serde_json::{Value as Json, json};
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::{Cluster, Options, Spec, data_dir};

use super::import::{assert_same, contents, fill_types};

/// Nodes whose balancer acts at once.
pub fn eager(nodes: u16, spare: u16, groups: Option<u32>, more: &[&str]) -> Options {
    let args = ["--balance-after", "1s"].iter().chain(more).map(|arg| (*arg).to_owned()).collect();
    Options { nodes, spare, groups, args, ..Options::default() }
}

/// Runs a tool at a node.
pub fn tool(cluster: &Cluster, id: u16, words: &str) -> Output {
    run(&Vec::from_iter(format!("{words} --target {}", cluster.address(id)).split(' ')))
}

fn status(cluster: &Cluster, id: u16) -> Json {
    succeeded(&tool(cluster, id, "status --json"))
}

fn numbers(list: &Json) -> Vec<u64> {
    list.as_array().into_iter().flatten().filter_map(Json::as_u64).collect()
}

/// The voters of each data group.
pub fn voters(status: &Json) -> Vec<Vec<u64>> {
    status["groups"]
        .as_array()
        .into_iter()
        .flatten()
        .skip(1)
        .map(|group| numbers(&group["config"]["voters"]))
        .collect()
}

/// Waits until no replica moves and `is_so` accepts the status of a node, which is returned.
#[track_caller]
pub fn await_rest(cluster: &Cluster, id: u16, is_so: impl Fn(&Json) -> bool) -> Json {
    let mut last = Json::Null;
    let rests = || {
        last = status(cluster, id);
        last["placing"]["moves"] == json!([]) && is_so(&last)
    };
    assert!(poll::until(Instant::now() + 2 * PATIENCE, rests), "{:#}\n{:?}", last["placing"], voters(&last));
    last
}

/// One field of each node's holding.
fn held(status: &Json, field: &str) -> Vec<u64> {
    status["placing"]["nodes"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|node| node[field].as_u64())
        .collect()
}

/// The command of a spare node, with the address of a member in place of its id and its list.
pub fn joining(cluster: &Cluster, id: u16, member: SocketAddr) -> Spec {
    let mut spec = cluster.spec(id);
    for (old, new, value) in
        [("--node", "--join", member), ("--cluster", "--peer-listen", cluster.peer_address(id))]
    {
        let at = spec.args.iter().position(|arg| arg == old).expect("every node has the flag");
        spec.args.splice(at..at + 2, [new.into(), value.to_string().into()]);
    }
    spec
}

fn join(cluster: &mut Cluster, id: u16) {
    cluster.launch_as(id, joining(cluster, id, cluster.peer_address(2))).expect("it starts");
    cluster.wait_ready(id).expect("it gets ready");
}

/// Runs `work` again and again while three nodes become six, one is drained, and one is lost and replaced. Nodes 2 and 3 stay.
pub(super) fn beside_growth(args: &[&str], work: impl Fn(&[SocketAddr]) + Sync) {
    let mut cluster = start(eager(3, 3, Some(6), &[args, &["--replace-after", "5s"]].concat()));
    let addresses = [2, 3].map(|id| cluster.address(id));
    std::thread::scope(|scope| {
        let growth = scope.spawn(|| {
            (4..=6).for_each(|id| join(&mut cluster, id));
            await_rest(&cluster, 2, |status| {
                held(status, "replicas").iter().filter(|count| **count > 0).count() == 6
            });
            let removal = tool(&cluster, 2, "member remove 1 --wait 5m");
            assert!(removal.status.success(), "{removal:?}");
            cluster.kill(4);
            await_rest(&cluster, 2, |status| {
                voters(status).iter().all(|voters| voters.len() == 3 && !voters.contains(&4))
            });
        });
        while !growth.is_finished() {
            work(&addresses);
        }
    });
    work(&addresses);
}

#[test]
fn a_node_joins_with_the_secret_alone_and_another_secret_changes_nothing() {
    let mut cluster = start(eager(1, 2, Some(1), &["--secret", "the secret of this cluster"]));
    let mut client = connect(cluster.address(1));
    lines(&mut client, "SET k v; CONFIG SET requirepass word; AUTH word");
    let attempt = |id, member, secret: &str| {
        let mut spec = joining(&cluster, id, member);
        let at = spec.args.iter().position(|arg| arg == "--secret").expect("every node has the flag");
        spec.args[at + 1] = secret.into();
        spec
    };
    let mut with_typo = attempt(2, cluster.address(1), "the secret of this cluster");
    with_typo.args.push("--password=ward".into());
    let refusals = [
        (with_typo, "refuses this node's password"),
        (attempt(2, cluster.peer_address(1), "the secret of another cluster"), "another secret"),
        (attempt(2, cluster.address(1), "the secret of this cluster"), "As an address for clients"),
    ];
    let mut with_login = attempt(3, cluster.address(1), "the secret of this cluster");
    with_login.args.push("--password=word".into());
    let plain = attempt(2, cluster.peer_address(1), "the secret of this cluster");
    for (spec, words) in refusals {
        refused(
            &std::process::Command::new(spec.program).args(spec.args).output().expect("it runs"),
            2,
            &[words],
        );
        assert_eq!(
            lines(&mut client, "RINGRAFT MEMBER LIST").text().map(|list| list.matches("incarnation").count()),
            Some(1)
        );
    }
    for (id, spec) in [(2, plain), (3, with_login)] {
        cluster.launch_as(id, spec).expect("it starts");
        cluster.wait_ready(id).expect("it gets ready");
        let serves = || {
            let mut client = connect(cluster.address(id));
            client.line("GET k").is_ok_and(|reply| reply.error_code() == Some("NOAUTH"))
                && client
                    .line("AUTH word")
                    .and_then(|_| client.line("GET k"))
                    .is_ok_and(|reply| reply.text().as_deref() == Some("v"))
        };
        assert!(poll::until(Instant::now() + PATIENCE, serves), "{}", cluster.log(id));
    }
    assert!(!cluster.log(1).contains("older release"), "{}", cluster.log(1));
}

#[test]
fn a_node_without_an_id_waits_for_a_cluster_that_has_not_formed() {
    let mut cluster = Cluster::prepare(&eager(2, 1, Some(1), &[])).expect("there are ports");
    cluster.launch(1).expect("it starts");
    cluster.launch_as(3, joining(&cluster, 3, cluster.peer_address(1))).expect("it starts");
    let waits = || cluster.log(3).contains("is not added yet");
    assert!(poll::until(Instant::now() + PATIENCE, waits), "{}", cluster.log(3));
    cluster.launch(2).expect("it starts");
    cluster.wait_ready(3).expect("it gets ready");
    await_rest(&cluster, 1, |status| voters(status) == [[1, 2, 3]]);
}

/// The port that a node names as the master's to a client at 127.0.0.`host`.
fn master_port(node: SocketAddr, host: u8) -> Option<String> {
    use rustix::net::{AddressFamily, SocketType};
    let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).expect("a socket");
    rustix::net::bind(&socket, &SocketAddr::from(([127, 0, 0, host], 0))).expect("an address of loopback");
    rustix::net::connect(&socket, &node).expect("the node listens");
    let mut stream = std::net::TcpStream::from(socket);
    stream.write_all(b"SENTINEL GET-MASTER-ADDR-BY-NAME mymaster\r\n").expect("the node reads");
    testkit::client::read_reply(&mut std::io::BufReader::new(stream)).ok()?.items()?.get(1)?.text()
}

#[test]
fn a_backup_at_a_guest_learns_at_once_that_its_holder_has_died() {
    let mut cluster = start(eager(4, 0, Some(1), &[]));
    let rest = await_rest(&cluster, 1, |status| voters(status)[0].len() == 3);
    let guest = cluster.ids().find(|id| !voters(&rest)[0].contains(&(*id).into())).expect("one of four");
    let is_guest = || String::from_utf8_lossy(&tool(&cluster, guest, "status").stdout).contains("guest");
    assert!(poll::until(Instant::now() + PATIENCE, is_guest));
    let (client, dir) = (&mut connect(cluster.address(guest)), data_dir().expect("a directory"));
    lines(client, "SET k v");
    // A holder keeps the files of four backups at most.
    (0..6).for_each(|number| {
        drop(succeeded(&backup(cluster.address(guest), &dir.path().join(format!("{number}")))))
    });
    let listed = texts(&[lines(client, "RINGRAFT FILES 1")]);
    let file = listed
        .iter()
        .find(|word| snapshot::Stage::parse(word).is_some())
        .unwrap_or_else(|| panic!("{listed:?}"));
    let leader = status(&cluster, guest)["groups"][1]["leader"].as_u64().expect("a leader");
    cluster.kill(u16::try_from(leader).expect("an id"));
    let fails = || matches!(client.line(&format!("RINGRAFT READ {file} 0 16")), Ok(Value::Error(text)) if text.starts_with("ERR") && text.contains("cannot be reached"));
    assert!(poll::until(Instant::now() + PATIENCE, fails));
    succeeded(&backup(cluster.address(guest), &dir.path().join("after")));
}

/// All texts in some replies, however deep.
fn texts(all: &[Value]) -> Vec<String> {
    all.iter().flat_map(|value| value.items().map_or_else(|| Vec::from_iter(value.text()), texts)).collect()
}

#[test]
fn three_nodes_become_six_and_then_five_while_the_history_stays_serial() {
    let mut cluster = start(eager(3, 3, Some(12), &[]));
    lines(&mut connect(cluster.address(1)), &repeated(6000, |n| format!("SET key{n} {n:0>1000};")));
    Load::during(&cluster.addresses(), 7, |load| {
        load.await_requests(200);
        (4..=6).for_each(|id| join(&mut cluster, id));
        await_rest(&cluster, 1, |status| {
            held(status, "replicas") == [6; 6] && status["placing"]["may_lose"] == 1
        });
        load.await_requests(200);
        let removal = tool(&cluster, 1, "member remove 2 --wait 2m");
        assert!(
            removal.status.success() && String::from_utf8_lossy(&removal.stderr).contains("node 2 holds"),
            "{removal:?}"
        );
        cluster.wait_end(2, PATIENCE).expect("it ends");
        load.await_requests(200);
    });
    // A node that has joined starts without the member that it has asked.
    [1, 5].into_iter().for_each(|id| cluster.kill(id));
    join(&mut cluster, 5);
    let rest = await_rest(&cluster, 5, |status| {
        voters(status).iter().all(|voters| voters.len() == 3 && !voters.contains(&2))
    });
    assert_eq!(rest["node"], 5);
    assert!(tool(&cluster, 5, "status --check --wait 1m").status.success());

    // No node holds all groups, so the files of a backup come from several.
    let client = &mut connect(cluster.address(5));
    lines(
        client,
        &repeated(12, |n| {
            format!("SET large{n} {};", String::from_iter((0..1_500_000).map(|_| fastrand::alphanumeric())))
        }),
    );
    let (copy, dir) = (one_node(1), data_dir().expect("a directory"));
    succeeded(&backup(cluster.address(5), &dir.path().join("saved")));
    succeeded(&restore(copy.address(1), &dir.path().join("saved"), &[]));
    let summary =
        |client: &mut Client| ["DBSIZE", "GET key6000", "GET large12"].map(|line| lines(client, line));
    assert!(summary(&mut connect(copy.address(1))) == summary(client));
    assert_eq!(lines(client, "GET key6000").text(), Some(format!("{:0>1000}", 6000)));
    let exported =
        tool(&cluster, 5, &format!("export --for redis --out {}", dir.path().join("dump.rdb").display()));
    assert!(exported.status.success(), "{exported:?}");
}

#[test]
fn one_group_splits_so_that_a_new_node_gets_its_share() {
    let mut cluster = start(eager(3, 1, None, &[]));
    lines(&mut connect(cluster.address(1)), &repeated(24_000, |n| format!("SET key{n} {n:0>1000};")));
    join(&mut cluster, 4);
    await_rest(&cluster, 1, |status| {
        let bytes = held(status, "bytes");
        bytes.len() == 4 && bytes.iter().all(|own| own.abs_diff(bytes.iter().sum::<u64>() / 4) < own / 8)
    });
    assert!(listed(&cluster).len() > 1);
    assert_eq!(lines(&mut connect(cluster.address(4)), "DBSIZE"), Value::Integer(24_000));
}

#[test]
fn one_large_key_stays_where_it_is_until_other_keys_can_even_out_the_nodes() {
    let mut cluster = start(eager(3, 3, None, &[]));
    let client = &mut connect(cluster.address(1));
    lines(client, &repeated(12_000, |n| format!("RPUSH {{jobs}}:wait {n:0>1000};")));
    (4..=6).for_each(|id| join(&mut cluster, id));
    let says_why =
        || String::from_utf8_lossy(&tool(&cluster, 1, "balance status").stdout).contains("one large key");
    assert!(poll::until(Instant::now() + PATIENCE, says_why));
    assert_eq!(voters(&status(&cluster, 1)), [[1, 2, 3]]);

    lines(client, &repeated(12_000, |n| format!("RPUSH {{a}}:wait {n:0>1000};")));
    let rested = await_rest(&cluster, 1, |status| held(status, "bytes").iter().all(|own| *own > 10_000_000));
    assert_eq!(voters(&rested), [[1, 2, 3], [4, 5, 6]]);
}

#[test]
fn small_keys_leave_from_behind_a_large_one_in_the_last_slot() {
    let mut cluster = start(eager(3, 3, None, &["--pipeline-order", "false"]));
    let client = &mut connect(cluster.address(1));
    let last = (0..).map(|n| format!("list{n}")).find(|key| ringraft::kv::key_slot(key.as_bytes()) == 16_383);
    let last = last.expect("each slot has keys");
    lines(client, &repeated(16_000, |n| format!("RPUSH {last} {n:0>1000};")));
    lines(client, &repeated(6000, |n| format!("SET key{n} {n:0>1000};")));
    (4..=6).for_each(|id| join(&mut cluster, id));
    await_rest(&cluster, 1, |status| {
        let bytes = held(status, "bytes");
        bytes.len() == 6 && bytes.iter().all(|own| (1_000_000..20_000_000).contains(own))
    });
    assert_eq!(lines(&mut connect(cluster.address(6)), "DBSIZE"), Value::Integer(6001));
}

#[test]
fn a_node_without_a_replica_is_a_whole_redis() {
    let cluster = start(eager(4, 0, Some(1), &[]));
    let holders = voters(&await_rest(&cluster, 1, |status| voters(status)[0].len() == 3)).remove(0);
    let guest = cluster.ids().find(|id| !holders.contains(&(*id).into())).expect("one of four");
    let (at_guest, at_holder) = (cluster.address(guest), cluster.address(guest % 4 + 1));
    assert!(poll::until(Instant::now() + PATIENCE, || String::from_utf8_lossy(
        &tool(&cluster, guest, "status").stdout
    )
    .contains("guest")));
    let [own, other, waiter, cache, listener] =
        &mut [at_guest, at_holder, at_guest, at_guest, at_guest].map(connect);

    lines(own, "CONFIG SET notify-keyspace-events EA");
    lines(listener, "SUBSCRIBE __keyevent@0__:set");
    ["HELLO 3", "CLIENT TRACKING ON", "GET k"]
        .into_iter()
        .for_each(|line| drop(cache.line(line).expect("it answers")));
    lines(other, "SET k v");
    assert!(
        cache.receive_until(b"\r\nk\r\n").expect("an invalidation").starts_with(b">2\r\n$10\r\ninvalidate")
    );
    assert_eq!(
        listener.receive().expect("an event").items().expect("a message")[2].text().as_deref(),
        Some("k")
    );
    std::thread::scope(|scope| {
        let popped = scope.spawn(|| lines(waiter, "BLPOP jobs 0"));
        let is_blocked =
            || lines(own, "INFO clients").text().is_some_and(|info| info.contains("blocked_clients:1"));
        assert!(poll::until(Instant::now() + PATIENCE, is_blocked));
        lines(other, "RPUSH jobs first");
        assert_eq!(
            popped.join().expect("it is served").items().expect("a pair")[1].text().as_deref(),
            Some("first")
        );
    });
    let waits = ["SET k w; WAIT 2 0", "WAIT 3 500"].map(|line| lines(own, line));
    assert_eq!(waits, [Value::Integer(2), Value::Integer(2)], "three nodes hold the key");
    let counts_keys = || lines(own, "INFO keyspace").text().is_some_and(|info| info.contains("db0:keys=1,"));
    assert!(poll::until(Instant::now() + PATIENCE, counts_keys));

    fill_types(at_guest);
    let (copy, dir) = (one_node(1), data_dir().expect("a directory"));
    succeeded(&backup(at_guest, &dir.path().join("saved")));
    succeeded(&restore(copy.address(1), &dir.path().join("saved"), &[]));
    assert_same(&contents(copy.address(1), &[]), &contents(at_guest, &[]));

    lines(other, "CONFIG SET maxmemory 100000");
    let is_full = || own.line("SET more 1").expect("it answers").error_code() == Some("OOM");
    assert!(poll::until(Instant::now() + PATIENCE, is_full));

    let masters = |id| Vec::from_iter((1..=32).map(|host| master_port(cluster.address(id), host)));
    assert!(cluster.ids().all(|id| masters(id) == masters(1)), "all nodes name one master to a client");
    assert!(
        cluster.ids().all(|id| masters(1).contains(&Some(cluster.address(id).port().to_string()))),
        "each node gets clients"
    );

    refused(&tool(&cluster, 1, &format!("group move 1 {guest} {}", holders[0])), 2, &["voter"]);
    refused(&tool(&cluster, 1, &format!("group move 1 {} 99", holders[0])), 2, &["node 99 is no member"]);
}

#[test]
fn zones_keep_replicas_apart_and_a_lost_node_is_replaced() {
    let mut cluster = Cluster::prepare(&eager(6, 0, Some(4), &["--replicas", "3", "--replace-after", "3s"]))
        .expect("ports are free");
    let launch = |cluster: &mut Cluster, id: u16| {
        let mut spec = cluster.spec(id);
        spec.args.push(format!("--zone=zone-{}", id % 3).into());
        cluster.launch_as(id, spec).expect("it starts");
    };
    cluster.ids().for_each(|id| launch(&mut cluster, id));
    cluster.ids().for_each(|id| drop(cluster.wait_ready(id).expect("it gets ready")));
    let is_apart = |status: &Json| {
        let zones = |voters: &Vec<u64>| {
            std::collections::BTreeSet::from_iter(voters.iter().map(|node| node % 3)).len()
        };
        let may_be_lost = status["placing"]["zones"]
            .as_array()
            .is_some_and(|all| all.iter().all(|zone| zone["may_be_lost"] == true));
        may_be_lost && voters(status).iter().all(|voters| voters.len() == 3 && zones(voters) == 3)
    };
    let lost = voters(&await_rest(&cluster, 1, is_apart))[0]
        .iter()
        .copied()
        .find(|node| node % 3 == 2)
        .expect("each zone has one");
    let client = &mut connect(cluster.address(1));
    lines(client, &repeated(2000, |n| format!("SET key{n} {n:0>1000};")));

    let (id, partner) = (u16::try_from(lost).expect("an id"), if lost == 2 { 5 } else { 2 });
    cluster.kill(id);
    await_rest(&cluster, 1, |status| is_apart(status) && !voters(status).concat().contains(&lost));
    let to_lost = tool(&cluster, 1, &format!("group move 1 {partner} {lost} --wait 10m"));
    refused(&to_lost, 1, &["the move was given up"]);
    // The whole zone is away now.
    cluster.kill(partner);
    assert!(tool(&cluster, 1, "status --check --wait 1m").status.success());
    assert_eq!(lines(&mut connect(cluster.address(1)), "DBSIZE"), Value::Integer(2000));
    [id, partner].into_iter().for_each(|id| launch(&mut cluster, id));
    await_rest(&cluster, 1, |status| {
        is_apart(status) && held(status, "replicas").iter().all(|replicas| *replicas > 0)
    });
}

#[test]
fn a_first_list_of_nine_nodes_forms_with_five_replicas() {
    let cluster = start(eager(9, 0, Some(2), &[]));
    let are_active = |status: &Json| {
        status["members"]
            .as_array()
            .is_some_and(|all| all.len() == 9 && all.iter().all(|member| member["state"] == "active"))
    };
    let has = |count| {
        move |status: &Json| are_active(status) && voters(status).iter().all(|voters| voters.len() == count)
    };
    await_rest(&cluster, 9, |status| has(5)(status) && status["placing"]["may_lose"] == 2);
    assert!(tool(&cluster, 9, "balance off").status.success());
    assert!(tool(&cluster, 9, "balance replicas 3").status.success());
    let holders = voters(&await_rest(&cluster, 9, has(3))).remove(0);
    let to = (1..=9).find(|node| !holders.contains(node)).expect("three of nine");
    let moved = tool(&cluster, 9, &format!("group move 1 {} {to} --wait 1m", holders[0]));
    assert!(moved.status.success() && voters(&status(&cluster, 9))[0].contains(&to), "{moved:?}");
}

//! The ports that the shards of real nodes take, and nodes that start with another number of shards.

use std::time::{Duration, Instant};

use ringraft_tests::fuse_disk::{self, Disk};
use ringraft_tests::spanning::threads::Load;
use ringraft_tests::steps::{self, PATIENCE, backup, connect, lines, repeated, start, succeeded};
use testkit::client::Value;
use testkit::needs::size;
use testkit::poll;
use testkit::process::{Cluster, Options, Process, Spec, data_dir, find_ringraft, free_ports};

/// Launches a node with at most as many shards as the cluster has ports for.
fn launch(cluster: &mut Cluster, id: u16, shards: u16) {
    let mut spec = cluster.spec(id);
    let place = spec.args.iter().position(|word| word == "--shards").expect("the flag is given");
    spec.args[place + 1] = shards.to_string().into();
    cluster.launch_as(id, spec).expect("it starts");
}

fn restart(cluster: &mut Cluster, id: u16, shards: u16) {
    launch(cluster, id, shards);
    let line = cluster.wait_ready(id).expect("it is ready");
    assert!(line.contains(&format!("shards={shards} ")), "{line}");
}

#[test]
fn nodes_change_their_shards_one_after_the_other_under_load() {
    let mut cluster = start(Options { groups: Some(4), shards: 3, ..Options::default() });
    let first_ports = Vec::from_iter(cluster.ids().map(|id| cluster.address(id)));
    Load::during(&first_ports, 7, |load| {
        for (id, shards) in [(1, 1), (2, 2), (3, 1), (1, 3), (2, 1), (3, 2)].into_iter().take(size(4, 6)) {
            load.await_requests(200);
            cluster.kill(id);
            restart(&mut cluster, id, shards);
            let may_stop = || {
                steps::run(&[
                    "status",
                    "--may-stop",
                    &(id % 3 + 1).to_string(),
                    "--target",
                    &cluster.address(id).to_string(),
                ])
            };
            assert!(
                poll::until(Instant::now() + PATIENCE, || may_stop().status.success()),
                "{}",
                cluster.log(id)
            );
        }
    });
}

#[test]
fn two_servers_of_several_shards_run_at_adjacent_ports() {
    // The run includes the ports for peers, which lie 1000 above those for clients.
    let (dir, first) = (data_dir().expect("a directory"), free_ports(1008));
    let ports = [first, first + 1];
    let launch = |port: u16| {
        let (name, client) = (port.to_string(), format!("--client=127.0.0.1:{port}"));
        let words =
            ["serve", "--until-stdin-closes", "--shards=2", "--segment-bytes=8388608", &client, "--data"];
        let args = words.into_iter().map(Into::into).chain([dir.path().join(&name).into()]).collect();
        let (program, log) = (find_ringraft().expect("it is built"), dir.path().join(format!("{port}.log")));
        Process::start(Spec { name, program, args, log }).expect("it starts")
    };
    let mut servers = ports.map(launch);
    for server in &mut servers {
        server.wait_line("ready ", Instant::now() + PATIENCE).expect("its ports are free");
    }
    let [sessions, cache] = &mut ports.map(|port| connect(([127, 0, 0, 1], port).into()));
    assert_eq!(lines(sessions, "SET session 1").text().as_deref(), Some("OK"));
    assert_eq!(lines(cache, "FLUSHALL").text().as_deref(), Some("OK"));
    assert_eq!(lines(sessions, "GET session").text().as_deref(), Some("1"));
    assert!(std::net::TcpListener::bind(("127.0.0.1", first + 2)).is_ok(), "the next port is free");
}

#[test]
fn a_taken_port_of_a_new_shard_leaves_the_shards_as_they_are() {
    let mut cluster = start(Options { nodes: 1, groups: Some(2), shards: 2, ..Options::default() });
    cluster.command("RINGRAFT BALANCE OFF", PATIENCE).expect("it has level 3");
    cluster.kill(1);
    restart(&mut cluster, 1, 1);
    cluster.kill(1);
    let _taken =
        std::net::TcpListener::bind(("127.0.0.1", cluster.peer_address(1).port() + 1)).expect("it is free");
    launch(&mut cluster, 1, 2);
    let refusal = cluster.wait_ready(1).expect_err("it cannot listen");
    assert!(refusal.contains("the shards that it had: cannot listen"), "{refusal}");
    assert!(!cluster.data(1).join("shard-001").exists());
}

#[test]
fn a_power_cut_during_the_change_loses_no_key() {
    if !fuse_disk::available() {
        return;
    }
    let (dir, args) =
        (data_dir().expect("a directory"), ["--segment-bytes", "2097152"].map(String::from).into());
    let options = Options {
        nodes: 1,
        groups: Some(6),
        shards: 3,
        args,
        dir: Some(dir.path().into()),
        ..Options::default()
    };
    let mut cluster = Cluster::prepare(&options).expect("free ports");
    let mut disk = Disk::start(&cluster.data(1), 256 << 20).expect("a disk");
    let (seed, mut keys) = (fastrand::u64(..), 0);
    let mut random = fastrand::Rng::with_seed(seed);
    cluster.start_all().expect("it starts");
    for round in 0..size(4, 40) {
        cluster.command("RINGRAFT IN 1 SET serves 1", PATIENCE).expect("it serves");
        let client = &mut connect(cluster.address(1));
        assert_eq!(lines(client, "DBSIZE"), Value::Integer(keys), "seed {seed}, round {round}");
        keys += 400;
        lines(client, &repeated(400, |n| format!("SET {round}:{n} {n:0>200};")));
        if round % 2 == 0 {
            succeeded(&backup(cluster.address(1), &dir.path().join(format!("saved{round}"))));
        }
        cluster.kill(1);
        let (data, shards) =
            (cluster.data(1), [1, 2, 3].into_iter().cycle().nth(round).expect("it has no end"));
        launch(&mut cluster, 1, shards);
        // The cut comes while the new shards are written, or once `node.toml` names them.
        let is_switched = || {
            std::fs::read_to_string(data.join("node.toml"))
                .is_ok_and(|text| text.contains(&format!("shards = {shards}\n")))
        };
        let (is_late, deadline) = (random.bool(), Instant::now() + PATIENCE);
        while !is_switched() && (is_late || !data.join(format!("shards-{shards}")).exists()) {
            assert!(Instant::now() < deadline, "{}", cluster.log(1));
            std::thread::yield_now();
        }
        poll::fault_phase(Duration::from_micros(random.u64(..if is_late { 10_000 } else { 60_000 })));
        disk.cut_torn(random.u64(..));
        cluster.kill(1);
        disk.unmount();
        disk.mount();
        restart(&mut cluster, 1, random.u16(1..=3));
    }
    cluster.command("RINGRAFT IN 1 SET serves 1", PATIENCE).expect("it serves");
    assert_eq!(lines(&mut connect(cluster.address(1)), "DBSIZE"), Value::Integer(keys), "seed {seed}");
    cluster.kill(1);
}

//! What a deployment needs of the program: a node for trying, readiness for systemd, JSON logs, the doctor, and the metrics of alerts.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use ringraft_tests::steps::{PATIENCE, connect, lines, refused, run, shell, start, succeeded};
use serde_json::Value as Json;
use testkit::client::Value;
use testkit::needs;
use testkit::poll;
use testkit::process::{Cluster, Options, Process, Spec, data_dir, find_ringraft, free_ports};

/// Starts `ringraft serve` in a folder, with some variables and flags.
fn serve(folder: &Path, variables: &[String], flags: &str) -> Process {
    let args = ["serve"].into_iter().chain(flags.split(' ')).map(Into::into).collect();
    let spec = Spec {
        name: "serve".to_owned(),
        program: find_ringraft().expect("it is built"),
        args,
        log: folder.join("log"),
    };
    let words = [&["env".to_owned(), "-C".to_owned(), folder.display().to_string()], variables].concat();
    let mut node = Process::start(spec.behind(&words)).expect("it starts");
    node.wait_line("ready", Instant::now() + PATIENCE).expect("it gets ready");
    node
}

#[test]
fn a_node_without_settings_serves_tells_systemd_and_logs_json() {
    let (folder, sockets) =
        (data_dir().expect("a folder"), tempfile::tempdir().expect("a folder with a short path"));
    let manager = UnixDatagram::bind(sockets.path().join("notify")).expect("a socket");
    manager.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let hear = |words: &str| {
        let mut news = [0; 1024];
        while !manager
            .recv(&mut news)
            .map(|count| String::from_utf8_lossy(&news[..count]).contains(words))
            .expect(words)
        {}
    };
    let (port, notify) =
        (free_ports(2), format!("NOTIFY_SOCKET={}", sockets.path().join("notify").display()));
    let flags = format!(
        "--client 127.0.0.1:{port} --peer-listen 127.0.0.1:{} --shards 1 --log-format json",
        port + 1
    );
    for count in 1..=2 {
        let mut node = serve(folder.path(), std::slice::from_ref(&notify), &flags);
        hear("READY=1\nSTATUS=serves");
        let client = &mut connect(([127, 0, 0, 1], port).into());
        assert_eq!(lines(client, "INCR starts"), Value::Integer(count));
        let members = lines(client, "RINGRAFT MEMBER LIST").text().expect("a list");
        assert!(
            members.contains(&format!("127.0.0.1:{}", port + 1)),
            "peers call where it listens: {members}"
        );
        lines(client, "CONFIG SET loglevel debug");
        node.terminate();
        hear("STOPPING=1");
        assert!(node.wait_exit(Instant::now() + PATIENCE).is_some_and(|ended| ended.success()));
    }
    assert!(folder.path().join("ringraft-data/node.toml").exists());
    let log = std::fs::read_to_string(folder.path().join("log")).expect("it has logged");
    // The file also has the line of standard output.
    let all = Vec::from_iter(
        log.lines()
            .filter(|line| !line.starts_with("ready "))
            .map(|line| serde_json::from_str::<Json>(line).expect(line)),
    );
    assert!(all.iter().all(|line| line["timestamp"].is_string() && line["message"].is_string()), "{log}");
    assert!(all.iter().any(|line| line["level"] == "DEBUG"), "{log}");
    let wrong = run(&["serve", "--node=1", "--log-format=json"]);
    assert_eq!(
        serde_json::from_slice::<Json>(&wrong.stderr).expect("the last words are JSON")["level"],
        "ERROR"
    );
}

#[test]
fn a_command_says_the_same_on_a_terminal() {
    let Some(script) = needs::program("script") else { return };
    let line = format!("{} log ls --data /no/such/place", find_ringraft().expect("it is built").display());
    let plain = Command::new("sh").args(["-c", &line]).output().expect("there is a shell");
    let on_terminal = Command::new(script).args(["-qec", &line, "/dev/null"]).output().expect("it runs");
    let [plain_text, text] = [&plain.stderr, &on_terminal.stdout].map(|text| String::from_utf8_lossy(text));
    assert!(plain_text.contains("/no/such/place"), "{plain:?}");
    assert_eq!((on_terminal.status.code(), text.trim()), (plain.status.code(), plain_text.trim()));
}

#[test]
fn the_directory_of_a_member_is_not_taken_for_a_node_for_trying() {
    let mut cluster = start(Options::default());
    cluster.kill(1);
    refused(
        &run(&["serve", "--data", cluster.data(1).to_str().expect("a plain path")]),
        2,
        &["node is missing"],
    );
}

#[test]
fn the_doctor_finds_nodes_clocks_and_faults_with_their_remedies() {
    let mut cluster = start(Options::default());
    cluster.kill(3);
    let (data, target) = (cluster.data(1).display().to_string(), cluster.address(1).to_string());
    let findings = succeeded(&run(&["doctor", "--json", "--data", &data, "--target", &target]));
    let of = |check: &str| {
        findings.as_array().into_iter().flatten().find(|finding| finding["check"] == check).expect(check)
    };
    assert!(
        ["kernel", "io_uring", "clock of node 2"].iter().all(|check| of(check)["verdict"] == "ok"),
        "{findings:#}"
    );
    assert!(
        ["locked memory", "open files", "file system", "sync", "node 2"]
            .iter()
            .all(|check| of(check)["verdict"] != "failed")
    );
    assert!(
        of("node 3")["remedy"].as_str().is_some_and(|remedy| remedy.contains("start that node")),
        "{findings:#}"
    );

    let script = format!("ulimit -l 64 -n 100; exec \"$0\" doctor --data {data}");
    let limited =
        Command::new("bash").args(["-c", &script]).arg(cluster.binary()).output().expect("there is a shell");
    let said = String::from_utf8_lossy(&limited.stdout);
    assert_eq!(limited.status.code(), Some(1), "{limited:?}");
    assert!(
        said.contains("FAILED   locked memory")
            && said.contains("LimitMEMLOCK")
            && said.contains("LimitNOFILE"),
        "{said}"
    );
}

/// The first sample of a metric of a node.
fn metric(cluster: &Cluster, id: u16, name: &str) -> f64 {
    let page = cluster.page(id, "/metrics/standard").expect("it serves its pages");
    let line = page.lines().find(|line| {
        line.strip_prefix("ringraft_").is_some_and(|line| line.split([' ', '{']).next() == Some(name))
    });
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect(name)
}

#[test]
fn the_metrics_of_alerts_follow_a_failure() {
    let args = ["--close-connections", "false"].map(String::from).into();
    let mut cluster = start(Options { pages: true, groups: Some(1), args, ..Options::default() });
    let becomes = |cluster: &Cluster, id, name, is_so: &dyn Fn(f64) -> bool| {
        assert!(
            poll::until(Instant::now() + PATIENCE, || is_so(metric(cluster, id, name))),
            "{name} is {}",
            metric(cluster, id, name)
        );
    };
    let leader = cluster.status(1).expect("a status").groups[1]
        .leader
        .and_then(|node| u16::try_from(node).ok())
        .expect("a leader");
    let (own, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let client = &mut connect(cluster.address(own));
    client.line("INCR").expect("an error reply");
    for (name, value) in [
        ("error_replies_total", 1.0),
        ("unavailable_replies_total", 0.0),
        ("nodes_spare", 1.0),
        ("groups_leaderless", 0.0),
        ("lag_entries", 0.0),
    ] {
        becomes(&cluster, own, name, &|now| now == value);
    }
    becomes(&cluster, own, "disk_free_bytes", &|bytes| bytes > 1e6);
    let changes = metric(&cluster, own, "leader_changes_total");
    cluster.kill(leader);
    becomes(&cluster, own, "leader_changes_total", &|now| now > changes);
    becomes(&cluster, own, "nodes_spare", &|now| now == 0.0);
    cluster.kill(third);
    becomes(&cluster, own, "groups_leaderless", &|now| now == 2.0);
    client.line("SET k v").expect("an error reply");
    becomes(&cluster, own, "unavailable_replies_total", &|now| now == 1.0);
    let has_samples = || {
        serde_json::from_str::<Json>(&cluster.page(own, "/history").expect("a history")).expect("JSON")["disk_free_bytes"][1].as_u64() > Some(0)
    };
    assert!(poll::until(Instant::now() + PATIENCE, has_samples));
}

#[test]
fn the_password_is_replaced_by_the_lines_of_a_file() {
    let (cluster, dir) = (start(Options::default()), data_dir().expect("a folder"));
    let set = |file: &str, login: &str| {
        shell(
            dir.path(),
            &format!(
                "printf '{file}' >new; $R password --new-file new --target {} {login}",
                cluster.address(1)
            ),
        )
    };
    refused(&set("first", ""), 0, &[]);
    refused(&set("", "--password first"), 2, &["is empty"]);
    assert!(!set("other", "--password wrong").status.success());
    refused(&set(r"second\r\nthird\n", "--password first"), 0, &[]);
    let is_valid = |word| {
        connect(cluster.address(2)).line(&format!("AUTH {word}")).expect("a reply").error_code().is_none()
    };
    assert_eq!(["first", "other", "second", "third"].map(is_valid), [false, false, true, true]);
}

#[test]
fn a_node_awaits_its_own_removal() {
    let cluster = start(Options { nodes: 4, groups: Some(1), ..Options::default() });
    refused(&crate::growing::tool(&cluster, 4, "member remove 4 --wait 1m"), 0, &[]);
    crate::closing::soon("three members", || cluster.members().is_some_and(|members| members.len() == 3));
}

//! Who is let in: passwords that hold for the whole cluster, TLS, and nodes that prove themselves.

mod guards;
mod starts;
mod table;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use ringraft::cli::certificates::Certificates;
use ringraft_tests::released;
use ringraft_tests::workload::{Plan, Workload};
use testkit::client::{Client, Value};
use testkit::needs;
use testkit::poll;
use testkit::process::{Cluster, Options, Spec, data_dir};

use crate::service::{ALL_SERVE, START, judge, let_work, seed, wait_serves};

const PATIENCE: Duration = Duration::from_secs(10);

fn connect(address: SocketAddr) -> Client {
    Client::connect(address, PATIENCE).expect("it is up")
}

/// What a command on a new connection comes to, after a login with each of these passwords.
fn ask(address: SocketAddr, passwords: &[&str], command: &str) -> String {
    let mut client = connect(address);
    for password in passwords {
        let answer = client.call(&[b"AUTH", password.as_bytes()]).expect("it answers");
        if answer != Value::Simple("OK".into()) {
            return shown(answer);
        }
    }
    shown(client.line(command).expect("it answers"))
}

fn shown(value: Value) -> String {
    match value {
        Value::Simple(text) | Value::Error(text) => text,
        Value::Bulk(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        other => format!("{other:?}"),
    }
}

fn starts_with(address: SocketAddr, passwords: &[&str], command: &str, begin: &str) -> Result<(), String> {
    let answer = ask(address, passwords, command);
    if answer.starts_with(begin) { Ok(()) } else { Err(format!("{answer:?} does not begin with {begin:?}")) }
}

/// Whether a command after a login has the reply `expected`, at a node that may still close its connections.
fn attempt(address: SocketAddr, password: &str, command: &str, expected: &str) -> Result<(), String> {
    let mut client = connect(address);
    let reply = client.line(&format!("AUTH {password}")).and_then(|_| client.line(command));
    let reply = shown(reply.map_err(|error| error.to_string())?);
    if reply == expected { Ok(()) } else { Err(reply) }
}

/// Waits until it is so.
#[track_caller]
fn soon(mut look: impl FnMut() -> Result<(), String>) {
    let mut last = String::new();
    let is_so = poll::until(Instant::now() + PATIENCE, || look().map_err(|why| last = why).is_ok());
    assert!(is_so, "{last}");
}

/// A file in `dir` with this text.
fn file(dir: &Path, name: &str, text: &str) -> String {
    let path = dir.join(name);
    std::fs::write(&path, text).expect("the directory is ours");
    path.to_str().expect("it is text").to_owned()
}

#[test]
fn a_password_holds_on_all_nodes_and_is_changed_on_all() {
    let mut cluster = Cluster::prepare(&Options::default()).unwrap();
    let mut first = cluster.spec(1);
    first.args.extend(["--password".into(), "before and after".into()]);
    cluster.launch_as(1, first).unwrap();
    cluster.launch(2).unwrap();
    cluster.launch(3).unwrap();
    (1..=3).for_each(|id| drop(cluster.wait_ready(id).unwrap()));
    let (one, two) = (cluster.address(1), cluster.address(2));
    starts_with(one, &[], "GET a", "NOAUTH").unwrap();
    starts_with(one, &["wrong"], "GET a", "WRONGPASS").unwrap();
    soon(|| starts_with(one, &["before and after"], "SET a 1", "OK"));
    soon(|| starts_with(two, &[], "GET a", "NOAUTH"));
    assert_eq!(ask(two, &["before and after"], "GET a"), "1", "two was started without it");

    for (words, refusal) in [("*100\r\n", "multibulk length"), ("*1\r\n$100000000\r\n", "bulk length")] {
        let mut stranger = connect(one);
        stranger.send(words.as_bytes()).unwrap();
        let answer = shown(stranger.receive().unwrap());
        assert!(answer.ends_with(&format!("unauthenticated {refusal}")), "{answer}");
    }

    let mut old = connect(two);
    old.call(&[b"AUTH", b"default", b"before and after"]).unwrap();
    assert_eq!(ask(one, &["before and after"], "ACL SETUSER default >second"), "OK");
    soon(|| starts_with(two, &["second"], "GET a", "1"));
    assert_eq!(ask(two, &["before and after"], "GET a"), "1", "both are valid");
    assert_eq!(ask(two, &["second"], "CONFIG SET requirepass third"), "OK");
    for address in [one, two] {
        soon(|| starts_with(address, &["third"], "GET a", "1"));
        starts_with(address, &["second"], "GET a", "WRONGPASS").unwrap();
    }
    assert_eq!(shown(old.line("GET a").unwrap()), "1", "who is in stays in");

    let process = cluster.process_id(1).expect("it runs");
    let arguments = std::fs::read(format!("/proc/{process}/cmdline")).unwrap();
    let arguments = String::from_utf8_lossy(&arguments).into_owned();
    assert!(arguments.contains("--node") && !arguments.contains("before and after"), "{arguments}");
    cluster.kill_all();
    cluster.start_all().unwrap();
    soon(|| starts_with(one, &["third"], "GET a", "1"));
    starts_with(two, &[], "GET a", "NOAUTH").unwrap();
    for id in 1..=3 {
        let log = cluster.log(id);
        assert!(!log.contains("before and after") && !log.contains("third"), "node {id}: {log}");
    }
    let arguments = ["status", "--password", "third", "--target", &one.to_string()];
    let status = Command::new(cluster.binary()).args(arguments).output().unwrap();
    assert!(status.status.success(), "{}", String::from_utf8_lossy(&status.stderr));
}

#[test]
fn strangers_keep_nobody_out_who_knows_the_password() {
    let args = vec!["--password".into(), "let me in".into()];
    let cluster = Cluster::start(&Options { nodes: 1, args, ..Options::default() }).unwrap();
    let address = cluster.address(1);
    soon(|| starts_with(address, &["let me in"], "SET a 1", "OK"));
    let mut known = connect(address);
    known.call(&[b"AUTH", b"let me in"]).unwrap();
    let is_the_only =
        |known: &mut Client| shown(known.line("INFO clients").unwrap()).contains("connected_clients:1\r");
    assert!(poll::until(Instant::now() + PATIENCE, || is_the_only(&mut known)));
    assert_eq!(shown(known.line("CONFIG SET maxclients 9").unwrap()), "OK");
    let mut strangers: Vec<Client> = (0..8).map(|_| connect(address)).collect();
    let mut first = strangers.swap_remove(0);
    let mut last = connect(address);
    assert_eq!(shown(last.line("GET a").unwrap()), "NOAUTH Authentication required.");
    // The oldest had to make room for it.
    assert!(first.line("PING").is_err());
    assert_eq!(shown(known.line("GET a").unwrap()), "1");
    assert_eq!(ask(address, &["let me in"], "GET a"), "1");
}

#[test]
fn a_wave_of_clients_connects_and_then_logs_in() {
    let args = vec!["--password".into(), "secret".into()];
    let cluster = Cluster::start(&Options { nodes: 1, args, ..Options::default() }).unwrap();
    let address = cluster.address(1);
    soon(|| starts_with(address, &["secret"], "SET a 1", "OK"));
    let size = crate::crowds::affordable(testkit::needs::size(2_000, 10_000));
    let mut wave: Vec<Client> = (0..size).map(|_| connect(address)).collect();
    wave.iter_mut().for_each(|client| client.send(b"AUTH secret\r\n").unwrap());
    assert!(wave.iter_mut().all(|client| shown(client.receive().expect("it is still connected")) == "OK"));
}

#[test]
fn clients_speak_tls_at_the_same_port() {
    let dir = data_dir().unwrap();
    let tls = Certificates::make(dir.path()).unwrap();
    let path = |path: &Path| path.to_str().expect("it is text").to_owned();
    let args = vec!["--tls-cert".into(), path(&tls.cert), "--tls-key".into(), path(&tls.key)];
    let mut cluster =
        Cluster::start(&Options { nodes: 1, args: args.clone(), ..Options::default() }).unwrap();
    let address = cluster.address(1);
    soon(|| starts_with(address, &[], "SET a 1", "OK"));
    let tool = |args: &[&str]| {
        let target = address.to_string();
        let output = Command::new(cluster.binary()).args(args).args(["--target", &target]).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let ca = path(&tls.ca);
    let bench = [
        "bench", "--tls", "--tls-ca", &ca, "-n", "20000", "-P", "16", "-d", "100KiB", "--keys", "50",
        "--verify",
    ];
    let (went_well, errors) = tool(&bench);
    assert!(went_well, "{errors}");
    let other = Certificates::make(&dir.path().join("other")).unwrap();
    let (went_well, errors) = tool(&["status", "--tls", "--tls-ca", &path(&other.ca)]);
    assert!(!went_well && errors.contains("certificate"), "{errors}");

    // A new certificate is taken without a restart.
    for (new, old) in [(&other.cert, &tls.cert), (&other.key, &tls.key)] {
        std::fs::copy(new, old).unwrap();
    }
    soon(|| {
        let (went_well, errors) = tool(&["status", "--tls", "--tls-ca", &path(&other.ca)]);
        if went_well { Ok(()) } else { Err(errors) }
    });

    cluster.stop(1).unwrap();
    let mut spec = cluster.spec(1);
    spec.args.extend(["--tls-only".into(), "--tls-client-ca".into(), ca.clone().into()]);
    cluster.launch_as(1, spec).unwrap();
    cluster.wait_ready(1).unwrap();
    let mut plain = connect(address);
    let refusal = shown(plain.line("PING").unwrap());
    assert!(refusal.contains("TLS only"), "{refusal}");
    let target = address.to_string();
    let with = |more: &[&str]| {
        let tls = ["status", "--tls", "--tls-ca", &path(&other.ca), "--target", &target];
        let output = Command::new(cluster.binary()).args(tls).args(more).output().unwrap();
        output.status.success()
    };
    assert!(!with(&[]), "it has to show a certificate");
    soon(|| {
        let own = Certificates::make(&dir.path().join("stranger")).unwrap();
        let is_in = with(&["--tls-cert", &path(&own.cert), "--tls-key", &path(&own.key)]);
        if is_in { Err("a stranger's certificate".to_owned()) } else { Ok(()) }
    });
    let log = cluster.log(1);
    assert!(log.contains("--tls-client-ca") && log.contains("--tls-only"), "{log}");
}

#[test]
fn nodes_prove_that_they_belong_together() {
    let dir = data_dir().unwrap();
    let secret = file(dir.path(), "secret", "0123456789abcdef0123\n");
    let args = vec!["--secret-file".into(), secret];
    let mut cluster = Cluster::start(&Options { args, ..Options::default() }).unwrap();
    let one = cluster.address(1);
    soon(|| starts_with(one, &[], "SET a 1", "OK"));

    // One with another secret, and one with none, are not let in, and say why.
    let wrong = file(dir.path(), "wrong", "fedcba9876543210fedcba\n");
    for (name, is_told) in [(Some(&wrong), "another secret"), (None, "--secret-file")] {
        cluster.stop(3).unwrap();
        let mut spec = cluster.spec(3);
        let flag = spec.args.iter().position(|arg| arg == "--secret-file").expect("it has one");
        match name {
            Some(name) => spec.args[flag + 1] = name.into(),
            None => drop(spec.args.drain(flag..flag + 2)),
        }
        cluster.launch_as(3, spec).unwrap();
        cluster.wait_ready(3).unwrap();
        let three = cluster.address(3);
        soon(|| {
            let log = cluster.log(1) + &cluster.log(2);
            if log.contains(is_told) { Ok(()) } else { Err(log) }
        });
        let answer = connect(three).line("GET a");
        assert!(answer.is_err(), "a node without a quorum closes the connection: {answer:?}");
    }
    cluster.stop(3).unwrap();
    cluster.start_node(3).unwrap();
    soon(|| starts_with(cluster.address(3), &[], "GET a", "1"));
}

#[test]
fn a_cluster_of_the_first_release_is_given_a_secret_node_by_node_while_it_serves() {
    let dir = data_dir().unwrap();
    let secret = file(dir.path(), "secret", "0123456789abcdef0123\n");
    let mut cluster = Cluster::prepare(&Options::default()).unwrap();
    // Without that release the way is the same from this one on.
    let first = released::FIRST.server().unwrap_or_else(|| cluster.binary().to_path_buf());
    for id in 1..=3 {
        let spec = Spec { program: first.clone(), ..cluster.spec(id) };
        cluster.launch_as(id, spec).unwrap();
    }
    (1..=3).for_each(|id| drop(cluster.wait_ready(id).unwrap()));
    cluster.wait_leaders(START).unwrap();
    let clients = (1..=3).map(|id| cluster.address(id)).collect();
    let workload = Workload::start(clients, Plan { seed: seed(), ..Plan::default() });
    let rounds: [&[&str]; 2] = [&["--secret-file", &secret, "--plain-peers"], &["--secret-file", &secret]];
    for more in rounds {
        for id in 1..=3 {
            assert!(cluster.stop(id).unwrap().success());
            let mut spec = cluster.spec(id);
            spec.args.extend(more.iter().map(Into::into));
            cluster.launch_as(id, spec).unwrap();
            cluster.wait_ready(id).unwrap();
            wait_serves(&cluster, &[1, 2, 3], ALL_SERVE, &format!("node {id} was started with {more:?}"));
            let_work(&workload, 100);
        }
    }
    judge(&cluster, workload, 100);
}

/// A program that hangs is stopped after this.
const PROGRAM_SECONDS: &str = "60";

#[test]
fn client_libraries_log_in_with_and_without_tls() {
    let dir = data_dir().unwrap();
    let tls = Certificates::make(dir.path()).unwrap();
    let path = |path: &Path| path.to_str().expect("it is text").to_owned();
    let args = ["--tls-cert", &path(&tls.cert), "--tls-key", &path(&tls.key), "--password", "let me in"];
    let args = args.map(str::to_owned).to_vec();
    let cluster = Cluster::start(&Options { args, ..Options::default() }).unwrap();
    let (address, ca) = (cluster.address(2), path(&tls.ca));
    soon(|| starts_with(address, &["let me in"], "SET a 1", "OK"));
    let port = address.port().to_string();
    let run = |words: &[&str]| {
        let output = Command::new("timeout").arg(PROGRAM_SECONDS).args(words).output().unwrap();
        let text =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
        (output.status.success(), text)
    };
    if needs::program("redis-cli").is_some() {
        let login = ["redis-cli", "-p", &port, "--no-auth-warning", "-a", "let me in"];
        for tls in [&[][..], &["--tls", "--cacert", &ca]] {
            for version in ["-2", "-3"] {
                assert_eq!(
                    run(&[&login[..], tls, &[version, "GET", "a"]].concat()),
                    (true, "1\n".to_owned())
                );
            }
        }
    }
    let python = std::env::var("RINGRAFT_PYTHON").unwrap_or_else(|_| "python3".to_owned());
    if run(&[&python, "-c", "import redis"]).0 {
        let (went_well, text) = run(&[&python, "-c", include_str!("access.py"), &port, &ca, "let me in"]);
        assert!(went_well && text.contains("all good"), "{text}");
    } else {
        needs::skip("python-packages", "no Python has the package `redis`");
    }
    let packages = std::env::var("RINGRAFT_NODE_PACKAGES").unwrap_or_default();
    if Path::new(&packages).join("node_modules/ioredis").exists() {
        let script = file(dir.path(), "access.mjs", include_str!("access.mjs"));
        let (went_well, text) = run(&["node", &script, &packages, &port, &ca, "let me in"]);
        assert!(went_well && text.contains("all good"), "{text}");
    } else {
        needs::skip("node-packages", "RINGRAFT_NODE_PACKAGES has no ioredis");
    }
}

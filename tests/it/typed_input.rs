//! Input as people type and save it: it does what was meant, or the program says why not.

use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use ringraft_tests::released;
use ringraft_tests::steps::{call, connect, lines, refused, run, start, succeeded};
use testkit::client::Value;
use testkit::process::{Cluster, Options, Spec, data_dir, free_ports};
use testkit::{needs, poll};

const PATIENCE: Duration = Duration::from_secs(60);

fn file(dir: &Path, name: &str, text: &str) -> String {
    let path = dir.join(name);
    std::fs::write(&path, text).expect("the directory is ours");
    path.display().to_string()
}

fn with(mut spec: Spec, more: &[&str]) -> Spec {
    spec.args.extend(more.iter().map(Into::into));
    spec
}

fn launch(cluster: &mut Cluster, id: u16, spec: Spec) {
    cluster.launch_as(id, spec).expect("it is started");
    cluster.wait_ready(id).expect("it starts");
}

/// Waits until the log of a node has all of `words`.
#[track_caller]
fn logs(cluster: &Cluster, id: u16, words: &[&str]) {
    let has_all = || words.iter().all(|word| cluster.log(id).contains(word));
    assert!(poll::until(Instant::now() + PATIENCE, has_all), "{words:?}: {}", cluster.log(id));
}

fn accepts(cluster: &Cluster, id: u16, password: &str) -> bool {
    let reply = connect(cluster.address(id)).call(&[b"AUTH", password.as_bytes()]).expect("it answers");
    reply == Value::Simple("OK".into())
}

#[track_caller]
fn shows_no_password(output: &Output) {
    let said = [&output.stdout[..], &output.stderr].concat();
    assert!(!String::from_utf8_lossy(&said).contains("sesame"), "{output:?}");
}

#[test]
fn a_new_node_refuses_what_an_existing_one_warns_of() {
    let dir = data_dir().expect("a directory");
    let commented = file(dir.path(), "password", "# of the shop\nsesame\n \n");
    let mut cluster = Cluster::prepare(&Options { nodes: 1, ..Options::default() }).expect("room for it");
    let spec = cluster.spec(1);
    let doubtful = [
        (["--password-file", &commented], "line 1 looks like a comment"),
        (["--log", "inof"], "\"inof\" is no level"),
        (["--tls", "--insecure=no"], "WITHOUT TLS"),
        (["--tls-ca", "ca.pem"], "--tls-ca is for tools"),
    ];
    let others = [
        (["--secret-file", &commented], "line 1 looks like a comment"),
        (["--password-file", "no/such/file"], "password_file no/such/file"),
        (["--tls-cert=no/such/file", "--tls-key=no/such/file"], "tls_cert no/such/file"),
        (["--maxmemory", "2gb"], "CONFIG SET maxmemory"),
    ];
    for (flags, words) in doubtful.iter().chain(&others) {
        for check in [&[][..], &["--print-config"]] {
            let output = Command::new(&spec.program).args(&spec.args).args(flags).args(check).output();
            refused(&output.expect("it runs"), 2, &[words]);
            assert!(!cluster.data(1).join("node.toml").exists(), "{flags:?} has touched the directory");
        }
    }
    launch(&mut cluster, 1, spec.clone());
    cluster.stop(1).expect("it ends");
    launch(&mut cluster, 1, with(spec, &doubtful.map(|(flags, _)| flags).concat()));
    logs(&cluster, 1, &doubtful.map(|(_, words)| words));
    assert_eq!(
        ["sesame", "# of the shop", " "].map(|password| accepts(&cluster, 1, password)),
        [true, false, false]
    );
}

#[test]
fn an_update_locks_out_neither_clients_nor_peers() {
    let Some(old) = released::SECOND.server() else { return };
    let dir = data_dir().expect("a directory");
    let password = file(dir.path(), "password", "\u{feff}sesame\n");
    // The comment is all that these nodes share.
    let secret =
        |id| file(dir.path(), &format!("secret-{id}"), &format!("# the secret of the shop\n{id:032}\n"));
    let mut cluster = Cluster::prepare(&Options { nodes: 2, ..Options::default() }).expect("room for it");
    let specs = [1, 2]
        .map(|id| with(cluster.spec(id), &["--password-file", &password, "--secret-file", &secret(id)]));
    let target = cluster.address(1).to_string();
    let serves = || {
        succeeded(&run(&[
            "status",
            "--json",
            "--wait=60s",
            "--target",
            &target,
            "--password-file",
            &password,
        ]))
    };
    for (id, spec) in (1..).zip(&specs) {
        launch(&mut cluster, id, Spec { program: old.clone(), ..spec.clone() });
    }
    serves();
    let is_stored = || cluster.ids().all(|id| cluster.data(id).join("passwords").exists());
    assert!(poll::until(Instant::now() + PATIENCE, is_stored), "the cluster adopts the password");
    for (id, spec) in (1..).zip(specs) {
        cluster.kill(id);
        launch(&mut cluster, id, spec);
        logs(
            &cluster,
            id,
            &["line 1 looks like a comment, and is valid as a secret", "with a byte order mark in front"],
        );
        serves();
        assert!(accepts(&cluster, id, "\u{feff}sesame"));
    }
}

#[test]
fn a_node_outlives_sighup_and_changes_its_log_level() {
    let args = ["--log", "warning"].map(str::to_owned).into();
    let mut cluster = start(Options { nodes: 1, args, ..Options::default() });
    let process = cluster.process_id(1).expect("it runs").to_string();
    assert!(
        Command::new("sh")
            .args(["-c", "kill -HUP $0", &process])
            .status()
            .expect("there is a shell")
            .success()
    );
    let client = &mut connect(cluster.address(1));
    let level = |reply: Value| reply.items().and_then(|pair| pair[1].text());
    assert_eq!(level(lines(client, "CONFIG GET loglevel")).as_deref(), Some("warning"));
    assert_eq!(client.line("CONFIG SET loglevel loud").expect("it answers").error_code(), Some("ERR"));
    assert_eq!(
        level(lines(client, "CONFIG SET loglevel verbose; CONFIG GET loglevel")).as_deref(),
        Some("verbose")
    );
    assert!(!cluster.log(1).contains(" INFO "), "{}", cluster.log(1));
    assert!(cluster.stop(1).expect("it ends").success());
    logs(&cluster, 1, &[" DEBUG ", "stopping"]);
}

#[test]
fn info_has_what_dashboards_read_and_resets_it() {
    let cluster = start(Options { nodes: 1, ..Options::default() });
    let (client, listener) = (&mut connect(cluster.address(1)), &mut connect(cluster.address(1)));
    let mut shows = |commands: &str, fields: &[&str]| {
        lines(client, commands);
        let mut info = String::new();
        let has_all = || {
            info = lines(client, "INFO").text().expect("INFO is text");
            fields.iter().all(|field| info.contains(&format!("\n{field}\r")))
        };
        assert!(poll::until(Instant::now() + PATIENCE, has_all), "{fields:?}: {info}");
    };
    lines(listener, "SUBSCRIBE a; SUBSCRIBE b; PSUBSCRIBE c*");
    shows(
        "SET a 1 PX 1",
        &["expired_keys:1", "pubsub_channels:2", "pubsub_patterns:1", "rdb_last_bgsave_status:ok"],
    );
    shows("CONFIG RESETSTAT", &["expired_keys:0"]);
    shows("SET a 1 PX 1; SET b 1 PX 1", &["expired_keys:2", "number_of_functions:0"]);
    let code = "#!lua name=shop\nfor n = 1, 2 do redis.register_function('f' .. n, function() end) end";
    call(&mut connect(cluster.address(1)), &[b"FUNCTION", b"LOAD", code.as_bytes()]);
    shows("PING", &["number_of_libraries:1", "number_of_functions:2"]);
}

#[test]
fn tools_take_urls_and_the_flags_of_redis_cli() {
    let cluster = start(Options { nodes: 1, ..Options::default() });
    let (address, port) = (cluster.address(1), cluster.address(1).port().to_string());
    lines(&mut connect(address), "ACL SETUSER ann on >sesame,@ ~* +@all; CONFIG SET requirepass sesame");
    succeeded(&run(&["status", "--json", "--target", &format!("redis://ann:sesame,%40@{address}/0")]));
    succeeded(&run(&["status", "--json", "-h", "127.0.0.1", "-p", &port, "-a", "sesame"]));
    let (url, nobody) =
        (format!("redis://:sesame@{address}"), format!("--target=127.0.0.1:{}", free_ports(1)));
    let with_database = run(&["status", "--target", &format!("{url}/3")]);
    refused(&with_database, 2, &["without a database"]);
    shows_no_password(&with_database);
    for args in [
        &["status", &nobody, &url][..],
        &["bench", &nobody, "--versus", &url],
        &["import", &nobody, &url],
        &["restore", "--check", "--from", &url],
        &["backup", &nobody, "--out", "s3://ann:sesame@bucket/monday"],
    ] {
        let output = run(args);
        refused(&output, 2, &["(hidden)@"]);
        shows_no_password(&output);
    }
    for (out, words) in [("s3://bucket/monday", "elsewhere"), ("dump.rdb", "name of a file")] {
        refused(&run(&["backup", &nobody, "--out", out]), 2, &[words]);
    }
}

#[test]
fn certificates_of_openssl_work_or_are_explained() {
    let Some(openssl) = needs::program("openssl") else { return };
    let dir = data_dir().expect("a directory");
    let at = |name: &str| dir.path().join(name).display().to_string();
    let new_key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop";
    for line in [
        format!("req -x509 {new_key} -keyout own.key -out own.pem"),
        format!("req -x509 {new_key} -keyout other.key -out other.pem"),
        "pkey -in own.key -aes128 -passout pass:sesame -out locked.key".to_owned(),
    ] {
        let made = Command::new(&openssl).args(line.split(' ')).current_dir(&dir).output().expect("it runs");
        assert!(made.status.success(), "{made:?}");
    }
    let own = std::fs::read_to_string(at("own.pem")).expect("it was made");
    let own = file(dir.path(), "saved.pem", &format!("\u{feff}{}", own.replace('\n', "\r\n  ")));
    let args = ["--tls-cert", &own, "--tls-key", &at("own.key")].map(str::to_owned).into();
    let cluster = start(Options { nodes: 1, args, ..Options::default() });
    let target = format!("rediss://{}", cluster.address(1));
    let status = |more: &[&str]| run(&[&["status", "--json", "--target", &target], more].concat());
    succeeded(&status(&["--tls-ca", &own]));
    refused(&status(&["--tls-ca", &at("other.pem")]), 3, &["the certificate is that of an authority"]);
    let first = file(dir.path(), "first.pem", FIRST_VERSION);
    for (cert, key, words) in [
        (&own, "locked.key", "has a pass phrase"),
        (&own, "other.key", "not that of the first certificate"),
        (&first, "own.key", "X.509 version 1"),
    ] {
        refused(&status(&["--tls-ca", &own, "--tls-cert", cert, "--tls-key", &at(key)]), 2, &[words]);
    }
}

/// A certificate of X.509 version 1, which newer releases of OpenSSL do not make by default.
const FIRST_VERSION: &str = "\
-----BEGIN CERTIFICATE-----
MIIBGjCBwQIUD2xmTPES0P6q8s+gMWptQwr8vWAwCgYIKoZIzj0EAwIwDzENMAsG
A1UEAwwEc2hvcDAgFw0yNjEyMjYwNDI5NDFaGA8yMTI2MTIwMjA0Mjk0MVowDzEN
MAsGA1UEAwwEc2hvcDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABCOhAKUX01BD
v/fNJk7sS/9l3wgGxyCEyxg/wu+O1OOWc2zVQAGy4CCxeyvcDEMZ+orrShQX7GHQ
2aGt6fzEEj8wCgYIKoZIzj0EAwIDSAAwRQIhAJVUd3dfkIIkvPOKkShd5DEuz2Ik
R1Ns8VQJII8KIw6aAiAhaABluV7kraAYKi+0+paIdorPbxH+m74vyklf4YMG/g==
-----END CERTIFICATE-----
";

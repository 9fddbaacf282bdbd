//! `ringraft import` from Redis 8 and Valkey 9, from packed files and without PSYNC, and the keys that cannot come.

use std::net::SocketAddr;
use std::time::Instant;

use ringraft::kv::{Command, Condition};
use ringraft::{Engine, GroupId};
use ringraft_tests::released::SECOND;
use ringraft_tests::steps::{
    PATIENCE, call, connect, lines, one_node, refused, repeated, shell, start, succeeded, unpacked,
};
use testkit::client::Value;
use testkit::poll;
use testkit::process::{Cluster, Options, Process, REDIS_8, Redis, VALKEY_9, data_dir, free_ports};

use super::import::{
    NOT_REPLICATED, assert_exits, assert_same, await_following, await_words, contents, fill_field_deadlines,
    fill_types, follow, saved, tool,
};

#[test]
fn the_newer_commands_of_redis_and_valkey_are_followed() {
    let own = [
        (REDIS_8, "DELEX m1 IFEQ 1; XDELEX stream DELREF IDS 1 1-1; XACKDEL stream g ACKED IDS 1 2-2; XADD x IDMP p 1 * a 1;
            XADD x IDMPAUTO p * a 2; XCFGSET x IDMP-MAXSIZE 9; XADD x ACKED MAXLEN 2 * a 3; XTRIM stream MAXLEN ~ 150 DELREF;
            SET {b}1 ab; BITOP ONE {b}2 {b}1 {b}3; INCREX hits EX 900"),
        (VALKEY_9, "DELIFEQ m1 1; HSETEX fresh NX EX 900 FIELDS 1 a 1"),
    ];
    let cluster = one_node(3);
    for (program, own) in own {
        let Some(redis) = Redis::start_named(program) else { return };
        let (source, dir) = (&mut connect(redis.address()), data_dir().expect("a directory"));
        fill_types(redis.address());
        fill_field_deadlines(redis.address());
        lines(source, "CONFIG SET repl-diskless-sync no");
        let mut import = follow(&cluster, &format!("redis://{}", redis.address()), dir.path());
        // The first deadlines pass before the import hears of them.
        import.pause();
        lines(
            source,
            "MULTI; HSETEX t PX 200 FIELDS 3 brief 1 renewed 2 kept 3; HEXPIRE t 900 GT FIELDS 1 renewed; HPERSIST t FIELDS 1 kept; EXEC",
        );
        lines(source, "HINCRBYFLOAT cart b 0.5; HGETEX carts EX 700 FIELDS 2 f1 none; HGETEX carts PERSIST FIELDS 1 f3; HGETDEL carts FIELDS 1 f6;
            HEXPIRE carts 800 LT FIELDS 1 f9; MSETEX 3 m1 1 m2 2 m3 ex NX EX 600; MSETEX 1 m2 4 KEEPTTL; SET m3 5 PXAT 4000000000009 IFEQ ex");
        lines(source, own);
        let Value::Bulk(payload) = lines(source, "DUMP cart") else { panic!("no payload") };
        call(source, &[b"RESTORE", b"copy", b"0", &payload]);
        assert!(poll::until(Instant::now() + PATIENCE, || lines(source, "HLEN t") == Value::Integer(2)));
        import.resume();
        import.terminate();
        assert_exits(&mut import, 0);
        assert_same(
            &contents(cluster.address(1), NOT_REPLICATED),
            &contents(redis.address(), NOT_REPLICATED),
        );
        lines(&mut connect(cluster.address(1)), "FLUSHALL");
    }
}

#[test]
fn gzip_a_pipe_and_a_server_without_psync_are_read() {
    let Some(redis) = Redis::start_named(VALKEY_9) else { return };
    let (cluster, from) = (one_node(2), redis.address());
    fill_types(from);
    fill_field_deadlines(from);
    lines(
        &mut connect(from),
        &format!("ACL SETUSER default -psync; MSET {}", repeated(600, |key| format!("k{key} 1"))),
    );
    let (dir, wanted, import) =
        (saved(&redis), contents(from, &[]), format!("$R import --json --target {}", cluster.address(1)));
    refused(
        &shell(&dir, &format!("gzip -k dump.rdb; head -c 9000 dump.rdb.gz > cut.gz; {import} cut.gz")),
        5,
        &["cut.gz"],
    );
    refused(&shell(&dir, &format!("{import} --from {from}")), 2, &["--scan"]);
    for line in
        ["# dump.rdb.gz", "cat dump.rdb.gz | # -", "# - < dump.rdb", &format!("# --scan --from {from}")]
    {
        assert_eq!(succeeded(&shell(&dir, &line.replace('#', &import)))["keys"], 616, "{line}");
        assert_same(&contents(cluster.address(1), &[]), &wanted);
        lines(&mut connect(cluster.address(1)), "FLUSHALL; FUNCTION FLUSH");
    }
}

#[test]
fn keys_that_cannot_come_are_listed_and_left_out() {
    let Some(redis) = Redis::start_named(REDIS_8) else { return };
    let (cluster, from, source) = (one_node(1), redis.address(), &mut connect(redis.address()));
    lines(source, "CONFIG SET repl-diskless-sync no; SET a 1; RPUSH l x");
    let wanted = contents(from, &[]);
    lines(source, "ARSET array 3 7 1.5 x some-longer-text; ARINSERT array y; VADD vectors VALUES 2 1 0 v");
    call(source, &[b"SET", &[b'k'; 70_000], b"1"]);
    call(source, &[b"RPUSH", b"long", &[1; 200_000], b"2", &vec![3; 65 << 20], b"4"]);
    let (dir, import) = (saved(&redis), format!("$R import --json --target {}", cluster.address(1)));
    let names = ["\"array\"", "\"vectors\"", "\"kkk", "\"long\""];
    for line in ["dump.rdb", "--check dump.rdb", &format!("--check --scan --from {from}")] {
        refused(
            &shell(&dir, &format!("{import} {line}")),
            1,
            &[&names[..], &["4 keys", "--skip-unsupported"]].concat(),
        );
    }
    let output = shell(&dir, &format!("{import} --skip-unsupported dump.rdb"));
    refused(&output, 0, &names);
    assert_eq!(succeeded(&output)["unsupported"], 4);
    assert_same(&contents(cluster.address(1), &[]), &wanted);

    let args = ["import", "--skip-unsupported", "--into-existing", "--from", &from.to_string()];
    let mut import = await_following(tool(&cluster, &args, &dir));
    await_words(&dir.join("import.log"), "run FLUSHALL on the cluster, and import again");
    lines(source, "RPUSH long 5; ARSET later 0 1; EXPIRE later 900; SET b 1; DEL b array");
    await_words(&dir.join("import.log"), "left out: key \"later\"");
    lines(source, "RPOPLPUSH long l");
    assert_exits(&mut import, 1);
    assert!(import.explain("").contains("needs the key \"long\" that is left out"));
    assert_same(&contents(cluster.address(1), &[]), &wanted);
}

#[test]
fn a_killed_import_is_not_repeated_over_its_own_keys() {
    let Some(redis) = Redis::start() else { return };
    let (cluster, dir) = (one_node(3), data_dir().expect("a directory"));
    let (from, source) = (redis.address().to_string(), &mut connect(redis.address()));
    lines(source, "CONFIG SET repl-diskless-sync no; MSET finished 1 waiting 2");
    follow(&cluster, &from, dir.path()).kill();
    lines(source, "DEL finished");

    let again = ["import", "--into-existing", "--from", &from];
    let before = contents(cluster.address(1), &[]);
    let mut import = Process::start(tool(&cluster, &again, dir.path())).expect("it starts");
    assert_exits(&mut import, 2);
    for flags in ["", "--scan --into-existing"] {
        let line = format!("$R import --from {from} --target {} {flags}", cluster.address(1));
        refused(&shell(dir.path(), &line), 2, &["was interrupted", "FLUSHALL"]);
    }
    assert_same(&contents(cluster.address(1), &[]), &before);

    // The refusal names all that stands in the way.
    let said = std::fs::read_to_string(dir.path().join("import.log")).expect("it has a log");
    let (_, markers) = said.split_once("first delete").expect("the markers are named");
    lines(&mut connect(cluster.address(1)), &format!("DEL finished {markers}"));
    let dir = data_dir().expect("a directory");
    let mut import = await_following(tool(&cluster, &again, dir.path()));
    import.terminate();
    assert_exits(&mut import, 0);
    assert_same(&contents(cluster.address(1), &[]), &contents(redis.address(), &[]));
}

#[test]
fn a_cluster_below_level_3_gets_nothing_of_data_with_field_deadlines() {
    let (dir, new) = (data_dir().expect("a directory"), one_node(1));
    let archive = SECOND
        .small_archives()
        .into_iter()
        .find(|archive| archive.name == "killed")
        .expect("a data directory");
    let old = Cluster::start(&unpacked(&archive, dir.path())).expect("it starts");
    lines(&mut connect(new.address(1)), "SET door:plain 1; HSETEX door:cart EX 900 FIELDS 1 a 1");
    let line = format!(
        "$R backup --target {} --out b >&2 && $R export --json --from b --for redis --out b.rdb",
        new.address(1)
    );
    succeeded(&shell(dir.path(), &line));
    for tool in ["import b.rdb", "restore --from b"] {
        let output = shell(dir.path(), &format!("$R {tool} --into-existing --target {}", old.address(1)));
        refused(&output, 1, &["a hash field with a time to live needs feature level 3", "ringraft upgrade"]);
    }
    assert_eq!(lines(&mut connect(old.address(1)), "EXISTS door:plain"), Value::Integer(0));
}

#[test]
fn an_import_of_only_a_part_says_so_and_tells_no_client_to_switch() {
    let (Some(redis), Some(program)) = (Redis::start(), testkit::needs::program("redis-server")) else {
        return;
    };
    let (cluster, dir) = (one_node(1), data_dir().expect("a directory"));
    let (source, target) = (&mut connect(redis.address()), &mut connect(cluster.address(1)));
    let import = format!("$R import --target {}", cluster.address(1));
    let scan =
        |server: &Redis| shell(dir.path(), &format!("{import} --scan --from redis://{}", server.address()));
    let end_following = |server: &Redis, meanwhile: &mut dyn FnMut(), code, words| {
        lines(&mut connect(cluster.address(1)), "FLUSHALL");
        lines(&mut connect(server.address()), "CONFIG SET repl-diskless-sync no");
        let logs = data_dir().expect("a directory");
        let mut import = follow(&cluster, &format!("redis://{}", server.address()), logs.path());
        meanwhile();
        import.terminate();
        poll::until(Instant::now() + PATIENCE, || {
            meanwhile();
            import.exited().is_some()
        });
        assert_exits(&mut import, code);
        let said = import.explain("");
        assert!(said.contains(words) && !said.contains("can switch"), "{said}");
        lines(&mut connect(cluster.address(1)), "FLUSHALL");
    };
    end_following(&redis, &mut || drop(lines(source, "INCR forgotten")), 1, "is still written to");

    let node = Redis::start_in(&program, dir.path(), &["--cluster-enabled", "yes"]).expect("it starts");
    lines(&mut connect(node.address()), "CLUSTER ADDSLOTSRANGE 0 5460");
    end_following(&node, &mut || {}, 0, "only the slots 0-5460");

    lines(source, &repeated(5000, |n| format!("SET k{n} {n:0>1000};")));
    lines(target, "CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru");
    refused(&shell(&saved(&redis), &format!("{import} dump.rdb")), 1, &["has evicted keys"]);
    lines(target, "CONFIG SET maxmemory 0; FLUSHALL");

    let Some(replica) = Redis::start() else { return };
    let copy = &mut connect(replica.address());
    lines(copy, &format!("REPLICAOF 127.0.0.1 {}", redis.address().port()));
    assert!(poll::until(Instant::now() + PATIENCE, || copy.line("EXISTS k9").ok() == Some(Value::Integer(1))));
    let mut keys = 1..;
    let delete = &mut || drop(lines(source, &format!("DEL k{}", keys.next().unwrap_or_default())));
    end_following(&replica, delete, 1, "still loses keys");

    lines(source, &format!("REPLICAOF 127.0.0.1 {}", free_ports(1)));
    refused(&scan(&redis), 1, &["without a link to its primary"]);
}

#[test]
fn a_scan_fails_unless_the_source_shows_that_nobody_has_written() {
    let Some(redis) = Redis::start() else { return };
    let (cluster, nodes, dir) = (one_node(1), start(Options::default()), data_dir().expect("a directory"));
    let scan = |from: &str| {
        lines(&mut connect(cluster.address(1)), "FLUSHALL");
        Process::start(tool(&cluster, &["import", "--scan", "--from", from], dir.path())).expect("it starts")
    };
    // The writer of the cluster uses another node than the import.
    for (read, written) in [(redis.address(), redis.address()), (nodes.address(1), nodes.address(3))] {
        let writer = &mut connect(written);
        lines(writer, "SELECT 4; SET a 1");
        assert_exits(&mut scan(&read.to_string()), 0);
        assert_eq!(lines(&mut connect(cluster.address(1)), "SELECT 4; EXISTS a"), Value::Integer(1));
        let mut import = scan(&read.to_string());
        poll::until(Instant::now() + PATIENCE, || {
            lines(writer, "RENAME a b; RENAME b a");
            import.exited().is_some()
        });
        assert_exits(&mut import, 1);
        assert!(import.explain("").contains(&format!("{read} is still written to")));
    }

    let source = &mut connect(redis.address());
    call(source, &[b"FUNCTION", b"LOAD", b"#!lua name=l\nredis.register_function('f', function() end)"]);
    lines(source, "ACL SETUSER default -function|dump");
    let mut import = scan(&redis.address().to_string());
    assert_exits(&mut import, 1);
    assert!(import.explain("").contains("all libraries: NOPERM"));
}

#[test]
fn a_scan_sees_the_writes_of_a_program_that_embeds_its_source() {
    let (cluster, dir) = (one_node(1), data_dir().expect("a directory"));
    let [peer, from] = [(); 2].map(|()| SocketAddr::from(([127, 0, 0, 1], free_ports(1))));
    let builder = Engine::builder(1, dir.path().join("node")).shards(1).groups(1);
    let engine = builder.peer(1, peer).client(from).start_kv().expect("it starts");
    engine.ready_blocking(PATIENCE).expect("it gets ready");
    let group = engine.group(GroupId(1)).expect("a group");
    let set = Command::Set { key: b"a", value: b"1", condition: Condition::Always, get: false }.to_vec();
    let write = || drop(group.propose_blocking(set.clone()).expect("a write"));
    let read = || drop(group.query_blocking(Command::Get { key: b"a" }.to_vec()).expect("a read"));
    let scan = |meanwhile: &dyn Fn(), code| {
        let args = ["import", "--scan", "--into-existing", "--from", &from.to_string()];
        let mut import = Process::start(tool(&cluster, &args, dir.path())).expect("it starts");
        poll::until(Instant::now() + PATIENCE, || {
            meanwhile();
            import.exited().is_some()
        });
        assert_exits(&mut import, code);
        import.explain("")
    };
    assert!(scan(&write, 1).contains("is still written to"));
    scan(&read, 0);
    assert_eq!(lines(&mut connect(cluster.address(1)), "EXISTS a"), Value::Integer(1));
}

#[test]
fn a_scan_takes_no_other_server_for_a_node_of_its_source() {
    let (cluster, dir) = (one_node(1), data_dir().expect("a directory"));
    // At the address that both nodes name, node 1 of another cluster answers.
    let args = vec![format!("--advertise={}", cluster.address(1))];
    let source = start(Options { nodes: 2, groups: Some(1), args, ..Options::default() });
    for (asked, other) in [(1, 2), (2, 1)] {
        let line =
            format!("$R import --scan --from {} --target {}", source.address(asked), cluster.address(1));
        refused(&shell(dir.path(), &line), 1, &[&format!("node {other} is not the server at")]);
    }
}

#[test]
fn the_deadlines_are_released_before_clients_are_told_to_switch() {
    let Some(redis) = Redis::start() else { return };
    let (cluster, dir) = (one_node(1), data_dir().expect("a directory"));
    let sets = repeated(3000, |key| format!("SET k{key} 1 PXAT 4000000000000;"));
    lines(&mut connect(redis.address()), &format!("CONFIG SET repl-diskless-sync no; {sets}"));
    let mut import = follow(&cluster, &redis.address().to_string(), dir.path());
    import.terminate();
    await_words(&dir.path().join("import.log"), "clients can switch");
    import.kill();
    let keys = Vec::from_iter((1..3000).map(|key| format!("k{key}")));
    let questions = Vec::from_iter(keys.iter().map(|key| vec![&b"PEXPIRETIME"[..], key.as_bytes()]));
    let deadlines = connect(cluster.address(1)).pipeline(&questions).expect("the node answers");
    assert_eq!(deadlines.iter().find(|at| **at != Value::Integer(4_000_000_000_000)), None);
}

#[test]
fn an_import_names_the_eviction_of_the_key_that_counts_its_batches() {
    let Some(redis) = Redis::start() else { return };
    let (cluster, logs) = (one_node(1), data_dir().expect("a directory"));
    let (source, target) = (&mut connect(redis.address()), &mut connect(cluster.address(1)));
    lines(source, "CONFIG SET repl-diskless-sync no; SET first 1");
    let mut import = follow(&cluster, &format!("redis://{}", redis.address()), logs.path());
    lines(target, "CONFIG SET maxmemory 1 maxmemory-policy allkeys-random");
    let is_empty = || target.line("DBSIZE").is_ok_and(|count| count == Value::Integer(0));
    assert!(poll::until(Instant::now() + PATIENCE, is_empty), "the cluster evicts all keys");
    lines(target, "CONFIG SET maxmemory 0");
    lines(source, "SET second 2");
    assert_exits(&mut import, 1);
    let said = import.explain("");
    assert!(said.contains("; the cluster has evicted keys") && !said.contains("can switch"), "{said}");
}

#[test]
fn the_users_of_an_acl_file_are_imported_as_redis_reads_them() {
    let (cluster, dir) = (one_node(1), data_dir().expect("a directory"));
    let import = |text: &str| {
        std::fs::write(dir.path().join("users"), text).expect("a file");
        shell(dir.path(), &format!("$R import users --target {}", cluster.address(1)))
    };
    refused(&import("user early on\nuser narrow on db=1\n"), 2, &["line 2", "some databases"]);
    refused(&import("user early on\nuser odd +nosuch\n"), 2, &["line 2", "Unknown command"]);
    refused(&import("user early on\nuser default off\n"), 1, &["nobody could log in"]);
    assert_eq!(lines(&mut connect(cluster.address(1)), "ACL GETUSER early"), Value::Null);
    lines(&mut connect(cluster.address(1)), "ACL SETUSER default -get");
    refused(&import("user default on nopass ~* &* +@all\n"), 0, &[]);
    assert_eq!(lines(&mut connect(cluster.address(1)), "GET k"), Value::Null);
    refused(
        &import(
            "user default on >last ~* &* alldbs +@all\r\n\n  user a on >\"pw\" +ping\nuser b on >it's +ping (alldbs +get ~k)",
        ),
        0,
        &[],
    );
    for (user, password) in [("default", "last"), ("a", "\"pw\""), ("b", "it's")] {
        let reply = ringraft_tests::steps::call(
            &mut connect(cluster.address(1)),
            &[b"AUTH", user.as_bytes(), password.as_bytes()],
        );
        assert_eq!(reply, Value::Simple("OK".into()));
    }
}

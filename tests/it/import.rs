//! `ringraft import`, DUMP and RESTORE, and the values whose bytes are Redis's, beside a real Redis.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

use ringraft::cli::certificates::Certificates;
use ringraft_tests::steps::{
    PATIENCE, assert_error, call, connect, lines, refused, repeated, run, start, succeeded,
};
use testkit::client::{Client, Value};
use testkit::process::{Cluster, Options, Process, REDIS_8, Redis, Spec, data_dir, free_ports};
use testkit::{needs, poll};

/// The field of XINFO that Redis 7.0 lacks.
pub const NEWER: &[&str] = &["active-time"];
/// The fields of XINFO that Redis does not replicate.
pub const NOT_REPLICATED: &[&str] = &["seen-time", "active-time", "entries-read", "lag"];

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('one', function() return 1 end)";

/// Writes a library, and a small and a large value of each type: 14 keys in two databases.
pub fn fill_types(address: SocketAddr) {
    let client = &mut connect(address);
    call(client, &[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    let many = repeated(1200, |number| format!("{number}.25 {number:0100}"));
    lines(
        client,
        &format!(
            "RPUSH list {many}; SADD set {many}; HSET hash {many}; ZADD zset {many}; SET text {:0999}",
            7
        ),
    );
    lines(
        client,
        &repeated(300, |number| format!("XADD stream {number}-{} f{} {number:050};", number % 5, number % 3)),
    );
    lines(client, "XGROUP CREATE stream g 0; XREADGROUP GROUP g ann COUNT 5 STREAMS stream >; XCLAIM stream g bob 0 2-2; XDEL stream 3-3;
        XGROUP CREATECONSUMER stream g idle; XGROUP CREATE bare g $ MKSTREAM; PEXPIREAT list 4000000000001;
        RPUSH l a -5 300 -70000 3000000000; SADD s 1 -70000; HSET h a 1; ZADD z -inf a 0.1 b 3 c; PFADD p a b c;
        SELECT 5; SET n -300 PXAT 4000000000002; SADD s a b");
}

/// Writes a small and a large hash in which some fields have deadlines.
pub fn fill_field_deadlines(address: SocketAddr) {
    let fields = repeated(1500, |number| format!("f{number} {number:0900}"));
    let some =
        repeated(500, |number| format!("HPEXPIREAT carts 400000000{number:04} FIELDS 1 f{};", 3 * number));
    lines(
        &mut connect(address),
        &format!("HSET carts {fields}; {some} HSET cart a 1 b 2; HPEXPIREAT cart 4000000000003 FIELDS 1 b"),
    );
}

/// The fields of a hash that have deadlines, each followed by its deadline. Redis 7.0 has none.
fn field_deadlines(client: &mut Client, key: &str) -> Value {
    let fields = lines(client, &format!("HKEYS {key}"));
    let names: Vec<_> = fields.items().expect("fields").iter().filter_map(Value::text).collect();
    let times = client
        .line(&format!("HPEXPIRETIME {key} FIELDS {} {}", names.len(), names.join(" ")))
        .expect("a reply");
    let pairs = fields.items().expect("fields").iter().zip(times.items().unwrap_or_default());
    Value::Array(
        pairs.filter(|(_, at)| **at != Value::Integer(-1)).flat_map(<[&Value; 2]>::from).cloned().collect(),
    )
}

/// A reply without the named fields, at any depth.
fn without(value: &Value, names: &[&str]) -> Value {
    let Some(items) = value.items() else { return value.clone() };
    let kept = items.chunks(2).filter(|pair| pair[0].text().is_none_or(|name| !names.contains(&&*name)));
    Value::Array(kept.flatten().map(|item| without(item, names)).collect())
}

/// Everything that a server holds in the databases of [`fill_types`], except for some fields of XINFO.
pub fn contents(address: SocketAddr, ignored: &[&str]) -> BTreeMap<String, String> {
    let client = &mut connect(address);
    let mut all =
        BTreeMap::from([("libraries".to_owned(), format!("{:?}", lines(client, "FUNCTION LIST WITHCODE")))]);
    let of_some = "radix-tree-keys radix-tree-nodes idmp-duration idmp-maxsize pids-tracked iids-tracked iids-added iids-duplicates nacked-count";
    let ignored: Vec<&str> = of_some.split(' ').chain(ignored.iter().copied()).collect();
    for db in [0, 5] {
        for key in lines(client, &format!("SELECT {db}; KEYS *"))
            .items()
            .expect("keys")
            .iter()
            .filter_map(Value::text)
        {
            let mut ask = |line: &str| lines(client, &line.replace('#', &key));
            let sorted = |value: Value, each| {
                let mut parts: Vec<_> =
                    value.items().expect("elements").chunks(each).map(|part| format!("{part:?}")).collect();
                parts.sort();
                Value::Simple(parts.concat())
            };
            let value = match &*ask("TYPE #").text().expect("a type") {
                "string" => ask("GET #"),
                "list" => ask("LRANGE # 0 -1"),
                "set" => sorted(ask("SMEMBERS #"), 1),
                "hash" => {
                    Value::Array(vec![sorted(ask("HGETALL #"), 2), sorted(field_deadlines(client, &key), 2)])
                }
                "zset" => {
                    let pairs = ask("ZRANGE # 0 -1 WITHSCORES");
                    let score = |text: &Value| {
                        Value::Double(text.text().and_then(|text| text.parse().ok()).expect("a score"))
                    };
                    Value::Map(
                        pairs
                            .items()
                            .expect("pairs")
                            .chunks(2)
                            .map(|pair| (pair[0].clone(), score(&pair[1])))
                            .collect(),
                    )
                }
                _ => without(&ask("XINFO STREAM # FULL COUNT 0"), &ignored),
            };
            all.insert(
                format!("{db} {key}"),
                format!("{:?} {value:?}", lines(client, &format!("PEXPIRETIME {key}"))),
            );
        }
    }
    all
}

#[track_caller]
pub fn assert_same(found: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) {
    assert_eq!(found.keys().collect::<Vec<_>>(), wanted.keys().collect::<Vec<_>>());
    for (key, value) in found {
        let at =
            value.bytes().zip(wanted[key].bytes()).take_while(|(a, b)| a == b).count().saturating_sub(200);
        assert!(*value == wanted[key], "{key}:\n{:.400}\n{:.400}", &value[at..], &wanted[key][at..]);
    }
}

#[test]
fn a_file_is_imported_whole_or_not_at_all() {
    let Some(redis) = Redis::start() else { return };
    fill_types(redis.address());
    let dir = saved(&redis).display().to_string();
    let (file, damaged) = (format!("{dir}/dump.rdb"), format!("{dir}/damaged.rdb"));
    let mut bytes = std::fs::read(&file).expect("it was saved");
    *bytes.last_mut().expect("a checksum") ^= 1;
    std::fs::write(&damaged, bytes).expect("room for a copy");
    let cluster = start(Options { nodes: 1, groups: Some(3), ..Options::default() });
    let import = |args: &[&str]| {
        run(&[&["import", "--json", "--target", &cluster.address(1).to_string()], args].concat())
    };
    refused(&import(&[&damaged]), 5, &["damaged.rdb at byte", "checksum"]);
    assert_eq!(succeeded(&import(&[&file, "--check"]))["imported"], false);
    assert_eq!(succeeded(&import(&[&file]))["keys"], 14);
    refused(&import(&[&file]), 2, &["the target has 14 keys"]);
    succeeded(&import(&[&file, "--into-existing"]));
    assert_same(&contents(cluster.address(1), NEWER), &contents(redis.address(), &[]));
}

#[test]
fn an_append_only_directory_is_imported_with_its_later_writes() {
    let Some(program) = needs::program("redis-server") else { return };
    let cluster = start(Options { nodes: 1, groups: Some(2), ..Options::default() });
    let import = |path: &Path| {
        run(&["import", "--json", "--target", &cluster.address(1).to_string(), path.to_str().expect("text")])
    };
    for (preamble, base) in [("yes", "appendonly.aof.2.base.rdb"), ("no", "appendonly.aof.2.base.aof")] {
        let dir = data_dir().expect("a directory");
        let settings = format!(
            "--appendonly yes --appendfsync always --aof-timestamp-enabled yes --aof-use-rdb-preamble {preamble}"
        );
        let redis = Redis::start_in(&program, dir.path(), &settings.split(' ').collect::<Vec<_>>())
            .expect("it starts");
        let source = &mut connect(redis.address());
        lines(source, "SET old 1; RPUSH list a b; SET kept 1 EX 900; BGREWRITEAOF");
        let is_rewritten = || {
            lines(source, "INFO persistence")
                .text()
                .is_some_and(|info| info.contains("aof_rewrite_in_progress:0"))
        };
        assert!(poll::until(Instant::now() + PATIENCE, is_rewritten));
        call(source, &[b"FUNCTION", b"LOAD", b"#!lua name=l\nredis.register_function('f', function() end)"]);
        lines(source, "SET new 2 EX 500; DEL old; MULTI; LPOP list; INCR count; EXEC; SELECT 3; SADD set x");
        lines(
            source,
            "RPUSH a 1 2 3; RENAME a b; RPUSH a 4; LMOVE b a LEFT LEFT; MSET w2 9 w3 8; SORT b BY w* STORE c",
        );
        let folder = dir.path().join("appendonlydir");
        let changes = folder.join("appendonly.aof.2.incr.aof");
        let sound = std::fs::read(&changes).expect("Redis has written it");
        let with = |more: &str| {
            let mut bytes = sound.clone();
            for line in more.split_terminator(';') {
                let words = Vec::from_iter(line.split_whitespace().map(str::as_bytes));
                bytes.extend(testkit::client::encode(&words));
            }
            std::fs::write(&changes, [&bytes[..], b"*2\r\n$3\r\nDE"].concat())
                .expect("the directory is ours");
        };
        with("SET a 1; EVAL return 0");
        refused(&import(&folder), 1, &["incr.aof after", "EVAL, and must give the effects"]);
        assert_eq!(
            lines(&mut connect(cluster.address(1)), "DBSIZE"),
            Value::Integer(0),
            "nothing is written"
        );
        // A deadline that has passed counts only at the end, and a transaction that was cut off does not count.
        with("SET saved 1 PXAT 5; PERSIST saved; SET gone 1 PXAT 5; MULTI; DEL set");
        succeeded(&import(&if preamble == "yes" { folder.join(base) } else { folder.clone() }));
        lines(source, "SET saved 1");
        with("FLUSHALL");
        let (target, name) = (cluster.address(1).to_string(), folder.display().to_string());
        let again = run(&["import", "--into-existing", "--target", &target, &name]);
        refused(&again, 2, &["would act on the keys that the cluster has"]);
        assert_same(&contents(cluster.address(1), NEWER), &contents(redis.address(), &[]));
        lines(&mut connect(cluster.address(1)), "FLUSHALL");

        let alone = dir.path().join(if preamble == "yes" { "renamed.rdb" } else { base });
        std::fs::copy(folder.join(base), &alone).expect("room for a copy");
        refused(&import(&alone), 2, &["one file of an append-only directory"]);
        std::fs::write(&alone, b"BZh9").expect("the directory is ours");
        if preamble == "yes" {
            refused(&import(&alone), 2, &["is compressed", "bzcat"]);
            let whole = std::fs::read(folder.join(base)).expect("Redis has written it");
            std::fs::write(folder.join(base), [&whole[..], b"\0", &sound[1..]].concat()).expect("it is ours");
            refused(&import(&folder), 5, &["damaged append-only data"]);
            std::fs::write(folder.join(base), whole).expect("it is ours");
        }
        std::fs::write(&changes, [&sound[..], b"\0\0\0\0"].concat()).expect("the directory is ours");
        refused(&import(&folder), 5, &["damaged append-only data"]);
    }
}

/// Starts an import, and waits until it follows.
pub fn follow(cluster: &Cluster, url: &str, dir: &Path) -> Process {
    await_following(tool(cluster, &["import", "--from", url], dir))
}

/// A tool with all nodes as its targets, and its log in `dir`.
pub fn tool(cluster: &Cluster, args: &[&str], dir: &Path) -> Spec {
    let targets = cluster.addresses().iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    Spec {
        name: args[0].into(),
        program: cluster.binary().into(),
        args: args.iter().chain(&["--target", &targets]).map(Into::into).collect(),
        log: dir.join(format!("{}.log", args[0])),
    }
}

/// Starts an import or an export, and waits until it has copied the keys.
pub fn await_following(spec: Spec) -> Process {
    let log = spec.log.clone();
    let tool = Process::start(spec).expect("it starts");
    await_words(&log, "press Ctrl-C");
    tool
}

#[track_caller]
pub fn await_words(log: &Path, words: &str) {
    let said = || std::fs::read_to_string(log).unwrap_or_default();
    assert!(
        poll::until(Instant::now() + PATIENCE, || said().contains(words)),
        "{words:?} is not in: {}",
        said()
    );
}

#[track_caller]
pub fn assert_exits(tool: &mut Process, code: i32) {
    let status = tool.wait_exit(Instant::now() + PATIENCE);
    assert_eq!(status.and_then(|status| status.code()), Some(code), "{}", tool.explain("ends otherwise"));
}

/// Has Redis save, and returns its directory.
pub fn saved(redis: &Redis) -> std::path::PathBuf {
    let reply = lines(&mut connect(redis.address()), "SAVE; CONFIG GET dir");
    reply.items().and_then(|pair| pair[1].text()).expect("a path").to_string().into()
}

#[test]
fn a_server_is_followed_through_a_broken_link_and_a_killed_node() {
    let Some(redis) = Redis::start() else { return };
    fill_types(redis.address());
    let (source, dir) = (&mut connect(redis.address()), data_dir().expect("a directory"));
    lines(source, "CONFIG SET repl-diskless-sync-delay 0; ACL SETUSER mover on >p@ss +psync +replconf +info");
    let mut cluster = start(Options { groups: Some(3), ..Options::default() });
    let wrong = format!("redis://mover:no@{}", redis.address());
    refused(
        &run(&["import", "--from", &wrong, "--target", &cluster.address(1).to_string()]),
        2,
        &["WRONGPASS"],
    );
    let mut import = follow(&cluster, &format!("redis://mover:p%40ss@{}", redis.address()), dir.path());
    lines(
        source,
        "MSET a 1 b 2 c 3; DEL a b; SPOP set 3; XGROUP DESTROY bare g;
        SET session 1 EX 500; PUBLISH news 1; FUNCTION FLUSH; SWAPDB 0 5; SELECT 5",
    );
    for round in 0..30 {
        lines(
            source,
            &repeated(20, |number| format!("MULTI; INCR count; RPUSH queue{} {round}; EXEC;", number % 4)),
        );
        match round {
            10 => cluster.kill(1),
            20 => assert_eq!(lines(source, "CLIENT KILL TYPE replica"), Value::Integer(1)),
            _ => {}
        }
    }
    // The first deadline passes before the import hears of it.
    import.pause();
    // XCLAIM takes no time of delivery that is ahead of the node's clock, so this one must have aged by a millisecond.
    lines(source, "XREADGROUP GROUP g eve COUNT 2 STREAMS stream >");
    lines(source, "MULTI; SET renewed 1 PX 300; SET brief 1 PX 300; EXPIRE renewed 900; EXEC");
    assert!(poll::until(Instant::now() + PATIENCE, || lines(source, "GET brief") == Value::Null));
    import.resume();
    import.terminate();
    assert!(
        import.wait_exit(Instant::now() + PATIENCE).is_some_and(|status| status.success()),
        "{}",
        import.explain("fails")
    );
    assert_same(&contents(cluster.address(2), NOT_REPLICATED), &contents(redis.address(), NOT_REPLICATED));
}

#[test]
fn a_server_under_tls_is_shown_a_certificate_and_checked_by_the_systems_authorities() {
    let Some(program) = needs::program("redis-server") else { return };
    let dir = data_dir().expect("a directory");
    let tls = Certificates::make(dir.path()).expect("room for three files");
    let [ca, cert, key] = [&tls.ca, &tls.cert, &tls.key].map(|path| path.to_str().expect("text"));
    let port = free_ports(1).to_string();
    let args =
        ["--tls-port", &port, "--tls-ca-cert-file", ca, "--tls-cert-file", cert, "--tls-key-file", key];
    let redis = Redis::start_in(&program, dir.path(), &args).expect("it knows TLS");
    lines(&mut connect(redis.address()), "CONFIG SET repl-diskless-sync no; SET a 1");
    let cluster = start(Options { nodes: 1, groups: Some(1), ..Options::default() });
    let (url, target) = (format!("rediss://127.0.0.1:{port}"), cluster.address(1).to_string());
    let import = ["import", "--from", &url, "--target", &target];
    let own = ["--from-tls-cert", cert, "--from-tls-key", key];
    refused(&run(&[&import[..], &["--from-tls-ca", ca]].concat()), 3, &["--from-tls-cert"]);
    refused(&run(&[&import[..], &own].concat()), 3, &["--from-tls-ca"]);

    let args = import.iter().chain(&own).map(Into::into).collect();
    let spec = Spec {
        name: "import".into(),
        program: cluster.binary().into(),
        args,
        log: dir.path().join("import.log"),
    };
    let _import = await_following(spec.behind(&["env", &format!("SSL_CERT_FILE={ca}")]));
    assert_eq!(lines(&mut connect(cluster.address(1)), "GET a"), Value::Bulk(b"1".to_vec()));
}

#[test]
fn short_commands_on_long_values_are_followed() {
    let Some(redis) = Redis::start() else { return };
    let (source, dir) = (&mut connect(redis.address()), data_dir().expect("a directory"));
    lines(source, &format!("CONFIG SET repl-diskless-sync no; RPUSH jobs {}", "j".repeat(1 << 20)));
    let cluster = start(Options { nodes: 1, groups: Some(1), ..Options::default() });
    let mut import = follow(&cluster, &format!("redis://{}", redis.address()), dir.path());
    lines(source, &format!("MULTI; {} EXEC", "RPOPLPUSH jobs jobs; INCR count;".repeat(30)));
    lines(source, &repeated(3, |key| format!("SETRANGE {key} 5000000 x; EXPIRE {key} 900;")));
    lines(source, "XADD s MAXLEN ~ 5 LIMIT 100 * limit 1; XTRIM s MAXLEN ~ 0 LIMIT 100; XADD s * f v");
    import.terminate();
    let status = import.wait_exit(Instant::now() + PATIENCE);
    assert!(status.is_some_and(|status| status.success()), "{}", import.explain("fails"));
    let looks = "MULTI; GET count; PEXPIRETIME 0; PEXPIRETIME 1; PEXPIRETIME 2; XRANGE s - +; EXEC";
    assert_eq!(lines(&mut connect(cluster.address(1)), looks), lines(source, looks));
}

#[test]
fn a_change_that_cannot_be_applied_ends_the_import() {
    let Some(redis) = Redis::start() else { return };
    let (source, dir) = (&mut connect(redis.address()), data_dir().expect("a directory"));
    lines(source, "CONFIG SET repl-diskless-sync no; SET a 1 EX 50000");
    let before = lines(source, "PEXPIRETIME a");
    let cluster = start(Options {
        nodes: 1,
        groups: Some(2),
        redirect: testkit::process::Redirect::Moved,
        ..Options::default()
    });
    let mut import = follow(&cluster, &format!("redis://{}", redis.address()), dir.path());
    lines(source, "RENAME a b");
    assert_eq!(import.wait_exit(Instant::now() + PATIENCE).and_then(|status| status.code()), Some(1));
    assert!(import.explain("").contains("RENAME, whose keys are in several groups"));
    let client = &mut connect(cluster.address(1));
    assert_eq!((lines(client, "PEXPIRETIME a"), lines(client, "DBSIZE")), (before, Value::Integer(1)));
}

#[test]
fn payloads_travel_in_both_directions() {
    let Some(redis) = Redis::start() else { return };
    fill_types(redis.address());
    let before = contents(redis.address(), &[]);
    let cluster = start(Options { nodes: 1, ..Options::default() });
    lines(&mut connect(redis.address()), "CONFIG SET sanitize-dump-payload yes");
    for (from, to) in [(redis.address(), cluster.address(1)), (cluster.address(1), redis.address())] {
        let (source, target) = (&mut connect(from), &mut connect(to));
        let Value::Bulk(libraries) = lines(source, "FUNCTION DUMP") else { panic!("no payload") };
        call(target, &[b"FUNCTION", b"RESTORE", &libraries, b"FLUSH"]);
        for (db, key) in before.keys().filter_map(|name| name.split_once(' ')) {
            let Value::Bulk(payload) = lines(source, &format!("SELECT {db}; DUMP {key}")) else {
                panic!("no payload")
            };
            let Value::Integer(at) = lines(source, &format!("PEXPIRETIME {key}")) else { panic!("no time") };
            lines(target, &format!("SELECT {db}"));
            call(
                target,
                &[
                    b"RESTORE",
                    key.as_bytes(),
                    at.max(0).to_string().as_bytes(),
                    &payload,
                    b"ABSTTL",
                    b"REPLACE",
                ],
            );
        }
        assert_same(&contents(to, NEWER), &before);
    }
}

/// A reply with its long decimals as numbers. Redis sometimes prints a digit more than a double needs.
fn with_numbers(reply: Value) -> Value {
    match (reply.text().filter(|text| text.len() > 16).and_then(|text| text.parse().ok()), reply) {
        (Some(number), _) => Value::Double(number),
        (None, Value::Array(items)) => Value::Array(items.into_iter().map(with_numbers).collect()),
        (None, other) => other,
    }
}

#[test]
fn hyperloglogs_and_places_are_those_of_redis() {
    let Some(redis) = Redis::start_named(REDIS_8) else { return };
    let cluster = start(Options { nodes: 1, groups: Some(1), ..Options::default() });
    let (mut ours, mut theirs) = (connect(cluster.address(1)), connect(redis.address()));
    let mut same = |lines: &str| {
        for line in lines.split(';').map(str::trim) {
            let [ours, theirs] = [&mut ours, &mut theirs].map(|client| client.line(line).expect("a reply"));
            assert_eq!(with_numbers(ours), with_numbers(theirs), "{line:.200}");
        }
    };
    for count in [1, 30, 900, 2500, 20_000] {
        let elements = repeated(count, |number| format!("{count}:{number}"));
        same(&format!(
            "PFADD a {elements}; PFADD a {count}:1; GET a; PFMERGE b a; GET b; PFCOUNT a b; PFDEBUG DECODE a"
        ));
    }
    same("PFADD e; PFCOUNT e; APPEND e x; PFCOUNT e a; SET e x; PFADD e 1; PFMERGE a e; PFCOUNT none");
    let mut rng = fastrand::Rng::with_seed(1);
    let mut point = || format!("{} {}", rng.f64() * 360.0 - 180.0, rng.f64() * 140.0 - 70.0);
    same(&format!("GEOADD g {}", repeated(800, |number| format!("{} m{number}", point()))));
    for number in 1..30 {
        let (point, km) = (point(), number * 60);
        same(&format!("GEOSEARCH g FROMLONLAT {point} BYBOX {km} 2000 km DESC WITHDIST WITHHASH WITHCOORD; GEOHASH g m{number} none;
            GEORADIUSBYMEMBER g m{number} {km} km COUNT 3; GEODIST g m1 m{number} mi; GEORADIUS g {point} {km} km STORE out;
            ZRANGE out 0 -1 WITHSCORES; GEOADD g XX CH {point} m{number} 0 0 new; GEOPOS g m{number} new"));
    }
    same("GEOADD g 181 0 x; GEOADD g NX XX 0 0 x; GEOADD e 0 0 x; GEODIST g a b yd; GEORADIUS g 0 0 -1 m; GEORADIUS g 0 0 1 m ANY;
        GEORADIUS_RO g 0 0 1 m STORE x; GEORADIUSBYMEMBER g x 1 m; GEORADIUSBYMEMBER none x 1 m; GEOSEARCH g BYBOX 1 1 m ASC;
        GEOADD g 180 85.05112878 edge; GEOPOS g edge; GEOHASH g edge; GEOSEARCHSTORE out none FROMMEMBER x BYRADIUS 1 m; EXISTS out");
}

#[test]
fn a_key_that_migrates_onto_itself_stays() {
    let cluster = start(Options { nodes: 1, groups: Some(1), ..Options::default() });
    let (client, port) = (&mut connect(cluster.address(1)), cluster.address(1).port());
    lines(client, "SET k v");
    assert_error(
        client,
        &format!("MIGRATE 127.0.0.1 {port} k 0 9000 REPLACE"),
        "ERR a key or its leader changed",
    );
    assert_eq!(lines(client, &format!("MIGRATE 127.0.0.1 {port} k 1 9000; EXISTS k")), Value::Integer(0));
    assert_eq!(lines(client, "SELECT 1; EXISTS k"), Value::Integer(1));
}

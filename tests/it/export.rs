//! `ringraft export` and SYNC, into a real Redis and a real Valkey.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Instant;

use ringraft_tests::steps::{
    PATIENCE, assert_error, connect, lines, one_node, refused, repeated, shell, start, succeeded,
};
use testkit::client::Value;
use testkit::process::{Options, REDIS_8, Redis, VALKEY_9, data_dir};
use testkit::{needs, poll};

use super::import::{
    NEWER, assert_exits, assert_same, await_following, await_words, contents, fill_field_deadlines,
    fill_types, saved, tool,
};

/// What a server holds that has loaded the dump.rdb of `dir`.
pub fn loaded(program: &str, dir: &Path) -> Option<BTreeMap<String, String>> {
    let server =
        Redis::start_in(&needs::program(program)?, dir, &["--sanitize-dump-payload", "yes", "--save", ""]);
    Some(contents(server.as_ref().expect("it loads the file").address(), &[]))
}

#[test]
fn data_of_every_type_goes_in_and_comes_out_equal() {
    let Some(redis) = Redis::start_named(REDIS_8) else { return };
    fill_types(redis.address());
    fill_field_deadlines(redis.address());
    // These are encoded twice, and the list passes through a temporary file.
    let large =
        repeated(1200, |number| format!("RPUSH long {number:04000}; XADD stream * f {number:01000};"));
    lines(&mut connect(redis.address()), &large);
    let (cluster, dir, wanted) =
        (one_node(3), data_dir().expect("a directory"), contents(redis.address(), &[]));
    let (target, dir, client) = (cluster.address(1), dir.path(), &mut connect(cluster.address(1)));
    succeeded(&shell(&saved(&redis), &format!("$R import --json --target {target} dump.rdb")));
    lines(client, "ACL SETUSER shop on; CONFIG SET timeout 500; SCRIPT LOAD return; SET gone 1; DEL gone");
    let export = |rest: &str| shell(dir, &format!("$R export --json --target {target} {rest}"));

    let summary = succeeded(&export("--for redis --out dump.rdb"));
    assert_eq!(
        summary["lacks"].to_string(),
        r#"["user shop","setting timeout","the scripts of SCRIPT LOAD"]"#
    );
    assert_eq!(dir.join("dump.rdb").metadata().expect("it is there").mode() & 0o777, 0o600);
    refused(&export("--for redis --out - > /dev/full"), 1, &["No space"]);
    refused(&shell(dir, "$R export --from none --for redis --out dump.rdb"), 2, &["no backup"]);
    assert_eq!(dir.read_dir().expect("a directory").count(), 1, "no temporary file stays");
    loaded(REDIS_8, dir).inspect(|found| assert_same(found, &wanted));

    refused(&export("--for valkey --out - > dump.rdb"), 0, &["\"keys\": 17"]);
    loaded(VALKEY_9, dir).inspect(|found| assert_same(found, &wanted));

    refused(&export("--for redis-7.0 --out dump.rdb"), 0, &["will lack: the deadlines of hash fields"]);
    lines(
        client,
        &format!(
            "HPERSIST cart FIELDS 1 b; HPERSIST carts FIELDS 1500 {}",
            repeated(1500, |number| format!("f{number}"))
        ),
    );
    loaded("redis-server", dir).inspect(|found| assert_same(found, &contents(target, NEWER)));
}

#[test]
fn a_follower_serves_sync_with_all_acknowledged_writes() {
    let Some(_) = needs::program("redis-cli") else { return };
    let (cluster, dir) = (
        start(Options { shards: 2, groups: Some(3), ..Options::default() }),
        data_dir().expect("a directory"),
    );
    fill_types(cluster.address(1));
    fill_field_deadlines(cluster.address(1));
    let (node, client) = (cluster.address(2), &mut connect(cluster.address(2)));
    lines(client, "SET after 1");
    assert_error(client, "SYNC", "ERR SYNC must follow REPLCONF");

    // The file comes behind the earlier replies, and a client that leaves makes room for the next.
    let (mut leaver, mut front) = (TcpStream::connect(node).expect("it takes clients"), [0; 13]);
    leaver
        .write_all(b"GET after\r\nREPLCONF rdb-only 1\r\nSYNC\r\n")
        .and_then(|()| leaver.read_exact(&mut front))
        .expect("replies");
    assert_eq!(&front, b"$1\r\n1\r\n+OK\r\n$");
    drop(leaver);
    let fetch =
        || shell(dir.path(), &format!("redis-cli -h {} -p {} --rdb dump.rdb", node.ip(), node.port()));
    assert!(poll::until(Instant::now() + PATIENCE, || fetch().status.success()), "{:?}", fetch());
    loaded(REDIS_8, dir.path()).inspect(|found| assert_same(found, &contents(node, &[])));
}

/// Changes keys of all types until it is over. A write may fail while a leader changes.
fn write(node: SocketAddr, rounds: &AtomicU32, is_over: &AtomicBool) {
    let (client, deadline) = (&mut connect(node), Instant::now() + 2 * PATIENCE);
    while !is_over.load(Relaxed) && Instant::now() < deadline {
        let round = rounds.fetch_add(1, Relaxed);
        let all = "SELECT 0; INCR count; SET k# 1 EX 900; DEL k#1; LMOVE list list LEFT RIGHT; ZINCRBY z 1 m#; HSETEX cart EX 900 FIELDS 1 f# 1;
            XADD stream MAXLEN 300 * n #; SELECT 5; SADD s #; DEL count";
        for line in all.replace('#', &(round % 200).to_string()).split(';') {
            if client.line(line.trim()).is_err() {
                *client = connect(node);
            }
        }
    }
}

#[test]
fn a_server_is_kept_equal_under_writes_new_leaders_and_a_killed_node() {
    let (Some(redis), Some(valkey)) = (Redis::start_named(REDIS_8), Redis::start_named(VALKEY_9)) else {
        return;
    };
    let mut cluster = start(Options { shards: 2, groups: Some(3), ..Options::default() });
    let (node, rounds, is_over) = (cluster.address(3), AtomicU32::new(0), AtomicBool::new(false));
    fill_types(node);
    fill_field_deadlines(node);
    let go_on = || {
        let goal = rounds.load(Relaxed) + 10;
        assert!(poll::until(Instant::now() + PATIENCE, || rounds.load(Relaxed) > goal));
    };
    // The first export listens at the node that is killed, and the second sees only its leaders change.
    let mut exports = std::thread::scope(|scope| {
        scope.spawn(|| write(node, &rounds, &is_over));
        let exports = [(&redis, 1), (&valkey, 2)].map(|(server, listens_at)| {
            let (dir, [url, first]) = (
                data_dir().expect("a directory"),
                [server.address(), cluster.address(listens_at)].map(|at| at.to_string()),
            );
            (
                await_following(tool(
                    &cluster,
                    &["export", "--follow", &url, "--target", &first],
                    dir.path(),
                )),
                dir,
            )
        });
        (1..=3).for_each(|group| {
            cluster.command(&format!("RINGRAFT TRANSFER {group} 1"), PATIENCE).expect("it is handed over")
        });
        go_on();
        cluster.kill(1);
        await_words(&exports[0].1.path().join("export.log"), "copying all keys again");
        go_on();
        is_over.store(true, Relaxed);
        exports
    });
    lines(
        &mut connect(node),
        "PERSIST list; EXPIRE set 900; MOVE zset 5; FUNCTION FLUSH; HPERSIST carts FIELDS 1 f3",
    );
    exports.iter_mut().for_each(|(export, _)| export.terminate());
    // Valkey works the lag out in another way.
    let ignored = [NEWER, &["lag"]].concat();
    let wanted = contents(node, &ignored);
    for ((export, _), server) in exports.iter_mut().zip([&redis, &valkey]) {
        assert_exits(export, 0);
        assert_same(&contents(server.address(), &ignored), &wanted);
    }
}

#[test]
fn each_kind_of_change_is_followed_and_a_refusal_ends_the_export() {
    let Some(redis) = Redis::start_named(REDIS_8) else { return };
    let (cluster, dir, url) = (one_node(1), data_dir().expect("a directory"), redis.address().to_string());
    let (node, client) = (cluster.address(1), &mut connect(cluster.address(1)));
    let export_to = |url: &str| shell(dir.path(), &format!("$R export --target {node} --follow {url}"));
    refused(&export_to(&node.to_string()), 2, &["is this cluster"]);
    lines(
        client,
        &repeated(6, |x| {
            format!(
                "XADD x{x} 1 a 1; XADD x{x} 2 a 2; XGROUP CREATE x{x} g 0; XREADGROUP GROUP g ann COUNT 1 STREAMS x{x} >;"
            )
        }),
    );
    let mut export = await_following(tool(&cluster, &["export", "--follow", &url], dir.path()));
    refused(&export_to(&url), 2, &["has keys"]);
    let of_groups = "XACK x1 g 1; XREADGROUP GROUP g bob STREAMS x2 >; XCLAIM x3 g bob 0 1; XGROUP DESTROY x4 g; XGROUP CREATE x5 h $; XSETID x6 9";
    for (step, change) in [of_groups, "SELECT 5; SET x1 new", "SWAPDB 0 5"].into_iter().enumerate() {
        // The second mark arrives in a later round than the change.
        lines(client, change);
        for mark in [2 * step, 2 * step + 1] {
            let set = lines(client, &format!("SELECT 0; SET mark {mark}; GET mark"));
            assert!(
                poll::until(Instant::now() + PATIENCE, || lines(&mut connect(redis.address()), "GET mark")
                    == set),
                "{}",
                export.explain(change)
            );
        }
        assert_same(&contents(redis.address(), NEWER), &contents(node, NEWER));
    }
    lines(&mut connect(redis.address()), "CONFIG SET maxmemory 1");
    lines(client, "SET more 1");
    assert_exits(&mut export, 1);
    assert!(export.explain("").contains(": OOM"));
}

#[test]
fn strings_at_the_edges_of_all_encodings_load_into_each_server() {
    let (cluster, dir) = (one_node(1), data_dir().expect("a directory"));
    let (target, client) = (cluster.address(1), &mut connect(cluster.address(1)));
    for size in [1, 64, 126, 254, 4096, 16_378, 16_384, 65_536, 2_097_146]
        .into_iter()
        .flat_map(|edge| edge - 1..=edge + 1)
    {
        let text = "x".repeat(size);
        for line in [
            "XADD x# 1-1 f $",
            "XADD y# 1-1 $ v",
            "SET s# $",
            "RPUSH l# $",
            "HSET h# f $",
            "SADD m# $",
            "ZADD z# 1 $",
        ] {
            let words = Vec::from_iter(
                line.split(' ').map(|word| word.replace('#', &size.to_string()).replace('$', &text)),
            );
            ringraft_tests::steps::call(client, &Vec::from_iter(words.iter().map(String::as_bytes)));
        }
    }
    let export = |reader: &str| {
        shell(dir.path(), &format!("$R export --target {target} --for {reader} --out dump.rdb"))
    };
    ["redis", "valkey"]
        .into_iter()
        .for_each(|reader| refused(&export(reader), 2, &["the stream", "redis-8.8"]));
    // These do not know their reader.
    let syncer = &mut connect(target);
    lines(syncer, "REPLCONF rdb-only 1");
    assert_error(syncer, "SYNC", "ERR no RDB file was made: the stream ");
    assert_error(client, "SAVE", "ERR dump.rdb was not written: the stream ");
    for key in ["x16378", "y16378", "x2097146"] {
        assert_error(client, &format!("DUMP {key}"), "ERR this stream has a string of a size");
    }
    lines(client, "DUMP x16377; DUMP x16379; DUMP s16378; DUMP h16378");
    let replies = lines(client, "MULTI; SET written 1; DUMP x16378; EXEC");
    let codes = Vec::from_iter(replies.items().expect("two replies").iter().map(Value::error_code));
    assert_eq!(codes, [None, Some("ERR")]);
    let wanted = contents(target, NEWER);
    for (program, reader) in [("redis-server", "redis-7.0"), (REDIS_8, "redis-8.8"), (VALKEY_9, "valkey-9.1")]
    {
        let (Some(path), Some(empty)) = (needs::program(program), Redis::start_named(program)) else {
            continue;
        };
        refused(&export(reader), 0, &["only into the server of --for"]);
        let full = Redis::start_in(&path, dir.path(), &["--sanitize-dump-payload", "yes", "--save", ""])
            .expect("it loads the file");
        let logs = data_dir().expect("a directory");
        let mut following = await_following(tool(
            &cluster,
            &["export", "--follow", &empty.address().to_string()],
            logs.path(),
        ));
        following.terminate();
        assert_exits(&mut following, 0);
        [&full, &empty].iter().for_each(|server| assert_same(&contents(server.address(), NEWER), &wanted));
        let port = empty.address().port();
        let line = format!(
            "MIGRATE 127.0.0.1 {port}  0 20000 COPY REPLACE KEYS x16377 x16378 y16378 x2097146 s16378"
        );
        let reply = ringraft_tests::steps::call(client, &Vec::from_iter(line.split(' ').map(str::as_bytes)));
        assert_eq!(reply.text().as_deref(), Some("OK"));
        assert_same(&contents(empty.address(), NEWER), &wanted);
    }
}

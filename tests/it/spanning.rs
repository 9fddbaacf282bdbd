//! One Redis over many groups, at real nodes.

use std::time::{Duration, Instant};

use ringraft_tests::spanning::threads::Load;
use ringraft_tests::spanning::{ACCOUNTS, is_balanced};
use ringraft_tests::steps::{
    PATIENCE, backup, call, connect, lines, one_node, restore, shell, start, succeeded,
};
use testkit::client::{Value, encode};
use testkit::needs::size;
use testkit::process::{Cluster, Options, data_dir};

fn many_groups() -> Cluster {
    start(Options { groups: Some(16), shards: 2, ..Options::default() })
}

#[test]
fn the_history_is_serial_through_kills_and_pauses() {
    let (mut cluster, mut random) = (many_groups(), fastrand::Rng::with_seed(1));
    let seconds =
        std::env::var("RINGRAFT_SPANNING_SECONDS").map_or(size(0, 120), |text| text.parse().unwrap());
    let until = Instant::now() + Duration::from_secs(seconds);
    for seed in (0..).take_while(|seed| *seed == 0 || Instant::now() < until) {
        cluster.command("FLUSHALL", PATIENCE).expect("the groups have leaders");
        let recording = Load::during(&cluster.addresses(), seed << 8, |load| {
            for round in 0..size(2, 6) {
                let victim = random.u16(1..=3);
                load.await_requests(300);
                if round % 2 == 0 {
                    cluster.kill(victim)
                } else {
                    cluster.pause(victim)
                }
                load.await_requests(200);
                if round % 2 == 0 {
                    cluster.start_node(victim).expect("it starts")
                } else {
                    cluster.resume(victim)
                }
            }
            load.await_requests(300);
        });
        println!("history {seed}: {} requests, {} errors", recording.done, recording.errors.len());
    }
}

/// Checks the accounts that a cluster has been given, and empties it.
#[track_caller]
pub fn assert_balanced(copy: &Cluster) {
    let client = &mut connect(copy.address(1));
    let accounts = lines(client, &format!("MGET {}", ACCOUNTS.join(" ")));
    let has_any = accounts.items().is_some_and(|all| all.iter().any(|one| *one != Value::Null));
    assert!(has_any && is_balanced(&accounts), "{accounts:?}");
    lines(client, "FLUSHALL");
}

#[test]
fn backups_exports_and_a_killed_node_hold_whole_transactions() {
    let (mut cluster, copy, dir) = (many_groups(), one_node(3), data_dir().expect("a directory"));
    let (from, to) = (cluster.address(1), copy.address(1));
    Load::during(&cluster.addresses(), 7, |load| {
        for round in 0..size(2, 10) {
            load.await_requests(400);
            let out = dir.path().join(round.to_string());
            succeeded(&backup(from, &out));
            succeeded(&restore(to, &out, &[]));
            assert_balanced(&copy);
            succeeded(&shell(
                dir.path(),
                &format!("$R export --json --target {from} --for redis --out {round}.rdb"),
            ));
            succeeded(&shell(dir.path(), &format!("$R import --json --target {to} {round}.rdb")));
            assert_balanced(&copy);
        }
        cluster.kill(1);
        succeeded(&restore(to, &cluster.data(1), &[]));
        assert_balanced(&copy);
    });
}

#[test]
fn a_blocked_client_is_served_from_any_of_its_groups() {
    let cluster = many_groups();
    let (waiter, other) = (&mut connect(cluster.address(1)), &mut connect(cluster.address(2)));
    let cases = [
        ("BLPOP a b c 0", "RPUSH c x", "EXISTS a b c", 0),
        ("BLMOVE a b LEFT LEFT 0", "RPUSH a x", "LLEN b", 1),
        ("BZPOPMIN c d 0", "ZADD e 1 x; RENAME e d", "EXISTS c d e", 0),
        ("XREAD BLOCK 0 STREAMS c d 0 0", "XADD d 1 x y", "XLEN d", 1),
    ];
    for (blocking, feeding, check, count) in cases {
        waiter
            .send(&encode(&blocking.split(' ').map(str::as_bytes).collect::<Vec<_>>()))
            .expect("it is sent");
        let info = || lines(&mut connect(cluster.address(1)), "INFO clients").text().unwrap_or_default();
        assert!(testkit::poll::until(Instant::now() + PATIENCE, || info().contains("blocked_clients:1")));
        lines(other, feeding);
        let reply = waiter.receive().expect("a reply");
        assert!(
            format!("{reply:?}").contains(&format!("{:?}", Value::Bulk("x".into()))),
            "{blocking}: {reply:?}"
        );
        assert_eq!(lines(other, check), Value::Integer(count), "{blocking}");
    }
}

#[test]
fn a_large_value_goes_to_other_groups_and_outlasts_a_crash() {
    let (mut cluster, mut piece) = (many_groups(), vec![0; 1 << 20]);
    let client = &mut connect(cluster.address(1));
    for seed in 0..size(18, 300) {
        fastrand::Rng::with_seed(seed).fill(&mut piece);
        call(client, &[b"APPEND", b"a", &piece]);
    }
    let digest = lines(client, "EXPIREAT a 4000000000; DIGEST a");
    assert_eq!(lines(client, "RENAME a b; COPY b c; APPEND b !; EXISTS a b c"), Value::Integer(2));
    cluster.kill_all();
    cluster.start_all().expect("the nodes start");
    cluster.command("MSET a 1 b 1 {c} 1", PATIENCE).expect("the logs are applied");
    let client = &mut connect(cluster.address(2));
    assert_eq!(lines(client, "DIGEST c"), digest);
    assert_eq!(lines(client, "EXPIRETIME c"), Value::Integer(4_000_000_000));
}

#[test]
fn a_key_that_a_transaction_creates_and_removes_breaks_a_watch() {
    let cluster = one_node(16);
    let (watcher, other) = (&mut connect(cluster.address(1)), &mut connect(cluster.address(1)));
    for (between, breaks) in
        [("DEL a b", false), ("SET b 1; SET a 1; DEL a", true), ("MULTI; MSET a 1 b 1; DEL a; EXEC", true)]
    {
        lines(watcher, "WATCH a");
        lines(other, between);
        assert_eq!(lines(watcher, "MULTI; SET d 1; EXEC") == Value::Null, breaks, "{between}");
    }
}

#[test]
fn blind_writes_of_the_same_keys_at_all_shards_of_a_node_do_not_abort_each_other() {
    let cluster = start(Options { nodes: 1, groups: Some(8), shards: 4, pages: true, ..Options::default() });
    let keys = Vec::from_iter((0..16).map(|number| format!("key{number}")));
    let pipeline = Vec::from_iter(keys.iter().map(|key| vec![&b"SET"[..], key.as_bytes(), b"x"]));
    let write = |address| {
        let mut client = connect(address);
        for _ in 0..100 {
            let replies = client.pipeline(&pipeline).expect("they are answered");
            assert!(replies.iter().all(|reply| reply.error_code().is_none()), "{replies:?}");
        }
    };
    std::thread::scope(|scope| {
        let addresses = cluster.shard_addresses(1).into_iter().cycle().take(16);
        addresses.for_each(|address| _ = scope.spawn(move || write(address)));
    });
    let page = cluster.page(1, "/metrics/standard").expect("it serves its pages");
    let samples = page.lines().filter(|line| line.starts_with("ringraft_transaction_retries_total"));
    let retries = samples.map(|line| line.rsplit(' ').next().and_then(|count| count.parse::<u64>().ok()));
    // A slow disk can hold a transaction up for so long that the next ones begin beside it.
    let retries =
        retries.sum::<Option<u64>>().filter(|_| page.contains("ringraft_transaction_retries_total"));
    assert!(retries.is_some_and(|count| count < 50), "{retries:?}");
}

#[test]
fn a_library_that_never_ends_is_refused_though_a_leader_changes_while_it_runs() {
    let cluster = many_groups();
    let (client, mut operator) = (&mut connect(cluster.address(1)), connect(cluster.address(3)));
    lines(client, "FLUSHALL");
    let answer = std::thread::scope(|scope| {
        let load =
            scope.spawn(|| client.call(&[b"FUNCTION", b"LOAD", b"#!lua name=l\nwhile true do end"]).unwrap());
        for node in (1..=3).cycle().take_while(|_| !load.is_finished()) {
            let _refused_or_not =
                operator.call(&[b"RINGRAFT", b"TRANSFER", b"1", node.to_string().as_bytes()]);
            std::thread::park_timeout(Duration::from_millis(200));
        }
        load.join().expect("it is answered")
    });
    assert!(matches!(&answer, Value::Error(words) if words.ends_with("FUNCTION LOAD timeout")), "{answer:?}");
}

#[test]
fn a_cache_hears_once_of_a_flush_of_all_groups() {
    let cluster = one_node(16);
    let cache = &mut connect(cluster.address(1));
    lines(cache, "HELLO 3; CLIENT TRACKING ON; MGET a b");
    lines(&mut connect(cluster.address(1)), "FLUSHALL");
    cache.send(b"DBSIZE\r\n").expect("it is sent");
    let heard = std::iter::repeat_with(|| cache.receive().expect("a message"));
    assert_eq!(heard.take_while(|message| *message != Value::Integer(0)).count(), 1);
}

#[test]
fn a_cache_with_noloop_hears_only_of_the_transactions_of_others() {
    let cluster = many_groups();
    let cache = &mut connect(cluster.address(1));
    lines(cache, "HELLO 3; CLIENT TRACKING ON NOLOOP; MGET a b c d {a}e");
    lines(cache, "MSET a 1 b 1 c 1 d 1");
    lines(&mut connect(cluster.address(1)), "MSET {a}e 1 f 1");
    let heard = format!("{:?}", cache.receive().expect("a message"));
    assert!(heard.contains(&format!("{:?}", Value::Bulk("{a}e".into()))), "{heard}");
}

#[test]
fn the_events_of_a_transaction_are_those_of_one_group() {
    let [one, many] = [1, 16].map(|groups| {
        let cluster = start(Options { nodes: 1, groups: Some(groups), shards: 2, ..Options::default() });
        let (listener, writer) = (&mut connect(cluster.address(1)), &mut connect(cluster.address(1)));
        lines(listener, "CONFIG SET notify-keyspace-events EAn; PSUBSCRIBE *");
        lines(writer, "MULTI; SET a 1; RENAME a b; SET a 2; SET a 3; COPY a b REPLACE; RPUSH d x; LMOVE d c LEFT LEFT; DEL c b; SET last 1; EXEC");
        let heard = std::iter::repeat_with(|| listener.receive().expect("a message"));
        heard.take_while(|message| message.items().is_some_and(|words| words[3] != Value::Bulk("last".into()))).collect::<Vec<_>>()
    });
    assert_eq!((one.len(), &one), (18, &many));
}

#[test]
fn migrate_takes_the_keys_of_several_groups() {
    let (cluster, target) = (one_node(16), one_node(1));
    let (client, port) = (&mut connect(cluster.address(1)), target.address(1).port());
    let values = lines(client, "MSET a 1 b 2 c 3 stays 4; MGET a b c");
    let line = format!("MIGRATE {} {port}  0 60000 KEYS a b c absent", target.address(1).ip());
    call(client, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    assert_eq!(lines(client, "DBSIZE"), Value::Integer(1));
    assert_eq!(lines(&mut connect(target.address(1)), "MGET a b c"), values);
}

#[test]
fn the_calls_of_a_script_that_meets_another_group_count_once() {
    let cluster = one_node(16);
    let client = &mut connect(cluster.address(1));
    lines(client, "EVAL redis.call('incr','a')redis.call('incr','b') 1 a");
    let counts = lines(client, "INFO commandstats").text().unwrap_or_default();
    assert!(counts.contains("cmdstat_incr:calls=2,"), "{counts}");
}

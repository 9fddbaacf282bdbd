//! What `ringraft bench` offers a load tester: values, integers, repeated runs, merged runs and warnings.

use crate::cli::{Redis, fails, operations, ringraft};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use testkit::client::Value as Reply;

/// The strings of a reply that is a list of them.
fn strings(reply: &Reply) -> Vec<Vec<u8>> {
    let bytes = |item: &Reply| if let Reply::Bulk(bytes) = item { bytes.clone() } else { panic!("{item:?}") };
    reply.items().unwrap().iter().map(bytes).collect()
}

fn integer(reply: Reply) -> i64 {
    let Reply::Integer(integer) = reply else { panic!("{reply:?}") };
    integer
}

fn stdout(arguments: &[&str]) -> String {
    let output = ringraft(arguments);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn mistakes_are_named() {
    for (flags, words) in [
        (&["--value-max=10"][..], "--value-max 10 is below --value 64"),
        (&["--value-max=1TiB"], "at most 512 MiB"),
        (&["--compressible=101"], "--compressible"),
        (&["--random-values", "--verify"], "--verify"),
        (&["--command=EXPIRE k __rand_int_9_1__"], "the smallest integer and then the largest"),
        (&["--command=EXPIRE k __rand_int_9__"], "__rand_int_60_3600__"),
        (&["--command=SET __Key__ __data__"], "__Key__ is no placeholder"),
        (&["--command=GET __rand_1st__"], "__rand_1st__ is no placeholder"),
        (&["--shares=read=1"], "--ycsb"),
        (&["--ycsb=a", "--shares=write=1"], "none of read, update"),
        (&["--ycsb=a", "--shares=read=0.5"], "no whole number"),
        (&["--ycsb=a", "--shares=read=0"], "above 0"),
        (&["--ycsb=a", "--shares=read=1,read=2"], "two shares"),
        (&["--ycsb=a", "--fields=0"], "needs a field"),
        (&["--runs=0"], "--runs"),
        (&["--first-key=999999999999"], "twelve digits"),
        (&["--save=no/such/folder"], "--save no/such/folder"),
        (&["--merge=nothing"], "--merge nothing: No such file"),
        (&["--merge=a", "--rate=5"], "--rate"),
        (&["--merge=a", "--report=a"], "also the file of a saved run"),
    ] {
        let target = format!("--target={}", crate::free_address());
        let target = if flags[0].starts_with("--merge") { "--json" } else { &target };
        fails(&[&["bench", target], flags].concat(), 2, &[words]);
    }
}

#[test]
fn the_values_of_every_kind_of_load_differ_within_their_sizes() {
    let Some(redis) = Redis::start() else { return };
    let keys = String::from_iter((0..100).map(|key| format!(" key:{key:012}")));
    for (flags, questions) in [
        (&["--load", "--keys=100"][..], vec![format!("MGET{keys}")]),
        (&["--command=RPUSH list __data__"], vec!["LRANGE list 0 -1".to_owned()]),
        (&["--ycsb=a", "--keys=10"], Vec::from_iter((0..10).map(|key| format!("HVALS user{key:012}")))),
    ] {
        redis.bench(&[flags, &["-n=100", "--threads=2", "--value=20", "--value-max=23"]].concat());
        let values = BTreeSet::from_iter(questions.iter().flat_map(|question| strings(&redis.ask(question))));
        assert_eq!(values.len(), 100, "{flags:?}");
        assert_eq!(BTreeSet::from_iter(values.iter().map(Vec::len)), [20, 21, 22, 23].into(), "{flags:?}");
    }
}

#[test]
fn a_compressor_removes_the_chosen_part_of_a_value() {
    let Some(redis) = Redis::start() else { return };
    for (flag, left) in
        [("--random-values", 10_000), ("--compressible=30", 7000), ("--compressible=80", 2000)]
    {
        redis.bench(&[flag, "--keys=1", "--reads=0", "-n=1", "--value=10000"]);
        let Reply::Bulk(packed) = redis.ask("DUMP key:000000000000") else { panic!("a dump") };
        assert!(packed.len().abs_diff(left) < 400, "{flag}: {}", packed.len());
    }
}

#[test]
fn random_integers_are_integers_for_redis() {
    let Some(redis) = Redis::start() else { return };
    let commands = ["--command=SET k v EX __rand_int_9000_11000__", "--command=SADD s __rand_int_-1_10__"];
    assert_eq!(redis.bench(&[&commands[..], &["-n=600"]].concat())["requests"], 600);
    assert!((1..=11_000).contains(&integer(redis.ask("TTL k"))));
    assert_eq!(strings(&redis.ask("SORT s")).join(&b' '), b"-1 0 1 2 3 4 5 6 7 8 9 10");
    let target = format!("--target={}", redis.address);
    let zeros = ringraft(&["bench", &target, "--warmup=0s", "-n=5", "--command=SET k v EX __rand_int__"]);
    assert!(String::from_utf8_lossy(&zeros.stdout).contains("for an integer write __rand_int_MIN_MAX__"));
}

#[test]
fn a_result_accounts_for_all_that_was_sent() {
    let Some(redis) = Redis::start() else { return };
    let target = format!("--target={}", redis.address);
    let bench = |flags: &[&str]| stdout(&[&["bench", &target, "-n=1000", "-P=10", "-c=5"], flags].concat());
    assert!(!bench(&["--command=RPUSH q x"]).contains("warm-up"));
    assert_eq!(integer(redis.ask("LLEN q")), 1000);

    let json = bench(&["--command=RPUSH w x", "--warmup=200ms", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["warmup_requests"], integer(redis.ask("LLEN w")) - 1000);
    assert_eq!(json["empty_writes"], 0);

    redis.ask("LTRIM q 0 299");
    assert!(bench(&["--command=LPOP q"]).contains("700 of 1,000 writes were answered with nil"));
    assert!(!bench(&["--reads=0"]).contains("answered with nil"));
    assert!(
        bench(&["--command=SET k:__id__ 1"])
            .contains("NO PLACEHOLDER: every request had the same text for __id__")
    );
}

#[test]
fn ycsb_takes_other_shares_fields_and_keys_in_resp3() {
    let Some(redis) = Redis::start() else { return };
    let flags = [
        "--ycsb=a",
        "--shares=read=6,scan=1,insert=3",
        "--fields=3",
        "--keys=50",
        "-n=500",
        "--resp3",
        "-c=1",
    ];
    for (keys, last) in [
        ("--first-key=0", "user000000000049"),
        ("--first-key=7000", "user000000007049"),
        ("--key-prefix=b:", "b:000000000049"),
    ] {
        redis.ask("CONFIG RESETSTAT");
        let report = redis.bench(&[&flags[..], &[keys]].concat());
        assert!(report["requests"] == 500 && report["hit_rate"] == 1.0, "{report}");
        for (name, count) in [("read", 300), ("scan", 50), ("insert", 150)] {
            assert!(operations(&report, name).abs_diff(count) < 40, "{report}");
        }
        assert_eq!(integer(redis.ask(&format!("HLEN {last}"))), 3);
        assert!(
            redis.ask("INFO stats").text().unwrap().contains("keyspace_misses:0\r"),
            "scans find their records"
        );
        assert_eq!(redis.calls("hello"), 3, "two probes and the load's connection");
    }
}

#[test]
fn repeated_runs_load_once_and_show_the_median_one() {
    let (Some(first), Some(second)) = (Redis::start(), Redis::start()) else { return };
    let versus = format!("--versus={}", second.address);
    let json = first.bench(&["--runs=3", "--load", "--keys=40", "--reads=100%", "-n=200", &versus]);
    for (side, redis) in [(&json, &first), (&json["versus"][0], &second)] {
        assert_eq!([redis.calls("set"), redis.calls("get")], [40, 600]);
        let runs = side["runs"].as_array().unwrap().iter();
        let mut rates = Vec::from_iter(runs.map(|run| run["requests_per_second"].as_f64().unwrap()));
        rates.sort_by(f64::total_cmp);
        assert_eq!(rates, ["min", "median", "max"].map(|name| side["spread"][name].as_f64().unwrap()));
        assert_eq!(side["requests_per_second"], rates[1]);
    }
    let verified =
        first.bench(&["--runs=2", "--verify", "--load", "--key-prefix=mine:", "--keys=40", "-n=200"]);
    assert_eq!(verified["runs"][1]["verified"]["clean"], true);
    assert_eq!(strings(&first.ask("KEYS mine:*")).len(), 80);
    let failing = "--command=EVAL \"return redis.call('INCR', 'n') == 15 and {err='ERR once'}\" 0";
    let once = first.bench(&["--runs=3", "-n=10", failing]);
    assert_eq!(once["warnings"], json!(["run 2: ERRORS: 1 of 10 requests failed (10.00 %)"]));
}

#[test]
fn saved_runs_merge_into_one_report() {
    let Some(redis) = Redis::start() else { return };
    let scratch = tempfile::tempdir().unwrap();
    let [one, two, other, page] =
        ["one", "<two>", "other", "page"].map(|name| scratch.path().join(name).display().to_string());
    let part = |flags: &[&str]| redis.bench(&[&["--load", "--keys=50", "--random-values"], flags].concat());
    let parts = [part(&["-n=300", "--save", &one]), part(&["-n=500", "--first-key=50", "--save", &two])];
    assert_eq!([redis.ask("DBSIZE"), redis.ask("EXISTS key:000000000099")].map(integer), [100, 1]);
    let merge = |flags: &[&str]| -> Value {
        serde_json::from_str(&stdout(&[&["bench", "--json", "--merge"], flags].concat())).unwrap()
    };
    let alone = merge(&[&one]);
    for field in ["latency", "requests", "elapsed_us", "server", "syncs", "warnings"] {
        assert_eq!(alone[field], parts[0][field], "{field}");
    }
    let both = merge(&[&one, &two, "--report", &page]);
    let longest = |run: &Value| run["latency"]["max_us"].as_f64().unwrap_or(0.0);
    assert_eq!(
        (&both["requests"], longest(&both)),
        (&json!(800), longest(&parts[0]).max(longest(&parts[1])))
    );
    for run in [&parts[0], &both] {
        let of_timeline = run["timeline"].as_array().unwrap().iter().map(longest).fold(0.0, f64::max);
        assert!(
            (of_timeline / longest(run) - 1.0).abs() < 0.04,
            "the timeline has the same latencies: {run}"
        );
    }
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("<p>APART: ") && page.contains("&lt;two&gt;</th><td>key:000000000050"), "{page}");

    part(&["-n=1", "--compressible=50", "--save", &other]);
    let warnings = merge(&[&one, &other])["warnings"].to_string();
    assert!(warnings.contains(&format!("OTHER VALUES in {other}")), "{warnings}");
    assert!(!both["warnings"].to_string().contains("OTHER VALUES"));

    let mut later: Value = serde_json::from_str(&std::fs::read_to_string(&two).unwrap()).unwrap();
    later["recording"]["started_us"] = json!(later["recording"]["started_us"].as_u64().unwrap() + 60_000_000);
    later["profile"]["syncs"] = json!("before_reply");
    std::fs::write(&other, later.to_string()).unwrap();
    let warnings = merge(&[&one, &other])["warnings"].to_string();
    assert!(warnings.contains("OTHER SERVER") && !warnings.contains("OUTAGE"), "{warnings}");

    fails(&["bench", "--merge", &one, &one], 2, &["the same run"]);
    for (flag, words) in [("--reads=0", "100 % SET"), ("--rate=1000", "only one has a fixed rate")] {
        part(&["-n=1", flag, "--save", &other]);
        fails(&["bench", "--merge", &one, &other], 2, &["cannot be merged", words]);
    }
    let saved = std::fs::read_to_string(&one).unwrap();
    for (text, words) in [
        (both.to_string(), "--json has no histograms"),
        (saved[..100].to_owned(), "no whole file"),
        (saved.replace("\"unserved\":0", "\"unserved\":9999"), "impossible counts"),
        (saved.replace("\"ringraft_bench\":1", "\"ringraft_bench\":2"), "newer ringraft"),
    ] {
        std::fs::write(&other, text).unwrap();
        fails(&["bench", "--merge", &other], 2, &[words]);
    }
}

#[test]
fn a_server_that_stands_still_is_an_outage_and_a_low_rate_is_none() {
    let Some(redis) = Redis::start() else { return };
    let rare = redis.bench(&["--rate=0.5", "--arrival=fixed", "-c=1", "-n=2"]);
    assert!(!rare["warnings"].to_string().contains("OUTAGE"), "{rare}");
    let blocked = redis.bench(&["-c=1", "-n=1", "--command=BLPOP none 2.5"]);
    assert!(blocked["warnings"][0].as_str().unwrap().starts_with("OUTAGE: no request succeeded for "));
}

#[test]
fn errors_and_saturation_end_the_text_and_begin_the_page() {
    let Some(redis) = Redis::start() else { return };
    redis.ask("SET word abc");
    let file = tempfile::NamedTempFile::new().unwrap();
    let (target, report) =
        (format!("--target={}", redis.address), format!("--report={}", file.path().display()));
    let text = stdout(&[
        "bench",
        &target,
        &report,
        "--warmup=0s",
        "--rate=5000",
        "-n=100",
        "--command=INCR word",
        "--command=PING",
    ]);
    let page = std::fs::read_to_string(&file).unwrap();
    let end = text.split_once("\nWARNING about Redis ").unwrap().1;
    let top = page.split_once("role=\"alert\"").unwrap().1.split_once("<pre>").unwrap().0;
    let errors = format!("ERRORS: {} of 100 requests failed", redis.calls("incr"));
    for part in [end, top] {
        assert!(part.contains(&errors) && part.contains("SATURATED"), "{part}");
    }
    assert!(page.contains("Failures per second over time"));
}

#[test]
fn each_side_says_whether_it_syncs_and_replicates() {
    let (Some(plain), Some(durable)) = (Redis::start(), Redis::start()) else { return };
    durable.ask("CONFIG SET appendfsync always");
    durable.ask("CONFIG SET appendonly yes");
    let scratch = tempfile::tempdir().unwrap();
    let [one, two, client, other_client] = [(); 4].map(|()| crate::free_address());
    let nodes = [(1_u16, client), (2, other_client)].map(|(node, client)| {
        let builder =
            ringraft::Engine::builder(node, scratch.path().join(node.to_string())).shards(1).groups(1);
        builder.peer(1, one).peer(2, two).client(client).start_kv().unwrap()
    });
    nodes[0].ready_blocking(Duration::from_secs(30)).unwrap();
    let file = scratch.path().join("page").display().to_string();
    let (safe, ours) = (format!("--versus=safe={}", durable.address), format!("--versus=ours={client}"));
    let json = plain.bench(&["-n=20", "--timeout=30s", "--resp3", &safe, &ours, "--report", &file]);
    let said = [&json, &json["versus"][0], &json["versus"][1]]
        .map(|side| json!([side["syncs"], side["replication"]]));
    assert_eq!(said[0], json!(["no_log", {"mode": "none"}]));
    assert_eq!(said[1], json!(["before_reply", {"mode": "none"}]));
    assert_eq!(said[2], json!(["before_reply", {"mode": "majority", "copies": 2}]));
    let version = env!("CARGO_PKG_VERSION");
    let sentence =
        format!("ringraft {version} syncs each write before its reply, and waits for a majority of 2 copies");
    assert!(std::fs::read_to_string(file).unwrap().contains(&sentence));
}

#[test]
fn a_server_that_ends_is_named_in_the_report() {
    let (Some(stays), Some(ends)) = (Redis::start(), Redis::start()) else { return };
    // One Redis ends at the first request of the load, and the other refuses it.
    stays.ask("ACL SETUSER default -shutdown");
    let targets = [&stays, &ends].map(|redis| redis.address.to_string());
    let flags =
        ["bench", "--json", "--runs=2", "--warmup=0s", "--duration=1200ms", "--command=SHUTDOWN NOSAVE"];
    let output = ringraft(&[&flags[..], &["--target", &targets[1], "--versus", &targets[0]]].concat());
    let warnings = serde_json::from_slice::<Value>(&output.stdout).unwrap()["warnings"].to_string();
    assert_eq!(output.status.code(), Some(3));
    for words in [format!("UNREACHABLE: {}", targets[1]), "INCOMPLETE: run ".to_owned(), "OUTAGE".to_owned()]
    {
        assert!(warnings.contains(&words), "{warnings}");
    }
}

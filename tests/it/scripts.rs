//! Scripts on real nodes: they outlast leaders and restarts, and their time has an end.

use std::time::{Duration, Instant};

use ringraft_tests::released;
use ringraft_tests::steps::{self, call, connect, lines, run, start};
use testkit::client::{Client, Value};
use testkit::process::{Cluster, Options, Spec};
use testkit::{needs, poll};

const PATIENCE: Duration = Duration::from_secs(60);

/// A script that counts its key up. Its comment gives it a name of its own, and about `bytes` bytes.
fn counter(comment: &str, bytes: usize) -> Vec<u8> {
    format!("--{comment}{}\nreturn redis.call('incr', KEYS[1])", " ".repeat(bytes)).into()
}

/// The name of a text, which the server does not learn as a script.
fn name_of(client: &mut Client, text: &[u8]) -> String {
    call(client, &[b"EVAL", b"return redis.sha1hex(ARGV[1])", b"0", text]).text().unwrap()
}

/// Has a node lead all groups.
fn lead(cluster: &Cluster, id: u16, groups: u32) {
    for group in 1..=groups {
        let (group, to, target) = (group.to_string(), id.to_string(), cluster.address(id).to_string());
        let transfer =
            || run(&["transfer", "--group", &group, "--to", &to, "--target", &target]).status.success();
        assert!(poll::until(Instant::now() + PATIENCE, transfer), "node {id} does not lead group {group}");
    }
}

/// Calls each script in a transaction and in a pipeline, on keys of all groups, and checks that all of it happens in order.
#[track_caller]
fn use_all(client: &mut Client, names: &[&str]) {
    for (name, key) in names.iter().flat_map(|name| ["a", "b", "c", "d"].map(|key| (name, key))) {
        let script = format!("EVALSHA {name} 1 {key}");
        let replies = lines(client, &format!("MULTI; SET {key} 0; {script}; {script}; INCR {key}; EXEC"));
        assert_eq!(replies.items().unwrap()[1..], [1, 2, 3].map(Value::Integer), "{script}");
        assert_eq!(
            lines(client, &format!("{script}; APPEND {key} 0; {script}")),
            Value::Integer(41),
            "{script}"
        );
    }
}

#[test]
fn scripts_outlast_leaders_and_restarts_until_they_are_flushed() {
    let mut cluster = start(Options { groups: Some(2), shards: 2, ..Options::default() });
    let client = &mut connect(cluster.address(1));
    let [loaded, small, large] = [counter("loaded", 0), counter("small", 0), counter("large", 20_000)];
    let names = [&loaded, &small, &large].map(|text| name_of(client, text));
    let names = names.each_ref().map(String::as_str);
    let exists = |client: &mut Client| lines(client, &format!("SCRIPT EXISTS {}", names.join(" ")));
    lead(&cluster, 2, 2);
    call(&mut connect(cluster.address(3)), &[b"SCRIPT", b"LOAD", &loaded]);
    for text in [&small, &large] {
        call(client, &[b"EVAL", text, b"1", b"a"]);
    }
    for id in [3, 2] {
        lead(&cluster, id, 2);
        use_all(client, &names);
        assert_eq!(exists(client), Value::Array(vec![Value::Integer(1); 3]));
        lines(&mut connect(cluster.address(id)), "RINGRAFT SNAPSHOT");
        assert!(cluster.stop(id).unwrap().success());
        cluster.start_node(id).unwrap();
        cluster.wait_leaders(PATIENCE).unwrap();
    }
    lead(&cluster, 3, 2);
    use_all(client, &names);
    // The large script is stored since its second use, so its text need not travel.
    use_all(&mut connect(cluster.address(2)), &[names[0], names[2]]);

    lines(&mut connect(cluster.address(2)), "SCRIPT FLUSH");
    for id in 1..=3 {
        lead(&cluster, id, 2);
        assert_eq!(exists(&mut connect(cluster.address(id))), Value::Array(vec![Value::Integer(0); 3]));
        for name in names {
            assert_eq!(client.line(&format!("EVALSHA {name} 1 a")).unwrap().error_code(), Some("NOSCRIPT"));
        }
    }
    client.pipeline(&[vec![&b"SCRIPT"[..], b"FLUSH"], vec![&b"EVAL"[..], &large, b"1", b"a"]]).unwrap();
    lead(&cluster, 2, 2);
    use_all(client, &names[2..]);
}

#[test]
fn a_node_gives_its_scripts_to_leaders_of_the_second_release() {
    let Some(old) = released::SECOND.server() else { return };
    let mut cluster = Cluster::prepare(&Options { groups: Some(2), ..Options::default() }).unwrap();
    (1..=3).for_each(|id| cluster.launch_as(id, Spec { program: old.clone(), ..cluster.spec(id) }).unwrap());
    (1..=3).for_each(|id| drop(cluster.wait_ready(id).unwrap()));
    cluster.wait_leaders(PATIENCE).unwrap();
    lines(&mut connect(cluster.address(1)), "HSET level two 2");
    assert!(cluster.stop(1).unwrap().success());
    cluster.launch_as(1, Spec { program: cluster.binary().to_path_buf(), ..cluster.spec(1) }).unwrap();
    cluster.wait_ready(1).unwrap();
    lead(&cluster, 2, 2);
    let client = &mut connect(cluster.address(1));
    assert!(
        poll::until(Instant::now() + PATIENCE, || client.line("HLEN level").unwrap() == Value::Integer(1))
    );
    let [loaded, sent, foreign] = [counter("loaded", 0), counter("sent", 2000), counter("foreign", 0)];
    let names = [&loaded, &sent, &foreign].map(|text| name_of(client, text));
    call(client, &[b"SCRIPT", b"LOAD", &loaded]);
    call(client, &[b"EVAL", &sent, b"1", b"a"]);
    call(&mut connect(cluster.address(3)), &[b"SCRIPT", b"LOAD", &foreign]);
    for id in [3, 1, 2] {
        lead(&cluster, id, 2);
        use_all(client, &[&names[0], &names[1]]);
    }
    // Whether a leader has the script of another node is chance, so the transaction is refused whole.
    assert_eq!(lines(client, &format!("SCRIPT EXISTS {}", names[2])), Value::Array(vec![Value::Integer(0)]));
    lines(client, &format!("MULTI; SET whole 1; EVALSHA {} 1 whole", names[2]));
    assert_eq!(client.line("EXEC").unwrap().error_code(), Some("NOSCRIPT"));
    lines(client, "SCRIPT FLUSH; CONFIG SET lua-time-limit 100");
    assert_eq!(lines(client, "EXISTS whole"), Value::Integer(0));
    cluster.wait_applied(PATIENCE).unwrap();
}

#[test]
fn a_long_pipeline_of_calls_does_not_multiply_a_large_text_in_memory() {
    let cluster = start(Options { nodes: 1, groups: Some(1), ..Options::default() });
    let client = &mut connect(cluster.address(1));
    // It only reads, so it is never stored and its text goes with each call.
    let text = format!("--{}\nreturn 1", " ".repeat(2 << 20));
    let name = name_of(client, text.as_bytes());
    call(client, &[b"EVAL", text.as_bytes(), b"0"]);
    lines(client, &"GET warm;".repeat(2000));
    assert_eq!(lines(client, &format!("EVALSHA {name} 0;").repeat(200)), Value::Integer(1));
    let info = lines(client, "INFO memory").text().unwrap();
    let peak: u64 =
        info.lines().find_map(|line| line.strip_prefix("used_memory_peak:")).unwrap().parse().unwrap();
    assert!(peak < 250 << 20, "{peak}");
}

#[test]
fn a_script_ends_at_the_time_that_is_set_and_changes_nothing() {
    let cluster = start(Options { groups: Some(1), ..Options::default() });
    let client = &mut connect(cluster.address(1));
    lines(client, "CONFIG SET lua-time-limit 100");
    let shown = lines(&mut connect(cluster.address(2)), "CONFIG GET busy-reply-threshold");
    assert_eq!(shown.items().unwrap()[1], Value::Bulk("100".into()));
    for endless in [
        "local i = 1 while i <= 10 do cjson.decode('[1, 2, 3]') end",
        "xpcall(function() while true do end end, function() while true do end end)",
        "return ((' '):rep(1e6) .. 'x'):match('(.-)%s*$y')",
    ] {
        let script = format!("redis.call('set', KEYS[1], 1) {endless}");
        let reply = client.call(&[b"EVAL", script.as_bytes(), b"1", b"k"]).unwrap().text().unwrap();
        assert!(reply.ends_with("ms (busy-reply-threshold); nothing was changed"), "{reply}");
    }
    assert_eq!(lines(client, "EXISTS k"), Value::Integer(0));
}

/// What BullMQ's `drain()` does: it deletes each job with five keys that rarely exist.
#[test]
fn a_script_drains_a_long_queue() {
    let jobs = if needs::is_long() { 200_000 } else { 20_000 };
    let cluster = start(Options { nodes: 1, groups: Some(1), ..Options::default() });
    let client = &mut connect(cluster.address(1));
    lines(client, "CONFIG SET busy-reply-threshold 0");
    let fill = b"for id = ARGV[1], ARGV[2] do
        redis.call('hset', 'bull:notifications:' .. id, 'data', '{}') redis.call('rpush', KEYS[1], id) end";
    for first in (0..jobs).step_by(20_000) {
        let [first, last] = [first, first + 19_999].map(|id: i64| id.to_string());
        call(client, &[b"EVAL", fill, b"1", b"wait", first.as_bytes(), last.as_bytes()]);
    }
    let drain = b"local ids = redis.call('lrange', KEYS[1], 0, -1)
        for _, id in ipairs(ids) do
            local job = 'bull:notifications:' .. id
            redis.call('del', job, job .. ':logs', job .. ':dependencies', job .. ':processed', job .. ':failed', job .. ':unsuccessful')
        end
        redis.call('del', KEYS[1]) return #ids";
    assert_eq!(call(client, &[b"EVAL", drain, b"1", b"wait"]), Value::Integer(jobs));
    assert_eq!(lines(client, "DBSIZE"), Value::Integer(0));
}

#[test]
fn the_first_script_after_a_new_time_limit_has_it() {
    let cluster = steps::one_node(1);
    let client = &mut connect(cluster.address(1));
    lines(client, "SET a 1; CONFIG SET busy-reply-threshold 501");
    let reply = client.call(&[b"EVAL", b"while true do end", b"0"]).expect("a reply");
    assert!(matches!(&reply, Value::Error(words) if words.contains("501 ms")), "{reply:?}");
}

#[test]
fn confirmed_scripts_take_no_room_from_loaded_ones() {
    let cluster = start(Options { nodes: 1, ..Options::default() });
    let client = &mut connect(cluster.address(1));
    let text = |number: usize| format!("return({number})--{}", "x".repeat(1_000_000));
    let confirm = |number| {
        let name =
            lines(client, &format!("EVAL return(redis.sha1hex(ARGV[1])) 0 {}", text(number))).text().unwrap();
        lines(client, &format!("EVAL {} 0; SCRIPT EXISTS {name}", text(number)))
            == Value::Array(vec![Value::Integer(1)])
    };
    assert_eq!(Vec::from_iter((0..9).map(confirm)), Vec::from_iter((0..9).map(|number| number < 4)));
    assert_eq!(lines(client, &format!("SCRIPT LOAD {}", text(8))).error_code(), None);
}

#[test]
fn the_lines_of_a_script_are_logged_escaped_and_within_bounds() {
    let cluster = steps::one_node(1);
    let client = &mut connect(cluster.address(1));
    let mut eval = |script: &str| call(client, &[b"EVAL", script.as_bytes(), b"0"]);
    eval(r"redis.log(redis.LOG_NOTICE, 'order', 7, {}, 'a\nERROR forged \27[0m')");
    eval("redis.log(redis.LOG_WARNING, string.rep('z', 5000))");
    eval("for n = 1, 200 do redis.log(redis.LOG_DEBUG, 'hidden') end");
    let began = Instant::now();
    eval("for n = 1, 500 do redis.log(redis.LOG_WARNING, 'flood') end");
    let lines_max = 101 + usize::try_from(began.elapsed().as_millis() / 100).expect("a short time");
    let has_last = || {
        eval("redis.log(redis.LOG_WARNING, 'last')");
        cluster.log(1).contains(r#""last""#)
    };
    assert!(poll::until(Instant::now() + steps::PATIENCE, has_last));
    let log = cluster.log(1);
    assert!(log.contains(r#""order 7 a\nERROR forged \x1b[0m""#), "{log}");
    assert!(log.contains(&format!("\"{}...\"", "z".repeat(1024))) && !log.contains("hidden"), "{log}");
    assert!((98..=lines_max).contains(&log.matches("flood").count()), "{log}");
}

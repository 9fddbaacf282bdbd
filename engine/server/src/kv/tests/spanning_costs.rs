//! Scripts and commands over groups cost what they use, and an attempt that does not count leaves nothing behind.

use std::collections::BTreeSet;
use std::time::Duration;

use redis::Redirect;
use runtime::pulse;

use super::fixture::FakeCluster;
use super::spanning::Mishap;
use crate::transactions::passes::WAITING_PASSES_MAX;

fn groups(count: u16) -> FakeCluster {
    FakeCluster::spanning(count).at_level(4)
}

/// The reply to a script, and the units of work of all groups and the coordinator.
fn measured(cluster: &mut FakeCluster, script: &str) -> (String, u64) {
    let before = pulse::counted();
    cluster.steps = 0;
    (cluster.eval(script), pulse::counted() - before)
}

fn chain(links: u32) -> FakeCluster {
    let mut cluster = groups(16);
    cluster.eval(&format!("for n = 1, {links} do redis.call('set', n, n + 1) end"));
    cluster
}

const CUT_CHAIN: &str =
    "local at, count = 1, -1 while at do at, count = redis.call('getdel', at), count + 1 end return count";

#[test]
fn a_chain_of_keys_costs_no_more_for_each_key_when_it_is_ten_times_as_long() {
    let [short, long] = [1000, 10_000].map(|links| {
        let mut cluster = chain(links);
        let (reply, units) = measured(&mut cluster, CUT_CHAIN);
        assert_eq!((reply, cluster.line("DBSIZE")), (format!(":{links}\r\n"), ":0\r\n".to_owned()));
        units
    });
    assert!(long < 12 * short, "{short} {long}");
}

#[test]
fn a_script_goes_on_guessing_while_many_others_wait() {
    let [alone, crowded] = [0, WAITING_PASSES_MAX].map(|others| {
        let mut cluster = chain(600);
        let _others = vec![cluster.transactions.as_ref().unwrap().1.waiting_passes.clone(); others];
        let (reply, units) = measured(&mut cluster, CUT_CHAIN);
        assert_eq!(reply, ":600\r\n");
        units
    });
    assert!(crowded > 2 * alone, "{alone} {crowded}");
}

#[test]
fn a_script_on_a_wrong_guess_ends() {
    assert_eq!(chain(1).eval("while not redis.call('get', 1) do end return 5"), ":5\r\n");
}

#[test]
fn a_script_whose_keys_differ_in_each_pass_ends() {
    let mut cluster = groups(2);
    let script = "redis.call('mget', 'a', 'b') \
        for n = 1, 3 do redis.call('incr', n .. os.clock() .. tostring({})) end return 5";
    cluster.round_trip = Duration::from_millis(20);
    assert_eq!(cluster.eval(script), ":5\r\n");
    assert_eq!(cluster.line("DBSIZE"), ":3\r\n");
}

#[test]
fn independent_keys_take_few_fetches_even_if_the_script_fails_at_nil() {
    let [few, many] = [2000, 20_000].map(|jobs| {
        let mut cluster = groups(2);
        cluster
            .eval(&format!("for n = 1, {jobs} do redis.call('hset', n, 'opts', '{{\"p\":1}}', 'ts', 2) end"));
        let each = "cjson.decode(redis.call('hget', n, 'opts')).p + redis.call('hget', n, 'ts')";
        let script = format!("local sum = 0 for n = 1, {jobs} do sum = sum + {each} end return sum");
        let (reply, units) = measured(&mut cluster, &script);
        assert_eq!(reply, format!(":{}\r\n", 3 * jobs));
        assert!(cluster.steps < 20, "{}", cluster.steps);
        units
    });
    assert!(many < 12 * few, "{few} {many}");
}

#[test]
fn a_long_script_runs_twice_and_waits_for_parts_walks_and_counts_as_for_keys() {
    let (mut one, mut many) = (FakeCluster::new(1, Redirect::Proxy).at_level(4), groups(4));
    let fill = "for n = 1, 5000 do redis.call('hset', 'h', n, n * 7 % 5000 + 1) redis.call('zadd', 'z', n, n) end \
        for n = 1, 40 do redis.call('set', 'k' .. n, n) end";
    let work = "for _ = 1, 1e7 do end redis.call('mget', 'a', 'b', 'c', 'd')";
    let calls = "local at = 1 for _ = 1, 60 do at = redis.call('hget', 'h', at) redis.call('zrem', 'z', at) end \
        redis.call('set', 'k0', at) redis.call('del', 'k3') \
        return {at, #redis.call('zrange', 'z', 0, -1), #redis.call('hgetall', 'h'), redis.call('keys', 'k[0-4]')}";
    assert_eq!(one.eval(fill), many.eval(fill));
    let (reply, units) = measured(&mut many, &format!("{work} {calls}"));
    let (expected, units_in_one) = measured(&mut one, &format!("{work} {calls}"));
    assert_eq!(reply, expected);
    assert!(units < 5 * units_in_one / 2, "{units} {units_in_one}");
    let counting =
        format!("{work} redis.call('set', 'k5', 1) redis.call('get', 'k6') return redis.call('dbsize')");
    assert_eq!(one.eval(&counting), many.eval(&counting));
}

#[test]
fn a_script_that_loses_its_locks_while_it_waits_takes_effect_once() {
    let mut cluster = chain(600);
    cluster.mishap = Some(Mishap::LostLock(500));
    let script = CUT_CHAIN.replace("return count", "return redis.call('incrby', 'sum', count)");
    assert_eq!(cluster.eval(&script), ":600\r\n");
    assert!(cluster.mishap.is_none());
    assert_eq!(cluster.line("DBSIZE"), ":1\r\n");
}

#[test]
fn a_request_that_borrows_too_much_or_waits_too_long_changes_nothing() {
    let mut cluster = chain(600);
    cluster.eval("for n = 1, 150 do redis.call('set', 'long' .. n, ('x'):rep(30000)) end");
    cluster.groups[0].tuning.limits = redis::Limits { reply_bytes: 1 << 20, memory_bytes: 2 << 20 };
    let reply = cluster.eval("redis.call('del', 1) for n = 1, 150 do redis.call('get', 'long' .. n) end");
    assert!(reply.contains("reads more than 2 MiB"), "{reply}");
    cluster.round_trip = Duration::from_millis(60);
    let reply = cluster.eval(CUT_CHAIN);
    assert!(reply.contains("has waited for its keys for 30 s"), "{reply}");
    assert_eq!(cluster.line("DBSIZE"), ":750\r\n");
    cluster.groups[0].tuning.settings.script_ms = 10_000;
    assert_eq!(cluster.eval(CUT_CHAIN), ":600\r\n");
}

#[test]
fn the_variables_of_a_function_keep_only_what_has_taken_effect() {
    let mut cluster = groups(2);
    let code = b"#!lua name=lib\nlocal calls = 0 \
        redis.register_function('count', function(keys) redis.call('get', keys[1]) calls = calls + 1 return calls end)";
    cluster.run(&[b"FUNCTION", b"LOAD", code]);
    assert_eq!([(); 2].map(|()| cluster.line("FCALL count 1 a")), [":1\r\n", ":2\r\n"]);
    cluster.mishap = Some(Mishap::LostRelease);
    assert_eq!(cluster.line("FCALL count 1 a"), ":1\r\n", "the lost attempt has reset it");
    let lines = ["MULTI", "FCALL count 1 a", "EVAL return(redis.call('get','other')) 0", "EXEC"];
    let [.., replies] = lines.map(|line| cluster.line(line));
    assert_eq!(replies, "*2\r\n:1\r\n$-1\r\n", "so has the pass in which a later script missed its key");
}

#[test]
fn a_pattern_is_matched_where_the_keys_are() {
    let mut cluster = groups(2);
    cluster.eval("for n = 1, 150000 do redis.call('set', n % 1000 == 0 and 'cache:' .. n or n, 1) end");
    let before = pulse::counted();
    assert!(cluster.line("KEYS cache:*").starts_with("*150\r\n"));
    let plain = pulse::counted() - before;
    let scan = "local cursor, count, found = '0', 0 repeat cursor, found = unpack(redis.call('scan', cursor, 'match', \
        'cache:*', 'count', 1000)) count = count + #found until cursor == '0' return count";
    for script in ["return #redis.call('keys', 'cache:*')", scan] {
        let (reply, units) = measured(&mut cluster, script);
        assert_eq!(reply, ":150\r\n");
        assert!(units < 3 * plain / 2, "{units} {plain}");
    }
    let (_, units) = measured(&mut cluster, "return redis.call('scan', 0, 'match', 'cache:*', 'count', 100)");
    assert!(units < plain / 100, "one call walks as far as its count says: {units} {plain}");
}

#[test]
fn a_scan_for_a_pattern_finds_each_key_once_and_sees_its_own_writes() {
    let mut cluster = groups(5);
    cluster.eval("for n = 1, 3000 do redis.call('set', n, 1) end");
    let expected = BTreeSet::from_iter((2..=3001).map(|n| n.to_string()).filter(|key| key.ends_with('1')));
    for count in [1, 2, 10, 1500, 100_000] {
        let script = format!(
            "redis.call('del', 1) redis.call('mset', 3001, 1, 3002, 1) local cursor, all, found = '0', {{}} \
            repeat cursor, found = unpack(redis.call('scan', cursor, 'match', '*1', 'count', {count})) \
            for _, key in ipairs(found) do all[#all + 1] = key end until cursor == '0' \
            redis.call('set', 1, 1) redis.call('del', 3001, 3002) table.sort(all) return table.concat(all, ' ')"
        );
        let reply = cluster.eval(&script);
        assert!(reply.lines().nth(1).unwrap().split(' ').eq(&expected), "{count}");
    }
}

#[test]
fn a_small_change_of_a_long_value_is_a_short_entry() {
    let (mut one, mut many) = (FakeCluster::new(1, Redirect::Proxy).at_level(4), groups(2));
    let fill = "redis.call('set', 'page', ('x'):rep(1000000)) redis.call('setbit', 'bits', 500000, 1) \
        for n = 1, 100 do redis.call('hset', 'hash', n, ('v'):rep(40)) end";
    assert_eq!(one.eval(fill), many.eval(fill));
    let scripts = [
        "redis.call('expire', 'page', 1000)",
        "redis.call('setbit', 'bits', 7, 1) redis.call('setbit', 'bits', 499000, 1)",
        "redis.call('append', 'bits', 'tail') redis.call('setrange', 'bits', 500, 'middle')",
        "redis.call('hset', 'hash', 50, 'short')",
        "redis.call('persist', 'page') redis.call('hdel', 'hash', 3)",
    ];
    for script in scripts {
        many.logged_bytes = 0;
        assert_eq!(one.eval(script), many.eval(script));
        assert!(many.logged_bytes < 400, "{script}: {}", many.logged_bytes);
        for line in ["DIGEST page", "DIGEST bits", "HGETALL hash", "TTL page"] {
            assert_eq!(one.line(line), many.line(line), "{script}");
        }
    }
    for line in ["MULTI", "SWAPDB 0 1", "SELECT 1", "APPEND bits more", "EXEC", "DIGEST bits"] {
        assert_eq!(one.line(line), many.line(line));
    }
    let mut older = FakeCluster::spanning(2);
    older.eval(fill);
    older.logged_bytes = 0;
    older.eval(scripts[0]);
    assert!(older.logged_bytes > 1_000_000, "nodes of level 3 know no patch");
}

#[test]
fn a_string_that_becomes_large_logs_only_its_changed_parts() {
    let (mut one, mut many) = (FakeCluster::new(1, Redirect::Proxy).at_level(4), groups(2));
    let changes = ["APPEND a tail", "SETBIT a 7 0", "SETRANGE a 2000000 far", "SETRANGE a 4090 across_parts"];
    for (filling, change) in
        ["x", "\\0"].into_iter().flat_map(|filling| changes.map(|change| (filling, change)))
    {
        let script = format!("redis.call('{}') redis.call('incr', 'b')", change.replace(' ', "', '"));
        for is_sent in [false, true] {
            let fill = format!("redis.call('set', 'a', ('{filling}'):rep(1000000), 'ex', 1000)");
            assert_eq!(one.eval(&fill), many.eval(&fill));
            many.logged_bytes = 0;
            match is_sent {
                true => ["MULTI", change, "INCR b", "EXEC"]
                    .into_iter()
                    .for_each(|line| assert_eq!(one.line(line), many.line(line))),
                false => assert_eq!(one.eval(&script), many.eval(&script)),
            }
            assert!(many.logged_bytes < 10_000, "{change}: {}", many.logged_bytes);
            for line in ["DIGEST a", "TTL a", "MEMORY USAGE a", "APPEND a more", "DIGEST a"] {
                assert_eq!(one.line(line), many.line(line), "{line} after {change}");
            }
        }
    }
    // A part that has become all zeros is absent.
    let script = "redis.call('setrange', 'a', 4096, ('\\0'):rep(4096)) redis.call('incr', 'b')";
    for script in
        ["redis.call('set', 'a', ('x'):rep(100000))", script, "return redis.sha1hex(redis.call('get', 'a'))"]
    {
        assert_eq!(one.eval(script), many.eval(script));
    }
}

#[test]
fn commands_within_their_groups_take_one_lock_each_and_log_what_they_change() {
    let (mut one, mut many) = (FakeCluster::new(1, Redirect::Proxy).at_level(4), groups(2));
    let fill = "for n = 1, 20000 do redis.call('zadd', 'a', n, 'm' .. n) redis.call('hset', 'b', n, n) end \
        redis.call('pexpire', 'b', 100000)";
    assert_eq!(one.eval(fill), many.eval(fill));
    let calls =
        "ZINCRBY a 5 m7; ZRANK a m15000; ZPOPMAX a; HINCRBY b 77 1; HDEL b 78; INCR b; RPUSH c x; DEL c";
    for line in format!("MULTI; {calls}; EXEC").split("; ") {
        (many.steps, many.logged_bytes) = (0, 0);
        assert_eq!(one.line(line), many.line(line), "{line}");
    }
    assert_eq!(many.steps, 6, "each group gets a Lock, a Prepare and a Commit");
    assert!(many.logged_bytes < 30_000, "{}", many.logged_bytes);
    let long = format!(
        "MULTI; DEL a; HINCRBY b 1 1; SADD a {}; EXEC",
        Vec::from_iter((0..3000).map(|n| format!("m{n}"))).join(" ")
    );
    for line in
        format!("ZRANGE a 0 -1 WITHSCORES; {long}; SCARD a; SISMEMBER a m2999; HGETALL b; PTTL b; DBSIZE")
            .split("; ")
    {
        assert_eq!(one.line(line), many.line(line), "{line}");
    }
}

#[test]
fn the_limit_on_a_reply_holds_for_the_sent_commands_of_all_groups_together() {
    let mut cluster = groups(16);
    cluster.eval("for n = 1, 48 do redis.call('set', n, ('x'):rep(30000)) end");
    cluster.groups.iter_mut().for_each(|kv| kv.tuning.limits.reply_bytes = 1 << 20);
    cluster.mishap = Some(Mishap::RemovalBeforeCommit); // allows a second attempt
    let lines =
        ["MULTI".to_owned(), "INCR count".to_owned()].into_iter().chain((1..=48).map(|n| format!("GET {n}")));
    lines.for_each(|line| _ = cluster.line(&line));
    assert!(cluster.line("EXEC").starts_with('-'));
    assert_eq!(cluster.line("EXISTS count"), ":0\r\n");
}

#[test]
fn commands_borrow_after_all_if_a_key_expires_between_the_times_of_their_groups() {
    let replies = BTreeSet::from_iter((1..60).map(|left_ms| {
        let mut cluster = groups(2);
        cluster.line(&format!("MSETEX 2 a 5 b 5 PX {left_ms}"));
        (cluster.round_trip, cluster.mishap) = (Duration::from_millis(10), Some(Mishap::RemovalBeforeCommit));
        let [.., reply] = ["MULTI", "INCR a", "INCR b", "EXEC"].map(|line| cluster.line(line));
        reply
    }));
    assert!(replies.iter().eq(["*2\r\n:1\r\n:1\r\n", "*2\r\n:6\r\n:6\r\n"]), "{replies:?}");
}

#[test]
fn a_long_value_that_is_written_again_around_its_deadline_is_not_lost() {
    let refill = "redis.call('get', 'b') return redis.call('set', 'a', ('x'):rep(500), 'nx') and 1 or 0";
    let renew = "redis.call('set', 'b', 1) return redis.call('persist', 'a')";
    for (script, keys) in [(refill, "1"), (refill, "0"), (renew, "1"), (renew, "0")] {
        let replies = BTreeSet::from_iter((1..60).map(|left_ms| {
            let mut cluster = groups(2);
            cluster.eval(&format!("redis.call('set', 'a', ('x'):rep(500), 'px', {left_ms})"));
            (cluster.round_trip, cluster.mishap) =
                (Duration::from_millis(10), Some(Mishap::RemovalBeforeCommit));
            let reply = cluster.run(&[b"EVAL", script.as_bytes(), keys.as_bytes(), b"a"]);
            assert_eq!(cluster.line("TTL a") == ":-1\r\n", reply == b":1\r\n", "{script}: {left_ms}");
            reply
        }));
        assert_eq!(replies.len(), 2, "{script}");
    }
}

//! The deadlines of hash fields, as time passes.

use std::time::Duration;

use node::compat::{Applied, StateMachine};
use raft::EntryId;
use redis::{PRUNED_MAX, Redirect};

use super::fixture::FakeCluster;

/// A hash `h` of `len` fields that expire after 100 ms, and the field `stays`.
fn with_hash(len: usize) -> FakeCluster {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy).at_level(3);
    let pairs: Vec<_> = (0..len).map(|field| format!("f{field} 1")).collect();
    assert_eq!(cluster.line(&format!("HSETEX h PX 100 FIELDS {len} {}", pairs.join(" "))), ":1\r\n");
    cluster.line("HSET h stays 1");
    cluster
}

/// Applies what an idle leader proposes, and answers the number of its rounds.
fn idle(cluster: &mut FakeCluster) -> usize {
    let (kv, now_ms) = (&mut cluster.groups[0], u64::try_from(cluster.view.now.as_millis()).unwrap());
    let round = || {
        (0..1000).for_each(|_| _ = kv.wants_thaw().then(|| kv.thaw(1 << 20)));
        let time = kv.timely(now_ms, None)?;
        let entry = kv.timely(now_ms, Some(&time)).unwrap_or(time);
        assert_eq!(kv.apply(EntryId::default(), &entry, &mut Vec::new()), Applied::Done);
        Some(())
    };
    std::iter::from_fn(round).take(1000).count()
}

fn stored_entries(cluster: &FakeCluster) -> usize {
    let all = (std::ops::Bound::Unbounded, std::ops::Bound::Unbounded);
    cluster.groups[0].store.range(all, false).count()
}

#[test]
fn expired_fields_are_hidden_before_they_are_pruned() {
    let mut cluster = with_hash(40 * PRUNED_MAX);
    cluster.view.now += Duration::from_millis(99);
    assert_eq!(cluster.line("HPTTL h FIELDS 3 f0 stays none"), "*3\r\n:1\r\n:-1\r\n:-2\r\n");
    cluster.view.now += Duration::from_millis(1);
    for (line, reply) in [
        ("HLEN h", ":1"),
        ("HKEYS h", "*1 $5 stays"),
        ("HRANDFIELD h", "$5 stays"),
        ("HGET h f999", "$-1"),
        ("HDEL h f999", ":0"),
        ("HPERSIST h FIELDS 1 f999", "*1 :-2"),
        ("HEXPIRE h 9 FIELDS 1 f999", "*1 :-2"),
        ("HINCRBY h f998 5", ":5"),
        ("HSET h f997 2", ":1"),
        ("HSETEX h FNX KEEPTTL FIELDS 1 f996 2", ":1"),
        ("HTTL h FIELDS 3 f996 f997 f998", "*3 :-1 :-1 :-1"),
        ("HLEN h", ":4"),
    ] {
        assert_eq!(cluster.line(line).trim_end().replace("\r\n", " "), reply, "{line}");
    }
    assert_eq!(idle(&mut cluster), 40 - 12, "each command above has pruned once");
    assert_eq!(stored_entries(&cluster), 2 + 4, "the key, its id and its fields");
}

#[test]
fn no_way_of_ending_a_hash_leaves_an_entry() {
    let ways = [
        "HDEL h stays",
        "DEL h",
        "PEXPIRE h 10",
        "SET h 1 PX 10",
        "HDEL h stays;RENAME h g;COPY g h DB 3;SWAPDB 0 5",
        "HDEL h stays;COPY h g DB 1;FLUSHDB",
    ];
    for (len, way) in [3, 700].into_iter().flat_map(|len| ways.map(|way| (len, way))) {
        let mut cluster = with_hash(len);
        way.split(';').for_each(|line| assert!(!cluster.line(line).starts_with('-'), "{line}"));
        cluster.view.now += Duration::from_secs(1);
        assert!(idle(&mut cluster) < 10, "{len} fields, {way}");
        assert_eq!(stored_entries(&cluster), 0, "{len} fields, {way}");
    }
}

#[test]
fn a_field_that_expires_breaks_a_watch_and_stays_expired_when_the_clock_goes_back() {
    let mut cluster = with_hash(1);
    ["WATCH h", "MULTI", "SET other 1"].iter().for_each(|line| _ = cluster.line(line));
    cluster.view.now += Duration::from_secs(1);
    assert_eq!(cluster.line("EXEC"), "*-1\r\n");
    assert_eq!(cluster.line("EVAL return(redis.call('hlen','h')) 1 other"), ":1\r\n");
    cluster.view.now -= Duration::from_secs(1);
    assert_eq!(cluster.line("HLEN h"), ":1\r\n");
}

#[test]
fn what_release_0_2_cannot_apply_waits_for_level_3() {
    let mut cluster = with_hash(1);
    let dump = cluster.run(&[b"DUMP", b"h"]);
    let payload = &dump[dump.iter().position(|byte| *byte == b'\n').unwrap() + 1..dump.len() - 2];
    let mut cluster = cluster.at_level(2);
    assert!(cluster.run(&[b"RESTORE", b"g", b"0", payload]).starts_with(b"-ERR Bad data format"));
    let lines = "HTTL h FIELDS 1 f;SET k v IFEQ v;SET k v EX 1 EX 1;GETEX k PERSIST PERSIST;MSETEX 1 k v;DELEX k;\
        BITOP ONE a b;ZRANK z a WITHSCORE;HSCAN h 0 NOVALUES;XREAD STREAMS x +;XTRIM x MAXLEN 1 ACKED;\
        XADD x KEEPREF * a b;XREADGROUP GROUP g c CLAIM 1 STREAMS x >;XDELEX x IDS 1 1;CONFIG SET redis-version 8.4;\
        CONFIG SET notify-keyspace-events Ko";
    lines.split(';').for_each(|line| assert!(cluster.line(line).starts_with("-LEVEL"), "{line}"));
}

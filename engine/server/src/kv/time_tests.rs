//! A group whose time is ahead of the wall clock.

use std::time::Duration;

use redis::{Command, Redirect};

use crate::kv::SavedKeys;
use crate::kv::tests::fixture::FakeCluster;
use node::compat::{Progress, StateMachine};

const WALL_MS: u64 = 1_700_000_000_000;
const HOUR_MS: u64 = 3_600_000;

/// A group at the wall time [`WALL_MS`]. The fixture stamps commands with the view's time, which is the group's here.
fn ahead(ahead_ms: u64) -> FakeCluster {
    let (mut cluster, ms) = (FakeCluster::new(1, Redirect::Proxy), WALL_MS + ahead_ms);
    cluster.groups[0].execute(&Command::Shift { ms, ahead_ms }, &mut Vec::new());
    cluster.view.now = Duration::from_millis(ms);
    cluster
}

#[test]
fn no_reply_shows_that_the_group_s_time_is_ahead() {
    let (mut plain, mut shifted) = (ahead(0), ahead(HOUR_MS));
    let script = "SET a 1 EXAT 1700000600; TTL a; EXPIRETIME a; SET b 1 PX 1500; PEXPIRETIME b; GETEX b PXAT 1700000002000; PTTL b;
        EXPIREAT a 1700000700 GT; PEXPIREAT a 1700000650000 GT; PTTL a; SET c 1; PEXPIREAT c 9223372036854775807; PEXPIRETIME c;
        PEXPIREAT c 1700000000000; EXISTS c; SET c 1; EXPIREAT c -1; EXISTS c; EVAL return(redis.call('TIME')) 0;
        XADD s * f v; XADD s * f v; XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >;
        XCLAIM s g d 0 1700000000000-0 TIME 1699999990000; XPENDING s g - + 9; XINFO STREAM s FULL; XINFO CONSUMERS s g;
        PEXPIRETIME a; PTTL b";
    for line in script.split(';') {
        let reply = plain.line(line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
        assert_eq!(shifted.line(line), reply, "{line}");
    }
    let dumped = plain.run(&[b"DUMP", b"s"]);
    assert_eq!(shifted.run(&[b"DUMP", b"s"]), dumped);
    let start = dumped.iter().position(|byte| *byte == b'\n').unwrap() + 1;
    let payload = &dumped[start..dumped.len() - 2];
    assert_eq!(shifted.run(&[b"RESTORE", b"t", b"1700000005000", payload, b"ABSTTL"]), b"+OK\r\n");
    assert_eq!(shifted.line("PTTL t"), ":4999\r\n");
    assert_eq!(shifted.line("XPENDING t g - + 9"), plain.line("XPENDING s g - + 9"));
    shifted.view.now += Duration::from_secs(2);
    assert_eq!(shifted.line("EXISTS a b"), ":1\r\n");
}

#[test]
fn a_checkpoint_keeps_the_distance_and_tools_read_deadlines_of_the_wall_clock() {
    let mut cluster = ahead(HOUR_MS);
    for line in ["FLUSHALL", "SET a 1 EX 600"] {
        cluster.line(line);
    }
    let (mut image, mut entries) = (cluster.groups[0].freeze(), Vec::<(Vec<u8>, Vec<u8>)>::new());
    while image.write(&mut entries, 1 << 20) != Progress::Done {}
    let (mut keys, mut restored) = (SavedKeys::default(), FakeCluster::new(1, Redirect::Proxy));
    let mut deadlines = Vec::new();
    for (key, value) in &entries {
        restored.groups[0].restore_entry(key, value).unwrap();
        deadlines.extend(keys.read(key, value).unwrap().and_then(|saved| saved.expires).map(u64::from));
    }
    assert_eq!(deadlines, [WALL_MS + 600_001]);
    assert_eq!(restored.line("EXPIRETIME a"), ":1700000600\r\n");
}

#[test]
fn every_time_to_live_outlasts_the_millisecond_in_which_it_may_have_begun() {
    let ways = [
        "SET k 1 PX 1000",
        "SETEX k 1 1",
        "MSETEX 1 k 1 EX 1",
        "SET k 1; EXPIRE k 1",
        "SET k 1; GETEX k PX 1000",
        "MULTI; SET k 1; PEXPIRE k 1000; EXEC",
        "EVAL return(redis.call('psetex','k',1000,1)) 1 k",
        "HSETEX k PX 1000 FIELDS 1 f 1",
        "HSET k f 1; HEXPIRE k 1 FIELDS 1 f",
        "HSET k f 1; HGETEX k EX 1 FIELDS 1 f",
    ];
    // Entries of level 4 keep their effect.
    for (way, (level, last_ms)) in ways.into_iter().flat_map(|way| [(way, (5, 1000)), (way, (4, 999))]) {
        let mut cluster = ahead(0).at_level(level);
        for line in way.split(';') {
            assert!(!cluster.line(line).starts_with('-'), "{line}");
        }
        let (length, left) = match way.starts_with('H') {
            true => ("HLEN k", "HPTTL k FIELDS 1 f"),
            false => ("EXISTS k", "PTTL k"),
        };
        assert!(cluster.line(left).ends_with(":1000\r\n"), "{way} at level {level}");
        cluster.view.now += Duration::from_millis(last_ms);
        assert_eq!(cluster.line(length), ":1\r\n", "{way} at level {level}");
        cluster.view.now += Duration::from_millis(1);
        assert_eq!(cluster.line(length), ":0\r\n", "{way} at level {level}");
    }
}

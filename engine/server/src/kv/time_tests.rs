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
    assert_eq!(shifted.line("PTTL t"), ":5000\r\n");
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
    assert_eq!(deadlines, [WALL_MS + 600_000]);
    assert_eq!(restored.line("EXPIRETIME a"), ":1700000600\r\n");
}

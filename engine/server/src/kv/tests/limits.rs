//! A request that a limit refuses has changed nothing, and one that has changed something gets its answer.

use raft::EntryId;
use redis::notice::Tuning;
use redis::{Keyspace, Limits, Plan, Redirect, Way};

use super::fixture::FakeCluster;
use node::base::level::Level;
use node::compat::StateMachine;

const MIB: usize = 1 << 20;
const TOO_LONG: &str = "-ERR the result is longer than 32 MiB";

fn tune(cluster: &mut FakeCluster, level: u16, reply_bytes: usize, memory_bytes: usize) {
    let limits = Limits { reply_bytes, memory_bytes: memory_bytes as u64 };
    cluster.view.level = Level(level);
    cluster.groups[0].retune(Tuning { level: Level(level), limits, ..Tuning::default() });
}

pub(super) fn cluster(level: u16, reply_bytes: usize) -> FakeCluster {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    tune(&mut cluster, level, reply_bytes, 1 << 30);
    cluster
}

/// The reply to the last of some commands that are separated by semicolons. A script has no spaces.
pub(super) fn last(cluster: &mut FakeCluster, lines: &str) -> String {
    let run = |line: &str| cluster.run(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>());
    String::from_utf8_lossy(&lines.split(';').map(run).last().unwrap()).into_owned()
}

fn start(reply: &str) -> &str {
    reply.get(..100).unwrap_or(reply)
}

/// A list `q` and strings `a`, `b`, `c`: 36 MiB each way.
fn fill_36_mib(cluster: &mut FakeCluster) {
    (0..36).for_each(|_| drop(cluster.run(&[b"RPUSH", b"q", &[b'x'; MIB]])));
    [b"a", b"b", b"c"].iter().for_each(|key| drop(cluster.run(&[b"SET", *key, &vec![b'x'; 12 * MIB]])));
}

/// Each answers 36 MiB, and deletes the key beside it.
const DRAINS: [(&str, &str); 7] = [
    ("MULTI;LRANGE q 0 -1;DEL q;EXEC", "q"),
    ("MULTI;GETDEL a;GETDEL b;GETDEL c;EXEC", "c"),
    ("MULTI;DEL a;DUMP q;EXEC", "a"),
    ("WATCH w;MULTI;DEL a;LPOP q 99;EXEC", "a"),
    ("LPOP q 99", "q"),
    ("EVAL return{redis.call('del','a'),redis.pcall('lrange','q',0,-1)} 0", "a"),
    ("EVAL return{redis.call('getdel','a'),redis.call('get','b'),redis.call('get','c')} 0", "a"),
];

#[test]
fn a_reply_beyond_the_limit_refuses_its_request_whole() {
    for level in [2, 3] {
        let mut cluster = cluster(level, raft::COMMAND_BYTES_MAX);
        fill_36_mib(&mut cluster);
        for (lines, _) in DRAINS {
            let reply = last(&mut cluster, lines);
            let names_limit =
                reply.starts_with('-') && (reply.contains("32 MiB") || reply.contains("24 MiB"));
            assert!(names_limit, "{lines} at level {level}: {}", start(&reply));
            assert_eq!(
                last(&mut cluster, "MULTI;EXISTS a b c;LLEN q;EXEC"),
                "*2\r\n:3\r\n:36\r\n",
                "{lines}"
            );
        }
    }
}

#[test]
fn a_long_reply_is_given_with_its_effect() {
    // With the lower limit the bounds do not fit, and the leader decides.
    for (reply_bytes, (lines, key)) in [40 * MIB, 512 * MIB]
        .into_iter()
        .flat_map(|most| DRAINS.map(|one| (most, one)))
        .step_by(testkit::needs::size(2, 1))
    {
        let mut cluster = cluster(3, reply_bytes);
        fill_36_mib(&mut cluster);
        let reply = last(&mut cluster, lines);
        let is_whole = reply.len() > 36 * MIB || lines.contains("DUMP");
        assert!(is_whole && !reply.contains("-ERR"), "{lines}: {}", start(&reply));
        assert_eq!(cluster.line(&format!("EXISTS {key}")), ":0\r\n", "{lines}");
    }
}

#[test]
fn a_script_that_lua_has_no_memory_for_changes_nothing() {
    let mut cluster = cluster(3, 512 * MIB);
    (0..140).for_each(|byte| drop(cluster.run(&[b"RPUSH", b"q", &vec![byte; MIB]])));
    for script in [
        "return redis.call('lpop', 'q', 140)",
        "pcall(redis.call, 'lpop', 'q', 140) return 1",
        "redis.call('del', 'q') return ('x'):rep(2^30)",
    ] {
        let reply = String::from_utf8(cluster.run(&[b"EVAL", script.as_bytes(), b"0"])).unwrap();
        assert!(reply.ends_with("Lua has 128 MiB; nothing was changed\r\n"), "{script}: {}", start(&reply));
        assert_eq!(cluster.line("LLEN q"), ":140\r\n", "{script}");
    }
}

#[test]
fn a_script_takes_no_more_memory_than_its_node_allows_a_request() {
    let mut cluster = FakeCluster::new(1, Redirect::Proxy);
    tune(&mut cluster, 3, 50 * MIB, 64 * MIB);
    fill_36_mib(&mut cluster);
    for script in [
        "return #redis.call('lpop', 'q', 36)",
        "return #('x'):rep(33 * 2^20)",
        "return #('x'):rep(2^20):gsub('^.*$', ('%0'):rep(33))",
        "local all = {} for at = 1, 70 do all[at] = string.char(at):rep(2^20) end",
    ] {
        let reply = String::from_utf8(cluster.run(&[b"EVAL", script.as_bytes(), b"0"])).unwrap();
        assert!(reply.ends_with("Lua has 64 MiB; nothing was changed\r\n"), "{script}: {}", start(&reply));
    }
    assert_eq!(last(&mut cluster, "EVAL return#redis.call('lpop','q',20) 0;LLEN q"), ":16\r\n");
}

#[test]
fn a_value_that_a_script_has_written_counts_as_work_like_any_other() {
    let mut cluster = cluster(3, 32 * MIB);
    let script =
        "redis.call('append', 'b', ('x'):rep(2^20)) for _ = 1, 20 do redis.call('bitcount', 'b') end";
    let before = runtime::pulse::counted();
    cluster.run(&[b"EVAL", script.as_bytes(), b"0"]);
    assert!(runtime::pulse::counted() - before > 20 * MIB as u64 / 64);
}

#[test]
fn reads_are_answered_up_to_the_limit_of_their_node() {
    let mut cluster = cluster(3, 512 * MIB);
    fill_36_mib(&mut cluster);
    for at in 0..600 {
        let name = format!("{at:064000}");
        cluster.run(&[b"SET", name.as_bytes(), b""]);
        cluster.run(&[b"SADD", b"s", name.as_bytes()]);
        cluster.run(&[b"HSET", b"h", name.as_bytes(), b""]);
    }
    let reads = [
        "LRANGE q 0 -1",
        "MGET a b c",
        "KEYS *",
        "SMEMBERS s",
        "HGETALL h",
        "SRANDMEMBER s -600",
        "SORT s ALPHA",
    ];
    reads.iter().for_each(|read| assert!(last(&mut cluster, read).len() > 36 * MIB, "{read}"));
    tune(&mut cluster, 3, 32 * MIB, 1 << 30);
    reads.iter().for_each(|read| assert!(last(&mut cluster, read).starts_with(TOO_LONG), "{read}"));
}

#[test]
fn a_reply_of_known_size_is_refused_before_the_work() {
    let mut cluster = cluster(3, 32 * MIB);
    cluster.line("SADD s 0123456789");
    let before = runtime::pulse::counted();
    assert!(cluster.line("SRANDMEMBER s -5000000").starts_with(TOO_LONG));
    assert!(runtime::pulse::counted() - before < 1000);
}

#[test]
fn an_entry_of_a_released_log_keeps_its_rules_whatever_the_node_allows() {
    for (reply_bytes, memory_bytes) in [(512 * MIB, 1 << 30), (32 * MIB, 0)] {
        let mut cluster = cluster(3, reply_bytes);
        fill_36_mib(&mut cluster);
        last(&mut cluster, "MULTI;LPOP q 99;COPY q r;DEL a");
        let Plan::Ask(asked, _) =
            redis::plan(&mut cluster.session, &[b"EXEC"], &cluster.view, &mut Vec::new())
        else {
            panic!("a transaction is asked of its group");
        };
        tune(&mut cluster, 3, reply_bytes, memory_bytes);
        cluster.line("GET b");
        let mut reply = Vec::new();
        let _done = cluster.groups[0].apply(EntryId::default(), &asked.bytes, &mut reply);
        let expected = format!("*3\r\n{TOO_LONG}: ask for fewer keys or elements at a time\r\n:1\r\n:1\r\n");
        assert_eq!(String::from_utf8_lossy(&reply), expected);
        assert_eq!([cluster.line("LLEN q"), cluster.line("LLEN r")], [":36\r\n"; 2]);
    }
}

/// How many entries of 1 MiB the last command of `lines` gives, and how many are pending then.
fn read_backlog(cluster: &mut FakeCluster, lines: &str) -> [usize; 2] {
    last(cluster, "XGROUP DESTROY x g;XGROUP CREATE x g 0");
    let given = last(cluster, lines).len() / MIB;
    [given, cluster.line("XPENDING x g").lines().nth(1).unwrap()[1..].parse().unwrap()]
}

#[test]
fn a_reader_of_a_stream_gets_its_backlog_up_to_the_limit_and_exactly_that_is_pending() {
    let mut cluster = cluster(3, 512 * MIB);
    (0..40).for_each(|_| drop(cluster.run(&[b"XADD", b"x", b"*", b"f", &[b'x'; MIB]])));
    cluster.line("XGROUP CREATE y g 0 MKSTREAM");
    for (level, reply_bytes, given) in
        [(3, 512 * MIB, 40), (3, 44 * MIB, 20), (2, raft::COMMAND_BYTES_MAX, 9)]
    {
        tune(&mut cluster, level, reply_bytes, 1 << 30);
        assert_eq!(read_backlog(&mut cluster, "XREAD STREAMS x 0"), [given, 0]);
        for lines in [
            "XREADGROUP GROUP g c STREAMS x >",
            "XREADGROUP GROUP count 1 COUNT 99 GROUP g c STREAMS x >",
            "MULTI;XREADGROUP GROUP g c STREAMS x >;EXEC",
            "EVAL return(redis.call('xreadgroup','group','g','c','streams','x','>')) 0",
        ] {
            assert_eq!(read_backlog(&mut cluster, lines), [given; 2], "{lines} at level {level}");
        }
    }
    // Two streams share the bound, so the released form would give 5 of these.
    tune(&mut cluster, 3, 512 * MIB, 1 << 30);
    let both = "EVAL return(redis.call('xreadgroup','group','g','c','count',6,'streams','x','y','>','>')) 0";
    assert_eq!(read_backlog(&mut cluster, both), [6; 2]);
    // With little memory a consumer gets a part, and no refusal that it could never get past.
    tune(&mut cluster, 3, 512 * MIB, 80 * MIB);
    assert_eq!(read_backlog(&mut cluster, "XREADGROUP GROUP g c STREAMS x >"), [10; 2]);
}

/// Collections of 6,000 elements.
fn with_collections(level: u16) -> FakeCluster {
    let mut cluster = cluster(level, 32 * MIB);
    cluster.line("XGROUP CREATE x g 0 MKSTREAM");
    for at in 0..6000 {
        let lines = format!(
            "SADD s {at};HSET h {at} v;GEOADD z 13.{at} 52 {at};RPUSH l {at:040} same;XADD x * f {at:040}"
        );
        last(&mut cluster, &lines);
    }
    cluster.run(&[b"SET", b"t", &vec![b'x'; 300_000]]);
    cluster
}

/// Commands whose memory grows with their keys, or that make a large value of a few bytes.
const HEAVY: [&str; 27] = [
    "SUNIONSTORE d s",
    "SINTERSTORE d s s",
    "SDIFFSTORE d s none",
    "ZUNIONSTORE d 2 z s",
    "ZINTERSTORE d 2 z s",
    "ZDIFFSTORE d 1 z",
    "ZRANGESTORE d z 0 -1",
    "GEOSEARCHSTORE d z FROMLONLAT 13 52 BYRADIUS 500 km",
    "GEORADIUS z 13 52 500 km STORE d",
    "SORT s STORE d",
    "COPY h d REPLACE",
    "COPY x d REPLACE",
    "BITOP NOT d t",
    "MULTI;SETRANGE d 60000 x;SETRANGE e 60000 x;SETBIT f 480000 1;EXEC",
    "MULTI;SET d 1;EXPIRE t 1000;EXEC",
    "EVAL",
    "SUNION s s",
    "ZUNION 2 z s",
    "ZDIFF 1 z",
    "SORT s LIMIT 0 1",
    "GEOSEARCH z FROMLONLAT 13 52 BYRADIUS 500 km COUNT 1",
    "MULTI;XREADGROUP GROUP g c STREAMS x >;EXEC",
    "LREM l 0 same",
    "ZPOPMIN z 2500",
    "ZREMRANGEBYSCORE z -inf +inf",
    "SPOP s 5000",
    "RESTORE",
];

fn run_heavy(cluster: &mut FakeCluster, lines: &str) -> String {
    let reply = match lines {
        "RESTORE" => {
            let dump = cluster.run(&[b"DUMP", b"h"]);
            let payload = &dump[dump.iter().position(|byte| *byte == b'\n').unwrap() + 1..dump.len() - 2];
            cluster.run(&[b"RESTORE", b"d", b"0", payload, b"REPLACE"])
        }
        "EVAL" => {
            cluster.run(&[b"EVAL", b"for i = 1, 9 do redis.call('setrange', 'd' .. i, 60000, 'x') end", b"0"])
        }
        lines => return last(cluster, lines),
    };
    String::from_utf8_lossy(&reply).into_owned()
}

/// Numbers that change with every write.
fn fingerprint(cluster: &FakeCluster) -> (u64, u64, u64, usize) {
    let kv = &cluster.groups[0];
    (kv.counts.bytes(), kv.state_bytes(), kv.drawn(), kv.len())
}

#[test]
fn a_request_that_needs_too_much_memory_is_refused_whole_and_else_answered() {
    for level in testkit::needs::size(3, 2)..=3 {
        let (mut tight, mut ample) = (with_collections(level), with_collections(level));
        for lines in HEAVY {
            let before = fingerprint(&tight);
            tune(&mut tight, level, 32 * MIB, 100_000);
            let reply = run_heavy(&mut tight, lines);
            assert!(reply.starts_with("-OOM the request needs more than"), "{lines}: {}", start(&reply));
            assert_eq!(fingerprint(&tight), before, "{lines}");
            // Here most bounds do not fit, and the rehearsal does.
            tune(&mut tight, level, 32 * MIB, 3 * MIB);
            let (decided, appended) = (run_heavy(&mut tight, lines), run_heavy(&mut ample, lines));
            assert!(decided == appended && !decided.starts_with('-'), "{lines}: {}", start(&decided));
            assert_eq!(tight.groups[0].counts.bytes(), ample.groups[0].counts.bytes(), "{lines}");
        }
    }
}

#[test]
fn commands_that_cannot_write_are_reads() {
    let mut cluster = cluster(2, 32 * MIB);
    for (line, expected) in [
        ("SORT l BY w* LIMIT 0 10 GET # ALPHA", Way::Read),
        ("SORT l BY store GET store", Way::Read),
        ("SORT l STORE d", Way::Write),
        ("GEORADIUS z 13 52 1 km WITHDIST", Way::Read),
        ("GEORADIUS z 13 52 1 km STOREDIST d", Way::Write),
        ("GEORADIUSBYMEMBER z store 1 km", Way::Read),
        ("GEORADIUSBYMEMBER z m 1 km STORE d", Way::Write),
        ("BITFIELD b GET u8 0 OVERFLOW SAT GET i4 #3", Way::Read),
        ("BITFIELD b GET u8 0 INCRBY u8 0 0", Way::Write),
        ("GETEX k", Way::Read),
        ("GETEX k PERSIST", Way::Write),
    ] {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let plan = redis::plan(&mut cluster.session, &args, &cluster.view, &mut Vec::new());
        assert!(matches!(&plan, Plan::One(request) if request.way() == expected), "{line}: {plan:?}");
    }
}

#[test]
fn bits_beyond_the_end_are_zero_and_errors_name_their_limit() {
    let mut cluster = cluster(3, 32 * MIB);
    let beyond = "-ERR bit offset is not an integer or out of range: a string has at most 16 MiB, which are 134217728 bits\r\n";
    let too_long = "-ERR string exceeds maximum allowed size (16 MiB in ringraft)\r\n";
    for (line, expected) in [
        ("GETBIT b 4000000000", ":0\r\n"),
        ("SETBIT b 134217727 1;GETBIT b 4294967295", ":0\r\n"),
        ("BITFIELD b GET u8 300000000 GET u2 134217727", "*2\r\n:0\r\n:2\r\n"),
        ("MULTI;BITFIELD b SET u1 0 1 GET u8 #400000000;EXEC", "*1\r\n*2\r\n:0\r\n:0\r\n"),
        ("GETBIT b 4294967296", "-ERR bit offset is not an integer or out of range\r\n"),
        (
            "SETBIT c 4294967295 1;APPEND c x",
            "-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n",
        ),
    ] {
        assert_eq!(last(&mut cluster, line), expected, "{line}");
    }
    // A replica of release 0.2.0 would stop at such an entry.
    tune(&mut cluster, 2, 32 * MIB, 1 << 30);
    for (line, expected) in [
        ("SETBIT b 200000000 1", beyond),
        ("BITFIELD b SET u8 134217721 1", beyond),
        ("APPEND b x", too_long),
        ("SETRANGE b 16777216 x", too_long),
    ] {
        assert_eq!(last(&mut cluster, line), expected, "{line}");
    }
    for lines in ["BITFIELD b SET u1 0 1 GET u8 300000000", "MULTI;INCR n;GETBIT b 4000000000;EXEC"] {
        assert!(last(&mut cluster, lines).contains("LEVEL"), "{lines}");
    }
}

#[test]
fn bit_commands_of_a_script_cost_what_they_touch() {
    let mut cluster = cluster(3, 32 * MIB);
    cluster.line("SETBIT b 134217727 1");
    let script = "local ones = 0
        for i = 1, 1000 do
            redis.call('setbit', 'b', i * 100000, 1)
            redis.call('bitfield', 'b', 'incrby', 'u8', i * 100000 + 8, 1)
            ones = ones + redis.call('getbit', 'b', i * 100000) + redis.call('getbit', 'b', i * 100000 + 1)
        end
        redis.call('expire', 'b', 100)
        return ones";
    let before = runtime::pulse::counted();
    assert_eq!(cluster.run(&[b"EVAL", script.as_bytes(), b"0"]), b":1000\r\n");
    let work = runtime::pulse::counted() - before;
    assert!(work < 100 * 16 * MIB as u64 / 64, "4,000 calls took {work} units: 100 passes over the bitmap");
    assert_eq!(cluster.line("BITCOUNT b"), ":2001\r\n");
}

#[test]
fn long_strings_have_a_longest_common_sequence() {
    let mut cluster = cluster(3, 32 * MIB);
    cluster.line(&format!("MSET a {} b {} c {}", "abc".repeat(2000), "xac".repeat(2000), "c".repeat(50_000)));
    assert_eq!(cluster.line("LCS a b"), format!("$4000\r\n{}\r\n", "ac".repeat(2000)));
    assert_eq!(last(&mut cluster, "MULTI;LCS a b LEN;INCR n;EXEC"), "*2\r\n:4000\r\n:1\r\n");
    assert!(cluster.line("LCS a c").contains("the product of their lengths is 268435456 at most"));
}

#[test]
fn a_connection_has_as_many_subscriptions_as_the_error_says() {
    let mut cluster = cluster(3, 32 * MIB);
    let names: Vec<String> = (0..100_000).map(|name| name.to_string()).collect();
    assert!(cluster.line(&format!("SUBSCRIBE {}", names.join(" "))).ends_with(":100000\r\n"));
    assert_eq!(cluster.line("SUBSCRIBE more"), "-ERR one connection has at most 100000 subscriptions\r\n");
}

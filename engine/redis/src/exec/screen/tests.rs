//! The bounds hold for the commands, and the verdicts follow the bounds.

use super::*;
use crate::data::keyspace::Keyspace;
use crate::entry::command::{Batch, List};
use crate::exec::rehearsal::Rehearsal;
use crate::exec::work::execute_call;
use crate::test_keys::TestKeys;

fn with_call<R>(line: &str, work: impl FnOnce(Call<'_>) -> R) -> R {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let (number, _) = crate::front::table::find(words[0]).unwrap().work.unwrap();
    work(Call { time_ms: 0, writes: true, db: 0, number, args: List::slice(&words[1..]) })
}

fn size(keys: &dyn Keyspace, db: u8, key: &[u8]) -> Size {
    keys.peek(db, key).map(Size::of).unwrap_or_default()
}

/// Collections of `len` elements that are padded to `width`.
fn filled(len: usize, width: usize) -> TestKeys {
    let mut keys = TestKeys::default();
    keys.run("xgroup create x g 0 mkstream");
    keys.run(&format!("set t {}", "x".repeat(len * width + 1)));
    for at in 0..len {
        let (name, same) = (format!("{at:width$}").replace(' ', "_"), "e".repeat(width));
        keys.run(&format!("rpush l {same}"));
        keys.run(&format!("sadd s {name}"));
        keys.run(&format!("hset h {name} {same}"));
        keys.run(&format!("geoadd z 13.{at} 52.{at} {name}"));
        keys.run(&format!("xadd x {}-1 {same} {same} {same} {same}", at + 1));
    }
    keys.run(&format!("xreadgroup group g c count {} streams x >", len / 2));
    keys
}

const LINES: &str = "get t;mget t t t;getdel t;set t v get;append t v;expire t 10;setrange n 100000 v;setbit n 800000 1;\
bitfield n set u8 #100000 1;pfadd n a;pfmerge n;bitop not n t;lindex l 0;lmove l n left left;lpop l;lpop l 100000;\
lmpop 1 l left count 100000;spop s 100000;zpopmin z 100000;zpopmax z;bzpopmin z 0;lrange l 0 -1;hgetall h;hscan h 0 count 9999;\
smembers s;sunion s s;zrange z 0 -1 withscores;zunion 2 z s withscores;xrange x - +;xread streams x x 0 0;\
geosearch z fromlonlat 13 52 byradius 999 km withcoord withdist withhash;xreadgroup group g c streams x >;\
xreadgroup group g c streams x 0;xautoclaim x g other 0 0 count 100000;zremrangebyrank z 0 -1;xgroup destroy x g;\
copy h n;copy x n;sunionstore n s;zunionstore n 1 s;zunionstore n 2 s z;zrangestore n z 0 -1;rename z n;\
geosearchstore n z fromlonlat 13 52 byradius 999 km storedist";

#[test]
fn no_command_answers_takes_or_adds_more_than_its_bounds() {
    for (len, width) in [(3, 0), (120, 0), (1500, 0), (300, 40), (20, 3000)] {
        let keys = filled(len, width);
        for line in LINES.split(';') {
            let (mut after, mut reply) = (Rehearsal::new(&keys, 0), Vec::new());
            let need = with_call(line, |call| {
                assert!(execute_call(&call, &mut after, &mut reply));
                costs::need_of(&call, &|db, key| size(&keys, db, key), 0)
            });
            let what = format!("{line} on {len} of {width} bytes: {need:?}");
            assert!(!reply.starts_with(b"-"), "{what}: {}", reply.escape_ascii());
            assert!(reply.len() as u64 <= need.reply, "{what}: answers {}", reply.len());
            // What stands under a collection's key is not counted.
            assert!(after.taken_bytes() <= need.memory + (16 << 10), "{what}: takes {}", after.taken_bytes());
            for key in ["n", "t", "x"].map(str::as_bytes) {
                assert!(size(&after, 0, key).all <= size(&keys, 0, key).all + need.growth, "{what}");
            }
        }
    }
}

/// The verdict on a command or, with several, a transaction, where each key has `mib` and `pending` more may come.
fn verdict(lines: &str, (mib, pending): (u64, u64), level: u16) -> &'static str {
    let reply_bytes = if level >= 3 { 512 << 20 } else { 32 << 20 };
    let size_of = |_, _: &[u8]| Size { head: 100, all: mib << 20, result: 0 };
    let limits = Limits { reply_bytes, memory_bytes: 200 << 20 };
    let screen = Screen { size_of: &size_of, pending, limits, level: Level(level) };
    let mut calls = crate::entry::codec::Calls::default();
    lines.split(';').for_each(|line| with_call(line, |call| calls.add(&call)));
    let bytes = calls.batch(0).unwrap();
    let command = match Command::decode(&bytes).unwrap() {
        Command::Batch(batch @ Batch { len: 1, .. }) => Command::Call(batch.calls().next().unwrap()),
        batch => batch,
    };
    match screen.verdict(command.clone()) {
        Verdict::Append { entry: None, .. } | Verdict::Stores { .. } => "as it is",
        Verdict::Append { entry: Some(mut entry), .. } => {
            assert_eq!(
                Command::decode(&entry).unwrap().with_limits(),
                (&command, Limits::of_entry(reply_bytes))
            );
            assert!(crate::entry::codec::stamp(&mut entry, 7));
            let stamped = Command::decode(&entry).unwrap();
            assert!(matches!(
                stamped.with_limits().0,
                Command::Call(Call { time_ms: 7, .. }) | Command::Batch(Batch { time_ms: 7, .. })
            ));
            "limited"
        }
        Verdict::Decide(run) => {
            assert!(Command::decode(&run).unwrap().is_run());
            "decided"
        }
    }
}

#[test]
fn a_write_is_appended_only_if_its_bounds_fit() {
    for (lines, sizes, at_3, at_2) in [
        ("lrange l 0 -1;del l", (1, 0), "as it is", "as it is"),
        ("lrange l 0 -1;del l", (40, 0), "limited", "decided"),
        ("lrange l 0 -1;del l", (400, 0), "decided", "decided"),
        ("lrange l 0 -1;del l", (0, 40 << 20), "limited", "decided"),
        ("lrange l 0 -1;del l", (0, u64::MAX), "decided", "decided"),
        ("swapdb 0 1;lrange l 0 -1", (0, 0), "decided", "decided"),
        ("hset h f v;expire h 10;sadd s m;incr n", (9000, u64::MAX), "as it is", "as it is"),
        ("lpop l 100", (9000, 0), "limited", "as it is"),
        ("lpop l 5000000", (9000, 0), "decided", "decided"),
        ("lmove l m left left", (9000, u64::MAX), "as it is", "as it is"),
        ("xadd x * f v", (9000, 0), "as it is", "as it is"),
        ("sunionstore d s", (1, 0), "as it is", "as it is"),
        ("sunionstore d s", (100, 0), "decided", "decided"),
    ] {
        assert_eq!(
            [verdict(lines, sizes, 3), verdict(lines, sizes, 2)],
            [at_3, at_2],
            "{lines} on {sizes:?}"
        );
    }
}

#[test]
fn a_result_grows_with_its_sources_and_not_with_its_target() {
    let size_of = |_, key: &[u8]| Size { result: if key == b"big" { 1 << 30 } else { 0 }, ..Size::default() };
    let is_big = |line| with_call(line, |call| costs::need_of(&call, &size_of, 0).growth >= 1 << 30);
    for line in ["sunionstore big a", "bitop or big a", "copy a big", "zunionstore big 1 a", "pfmerge big a"]
    {
        assert!(!is_big(line), "{line}");
        with_call(line, |call| assert_eq!(costs::target_of(&call), Some(&b"big"[..])));
    }
    for line in ["sunionstore big big", "bitop or a big", "copy big a", "copy big big db 1", "rename big a"] {
        assert!(is_big(line), "{line}");
    }
}

#[test]
fn a_limit_holds_only_a_call_a_batch_or_a_wait() {
    fn limited(command: Command<'_>) -> Command<'_> {
        Command::Limited { reply_bytes: 1 << 20, is_muted: false, command: Box::new(command) }
    }
    let nested = with_call("lpop l 2", |call| limited(limited(Command::Call(call))).to_vec());
    assert!(Command::decode(&nested).is_err() && Command::decode(&limited(Command::Flush).to_vec()).is_err());
    assert_eq!(&nested[..10], b"\x0f\x00\x00\x00\x10\x00\x00\x00\x00\x00", "logs keep this form");
    (0..nested.len() - 10).for_each(|len| assert!(Command::decode(&nested[10..][..len]).is_err()));
}

use std::num::NonZeroU64;

use super::*;
use crate::data::keyspace::{Expires, Watched};
use crate::front::table::find;
use crate::test_keys::TestKeys;

fn call(words: &[&[u8]]) -> Vec<u8> {
    let row = find(words[0]).unwrap();
    let (number, _) = row.work.unwrap();
    Command::Run(Call { time_ms: 0, writes: true, db: 0, number, args: List::slice(&words[1..]) }).to_vec()
}

fn exec(watch: u64, calls: &[&[&[u8]]]) -> Vec<u8> {
    let calls = calls.iter().map(|words| {
        let (number, _) = find(words[0]).unwrap().work.unwrap();
        Call { time_ms: 0, writes: true, db: 0, number, args: List::slice(&words[1..]) }
    });
    crate::entry::codec::encode_exec(watch, calls)
}

/// A leader and its group.
#[derive(Default)]
struct Group {
    keys: TestKeys,
    decider: Decider,
}

impl Group {
    /// Has commands decided on at a time, and applies what they came to.
    fn run(&mut self, unix_ms: u64, commands: &[Vec<u8>]) -> Vec<Decided> {
        let mut commands = commands.iter().map(Vec::as_slice);
        let decided = self.decider.decide(&self.keys, unix_ms, &mut commands);
        for entry in decided.iter().filter_map(|decided| decided.entry.as_ref()) {
            let command = Command::decode(entry).unwrap();
            assert!(crate::execute(&mut self.keys, &command, &mut Vec::new()));
        }
        decided
    }

    fn eval(&mut self, script: &str, keys: &[&str], args: &[&str]) -> String {
        let count = keys.len().to_string();
        let mut words: Vec<&[u8]> = vec![b"eval", script.as_bytes(), count.as_bytes()];
        words.extend(keys.iter().chain(args).map(|word| word.as_bytes()));
        let [decided] = <[Decided; 1]>::try_from(self.run(1000, &[call(&words)])).unwrap();
        String::from_utf8_lossy(&decided.reply).replace("\r\n", "|")
    }
}

#[test]
fn a_script_writes_and_the_log_gets_what_it_wrote() {
    let mut group = Group::default();
    let script = "redis.call('set', KEYS[1], ARGV[1], 'EX', 10) return redis.call('incrby', KEYS[1], 2)";
    assert_eq!(group.eval(script, &["a"], &["40"]), ":42|");
    assert_eq!(group.keys.peek(0, b"a").map(|value| value.bytes), Some(&b"42"[..]));
    assert_eq!(group.keys.expires(0, b"a"), Some(NonZeroU64::new(11_000)));
    assert_eq!(
        group.eval("return {KEYS[1], ARGV[2], 1.9, false, {ok='fine'}}", &["k"], &["x", "y"]),
        "*5|$1|k|$1|y|:1|$-1|+fine|"
    );
}

#[test]
fn each_command_sees_what_those_before_it_came_to() {
    let mut group = Group::default();
    let incr = call(&[b"eval", b"return redis.call('incr', 'n')", b"0"]);
    let replies: Vec<Vec<u8>> =
        group.run(0, &vec![incr; 3]).into_iter().map(|decided| decided.reply).collect();
    assert_eq!(replies, [b":1\r\n", b":2\r\n", b":3\r\n"]);
    assert_eq!(group.keys.peek(0, b"n").map(|value| value.bytes), Some(&b"3"[..]));
}

#[test]
fn a_transaction_hangs_on_what_is_watched() {
    let mut group = Group::default();
    group.keys.watched = vec![Watched { db: 0, key: b"a".to_vec(), expires: NonZeroU64::new(500) }];
    let exec = |watch| exec(watch, &[&[b"set", b"a", b"1"], &[b"get", b"a"]]);
    let done = group.run(400, &[exec(8), exec(7), exec(7)]);
    assert_eq!(
        done[0],
        Decided { reply: b"*-1\r\n".to_vec(), ..Decided::default() },
        "nobody knows the number"
    );
    assert_eq!(done[1].reply, b"*2\r\n+OK\r\n$1\r\n1\r\n");
    assert_eq!(done[2].reply, b"*-1\r\n", "the one before has changed it");
    assert_eq!(group.run(500, &[exec(7)])[0].reply, b"*-1\r\n", "it has expired");
}

#[test]
fn what_has_expired_for_an_answer_is_told_to_the_log() {
    let mut group = Group::default();
    group.keys.put(0, b"a", b"1", Expires::At(NonZeroU64::new(100).unwrap()));
    let get = call(&[b"eval", b"return redis.call('get', 'a')", b"0"]);
    assert_eq!(group.run(99, std::slice::from_ref(&get))[0].entry, None);
    let [decided] = <[Decided; 1]>::try_from(group.run(100, &[get])).unwrap();
    assert_eq!(decided.reply, b"$-1\r\n");
    assert_eq!(decided.entry, Some(Command::Time { ms: 100 }.to_vec()));
    assert_eq!(group.keys.now_ms, 100);
}

#[test]
fn a_script_beyond_its_time_changes_nothing() {
    let mut group = Group::default();
    group.decider.tuning.settings.script_ms = 20;
    let endless = "redis.call('set', 'a', 1) while true do pcall(function() while true do end end) end";
    let reply = group.eval(endless, &[], &[]);
    assert!(reply.starts_with("-ERR script ") && reply.contains("500 ms (busy-reply-threshold)"), "{reply}");
    let library = b"#!lua name=l\nredis.register_function('f', function() redis.call('set', 'a', 1) while true do end end)";
    assert_eq!(group.run(0, &[call(&[b"function", b"load", library])])[0].reply, b"$1\r\nl\r\n");
    let (script, function): (&[&[u8]], &[&[u8]]) =
        (&[b"eval", endless.as_bytes(), b"0"], &[b"fcall", b"f", b"0"]);
    for stopped in [script, function] {
        let done = group.run(0, &[exec(0, &[&[b"set", b"a", b"1"], stopped, &[b"set", b"a", b"2"]])]);
        assert!(done[0].reply.ends_with(b"nothing was changed\r\n") && done[0].entry.is_none(), "{done:?}");
    }
    assert_eq!(group.keys.peek(0, b"a").map(|value| value.bytes), None);
    assert_eq!(group.eval("return 1", &[], &[]), ":1|", "others run as before");
}

#[test]
fn a_library_that_never_ends_is_not_loaded() {
    for script_ms in [5000, 20] {
        let mut group = Group::default();
        group.decider.tuning.settings.script_ms = script_ms;
        let done = group.run(0, &[call(&[b"function", b"load", b"#!lua name=l\nwhile true do end"])]);
        assert!(done[0].reply.ends_with(b"FUNCTION LOAD timeout\r\n") && done[0].entry.is_none(), "{done:?}");
    }
}

#[test]
fn slow_scripts_are_proposed_one_by_one() {
    let slow = call(&[b"eval", b"for _ = 1, 1e7 do end return redis.call('incr', 'n')", b"0"]);
    assert_eq!(Group::default().run(0, &vec![slow; 3]).len(), 1);
}

#[test]
fn a_command_is_not_charged_for_the_size_of_its_value() {
    let mut group = Group::default();
    group.keys.put(0, b"large", &vec![1; 16 << 20], Expires::Never);
    let script = "local ones = 0 for at = 0, 999 do ones = ones + redis.call('getbit', 'large', at) end
        for at = 1, 200 do redis.call('setbit', 'large', 8 * at, 1) end return ones";
    assert_eq!(group.eval(script, &[], &[]), ":125|");
}

#[test]
fn the_log_gets_only_the_deleted_keys_that_existed() {
    let mut group = Group::default();
    group.keys.put(0, b"job", b"1", Expires::Never);
    let script =
        b"return {redis.call('del', 'job:logs', 'job', 'job', 'job:lock'), redis.call('unlink', 'job', 'x')}";
    let done = group.run(0, &[call(&[b"eval", script, b"0"])]);
    assert_eq!(
        (&done[0].reply[..], group.keys.peek(0, b"job").map(|value| value.bytes)),
        (&b"*2\r\n:1\r\n:0\r\n"[..], None)
    );
    assert!(!done[0].entry.as_ref().unwrap().contains(&b':'), "{done:?}");
}

#[test]
fn the_messages_of_a_script_are_bounded() {
    let reply =
        Group::default().eval("while true do redis.call('publish', 'c', ('x'):rep(2^20)) end", &[], &[]);
    assert_eq!(reply, "-ERR it publishes more than 64 MiB; nothing was changed|");
}

#[test]
fn scripts_are_known_by_their_names() {
    let mut group = Group::default();
    assert_eq!(group.eval("return 1+1", &[], &[]), ":2|");
    let name = b"A27E7E8a43702b7046d4f6a7ccf5b60cef6b9bd9";
    let asked = [
        call(&[b"evalsha", name, b"0"]),
        call(&[b"script", b"exists", name, b"x"]),
        call(&[b"script", b"flush"]),
        call(&[b"evalsha", name, b"0"]),
        call(&[b"script", b"load", b"return"]),
    ];
    let replies: Vec<Vec<u8>> = group.run(0, &asked).into_iter().map(|decided| decided.reply).collect();
    assert_eq!(replies[..3], [&b":2\r\n"[..], b"*2\r\n:1\r\n:0\r\n", b"+OK\r\n"]);
    assert!(replies[3].starts_with(b"-NOSCRIPT ") && replies[4].starts_with(b"$40\r\n"));
}

#[test]
fn stored_scripts_outlast_their_leader_up_to_a_limit() {
    let mut group = Group::default();
    let mut ask = |words: &[&[u8]]| {
        group.decider = Decider::default();
        String::from_utf8(group.run(0, &[call(words)]).remove(0).reply).unwrap()
    };
    let name = b"a27e7e8a43702b7046d4f6a7ccf5b60cef6b9bd9";
    ask(&[b"script", b"load", b"return 1+1"]);
    assert!(
        ask(&[b"evalsha", name, b"0"]).starts_with("-NOSCRIPT"),
        "a node below level 3 has nothing stored"
    );
    ask(&[b"script", b"script", b"load", b"return 1+1"]);
    assert!(ask(&[b"script", b"script", b"load", b"return ("]).starts_with("-ERR Error compiling"));
    let large = |first: &str| format!("--{first}{}", " ".repeat(5 << 20)).into_bytes();
    for (text, answer) in
        [("a", "$40"), ("a", "$40"), ("b", "-ERR SCRIPT LOAD keeps at most 10000 scripts and 8 MiB")]
    {
        assert!(ask(&[b"script", b"script", b"load", &large(text)]).starts_with(answer), "{text}");
    }
    assert_eq!(ask(&[b"evalsha", name, b"0"]), ":2\r\n");
    assert_eq!(ask(&[b"script", b"script", b"exists", name]), "*1\r\n:1\r\n");
    ask(&[b"script", b"flush"]);
    assert!(ask(&[b"evalsha", name, b"0"]).starts_with("-NOSCRIPT"));
}

#[test]
fn a_large_script_that_writes_is_stored_at_its_second_use_from_level_3_on() {
    for (level, code, is_stored) in
        [(3, "redis.call('incr', 'n')", true), (2, "redis.call('incr', 'n')", false), (3, "", false)]
    {
        let (mut group, text) = (Group::default(), format!("{code}{}", " ".repeat(1000)));
        group.decider.tuning.level = net::level::Level(level);
        let stored = [(); 2].map(|()| {
            group.eval(&text, &[], &[]);
            !group.keys.scripts().is_unused()
        });
        assert_eq!(stored, [false, is_stored], "{level} {code}");
    }
}

#[test]
fn an_entry_of_a_leader_is_not_taken_as_a_question() {
    for (number, args) in [(61, &[&b"drop"[..]][..]), (202, &[&b"store"[..], b""])] {
        let call = Call { time_ms: 0, writes: false, db: 0, number, args: List::slice(args) };
        assert!(!crate::read(&TestKeys::default(), &Command::Call(call), &mut Vec::new()));
    }
}

#[test]
fn messages_leave_with_what_the_log_gets() {
    let mut group = Group::default();
    let done = group.run(0, &[exec(0, &[&[b"set", b"a", b"1"], &[b"publish", b"news", b"hi"]])]);
    let message =
        Broadcast::Publish { sort: Sort::Channel, channel: b"news".to_vec(), message: b"hi".to_vec() };
    assert_eq!(done[0].published, [message.encode()]);
    group.decider.tuning.level = Level(3);
    let done = group.run(0, &[exec(0, &[&[b"set", b"a", b"2"], &[b"publish", b"news", b"hi"]])]);
    let carried = Carrying {
        monitored: &[],
        calls: b"",
        messages: Some(Broadcast::Several(
            vec![message.encode()],
            Some(crate::channels::Rank { group: 0, term: 0, number: 0 }),
        )),
        reply: b"*2\r\n+OK\r\n:0\r\n",
    };
    assert_eq!((Carrying::decode(&done[0].reply), done[0].published.len()), (Some(carried), 0));
    assert!(done[0].entry.is_some());
}

/// Commands on a rehearsal come to what they come to on the keys.
#[test]
fn a_rehearsal_is_as_good_as_the_keys() {
    let mut rng = fastrand::Rng::with_seed(5);
    for round in 0..200 {
        let mut keys = TestKeys::default();
        let some = |rng: &mut fastrand::Rng| -> Vec<Vec<u8>> {
            let key = |rng: &mut fastrand::Rng| vec![b'a' + rng.u8(..4)];
            let (first, second) = (key(rng), key(rng));
            let words: Vec<&[u8]> = match rng.u8(..14) {
                0 => vec![b"set", &first, b"1"],
                1 => vec![b"set", &first, b"2", b"PX", b"50"],
                2 => vec![b"append", &first, b"3"],
                3 => vec![b"del", &first, &second],
                4 => vec![b"rename", &first, &second],
                5 => vec![b"move", &first, b"1"],
                6 => vec![b"swapdb", b"0", b"1"],
                7 => vec![b"flushdb"],
                8 => vec![b"persist", &first],
                9 => vec![b"setrange", &first, b"2", b"x"],
                10 => vec![b"pexpire", &first, b"20"],
                11 | 12 => vec![b"keys", b"*"],
                _ => vec![b"mget", &first, &second],
            };
            words.into_iter().map(<[u8]>::to_vec).collect()
        };
        let calls = |rng: &mut fastrand::Rng| -> Vec<Vec<Vec<u8>>> { (0..12).map(|_| some(rng)).collect() };
        let (before, calls) = (calls(&mut rng), calls(&mut rng));
        let carry_out = |keys: &mut dyn Keyspace, words: &[Vec<u8>]| {
            let args: Vec<&[u8]> = words[1..].iter().map(Vec::as_slice).collect();
            let (number, _) = find(&words[0]).unwrap().work.unwrap();
            let call = Call { time_ms: 0, writes: true, db: 0, number, args: List::slice(&args) };
            let mut reply = Vec::new();
            assert!(execute_call(&call, keys, &mut reply));
            reply
        };
        before.iter().for_each(|words| drop(carry_out(&mut keys, words)));
        let now_ms = rng.u64(..60);
        let rehearsed: Vec<Vec<u8>> = {
            let mut rehearsal = Rehearsal::new(&keys, now_ms);
            calls.iter().map(|words| carry_out(&mut rehearsal, words)).collect()
        };
        keys.advance(now_ms);
        let done: Vec<Vec<u8>> = calls.iter().map(|words| carry_out(&mut keys, words)).collect();
        assert_eq!(rehearsed, done, "round {round}: {calls:?}");
    }
}

#[test]
fn a_message_that_the_leader_sends_itself_does_not_overtake_a_write_of_its_round() {
    let mut group = Group::default();
    let publish = call(&[b"eval", b"redis.call('publish', 'news', 'written')", b"0"]);
    let round = [publish.clone(), Command::IncrBy { key: b"n", by: 1 }.to_vec(), publish];
    for (level, taken) in [(2, 2), (3, 3)] {
        group.decider.tuning.level = Level(level);
        assert_eq!(group.run(0, &round).len(), taken);
    }
}

//! Scripts about slot moves.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use raft::GroupId;
use ringraft::kv::{Command, Condition, key_slot};
use testkit::client::Value;

use super::failover_scripts::calm_leader;
use super::race_scripts::ask;
use super::script::Script;
use super::versions::{Commands, Version};
use crate::core_sim::trace::Trace;

/// The keys that both databases have at all times, and the elements of the list among them.
const LASTING: usize = 24;
const ELEMENTS: usize = 60;
/// A list with parts. Its slot is in the upper half.
const LIST: &str = "{d}list";

/// Three nodes with one group, whose moves take many rounds. With `is_ordered` pipelines keep their order across groups.
pub(super) fn one_group(random: &mut Rng, trace: Trace, is_ordered: bool) -> Script {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.spanning_clients, profile.regroups, profile.entry_bytes_max) =
            (is_ordered.into(), true, 600);
        (profile.links.jitter_us, profile.links.lost_per_mille) = (profile.links.jitter_us / 12, 0);
    });
    (0..3).for_each(|machine| script.until_done(machine, "DEL none"));
    script
}

/// Has the operator order a move, and waits until a node knows of it.
pub(super) fn begin(script: &mut Script, change: &str) {
    let version = |script: &Script| script.world.table().map(|table| table.version);
    let before = version(script);
    script.until_done(0, &format!("RINGRAFT GROUP {change}"));
    script.wait("the order", |script| version(script) > before);
}

pub(super) fn regroup(script: &mut Script, change: &str) {
    begin(script, change);
    await_rest(script);
}

pub(super) fn await_rest(script: &mut Script) {
    script.wait("the end of the move", |script| script.world.table_unrest().is_none());
}

pub(super) fn expect(script: &mut Script, machine: usize, line: &str, right: &Value) {
    let reply = ask(script, machine, line);
    script.claim(
        reply == *right,
        &format!("{line:.80} answers {:.300}, not {:.300}", format!("{reply:?}"), format!("{right:?}")),
    );
}

pub(super) fn bulk(text: &str) -> Value {
    Value::Bulk(text.into())
}

/// What the databases 0 and 1 must hold, and a walk through the first.
#[derive(Default)]
pub(super) struct Model {
    strings: [BTreeMap<String, String>; 2],
    lists: [Vec<String>; 2],
    cursor: Option<String>,
    seen: BTreeSet<String>,
}

impl Model {
    pub(super) fn load(script: &mut Script) -> Model {
        let mut model = Model::default();
        for db in 0..2 {
            model.strings[db] =
                (0..LASTING).map(|number| (format!("lasting{number}"), format!("{db:0>100}"))).collect();
            model.lists[db] = (0..ELEMENTS).map(|number| format!("{number:0>300}")).collect();
            let sets = model.strings[db].iter().map(|(key, value)| format!("; SET {key} {value} EX 9999"));
            let pushes = model.lists[db].iter().map(|element| format!("; RPUSH {LIST} {element}"));
            let line = format!("SELECT {db}{}", sets.chain(pushes).collect::<String>());
            expect(script, 0, &line, &Value::Integer(ELEMENTS.try_into().expect("few")));
        }
        model
    }

    /// Sends one write, and compares the number of keys behind it.
    pub(super) fn write(&mut self, script: &mut Script, machine: usize, random: &mut Rng) {
        let (db, key, value) =
            (random.usize(..2), format!("key{}", random.u8(..30)), format!("{:0>300}", random.u32(..)));
        let line = match random.u8(..3) {
            0 => {
                let place = random.usize(..ELEMENTS);
                self.lists[db][place].clone_from(&value);
                format!("LSET {LIST} {place} {value}")
            }
            1 if self.strings[db].remove(&key).is_some() => format!("DEL {key}"),
            _ => {
                self.strings[db].insert(key.clone(), value.clone());
                format!("SET {key} {value}")
            }
        };
        let keys = Value::Integer((self.strings[db].len() + 1).try_into().expect("few"));
        expect(script, machine, &format!("SELECT {db}; {line}; DBSIZE"), &keys);
    }

    fn swap(&mut self, script: &mut Script, machine: usize) {
        self.strings.swap(0, 1);
        self.lists.swap(0, 1);
        expect(script, machine, "SWAPDB 0 1; ECHO swapped", &bulk("swapped"));
    }

    /// Takes the next page of a SCAN. It has only keys that are there, and the whole walk has each lasting key.
    fn scan(&mut self, script: &mut Script, machine: usize) {
        let reply = ask(script, machine, &format!("SCAN {} COUNT 3", self.cursor.as_deref().unwrap_or("0")));
        let Some([cursor, Value::Array(keys)]) = reply.items() else {
            return script.claim(false, &format!("SCAN answers {reply:?}"));
        };
        for key in keys.iter().filter_map(Value::text).filter(|key| key != LIST) {
            let is_right = self.strings[0].contains_key(&key)
                && (!key.starts_with("lasting") || self.seen.insert(key.clone()));
            script.claim(is_right, &format!("SCAN finds {key}, which is gone or was found before"));
        }
        self.cursor = cursor.text().filter(|cursor| cursor != "0");
        if self.cursor.is_none() {
            let seen = std::mem::take(&mut self.seen);
            script.claim(seen.len() == LASTING, &format!("a SCAN finds only {seen:?}"));
        }
    }

    fn count_all(&self, script: &mut Script, machine: usize) {
        let keys = ask(script, machine, "KEYS *");
        script.claim(
            keys.items().map(<[Value]>::len) == Some(self.strings[0].len() + 1),
            &format!("KEYS finds {keys:?}"),
        );
    }

    pub(super) fn compare(&self, script: &mut Script, machine: usize) {
        for db in 0..2 {
            let keys: String = self.strings[db].keys().map(|key| format!(" {key}")).collect();
            let values = self.strings[db].values().map(|value| bulk(value)).collect();
            expect(script, machine, &format!("SELECT {db}; MGET{keys}"), &Value::Array(values));
            let elements = self.lists[db].iter().map(|element| bulk(element)).collect();
            expect(script, machine, &format!("SELECT {db}; LRANGE {LIST} 0 -1"), &Value::Array(elements));
        }
        for number in 0..LASTING {
            let left = ask(script, machine, &format!("TTL lasting{number}"));
            script.claim(matches!(left, Value::Integer(9000..=9999)), &format!("a time to live is {left:?}"));
        }
    }
}

/// Values, parts, deadlines, counts and cursors come through moves, beside writes, SWAPDB and the death of a node. The clients of
/// the other nodes get no error.
pub fn keys_come_through_moves(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    let mut model = Model::load(&mut script);
    for change in ["SPLIT 8000", "SPLIT 4000", "MERGE 2 3", "MERGE 3 1"] {
        calm_leader(&mut script);
        model.strings[0].insert("awake".to_owned(), "1".to_owned());
        let (victim, [dies_at, swaps_at]) = (random.usize(1..3), [(); 2].map(|()| random.u32(..20)));
        begin(&mut script, change);
        let mut step = 0;
        while script.world.table_unrest().is_some() {
            script.claim(step < 2000, &format!("{change} does not end"));
            let machine = if step < dies_at { random.usize(..3) } else { 0 };
            if step == swaps_at {
                model.swap(&mut script, machine);
            } else if step == dies_at {
                script.kill(victim);
            }
            model.write(&mut script, machine, &mut random);
            model.scan(&mut script, machine);
            model.count_all(&mut script, machine);
            step += 1;
        }
        script.restart(victim);
        await_rest(&mut script);
        model.compare(&mut script, 0);
    }
    script.end();
}

/// A waiter is served at its key's new group, a watch sees a write there, and functions and scripts run there.
pub fn waiters_watches_and_code_come_through_moves(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    let (split, mut node) = (format!("SPLIT {}", key_slot(b"d")), || random.usize(..3));
    let library = r##"FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function(k) return redis.call('incr', k[1]) end)""##;
    expect(&mut script, node(), library, &bulk("l"));
    let digest = ask(&mut script, node(), r#"SCRIPT LOAD "return redis.call('incr', KEYS[1])""#)
        .text()
        .unwrap_or_default();
    let popped = |element| Value::Array(vec![bulk("{d}queue"), bulk(element)]);

    script.send(node(), &["BLPOP {d}queue other 0".to_owned()]);
    regroup(&mut script, &split);
    expect(&mut script, node(), "RPUSH {d}queue first", &Value::Integer(1));
    let replies = script.replies(1);
    script.claim(replies == [popped("first")], &format!("a waiter gets {replies:?} after a split"));
    expect(&mut script, node(), "FCALL f 1 d", &Value::Integer(1));
    expect(&mut script, node(), &format!("EVALSHA {digest} 1 d"), &Value::Integer(2));

    script.send(node(), &["BLPOP {d}queue 0".to_owned()]);
    regroup(&mut script, "MERGE 2 1");
    expect(&mut script, node(), "RPUSH {d}queue second", &Value::Integer(1));
    let replies = script.replies(1);
    script.claim(replies == [popped("second")], &format!("a waiter gets {replies:?} after a merge"));

    script.send(node(), &["WATCH d".to_owned()]);
    script.wait("the watch", |script| script.has_reply());
    regroup(&mut script, &split);
    expect(&mut script, node(), "INCR d", &Value::Integer(3));
    script.send_more(1, &["MULTI", "SET b 1", "EXEC"].map(str::to_owned));
    let replies = script.replies(3);
    script.claim(replies.last() == Some(&Value::Null), &format!("a broken watch answers {replies:?}"));
    script.end();
}

/// A watch holds through moves of its keys, and breaks for a change of any of them in any group.
pub fn watches_follow_their_keys(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    for (keys, changed) in
        [("d", None), ("b d", None), ("b d", Some("d")), ("b d", Some("b")), ("d {d}1", Some("{d}1"))]
    {
        script.send(random.usize(..3), &[format!("WATCH {keys}")]);
        script.wait("the watch", |script| script.has_reply());
        let term = script.term();
        regroup(&mut script, "SPLIT 8000");
        changed.inspect(|key| script.until_done(0, &format!("SET {key} changed")));
        let upper = script.world.table().map(|table| table.ranges.group(8000)).expect("a node runs");
        let merge = format!("MERGE {upper} 1");
        let merges_first = changed.is_some() || random.bool();
        if merges_first {
            regroup(&mut script, &merge);
        }
        script.send_more(1, &["MULTI", "SET b 1", "EXEC"].map(str::to_owned));
        let (reply, is_same_leader) = (script.replies(3).pop(), script.term() == term);
        let is_right = if changed.is_some() {
            reply == Some(Value::Null)
        } else {
            matches!(reply, Some(Value::Array(_))) || !is_same_leader
        };
        script.claim(is_right, &format!("a watch of {keys} answers {reply:?}, and {changed:?} has changed"));
        if !merges_first {
            regroup(&mut script, &merge);
        }
    }
    script.end();
}

/// Each key that expires while its slot moves gives one event.
pub fn keys_expire_once_during_moves(mut random: Rng, trace: Trace) {
    const KEYS: usize = 100;
    let mut script = one_group(&mut random, trace, true);
    script.until_done(0, "CONFIG SET notify-keyspace-events Ex");
    let sets = (0..KEYS)
        .map(|number| format!("SET {{d}}{number} {number:0>300} PX {}", 500 + 30 * (number * 37 % KEYS)));
    let lines = Vec::from_iter(sets.chain(["SUBSCRIBE __keyevent@0__:expired".to_owned()]));
    script.send(1, &lines);
    script.pass(200_000);
    script.world.weather.slow(|_, _| 10_000);
    script.send_aside(0, "RINGRAFT GROUP SPLIT 8000");
    script.pass(8_000_000);
    let events = script.replies(0).split_off(lines.len());
    let keys = Vec::from_iter(events.iter().filter_map(|event| event.items()?.last()?.text()));
    script
        .claim(events.len() == KEYS, &format!("{} events for {KEYS} keys: {}", events.len(), keys.join(" ")));
    script.end();
}

/// The clocks are set back while group 1 has long been idle and group 2 has not, so the time of group 2 is ahead afterwards. A merge keeps
/// the time that each key has left. One that would change that of a field is given up, and leaves the way free for other moves.
pub fn deadlines_move_between_groups_whose_times_differ(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    regroup(&mut script, "SPLIT 8000");
    script.until_done(0, "SET b 1 EX 9999");
    script.pass(100_000_000);
    (0..3).for_each(|machine| script.kill(machine));
    (0..3).for_each(|machine| script.restart(machine));
    ["SET d 1 EX 9999", "HSET {d}h field 1", "HEXPIRE {d}h 9999 FIELDS 1 field"]
        .into_iter()
        .for_each(|line| script.until_done(0, line));
    (0..3).for_each(|machine| script.kill(machine));
    script.step_wall_clocks(-90_000);
    (0..3).for_each(|machine| script.restart(machine));
    ["SET b 2 EX 9999", "SET {d}x 1 EX 9999"].into_iter().for_each(|line| script.until_done(0, line));
    regroup(&mut script, "MERGE 2 1");
    let groups = script.world.groups().len() - 1;
    let left = ask(&mut script, 0, "HTTL {d}h FIELDS 1 field");
    script.claim(
        groups == 2 && matches!(left.items(), Some([Value::Integer(9950..=9999)])),
        &format!("a field has {left:?} in {groups} groups"),
    );
    script.until_done(0, "DEL {d}h");
    regroup(&mut script, "MERGE 2 1");
    let (groups, left) = (script.world.groups().len() - 1, ask(&mut script, 0, "TTL d"));
    script.claim(
        groups == 1 && matches!(left, Value::Integer(9950..=9999)),
        &format!("a key has {left:?} in {groups} groups"),
    );
    script.end();
}

/// A node hears of the new table before it gets back what it has sent to the old group. No later command overtakes those.
pub fn the_commands_on_a_key_keep_their_order_through_a_move(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, false);
    script.lead_group(GroupId(0), 2);
    script.lead(1);
    script.world.weather.slow(|from, to| if (from, to) == (1, 0) { 60_000 } else { 0 });
    script.send(0, &["INCR d".to_owned()]);
    script.send_aside(2, "RINGRAFT GROUP SPLIT 8000");
    let mut sent = 1;
    while script.world.table().is_some_and(|table| table.version == 0)
        || script.world.table_unrest().is_some()
        || sent % 50 != 0
    {
        script.claim(sent < 2000, "the split does not end");
        script.world.caller_adds("INCR d");
        script.pass(5_000);
        sent += 1;
    }
    let replies = script.replies(sent);
    let wrong = (1..).zip(&replies).find(|(count, reply)| **reply != Value::Integer(*count));
    script.claim(
        replies.len() == sent && wrong.is_none(),
        &format!("{} of {sent} replies have {wrong:?}", replies.len()),
    );
    script.end();
}

/// After a start the stored table has old ranges, and a leader has not applied the move that its log holds.
pub fn a_start_writes_no_key_into_the_group_that_it_has_left(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    regroup(&mut script, "SPLIT 8000");
    for round in 0..8 {
        (0..3).for_each(|machine| script.kill(machine));
        let first = random.usize(..3);
        script.restart(first);
        script.send(first, &[format!("SET d {round}")]);
        (0..3).filter(|machine| *machine != first).for_each(|machine| script.restart(machine));
        let is_set = script.replies(1) == [Value::Simple("OK".into())];
        await_rest(&mut script);
        script.until_done(0, "MSET b 0 {d}other 0");
        if is_set {
            expect(&mut script, 0, "GET d", &bulk(&round.to_string()));
        }
    }
    script.end();
}

/// Keys that were deleted in another group do not come back with their slots, though a file from before the split still has them.
pub fn deleted_keys_stay_away_through_saves_and_starts(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.spanning_clients, profile.regroups) = (1, true)
    });
    // The first file is too large to be merged with the later ones.
    (0..60).for_each(|number| script.until_done(0, &format!("SET {{b}}{number} {number:0>20000}")));
    script.until_done(0, "MSET {d}gone 1 {d}kept 1");
    (0..3).for_each(|machine| script.save(machine));
    regroup(&mut script, "SPLIT 8000");
    script.until_done(0, "DEL {d}gone");
    for change in [None, Some("MERGE 2 1")] {
        change.into_iter().for_each(|change| regroup(&mut script, change));
        script.until_done(0, "SET b 1");
        (0..3).for_each(|machine| script.save(machine));
        (0..3).for_each(|machine| script.kill(machine));
        (0..3).for_each(|machine| script.restart(machine));
        script.until_done(0, "MSET b 1 {d}kept 1");
        expect(
            &mut script,
            random.usize(..3),
            "MGET {d}gone {d}kept",
            &Value::Array(vec![Value::Null, bulk("1")]),
        );
    }
    script.end();
}

/// A node's replica has stopped before the first split, so the node forwards without request ids. Its client's script that
/// turns out to need both groups is not overtaken by the next one.
pub fn scripts_keep_their_order_at_a_stopped_replica(mut random: Rng, trace: Trace) {
    let mut script = one_group(&mut random, trace, true);
    let leader = calm_leader(&mut script);
    let origin = (leader + 1) % 3;
    let command = Command::Set { key: b"boom", value: b"1", condition: Condition::Always, get: false };
    script.change_version(origin, Version::Buggy(Commands::only(&command.to_vec())));
    script.put(leader, "boom", "1");
    regroup(&mut script, "SPLIT 8192");
    script.pass(3_000_000);
    // The key `b` stays in the first group, and `a` goes to the second.
    let scripts = ["redis.call('get','a')", ""]
        .map(|first| format!("EVAL \"{first} return redis.call('incr',KEYS[1])\" 1 b"));
    let replies = script.pipeline(origin, &scripts);
    script.claim(replies == [1, 2].map(Value::Integer), &format!("the scripts answer {replies:?}"));
    script.change_version(origin, Version::Good);
    script.end();
}

/// A merge waits for a group whose flush hangs, so that it cannot free what a split has left. That wait writes no further entries.
pub fn a_merge_waits_without_writing(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 1, |profile| {
        (profile.regroups, profile.segment_bytes, profile.log_bytes_max) = (true, 2 << 20, 64 << 20);
        profile.links.lost_per_mille = 0;
    });
    script.until_done(0, &format!("RPUSH {LIST}{}", format!(" {}", "x".repeat(300)).repeat(ELEMENTS)));
    script.pass(2_000_000);
    script.save(0); // the flush that hangs must not be that of the directory
    script.pass(1_000_000);
    script.disk(0).freeze_others_until(script.now_us() + 6_000_000);
    script.until_done(0, "SET d 1 EX 1000");
    script.save(0);
    script.pass(300_000);
    regroup(&mut script, "SPLIT 8192");
    begin(&mut script, "MERGE 2 1");
    let before = script.log(0).1;
    script.pass(2_000_000);
    let (entries, waits) = (script.log(0).1.0 - before.0, script.world.table_unrest().is_some());
    script
        .claim(waits && entries < 8, &format!("the merge has written {entries} entries; it waits: {waits}"));
    await_rest(&mut script);
    expect(&mut script, 0, "GET d", &bulk("1"));
    script.end();
}

//! Scripts in which a slow link holds a transaction between two of its steps, while something else happens.
//!
//! Machine 0 coordinates, unless a script says otherwise. Machine 1 leads the group of the key `c`, and machine 2 that of `d`.

use fastrand::Rng;
use raft::GroupId;
use testkit::client::Value;

use super::failover_scripts::calm_leader;
use super::script::Script;
use super::spanning_scripts::three;
use crate::core_sim::trace::Trace;

const MS: u64 = 1000;

/// A transaction that counts in both groups.
const COUNT: &str = r#"EVAL "redis.call('incr','c') return redis.call('incr','d')" 2 c d"#;

/// Mends all links, sets both keys to 0, and puts their leaders in place.
fn reset(script: &mut Script) {
    script.heal();
    calm_leader(script);
    script.until_done(0, "MSET c 0 d 0");
    script.lead_group(GroupId(2), 1);
    script.lead_group(GroupId(3), 2);
    script.pass(50 * MS);
}

/// Delays what some machines send to others.
fn slow(script: &mut Script, links: &[(usize, usize, u64)]) {
    script
        .world
        .weather
        .slow(|from, to| links.iter().find(|link| (link.0, link.1) == (from, to)).map_or(0, |link| link.2));
}

fn split(line: &str) -> Vec<String> {
    line.split("; ").map(str::to_owned).collect()
}

/// The last reply to some commands, on a connection beside the script's own. That one hears nothing meanwhile.
pub(super) fn ask(script: &mut Script, machine: usize, line: &str) -> Value {
    let own = std::mem::take(&mut script.world.caller);
    let reply = script.pipeline(machine, &split(line)).pop();
    script.world.caller = own;
    reply.unwrap_or_else(|| super::violated("script", format!("{line} is not answered")))
}

fn number(reply: &Value) -> i64 {
    let number = if let Value::Integer(number) = reply {
        Some(*number)
    } else {
        reply.text().and_then(|text| text.parse().ok())
    };
    number.unwrap_or_else(|| super::violated("script", format!("{reply:?} is no number")))
}

/// The values of both keys, once all is calm.
fn settled(script: &mut Script) -> [i64; 2] {
    script.heal();
    calm_leader(script);
    ["GET c", "GET d"].map(|line| number(&ask(script, 0, line)))
}

/// A read, a script and a watch see a transaction that is answered, though its Commit has not come.
pub fn an_answered_transaction_is_seen(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let cases = [
        ("GET d", Value::Bulk("1".into())),
        (r#"EVAL "return redis.call('get','d')" 1 {d}other"#, Value::Bulk("1".into())),
        ("MULTI; SET {d}other 1; EXEC", Value::Null),
    ];
    for (line, right) in cases {
        reset(&mut script);
        slow(&mut script, &[(0, 2, random.u64(30..80) * MS)]);
        script.send(2, &split("WATCH d"));
        script.wait("the watch", |script| script.has_reply());
        ask(&mut script, 0, COUNT);
        script.send_more(1, &split(line));
        let seen = script.replies(split(line).len()).pop();
        script.claim(seen == Some(right), &format!("{line} answers {seen:?}"));
    }
    script.end();
}

/// A tracking client hears of a transaction that is answered before its PONG, though the Commit is late.
pub fn a_pong_follows_the_invalidation_of_a_transaction(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for machine in [1, 2] {
        reset(&mut script);
        slow(&mut script, &[(0, 2, random.u64(60..80) * MS)]);
        script.send(machine, &split("HELLO 3; CLIENT TRACKING ON; GET d"));
        script.wait("the read", |script| script.world.caller.replies.len() == 3);
        ask(&mut script, 0, COUNT);
        script.send_more(3, &split("PING"));
        let heard = script.replies(2);
        let is_last = heard.len() == 2 && heard[1] == Value::Simple("PONG".into());
        script.claim(is_last, &format!("machine {machine} sends {heard:?}"));
    }
    script.end();
}

/// What a transaction has read under a lock that is lost with its leader does not count.
pub fn a_lost_lock_voids_its_reads(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for line in [
        "MGET c d",
        r#"EVAL "redis.call('incr','{d}other') return redis.call('mget','c','d')" 3 c d {d}other"#,
    ] {
        reset(&mut script);
        slow(&mut script, &[(0, 2, 150 * MS)]);
        script.send(0, &split(line));
        script.pass(20 * MS);
        script.send_aside(1, "RINGRAFT TRANSFER 2 3");
        script.pass(40 * MS);
        ["INCR c", "INCR d"].into_iter().for_each(|line| _ = ask(&mut script, 2, line));
        let seen: Vec<_> = script.replies(1).iter().filter_map(Value::items).flatten().map(number).collect();
        script.claim(matches!(seen[..], [c, d] if c >= d), &format!("{line} answers {seen:?}"));
    }
    script.end();
}

/// A leader that is cut off grants a shared lock at once, and its reads still get no reply.
pub fn a_leader_without_a_quorum_proves_no_read(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    reset(&mut script);
    script.lead_group(GroupId(3), 1);
    script.pass(50 * MS);
    script.cut(&[1]);
    script.send(1, &split("MGET c d"));
    script.pass(500 * MS);
    script.claim(!script.has_reply(), "one of three nodes answers a read");
    script.heal();
    script.end();
}

/// A Release is late in one group. A read of other groups that shares its transaction is answered meanwhile.
pub fn a_late_release_holds_up_no_other_connection(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    reset(&mut script);
    script.lead_group(GroupId(1), 0);
    script.pass(50 * MS);
    slow(&mut script, &[(1, 0, 60 * MS)]);
    // The reads behind a first one gather for the next transaction.
    ["MGET b c", "MGET c d"].into_iter().for_each(|line| script.send_aside(0, line));
    script.send(0, &split("MGET b d"));
    script.pass(55 * MS);
    slow(&mut script, &[(0, 1, 700 * MS)]);
    script.pass(550 * MS);
    script.claim(script.has_reply(), "a read waits for a group that it does not need");
    script.heal();
    script.end();
}

/// The replies of a shard with a tracking client follow the Commits, which therefore do not wait for another entry.
pub fn a_cache_delays_no_blind_write(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    reset(&mut script);
    script.send(0, &split("CLIENT TRACKING ON"));
    let [blind_us, counting_us] = ["MSET c 1 d 1", COUNT].map(|line| {
        let times_us = (0..20).map(|_| {
            let began_us = script.now_us();
            script.send_more(1, &split(line));
            script.now_us() - began_us
        });
        // Each call waits for the command before.
        times_us.skip(1).min().unwrap_or(0)
    });
    script.claim(
        blind_us < counting_us + 5 * MS,
        &format!("an MSET takes {blind_us} us, and a script {counting_us}"),
    );
    script.end();
}

/// A follower applies a flush at once, and not when a client has filled its cache anew.
pub fn a_flush_empties_no_later_cache(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    reset(&mut script);
    script.lead_group(GroupId(1), 1);
    for _ in 0..3 {
        script.pass(1000 * MS + random.u64(..100 * MS));
        script.until_done(0, "FLUSHALL");
        script.pass(15 * MS);
        script.send(0, &split("HELLO 3; CLIENT TRACKING ON; GET c"));
        script.pass(600 * MS);
        let is_told = script.world.caller.heard.windows(10).any(|word| word == b"invalidate");
        script.claim(!is_told, "a cache is emptied for a flush that was answered before it was filled");
        script.replies(0);
    }
    script.end();
}

/// A client is told the truth, when the leaders recover its transaction while its coordinator is late or cut off.
pub fn a_recovery_agrees_with_the_coordinator(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for is_cut in [false, true] {
        reset(&mut script);
        slow(&mut script, &[(2, 0, 30 * MS), (1, 0, 30 * MS)]);
        script.send(0, &split(COUNT));
        script.pass(20 * MS); // both have granted
        if is_cut {
            slow(&mut script, &[(2, 0, 8000 * MS)]);
            script.pass(random.u64(3000..6000) * MS);
            script.heal();
            script.reset_links(0);
        } else {
            slow(&mut script, &[(0, 2, random.u64(300..400) * MS), (2, 1, 200 * MS)]);
            script.pass(350 * MS);
            script.heal();
        }
        let (reply, [c, d]) = (script.replies(1).pop(), settled(&mut script));
        let counts = match reply.as_ref().map(Value::error_code) {
            Some(None) => 1..=1,
            Some(Some("TIMEOUT")) | None => 0..=1,
            Some(Some(_)) => 0..=0,
        };
        script.claim(c == d && counts.contains(&c), &format!("{reply:?} leaves {c} and {d}"));
    }
    script.end();
}

/// A new leader has the locks of a Prepare that is not known to be committed yet.
pub fn a_new_leader_keeps_what_is_prepared(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    reset(&mut script);
    slow(&mut script, &[(0, 2, 60 * MS), (1, 2, 60 * MS), (0, 1, 20 * MS), (1, 0, 20 * MS)]);
    script.send_aside(2, COUNT);
    script.pass(random.u64(70..130) * MS);
    script.kill(2);
    let killed_us = script.now_us();
    script.send(random.usize(..2), &split("INCRBY d 100"));
    script.wait("a new leader", |script| script.leader_of(GroupId(3)).is_some());
    // On slow links the votes may be split until the request's deadline.
    let (may_fail, reply) = (script.now_us() > killed_us + 1700 * MS, script.replies(1));
    let is_done = matches!(reply[..], [Value::Integer(_)]);
    script.claim(is_done || may_fail, &format!("the new leader answers {reply:?}"));
    script.restart(2);
    let [c, d] = settled(&mut script);
    script.claim(d == c + 100 * i64::from(is_done), &format!("the counts are {c} and {d}"));
    script.end();
}

/// A write that waits for a lock takes effect once, when its node loses its link and sends it again.
pub fn a_parked_write_is_not_doubled(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    reset(&mut script);
    slow(&mut script, &[(2, 0, 30 * MS)]);
    script.send_aside(0, COUNT);
    script.pass(20 * MS);
    script.kill(0);
    script.pass(100 * MS);
    script.send(1, &split("INCR d"));
    script.pass(20 * MS);
    script.reset_links(1);
    let reply = script.replies(1);
    script.restart(0);
    let counts = settled(&mut script);
    script.claim(reply == [Value::Integer(1)] && counts == [0, 1], &format!("{reply:?} leaves {counts:?}"));
    script.end();
}

/// Two transactions that each hold a lock of the other end without waiting for a time limit.
pub fn crossed_transactions_end_at_once(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    reset(&mut script);
    slow(&mut script, &[(1, 2, 5 * MS), (2, 1, 5 * MS)]);
    let began_us = script.now_us();
    script.send_aside(1, COUNT);
    number(&ask(&mut script, 2, COUNT));
    let took_us = script.now_us() - began_us;
    let counts = settled(&mut script);
    script.claim(
        took_us < 190 * MS && counts == [2, 2],
        &format!("they take {took_us} µs, and leave {counts:?}"),
    );
    script.end();
}

/// A Lock is granted while its leader's log has no room, and a parked request waits for that grant. Its transaction takes effect.
///
/// The `MGET` is parked behind the transaction of machine 0. Then the log fills up, and the Lock of machine 1 arrives over the slower link.
pub fn a_lock_waits_for_room_beside_a_parked_request(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    reset(&mut script);
    script.lead_group(GroupId(4), 2); // the group of the key `a`, whose writes fill the log
    slow(&mut script, &[(0, 2, 100 * MS), (1, 2, 180 * MS)]);
    script.send_aside(0, COUNT);
    script.send_aside(1, r#"EVAL "redis.call('incr',KEYS[1]) redis.call('incr',KEYS[2])" 2 {c}late {d}late"#);
    script.pass(125 * MS);
    script.send_aside(2, "MGET d {d}late");
    script.slow_log(2, 300 * MS);
    let value = "x".repeat(40_000);
    (0..8).for_each(|number| script.send_aside(2, &format!("SET {{a}}{number} {value}")));
    script.pass(1500 * MS);
    let counts = settled(&mut script);
    let late = ["GET {c}late", "GET {d}late"].map(|line| number(&ask(&mut script, 0, line)));
    script.claim([counts, late] == [[1, 1]; 2], &format!("the transactions leave {counts:?} and {late:?}"));
    script.end();
}

/// A large value whose deadline passes under the lock of a transaction that takes that deadline away stays whole.
pub fn a_locked_key_does_not_expire(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    reset(&mut script);
    ask(
        &mut script,
        1,
        r#"EVAL "for n = 1, 30 do redis.call('rpush',KEYS[1],('x'):rep(400)) end" 1 {c}list"#,
    );
    ask(&mut script, 1, "PEXPIRE {c}list 60");
    slow(&mut script, &[(2, 0, 150 * MS)]);
    let reply = ask(&mut script, 0, r#"EVAL "return redis.call('persist',KEYS[1])" 2 {c}list d"#);
    settled(&mut script);
    let left =
        ask(&mut script, 1, r#"EVAL "return #table.concat(redis.call('lrange',KEYS[1],0,-1))" 1 {c}list"#);
    script.claim(number(&left) == 12_000 * number(&reply), &format!("{reply:?} leaves {left:?} bytes"));
    script.end();
}

/// Leaders that belong elsewhere stay while a transaction follows a chain of keys through their groups, and move afterwards.
pub fn leaders_stay_for_a_long_transaction(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let key = |link: usize| format!("{{{}}}{link}", ["c", "d"][link % 2]);
    let chain: Vec<_> = (0..60).map(|link| format!("{} {}", key(link), key(link + 1))).collect();
    script.until_done(0, &format!("MSET {}", chain.join(" ")));
    reset(&mut script);
    slow(&mut script, &[(0, 1, 100 * MS), (0, 2, 100 * MS), (1, 2, 100 * MS)]);
    let follow = "local key = KEYS[1] for n = 1, 60 do key = redis.call('get', key) end return redis.call('incr', key)";
    let reply = ask(&mut script, 0, &format!(r#"EVAL "{follow}" 2 {} {}"#, key(0), key(1)));
    let leaders = |script: &mut Script| [2, 3].map(|group| script.leader_of(GroupId(group)));
    let found = leaders(&mut script);
    script.claim(
        reply == Value::Integer(1) && found == [Some(1), Some(2)],
        &format!("it ends with {reply:?}, under the leaders {found:?}"),
    );
    script.heal();
    script.wait("the leaders to move", |script| leaders(script) != found);
    script.end();
}

/// The time of a key's group, as a script at machine 0 is told it.
fn time_ms(script: &mut Script, key: &str) -> i64 {
    number(&ask(
        script,
        0,
        &format!(r#"EVAL "local t = redis.call('time') return t[1] * 1000 + t[2] / 1000" 1 {key}"#),
    ))
}

/// The clients of a node see one time, though the leaders disagree about the clocks or answer at different moments.
pub fn time_never_goes_back_between_groups(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    reset(&mut script);
    let at = time_ms(&mut script, "c") + 100;
    ask(&mut script, 0, &format!("MSETEX 2 c 1 d 1 PXAT {at}"));
    slow(&mut script, &[(0, 2, 150 * MS)]);
    let both = ask(&mut script, 0, "MGET c d");
    script.claim(
        matches!(both.items(), Some([c, d]) if c == d),
        &format!("keys with one deadline are {both:?}"),
    );

    // The groups rehearse these commands at different times.
    ask(&mut script, 0, "MULTI; INCR c; INCR d; PEXPIRE c 100000; PEXPIRE d 100000; EXEC");
    let [c, d] = ["PEXPIRETIME c", "PEXPIRETIME d"].map(|line| number(&ask(&mut script, 0, line)));
    script.claim(c == d, &format!("one time to live ends at {c} and {d}"));

    // The time entry for an earlier key is under way when the deadline of `d` passes.
    reset(&mut script);
    let at = time_ms(&mut script, "c") + 200;
    ask(&mut script, 0, &format!("MSETEX 2 c 1 d 1 PXAT {at}; SET {{d}}early 1 PXAT {}", at - 150));
    script.pass(20 * MS);
    (0..2).for_each(|machine| script.slow_log(machine, 300 * MS));
    script.pass(60 * MS);
    script.send_aside(2, "GET {d}early");
    script.pass(150 * MS);
    let (now, seen) = (time_ms(&mut script, "a"), ask(&mut script, 0, "GET d"));
    script.claim(now < at || seen == Value::Null, "a key outlives its deadline");

    // One clock falls behind while slow answers keep its node from noticing that.
    reset(&mut script);
    slow(&mut script, &[(0, 2, 200 * MS), (1, 2, 200 * MS)]);
    script.pass(250 * MS);
    script.world.machines[2].wall.step(-150);
    script.pass(5500 * MS);
    script.heal();
    script.pass(250 * MS);
    let times = ["c", "d", "c", "d"].map(|key| time_ms(&mut script, key));
    script.claim(times.is_sorted(), &format!("the times are {times:?}"));
    script.end();
}

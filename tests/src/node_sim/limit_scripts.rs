//! Scripts about long replies: a request takes effect whole or not at all, and a pipeline keeps its order.

use fastrand::Rng;
use testkit::client::Value;

use super::redis_scripts::three;
use super::script::Script;
use crate::core_sim::trace::Trace;

/// Three strings of this length are more than an entry of the released form may answer.
const STRING_BYTES: usize = 11 << 20;

/// Sends `lines` through a follower. If `kills`, the leader is killed within the next milliseconds.
fn through_follower(script: &mut Script, random: &mut Rng, lines: &[String], kills: bool) -> Vec<Value> {
    script.wait("a leader", |script| script.leader().is_some());
    let leader = script.leader().expect("just seen");
    script.send((leader + random.usize(1..3)) % 3, lines);
    if kills {
        script.pass(random.u64(..12_000));
        script.restart(leader);
    }
    let replies = script.replies(lines.len());
    script.claim(replies.len() == lines.len(), "every command of a pipeline is answered");
    replies
}

/// A transaction takes three long strings, which the same pipeline makes or whose leader is killed meanwhile. It gives all of
/// them and deletes them, or it deletes none.
pub fn a_drain_is_whole_or_nothing(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let fills = ["a", "b", "c"].map(|key| format!("SETRANGE {key} {} x", STRING_BYTES - 1));
    let drain = ["MULTI", "GETDEL a", "GETDEL b", "GETDEL c", "EXEC"].map(String::from);
    let copies = [&fills[0], "COPY a b", "COPY a c"].map(String::from);
    for (kills, (before, piped)) in
        [(false, fills.split_at(0)), (false, copies.split_at(1)), (true, fills.split_at(3))]
    {
        before.iter().for_each(|line| script.until_done(0, line));
        let reply = through_follower(&mut script, &mut random, &[piped, &drain].concat(), kills).pop();
        let is_whole = |item: &Value| matches!(item, Value::Bulk(bytes) if bytes.len() == STRING_BYTES);
        let may_be_left: &[i64] = match &reply {
            Some(Value::Array(items)) if items.len() == 3 && items.iter().all(is_whole) => &[0],
            Some(Value::Error(words)) if kills && words.starts_with("TIMEOUT") => &[0, 3],
            Some(Value::Error(words)) if kills || words.contains("longer than 32 MiB") => &[3],
            _ => &[],
        };
        script.put(0, "after", "it");
        let left = (0..20).find_map(|_| script.ask(0, "EXISTS a b c"));
        let is_right = matches!(left, Some(Value::Integer(left)) if may_be_left.contains(&left));
        script.claim(is_right, &format!("{left:?} strings are left, and the reply allows {may_be_left:?}"));
        script.until_done(0, "DEL a b c");
    }
    script.end();
}

/// Reads whose answers turn out long are repeated. None of them sees a write that follows it in its pipeline, and without a
/// fault each sees the write before it.
pub fn long_reads_keep_their_places_in_a_pipeline(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    script.until_done(0, &format!("HSET h a 0 long {}", "x".repeat(20_000)));
    for kills in [false, true, true] {
        script.until_done(0, "HSET h a 0");
        let reads = random.usize(4..9);
        let line = |place: usize| match (place + 1).is_multiple_of(reads) {
            true => format!("HSET h a {}", (place + 1) / reads),
            false => "HVALS h".to_owned(),
        };
        let lines: Vec<String> = (0..3 * reads).map(line).collect();
        let replies = through_follower(&mut script, &mut random, &lines, kills);
        for (place, reply) in replies.iter().enumerate().filter(|(place, _)| lines[*place] == "HVALS h") {
            let values = reply.items().unwrap_or_default().iter().filter_map(Value::text);
            let seen = values.filter_map(|value| value.parse::<usize>().ok()).next();
            let is_right = if kills { seen <= Some(place / reads) } else { seen == Some(place / reads) };
            script
                .claim(is_right, &format!("read {place} sees write {seen:?}, with a write in every {reads}"));
        }
    }
    script.end();
}

/// Many clients store results. They share their commits, also where each small one multiplies the bound of the next.
pub fn stores_share_their_commits(mut random: Rng, trace: Trace) {
    const COUNT: u32 = 200;
    // A request whose packet is lost comes after the log's pause, and has a commit of its own.
    let mut script = Script::begin(random.fork(), trace, 1, |profile| profile.links.lost_per_mille = 0);
    script.pass(2_000_000);
    script.until_done(0, "SADD s0 a b c");
    let batches = |script: &mut Script| {
        script.pass(500_000);
        script.world.machines[0].running().map_or(0, |node| node.metrics(0).log_batches_total.get())
    };
    script.until_done(0, "SETRANGE long 50000 x");
    for (line, made) in [("SUNIONSTORE s0 s0 s#", 0), ("COPY long s#", COUNT)] {
        let before = batches(&mut script);
        script.slow_log(0, 100_000);
        (1..=COUNT).for_each(|number| script.send_aside(0, &line.replace('#', &number.to_string())));
        script.pass(3_000_000);
        let (batches, keys) = (batches(&mut script) - before, script.ask_at_once(0, "DBSIZE"));
        script.claim(
            (1..20).contains(&batches) && keys == Some(Value::Integer((made + 2).into())),
            &format!("{batches} batches of {line} make {keys:?} keys"),
        );
    }
    script.end();
}

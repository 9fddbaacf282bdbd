//! Scripts about changes of leader, which a client of a living node must not notice.

use fastrand::Rng;
use testkit::client::Value;

use super::script::{GROUP, Script};
use crate::core_sim::trace::Trace;

/// Three nodes at the newest level, on links that take at most 1 ms and lose nothing.
pub(super) fn three(random: &mut Rng, trace: Trace) -> Script {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        let links = &mut profile.links;
        (links.delay_us, links.jitter_us, links.lost_per_mille) =
            (links.delay_us / 4, links.jitter_us / 12, 0);
        (profile.timing.write_us, profile.timing.sync_us) = (200, 500);
    });
    (0..3).for_each(|machine| script.until_done(machine, "SADD set member"));
    script
}

/// Waits until all nodes have been connected for a while, and returns the leader.
pub(super) fn calm_leader(script: &mut Script) -> usize {
    (0..3).for_each(|machine| _ = script.wait_has_all(machine));
    script.pass(3_000_000);
    script.until_done(0, "SET awake 1");
    script.leader().expect("the group has just taken a write")
}

pub(super) fn lines(lines: &[&str]) -> Vec<String> {
    lines.iter().map(|line| (*line).to_owned()).collect()
}

/// A pipeline that counts under `key`, and the only replies that one Redis could give.
fn counting(random: &mut Rng, key: &str, has_scripts: bool) -> (Vec<String>, Vec<Value>) {
    let (mut count, mut pipeline) = (1, vec![(format!("INCR {key}"), Value::Integer(1))]);
    for _ in 0..30 {
        let seen = Value::Bulk(count.to_string().into());
        let (before, write) = match random.u8(..if has_scripts { 4 } else { 2 }) {
            0 => (None, format!("INCR {key}")),
            1 => (Some((format!("GET {key}"), seen)), format!("INCR {key}")),
            2 => (Some(("SADD set member".to_owned(), Value::Integer(0))), format!("INCR {key}")),
            _ => (
                Some((format!("EVAL \"return(redis.call('get',KEYS[1]))\" 1 {key}"), seen)),
                format!("EVAL \"return(redis.call('incr',KEYS[1]))\" 1 {key}"),
            ),
        };
        count += 1;
        pipeline.extend(before.into_iter().chain([(write, Value::Integer(count))]));
    }
    pipeline.into_iter().unzip()
}

pub(super) fn claim_replies(script: &mut Script, (asked, expected): &(Vec<String>, Vec<Value>), what: &str) {
    let replies = script.replies(asked.len());
    let wrong = (0..asked.len()).find(|at| replies.get(*at) != expected.get(*at));
    let told = wrong.map(|at| format!("after {what} {} (number {at}) gets {:?}", asked[at], replies.get(at)));
    script.claim(told.is_none(), &told.unwrap_or_default());
}

/// Whatever befalls the leader amid a pipeline, each command of it takes effect once and in its order, and gets its reply.
pub fn a_change_of_leader_is_no_event(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for round in 0..10 {
        let leader = calm_leader(&mut script);
        let (through, third) = if random.bool() {
            ((leader + 1) % 3, (leader + 2) % 3)
        } else {
            ((leader + 2) % 3, (leader + 1) % 3)
        };
        let has_scripts = random.bool();
        let pipeline = counting(&mut random, &format!("n{round}"), has_scripts);
        let event = random.u8(..6);
        script.send(if event == 5 { leader } else { through }, &pipeline.0);
        script.pass(random.u64(..if has_scripts { 12_000 } else { 3_000 }));
        match event {
            0 | 1 => script.kill(leader),
            2 => script.reset_links(through),
            3 => script.reset_links(leader),
            _ => script.begin_transfer(leader, third),
        }
        claim_replies(&mut script, &pipeline, &format!("event {event}"));
        if event < 2 {
            script.restart(leader);
        }
    }
    script.end();
}

/// Scripts see the plain commands before them in their round, and all agree on when a key has expired.
pub fn scripts_and_plain_commands_share_a_round(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let call = |name: &str, key: &str| format!("EVAL \"return(redis.call('{name}',KEYS[1]))\" 1 {key}");
    let (leader, bulk) = (calm_leader(&mut script), |count: i64| Value::Bulk(count.to_string().into()));
    for step in 0..6 {
        let (through, key) = (step % 3, format!("brief{step}"));
        script.until_done(through, &format!("SET {key} 7 PX 20"));
        script.pass(60_000);
        let mut pipeline = vec![(call("exists", "set"), Value::Integer(1))];
        pipeline.extend((step < 3).then(|| (format!("GET {key}"), Value::Null)));
        pipeline.push((call("exists", "set"), Value::Integer(1)));
        pipeline.extend([(format!("INCR {key}"), Value::Integer(1)), (call("get", &key), bulk(1))]);
        let pipeline: (Vec<_>, Vec<_>) = pipeline.into_iter().unzip();
        script.send(through, &pipeline.0);
        claim_replies(&mut script, &pipeline, "the key's deadline");
    }
    let three_more = |count: i64| {
        [
            (call("incr", "n"), Value::Integer(count)),
            ("GET n".into(), bulk(count)),
            ("INCR n".into(), Value::Integer(count + 1)),
        ]
    };
    let pipeline: (Vec<_>, Vec<_>) = (1..40).step_by(2).flat_map(three_more).unzip();
    script.send(leader, &pipeline.0);
    claim_replies(&mut script, &pipeline, "no event");
    script.end();
}

/// A write through another node is answered within 0.15 s of the death of its leader, also in a group at rest.
pub fn a_dead_leader_is_replaced_at_once(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for rest_us in [0, 4_000_000] {
        let leader = calm_leader(&mut script);
        script.pass(rest_us);
        // A rest may end with the move to the preferred leader.
        let (leader, began_us) = (script.leader().unwrap_or(leader), script.now_us());
        script.kill(leader);
        let reply = script.ask_at_once((leader + random.usize(1..3)) % 3, "SET k v");
        let took_us = script.now_us() - began_us;
        script.claim(
            reply == Some(Value::Simple("OK".into())) && took_us < 150_000,
            &format!("{reply:?} after {took_us} us"),
        );
        script.restart(leader);
    }
    script.end();
}

/// A leader is cut off with its own clients' writes in its log. They go to the next leader when it hears of that one.
pub fn lost_entries_are_proposed_again(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for has_scripts in [false, true] {
        let leader = calm_leader(&mut script);
        let pipeline = counting(&mut random, &format!("n{has_scripts}"), has_scripts);
        script.cut(&[leader]);
        script.pass(700_000);
        script.send(leader, &pipeline.0);
        script.put((leader + 1) % 3, "k", "v");
        script.heal();
        claim_replies(&mut script, &pipeline, "a cut");
    }
    script.end();
}

/// A write reaches its leader after that has lost and regained its leadership, and after its origin has sent it again.
pub fn a_late_write_is_not_taken(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let leader = calm_leader(&mut script);
    let (through, third) = ((leader + 1) % 3, (leader + 2) % 3);
    script.hear_late(leader, third, 700_000);
    script.send(through, &lines(&["INCR n"]));
    script.pass(20_000);
    script.begin_transfer(leader, third);
    let reply = script.replies(1);
    script.begin_transfer(third, leader);
    script.pass(1_500_000);
    script.heal();
    let count = script.get(through, "n");
    script.claim(
        reply == [Value::Integer(1)] && count == Some(Some("1".into())),
        &format!("{reply:?}, then {count:?}"),
    );
    script.end();
}

/// A request waits for many deadlines behind others that are served, as each of their scripts waits for a slow disk.
pub fn a_long_queue_outlasts_its_deadline(mut random: Rng, trace: Trace) {
    // Its work fills a round.
    const COUNT: &str = "EVAL \"for i=1,2000000 do end return(redis.call('incr',KEYS[1]))\" 1 n";
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.timing.write_us, profile.timing.sync_us) = (200_000, 200_000);
        profile.links.lost_per_mille = 0;
    });
    let through = random.usize(..3);
    script.until_done(through, "SADD set member");
    (0..24).for_each(|_| script.send_aside(through, COUNT));
    script.pass(100_000);
    let began_us = script.now_us();
    script.send(through, &lines(&[COUNT]));
    claim_replies(&mut script, &(lines(&[COUNT]), vec![Value::Integer(25)]), "a long wait");
    let took_us = script.now_us() - began_us;
    script.claim(took_us > 2 * script.world.profile.deadline_us, &format!("it takes only {took_us} µs"));
    script.end();
}

/// A leader that still gets the late answers to its old heartbeats has been replaced. It serves no read from its old state.
pub fn a_replaced_leader_is_read(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let leader = calm_leader(&mut script);
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    script.world.weather.slow(|_, to| if to == leader { 700_000 } else { 0 });
    script.put(leader, "k", "old");
    script.world.weather.slow(|from, to| match (from == leader, to == leader) {
        (true, _) => 3_000_000,
        (_, true) => 700_000,
        _ => 0,
    });
    let leads = |script: &mut Script, machine: usize| {
        let node = script.world.machines[machine].running();
        node.and_then(|node| node.raft(0, GROUP)).is_some_and(raft::Raft::is_leader)
    };
    script.wait("another leader", |script| others.iter().any(|other| leads(script, *other)));
    let written = script.ask_at_once(others[0], "SET k new");
    let seen = script.ask_at_once(leader, "GET k");
    let is_stale = written == Some(Value::Simple("OK".into())) && seen == Some(Value::Bulk("old".into()));
    script.claim(!is_stale, "the old leader answers with the old value");
    script.end();
}

/// A watch outlives a planned move, and still notices a change.
pub fn watches_move_with_the_leadership(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for is_changed in [false, true] {
        let leader = calm_leader(&mut script);
        script.send(random.usize(..3), &lines(&["SELECT 1", "WATCH a", "SELECT 0", "WATCH b", "GET b"]));
        script.send_more(5, &lines(&["PING"]));
        script.lead((leader + random.usize(1..3)) % 3);
        if is_changed {
            script.put(leader, "b", "other");
        }
        script.send_more(1, &lines(&["MULTI", "INCR n", "EXEC"]));
        let expected = if is_changed { Value::Null } else { Value::Array(vec![Value::Integer(1)]) };
        let replies = script.replies(3);
        script.claim(replies.last() == Some(&expected), &format!("EXEC answers {replies:?}"));
    }
    script.end();
}

/// Below level 3 a write whose answer is lost stays unknown. The read before it on its connection must not see it.
pub fn a_read_is_not_repeated_behind_its_write(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| profile.older = 3);
    let leader = calm_leader(&mut script);
    let through = (leader + 1) % 3;
    // The leader has both requests at once, and can answer neither before the links are reset.
    script.world.weather.slow(|from, _| if from == leader { 200_000 } else { 0 });
    script.send(through, &lines(&["GET k", "SET k new"]));
    script.pass(100_000);
    script.heal();
    script.reset_links(through);
    let replies = script.replies(2);
    script.claim(
        replies.len() == 2 && replies[0] != Value::Bulk("new".into()),
        &format!("the replies are {replies:?}"),
    );
    script.end();
}

/// A leader gives up a write at its deadline, and steps down. The read before that write has outlasted the same deadline, behind
/// the read of a node with a longer one. It must not see the write at the next leader.
pub fn a_read_is_not_repeated_behind_a_given_up_write(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 5, |profile| profile.links.lost_per_mille = 0);
    let (hasty, patient) = (0, 1);
    let usual_us = std::mem::replace(&mut script.world.profile.deadline_us, 100_000);
    script.restart(hasty);
    script.world.profile.deadline_us = usual_us;
    for round in 0..4 {
        script.pass(3_000_000);
        script.lead(hasty);
        script.put(patient, "k", "old");
        script.hear_late(hasty, patient, 700_000);
        script.send_aside(patient, "GET k");
        script.pass(20_000);
        script.send(hasty, &lines(&["GET k", "SET k new"]));
        script.pass(random.u64(150_000..400_000));
        script.begin_transfer(hasty, patient);
        let replies = script.replies(2);
        script.claim(
            replies.len() == 2 && replies[0] != Value::Bulk("new".into()),
            &format!("the replies of round {round} are {replies:?}"),
        );
        script.heal();
    }
    script.restart(hasty);
    script.end();
}

/// A node gets a snapshot in the place of its own write's entry. It cannot learn the outcome, and must not send the write again.
pub fn a_write_behind_a_snapshot_is_not_repeated(random: Rng, trace: Trace) {
    let mut script = Script::begin(random, trace, 3, |profile| profile.deadline_us = 20_000_000);
    (0..3).for_each(|machine| script.until_done(machine, "SADD set member"));
    let leader = calm_leader(&mut script);
    let through = (leader + 1) % 3;
    script.deafen(through);
    let (_, had) = script.log(through);
    script.send(through, &lines(&["INCR n"]));
    script.wait_holds(leader, "n", Some("1"));
    script.wait("the leader to compact what the other lacks", |script| {
        script.save(leader);
        script.log(leader).0 > had
    });
    script.reset_links(through);
    script.heal();
    let reply = script.replies(1);
    script.wait_has_all(through);
    let count = script.get(leader, "n");
    script.claim(count == Some(Some("1".into())), &format!("{reply:?}, then {count:?}"));
    script.end();
}

/// A node hears group 0 so late that a setting is acknowledged without it. It serves no request by its old setting.
pub fn a_new_leader_has_the_newest_settings(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let late = random.usize(..3);
    for through in [(late + 1) % 3, (late + 2) % 3] {
        calm_leader(&mut script);
        script.lead(through);
        script.hear_late(late, through, 2_500_000);
        script.until_done(through, "CONFIG SET maxmemory 1 maxmemory-policy allkeys-random");
        script.begin_transfer(through, late);
        script.pass(50_000);
        script.put(through, "k", "v");
        script.pass(200_000);
        let value = script.get(through, "k").flatten();
        script.claim(value.is_none(), "a key beyond the limit is evicted");
        script.heal();
        script.until_done(through, "CONFIG SET maxmemory 0");
    }
    script.end();
}

/// A leader is replaced while its own clients' writes still wait for its disk. They go to the next leader.
pub fn unwritten_entries_are_proposed_again(mut random: Rng, trace: Trace) {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| profile.deadline_us = 20_000_000);
    (0..3).for_each(|machine| script.until_done(machine, "SADD set member"));
    let leader = calm_leader(&mut script);
    script.slow_log(leader, 2_500_000);
    // These writes fill the log's pipeline, so that the next batch stays open.
    for _ in 0..10 {
        script.send(leader, &lines(&["INCR other"]));
        script.pass(20_000);
    }
    let pipeline = counting(&mut random, "n", false);
    script.send(leader, &pipeline.0);
    claim_replies(&mut script, &pipeline, "a stalled disk");
    script.end();
}

/// A node starts again while the leader owes it answers. No request of its new start gets one of them.
pub fn an_answer_reaches_no_later_start(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let leader = calm_leader(&mut script);
    let (origin, third) = ((leader + 1) % 3, (leader + 2) % 3);
    script.restart(origin); // both starts have then sent about as many requests
    script.pass(3_000_000);
    [leader, third].into_iter().for_each(|machine| script.slow_log(machine, 900_000));
    script.send(origin, &vec!["DECR old".to_owned(); 30]);
    script.pass(10_000);
    script.restart(origin);
    let pipeline = counting(&mut random, "new", false);
    script.send(origin, &pipeline.0);
    claim_replies(&mut script, &pipeline, "a restart");
    script.end();
}

/// A write would change nothing in the applied state, but follows one that still waits for its quorum.
pub fn a_write_behind_an_unapplied_one_is_no_no_op(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let leader = calm_leader(&mut script);
    script.hear_late(leader, leader, 200_000);
    script.send(leader, &lines(&["SREM set member"]));
    script.pass(50_000);
    script.world.caller_adds("SADD set member");
    let replies = script.replies(2);
    script.claim(replies == [1, 1].map(Value::Integer), &format!("SREM and SADD answer {replies:?}"));
    script.wait_has_all(leader);
    let size = script.ask(leader, "SCARD set");
    script.claim(size == Some(Value::Integer(1)), &format!("the set has {size:?} members"));
    script.end();
}

/// A key changes between its WATCH and a second one. The transaction fails.
pub fn a_second_watch_keeps_the_first(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let leader = calm_leader(&mut script);
    script.send(random.usize(..3), &lines(&["WATCH a"]));
    script.wait("the first watch", |script| script.has_reply());
    script.put(leader, "a", "changed");
    script.send_more(1, &lines(&["WATCH a b", "MULTI", "SET b 1", "EXEC"]));
    let (replies, written) = (script.replies(4), script.get(leader, "b"));
    script.claim(replies.len() == 4 && written == Some(None), &format!("the transaction gets {replies:?}"));
    script.end();
}

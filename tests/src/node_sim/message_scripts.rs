//! Scripts about what clients hear without asking: messages, invalidations, and the elements for blocked commands.

use fastrand::Rng;
use testkit::client::Value;

use super::failover_scripts::{calm_leader, lines, three};
use crate::core_sim::trace::Trace;

/// Whatever befalls the leader, the messages of one connection arrive once and in their order, also those of scripts and
/// transactions. The publisher is its own subscriber, and every PUBLISH counts it.
pub fn messages_keep_their_order(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for _ in 0..6 {
        let leader = calm_leader(&mut script);
        let mut pipeline = Vec::new();
        for number in 0..20 {
            let (plain, called) =
                (format!("PUBLISH news {number}"), format!("return(redis.call('publish','news',{number}))"));
            match random.u8(..4) {
                0 => pipeline.push(plain),
                1 => pipeline.push(format!("EVAL \"{called}\" 1 n")),
                2 => pipeline.push(format!("EVAL \"redis.call('incr','n');{called}\" 1 n")),
                _ => pipeline.extend(["MULTI".to_owned(), "INCR n".to_owned(), plain, "EXEC".to_owned()]),
            }
        }
        script.send((leader + 1) % 3, &lines(&["HELLO 3", "SUBSCRIBE news", "DEL n"]));
        script.send_more(3, &pipeline);
        script.pass(random.u64(..12_000));
        let is_killed = random.bool();
        if is_killed {
            script.kill(leader)
        } else {
            script.begin_transfer(leader, (leader + 2) % 3)
        }
        let (mut messages, mut counts) = (Vec::new(), Vec::new());
        for reply in script.replies(pipeline.len() + 20) {
            match reply {
                Value::Array(words) if words.len() == 3 => messages.extend(words[2].text()),
                Value::Array(mut replies) => counts.extend(replies.pop()),
                Value::Simple(_) => {}
                count => counts.push(count),
            }
        }
        let is_in_order = messages.iter().cloned().eq((0..20).map(|number| number.to_string()));
        script.claim(is_in_order, &format!("the messages are {messages:?}"));
        script.claim(counts == vec![Value::Integer(1); 20], &format!("the counts are {counts:?}"));
        if is_killed {
            script.restart(leader);
        }
    }
    script.end();
}

/// In a quiet group, the waiters, caches and listeners of a follower do not wait for the leader's next beat.
pub fn clients_of_followers_hear_at_once(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    let follower = (calm_leader(&mut script) + 1) % 3;
    script.block(follower, "BRPOPLPUSH jobs taken 0");
    script.send(follower, &lines(&["LPUSH jobs a"]));
    script.send_more(1, &lines(&["LLEN taken"]));
    let taken = script.replies(1);
    script.claim(taken == [Value::Integer(1)], &format!("a command after the push sees {taken:?}"));
    for listening in [
        ["HELLO 3", "CLIENT TRACKING ON BCAST", "PING"],
        ["HELLO 3", "CONFIG SET notify-keyspace-events KA", "SUBSCRIBE __keyspace@0__:k"],
    ] {
        let follower = (calm_leader(&mut script) + 1) % 3;
        script.send(follower, &lines(&listening));
        script.pass(400_000 + random.u64(..100_000));
        script.send_more(3, &lines(&["SET k v"]));
        let mut heard = script.send_more(1, &lines(&["PING"]));
        heard.extend(script.replies(3 - heard.len()));
        script.claim(
            heard.last() == Some(&Value::Simple("PONG".into())),
            &format!("the client hears {heard:?}"),
        );
    }
    script.end();
}

/// A subscriber is closed if it has missed an acknowledged message, and only then, though the sender dies before it can tell.
pub fn a_gap_outlives_its_sender(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for is_cut in [false, true] {
        let leader = calm_leader(&mut script);
        let (sender, receiver) = ((leader + 1) % 3, (leader + 2) % 3);
        script.send(receiver, &lines(&["SUBSCRIBE news"]));
        if is_cut {
            script.cut_between(sender, receiver);
            script.reset_links(sender);
        }
        script.pass(100_000);
        let receivers = script.ask(sender, "PUBLISH news last");
        script.claim(
            receivers == Some(Value::Integer((!is_cut).into())),
            &format!("PUBLISH answers {receivers:?}"),
        );
        script.pass(5_000);
        script.kill(sender);
        script.heal();
        let returns_at_once = random.bool();
        if returns_at_once {
            script.restart(sender);
        }
        script.pass(3_000_000);
        script.claim(script.is_connected() != is_cut, &format!("the subscriber is closed: {}", !is_cut));
        script.replies(0);
        script.restart(sender);
    }
    script.end();
}

/// A node that has just lost the others acknowledges no message.
pub fn a_message_needs_a_quorum(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    calm_leader(&mut script);
    let machine = random.usize(..3);
    script.cut(&[machine]);
    let reply = script.ask_at_once(machine, "PUBLISH news unheard");
    script.claim(!matches!(reply, Some(Value::Integer(_))), &format!("PUBLISH answers {reply:?}"));
    script.heal();
    script.end();
}

/// Clients of all nodes count and publish the count in one script. A subscriber hears the counts rise.
pub fn scripts_of_all_nodes_publish_in_the_order_of_their_writes(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    calm_leader(&mut script);
    script.send(random.usize(..3), &lines(&["SUBSCRIBE news"]));
    script.pass(100_000);
    for _ in 0..15 {
        let line = "EVAL \"redis.call('publish','news',redis.call('incr','n'))\" 1 n";
        script.send_aside(random.usize(..3), &[line; 3].join("\r\n"));
        script.pass(random.u64(..1_000));
    }
    let heard: Vec<_> =
        script.replies(46).iter().skip(1).filter_map(|push| push.items()?.last()?.text()).collect();
    script.claim(
        heard.iter().cloned().eq((1..=45).map(|count| count.to_string())),
        &format!("the messages are {heard:?}"),
    );
    script.end();
}

//! Scripts about what comes due within values: the fields of hashes, and the pending entries of streams.

use fastrand::Rng;
use testkit::client::Value;

use super::redis_scripts::three;
use super::script::Script;
use crate::core_sim::trace::Trace;

const SECOND_US: u64 = 1_000_000;

fn disturb(script: &mut Script, random: &mut Rng) {
    let machine = random.usize(..3);
    match random.u8(..6) {
        0 => script.restart(machine),
        1 => script.lead(machine),
        2 => script.save(machine),
        _ => script.pass(random.u64(..SECOND_US / 2)),
    }
}

/// Through checkpoints, restarts and new leaders, fields expire, and their hashes go without a client that reads them.
pub fn expired_fields_go_on_all_replicas(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    script.until_done(0, "HSET h0 stays 1");
    for round in 0..12 {
        let (key, ms, len) = (random.u8(..4), random.u32(1..6000), [1, 5, 200][random.usize(..3)]);
        let pairs: Vec<_> = (0..len).map(|field| format!("f{} v", 20 * round + field)).collect();
        script.until_done(
            random.usize(..3),
            &format!("HSETEX h{key} PX {ms} FIELDS {len} {}", pairs.join(" ")),
        );
        disturb(&mut script, &mut random);
    }
    script.until_done(0, "HSETEX last PX 15000 FIELDS 1 f v");
    (0..3).for_each(|machine| script.save(machine));
    script.pass(3 * SECOND_US);
    (0..3).for_each(|machine| script.restart(machine));
    script.pass(20 * SECOND_US);
    for machine in 0..3 {
        script.lead(machine);
        for line in ["DBSIZE", "HLEN h0"] {
            script.wait(line, |script| script.ask_at_once(machine, line) == Some(Value::Integer(1)));
        }
    }
    script.end();
}

/// A blocked XREADGROUP with CLAIM gets an entry once that is idle for long enough, also under another leader.
pub fn a_blocked_reader_claims_an_idle_entry(mut random: Rng, trace: Trace) {
    let mut script = three(&mut random, trace);
    for line in ["XGROUP CREATE x g 0 MKSTREAM", "XADD x * f v", "XREADGROUP GROUP g gone STREAMS x >"] {
        script.until_done(0, line);
    }
    let delivered_us = script.now_us();
    script.block(random.usize(..3), "XREADGROUP GROUP g next BLOCK 0 CLAIM 5000 STREAMS x >");
    script.lead(random.usize(..3));
    script.wait("the claim", |script| {
        matches!(script.ask_at_once(0, "XPENDING x g - + 1 next"), Some(Value::Array(pending)) if pending.len() == 1)
    });
    script.claim(script.now_us() > delivered_us + 4 * SECOND_US, "an entry is not claimed early");
    script.end();
}

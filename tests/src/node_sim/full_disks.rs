//! Scripts about disks that their own data has filled.

use fastrand::Rng;
use testkit::client::Value;

use super::script::Script;
use crate::core_sim::trace::Trace;

/// A disk of this size holds the log's three segments, and about a hundred values with their reserve.
const SMALL_BYTES: u64 = 3 << 20;
const VALUE_BYTES: usize = 7000;

fn set(script: &mut Script, machine: usize, key: usize) -> Option<Value> {
    script.ask_at_once(machine, &format!("SET k{key} {}", "x".repeat(VALUE_BYTES)))
}

/// Writes until three tries in a row are refused, or until `keys_max`. Returns the number of keys.
fn fill(script: &mut Script, machine: usize, keys_max: usize) -> usize {
    let (mut keys, mut refusals, mut failures) = (0, 0, 0);
    while refusals < 3 && keys < keys_max {
        let answer = set(script, machine, keys);
        if answer == Some(Value::Simple("OK".into())) {
            (keys, refusals, failures) = (keys + 1, 0, 0);
        } else {
            refusals += usize::from(answer.as_ref().and_then(Value::error_code) == Some("NOSPACE"));
            failures += 1;
            script.claim(failures < 10, &format!("a write is neither taken nor refused: {answer:?}"));
            script.pass(1_000_000);
        }
    }
    keys
}

/// Any of the disks is small. Keys are deleted, expire or are flushed, around restarts and changes of leader.
/// Then writes go on, and every replica has them.
pub fn full_disks_are_emptied(mut random: Rng, trace: Trace) {
    const KEYS_MAX: usize = 330;
    let nodes = if random.u8(..4) == 0 { 1 } else { 3 };
    let mut script = Script::begin(random.fork(), trace, nodes, |profile| profile.links.lost_per_mille = 0);
    let nodes = usize::from(nodes);
    script.until_done(0, "HDEL h f");
    let small = random.usize(1..=nodes);
    for machine in 0..small {
        script.disk(machine).set_capacity(Some(SMALL_BYTES + random.u64(..200_000)));
    }
    // The nodes last measured disks without a limit. Writes before their next measurement would use up the reserve.
    script.pass(1_000_000);
    let keys = fill(&mut script, random.usize(..nodes), KEYS_MAX);
    script.claim((keys < KEYS_MAX) == (small > nodes / 2), &format!("{keys} keys on {small} small disks"));
    script.claim(keys > 50, "the reserve takes most of the disk");
    for _ in 0..random.u8(..4) {
        script.restart(random.usize(..nodes));
    }
    let (through, kept) = (random.usize(..nodes), 10);
    let is_flushed = random.u8(..3) == 0;
    if is_flushed {
        script.until_done(through, "FLUSHALL");
    } else {
        for key in kept..keys {
            let line = if key % 2 == 0 { format!("DEL k{key}") } else { format!("PEXPIRE k{key} 500") };
            let answer = script.ask_at_once(through, &line);
            let code = answer.as_ref().map_or(Some("silence"), Value::error_code);
            script.claim(code != Some("NOSPACE"), &format!("{line} is refused"));
            if code.is_some() {
                script.until_done(through, &line);
            }
            if random.usize(..keys) == 0 {
                script.restart(random.usize(..nodes));
            }
        }
    }
    script.put(through, "after", "yes");
    // A follower that was left behind waits for its leader's next checkpoint.
    script.pass(35_000_000);
    script.put(through, "last", "yes");
    for machine in 0..nodes {
        script.wait_holds(machine, "last", Some("yes"));
        let is_kept = script.holds(machine, "k0").is_some();
        script.claim(is_kept != is_flushed, "the keys that were not deleted stay");
    }
    script.end();
}

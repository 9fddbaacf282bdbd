//! Scripts about requests that travel in pieces. Entries are short here, so that a request takes many.

use fastrand::Rng;
use testkit::client::Value;

use super::script::Script;
use crate::core_sim::trace::Trace;

const STRING_BYTES: usize = 30_000;

fn three(random: &mut Rng, trace: Trace) -> Script {
    let mut script = Script::begin(random.fork(), trace, 3, |profile| {
        (profile.snapshot_after_bytes, profile.links.lost_per_mille) = (4 << 10, 0);
        (profile.entry_bytes_max, profile.state_bytes_max, profile.mapped_bytes_max) = (1000, 0, 200_000);
    });
    (0..3).for_each(|machine| script.until_done(machine, "DIGEST of-level-3"));
    script
}

fn text(random: &mut Rng) -> String {
    std::iter::repeat_with(|| random.alphanumeric()).take(STRING_BYTES).collect()
}

/// Every replica answers `line` with `expected` once it leads.
fn holds_everywhere(script: &mut Script, line: &str, expected: &str) {
    for machine in 0..3 {
        script.lead(machine);
        let found = (0..20).find_map(|_| script.ask(machine, line));
        script
            .claim(found == Some(Value::Bulk(expected.into())), &format!("machine {machine} answers {line}"));
    }
}

/// A large transaction takes effect once and whole, and keeps its place in its pipeline, while another node is killed or cut off.
pub fn a_large_request_outlasts_its_leader(mut random: Rng, trace: Trace) {
    let (mut script, mut all) = (three(&mut random, trace), String::new());
    for round in 1..=5 {
        let (own, piece) = (random.usize(..3), text(&mut random));
        let other = script.leader().filter(|leader| *leader != own).unwrap_or((own + 1) % 3);
        let lines = ["MULTI", &format!("APPEND s {piece}"), "STRLEN s", "INCR n", "EXEC", "STRLEN s"];
        script.send(own, &lines.map(String::from));
        script.pass(random.u64(..200_000));
        match random.u8(..4) {
            0 => script.reset_links(other),
            _ => script.restart(other),
        }
        all += &piece;
        let len = Value::Integer(i64::try_from(all.len()).expect("it is short"));
        let expected = [Value::Array(vec![len.clone(), len.clone(), Value::Integer(round)]), len];
        let replies = script.replies(lines.len());
        script.claim(replies.ends_with(&expected), &format!("round {round} answers {replies:?}"));
        script.until_done(other, "GET n");
    }
    holds_everywhere(&mut script, "GET s", &all);
    script.end();
}

/// A FLUSHALL drops the pieces of a request, which then begins anew.
pub fn a_large_request_outlasts_a_flush(mut random: Rng, trace: Trace) {
    let (mut script, value) = (three(&mut random, trace), text(&mut random));
    script.send(random.usize(..3), &[format!("SET s {value}")]);
    script.pass(random.u64(..30_000));
    script.send_aside(random.usize(..3), "FLUSHALL");
    let replies = script.replies(1);
    script.claim(replies == [Value::Simple("OK".into())], &format!("SET answers {replies:?}"));
    script.pass(1_000_000);
    if script.ask(0, "EXISTS s") == Some(Value::Integer(1)) {
        holds_everywhere(&mut script, "GET s", &value);
    }
    script.end();
}

//! The checker on histories that are known to be right and wrong.

use super::*;
use crate::types::{Recording, Request};

fn is_allowed(of: Type, operations: &[Operation]) -> bool {
    let mut report = Report::default();
    report.add(of, operations);
    assert_eq!(report.undecided, 0);
    assert!(report.violations.iter().all(|evidence| evidence.contains("fits nowhere")));
    report.is_linearizable()
}

/// Reads `command = reply`, in sequence with `; ` and at the same time with ` & `. `?` is an unknown outcome, `!` no effect.
fn history(text: &str) -> Vec<Operation> {
    let operation = |text: &str, called| {
        let (line, reply) = text.split_once(" = ").unwrap();
        let outcome = match reply {
            "?" => Outcome::Unknown,
            "!" => Outcome::Fail,
            _ => Outcome::Ok { returned: called + 1, reply: reply.into() },
        };
        Operation { request: Request::Plain(line.into()), called, outcome }
    };
    text.split("; ")
        .zip(0_u64..)
        .flat_map(|(all, at)| all.split(" & ").map(move |one| operation(one, 2 * at)))
        .collect()
}

/// The history is allowed with `right` at its end, and not with `wrong`.
#[track_caller]
fn ends(of: Type, text: &str, right: &str, wrong: &str) {
    assert!(is_allowed(of, &history(&format!("{text} = {right}"))), "{right} is condemned");
    assert!(!is_allowed(of, &history(&format!("{text} = {wrong}"))), "{wrong} is allowed");
}

#[test]
fn a_queue_hands_out_each_element_once_and_in_order() {
    ends(Type::List, "RPUSH a x y = :2; BLPOP a 1 = [a x] & BLPOP a 1", "[a y]", "[a x]");
    ends(Type::List, "RPUSH a x = :2 & RPUSH a y = :1; LPOP a", "y", "x");
    ends(Type::List, "BLPOP a 1 = ! & RPUSH a x = :1; LLEN a", ":1", ":0");
    ends(Type::List, "BLPOP a 1 = ?; RPUSH a x y = :2; LLEN a", ":1", ":0");
    ends(Type::List, "RPUSH a x = :1; BLMOVE a b LEFT RIGHT 1 = ?; LLEN a = :0; LPOP b", "x", "nil");
}

#[test]
fn stale_doubled_and_revived_elements_are_found() {
    ends(Type::Hash, "HSET a f x = :1; HSET a f y = :0; HGET a f", "y", "x");
    ends(Type::Hash, "HINCRBY a n 2 = ?; HGET a n", "2", "4");
    ends(Type::Hash, "HSET a f x = :1; DEL a = :1; HSET a g y = :1; HGETALL a", "[g y]", "[f x g y]");
    ends(Type::Set, "SADD a x = :1 & SADD a x", ":0", ":1");
    ends(Type::Set, "SADD a x = :1; SADD b y = :1; RENAME a b = OK; SMEMBERS b", "[x]", "[x y]");
    ends(Type::Set, "SADD a x = :1; SET a text = OK; SCARD a", "-WRONGTYPE", ":1");
    ends(Type::SortedSet, "ZADD a 1 x 2 y = :2; ZINCRBY a 5 x = 6; BZPOPMIN a 1", "[a y 2]", "[a x 1]");
}

#[test]
fn a_group_delivers_an_entry_once_and_keeps_it_pending() {
    let (read, entry) = ("XREADGROUP GROUP g c COUNT 1 STREAMS a >", "[[a [[1-0 [f x]]]]]");
    let start = format!("XGROUP CREATE a g 0 MKSTREAM = OK; XADD a 1 f x = 1-0; {read}");
    ends(Type::Stream, &format!("{start} = {entry} & {read}"), "nil", entry);
    ends(Type::Stream, &format!("{start} = ?; {read} = nil; XACK a g 1"), ":1", ":0");
}

/// Overlapping requests that the model answers, some of them unheard; then the same with one count falsified.
#[test]
fn generated_histories_pass_until_a_reply_is_falsified() {
    for (seed, of) in (0..25).zip(Type::ALL.into_iter().cycle()) {
        let (mut recording, mut keys, mut rng) =
            (Recording::new(seed, &[of]), Keys::new(of), fastrand::Rng::with_seed(seed));
        let mut operations = Vec::new();
        for moment in (100..1000).step_by(10) {
            let (_, request) = recording.draw();
            let answered = Outcome::Ok { returned: moment + rng.u64(..20), reply: keys.apply(&request) };
            let outcome = if moment % 400 == 0 { Outcome::Unknown } else { answered };
            operations.push(Operation { request, called: moment - rng.u64(..20), outcome });
        }
        operations.sort_by_key(|operation| operation.called);
        assert!(is_allowed(of, &operations), "seed {seed}");
        let counts = operations.iter_mut().filter_map(|operation| match &mut operation.outcome {
            Outcome::Ok { reply, .. } if reply.starts_with(':') => Some(reply),
            _ => None,
        });
        *rng.choice(counts.collect::<Vec<_>>()).unwrap() = ":99999".into();
        assert!(!is_allowed(of, &operations), "seed {seed}");
    }
}

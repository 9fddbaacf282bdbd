//! A session and a real group, with nodes between them that refuse writes, lose answers, and deliver the
//! writes of a lost connection late.

use std::collections::VecDeque;

use fastrand::Rng;
use machine::format::Format;
use machine::{Entry, Machine, NotYet, Table, Tx, View};

use super::tests::{call, command, sent, session};
use super::*;
use crate::remote::wire::next_packet;
use crate::testing::Test;

const MAIN: Connection = Connection::MAIN;
const WRITES: u32 = 60;
const APPLIED: Table<(), Vec<u32>> = Table::new("applied");

/// Lists its commands in the order in which they are applied.
struct Journal;

impl Machine for Journal {
    const NAME: &'static str = "journal";
    type Command = u32;
    type Reply = u32;
    type Query = ();
    type Answer = Vec<u32>;

    fn apply(&self, _: &Entry, number: u32, tx: &mut Tx<'_>) -> Result<u32, NotYet> {
        let all = [APPLIED.get(tx, &())?.unwrap_or_default(), vec![number]].concat();
        APPLIED.put(tx, &(), &all);
        Ok(number)
    }

    fn query(&self, (): (), view: &View<'_>) -> Result<Vec<u32>, NotYet> {
        Ok(APPLIED.get(view, &())?.unwrap_or_default())
    }
}

/// The calls in the bytes that a session has sent.
fn calls_in(mut bytes: &[u8]) -> Vec<(u64, Vec<u8>)> {
    let next = || {
        bytes = bytes.strip_prefix(b"*2\r\n$7\r\nMACHINE\r\n")?;
        next_packet(&mut bytes).unwrap().map(|packet| (packet.id, packet.body.to_vec()))
    };
    std::iter::from_fn(next).collect()
}

/// Makes [`WRITES`] calls. Returns their answers, the journal, and the most calls that a node has held.
fn run(mut random: Rng, abilities: u64) -> (Vec<CallAnswer>, Vec<u32>, usize) {
    let (session, test, now) = (&mut session(), Test::new(Journal), Duration::ZERO);
    let (mut answers, mut at_node, mut at_lost_nodes, mut most) = (vec![], VecDeque::new(), Vec::new(), 0);
    let apply = |bytes: Vec<u8>| test.group().propose_blocking(bytes).unwrap();
    session.handle_abilities(MAIN, abilities);
    let mut numbers = 0..WRITES;
    for step in 0.. {
        assert!(step < 1_000_000, "the calls do not end");
        for number in numbers.by_ref().take(random.usize(..3)) {
            let mut bytes = request::command::<Journal>(Format::Named, &number).unwrap();
            if number % 4 == 0 {
                request::add_id(&mut bytes, &number.to_le_bytes(), 0);
            }
            answers.push(call(session, Sending { bytes, ..command() }).1);
        }
        at_node.extend(calls_in(&sent(session, MAIN)));
        most = most.max(at_node.len());
        match random.u8(..40) {
            0 => {
                at_lost_nodes.extend(at_node.drain(..));
                session.handle_loss(now, MAIN);
            }
            1..5 => session.tick(now, MAIN),
            5..15 if !at_lost_nodes.is_empty() => {
                apply(at_lost_nodes.swap_remove(random.usize(..at_lost_nodes.len())).1);
            }
            choice if let Some((id, bytes)) = at_node.pop_front() => {
                let (outcome, reply) = match choice {
                    15 => (Outcome::Refused, Vec::new()),
                    16 => (Outcome::NoSpace, Vec::new()),
                    17 => (Outcome::Unknown, apply(bytes)),
                    _ => (Outcome::Done, apply(bytes)),
                };
                // A write without a number that ends in doubt can be applied at any later time.
                at_lost_nodes.retain(|(lost, bytes)| {
                    outcome != Outcome::NoSpace || *lost != id || request::is_numbered(bytes)
                });
                session.handle_answer(now, (MAIN, id), outcome, &reply);
            }
            _ if numbers.is_empty() && !session.has_calls() => break,
            _ => {}
        }
    }
    at_lost_nodes.into_iter().for_each(|(_, bytes)| drop(apply(bytes)));
    session.tick(now, MAIN);
    assert!(session.lanes.is_empty());
    (answers.into_iter().map(|answer| answer.wait().unwrap()).collect(), test.query(&()), most)
}

#[test]
fn writes_are_applied_once_and_in_their_order_whatever_fails() {
    for (seed, abilities) in (0..400).zip([TAKES_NUMBERED, 0].into_iter().cycle()) {
        let (answers, applied, most) = run(Rng::with_seed(seed), abilities);
        assert!(applied.is_sorted_by(|one, next| one < next), "seed {seed}: {applied:?}");
        for (number, (outcome, reply)) in (0..WRITES).zip(answers) {
            let is_right = match outcome {
                Outcome::Done => {
                    let said = machine::call::reply::decode::<u32>(Format::Named, &reply).unwrap().1;
                    said == number && applied.contains(&number)
                }
                Outcome::NoSpace => !applied.contains(&number),
                other => other == Outcome::Unknown,
            };
            assert!(is_right, "seed {seed}: write {number} has ended as {outcome:?}");
        }
        assert_eq!(most > 1, abilities == TAKES_NUMBERED, "only numbered writes are under way together");
    }
}

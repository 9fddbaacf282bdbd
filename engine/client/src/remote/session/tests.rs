//! A session beside the packets of imagined nodes.

use machine::call::completion::{Completion, completion};
use machine::format::Format;

use super::*;
use crate::link::Way;
use crate::map::MapMachine;

const NOW: Duration = Duration::ZERO;
const TIMEOUT: Duration = Duration::from_secs(10);
const MAIN: Connection = Connection::MAIN;

pub(super) fn session() -> Session {
    let mut session = Session::new([7; 16], TIMEOUT, Waker::noop().clone());
    session.handle_abilities(MAIN, TAKES_NUMBERED);
    session
}

pub(super) fn command() -> Sending {
    Sending {
        group: GroupId(1),
        way: Way::Group,
        epoch: None,
        doubt: None,
        is_write: true,
        is_typed: true,
        is_urgent: false,
        bytes: request::command::<MapMachine>(Format::Named, &Default::default()).unwrap(),
        fallback: None,
    }
}

fn untyped() -> Sending {
    Sending { is_typed: false, ..command() }
}

fn for_range() -> Sending {
    Sending { way: Way::Range(1), ..command() }
}

/// Makes a call, and returns its number and its answer.
pub(super) fn call(session: &mut Session, request: Sending) -> (u64, Completion<CallAnswer>) {
    let (caller, answer) = completion();
    session.call(NOW, request, caller);
    (session.count, answer)
}

pub(super) fn sent(session: &mut Session, connection: Connection) -> Vec<u8> {
    let mut out = Vec::new();
    session.poll_out(connection, &mut out);
    out
}

/// Names a leader of the first range, and returns the connection that it gets.
fn name_leader(session: &mut Session, now: Duration) -> Option<Connection> {
    session.handle_packet(now, MAIN, Packet { body: b"leader:1", ..Packet::bare(PacketKind::Leader, 1, 0) });
    session.connections.unstarted.pop().map(|(connection, _)| connection)
}

#[test]
fn a_renewal_overtakes_and_the_numbers_of_its_slot_still_rise() {
    let session = &mut session();
    let all = (0..=CALLS_MAX).map(|at| call(session, Sending { is_urgent: at == CALLS_MAX, ..command() }));
    let [.., (overtaken, _), (renewal, _)] = Vec::from_iter(all)[..] else { unreachable!() };
    sent(session, MAIN);
    let first = session.calls[&renewal].id.unwrap();
    session.handle_answer(NOW, (MAIN, renewal), Outcome::Done, &[]);
    sent(session, MAIN);
    let second = session.calls[&overtaken].id.unwrap();
    assert!((first.slot, second.slot) == (1, 1) && first.sequence < second.sequence);
}

#[test]
fn the_slot_of_a_doubt_is_free_again_once_that_is_given_up() {
    let session = &mut session();
    let slot_of_next = |session: &mut Session| {
        let (id, answer) = call(session, for_range());
        sent(session, MAIN);
        let slot = session.calls[&id].id.unwrap().slot;
        session.handle_answer(NOW, (MAIN, id), Outcome::Unknown, &[]);
        session.finish(id, Outcome::Outdated, &[]);
        (slot, Doubt::decode(&answer.wait().unwrap().1).unwrap())
    };
    let [(first, doubt), (second, _)] = [(); 2].map(|()| slot_of_next(session));
    session.give_up(doubt);
    assert_eq!([first, second, slot_of_next(session).0], [1, 2, 1]);
}

#[test]
fn a_call_that_a_busy_leader_refuses_is_sent_again() {
    let session = &mut session();
    let ((id, _answer), first) = (call(session, untyped()), sent(session, MAIN));
    session.handle_answer(NOW, (MAIN, id), Outcome::Busy, &[]);
    session.tick(NOW, MAIN);
    assert_eq!(sent(session, MAIN), first);
}

#[test]
fn only_a_command_with_an_id_is_sent_again_and_its_doubt_is_never_forgotten() {
    let session = &mut session();
    let ((id, typed), first) = (call(session, command()), sent(session, MAIN));
    let ((_, raw), _) = (call(session, Sending { group: GroupId(2), ..untyped() }), sent(session, MAIN));
    session.handle_loss(NOW, MAIN);
    assert_eq!((raw.wait().unwrap().0, sent(session, MAIN)), (Outcome::Unknown, first));
    session.handle_answer(NOW, (MAIN, id), Outcome::NoSpace, &[]);
    assert_eq!(typed.wait().unwrap().0, Outcome::Unknown, "the first sending may have been applied");
    let (unanswered, _, unsent) = (call(session, command()), sent(session, MAIN), call(session, command()));
    session.tick(TIMEOUT, MAIN);
    assert_eq!(
        [unanswered, unsent].map(|(_, answer)| answer.wait().unwrap().0),
        [Outcome::Unknown, Outcome::Refused]
    );
    let under_way = session.connections.outbox(MAIN).unwrap().under_way;
    assert_eq!((session.bytes, under_way, &session.slots), (0, 0, &(1, vec![1])));
}

#[test]
fn a_write_in_doubt_keeps_its_id_and_its_slot_when_its_range_has_changed() {
    let session = &mut session();
    let ((id, answer), _) = (call(session, for_range()), sent(session, MAIN));
    let without_place = |call: &OpenCall| {
        let mut bytes = call.request.bytes.clone();
        request::set_place(&mut bytes, None);
        bytes
    };
    let first = without_place(&session.calls[&id]);
    session.handle_loss(NOW, MAIN);
    sent(session, MAIN);
    session.handle_answer(NOW, (MAIN, id), Outcome::Outdated, &[]);
    let (outcome, doubt) = answer.wait().unwrap();
    let (other, _answer) = call(session, for_range());
    let (again, answer) = call(session, Sending { doubt: Doubt::decode(&doubt), ..for_range() });
    sent(session, MAIN);
    assert_eq!((outcome, without_place(&session.calls[&again])), (Outcome::Outdated, first));
    assert_eq!(session.calls[&other].id.unwrap().slot, 2);
    session.handle_answer(NOW, (MAIN, again), Outcome::NoSpace, &[]);
    assert_eq!(answer.wait().unwrap().0, Outcome::Unknown);
}

#[test]
fn writes_turn_to_their_leader_in_their_order_and_come_back_if_it_fails() {
    let session = &mut session();
    let (first, _answer) = call(session, for_range());
    let leader = name_leader(session, NOW).unwrap();
    let (second, _answer) = call(session, for_range());
    sent(session, MAIN);
    session.connections.handle_greeting(leader, Waker::noop().clone());
    session.handle_abilities(leader, TAKES_NUMBERED);
    let (third, answer) = call(session, for_range());
    let (renewal, _answer) = call(session, Sending { is_urgent: true, ..for_range() });
    assert!(!sent(session, leader).is_empty(), "a renewal waits for no other write");
    session.handle_answer(NOW, (leader, renewal), Outcome::Done, &[]);
    for earlier in [first, second] {
        assert_eq!([MAIN, leader].map(|connection| sent(session, connection)), [[]; 2]);
        session.handle_answer(NOW, (MAIN, earlier), Outcome::Done, &[]);
    }
    let at_leader = sent(session, leader);
    session.handle_loss(NOW, leader);
    assert!(!at_leader.is_empty() && sent(session, MAIN) == at_leader);
    session.handle_answer(NOW, (leader, third), Outcome::NoSpace, &[]);
    session.handle_answer(NOW, (MAIN, third), Outcome::Done, &[]);
    assert_eq!(answer.wait().unwrap().0, Outcome::Done);
    assert_eq!([NOW, TIMEOUT].map(|now| name_leader(session, now).is_some()), [false, true]);
}

#[test]
fn a_raw_command_is_sent_again_only_if_no_later_one_was_applied() {
    for (second_outcome, is_repeated) in [(Outcome::Busy, true), (Outcome::Done, false)] {
        let session = &mut session();
        let [(first, answer), (second, _answer)] = [(); 2].map(|()| call(session, untyped()));
        let both = sent(session, MAIN);
        session.handle_answer(NOW, (MAIN, first), Outcome::Busy, &[]);
        session.tick(NOW, MAIN);
        assert_eq!(sent(session, MAIN), [], "the second may still be applied");
        session.handle_answer(NOW, (MAIN, second), second_outcome, &[]);
        session.tick(NOW, MAIN);
        assert_eq!(sent(session, MAIN), if is_repeated { both } else { Vec::new() });
        assert!(is_repeated || answer.wait().unwrap().0 == Outcome::Refused);
    }
}

#[test]
fn a_read_that_has_passed_a_write_is_repeated_behind_it() {
    let session = &mut session();
    let (write, _answer) = call(session, command());
    let (read, answer) = call(session, Sending { is_write: false, ..command() });
    let both = sent(session, MAIN);
    session.handle_answer(NOW, (MAIN, write), Outcome::Refused, &[]);
    session.handle_answer(NOW, (MAIN, read), Outcome::Done, b"before");
    assert_eq!(sent(session, MAIN), []);
    session.tick(NOW, MAIN);
    assert_eq!(sent(session, MAIN), both);
    session.handle_answer(NOW, (MAIN, read), Outcome::Done, b"after");
    assert_eq!(answer.wait(), Some((Outcome::Done, b"after".to_vec())));
}

#[test]
fn a_write_that_has_waited_behind_others_outlives_its_connection() {
    let session = &mut session();
    let [(first, _answer), (second, answer)] = [(); 2].map(|()| call(session, command()));
    sent(session, MAIN);
    session.handle_answer(TIMEOUT, (MAIN, first), Outcome::Done, &[]);
    session.handle_loss(TIMEOUT, MAIN);
    assert!(!sent(session, MAIN).is_empty());
    session.handle_answer(TIMEOUT, (MAIN, second), Outcome::Done, &[]);
    assert_eq!(answer.wait().unwrap().0, Outcome::Done);
}

#[test]
fn only_a_large_write_that_silences_each_node_gets_more_time_until_it_has_ended() {
    for (bytes, factors) in [(0, [1_u32, 1, 1]), (OUT_BYTES, [1, 2, 4])] {
        let (session, mut request) = (&mut session(), command());
        request.bytes.resize(request.bytes.len() + bytes, 0);
        let (id, _answer) = call(session, request);
        for factor in factors {
            // A connection that closes does not count.
            sent(session, MAIN);
            session.handle_loss(NOW, MAIN);
            sent(session, MAIN);
            assert_eq!(session.patience(), SILENCE * factor);
            session.note_silence(MAIN);
            session.handle_loss(NOW, MAIN);
        }
        sent(session, MAIN);
        session.handle_answer(NOW, (MAIN, id), Outcome::Done, &[]);
        assert_eq!(session.patience(), SILENCE);
    }
}

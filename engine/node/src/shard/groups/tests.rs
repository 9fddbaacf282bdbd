//! The groups without a shard: requests in, answers out.

use std::time::Duration;

use super::intake::leading::UNAPPLIED_MAX;
use super::replica::reading::SERVED_BYTES_MAX;
use crate::request::Kind::{Read, Write};
use crate::request::Outcome::{Done, Refused, Unknown};
use crate::request::{Class, Purpose, ReplyTo, Ticket};
use crate::shard::fixtures::Parts;

const MOMENT: Duration = Duration::from_millis(50);

#[test]
fn a_write_is_answered_once_it_is_durable_and_reads_keep_their_places() {
    let mut parts = Parts::leading();
    parts.disk.hold(true);
    [Write, Read, Write].into_iter().zip(1..).for_each(|(kind, call)| parts.request(kind, call));
    parts.pass(MOMENT);
    assert_eq!(parts.answers(), []);
    assert!(parts.groups.owes_answers());
    parts.disk.hold(false);
    parts.disk.release_all();
    parts.pass(MOMENT);
    assert_eq!(parts.answers(), [(1, Done, Some(1)), (2, Done, Some(1)), (3, Done, Some(2))]);
    assert!(!parts.groups.owes_answers());
}

#[test]
fn a_leader_whose_store_lags_holds_further_writes() {
    let mut parts = Parts::leading();
    let number = parts.groups.number_of(raft::GroupId(1)).unwrap();
    parts.groups[number].await_blocks();
    for call in 1..=UNAPPLIED_MAX {
        parts.request(Write, call);
        if call % 1024 == 0 {
            parts.pass(MOMENT);
        }
    }
    let last = parts.groups[number].raft().last();
    parts.request(Write, 0);
    parts.pass(MOMENT);
    assert_eq!((parts.groups[number].raft().last(), parts.answers().len()), (last, 0));
    parts.groups[number].blocks_are_loaded();
    parts.groups.mark_dirty(number);
    parts.pass(4 * MOMENT);
    assert_eq!(parts.answers().last(), Some(&(0, Done, Some(UNAPPLIED_MAX + 1))));
}

#[test]
fn a_request_waits_for_the_start_and_for_a_leader() {
    let mut parts = Parts::new(1, 1);
    parts.request(Write, 1);
    parts.pass(MOMENT);
    assert_eq!(parts.answers(), []);
    parts.start_groups();
    parts.pass(Duration::from_secs(2));
    assert_eq!(parts.answers(), [(1, Done, Some(1))]);
}

#[test]
fn at_its_deadline_an_appended_write_is_unknown_and_a_held_one_is_refused() {
    let (mut appended, mut held) = (Parts::leading(), Parts::new(1, 1));
    appended.disk.hold(true);
    for parts in [&mut appended, &mut held] {
        parts.request(Write, 1);
        parts.pass(Duration::from_secs(2));
        parts.groups.expire(&mut parts.turn, false);
        parts.groups.expire_unstarted(&mut parts.turn);
    }
    assert_eq!((appended.answers(), held.answers()), (vec![(1, Unknown, None)], vec![(1, Refused, None)]));
}

#[test]
fn portions_of_independent_reads_starve_no_ordered_read() {
    let ticket = Ticket::new(runtime::SocketId::NONE, 0, Purpose::Query);
    let independent = ReplyTo::Client(Ticket { class: Class::IndependentRead, ..ticket });
    let count = 4 * SERVED_BYTES_MAX / size_of::<u64>();
    let first_turn = |mut parts: Parts| {
        (0..count).for_each(|_| parts.request_of(Read, independent));
        parts.pass(Duration::from_millis(10));
        let mut answered = Vec::new();
        parts.turn.answers.drain(|to, _, _| answered.push(to));
        answered
    };
    assert!((1..count).contains(&first_turn(Parts::leading()).len()), "they take several portions");
    let mut parts = Parts::leading();
    parts.request(Read, 1);
    assert!(first_turn(parts).contains(&ReplyTo::Handle { call: 1 }));
}

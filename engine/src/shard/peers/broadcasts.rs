//! Broadcasts that wait for answers. Every shard of every node adds its counts to a broadcast's answer.

use std::collections::HashMap;

use raft::Time;

use crate::resp::SubscriberCounts;
use crate::shard::answers::Answers;
use crate::shard::request::{Outcome, ReplyTo};

/// How far a broadcast goes beyond this shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reach {
    /// To the other shards of this node.
    pub(crate) shards: bool,
    /// To all other nodes.
    pub(crate) nodes: bool,
}

impl Reach {
    pub(crate) const EVERYWHERE: Reach = Reach { shards: true, nodes: true };
}

/// The open broadcasts of a shard, by number.
#[derive(Default)]
pub(super) struct Broadcasts {
    next: u64,
    open: HashMap<u64, Open>,
    /// Broadcasts that wait for a version of the setup on this shard: number, version, deadline.
    awaiting_setup: Vec<(u64, u64, Time)>,
}

struct Open {
    reply_to: ReplyTo,
    counts: SubscriberCounts,
    missing: usize,
}

impl Broadcasts {
    pub(super) fn next_number(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    /// Answers a broadcast once `missing` more parts have been added to `counts`.
    pub(super) fn open(
        &mut self,
        answers: &mut Answers,
        number: u64,
        reply_to: ReplyTo,
        counts: SubscriberCounts,
        missing: usize,
    ) {
        if missing == 0 {
            answers.push(reply_to, Outcome::Done, |out| out.extend_from_slice(&counts.encode()));
        } else {
            self.open.insert(number, Open { reply_to, counts, missing });
        }
    }

    /// Adds the part of a shard or a node. Empty bytes stand for a missing answer.
    pub(super) fn add(&mut self, answers: &mut Answers, number: u64, bytes: &[u8]) {
        let Some(Open { reply_to, mut counts, missing }) = self.open.remove(&number) else { return };
        counts.add(SubscriberCounts::decode(bytes).unwrap_or_default());
        self.open(answers, number, reply_to, counts, missing - 1);
    }

    /// Holds this shard's part back until it has `version` of the setup, or `until`.
    pub(super) fn await_setup(&mut self, number: u64, version: u64, until: Time) {
        self.awaiting_setup.push((number, version, until));
    }

    /// Adds this shard's part where the awaited setup is in force, or the time is up.
    pub(super) fn confirm_setup(&mut self, answers: &mut Answers, now: Time, in_force: u64) {
        let due =
            self.awaiting_setup.extract_if(.., |(_, version, until)| *version <= in_force || *until <= now);
        due.collect::<Vec<_>>().into_iter().for_each(|(number, ..)| self.add(answers, number, b""));
    }
}

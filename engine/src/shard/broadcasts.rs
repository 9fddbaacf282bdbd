//! What all shards of all nodes are told or asked ([`redis::Broadcast`]): each adds its part to the answer.
//!
//! Only shard 0 of each node surely has a link to every other node: what is for other nodes goes from there to theirs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use raft::Time;
use runtime::Disk;

use super::Shard;
use super::message::ShardMessage;
use super::request::{Outcome, ReplyTo};
use crate::level::CALLS;
use crate::resp::{Broadcast, SubscriberCounts};

/// What is asked of a node itself: `[version 1][2 broadcast]`, then the [broadcast](Broadcast::encode); the answer is a [count](SubscriberCounts::encode).
const BROADCAST: [u8; 2] = [1, 2];

/// A node that does not answer in time is left out.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// What another node has to say to all, if a question is that.
pub(super) fn heard(question: &[u8]) -> Option<Broadcast> {
    Broadcast::decode(question.strip_prefix(&BROADCAST)?)
}

/// How far something is to go beyond this shard.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reach {
    /// To the other shards of this node.
    pub(super) shards: bool,
    /// To all other nodes.
    pub(super) nodes: bool,
}

/// Answers that are being added up.
#[derive(Default)]
pub(super) struct Broadcasts {
    next: u64,
    waiting: HashMap<u64, Waiting>,
    /// Those that this shard answers once it has a version of the setup, or at a time.
    awaiting_setup: Vec<(u64, u64, Time)>,
}

struct Waiting {
    reply_to: ReplyTo,
    counts: SubscriberCounts,
    missing: usize,
}

impl<D: Disk> Shard<D> {
    /// Sends on its way what clients have to say to all.
    pub(super) fn broadcast_all(&mut self) {
        for (what, reply_to) in self.clients.take_broadcasts() {
            self.broadcast(&Arc::new(what), Reach { shards: true, nodes: true }, reply_to);
        }
    }

    /// Sends a message of a command that has taken effect. Nobody waits for an answer.
    pub(super) fn publish(&mut self, message: &[u8]) {
        if let Some(what) = Broadcast::decode(message) {
            self.broadcast(&Arc::new(what), Reach { shards: true, nodes: true }, ReplyTo::Nobody);
        }
    }

    /// Tells the clients of this shard, and all others within reach.
    pub(super) fn broadcast(&mut self, what: &Arc<Broadcast>, reach: Reach, reply_to: ReplyTo) {
        let counts = self.clients.on_broadcast(what);
        let number = self.broadcasts.next;
        self.broadcasts.next += 1;
        let mut missing = 0;
        if let Broadcast::AwaitSetup(version) = **what
            && self.clients.setup_in_force().version < version
            && !runtime::mutant!("setup.answered_early")
        {
            self.broadcasts.awaiting_setup.push((number, version, self.now + ANSWER_TIME));
            missing += 1;
        }
        let others = self.mesh.others(self.shard).filter(|_| reach.shards);
        for shard in others {
            let reply_to = ReplyTo::Shard { shard: self.shard, number };
            let also_nodes = reach.nodes && shard == 0;
            self.mesh.send(shard, ShardMessage::Broadcast { what: Arc::clone(what), also_nodes, reply_to });
            missing += 1;
        }
        if reach.nodes && self.shard == 0 {
            missing += self.tell_nodes(what, number);
        }
        if missing == 0 {
            return self.answers.push(reply_to, Outcome::Done, |out| out.extend_from_slice(&counts.encode()));
        }
        self.broadcasts.waiting.insert(number, Waiting { reply_to, counts, missing });
    }

    /// Answers those who wait for a setup that is in force now, or have waited long enough.
    pub(super) fn confirm_setup(&mut self) {
        let (in_force, now) = (self.clients.setup_in_force().version, self.now);
        let due = self
            .broadcasts
            .awaiting_setup
            .extract_if(.., |(_, version, until)| *version <= in_force || *until <= now);
        due.collect::<Vec<_>>().into_iter().for_each(|(number, ..)| self.add_counts(number, b""));
    }

    /// Tells every other node that is there, and answers how many.
    fn tell_nodes(&mut self, what: &Broadcast, number: u64) -> usize {
        if self.directory.allows(&CALLS).is_err() {
            return 0;
        }
        let question = [&BROADCAST[..], &what.encode()].concat();
        self.ask_nodes(&question, ANSWER_TIME, |_| ReplyTo::Counts { number })
    }

    /// A shard or a node has answered; without bytes: it has not.
    pub(super) fn add_counts(&mut self, number: u64, bytes: &[u8]) {
        let Some(waiting) = self.broadcasts.waiting.get_mut(&number) else { return };
        waiting.counts.add(SubscriberCounts::decode(bytes).unwrap_or_default());
        waiting.missing -= 1;
        if waiting.missing == 0
            && let Some(Waiting { reply_to, counts, .. }) = self.broadcasts.waiting.remove(&number)
        {
            self.answers.push(reply_to, Outcome::Done, |out| out.extend_from_slice(&counts.encode()));
        }
    }
}

//! Broadcasts: messages and questions to the clients of all shards of all nodes. Every shard adds its counts to the answer.
//! Between nodes they go through shard 0.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use raft::Time;
use redis::{Broadcast, SubscriberCounts};

use super::ranks::{Early, Ranks};
use crate::clients::Clients;
use crate::clients::connection::errors::UNCONFIRMED;
use crate::clients::front::Message;
use node::request::ReplyTo;
use node::shard::front::Host;

/// A node that does not answer a broadcast within this time is left out.
const BROADCAST_TIME: Duration = Duration::from_secs(1);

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
pub(crate) struct Broadcasts {
    next: u64,
    open: HashMap<u64, Open>,
    /// Broadcasts that wait for a version of the setup on this shard: number, version, deadline.
    awaiting_setup: Vec<(u64, u64, Time)>,
    pub(crate) ranks: Ranks,
}

struct Open {
    reply_to: ReplyTo,
    counts: SubscriberCounts,
    /// The parts that are still to come.
    missing: usize,
    /// The parts with counts that a PUBLISH still needs: those of this node's shards and a quorum of nodes.
    needed: usize,
    /// The parts with counts that a message to other nodes needs to have reached all of them.
    unconfirmed: usize,
}

impl Clients {
    /// Tells this shard's clients, and all others within `reach`.
    pub(crate) fn broadcast(
        &mut self,
        host: &mut Host<'_>,
        what: &Arc<Broadcast>,
        reach: Reach,
        reply_to: ReplyTo,
    ) {
        match **what {
            Broadcast::Clients { .. } if reach.shards => self.queue_cluster_survey(what, reach, reply_to),
            _ => self.begin_broadcast(host, what, reach, reply_to),
        }
    }

    /// The same, without regard to connections that change their shards.
    pub(crate) fn begin_broadcast(
        &mut self,
        host: &mut Host<'_>,
        what: &Arc<Broadcast>,
        reach: Reach,
        reply_to: ReplyTo,
    ) {
        let mut counts = match **what {
            Broadcast::KillScripts => {
                let at_leaders = host.kill_scripts(&crate::clients::connection::errors::killed());
                SubscriberCounts::received(at_leaders + self.cross_group.transactions.kill_scripts())
            }
            Broadcast::Clients { asker, ref words } => {
                let answer = redis::clients_ask(asker, words)
                    .map(|ask| self.on_clients_ask(&ask, reply_to, host.actions()));
                answer.map(|(lines, count)| SubscriberCounts::listed(lines, count)).unwrap_or_default()
            }
            Broadcast::Several(_, Some(_)) => SubscriberCounts::default(),
            _ => self.on_broadcast(what),
        };
        let broadcasts = &mut self.messaging.open_broadcasts;
        let (number, deadline, mut missing) =
            (broadcasts.take_number(), self.connections.now + BROADCAST_TIME, 0);
        if let Broadcast::AwaitSetup(version) = **what
            && host.setup().version < version
            && !runtime::mutant!("setup.answered_early")
        {
            broadcasts.awaiting_setup.push((number, version, deadline));
            missing += 1;
        }
        let mut due = Vec::new();
        if let Broadcast::Several(_, Some(rank)) = **what {
            let may_wait =
                self.messaging.channels.counts() != [0; 3] && !runtime::mutant!("messages.rank_ignored");
            due = broadcasts.ranks.add(rank, (Arc::clone(what), number), self.connections.now, may_wait);
            missing += 1;
        }
        for shard in host.other_shards().filter(|_| reach.shards) {
            let reach = Reach { shards: false, nodes: reach.nodes && shard == 0 };
            host.send(
                shard,
                Message::Broadcast(Arc::clone(what), reach, ReplyTo::Shard { shard: self.shard, number }),
            );
            missing += 1;
        }
        let needs_quorum = reach.nodes && matches!(**what, Broadcast::Publish { .. });
        let mut needed = if needs_quorum { missing } else { 0 };
        let mut unconfirmed = 0;
        if reach.nodes && self.shard == 0 {
            needed += if needs_quorum { host.others_in_quorum() } else { 0 };
            let is_message = matches!(
                **what,
                Broadcast::Publish { .. } | Broadcast::Several(..) | Broadcast::Invalidate { .. }
            );
            if is_message {
                unconfirmed = missing + self.directory.nodes.all().len().saturating_sub(1);
            }
            let question = if is_message { self.stamped(what.encode()) } else { what.encode() };
            // A slow node gets a message too, and the publisher does not wait for it. Its subscribers could get a ranked
            // message after the next one of the same connection, so that waits.
            let keeps_order = |node: &_| {
                !matches!(**what, Broadcast::Several(_, Some(_))) || !self.shared.audience.has_any_at(*node)
            };
            let slow = is_message.then(|| host.slow_peer()).flatten().filter(keeps_order);
            if let (Some(node), Broadcast::Publish { sort, channel, .. }) = (slow, &**what) {
                counts.add(SubscriberCounts::received(
                    self.shared.audience.count_at(node, &(*sort, channel.clone())),
                ));
            }
            missing += host.ask_nodes_but(slow, number, &question, deadline);
        }
        self.messaging.open_broadcasts.keep(
            host,
            number,
            Open { reply_to, counts, missing, needed, unconfirmed },
        );
        self.deliver(host, due);
    }

    /// Gives this shard's subscribers the messages whose rank has come, and confirms them.
    pub(crate) fn deliver(&mut self, host: &mut Host<'_>, due: Vec<Early>) {
        for Early { messages, number, .. } in due {
            let counts = self.on_broadcast(&messages);
            self.on_broadcast_part(host, number, &counts.encode());
        }
    }

    /// Adds a part to an open broadcast. A message that ends without some node is followed by a probe.
    pub(crate) fn on_broadcast_part(&mut self, host: &mut Host<'_>, number: u64, bytes: &[u8]) {
        if self.messaging.open_broadcasts.add(host, number, bytes) {
            self.probe(host, true);
        }
    }
}

impl Broadcasts {
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    /// The number for a new question.
    pub(crate) fn take_number(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    /// Answers a broadcast that has all its parts, and keeps any other.
    fn keep(&mut self, host: &mut Host<'_>, number: u64, open: Open) {
        if open.missing > 0 {
            self.open.insert(number, open);
        } else if open.needed > 0 && host.closes_connections() && !runtime::mutant!("messages.need_no_quorum")
        {
            host.answer(open.reply_to, UNCONFIRMED);
        } else {
            host.answer(open.reply_to, &open.counts.encode());
        }
    }

    /// Adds the part of a shard or a node. Empty bytes stand for a missing answer. True: this was the last part of a message
    /// that some node has not confirmed.
    fn add(&mut self, host: &mut Host<'_>, number: u64, bytes: &[u8]) -> bool {
        let Some(mut open) = self.open.remove(&number) else { return false };
        if let Some(counts) = SubscriberCounts::decode(bytes) {
            open.counts.add(counts);
            open.needed = open.needed.saturating_sub(1);
            open.unconfirmed = open.unconfirmed.saturating_sub(1);
        }
        open.missing -= 1;
        let is_unconfirmed = open.missing == 0 && open.unconfirmed > 0;
        self.keep(host, number, open);
        is_unconfirmed
    }

    /// Adds this shard's part where the awaited setup is in force, or the time is up.
    pub(crate) fn confirm_setup(&mut self, host: &mut Host<'_>, now: Time) {
        let in_force = host.setup().version;
        let due =
            self.awaiting_setup.extract_if(.., |(_, version, until)| *version <= in_force || *until <= now);
        due.collect::<Vec<_>>().into_iter().for_each(|(number, ..)| _ = self.add(host, number, b""));
    }
}

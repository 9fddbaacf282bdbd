//! What clients get without a command: published messages, keyspace events and invalidations, from any shard of any node.

pub(super) mod broadcasts;
pub(super) mod caches;
pub(super) mod carried;
mod catching_up;
pub(super) mod event_order;
mod lapses;
pub(super) mod notices;
pub(super) mod ranks;
pub(super) mod relay;
pub(super) mod sentinel;
pub(super) mod subscriptions;

use std::collections::BTreeSet;
use std::sync::Arc;

use node::request::ReplyTo;
use node::shard::front::Host;
use node::shard::settings::ShardSettings;
use raft::GroupId;
use redis::{Broadcast, Channels};
use runtime::SocketId;

use super::Clients;
use super::connection::Connection;
use broadcasts::{Broadcasts, Reach};
use catching_up::CatchUps;
use event_order::EventOrder;
use relay::Relay;
use subscriptions::Telling;

/// A shard's subscriptions, and the messages on their way.
pub(super) struct Messaging {
    announced: sentinel::Announced,
    /// The subscriptions.
    channels: Channels<SocketId>,
    event_order: EventOrder,
    /// The groups whose last notice has come, until they are retired.
    emptied: BTreeSet<GroupId>,
    gaps: lapses::Gaps,
    pub(super) catch_ups: CatchUps,
    open_broadcasts: Broadcasts,
    relay: Relay,
    telling: Telling,
    /// The broadcasts that the next turn begins.
    broadcasts: Vec<(Broadcast, ReplyTo)>,
}

impl Messaging {
    pub(super) fn new(settings: &ShardSettings) -> Messaging {
        Messaging {
            announced: sentinel::Announced::default(),
            channels: Channels::default(),
            event_order: EventOrder::default(),
            emptied: BTreeSet::new(),
            gaps: lapses::Gaps::default(),
            catch_ups: CatchUps::default(),
            open_broadcasts: Broadcasts::default(),
            relay: Relay::new(settings),
            telling: Telling::default(),
            broadcasts: Vec::new(),
        }
    }

    /// The numbers of channels, patterns and shard channels with subscribers.
    pub(super) fn channel_counts(&self) -> [usize; 3] {
        self.channels.counts()
    }

    pub(super) fn queue(&mut self, broadcasts: impl IntoIterator<Item = (Broadcast, ReplyTo)>) {
        self.broadcasts.extend(broadcasts);
    }

    /// Queues those of a client's broadcasts whose earlier commands are answered.
    #[inline]
    pub(super) fn queue_due(&mut self, client: &mut Connection, holds_messages: bool) {
        while let Some((reply, broadcast)) = client.next_broadcast(holds_messages) {
            self.broadcasts.push((broadcast, ReplyTo::part(client.socket, reply, 0)));
        }
        client.carried.send_due(
            client.socket,
            &client.replies,
            self.open_broadcasts.len(),
            &mut self.broadcasts,
        );
    }

    pub(super) fn queued(&self) -> &[(Broadcast, ReplyTo)] {
        &self.broadcasts
    }

    /// Notes that the subscriptions of another shard have changed.
    pub(super) fn note_subscriptions(&mut self) {
        self.telling.has_news = true;
    }

    /// Whether subscriptions have changed since the last call.
    pub(super) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.telling.has_news)
    }

    pub(super) fn has_more(&self) -> bool {
        !self.broadcasts.is_empty() || self.telling.has_news || self.catch_ups.has_more
    }
}

impl Clients {
    /// Begins the queued broadcasts.
    pub(super) fn send_broadcasts(&mut self, host: &mut Host<'_>) {
        self.messaging
            .broadcasts
            .extend(self.connections.for_nodes.drain(..).map(|what| (what, ReplyTo::Nobody)));
        for (what, reply_to) in std::mem::take(&mut self.messaging.broadcasts) {
            self.broadcast(host, &Arc::new(what), Reach::EVERYWHERE, reply_to);
        }
    }

    /// Handles another front's answer to question `number`.
    pub(super) fn on_answer_of_front(&mut self, host: &mut Host<'_>, number: u64, answer: &[u8]) {
        self.messaging.relay.on_answer(number, answer);
        self.messaging.telling.on_answer(number, answer);
        self.on_broadcast_part(host, number, answer);
    }

    /// Ends the waits whose time is up, and sends the probes and counts that are due.
    pub(super) fn review_messages(&mut self, host: &mut Host<'_>) {
        self.probe(host, false);
        self.review_counts(host);
        self.follow_lapses();
        self.follow_side();
        let overdue = self.messaging.open_broadcasts.ranks.take_overdue(self.connections.now);
        self.deliver(host, overdue);
        self.messaging
            .event_order
            .take_overdue(self.connections.now)
            .iter()
            .for_each(|event| self.publish_event(event));
        self.confirm_setup(host);
    }

    /// Answers the broadcasts that have waited for the setup which is in force.
    pub(super) fn confirm_setup(&mut self, host: &mut Host<'_>) {
        self.messaging.open_broadcasts.confirm_setup(host, self.connections.now);
    }
}

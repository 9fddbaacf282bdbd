//! The messages of scripts and transactions. They come with the group's answer, and the client's node sends them like those of
//! PUBLISH: after the connection's earlier commands have their answers, and before the reply leaves.
//!
//! An answer comes once, whatever becomes of the leader, and so do its messages. Their rank keeps the order between connections
//! (`ranks.rs`).

use std::borrow::Cow;
use std::collections::BTreeMap;

use redis::activity::script_lines;
use redis::{Broadcast, Carrying, ClientsAsk, ClusterView};
use runtime::SocketId;

use crate::clients::Clients;
use crate::clients::connection::replies::ReplyQueue;
use node::request::{Outcome, Purpose, ReplyTo, Ticket};

/// Messages follow unconfirmed ones of their connection only below this number of open broadcasts on the shard, and within these
/// bytes. More could overfill the links, which would lose them.
const UNDER_WAY_MAX: usize = 128;
const UNDER_WAY_BYTES_MAX: usize = 32 << 10;

/// An answer whose reply waits for its messages.
struct Held {
    to: Ticket,
    reply: Vec<u8>,
    /// `None`: they are on their way.
    messages: Option<Broadcast>,
    /// Their group, if they have a rank.
    group: Option<u32>,
    bytes: usize,
}

/// The held answers of one connection, by reply number.
#[derive(Default)]
pub(crate) struct Carried {
    held: BTreeMap<u64, Held>,
    bytes: usize,
}

impl Carried {
    /// The memory of the held answers.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds to `out` the messages before which no reply is open, but for those of the same group that are on their way. The shard has
    /// `open` broadcasts beside those in `out`.
    #[inline]
    pub(crate) fn send_due(
        &mut self,
        socket: SocketId,
        replies: &ReplyQueue,
        open: usize,
        out: &mut Vec<(Broadcast, ReplyTo)>,
    ) {
        if self.held.is_empty() {
            return;
        }
        let (mut from, mut before, mut bytes) = (replies.first(), None::<Option<u32>>, 0);
        for (&reply, held) in &mut self.held {
            bytes += held.bytes;
            let has_room = open + out.len() < UNDER_WAY_MAX && bytes <= UNDER_WAY_BYTES_MAX;
            let may_follow = before.is_none_or(|group| group.is_some() && group == held.group && has_room);
            let is_early = !may_follow || (from..reply).any(|earlier| replies.is_open(earlier));
            if is_early && !runtime::mutant!("messages.sent_on_arrival") {
                return;
            }
            out.extend(
                held.messages.take().map(|messages| {
                    (messages, ReplyTo::Client(Ticket::new(socket, reply, Purpose::Messages)))
                }),
            );
            (from, before) = (reply + 1, Some(held.group));
        }
    }

    /// The messages that are not sent yet, in their order.
    pub(crate) fn into_unsent(self) -> impl Iterator<Item = Broadcast> {
        self.held.into_values().filter_map(|held| held.messages)
    }
}

impl Clients {
    /// Takes an answer that carries counts or messages. The messages of a client that has left are sent at once, for its command has taken effect.
    #[cold]
    pub(crate) fn on_carrying_answer(&mut self, to @ Ticket { socket, reply, .. }: Ticket, answer: &[u8]) {
        let Some(carried) = Carrying::decode(answer) else {
            return self.on_answer(to, Outcome::Unknown, Cow::Borrowed(&[]));
        };
        self.shared.call_statistics(self.shard).add_encoded(carried.calls);
        if !carried.monitored.is_empty() && self.view.has_monitors() {
            let mut lines = Vec::new();
            script_lines(self.view.unix_time(), &carried, &mut lines);
            self.connections.forward(ClientsAsk::Monitor(lines));
        }
        if let Some(index) = self.connections.find(socket).filter(|_| !carried.monitored.is_empty()) {
            self.caches.correct_guess(self.connections[index].session.id, reply, &carried);
        }
        let Carrying { messages, reply: rest, .. } = carried;
        let Some(messages) = messages else {
            return self.on_answer(to, Outcome::Done, Cow::Borrowed(rest));
        };
        let Some(index) = self.connections.find(socket) else {
            return self.messaging.broadcasts.push((messages, ReplyTo::Nobody));
        };
        let (client, bytes) = (&mut self.connections[index], answer.len());
        let group = if let Broadcast::Several(_, Some(rank)) = messages { Some(rank.group) } else { None };
        client.carried.bytes += bytes;
        client
            .carried
            .held
            .insert(reply, Held { to, reply: rest.to_vec(), messages: Some(messages), group, bytes });
        if self.has_groups {
            client.carried.send_due(
                socket,
                &client.replies,
                self.messaging.open_broadcasts.len(),
                &mut self.messaging.broadcasts,
            );
            // Messages that wait for another group give up their rank. Else two pipelines could wait for each other.
            if let Some(Held { messages: Some(messages), group, .. }) = client.carried.held.get_mut(&reply) {
                *group = None;
                self.messaging
                    .broadcasts
                    .extend(messages.give_up_rank().map(|empty| (empty, ReplyTo::Nobody)));
            }
        }
        self.connections.touch(index);
    }

    /// Lets a reply go whose messages have been sent.
    #[cold]
    pub(crate) fn on_messages_sent(&mut self, socket: SocketId, reply: u64) {
        let Some(index) = self.connections.find(socket) else { return };
        let carried = &mut self.connections[index].carried;
        let Some(held) = carried.held.remove(&reply) else { return };
        carried.bytes -= held.bytes;
        self.on_answer(held.to, Outcome::Done, Cow::Owned(held.reply));
    }
}

//! The messages of scripts and transactions. They come with the group's answer, and the client's node sends them like those of
//! PUBLISH: after the connection's earlier commands have their answers, and before the reply leaves.
//!
//! An answer comes once, whatever becomes of the leader, and so do its messages.

use std::borrow::Cow;
use std::collections::BTreeMap;

use redis::{Broadcast, Carrying};
use runtime::SocketId;

use super::Clients;
use super::replies::ReplyQueue;
use node::request::{Outcome, ReplyTo};

/// The `part` of the answer which says that the messages of a reply have been sent.
pub(super) const SENT: u32 = ReplyTo::LOOKUP - ReplyTo::SPECULATIVE - 1;

/// An answer whose reply waits for its messages.
struct Held {
    part: u32,
    reply: Vec<u8>,
    /// `None`: they are on their way.
    messages: Option<Broadcast>,
    bytes: usize,
}

/// The held answers of one connection, by reply number.
#[derive(Default)]
pub(super) struct Carried {
    held: BTreeMap<u64, Held>,
    bytes: usize,
}

impl Carried {
    /// The memory of the held answers.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes the next messages with their reply's number, if no earlier reply is open.
    #[inline]
    pub(super) fn take_due(&mut self, replies: &ReplyQueue) -> Option<(u64, Broadcast)> {
        if self.held.is_empty() {
            return None;
        }
        let is_early = |reply: u64| replies.first_open().is_some_and(|open| open < reply);
        let (reply, held) = self.held.iter_mut().next()?;
        if is_early(*reply) && !runtime::mutant!("messages.sent_on_arrival") {
            return None;
        }
        Some((*reply, held.messages.take()?))
    }

    /// The messages that are not sent yet, in their order.
    pub(super) fn into_unsent(self) -> impl Iterator<Item = Broadcast> {
        self.held.into_values().filter_map(|held| held.messages)
    }
}

impl Clients {
    /// Takes an answer that carries counts or messages. The messages of a client that has left are sent at once, for its command has taken effect.
    #[cold]
    pub(super) fn on_carrying_answer(&mut self, socket: SocketId, reply: u64, part: u32, answer: &[u8]) {
        let Some(Carrying { calls, messages, reply: rest }) = Carrying::decode(answer) else {
            return self.on_answer(socket, reply, part, Outcome::Unknown, Cow::Borrowed(&[]));
        };
        self.shared.call_statistics(self.shard).add_encoded(calls);
        let Some(messages) = messages else {
            return self.on_answer(socket, reply, part, Outcome::Done, Cow::Borrowed(rest));
        };
        let Some(index) = self.connections.find(socket) else {
            return self.broadcasts.push((messages, ReplyTo::Nobody));
        };
        let (carried, bytes) = (&mut self.connections[index].carried, answer.len());
        carried.bytes += bytes;
        carried.held.insert(reply, Held { part, reply: rest.to_vec(), messages: Some(messages), bytes });
        self.connections.touch(index);
    }

    /// Lets a reply go whose messages have been sent.
    #[cold]
    pub(super) fn on_messages_sent(&mut self, socket: SocketId, reply: u64) {
        let Some(index) = self.connections.find(socket) else { return };
        let carried = &mut self.connections[index].carried;
        let Some(held) = carried.held.remove(&reply) else { return };
        carried.bytes -= held.bytes;
        self.on_answer(socket, reply, held.part, Outcome::Done, Cow::Owned(held.reply));
    }
}

//! The replies of one connection that wait for the messages which their answers have carried.

use std::collections::BTreeMap;

use node::request::{Purpose, ReplyTo, Ticket};
use redis::Broadcast;
use runtime::SocketId;

use super::replies::ReplyQueue;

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

    /// Holds the reply and the messages of an answer of `bytes`.
    pub(crate) fn hold(&mut self, to: Ticket, reply: Vec<u8>, messages: Broadcast, bytes: usize) {
        let group = if let Broadcast::Several(_, Some(rank)) = messages { Some(rank.group) } else { None };
        self.bytes += bytes;
        self.held.insert(to.reply, Held { to, reply, messages: Some(messages), group, bytes });
    }

    /// Has the messages of a reply [give up their rank](Broadcast::give_up_rank), unless they are on their way.
    pub(crate) fn give_up_rank(&mut self, reply: u64) -> Option<Broadcast> {
        let held = self.held.get_mut(&reply)?;
        let empty = held.messages.as_mut()?.give_up_rank();
        held.group = None;
        empty
    }

    /// Takes out a reply whose messages have been sent.
    pub(crate) fn release(&mut self, reply: u64) -> Option<(Ticket, Vec<u8>)> {
        let held = self.held.remove(&reply)?;
        self.bytes -= held.bytes;
        Some((held.to, held.reply))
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

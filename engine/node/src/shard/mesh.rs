//! The mailboxes of the other shards of this node.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::os::fd::OwnedFd;

use runtime::MailboxSender;

use super::message::ShardMessage;
use super::parcels::{AnswerParcel, RequestParcel};
use crate::request::{Offer, Outcome, Ticket};

/// The shards' mailboxes, and the messages for them. The limits of the clients' connections bound those.
#[derive(Default)]
pub(super) struct Mesh {
    shards: Vec<MailboxSender<ShardMessage>>,
    /// The number of connections shared out.
    connections: usize,
    /// For each shard: the messages that are not in its mailbox yet.
    queues: Vec<VecDeque<ShardMessage>>,
    /// The shards whose queues have messages.
    pending: Vec<u16>,
}

impl Mesh {
    pub(super) fn connect(&mut self, shards: Vec<MailboxSender<ShardMessage>>) {
        self.shards = shards;
    }

    /// Whether all shards have opened their data.
    pub(super) fn is_connected(&self) -> bool {
        !self.shards.is_empty()
    }

    /// Gives a client's connection to the next of some shards.
    /// It comes back if that shard's mailbox is full or not known yet.
    pub(super) fn share(&mut self, connection: OwnedFd, among: &[u16]) -> Option<OwnedFd> {
        self.connections += 1;
        let Some(to) = among
            .get(self.connections % among.len().max(1))
            .and_then(|shard| self.shards.get(usize::from(*shard)))
        else {
            return Some(connection);
        };
        match to.try_send(ShardMessage::Connection(connection)) {
            Err(ShardMessage::Connection(connection)) => Some(connection),
            _ => None,
        }
    }

    /// The queue for a shard, to which a message is about to be added.
    #[inline]
    fn queue(&mut self, shard: u16) -> &mut VecDeque<ShardMessage> {
        if self.queues.len() <= usize::from(shard) {
            self.queues.resize_with(usize::from(shard) + 1, VecDeque::new);
        }
        let queue = &mut self.queues[usize::from(shard)];
        if queue.is_empty() {
            self.pending.push(shard);
        }
        queue
    }

    /// Queues a request for the shard that owns its group. False: there is no such shard.
    pub(super) fn ask(&mut self, shard: u16, request: Offer<'_>) -> bool {
        if self.shards.len() <= usize::from(shard) {
            return false;
        }
        let (queue, bytes) = (self.queue(shard), request.1.encoded_bytes());
        match queue.back_mut() {
            Some(ShardMessage::Requests(parcel)) if parcel.has_room(bytes) => parcel.push(request, bytes),
            _ => {
                let mut parcel = RequestParcel::new();
                parcel.push(request, bytes);
                queue.push_back(ShardMessage::Requests(parcel));
            }
        }
        true
    }

    /// Queues an answer for the front of another shard.
    pub(super) fn answer(&mut self, shard: u16, ticket: Ticket, outcome: Outcome, bytes: Cow<'_, [u8]>) {
        let (queue, ticket) = (self.queue(shard), Ticket { origin: None, ..ticket });
        match queue.back_mut() {
            Some(ShardMessage::Answers(parcel)) if parcel.has_room(bytes.len()) => {
                parcel.push(ticket, outcome, bytes)
            }
            _ => {
                let mut parcel = AnswerParcel::new();
                parcel.push(ticket, outcome, bytes);
                queue.push_back(ShardMessage::Answers(parcel));
            }
        }
    }

    /// Queues a message for [`Mesh::flush`]. It stays queued while the mailbox is full.
    pub(super) fn send(&mut self, shard: u16, message: ShardMessage) {
        self.queue(shard).push_back(message);
    }

    /// Sends a message to every shard but `me`.
    pub(super) fn send_to_others(&mut self, me: u16, message: impl Fn() -> ShardMessage) {
        self.others(me).for_each(|shard| self.send(shard, message()));
    }

    /// Asks `shard` to checkpoint its groups. Its queue holds at most one such message.
    pub(super) fn ask_for_snapshots(&mut self, shard: u16) {
        let queue = self.queue(shard);
        if !queue.iter().any(|waiting| matches!(waiting, ShardMessage::TakeSnapshots)) {
            queue.push_back(ShardMessage::TakeSnapshots);
        }
    }

    /// Moves the queues into the mailboxes. True: a mailbox is full, and messages for it are left.
    #[inline]
    pub(super) fn flush(&mut self) -> bool {
        !self.pending.is_empty() && self.flush_pending()
    }

    fn flush_pending(&mut self) -> bool {
        self.pending.retain(|shard| {
            let (queue, to) = (&mut self.queues[usize::from(*shard)], self.shards.get(usize::from(*shard)));
            while let Some(message) = queue.pop_front() {
                if let Some(Err(message)) = to.map(|to| to.try_send(message)) {
                    queue.push_front(message);
                    return true;
                }
            }
            false
        });
        !self.pending.is_empty()
    }

    pub(super) fn others(&self, me: u16) -> impl Iterator<Item = u16> + use<> {
        let count = u16::try_from(self.shards.len()).expect("a node's shards are counted in 16 bits");
        (0..count).filter(move |shard| *shard != me)
    }
}

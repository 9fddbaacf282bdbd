//! The mailboxes of the other shards of this node.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;

use runtime::MailboxSender;

use super::message::ShardMessage;
use crate::request::RequestHead;

/// The shards' mailboxes, and a backlog of messages that did not fit into them.
/// The limits of the clients' connections bound the backlog.
#[derive(Default)]
pub(super) struct Mesh {
    shards: Vec<MailboxSender<ShardMessage>>,
    /// The number of connections shared out.
    connections: usize,
    backlog: VecDeque<(u16, ShardMessage)>,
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

    /// Sends a request to the shard that owns its group, at once if the backlog is empty.
    /// False: there is no such shard.
    pub(super) fn ask(&mut self, shard: u16, head: RequestHead, bytes: Vec<u8>) -> bool {
        let Some(to) = self.shards.get(usize::from(shard)) else { return false };
        let message = ShardMessage::Request { head, bytes };
        let full = if self.backlog.is_empty() { to.try_send(message).err() } else { Some(message) };
        self.backlog.extend(full.map(|message| (shard, message)));
        true
    }

    /// Queues a message for [`Mesh::flush`]. It stays in the backlog while the mailbox is full.
    pub(super) fn send(&mut self, shard: u16, message: ShardMessage) {
        self.backlog.push_back((shard, message));
    }

    /// Sends a message to every shard but `me`.
    pub(super) fn send_to_others(&mut self, me: u16, message: impl Fn() -> ShardMessage) {
        self.others(me).for_each(|shard| self.send(shard, message()));
    }

    /// Asks `shard` to checkpoint its groups. The backlog holds at most one such message for a shard.
    pub(super) fn ask_for_snapshots(&mut self, shard: u16) {
        let is_queued = |(to, waiting): &(u16, ShardMessage)| {
            *to == shard && matches!(waiting, ShardMessage::TakeSnapshots)
        };
        if !self.backlog.iter().any(is_queued) {
            self.send(shard, ShardMessage::TakeSnapshots);
        }
    }

    /// Moves the backlog into the mailboxes, in order. True: a mailbox is full, and messages are left.
    pub(super) fn flush(&mut self) -> bool {
        while let Some((shard, message)) = self.backlog.pop_front() {
            let Some(to) = self.shards.get(usize::from(shard)) else { continue };
            if let Err(message) = to.try_send(message) {
                self.backlog.push_front((shard, message));
                return true;
            }
        }
        false
    }

    pub(super) fn others(&self, me: u16) -> impl Iterator<Item = u16> + use<> {
        let count = u16::try_from(self.shards.len()).expect("a node's shards are counted in 16 bits");
        (0..count).filter(move |shard| *shard != me)
    }
}

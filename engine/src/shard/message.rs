//! Messages to a shard from other threads: the node's other shards, and users of the library.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use raft::{GroupId, Time};
use runtime::{MailboxSender, SocketId};

use super::request::{Kind, Outcome, ReplyTo, RequestHead};
use crate::completion::Completer;
use crate::members::Members;
use crate::resp::{Broadcast, ClientsAsk, FilesAsk};

/// The capacity of a shard's mailbox: a few turns' worth, so that a burst fits and a stuck shard soon causes
/// back-pressure.
pub(crate) const MAILBOX_MESSAGES_MAX: usize = 8192;

/// The answer of a call through the library.
pub(crate) type CallAnswer = (Outcome, Vec<u8>);

/// A message from another thread of this process.
pub(crate) enum ShardMessage {
    /// The mailboxes of all shards in shard order, this one's included. It is each shard's first message.
    Mesh(Vec<MailboxSender<ShardMessage>>),
    /// A client's connection from the port that all shards share. The driver takes it.
    Connection(OwnedFd),
    /// A request from another shard for a group of this one.
    Request { head: RequestHead, bytes: Vec<u8> },
    /// The answer to a request of this shard's client, from the shard that owns the group.
    Reply { socket: SocketId, reply: u64, part: u32, outcome: Outcome, bytes: Vec<u8> },
    /// A request of another shard's client about this shard's snapshot files.
    Files { ask: FilesAsk, client: (u16, SocketId), reply_to: ReplyTo },
    /// A request of another shard's client about this shard's connections.
    Clients { ask: ClientsAsk, reply_to: ReplyTo },
    /// A broadcast for this shard's clients. With `also_nodes`, this shard passes it on to the other nodes.
    Broadcast { what: Arc<Broadcast>, also_nodes: bool, reply_to: ReplyTo },
    /// Another shard's answer to broadcast `number`.
    Counts { number: u64, bytes: Vec<u8> },
    /// Notices for clients from a replica on another shard.
    Notices { group: GroupId, notices: Arc<[redis::notice::Notice]> },
    /// A call through the library.
    Call { group: GroupId, kind: Kind, deadline: Time, bytes: Vec<u8>, completer: Completer<CallAnswer> },
    /// The cluster has formed, or has added this node. The bytes are the forming record, which is durable.
    Formed(Vec<u8>),
    /// A new version of group 0's state, from shard 0.
    Members(Arc<Members>),
    /// Checkpoint every group and compact the log behind it (`ringraft snapshot take`).
    TakeSnapshots,
    /// Transfer all leaderships, then stop.
    Shutdown,
}

//! Messages to a shard from other threads: the node's other shards, and users of the library.

use std::any::Any;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use runtime::MailboxSender;
use snapshot::{FlushError, Step, Stepped};

use super::parcels::{AnswerParcel, RequestParcel};
use crate::app::rounds::Share;
use crate::members::Members;
use crate::request::calls::Call;
use crate::request::files::FilesRequest;

/// The capacity of a shard's mailbox, in which a burst of new connections fits. The limits of the senders' clients bound the parcels.
pub(crate) const MAILBOX_MESSAGES_MAX: usize = 8192;

/// A message from another thread of this process.
pub(crate) enum ShardMessage {
    /// The mailboxes of all shards in shard order, this one's included. It is each shard's first message.
    Mesh(Vec<MailboxSender<ShardMessage>>),
    /// A client's connection from the port that all shards share. The driver takes it.
    Connection(OwnedFd),
    /// A client's connection that another shard has served. The driver takes it.
    Relocated(Box<super::relocation::Relocated>),
    /// Requests of another shard for groups of this one.
    Requests(RequestParcel),
    /// Answers to requests of this shard's front.
    Answers(AnswerParcel),
    /// A request of another shard's client about this shard's snapshot files.
    Files(FilesRequest),
    /// A message from the front of another shard to this one's.
    Front(Box<dyn Any + Send>),
    /// Another shard's answer to question `number` of this shard's front.
    Part { number: u64, bytes: Vec<u8> },
    /// A step of another shard's compaction, for this one to run.
    Compact(StepId, Box<Step>),
    /// The result of a step that this shard has sent.
    Compacted(StepId, StepResult),
    /// A share of a round, for this shard to run.
    Share(ShareId, Box<dyn Share>),
    /// A share of one of this shard's rounds does long work, and has just run a slice.
    ShareWorks(ShareId),
    /// A share of one of this shard's rounds comes back.
    RanShare(RanShare),
    /// A call through the library.
    Call(Call),
    /// The cluster has formed, or has added this node. The bytes are the forming record, which is durable.
    Formed(Vec<u8>),
    /// A new version of group 0's state, from shard 0.
    Members(Arc<Members>),
    /// Shard 0 has got newer users and settings from a peer.
    Setup,
    /// Checkpoint every group and compact the log behind it (`ringraft snapshot take`).
    TakeSnapshots,
    /// Transfer all leaderships, then stop.
    Shutdown,
}

impl ShardMessage {
    /// How many requests or answers it is worth.
    pub(super) fn weight(&self) -> usize {
        match self {
            ShardMessage::Requests(parcel) => parcel.len(),
            ShardMessage::Answers(parcel) => parcel.len(),
            _ => 1,
        }
    }
}

/// Names a step of a compaction.
#[derive(Clone, Copy)]
pub(crate) struct StepId {
    pub(crate) owner: u16,
    pub(super) compaction: u64,
}

pub(crate) type StepResult = Box<Result<Stepped, FlushError>>;

/// Names a share of a round.
#[derive(Clone, Copy)]
pub(crate) struct ShareId {
    pub(crate) owner: u16,
    pub(crate) replica: usize,
    /// Its place among the round's shares.
    pub(crate) place: usize,
}

/// A share that has run.
pub(crate) struct RanShare {
    pub(crate) id: ShareId,
    /// The error is the message of a panic.
    pub(crate) share: Result<Box<dyn Share>, String>,
    pub(crate) took: Duration,
}

//! What a backup asks about the files of a group, and the answers.

use raft::GroupId;
use runtime::SocketId;
use snapshot::transfer::FilesAsk;
use snapshot::{Manifest, SnapshotName};

use super::ReplyTo;

/// A client: the shard that serves it, and its connection there.
pub(crate) type ClientId = (u16, SocketId);

/// A client's request about the files of a group.
#[derive(Clone, Copy)]
pub struct FilesRequest {
    /// What it asks.
    pub ask: FilesAsk,
    /// The client, for which files are kept.
    pub client: ClientId,
    /// Where the answer goes.
    pub reply_to: ReplyTo,
    /// Writes the answer in the client's protocol.
    pub encode: fn(FilesAnswer<'_>, &mut Vec<u8>),
}

/// The answer to a [`FilesRequest`].
pub enum FilesAnswer<'a> {
    /// A checkpoint will be taken.
    Requested,
    /// The files of the group's checkpoint, which are kept now.
    Listed(&'a Manifest),
    /// Bytes of a file.
    Read(&'a [u8]),
    /// The group has no checkpoint yet.
    NoCheckpoint(GroupId),
    /// The file was not listed for this client.
    NotKept(SnapshotName),
    /// The file was released while the read waited.
    Released(SnapshotName),
    /// A refusal that passes, with its reason.
    Later(String),
    /// Any other failure, with its reason.
    Failed(String),
}

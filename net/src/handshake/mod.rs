//! What a connection between nodes starts with: the caller's [`Hello`], the answer [`Welcome`] or
//! [`Refused`], and, while one of the two is not yet part of a cluster, the messages of [`crate::forming`].
//!
//! Messages are bounded, checksummed and a multiple of 16 bytes long, so the frames behind them are aligned.
//! The layout stands in `net/FORMAT.md`.

mod codec;
mod judge;
#[cfg(test)]
mod tests;

use raft::NodeId;

pub use codec::{HANDSHAKE_BYTES_MAX, HANDSHAKE_HEADER_BYTES, HANDSHAKE_MAGIC};
pub use judge::{Directory, KnownNode, Refusal, judge, judge_answer};

use crate::forming::Forming;
use crate::password::Password;
pub use crate::wire::{
    Address, AddressError, ClusterId, HANDSHAKE_VERSION, HOST_BYTES_MAX, HandshakeError, HandshakeFault,
};

/// The version of everything nodes say to each other: frames, the archives in them, and log entries. It is the feature level
/// of the cluster; this is the first, which every node speaks.
pub const FORMAT_VERSION: u16 = 1;

/// The newest version that this program speaks.
pub const FORMAT_VERSION_NEWEST: u16 = 5;

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Raft messages and entries, between two shards; the node with the lower id calls (a node that is to join a
    /// cluster calls whom it can).
    Raft,
    /// One snapshot; the sender calls.
    Snapshot,
    /// As `Raft`, from a node that runs on a copy of its data directory. Only another copy takes such a call:
    /// the original may still run.
    RaftOfCopy,
}

/// Who one end of a connection is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster it belongs to, or [`ClusterId::UNFORMED`].
    pub cluster_id: ClusterId,
    /// Its id.
    pub node: NodeId,
    /// Drawn when its data directory was born: another disk, another incarnation.
    pub incarnation: u64,
    /// Counts its starts: durable, one higher at each.
    pub boot: u64,
    /// The shard at this end.
    pub shard: u16,
    /// How many shards it has, fixed for ever when its directory was born.
    pub shard_count: u16,
    /// How many groups its cluster has, or, before forming, should have.
    pub group_count: u32,
    /// The version it speaks: its cluster's, as far as it knows. A caller that was refused for it says the next one, up to the newest
    /// of its program; who answers says the caller's.
    pub format_version: u16,
    /// How recent its knowledge of the members is: the index in group 0 of the newest change it has applied.
    pub directory_version: u64,
    /// Where clients reach its shard 0.
    pub client_address: Address,
}

/// The caller's first message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// What the connection is for.
    pub kind: Kind,
    /// Who calls.
    pub caller: Identity,
    /// The node the caller believes it has reached.
    pub wanted: NodeId,
    /// The shard the caller believes it has reached.
    pub wanted_shard: u16,
}

/// The answer to a welcome caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Welcome {
    /// Who answers.
    pub answerer: Identity,
}

/// The answer to an unwelcome caller; the connection is closed behind it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// [`Refusal::code`] of the reason; a newer node may have reasons this one does not know.
    pub code: u16,
    /// The reason as a sentence, for an operator: at most [`Refused::REASON_BYTES_MAX`] bytes, no control
    /// characters.
    pub reason: String,
    /// The cluster of who refuses, or [`ClusterId::UNFORMED`].
    pub cluster_id: ClusterId,
    /// How recent its knowledge of the members is.
    pub directory_version: u64,
}

impl Refused {
    /// The longest reason, in bytes.
    pub const REASON_BYTES_MAX: usize = 1024;

    /// What `ours`, who refuses, says.
    pub fn new(refusal: &Refusal, ours: &Identity) -> Refused {
        Refused {
            code: refusal.code(),
            reason: refusal.to_string(),
            cluster_id: ours.cluster_id,
            directory_version: ours.directory_version,
        }
    }

    /// Whether a node of its own cluster tells `ours` that another process has its identity.
    pub fn finds_doubled(&self, ours: &Identity) -> bool {
        self.code == Refusal::Doubled(ours.node).code() && self.cluster_id == ours.cluster_id
    }

    /// Whether a node of its own cluster takes no call from `ours`, because that runs on a copy.
    pub fn finds_copy(&self, ours: &Identity) -> bool {
        self.code == Refusal::Copy(ours.node).code() && self.cluster_id == ours.cluster_id
    }

    /// Whether the cluster knows `ours` with another disk.
    pub fn finds_lost_disk(&self, ours: &Identity) -> bool {
        self.code == Refusal::LostDisk(ours.node).code()
    }

    /// Whether `ours`, who is refused, must take it that it belongs to its cluster no more: said by a node of the same
    /// cluster that knows at least as much of the members. Anybody else may err, or be of another cluster.
    pub fn ends_membership(&self, ours: &Identity) -> bool {
        Refusal::is_of_former_member(self.code)
            && ours.cluster_id.is_formed()
            && self.cluster_id == ours.cluster_id
            && self.directory_version >= ours.directory_version
    }
}

/// The only message of a node that has no id and no list of members yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinRequest {
    /// The id that it wants. `None`: any free one.
    pub node: Option<NodeId>,
    /// Where it will listen for peers.
    pub peer: Address,
    /// False: it only asks what the answer would be.
    pub is_meant: bool,
    /// A password of the user `default`. It goes only to a member that has asked for one, so no release gets
    /// a form that it does not know.
    pub password: Option<Password>,
}

/// A member's answer to a [`JoinRequest`]. The connection is closed behind it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinAnswer {
    /// The id of the new node.
    pub node: NodeId,
    /// Group 0's verdict on that addition, as far as the member can tell.
    pub verdict: u8,
    /// Group 0 has the addition. Until then the node asks again.
    pub is_added: bool,
    /// Fewer than [`crate::forming::FOUNDERS_MAX`] other members, with their addresses for peers.
    pub others: Vec<(NodeId, Address)>,
}

/// Everything that is said before frames flow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// The caller's first message.
    Hello(Hello),
    /// The answer to a welcome caller.
    Welcome(Welcome),
    /// The answer to an unwelcome one.
    Refused(Refused),
    /// In place of a hello: a new node asks to be added.
    JoinRequest(JoinRequest),
    /// The answer to that.
    JoinAnswer(JoinAnswer),
    /// Between two welcome ends of which at least one is unformed.
    Forming(Forming),
}

impl Message {
    /// Appends the message's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        codec::encode(self, out);
    }

    /// Reads the message at the front of `input`: the message and its bytes, a multiple of 16, or `None` if
    /// more bytes are needed, which are never more than [`HANDSHAKE_BYTES_MAX`] in all.
    pub fn decode(input: &[u8]) -> Result<Option<(Message, usize)>, HandshakeError> {
        codec::decode(input)
    }
}

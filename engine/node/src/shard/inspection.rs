//! Views of a shard for the simulator's checks.

use raft::{Body, GroupId, Message, NodeId, Term};

/// A Raft message that a replica has sent, and the promise that it makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Said {
    /// The group.
    pub group: GroupId,
    /// The receiver.
    pub to: NodeId,
    /// The message's term.
    pub term: Term,
    /// The state that the sender must keep across a crash.
    pub promise: Promise,
}

/// The snapshot files that a group's records in the log name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotLook {
    /// The group.
    pub group: GroupId,
    /// The files of the newest published snapshot, by run. A compaction may only move a file to another run.
    pub published: Vec<Vec<String>>,
    /// The files of each snapshot whose record is not durable yet.
    pub pending: Vec<Vec<Vec<String>>>,
}

/// A queue's size and limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bound {
    /// The name of the counted quantity.
    pub what: &'static str,
    /// The size of the largest queue of this kind.
    pub is: u64,
    /// The limit.
    pub max: u64,
}

impl Bound {
    pub(super) fn new(what: &'static str, is: usize, max: usize) -> Bound {
        Bound { what, is: is as u64, max: max as u64 }
    }
}

/// The state that a message binds its sender to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// Its vote in the term is for the receiver.
    Vote,
    /// Its vote in the term is for itself.
    OwnVote,
    /// It is in the term, as leader or follower.
    Term,
    /// None: a question, a refusal, a hint, or an answer to a heartbeat (the term's voters remember the
    /// term).
    Nothing,
}

impl Said {
    pub(super) fn new(to: NodeId, message: &Message) -> Said {
        let promise = match message.body {
            Body::Vote { .. } => Promise::OwnVote,
            Body::VoteReply { granted: true } => Promise::Vote,
            Body::Append { .. } | Body::AppendAck { .. } | Body::Beat { .. } => Promise::Term,
            _ => Promise::Nothing,
        };
        Said { group: message.group, to, term: message.term, promise }
    }
}

/// Counts of queued things, by name. All must be zero while no request is open.
pub(crate) type Leftovers = Vec<(&'static str, usize)>;

//! What asks a group for something, and where the answer goes.

use raft::{GroupId, NodeId, Time};
use runtime::SocketId;

use crate::kv::Command;

/// Where an answer goes. A plain value: it also crosses the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyTo {
    /// A reply slot of a client's connection on this shard; `part` numbers the pieces of a scattered command.
    Client { socket: SocketId, slot: u64, part: u32 },
    /// A slot of a client's connection on another shard of this node.
    Mesh { shard: u16, socket: SocketId, slot: u64, part: u32 },
    /// Another node's request `sequence`, proxied to us.
    Peer { node: NodeId, shard: u16, sequence: u64 },
    /// A call through the library, by its number on this shard.
    Handle { call: u64 },
    /// This shard, which compares clocks.
    Clock { node: NodeId, asked: Time },
    /// Another shard of this node that adds up what all shards say.
    Shard { shard: u16, number: u64 },
    /// This shard, which adds up what other nodes say.
    Counts { number: u64 },
    /// Nobody waits (the connection closed, or the entry is our own).
    Nobody,
}

impl ReplyTo {
    /// The `part` of an answer that is not gathered with others.
    pub(crate) const WHOLE: u32 = u32::MAX;
    /// The same of one that is nil if a key was not found, and counts as such.
    pub(crate) const LOOKUP: u32 = u32::MAX - 1;
}

/// Whether a request changes the group's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// A command: becomes an entry.
    Write = 0,
    /// A query: answered from the state, linearizably.
    Read,
    /// Something for the group's leader itself, outside its log: [`super::control`].
    Control,
    /// Something for the node itself, whatever it leads: [`super::clocks`], [`super::broadcasts`].
    Node,
    /// A command whose effect the leader decides: [`super::deciding`].
    Run,
}

impl Kind {
    /// Whether one that was taken may have taken effect, though nobody has heard of it.
    pub(crate) fn may_write(self) -> bool {
        matches!(self, Kind::Write | Kind::Run)
    }

    /// The kind a peer's byte names.
    pub(crate) fn from_wire(byte: u8) -> Option<Kind> {
        [Kind::Write, Kind::Read, Kind::Control, Kind::Node, Kind::Run]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// A request without its bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestHead {
    pub(crate) group: GroupId,
    pub(crate) kind: Kind,
    pub(crate) reply_to: ReplyTo,
    /// When it is answered with an error, whatever happens to it.
    pub(crate) deadline: Time,
    /// True once another node has passed it on: it is answered here or refused, never passed on again.
    pub(crate) proxied: bool,
}

/// A request that was passed on to another node and surely not applied, with its number on that link.
pub(crate) type Unapplied = (u64, Request);

impl RequestHead {
    /// How it ends when it was not taken in time. `no_room`: the group is led here and the log takes no entries; `is_crowded`: its
    /// leader has more to do than it can.
    pub(crate) fn refusal(&self, no_room: bool, is_crowded: bool) -> Outcome {
        match self.kind {
            Kind::Write | Kind::Run if no_room => Outcome::NoSpace,
            _ if is_crowded => Outcome::Busy,
            _ => Outcome::Refused,
        }
    }
}

/// A request that had to be kept: its head and the encoded command or query.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) head: RequestHead,
    pub(crate) bytes: Vec<u8>,
}

/// How a request ended, as it travels between shards and nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Outcome {
    /// Applied (a write) or answered (a read); the bytes are the state machine's reply.
    Done = 0,
    /// Surely not applied: this node does not lead the group. May be asked again elsewhere.
    NotLeader = 1,
    /// Surely not applied: no leader took it in time.
    Refused = 2,
    /// May or may not be applied.
    Unknown = 3,
    /// Surely not applied: a write for which the leader's disk or log has no room. Peers that do not know it take it for
    /// unknown.
    NoSpace = 4,
    /// Surely not applied: a write that the leader's machine does not know. Peers that do not know this outcome, or one of those below,
    /// take it for unknown.
    NotKnown = 5,
    /// Surely not applied: the group has stopped on every node that could lead it.
    Stopped = 6,
    /// A read at which the machine panicked.
    Failed = 7,
    /// Surely not applied: more waits than is taken in time. Peers are told [`Outcome::Refused`].
    Busy = 8,
    /// Surely not applied: this node stops. Peers are told [`Outcome::Refused`].
    Stopping = 9,
}

impl Outcome {
    /// The byte for a peer, which may be of an older version.
    pub(crate) fn to_wire(self) -> u8 {
        match self {
            Outcome::Busy | Outcome::Stopping => Outcome::Refused as u8,
            other => other as u8,
        }
    }

    /// The outcome a peer's byte names; what we do not know counts as unknown.
    pub(crate) fn from_wire(byte: u8) -> Outcome {
        match byte {
            0 => Outcome::Done,
            1 => Outcome::NotLeader,
            2 => Outcome::Refused,
            4 => Outcome::NoSpace,
            5 => Outcome::NotKnown,
            6 => Outcome::Stopped,
            7 => Outcome::Failed,
            _ => Outcome::Unknown,
        }
    }
}

/// A command or query that can write itself down once, straight into its final place.
pub(crate) trait Encode {
    /// The length of the encoding in bytes.
    fn encoded_bytes(&self) -> usize;
    /// Fills `out`, which is exactly `encoded_bytes()` long.
    fn encode(&self, out: &mut [u8]);
    /// Whether it may have a place for the time.
    fn may_need_time(&self) -> bool {
        true
    }
    /// The encoding, if somebody else made it. `None`: this program makes it, and knows what it makes.
    fn foreign(&self) -> Option<&[u8]>;
}

/// Writes `body` down, to be kept or sent.
pub(crate) fn encoded(body: &dyn Encode) -> Vec<u8> {
    let mut bytes = vec![0; body.encoded_bytes()];
    body.encode(&mut bytes);
    bytes
}

/// What a request of this turn asks, borrowed from the turn's inputs.
pub(crate) enum RequestBody<'t> {
    /// A command as it was planned: written down once, where it goes.
    Command(Command<'t>),
    /// A question to group 0 or to a leader, made from a client's words.
    Owned(Vec<u8>),
    /// Encoded already: from another shard, another node, or the library.
    Bytes(&'t [u8]),
}

/// The requests of one turn, in their order. They borrow from the turn's inputs.
#[derive(Default)]
pub(crate) struct Requests<'t> {
    list: Vec<(RequestHead, RequestBody<'t>)>,
}

impl<'t> Requests<'t> {
    pub(crate) fn push(&mut self, head: RequestHead, body: RequestBody<'t>) {
        self.list.push((head, body));
    }

    pub(crate) fn as_slice(&self) -> &[(RequestHead, RequestBody<'t>)] {
        &self.list
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
}

impl Encode for RequestBody<'_> {
    fn encoded_bytes(&self) -> usize {
        match self {
            RequestBody::Command(command) => command.encoded_bytes(),
            RequestBody::Owned(bytes) => bytes.len(),
            RequestBody::Bytes(bytes) => bytes.len(),
        }
    }

    fn encode(&self, out: &mut [u8]) {
        match self {
            RequestBody::Command(command) => command.encode(out),
            RequestBody::Owned(bytes) => out.copy_from_slice(bytes),
            RequestBody::Bytes(bytes) => out.copy_from_slice(bytes),
        }
    }

    fn may_need_time(&self) -> bool {
        match self {
            RequestBody::Command(command) => {
                matches!(
                    command,
                    Command::Call(_) | Command::Batch(_) | Command::Time { .. } | Command::Run(_)
                )
            }
            RequestBody::Owned(_) | RequestBody::Bytes(_) => true,
        }
    }

    fn foreign(&self) -> Option<&[u8]> {
        match self {
            RequestBody::Command(_) => None,
            RequestBody::Owned(bytes) => Some(bytes),
            RequestBody::Bytes(bytes) => Some(bytes),
        }
    }
}

impl Encode for Vec<u8> {
    fn encoded_bytes(&self) -> usize {
        self.len()
    }

    fn encode(&self, out: &mut [u8]) {
        out.copy_from_slice(self);
    }

    fn foreign(&self) -> Option<&[u8]> {
        Some(self)
    }
}

//! Requests to groups, their outcomes, and where their answers go.

use std::time::Duration;

use net::link::PeerShard;
use raft::{GroupId, NodeId, Time};
use runtime::SocketId;

use crate::kv::Command;
use crate::wire::Call;

/// Where an answer goes. It is a plain value, so that it can cross the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyTo {
    /// A reply, by its number, of a client's connection on this shard. `part` numbers the pieces of a scattered command.
    Client { socket: SocketId, reply: u64, part: u32 },
    /// A reply, by its number, of a client's connection on another shard of this node.
    Mesh { shard: u16, socket: SocketId, reply: u64, part: u32 },
    /// Request `sequence` of another node's shard, which passed it on to this one.
    Peer { node: NodeId, shard: u16, sequence: u64 },
    /// A call through the library, by its number on this shard.
    Handle { call: u64 },
    /// This shard's comparison of clocks.
    Clock { node: NodeId, asked: Time },
    /// Broadcast `number` of another shard of this node.
    Shard { shard: u16, number: u64 },
    /// Broadcast `number` of this shard, for an answer from another node.
    Counts { number: u64 },
    /// The answer is dropped: the connection has closed, or the shard proposed the entry itself.
    Nobody,
}

impl ReplyTo {
    /// The `part` of an answer that is not gathered with others.
    pub(crate) const WHOLE: u32 = u32::MAX;
    /// Like [`ReplyTo::WHOLE`], for a lookup: a nil answer counts as a missed key.
    pub(crate) const LOOKUP: u32 = u32::MAX - 1;
    /// Taken from [`ReplyTo::WHOLE`] or [`ReplyTo::LOOKUP`], it gives the `part` of a speculative read.
    pub(crate) const SPECULATIVE: u32 = 2;
    /// Set in the `sequence` of a speculative read. No release counts that far, and older leaders only echo it.
    pub(crate) const SPECULATIVE_SEQUENCE: u64 = 1 << 63;

    /// Whether `part` is that of a speculative read.
    pub(crate) fn is_speculative_part(part: u32) -> bool {
        (ReplyTo::LOOKUP - ReplyTo::SPECULATIVE..ReplyTo::LOOKUP).contains(&part)
    }

    /// The client's connection, with its shard if that is another one.
    pub(crate) fn connection(self) -> Option<(Option<u16>, SocketId)> {
        match self {
            ReplyTo::Client { socket, .. } => Some((None, socket)),
            ReplyTo::Mesh { shard, socket, .. } => Some((Some(shard), socket)),
            _ => None,
        }
    }

    /// If the request is a speculative read, which wants a short answer or [`Outcome::TooLong`]: its connection or link.
    #[inline]
    pub(crate) fn speculative_source(self) -> Option<ReplyTo> {
        match self {
            ReplyTo::Client { socket, part, .. } if ReplyTo::is_speculative_part(part) => {
                Some(ReplyTo::Client { socket, reply: 0, part: 0 })
            }
            ReplyTo::Mesh { shard, socket, part, .. } if ReplyTo::is_speculative_part(part) => {
                Some(ReplyTo::Mesh { shard, socket, reply: 0, part: 0 })
            }
            ReplyTo::Peer { node, shard, sequence } if sequence >= ReplyTo::SPECULATIVE_SEQUENCE => {
                Some(ReplyTo::Peer { node, shard, sequence: 0 })
            }
            _ => None,
        }
    }
}

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// A command: becomes an entry.
    Write = 0,
    /// A query: answered from the state, linearizably.
    Read,
    /// A request to the group's leader that takes no entry: see [`super::control`].
    Control,
    /// A request to the node itself: its clock, or a broadcast.
    Node,
    /// A command whose effect the leader decides.
    Run,
}

impl Kind {
    /// Whether the request may change the state, so that it must not be repeated if its answer is lost.
    pub(crate) fn may_write(self) -> bool {
        matches!(self, Kind::Write | Kind::Run)
    }

    /// Decodes a peer's byte.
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
    /// The request fails at this time if it has no answer yet.
    pub(crate) deadline: Time,
    /// Another node has passed it on. It is answered or refused here, and never passed on again.
    pub(crate) proxied: bool,
}

/// A request that was passed on to another node and surely not applied, with its number on that link.
pub(crate) type Unapplied = (u64, Request);

/// A request that was passed on and will get no answer. It comes back whole if it surely was not applied.
pub(crate) type Unanswered = (RequestHead, Option<Unapplied>);

impl RequestHead {
    /// The head of a write that the shard proposes itself.
    pub(crate) fn own(group: GroupId, deadline: Time) -> RequestHead {
        RequestHead { group, kind: Kind::Write, reply_to: ReplyTo::Nobody, deadline, proxied: false }
    }

    /// The head of a request that a shard of another node has passed on.
    pub(crate) fn proxied(call: Call, from: PeerShard, now: Time) -> RequestHead {
        let kind = Kind::from_wire(call.kind).expect("checked when the frame was opened");
        let reply_to = ReplyTo::Peer { node: from.node, shard: from.shard, sequence: call.sequence };
        let deadline = now + Duration::from_micros(u64::from(call.time_left_us));
        RequestHead { group: call.group, kind, reply_to, deadline, proxied: true }
    }

    /// The outcome of a request that was not taken by its deadline.
    /// `no_room`: this node leads the group and its log is full. `is_crowded`: the leader is overloaded.
    pub(crate) fn refusal(&self, no_room: bool, is_crowded: bool) -> Outcome {
        match self.kind {
            Kind::Write | Kind::Run if no_room => Outcome::NoSpace,
            _ if is_crowded => Outcome::Busy,
            _ => Outcome::Refused,
        }
    }
}

/// A request that owns its encoded command or query, so that it can outlive the turn.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) head: RequestHead,
    pub(crate) bytes: Vec<u8>,
}

/// How a request ended, as it travels between shards and nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Outcome {
    /// Applied (a write) or answered (a read). The bytes are the machine's answer.
    Done = 0,
    /// Surely not applied: this node does not lead the group. It may be sent to another node.
    NotLeader = 1,
    /// Surely not applied: no leader took it in time.
    Refused = 2,
    /// May or may not be applied.
    Unknown = 3,
    /// Surely not applied: the leader's disk or log has no room for the write.
    NoSpace = 4,
    /// Surely not applied: the leader's machine does not know the command.
    NotKnown = 5,
    /// Surely not applied: the group has stopped on every node that could lead it.
    Stopped = 6,
    /// The machine panicked during a read.
    Failed = 7,
    /// Surely not applied: the leader is overloaded. Peers are told [`Outcome::Refused`].
    Busy = 8,
    /// Surely not applied: this node stops. Peers are told [`Outcome::Refused`].
    Stopping = 9,
    /// A speculative read has a long answer, or follows one that has. Its connection repeats it.
    TooLong = 10,
}

impl Outcome {
    /// The byte for a peer, which may be of an older version.
    pub(crate) fn to_wire(self) -> u8 {
        match self {
            Outcome::Busy | Outcome::Stopping => Outcome::Refused as u8,
            other => other as u8,
        }
    }

    /// Decodes a peer's byte. An outcome of a newer release becomes [`Outcome::Unknown`].
    pub(crate) fn from_wire(byte: u8) -> Outcome {
        match byte {
            0 => Outcome::Done,
            1 => Outcome::NotLeader,
            2 => Outcome::Refused,
            4 => Outcome::NoSpace,
            5 => Outcome::NotKnown,
            6 => Outcome::Stopped,
            7 => Outcome::Failed,
            10 => Outcome::TooLong,
            _ => Outcome::Unknown,
        }
    }
}

/// A command or query that is encoded once, straight into its destination.
pub(crate) trait Encode {
    /// The length of the encoding in bytes.
    fn encoded_bytes(&self) -> usize;
    /// Fills `out`, which is exactly `encoded_bytes()` long.
    fn encode(&self, out: &mut [u8]);
    /// Whether the encoding may have a field for the time.
    fn may_need_time(&self) -> bool {
        true
    }
    /// Whether a write surely needs no [screening](redis::screen).
    fn is_light(&self) -> bool {
        self.foreign().is_none_or(redis::screen::looks_light)
    }
    /// The bytes, if they are encoded already and must be checked. `None`: this shard encodes them itself.
    fn foreign(&self) -> Option<&[u8]>;
}

/// Encodes `body` into a buffer of its own.
pub(crate) fn encoded(body: &dyn Encode) -> Vec<u8> {
    let mut bytes = vec![0; body.encoded_bytes()];
    body.encode(&mut bytes);
    bytes
}

/// The command or query of a request. It may borrow from the turn's inputs.
pub(crate) enum RequestBody<'t> {
    /// A client's parsed command, not encoded yet.
    Command(Command<'t>),
    /// A request to group 0 or to a leader, built from a client's arguments.
    Owned(Vec<u8>),
    /// Encoded already: from another shard, another node, or the library.
    Bytes(&'t [u8]),
}

/// The requests of one turn. They borrow from its inputs.
#[derive(Default)]
pub(crate) struct Requests<'t> {
    list: Vec<(RequestHead, RequestBody<'t>)>,
}

impl<'t> Requests<'t> {
    pub(crate) fn reserve(&mut self, count: usize) {
        self.list.reserve(count);
    }

    pub(crate) fn push(&mut self, head: RequestHead, body: RequestBody<'t>) {
        self.list.push((head, body));
    }

    pub(crate) fn as_slice(&self) -> &[(RequestHead, RequestBody<'t>)] {
        &self.list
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

    fn is_light(&self) -> bool {
        match self {
            RequestBody::Command(command) => redis::screen::is_light(command),
            RequestBody::Owned(bytes) => redis::screen::looks_light(bytes),
            RequestBody::Bytes(bytes) => redis::screen::looks_light(bytes),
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

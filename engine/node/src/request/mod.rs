//! Requests to groups, their outcomes, and where their answers go.

pub(crate) mod bulletin;
pub mod calls;
pub mod control;
pub(crate) mod feed;
pub mod files;
pub(crate) mod handover;
pub(crate) mod lane;
pub(crate) mod origin;
mod retry;
mod ticket;

use std::time::Duration;

use net::link::PeerShard;
use net::ranges::RangeVersion;
use raft::{GroupId, NodeId, Time};
use runtime::SocketId;
use smallvec::SmallVec;

use crate::base::wire::{Call, CallKind, Forwarder, Topic};
pub use crate::base::wire::{Class, Lane, Routing};
pub use machine::call::{CallAnswer, Outcome};
pub use retry::Retried;
pub(crate) use retry::Retry;
pub use ticket::{Form, Purpose, Sponsor, Ticket};

/// Where an answer goes. It is a plain value, so that it can cross the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants name their fields")]
pub enum ReplyTo {
    /// A front of this node.
    Client(Ticket),
    /// Request `sequence` of another node's shard, which forwarded it to this one.
    Peer { node: NodeId, shard: u16, sequence: u64, routing: Routing, is_speculative: bool },
    /// A call through the library, by its number on this shard.
    Handle { call: u64 },
    /// This shard's comparison of clocks.
    Clock { node: NodeId, asked: Time },
    /// Question `number` of the front of another shard of this node.
    Shard { shard: u16, number: u64 },
    /// Question `number` of this shard's front, for an answer from another node.
    Front { number: u64 },
    /// Request `number` of this shard for the files of a group that another node holds.
    Files { number: u64 },
    /// The answer is dropped: the connection has closed, or the shard proposed the entry itself.
    Nobody,
}

impl ReplyTo {
    /// The same target for a request that leaves `shard` over the mesh.
    pub fn seen_from_other_shards(self, shard: u16) -> ReplyTo {
        match self {
            ReplyTo::Client(ticket) => {
                ReplyTo::Client(Ticket { origin: ticket.origin.or(Some(shard)), ..ticket })
            }
            other => other,
        }
    }

    /// The client's connection, with its shard if that is another one.
    pub(crate) fn connection(self) -> Option<(Option<u16>, SocketId)> {
        match self {
            ReplyTo::Client(ticket) if ticket.is_step() => None,
            _ => self.writer(),
        }
    }

    /// The same, also for a step that makes the changes of one connection.
    pub(crate) fn writer(self) -> Option<(Option<u16>, SocketId)> {
        self.ticket().map(|ticket| (ticket.origin, ticket.socket))
    }

    /// The node and number of an identified request.
    #[inline]
    pub(crate) fn origin(self) -> Option<(NodeId, u64)> {
        match self {
            ReplyTo::Peer { node, sequence, routing, .. } if routing.has_request_id() => {
                Some((node, sequence))
            }
            _ => None,
        }
    }

    /// The routing of a request of another node.
    #[inline]
    pub(crate) fn routing(self) -> Routing {
        if let ReplyTo::Peer { routing, .. } = self { routing } else { Routing::default() }
    }

    #[inline]
    pub(crate) fn class(&self) -> Class {
        match self {
            ReplyTo::Client(Ticket { class, .. }) | ReplyTo::Peer { routing: Routing { class, .. }, .. } => {
                *class
            }
            _ => Class::InOrder,
        }
    }

    #[inline]
    pub(crate) fn is_independent(&self) -> bool {
        self.class() == Class::IndependentRead
    }

    /// The node that has confirmed the leader for this read, if one has.
    #[inline]
    pub(crate) fn witness(&self) -> Option<NodeId> {
        let ReplyTo::Peer { node, routing, .. } = self else { return None };
        (routing.forwarder == Forwarder::Witness && routing.has_request_id()).then_some(*node)
    }

    /// The source of the request, if it is a [speculative](Purpose::Speculative) read.
    #[inline]
    pub(crate) fn speculative_source(self) -> Option<Source> {
        match self {
            ReplyTo::Client(ticket) if ticket.is_speculative() => {
                Some(Source::Connection(ticket.origin, ticket.socket))
            }
            ReplyTo::Peer { node, shard, is_speculative: true, .. } => {
                Some(Source::Link(PeerShard { node, shard }))
            }
            _ => None,
        }
    }
}

/// The way by which requests come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// A client's connection, with its shard if that is another one.
    Connection(Option<u16>, SocketId),
    Link(PeerShard),
}

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A command: becomes an entry.
    Write = 0,
    /// A query: answered from the state, linearizably.
    Read,
    /// A request to the group's leader that takes no entry: see [`crate::request::control`].
    Control,
    /// A request to the node itself: its clock, or a broadcast.
    Node,
    /// A command whose effect the leader decides.
    Decide,
}

impl Kind {
    /// Whether the request may change the state, so that it must not be repeated if its answer is lost.
    pub(crate) fn may_write(self) -> bool {
        matches!(self, Kind::Write | Kind::Decide)
    }

    /// Decodes a peer's byte.
    pub(crate) fn from_wire(byte: u8) -> Option<Kind> {
        [Kind::Write, Kind::Read, Kind::Control, Kind::Node, Kind::Decide]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// A request without its bytes.
#[derive(Clone, Copy, Debug)]
pub struct RequestHead {
    /// The group that is asked.
    pub group: GroupId,
    /// The kind of the request.
    pub kind: Kind,
    /// Where the answer goes.
    pub reply_to: ReplyTo,
    /// The request fails at this time if it has no answer yet.
    pub deadline: Time,
    /// Another node has forwarded it. It is answered or refused here, and never forwarded again.
    pub is_forwarded: bool,
    /// The version of the group's range by which it was planned.
    pub version: RangeVersion,
}

/// A request that was forwarded to another node and will get no answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unanswered {
    /// Its number on the link.
    pub(crate) sequence: u64,
    pub(crate) owner: Owner,
    pub(crate) silence: Silence,
}

/// The part that keeps a request while another node has it. A link knows no more of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The router of this group.
    Router(GroupId),
    /// The asker of a question to the node itself.
    Asker(ReplyTo),
}

/// Why a forwarded request gets no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    /// Its link was lost before it was sent.
    Unsent,
    /// Its link was lost after that.
    Lost,
    /// Its deadline is long past.
    Overdue,
}

impl RequestHead {
    /// The head of a request of this node that holds for any range of its group.
    #[inline]
    pub fn new(group: GroupId, kind: Kind, reply_to: ReplyTo, deadline: Time) -> RequestHead {
        RequestHead { group, kind, reply_to, deadline, is_forwarded: false, version: RangeVersion::ANY }
    }

    /// Whether it was planned before its group's range got the version `present`. A control request names no keys.
    #[inline]
    pub(crate) fn is_outdated(&self, present: RangeVersion) -> bool {
        self.version.is_before(present)
            && self.kind != Kind::Control
            && !runtime::mutant!("range.not_compared")
            && !(self.kind == Kind::Read && runtime::mutant!("range.read_not_compared"))
    }

    /// The head of a write that the shard proposes itself.
    pub(crate) fn own(group: GroupId, deadline: Time) -> RequestHead {
        RequestHead::new(group, Kind::Write, ReplyTo::Nobody, deadline)
    }

    /// The head of a request that a shard of another node has forwarded.
    pub(crate) fn forwarded(call: Call, from: PeerShard, now: Time) -> RequestHead {
        let kind = match call.kind {
            CallKind::Write => Kind::Write,
            CallKind::Read | CallKind::SpeculativeRead => Kind::Read,
            CallKind::Control => Kind::Control,
            CallKind::Decide => Kind::Decide,
            CallKind::Question(_) => Kind::Node,
        };
        let is_speculative = matches!(call.kind, CallKind::SpeculativeRead);
        let Call { sequence, routing, .. } = call;
        let reply_to =
            ReplyTo::Peer { node: from.node, shard: from.shard, sequence, routing, is_speculative };
        let deadline = now + Duration::from_micros(u64::from(call.time_left_us));
        RequestHead {
            group: call.group,
            kind,
            reply_to,
            deadline,
            is_forwarded: true,
            version: RangeVersion(call.version),
        }
    }

    /// The kind of the call that forwards it to its group.
    #[inline]
    pub(crate) fn call_kind(&self) -> CallKind {
        match self.kind {
            Kind::Write => CallKind::Write,
            Kind::Read if self.reply_to.speculative_source().is_some() => CallKind::SpeculativeRead,
            Kind::Read => CallKind::Read,
            Kind::Control => CallKind::Control,
            Kind::Decide => CallKind::Decide,
            Kind::Node => CallKind::Question(Topic::Front),
        }
    }

    /// The outcome of a request that was not taken by its deadline.
    /// `no_room`: this node leads the group and its log is full. `is_busy`: the leader is overloaded.
    pub(crate) fn refusal(&self, no_room: bool, is_busy: bool) -> Outcome {
        match self.kind {
            Kind::Write | Kind::Decide if no_room => Outcome::NoSpace,
            _ if is_busy => Outcome::Busy,
            _ => Outcome::Refused,
        }
    }
}

/// A request that owns its encoded command or query, so that it can outlive the turn.
#[derive(Debug)]
pub struct Request {
    /// Its group, kind, deadline and target.
    pub head: RequestHead,
    /// The command or query.
    pub bytes: Vec<u8>,
}

/// A command or query that is encoded once, straight into its destination.
pub trait Encode {
    /// The length of the encoding in bytes.
    fn encoded_bytes(&self) -> usize;
    /// Fills `out`, which is exactly `encoded_bytes()` long.
    fn encode(&self, out: &mut [u8]);
    /// Whether the encoding may have a field for the time.
    fn may_need_time(&self) -> bool {
        true
    }
    /// Whether a write that is not foreign is known to need no [screening](crate::app::Cost).
    fn is_light(&self) -> bool {
        false
    }
    /// The bytes, if they are encoded already and must be checked. `None`: this shard encodes them itself.
    fn foreign(&self) -> Option<&[u8]>;
}

/// Encodes `body` into a buffer of its own.
pub fn encoded(body: &dyn Encode) -> Vec<u8> {
    let mut bytes = vec![0; body.encoded_bytes()];
    body.encode(&mut bytes);
    bytes
}

/// A request as a group is offered it. It borrows from the turn's inputs.
pub type Offer<'a> = (&'a RequestHead, &'a dyn Encode);

/// The requests of one turn, or of one frame.
pub(crate) type Offers<'a> = SmallVec<Offer<'a>, 32>;

/// Makes offers from pairs of a head and a body.
pub fn offers<B: Encode>(requests: &[(RequestHead, B)]) -> Offers<'_> {
    requests.iter().map(|(head, body)| (head, body as &dyn Encode)).collect()
}

impl Request {
    pub(crate) fn offer(&self) -> Offer<'_> {
        (&self.head, &self.bytes)
    }
}

/// Bytes that are encoded already: by another shard, another node, or the library.
impl<B: AsRef<[u8]>> Encode for B {
    fn encoded_bytes(&self) -> usize {
        self.as_ref().len()
    }

    fn encode(&self, out: &mut [u8]) {
        out.copy_from_slice(self.as_ref());
    }

    fn foreign(&self) -> Option<&[u8]> {
        Some(self.as_ref())
    }
}

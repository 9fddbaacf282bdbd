//! The ticket of a front's request. It comes back with the answer, and tells the front what that answer is for.

use raft::GroupId;
use runtime::SocketId;

use super::{Class, ReplyTo};

/// Names a request of a front.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The client's connection.
    pub socket: SocketId,
    /// The number of the reply on that connection, or of a step's transaction.
    pub reply: u64,
    /// What the answer is for.
    pub purpose: Purpose,
    /// The request has a place in its connection's order across groups, so the connection can retry it as a transaction.
    pub is_ordered: bool,
    /// Its place among the requests of other connections.
    pub class: Class,
    /// The shard of the front, while the request is at another one.
    pub origin: Option<u16>,
}

/// What a front does with an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// It is this part of a reply that is put together from several answers.
    Part(u32),
    /// It is a whole reply.
    Whole(Form),
    /// The same for a speculative read, which wants a short answer or [`Outcome::TooLong`](super::Outcome::TooLong).
    Speculative(Form),
    /// It answers a bundle of this many connections. The ticket has the first of them, and the bundle's number for the reply's.
    Bundle(u16),
    /// It confirms the messages that a reply waits for.
    Messages,
    /// It answers a step of a transaction. The connection only counts as the writer of the changes.
    Step {
        /// The transaction's round.
        round: u16,
        /// The group that is asked.
        group: GroupId,
        /// For whom the transaction works.
        sponsor: Sponsor,
    },
    /// It confirms that the group's router takes the connection's requests again.
    Resume,
    /// It confirms that a blocked client has left the queues of this group.
    Departure(GroupId),
    /// It counts the replicas that have a client's writes. The client's command may have ended without it.
    Replicas,
    /// It tells how far the events of this group must be delivered before some connections go on.
    CatchUp(GroupId),
    /// It answers a remote program's command of this many bytes.
    Command(u32),
    /// It answers a remote program's query.
    Query,
    /// It is dropped.
    Dropped,
}

/// For whom a transaction works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sponsor {
    /// Clients wait for it.
    Clients,
    /// It is the cluster's own work, so the time of its steps is no latency of clients.
    Cluster,
}

/// How the statistics count a whole reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Form {
    /// Only as a reply.
    Plain,
    /// Also as a hit, or as a miss if it is nil. Of an array each element counts so.
    Lookup,
}

impl Ticket {
    /// The ticket of a new request.
    #[inline]
    pub fn new(socket: SocketId, reply: u64, purpose: Purpose) -> Ticket {
        Ticket { socket, reply, purpose, is_ordered: false, class: Class::InOrder, origin: None }
    }

    /// The ticket of a request that no reply waits for. It sorts behind all replies.
    pub fn unawaited(socket: SocketId, purpose: Purpose) -> Ticket {
        Ticket::new(socket, u64::MAX, purpose)
    }

    /// Whether the connection waits for the answer.
    #[inline]
    pub fn is_awaited(self) -> bool {
        !matches!(self.purpose, Purpose::Departure(_) | Purpose::Replicas | Purpose::Dropped)
    }

    /// Whether both are parts of one command.
    #[inline]
    pub fn is_with(self, other: Ticket) -> bool {
        self.is_of_same_connection(other) && self.reply == other.reply
    }

    /// Whether both are of one connection.
    #[inline]
    pub fn is_of_same_connection(self, other: Ticket) -> bool {
        (self.socket, self.origin) == (other.socket, other.origin)
    }

    /// Whether it names a speculative read.
    #[inline]
    pub fn is_speculative(self) -> bool {
        matches!(self.purpose, Purpose::Speculative(_))
    }

    /// Whether it names a step of a transaction.
    #[inline]
    pub fn is_step(self) -> bool {
        matches!(self.purpose, Purpose::Step { .. })
    }
}

impl ReplyTo {
    /// The target of an answer that is a client's whole reply.
    pub fn whole(socket: SocketId, reply: u64) -> ReplyTo {
        ReplyTo::Client(Ticket::new(socket, reply, Purpose::Whole(Form::Plain)))
    }

    /// The target of an answer that is a part of a client's reply.
    #[inline]
    pub fn part(socket: SocketId, reply: u64, part: u32) -> ReplyTo {
        ReplyTo::Client(Ticket::new(socket, reply, Purpose::Part(part)))
    }

    /// Whether it takes the answer to a step that this node makes for the cluster.
    #[inline]
    pub(crate) fn is_for_cluster(&self) -> bool {
        matches!(
            self,
            ReplyTo::Client(Ticket { purpose: Purpose::Step { sponsor: Sponsor::Cluster, .. }, .. })
        )
    }

    /// The ticket, if a front of this node has made the request.
    #[inline]
    pub fn ticket(self) -> Option<Ticket> {
        if let ReplyTo::Client(ticket) = self { Some(ticket) } else { None }
    }
}

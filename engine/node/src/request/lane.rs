//! The lane of a request: the requests of one node that keep their order when one of them waits for a lock.

use raft::GroupId;

use super::{Kind, ReplyTo, RequestHead};

/// A short name of a client's connection. Connections may share one. The default is that of all requests without a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane(pub(crate) u16);

impl Lane {
    /// That of the steps of transactions, none of which waits behind another request.
    pub const STEP: Lane = Lane(0x7fff);
    /// The flag of a request that its client takes back if it [spans](super::Outcome::Spans) groups.
    const MAY_SPAN: u16 = 0x8000;

    pub(crate) fn may_span(self) -> bool {
        self.0 & Lane::MAY_SPAN != 0
    }

    /// The lane without its flag.
    pub(crate) fn name(self) -> Lane {
        Lane(self.0 & !Lane::MAY_SPAN)
    }
}

impl ReplyTo {
    /// The `part` of a transaction's step, which belongs to no connection.
    pub const STEP: u32 = u32::MAX - 8;
    /// The `part` of the request by which a connection says that it has taken back all that [spans](super::Outcome::Spans).
    pub const RESUME: u32 = u32::MAX - 9;
    /// Added to the `reply` of a request that its connection would take back.
    pub const ORDERED: u64 = 1 << 62;

    /// Whether [`ReplyTo::ORDERED`] was added to a reply's number.
    #[inline]
    pub fn is_ordered(reply: u64) -> bool {
        reply >> 62 == 1
    }

    #[inline]
    pub(crate) fn lane(self) -> Lane {
        let (shard, socket, reply, part) = match self {
            ReplyTo::Client { socket, reply, part } => (0, socket, reply, part),
            ReplyTo::Mesh { shard, socket, reply, part } => (u32::from(shard) + 1, socket, reply, part),
            other => return other.trace().lane,
        };
        let name = 1 + (socket.slot().wrapping_add(shard * 2053) & 0x3fff) as u16;
        match part {
            ReplyTo::STEP => Lane::STEP,
            _ if ReplyTo::is_ordered(reply) => Lane(name | Lane::MAY_SPAN),
            _ => Lane(name),
        }
    }
}

/// The answer that goes with [`Outcome::Spans`](super::Outcome::Spans) to a client: the whole request.
pub(crate) fn given_back(head: &RequestHead, bytes: &[u8]) -> Vec<u8> {
    [&[head.kind as u8][..], &head.group.0.to_le_bytes(), bytes].concat()
}

/// The group, the kind and the bytes of a request that was given back.
pub fn taken_back(answer: &[u8]) -> Option<(GroupId, Kind, &[u8])> {
    let ([kind, group @ ..], bytes) = answer.split_first_chunk::<5>()?;
    Some((GroupId(u32::from_le_bytes(*group)), Kind::from_wire(*kind)?, bytes))
}

//! The lane of a request: the requests of one node that keep their order when one of them waits for a lock.

use net::ranges::RangeVersion;
use raft::GroupId;

use super::{Kind, Offer, ReplyTo, encoded};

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

/// The answer to a request that [spans](super::Outcome::Spans) groups or is [outdated](super::Outcome::Outdated): the whole request.
#[derive(Clone, Copy, Debug)]
pub struct GivenBack<'a> {
    /// Its group.
    pub group: GroupId,
    /// Its kind.
    pub kind: Kind,
    /// The version by which it was planned.
    pub version: RangeVersion,
    /// Its command or query.
    pub bytes: &'a [u8],
}

impl<'a> GivenBack<'a> {
    pub(crate) fn encode((head, body): Offer<'_>) -> Vec<u8> {
        [&[head.kind as u8][..], &head.version.0.to_le_bytes(), &head.group.0.to_le_bytes(), &encoded(body)]
            .concat()
    }

    /// Reads such an answer.
    pub fn decode(answer: &'a [u8]) -> Option<GivenBack<'a>> {
        let (&[kind, low, high, group @ ..], bytes) = answer.split_first_chunk::<7>()?;
        let (group, version) =
            (GroupId(u32::from_le_bytes(group)), RangeVersion(u16::from_le_bytes([low, high])));
        Some(GivenBack { group, kind: Kind::from_wire(kind)?, version, bytes })
    }
}

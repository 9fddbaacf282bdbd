//! Which [`Lane`] a request is in.

use super::{Lane, ReplyTo};

impl Lane {
    pub(crate) fn may_span(self) -> bool {
        matches!(self, Lane::Ordered(_))
    }

    /// Whether a request that waits holds up the later ones of its lane. Steps belong to many transactions, so they pass each other.
    pub(crate) fn keeps_order(self) -> bool {
        self != Lane::Step
    }

    /// The same lane for all requests of a connection.
    pub(crate) fn name(self) -> Lane {
        if let Lane::Ordered(name) = self { Lane::Connection(name) } else { self }
    }
}

/// A connection, by its node if that is another one, and its short name. Connections may share one.
pub(crate) type ConnectionName = (Option<raft::NodeId>, u16);

impl ReplyTo {
    #[inline]
    pub(crate) fn lane(self) -> Lane {
        let ReplyTo::Client(ticket) = self else { return self.routing().lane };
        let shard = ticket.origin.map_or(0, |shard| u32::from(shard) + 1);
        let name = 1 + (ticket.socket.slot().wrapping_add(shard * 2053) & 0x3fff) as u16;
        match ticket.is_ordered {
            _ if ticket.is_step() => Lane::Step,
            true => Lane::Ordered(name),
            false => Lane::Connection(name),
        }
    }

    pub(crate) fn connection_name(self) -> ConnectionName {
        let name = if let Lane::Connection(name) | Lane::Ordered(name) = self.lane() { name } else { 0 };
        (if let ReplyTo::Peer { node, .. } = self { Some(node) } else { None }, name)
    }
}

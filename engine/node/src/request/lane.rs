//! The lane of a request: the requests of one node that keep their order when one of them waits for a lock.

use super::ReplyTo;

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
    #[inline]
    pub(crate) fn lane(self) -> Lane {
        let ReplyTo::Client(ticket) = self else { return self.trace().lane };
        let shard = ticket.origin.map_or(0, |shard| u32::from(shard) + 1);
        let name = 1 + (ticket.socket.slot().wrapping_add(shard * 2053) & 0x3fff) as u16;
        match ticket.is_ordered {
            _ if ticket.is_step() => Lane::STEP,
            true => Lane(name | Lane::MAY_SPAN),
            false => Lane(name),
        }
    }
}

//! The transactions that many connections share: when the next one begins, and how one shard carries the writes of all shards.
//!
//! With a transaction for each shard, each group would log as many Prepares, and those transactions would wait for each other's keys.

use std::collections::VecDeque;
use std::time::Duration;

use foldhash::HashSet;
use net::steps::ACROSS;
use raft::Time;
use runtime::SocketId;

use crate::transactions::Item;
use node::request::Kind;
use node::transactions::Transactions;

/// The shard that carries the shared writes of its node.
pub(super) const WRITING_SHARD: u16 = 0;

/// A transaction takes no further connection beyond this many requests.
pub(super) const REQUESTS_MAX: usize = 4096;

/// The longest time for which a transaction of many connections waits for the one before. Each further one that runs doubles it,
/// up to this factor: transactions with common keys take turns, so few large ones serve more than many small ones.
const GATHERING_MAX: Duration = Duration::from_millis(40);
const GATHERING_FACTOR_MAX: u32 = 16;

/// A connection, with its shard if that is another one.
pub(super) type Connection = (Option<u16>, SocketId);

fn connection_of(item: &Item) -> Connection {
    (item.to.origin, item.to.socket)
}

/// The last transaction of many connections.
#[derive(Default)]
pub(super) struct Gathering {
    number: u32,
    began: Time,
    /// When it had answered its requests, or given them back.
    ended: Option<Time>,
    /// Its connections, but for some that have sent their next requests.
    awaited: Vec<Connection>,
    has_several: bool,
}

impl Gathering {
    /// That of the transaction that is about to carry some requests.
    pub(super) fn new(number: u32, now: Time, items: &[Item]) -> Gathering {
        let mut awaited = Vec::from_iter(items.iter().map(connection_of));
        awaited.dedup();
        Gathering { number, began: now, ended: None, has_several: awaited.len() > 1, awaited }
    }

    /// Notes whether it has ended by now.
    pub(super) fn follow(&mut self, now: Time, transactions: &Transactions) {
        if self.ended.is_none() && transactions.link(self.number).is_none_or(|link| link.has_answered.get()) {
            self.ended = Some(now);
        }
    }

    /// When the next one may begin. It waits for the clients of this one for as long as this one has taken. Begun at its
    /// replies, each transaction would carry only half of the busy clients.
    pub(super) fn next_begin(
        &mut self,
        transactions: &Transactions,
        is_back: impl Fn(Connection) -> bool,
    ) -> Time {
        let open = transactions.of_clients().filter(|other| !other.has_answered.get());
        let factor = 1 << open.skip(1).take(GATHERING_FACTOR_MAX.ilog2() as usize).count();
        let latest = self.began + GATHERING_MAX * factor;
        let Some(ended) = self.ended else { return latest };
        while self.awaited.pop_if(|connection| is_back(*connection)).is_some() {}
        match self.has_several && !self.awaited.is_empty() {
            true => latest.min(ended + ended.saturating_sub(self.began)),
            false => ended,
        }
    }
}

/// Whether the [`WRITING_SHARD`] may carry the requests of another one. Scripts and commands over groups stay, since they may take long.
pub(super) fn can_be_handed(items: &[Item]) -> bool {
    items.iter().all(|item| matches!(item.kind, Kind::Read | Kind::Write) && item.group != ACROSS)
}

/// The requests that other shards have handed to this one, until a transaction takes them.
#[derive(Default)]
pub(super) struct Handed {
    /// Each with the time of its arrival. Those of a connection stand together.
    items: VecDeque<(Item, Time)>,
    connections: HashSet<Connection>,
}

impl Handed {
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn has(&self, connection: Connection) -> bool {
        self.connections.contains(&connection)
    }

    pub(super) fn add(&mut self, now: Time, items: Vec<Item>) {
        let runs = items.chunk_by(|one, next| one.to.is_of_same_connection(next.to));
        self.connections.extend(runs.map(|run| connection_of(&run[0])));
        self.items.extend(items.into_iter().map(|item| (item, now)));
    }

    /// Moves the requests of whole connections behind `carried`, until that has `count` or more. Their wait here does not count for their deadlines.
    pub(super) fn move_into(&mut self, carried: &mut Vec<Item>, count: usize, now: Time) {
        while let Some(first) = self.items.front().map(|(item, _)| item.to).filter(|_| carried.len() < count)
        {
            self.connections.remove(&(first.origin, first.socket));
            let own = self.items.iter().take_while(|(item, _)| item.to.is_of_same_connection(first)).count();
            let renewed = |(item, since): (Item, Time)| Item {
                deadline: Time(item.deadline.0.saturating_add(now.0.saturating_sub(since.0))),
                ..item
            };
            carried.extend(self.items.drain(..own).map(renewed));
        }
    }
}

#[cfg(test)]
mod tests {
    use node::request::{Purpose, Ticket};
    use raft::GroupId;

    use super::*;

    #[test]
    fn a_transaction_takes_whole_connections_and_tells_those_of_two_shards_apart() {
        let item = |shard| {
            let to = Ticket { origin: Some(shard), ..Ticket::new(SocketId::NONE, 0, Purpose::Part(0)) };
            Item::new(to, (GroupId(1), Kind::Write), Time(3), Vec::new())
        };
        let (mut handed, mut carried) = (Handed::default(), Vec::new());
        handed.add(Time(1), [1, 1, 1, 2].map(item).into());
        handed.move_into(&mut carried, 2, Time(7));
        assert_eq!(Vec::from_iter(carried.iter().map(|item| item.deadline)), [Time(9); 3]);
        assert_eq!([1, 2].map(|shard| handed.has((Some(shard), SocketId::NONE))), [false, true]);
    }
}

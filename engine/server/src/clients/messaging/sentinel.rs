//! The events of a failover: when a client's [seat](node::directory::seats) gets another node, each node tells its subscribers.

use std::time::Duration;

use node::base::level::CHECKUPS;
use node::directory::seats::{Seat, Seats};
use redis::{ClusterView, Node, Session};

use crate::clients::Clients;
use crate::clients::connection::closing::is_tool;
use crate::clients::view::{SINGLE_SEAT, View};

/// A node's return is announced again after this time. A client forgets a Sentinel that is down, and may subscribe only after its return.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// The seats as this shard's subscribers know them, and the nodes of that time: a removed one is in no later table.
#[derive(Default)]
pub(crate) struct Announced {
    seats: Seats,
    nodes: Vec<Node>,
    /// The cluster was below feature level 4.
    was_older: bool,
    /// The nodes that were out of reach at the last review.
    away: Vec<raft::NodeId>,
    /// The returns that are announced again, and when.
    repeated: Vec<(raft::NodeId, raft::Time)>,
}

impl Clients {
    /// Announces the seats that have moved.
    pub(crate) fn follow_seats(&mut self) {
        let was_older = self.directory.allows(&CHECKUPS).is_err();
        if std::mem::replace(&mut self.messaging.announced.was_older, was_older) && !was_older {
            self.tell_subscribers(|session, view, names, out| session.switch_to_agreed(view, names, out));
        }
        let changed =
            Some(self.directory.seats()).filter(|seats| seats.epoch != self.messaging.announced.seats.epoch);
        let Some(seats) = changed.map(|seats| seats.clone()) else { return };
        let before = std::mem::take(&mut self.messaging.announced);
        self.tell_subscribers(|session, view, names, out| {
            let number = view.seat_of(session.address.ip());
            let ids = match seats.get(number) {
                Some(seat) => {
                    [before.seats.get(number).map_or(seat.former, |known| known.node), seat.node].map(Some)
                }
                // Behind a proxy, a subscription may come from another address than the question did.
                None if session.is_sentinel && !view.is_placed() => {
                    [before.seats.only_node(), seats.only_node()]
                }
                None => return,
            };
            let [from, to] =
                ids.map(|id| view.nodes().iter().chain(&before.nodes).find(|node| Some(node.id) == id));
            if let Some((from, to)) = from.zip(to).filter(|(from, to)| from.id != to.id) {
                session.fail_over(
                    view,
                    names,
                    (from, to, seats.get(number).map_or(0, |seat| seat.epoch)),
                    out,
                );
            }
        });
        // Clients read a role only when they connect, so Redis's Sentinels close their connections too.
        let changes_role = |seat: Seat| {
            let former = before.seats.get(seat.number).map_or(seat.former, |known| known.node);
            former != seat.node && [former, seat.node].contains(&self.directory.node)
        };
        if self.view.has_single_master() && seats.get(SINGLE_SEAT).is_some_and(changes_role) {
            self.dismiss(|client| !client.session.is_sentinel && !is_tool(client));
        }
        self.messaging.announced = Announced { seats, nodes: self.view.nodes().to_vec(), ..before };
    }

    /// Announces the nodes that are in reach again.
    pub(crate) fn follow_returns(&mut self) {
        self.view.refresh(self.connections.now, self.connections.service);
        let away = self.view.nodes().iter().filter(|node| !node.reachable).map(|node| node.id).collect();
        let (announced, now) = (&mut self.messaging.announced, self.connections.now);
        let mut returned = std::mem::replace(&mut announced.away, away);
        returned.retain(|id| !announced.away.contains(id));
        announced.repeated.extend(returned.iter().map(|id| (*id, now + REPEAT_AFTER)));
        returned.extend(announced.repeated.extract_if(.., |(_, at)| *at <= now).map(|(id, _)| id));
        for id in returned {
            if let Some(node) = self.view.nodes().iter().find(|node| node.id == id && node.reachable).cloned()
            {
                self.tell_subscribers(|session, view, names, out| {
                    session.sentinel_returns(view, names, &node, out)
                });
            }
        }
    }

    /// Below feature level 4, a node that stops or is alone sends its own clients to the next node.
    pub(crate) fn switch_master(&mut self) {
        if self.directory.allows(&CHECKUPS).is_err() {
            self.tell_subscribers(|session, view, names, out| session.switch_master(view, names, out));
        }
    }

    /// Sends each subscriber what `write` has for it. That gets the configured names of the master, and those that were asked for.
    fn tell_subscribers(&mut self, write: impl Fn(&Session, &View, &[Vec<u8>], &mut Vec<u8>)) {
        self.view.refresh(self.connections.now, self.connections.service);
        let mut names = self.directory.seats().names.clone();
        names.extend(self.view.master_names().iter().map(|name| name.clone().into_bytes()));
        names.sort_unstable();
        names.dedup();
        for index in self.connections.indexes() {
            let Some(client) = self.connections.get(index).filter(|client| client.session.is_subscriber())
            else {
                continue;
            };
            self.scratch.clear();
            write(&client.session, &self.view, &names, &mut self.scratch);
            self.connections.push_message(index, &self.scratch);
        }
    }
}

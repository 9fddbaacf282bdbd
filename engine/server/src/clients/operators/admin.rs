//! This shard's part of CLIENT LIST, KILL and UNBLOCK, and the delivery of forwarded invalidations and
//! MONITOR lines.

use std::time::Duration;

use crate::clients::Clients;
use crate::clients::connection::Connection;
use crate::clients::connection::ids::{is_of_shard, node_of};
use crate::clients::messaging::caches::send_invalidation;
use node::base::io::Action;
use node::request::{ReplyTo, Ticket};
use redis::{Broadcast, ClientsAsk, ClusterView};

impl Clients {
    /// Applies `ask` to the connections of this shard that its filter selects. Returns the lines of a list, and the
    /// number of connections.
    pub(crate) fn on_clients_ask(
        &mut self,
        ask: &ClientsAsk,
        asker: ReplyTo,
        actions: &mut Vec<Action>,
    ) -> (Vec<u8>, u64) {
        let now = self.view.unix_time();
        let connections = &mut self.connections;
        let filter = match ask {
            ClientsAsk::List(filter)
            | ClientsAsk::Kill(filter)
            | ClientsAsk::Unblock(filter, _)
            | ClientsAsk::Invalidate(filter, _) => filter,
            ClientsAsk::Monitor(lines) => {
                self.monitors.send_lines(connections, lines);
                return (Vec::new(), 0);
            }
        };
        if matches!(ask, ClientsAsk::List(_) | ClientsAsk::Kill(_)) {
            let turn = connections.now;
            for client in connections.iter_mut() {
                client.session.is_blocked = client.paused_for.is_some() || client.is_blocked();
                client.session.idle_seconds = client.idle_time(turn).as_secs();
            }
        }
        let is_selected = |client: &Connection| !client.is_closing() && filter.takes(&client.session, now);
        let mut selected: Vec<usize> =
            connections.indexes().filter(|index| connections.get(*index).is_some_and(is_selected)).collect();
        match ask {
            ClientsAsk::List(_) => return (self.list(&selected, now), selected.len() as u64),
            ClientsAsk::Kill(_) => selected.iter().for_each(|index| self.kill(*index, asker, actions)),
            ClientsAsk::Unblock(_, reply) => {
                selected.retain(|index| self.blocking.unblock(connections, *index, reply))
            }
            ClientsAsk::Invalidate(_, keys) => {
                selected.iter().for_each(|index| send_invalidation(connections, *index, keys.as_deref()));
            }
            ClientsAsk::Monitor(_) => {}
        }
        (Vec::new(), selected.len() as u64)
    }

    /// The lines of CLIENT LIST for these connections.
    fn list(&self, indexes: &[usize], now: Duration) -> Vec<u8> {
        let lines: String =
            indexes.iter().map(|index| redis::client_line(&self.connections[*index].session, now)).collect();
        lines.into_bytes()
    }

    /// Delivers an invalidation from another node, if its connection belongs to this shard. Empty keys only announce
    /// the redirection.
    pub(crate) fn on_redirected(&mut self, to: u64, keys: Option<&[Vec<u8>]>) {
        if node_of(to) != u64::from(self.directory.node.0) {
            return;
        }
        let is_target =
            |index: &usize| self.connections.get(*index).is_some_and(|client| client.session.id == to);
        let Some(index) = self.connections.indexes().find(is_target) else {
            // The connection may have gone to another shard than the one that gave out its id.
            let is_lost = is_of_shard(&self.directory, self.shard, to) && !self.view.has_client(to);
            return self.connections.for_nodes.extend(is_lost.then_some(Broadcast::RedirectLost(to)));
        };
        self.connections[index].is_redirect_target = true;
        if keys != Some(&[]) {
            send_invalidation(&mut self.connections, index, keys);
        }
    }

    fn kill(&mut self, index: usize, asker: ReplyTo, actions: &mut Vec<Action>) {
        let client = &mut self.connections[index];
        match asker {
            // A client that kills itself gets its reply first.
            ReplyTo::Client(Ticket { socket, origin: None, .. }) if socket == client.socket => {
                client.close_after_replies()
            }
            _ => self.close(index, actions),
        }
    }
}

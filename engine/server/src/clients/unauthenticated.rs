//! Unauthenticated connections. The oldest is closed to make room for a new connection, so that they cannot
//! lock out a client that knows the password.

use std::collections::VecDeque;

use runtime::SocketId;

use super::connections::Connections;
use node::access::Access;
use redis::Login;

/// Unauthenticated connections of one shard, at most.
const UNAUTHENTICATED_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Unauthenticated {
    /// The connections that had to log in, oldest first. Some may have logged in or closed since.
    sockets: VecDeque<SocketId>,
    /// [`Unauthenticated::settle`] has checked the early connections.
    is_settled: bool,
}

impl Unauthenticated {
    pub(super) fn push(&mut self, socket: SocketId) {
        self.sockets.push_back(socket);
    }

    /// Forgets the connections that have logged in or closed, once they would count against the limit.
    pub(super) fn prune(&mut self, connections: &Connections, clients_max: u64) {
        if self.sockets.len() >= sockets_max(clients_max) {
            self.sockets.retain(|socket| find_unauthenticated(connections, *socket).is_some());
        }
    }

    /// The next connection to close to make room for a new one with `login`. `None` if there is room, or if
    /// no unauthenticated connection is left.
    pub(super) fn next_to_close(
        &mut self,
        connections: &Connections,
        login: Login,
        clients_max: u64,
    ) -> Option<usize> {
        while connections.count() >= clients_max
            || login == Login::Missing && self.sockets.len() >= sockets_max(clients_max)
        {
            if let Some(index) = find_unauthenticated(connections, self.sockets.pop_front()?) {
                return Some(index);
            }
        }
        None
    }

    /// Once the node knows the cluster's passwords, requires a login from the clients that connected earlier,
    /// if the cluster needs one.
    pub(super) fn settle(&mut self, connections: &mut Connections, access: &Access) {
        if self.is_settled || !access.is_settled() {
            return;
        }
        self.is_settled = true;
        if access.needs_login() {
            for client in connections.iter_mut().filter(|client| client.session.login == Login::NotNeeded) {
                client.session.login = Login::Missing;
                self.sockets.push_back(client.socket);
            }
        }
    }
}

/// How many unauthenticated connections a shard keeps.
fn sockets_max(clients_max: u64) -> usize {
    usize::try_from(clients_max / 2).unwrap_or(usize::MAX).clamp(1, UNAUTHENTICATED_MAX)
}

/// The index of a connection that is open and has still to log in.
fn find_unauthenticated(connections: &Connections, socket: SocketId) -> Option<usize> {
    connections.find(socket).filter(|index| connections[*index].session.login == Login::Missing)
}

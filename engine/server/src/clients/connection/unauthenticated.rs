//! Unauthenticated connections. A full shard closes the oldest to make room for a new connection, so that they cannot
//! lock out a client that knows the password.

use std::collections::VecDeque;

use runtime::SocketId;

use super::table::Connections;
use redis::Login;

/// The unparsed input and unread replies of a shard's unauthenticated connections, at most.
const BYTES_MAX: usize = 64 << 20;
/// A connection that holds no more than this is never closed for that limit: it may be logging in.
const LOGIN_BYTES: usize = 1024;

#[derive(Default)]
pub(crate) struct Unauthenticated {
    /// The connections that had to log in, oldest first. Some may have logged in or closed since.
    sockets: VecDeque<SocketId>,
}

impl Unauthenticated {
    pub(crate) fn push(&mut self, socket: SocketId) {
        self.sockets.push_back(socket);
    }

    /// Forgets the connections that have logged in or closed. Returns those to close for the bytes that they hold.
    pub(crate) fn review(&mut self, connections: &Connections) -> Vec<usize> {
        let (mut total_bytes, mut excess) = (0, Vec::new());
        self.sockets.retain(|socket| {
            let Some(index) = find_unauthenticated(connections, *socket) else { return false };
            let bytes = connections[index].input.len() + connections[index].unread_bytes();
            total_bytes += bytes;
            excess.extend((total_bytes > BYTES_MAX && bytes > LOGIN_BYTES).then_some(index));
            true
        });
        excess
    }

    /// The next connection to close to make room for a new one. `None` if there is room, or if no unauthenticated
    /// connection is left.
    pub(crate) fn next_to_close(&mut self, connections: &Connections, clients_max: u64) -> Option<usize> {
        while connections.count() >= clients_max {
            if let Some(index) = find_unauthenticated(connections, self.sockets.pop_front()?) {
                return Some(index);
            }
        }
        None
    }
}

/// The index of a connection that is open and has still to log in.
fn find_unauthenticated(connections: &Connections, socket: SocketId) -> Option<usize> {
    connections.find(socket).filter(|index| connections[*index].session.login == Login::Missing)
}

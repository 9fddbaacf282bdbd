//! The clients' queues, as the simulator checks them.

use super::Clients;
use super::connection::limits::SHARD_REQUESTS_MAX;
use super::connection::pace::UNANSWERED_REQUESTS_MAX;
use super::connection::{Connection, Usage};

impl Clients {
    /// The name, the size and the limit of each bounded queue.
    pub(super) fn queues(&self) -> Vec<(&'static str, usize, usize)> {
        let most = |count: fn(&Connection) -> usize| self.connections.iter().map(count).max().unwrap_or(0);
        let input_max = self.parser_limits.command_bytes_max as usize;
        Vec::from([
            ("requests of a client", most(|client| client.replies.len()), UNANSWERED_REQUESTS_MAX),
            ("unread bytes of all clients", self.usage.unread_bytes, self.connections.reply_room.ceiling()),
            (
                "input of a client",
                most(|client| client.input.len()),
                input_max + self.input_limits.connection_bytes,
            ),
            ("requests of all clients", self.usage.requests, SHARD_REQUESTS_MAX + UNANSWERED_REQUESTS_MAX),
        ])
    }

    /// Asserts what holds of the connections between turns.
    pub(super) fn check_connections(&self) {
        let mut usage = Usage::default();
        let queued: Vec<_> = self.connections.reply_room.queued().collect();
        for client in self.connections.iter() {
            usage.replace(Usage::default(), client.counted);
            assert!(client.resumes_at.is_none(), "unparsed input is kept");
            assert!(
                client.touched || client.is_scheduled || !client.can_parse(),
                "a command that can run gets a turn"
            );
            assert_eq!(
                queued.iter().filter(|socket| **socket == client.socket).count(),
                usize::from(client.reservation.is_waiting()),
                "a client that waits for room has one place in the queue"
            );
            assert!(
                client.touched || !client.is_gone() || client.out.is_empty(),
                "replies to nobody are dropped"
            );
            client.replies.check();
        }
        assert_eq!(usage, self.usage, "the shard's usage is the sum of its connections'");
        assert_eq!(self.connections.iter().count() as u64, self.connections.count());
    }

    /// The counts that must be zero once no client waits for anything.
    pub(super) fn open_counts(&self) -> Vec<(&'static str, usize)> {
        let clients = || self.connections.iter();
        Vec::from([
            ("replies to clients", clients().map(|client| client.replies.len()).sum()),
            ("unread bytes of clients", clients().map(Connection::unread_bytes).sum()),
            (
                "clients with speculative reads",
                clients().filter(|client| client.replies.speculative().is_open()).count(),
            ),
            ("clients that have left", clients().filter(|client| client.has_left()).count()),
            ("clients that wait for room", self.connections.reply_room.queued().count()),
            ("shards with a full backlog", self.directory.reply_backlog.has_full_shard().into()),
            ("room reserved for replies", self.usage.reservations),
            ("blocked clients counted", usize::from(self.connections.metrics().blocked_clients.get() > 0)),
            ("connections with requests in order", self.cross_group.order.len()),
            ("catch-ups", self.messaging.catch_ups.len()),
            ("bundles", self.bundling.len()),
            ("connections in transit", self.shared.transit.moves()),
            ("surveys of connections", self.shared.transit.surveys()),
            ("transactions", self.cross_group.len()),
            ("transactions in groups", usize::from(self.connections.metrics().transaction_parts.get() > 0)),
            ("unread bytes counted", self.usage.unread_bytes),
            ("large requests counted", self.usage.request_bytes),
        ])
    }
}

//! The messages of scripts and transactions. They come with the group's answer, and the client's node sends them like those of
//! PUBLISH: after the connection's earlier commands have their answers, and before the reply leaves.
//!
//! An answer comes once, whatever becomes of the leader, and so do its messages. Their rank keeps the order between connections
//! (`ranks.rs`).

use std::borrow::Cow;

use redis::activity::script_lines;
use redis::{Carrying, ClientsAsk, ClusterView};
use runtime::SocketId;

use crate::clients::Clients;
use node::request::{Outcome, ReplyTo, Ticket};

impl Clients {
    /// Takes an answer that carries counts or messages. The messages of a client that has left are sent at once, for its command has taken effect.
    #[cold]
    pub(crate) fn on_carrying_answer(&mut self, to @ Ticket { socket, reply, .. }: Ticket, answer: &[u8]) {
        let Some(carried) = Carrying::decode(answer) else {
            return self.on_answer(to, Outcome::Unknown, Cow::Borrowed(&[]));
        };
        self.calls.add_encoded(carried.calls);
        if !carried.monitored.is_empty() && self.view.has_monitors() {
            let mut lines = Vec::new();
            script_lines(self.view.unix_time(), &carried, &mut lines);
            self.connections.forward(ClientsAsk::Monitor(lines));
        }
        if let Some(index) = self.connections.find(socket).filter(|_| !carried.monitored.is_empty()) {
            self.caches.correct_guess(self.connections[index].session.id, reply, &carried);
        }
        let Carrying { messages, reply: rest, .. } = carried;
        let Some(messages) = messages else {
            return self.on_answer(to, Outcome::Done, Cow::Borrowed(rest));
        };
        let Some(index) = self.connections.find(socket) else {
            return self.messaging.broadcasts.push((messages, ReplyTo::Nobody));
        };
        let client = &mut self.connections[index];
        client.carried.hold(to, rest.to_vec(), messages, answer.len());
        let is_unordered = self.cross_group.order.is_loose || !self.view.is_proxy();
        if self.has_groups && (is_unordered || runtime::mutant!("messages.pipeline_unranked")) {
            client.carried.send_due(
                socket,
                &client.replies,
                self.messaging.open_broadcasts.len(),
                &mut self.messaging.broadcasts,
            );
            // Messages that wait for another group give up their rank, since two unordered pipelines could wait for each other.
            self.messaging.queue(client.carried.give_up_rank(reply).map(|empty| (empty, ReplyTo::Nobody)));
        }
        self.connections.touch(index);
    }

    /// Releases a reply whose messages are sent.
    #[cold]
    pub(crate) fn on_messages_sent(&mut self, socket: SocketId, reply: u64) {
        let Some(index) = self.connections.find(socket) else { return };
        if let Some((to, reply)) = self.connections[index].carried.release(reply) {
            self.on_answer(to, Outcome::Done, Cow::Owned(reply));
        }
    }
}

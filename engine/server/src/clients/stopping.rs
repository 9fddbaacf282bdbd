//! The clients' part of a planned stop, in the order of its steps.

use raft::Time;

use super::Clients;
use super::errors::UNKNOWN;
use node::base::io::Action;

impl Clients {
    /// Refuses new connections and new commands for groups from now on. Ends a pause and the blocking
    /// commands that are parked.
    pub(super) fn begin_stop(&mut self) {
        self.connections.is_stopping = true;
        self.pause.end_if_due(&mut self.connections);
        self.blocking.advance_all(&mut self.connections);
    }

    /// Fills every open reply with the error "outcome unknown".
    pub(super) fn fail_unanswered(&mut self) {
        for index in self.connections.indexes() {
            let Some(client) = self.connections.get_mut(index) else { continue };
            if !client.replies.is_empty() {
                client.suspended = None;
                client.replies.fill_all(UNKNOWN, &mut client.out);
                self.connections.touch(index);
            }
        }
    }

    /// Shuts down the sending side of every connection.
    pub(super) fn finish_all(&mut self, now: Time, actions: &mut Vec<Action>) {
        for client in self.connections.iter_mut() {
            client.end_with(&[]);
            client.finish(now, actions);
        }
    }
}

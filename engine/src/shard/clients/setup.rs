//! Changes of users and settings: how a client's reaches all nodes, and what the connections of a shard make of one.

use raft::GroupId;
use redis::{Broadcast, ClusterView, SetupChange};

use super::Clients;
use crate::members::Command;
use crate::shard::client::Suspension;
use crate::shard::io::Action;
use crate::shard::request::{Kind, Outcome};

impl Clients {
    /// Sends a client's change to group 0.
    pub(super) fn change_setup(&mut self, slot: usize, command_end: usize, change: SetupChange) {
        let Some(client) = &mut self.table[slot] else { return };
        client.suspend(Suspension::ChangingSetup, command_end);
        let reply_to = client.suspended_reply_to();
        self.ask_group(GroupId(0), Kind::Write, reply_to, Command::Setup(change).encode());
    }

    /// Group 0 has answered. The reply waits until all shards of all nodes have the change.
    pub(super) fn setup_changed(&mut self, slot: usize, outcome: Outcome, answer: &[u8]) {
        let Some((version, reply)) = answer.split_first_chunk().filter(|_| outcome == Outcome::Done) else {
            return self.resume(slot, answer);
        };
        let Some(client) = &mut self.table[slot] else { return };
        client.suspended.iter_mut().for_each(|(_, step)| *step = Suspension::AwaitingSetup(reply.to_vec()));
        self.broadcasts
            .push((Broadcast::AwaitSetup(u64::from_le_bytes(*version)), client.suspended_reply_to()));
    }

    /// The setup that is in force on this shard.
    pub(in crate::shard) fn valid(&self) -> &crate::access::Valid {
        &self.view.valid
    }

    /// Takes the node's newest setup, and ends the connections that it does not allow.
    pub(in crate::shard) fn adopt_setup(&mut self, actions: &mut Vec<Action>) {
        self.view.valid = self.directory.access.valid();
        for slot in 0..self.table.len() {
            let Some(client) = &mut self.table[slot] else { continue };
            match client.suspended {
                _ if client.session.follow(self.view.setup()) => {}
                // Who has asked for it gets the reply first.
                Some((_, Suspension::ChangingSetup | Suspension::AwaitingSetup(_))) => client.closing = true,
                _ => self.close(slot, actions),
            }
        }
    }
}

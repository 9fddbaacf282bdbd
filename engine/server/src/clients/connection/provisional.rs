//! The connections of a node that has started, and does not know yet whether the users have changed
//! meanwhile.
//!
//! They log in by the users of the node's last run, which is enough to look at the node. Any other command
//! waits in the connection's input until the node has the newest users, and is then checked against those. If
//! that takes longer than a request may wait, the command runs if it needs no other node, and is refused
//! otherwise.

use raft::Time;
use redis::{ClusterView, Login, Plan};

use super::closing::needs_group;
use super::errors::REFUSED;
use crate::clients::Clients;
use node::base::io::Action;
use node::directory::Contact;

/// How far a connection's login is to be trusted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It follows from users that are no older than the node's start.
    #[default]
    Confirmed,
    /// It follows from older ones.
    Provisional,
    /// It is provisional, and a command waits until this time.
    Waiting(Time),
    /// The command's wait has ended. Until the next tick no command waits.
    Overdue,
}

impl Clients {
    /// Whether a command of this connection has to wait for the newest users. It then stays in the input.
    #[cold]
    pub(crate) fn awaits_users(&mut self, index: usize, words: &[&[u8]]) -> bool {
        let is_alone = self.connections.service.contact == Contact::Alone;
        let until = Time(self.connections.now.0 + self.connections.deadline_us);
        let client = &mut self.connections[index];
        let waits = client.standing == Standing::Provisional
            && !is_alone
            && !redis::is_about_node(&client.session, words, &self.view);
        if waits {
            client.standing = Standing::Waiting(until);
        }
        waits
    }

    /// Replaces a provisional connection's plan by a refusal if it would reach data. Returns whether it has
    /// dismissed the client instead.
    #[cold]
    pub(crate) fn refuse_provisional(&mut self, index: usize, plan: &mut Plan<'_>) -> bool {
        if !needs_group(plan) && !matches!(plan, Plan::Sync | Plan::Save(_) | Plan::Cut) {
            return false;
        }
        if self.connections.service.withholds_from(&self.connections[index]) {
            self.connections[index].dismiss();
            return true;
        }
        REFUSED.clone_into(&mut self.scratch);
        *plan = Plan::Done;
        false
    }

    /// Confirms all connections once the node has the newest users. Until then each tick ends overdue waits.
    pub(crate) fn review_provisional(&mut self, now: Time, actions: &mut Vec<Action>) {
        if !self.has_old_users {
            return;
        }
        let is_settled = self.directory.access.is_settled();
        if is_settled {
            self.put_in_force(&self.directory.access.valid(), actions);
            self.has_old_users = false;
        }
        let needs_login = is_settled && self.view.setup().needs_login();
        for index in self.connections.indexes() {
            let Some(client) = self.connections.get_mut(index) else { continue };
            let has_waited = matches!(client.standing, Standing::Waiting(_));
            client.standing = match client.standing {
                _ if is_settled => Standing::Confirmed,
                Standing::Waiting(until) if now < until => continue,
                Standing::Waiting(_) => Standing::Overdue,
                _ => Standing::Provisional,
            };
            if needs_login && client.session.login == Login::NotNeeded {
                client.session.login = Login::Missing;
                self.unauthenticated.push(client.socket);
            }
            if has_waited {
                self.connections.touch(index);
            }
        }
    }
}

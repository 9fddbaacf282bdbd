//! What becomes of the clients of a node that stops or is alone.
//!
//! Clients of a single Redis connect again when a connection closes, but raise every error reply. So such a node
//! *dismisses* a connection: it takes no further command, answers what it took, and closes. A refusal that no answer
//! follows is *withheld*: the client sees the end of the connection in its place.
//!
//! Subscribers, tracking clients and blocked clients are always dismissed. The others are if the node
//! [closes connections](Host::closes_connections), and get `-CLUSTERDOWN` if not.

use std::sync::atomic::Ordering;
use std::time::Duration;

use raft::Time;
use redis::{Broadcast, ClusterView, Plan};

use super::Connection;
use super::errors::{STOPPING, UNKNOWN};
use crate::clients::Clients;
use node::base::io::Action;
use node::directory::Contact;
use node::shard::front::Host;

/// The time that a worker has to take in its last job before a stop closes any connection.
const LAST_JOB_WITHIN: Duration = Duration::from_millis(300);

/// Whether and how a shard serves its clients.
#[derive(Clone, Copy, Default)]
pub(crate) struct Service {
    /// The node's contact with its cluster, as of the last review.
    pub(crate) contact: Contact,
    /// [`Host::closes_connections`], as of the last review at which it could matter.
    pub(crate) closes: bool,
    /// A planned stop is near, and blocking commands take nothing any more.
    pub(crate) holds_pops: bool,
    /// A planned stop has begun.
    pub(crate) is_stopping: bool,
    /// The stop has handed the leaderships over.
    pub(crate) is_draining: bool,
    /// Commands go through [`Clients::turn_away`]: the node drains, or is alone and closes connections.
    pub(crate) is_interrupted: bool,
}

impl Service {
    /// Whether PUBLISH waits, because its message would reach only this node's subscribers.
    pub(crate) fn holds_messages(self) -> bool {
        self.contact == Contact::Lost || self.contact == Contact::Alone && self.closes
    }

    /// Whether a refusal of this client's command is withheld. A request's deadline may pass before the node counts as
    /// alone, and again before its groups have leaders.
    pub(crate) fn withholds_from(self, client: &Connection) -> bool {
        client.is_dismissed() || self.closes && self.contact != Contact::Steady && !is_tool(client)
    }
}

/// Whether the client is an operator's tool, which must work at a node that is alone.
pub(crate) fn is_tool(client: &Connection) -> bool {
    client.session.planned.is_some_and(|(row, _)| row.is_for_tools())
}

/// Whether the client waits for messages or invalidations, and would not notice that none come.
fn listens(client: &Connection) -> bool {
    client.hears_nodes() || client.session.tracking.is_some() || client.notice_wait.is_on()
}

fn waits(client: &Connection) -> bool {
    listens(client) || client.is_blocked()
}

pub(super) fn needs_group(plan: &Plan<'_>) -> bool {
    matches!(
        plan,
        Plan::One(_)
            | Plan::Scatter(..)
            | Plan::Ask(..)
            | Plan::RunInEach(..)
            | Plan::ChangeSetup(_)
            | Plan::Files(_)
            | Plan::Block(_)
            | Plan::Migrate(_)
    )
}

/// Whether the answer to a command tells a client or a load balancer that this node serves.
fn promises_service(plan: &Plan<'_>, command: &str) -> bool {
    matches!(plan, Plan::Push | Plan::Broadcast(Broadcast::Publish { .. }, _))
        || matches!(command, "hello" | "ping" | "role" | "cluster|slots" | "cluster|shards" | "cluster|nodes")
}

impl Clients {
    /// Follows the node's contact with its cluster.
    pub(crate) fn review_service(&mut self, host: &Host<'_>) {
        let (service, contact) = (&mut self.connections.service, self.directory.contact());
        if contact != Contact::Steady || service.is_stopping {
            service.closes = host.closes_connections();
        }
        self.follow_contact(contact);
    }

    pub(crate) fn follow_contact(&mut self, contact: Contact) {
        let service = &mut self.connections.service;
        let (before, closes) = (std::mem::replace(&mut service.contact, contact), service.closes);
        service.is_interrupted = service.is_draining || closes && contact == Contact::Alone;
        if contact == Contact::Alone {
            let begins = before != contact;
            if begins {
                self.switch_master();
            }
            self.dismiss(|client| waits(client) || begins && closes && !is_tool(client));
        }
        if before == Contact::Lost && contact != before {
            self.connections.indexes().for_each(|index| self.connections.touch(index)); // their messages have waited
        }
    }

    /// Dismisses the selected clients.
    pub(crate) fn dismiss(&mut self, is_selected: impl Fn(&Connection) -> bool) {
        for index in self.connections.indexes() {
            let client = self.connections.get_mut(index);
            let Some(client) = client.filter(|client| !client.is_dismissed() && is_selected(client)) else {
                continue;
            };
            client.dismiss();
            if let Some(number) = client.waiter() {
                self.blocking.advance(&mut self.connections, number);
            }
            self.connections.touch(index);
        }
    }

    /// Replaces the plan of a command that this node does not serve by an error, or dismisses its client. Returns whether it
    /// has dismissed the client.
    #[cold]
    pub(crate) fn turn_away(&mut self, index: usize, plan: &mut Plan<'_>) -> bool {
        let closes = self.connections.service.closes;
        let client = &mut self.connections[index];
        let command = client.session.planned.filter(|(_, is_admitted)| *is_admitted);
        // Predis takes a nil address for a wrong name, and asks the next Sentinel only if this one closes.
        let lacks_master = self.view.agrees_on_master()
            && command.is_some_and(|(row, _)| row.full_name == "sentinel|get-master-addr-by-name");
        let is_service = needs_group(plan)
            || lacks_master
            || command.is_some_and(|(row, _)| promises_service(plan, row.full_name));
        if closes && is_service && !is_tool(client) {
            client.dismiss();
        } else if !closes && needs_group(plan) {
            STOPPING.clone_into(&mut self.scratch);
            *plan = Plan::Done;
        }
        client.is_dismissed()
    }

    /// Gives workers no further job, and returns the time that they need for the last one. Celery drops a job that it has just
    /// popped if any of its connections closes.
    pub(crate) fn hold_pops(&mut self) -> Duration {
        self.connections.service.holds_pops = true;
        if self.shared.has_workers.load(Ordering::Relaxed) { LAST_JOB_WITHIN } else { Duration::ZERO }
    }

    /// The first step of a planned stop. Clients that listen leave at once, and listen at another node meanwhile.
    pub(crate) fn begin_stop(&mut self) {
        self.connections.service.is_stopping = true;
        self.directory.give_up_seats();
        self.follow_seats();
        self.switch_master();
        self.dismiss(listens);
    }

    /// Takes no new connections and no new commands for groups from now on, and ends a pause.
    pub(crate) fn drain(&mut self) {
        let service = &mut self.connections.service;
        (service.is_draining, service.is_interrupted) = (true, true);
        let closes = service.closes;
        self.dismiss(|client| closes || waits(client));
        self.pause.end_if_due(&mut self.connections);
    }

    /// Fills every open reply with the error "outcome unknown", but for those of blocking commands.
    pub(crate) fn fail_unanswered(&mut self) {
        for index in self.connections.indexes() {
            let Some(client) = self.connections.get_mut(index) else { continue };
            if !client.replies.is_empty() {
                if let (Some(_), Some((reply, _))) = (client.waiter(), client.suspended.take()) {
                    client.withhold(reply);
                }
                client.replies.fill_all(UNKNOWN, &mut client.out);
                self.connections.touch(index);
            }
        }
    }

    /// Shuts down the sending side of every connection.
    pub(crate) fn finish_all(&mut self, now: Time, actions: &mut Vec<Action>) {
        for client in self.connections.iter_mut() {
            client.end_with(&[]);
            client.finish(now, actions);
        }
    }
}

//! WAIT and WAITAOF: how many other nodes have a client's writes.
//!
//! The leaders of the written groups are asked in *rounds*, once the client's earlier commands are answered.
//! A round lasts at most as long as the client has waited before it. So a leader soon forgets a client that
//! has left, and the command outlives a change of the leader.

use std::time::Duration;

use raft::GroupId;

use crate::clients::Clients;
use crate::clients::connection::Suspension;
use crate::clients::connection::replica_wait::ReplicaWait;
use node::request::control::replicas_request;
use node::request::{Kind, Outcome, Purpose, ReplyTo, RequestHead, Ticket};

impl Clients {
    /// Suspends a client whose command ends at `command_end` of its arrival. A client that has written
    /// nothing gets the number of other reachable nodes at once, as far as a group has replicas. The reply's
    /// beginning is in `scratch`.
    pub(crate) fn begin_wait(
        &mut self,
        index: usize,
        command_end: usize,
        wanted: u64,
        timeout: Option<Duration>,
    ) {
        let client = &mut self.connections[index];
        let nodes = self.directory.nodes.all();
        let copies = self
            .directory
            .table()
            .placing
            .replicas
            .filter(|_| !runtime::mutant!("wait.counts_all_nodes"))
            .map_or(nodes.len(), |replicas| nodes.len().min(replicas.into()));
        if client.written.groups(self.view.ranges.all()).next().is_none() {
            let others = nodes.iter().filter(|facts| facts.node != self.directory.node);
            let reachable = others
                .filter(|facts| self.directory.nodes.is_reachable(facts.node))
                .take(copies.saturating_sub(1))
                .count();
            net::resp::reply::integer(&mut self.scratch, i64::try_from(reachable).unwrap_or(i64::MAX));
            return client.replies.push(&self.scratch, &mut client.out);
        }
        let known = u16::try_from(copies / 2).unwrap_or(u16::MAX);
        let wait = ReplicaWait::new(self.scratch.clone(), wanted, timeout, known);
        client.suspend(Suspension::AwaitingReplicas(Box::new(wait)), command_end);
        let blocked = &self.connections.metrics().blocked_clients;
        blocked.set(blocked.get() + 1);
    }

    /// Takes the next step of a client's WAIT, if one is due: its reply, or a round.
    #[cold]
    pub(crate) fn advance_wait(&mut self, index: usize) {
        let (now, deadline) = (self.connections.now, self.connections.deadline());
        let client = &mut self.connections[index];
        let Some((number, Suspension::AwaitingReplicas(wait))) = &client.suspended else { return };
        let (socket, number, is_due) = (client.socket, *number, wait.is_due(now));
        if let Some(reply) = wait.reply(client.has_left(), client.is_dismissed(), now) {
            self.uncount_wait();
            return self.connections.resume(index, &reply);
        }
        if client.replies.first() != number {
            return;
        }
        client.replies.pass_front(&mut client.out);
        if !is_due {
            return;
        }
        let groups: Vec<GroupId> = client.written.groups(self.view.ranges.all()).collect();
        let Some(wait) = client.replica_wait() else { return };
        let time = wait.begin_round(now, groups.len());
        let (deadline, bytes) = replicas_request(deadline, wait.wanted, Some(time));
        let reply_to = ReplyTo::Client(Ticket::new(socket, number, Purpose::Replicas));
        for group in groups {
            self.connections.ask(RequestHead::new(group, Kind::Control, reply_to, deadline), bytes.clone());
        }
    }

    /// Handles a leader's answer, unless its command has ended.
    #[cold]
    pub(crate) fn on_replicas_answer(&mut self, to: Ticket, outcome: Outcome, answer: &[u8]) {
        let now = self.connections.now;
        if let Some(client) = self.connections.touch_socket(to.socket)
            && let Some((number, Suspension::AwaitingReplicas(wait))) = &mut client.suspended
            && *number == to.reply
        {
            wait.on_answer(now, outcome, answer);
        }
    }

    /// Takes a WAIT that ends out of the blocked clients.
    pub(crate) fn uncount_wait(&self) {
        let blocked = &self.connections.metrics().blocked_clients;
        blocked.set(blocked.get() - 1);
    }
}

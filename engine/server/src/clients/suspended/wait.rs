//! WAIT and WAITAOF: how many other nodes have a client's writes.

use std::time::Duration;

use raft::{GroupId, Time};

use crate::clients::Clients;
use crate::clients::bodies::{RequestBody, Requests};
use node::request::control::{replicas_in_answer, replicas_request};
use node::request::{Kind, ReplyTo, RequestHead};
use redis::Gather;

impl Clients {
    /// Asks the leader of each group that the client has written to how many other nodes have its log. A
    /// client that has written nothing gets the number of other reachable nodes, as far as a group has replicas. The reply's beginning is in `scratch`.
    pub(crate) fn wait_for_replicas(
        &mut self,
        index: usize,
        (replicas, timeout): (u64, Option<Duration>),
        deadline: Time,
        requests: &mut Requests<'_>,
    ) {
        let client = &mut self.connections[index];
        let groups: Vec<GroupId> = client.written.groups(self.view.ranges.all()).collect();
        let nodes = self.directory.nodes.all();
        let copies = self
            .directory
            .table()
            .placing
            .replicas
            .filter(|_| !runtime::mutant!("wait.counts_all_nodes"))
            .map_or(nodes.len(), |replicas| nodes.len().min(replicas.into()));
        if groups.is_empty() {
            let others = nodes.iter().filter(|facts| facts.node != self.directory.node);
            let reachable = others
                .filter(|facts| self.directory.nodes.is_reachable(facts.node))
                .take(copies.saturating_sub(1))
                .count();
            net::resp::reply::integer(&mut self.scratch, i64::try_from(reachable).unwrap_or(i64::MAX));
            return client.replies.push(&self.scratch, &mut client.out);
        }
        let reply = client.replies.reserve();
        // An acknowledged write is on a quorum, so at least this many other nodes have it.
        let known = u16::try_from(copies / 2).unwrap_or(u16::MAX);
        let gather = Gather::replicas_behind(self.scratch.clone(), groups.len(), known, replicas_in_answer);
        client.replies.begin_gather(reply, gather);
        for (part, group) in (0..).zip(groups) {
            let reply_to = ReplyTo::part(client.socket, reply, part);
            let (deadline, bytes) = replicas_request(deadline, replicas, timeout);
            let head = RequestHead::new(group, Kind::Control, reply_to, deadline);
            requests.push((head, RequestBody::Owned(bytes)));
        }
    }
}

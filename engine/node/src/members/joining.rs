//! What a member answers a node that starts with `--join`.

use std::net::IpAddr;

use net::forming::FOUNDERS_MAX;
use net::handshake::{JoinAnswer, JoinRequest};
use raft::NodeId;

use super::{Command, Members, Verdict};

impl Members {
    /// The answer, and the addition that group 0 still lacks. The node repeats its request, so a lost proposal or a rival for the id does no harm.
    pub(crate) fn answer_join(&self, request: &JoinRequest) -> (JoinAnswer, Option<Command>) {
        let at_address =
            self.nodes.iter().find(|known| self.peer_of(known) == request.peer).map(|known| known.node);
        let free = self.nodes.last().and_then(|last| last.node.0.checked_add(1)).map(NodeId);
        let node = request.node.or(at_address).or(free).unwrap_or(NodeId(0));
        let command = Command::Add { node, peer: request.peer.clone() };
        let verdict = match request.peer.host().parse::<IpAddr>() {
            _ if self.is_unfounded() => Verdict::Busy,
            Ok(address) if !address.is_unspecified() => self.clone().carry_out(self.version, command.clone()),
            _ => Verdict::NoNode,
        };
        let is_added = verdict == Verdict::Done && self.node(node).is_some();
        let others = self.nodes.iter().filter(|other| other.node != node && other.is_identified());
        let others = others.take(FOUNDERS_MAX - 1).map(|other| (other.node, self.peer_of(other))).collect();
        let is_due = request.is_meant && verdict == Verdict::Done && !is_added;
        (JoinAnswer { node, verdict: verdict as u8, is_added, others }, is_due.then_some(command))
    }
}

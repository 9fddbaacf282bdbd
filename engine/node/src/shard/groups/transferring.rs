//! Transfers of leadership.

use raft::{FollowerState, FollowerStatus, NodeId, Time};

use super::Groups;
use crate::shard::peers::Peers;

impl Groups {
    /// Transfers a replica's leadership to the fit follower with the longest log, or to any if `also_to_unfit`. Returns
    /// whether a fit one exists.
    pub(in crate::shard) fn transfer_away(
        &mut self,
        now: Time,
        peers: &Peers,
        number: usize,
        why: &str,
        also_to_unfit: bool,
    ) -> bool {
        let replica = &self.replicas[number];
        if !replica.raft().is_leader() {
            return false;
        }
        let status = replica.raft().status();
        let candidate = |of: &FollowerStatus| {
            let link = peers.for_group(of.node, replica.group()).filter(|link| peers.is_up(*link))?;
            let is_fit = of.state == FollowerState::Replicate && of.stands && !peers.is_unfit(link);
            (!of.learner).then_some((is_fit, !peers.is_avoided(of.node), of.matched, of.node))
        };
        let Some((is_fit, .., target)) = status.followers.iter().filter_map(candidate).max() else {
            return false;
        };
        if (is_fit || also_to_unfit) && status.transfer.is_none() {
            self.transfer(now, number, target, why);
        }
        is_fit
    }

    pub(super) fn transfer(&mut self, now: Time, number: usize, to: NodeId, why: &str) {
        let replica = &mut self.replicas[number];
        tracing::info!(group = %replica.group(), %to, "handing over, as {why}");
        let _refused = replica.raft_mut().transfer(now, to);
        self.mark_dirty(number);
    }
}

//! The changes with which a leader makes its group's configuration match the node directory. They depend only on the
//! current state, so that the next leader can continue.

mod placed;

use net::forming::Tombstone;
use raft::{Change, Config, FollowerState, FollowerStatus, Index, NodeId};

use super::state::{MemberState, Node};
pub(crate) use placed::{PlacedStep, placed_step};

/// The most entries that a caught-up learner may lack. A busy group commits that number in a few milliseconds, so the
/// learner is useful as soon as it becomes a voter.
const LAG_MAX: u64 = 256;

/// A follower as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Follower {
    pub(crate) node: NodeId,
    /// The follower has nearly all committed entries, and is receiving the rest.
    pub(crate) is_caught_up: bool,
    /// The leader has heard from the follower recently.
    pub(crate) is_live: bool,
    /// The node has another disk than the one that this leader first saw under that id.
    pub(crate) is_replaced: bool,
}

impl Follower {
    /// Builds the view of a leader that has committed up to `committed`.
    pub(crate) fn new(
        status: &FollowerStatus,
        committed: Index,
        is_live: bool,
        is_replaced: bool,
    ) -> Follower {
        let lacks_little = status.matched.0 + LAG_MAX >= committed.0;
        let is_caught_up =
            status.state == FollowerState::Replicate && status.stands && lacks_little && is_live;
        Follower { node: status.node, is_caught_up, is_live, is_replaced }
    }
}

/// All that the next step depends on.
#[derive(Clone, Copy)]
pub(crate) struct Situation<'a> {
    /// The leader.
    pub(crate) me: NodeId,
    /// The group's configuration, committed.
    pub(crate) config: &'a Config,
    /// The directory's nodes.
    pub(crate) nodes: &'a [Node],
    pub(crate) removed: &'a [Tombstone],
    pub(crate) followers: &'a [Follower],
    /// Nodes for which other groups still have changes to make. A joining node may not vote yet, and a leaving node may
    /// not leave yet.
    pub(crate) held: &'a [NodeId],
}

/// The changes to make now, in one step; none if there is nothing to do, or nothing that can be done.
pub(crate) fn reconcile(situation: &Situation<'_>) -> Vec<Change> {
    if situation.config.is_joint() {
        return Vec::new(); // the core leaves it by itself
    }
    let mut all: Vec<Change> = situation.nodes.iter().filter_map(|node| situation.change_for(node)).collect();
    let gone = |member: &NodeId| situation.is_gone(*member);
    all.extend(situation.config.members().into_iter().filter(gone).map(Change::Remove));
    // A step that its new majority cannot commit would block the group for ever, so smaller steps are tried too.
    let without_living: Vec<Change> =
        all.iter().filter(|change| !situation.disarms_living(change)).cloned().collect();
    let without_votes: Vec<Change> =
        all.iter().filter(|change| !situation.concerns_voters(change)).cloned().collect();
    let steps = [all, without_living, without_votes];
    steps.into_iter().find(|step| situation.can_commit(step)).unwrap_or_default()
}

impl Situation<'_> {
    /// Whether a member has left the cluster. One that is not in the directory and has no tombstone is newer than this node's directory.
    fn is_gone(&self, member: NodeId) -> bool {
        !self.nodes.iter().any(|node| node.node == member)
            && self.removed.iter().any(|tombstone| tombstone.node == member)
    }

    fn follower(&self, node: NodeId) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.node == node)
    }

    fn change_for(&self, node: &Node) -> Option<Change> {
        let id = node.node;
        let is_voter = self.config.is_voter(id);
        let is_member = self.config.contains(id);
        let is_free = !self.held.contains(&id);
        let follower = self.follower(id);
        let wanted = match node.state {
            MemberState::Joining | MemberState::Active => node.is_identified(),
            MemberState::Leaving => false,
        };
        match (wanted, is_member) {
            (true, true) if follower.is_some_and(|follower| follower.is_replaced) => Some(Change::Remove(id)),
            (true, true) if is_voter => None,
            (true, true) => {
                let caught_up = follower.is_some_and(|follower| follower.is_caught_up);
                (caught_up && is_free).then_some(Change::Voter(id))
            }
            (true, false) => Some(Change::Learner(id)),
            // A leaving node stays until the other groups are done: it must learn of its removal, as only it can remove
            // itself from a group that it leads. If a lagging replica removed it too early, it is added again.
            (false, true) if node.state == MemberState::Leaving => is_free.then_some(Change::Remove(id)),
            (false, false) if node.state == MemberState::Leaving && !is_free => Some(Change::Learner(id)),
            (false, _) => None,
        }
    }

    fn is_live(&self, node: NodeId) -> bool {
        node == self.me || self.followers.iter().any(|follower| follower.node == node && follower.is_live)
    }

    fn disarms_living(&self, change: &Change) -> bool {
        matches!(change, Change::Remove(node) if self.config.is_voter(*node) && self.is_live(*node))
    }

    fn concerns_voters(&self, change: &Change) -> bool {
        match change {
            Change::Voter(_) => true,
            Change::Remove(node) => self.config.is_voter(*node),
            Change::Learner(_) => false,
        }
    }

    /// Whether a majority of the voters that `step` leads to is alive.
    fn can_commit(&self, step: &[Change]) -> bool {
        if !step.iter().any(|change| self.concerns_voters(change)) {
            return true;
        }
        let mut voters = self.config.voters.clone();
        for change in step {
            match change {
                Change::Voter(node) => voters.push(*node),
                Change::Remove(node) => voters.retain(|voter| voter != node),
                Change::Learner(_) => {}
            }
        }
        let live = voters.iter().filter(|voter| self.is_live(**voter)).count();
        2 * live > voters.len()
    }
}

/// Whether a configuration is the final one that the directory asks for.
pub(crate) fn is_as_wanted(config: &Config, nodes: &[Node]) -> bool {
    let stay = nodes.iter().filter(|node| node.state != MemberState::Leaving).map(|node| node.node);
    !config.is_joint() && config.learners.is_empty() && stay.eq(config.voters.iter().copied())
}

/// Whether a configuration needs no further change for `node`.
pub(crate) fn is_done_with(config: &Config, node: &Node) -> bool {
    let is_there = match node.state {
        MemberState::Joining | MemberState::Active => config.is_voter(node.node),
        MemberState::Leaving => !config.contains(node.node),
    };
    is_there && !config.is_joint()
}

#[cfg(test)]
mod tests;

//! The steps of a group that has [`Holders`] of its own. Its voters change only by an order that was given for them.

use raft::{Change, NodeId};

use super::Situation;
use crate::members::{Holders, MemberState, Node, ReplicaMove};

/// What the leader of such a group does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PlacedStep {
    Change(Vec<Change>),
    /// It is the voter that goes, and another one is to lead first. Else its clients would not learn the outcome of its last entries.
    HandOver,
    Wait,
    /// Nothing is left to change.
    Settled,
}

/// The next step. With `has_all`, as in group 0, every node that does not vote is a learner.
pub(crate) fn placed_step(situation: &Situation<'_>, holders: &Holders, has_all: bool) -> PlacedStep {
    let config = situation.config;
    if config.is_joint() {
        return PlacedStep::Wait;
    }
    let order = holders
        .moving()
        .filter(|_| config.voters == holders.voters || runtime::mutant!("placing.old_order_followed"));
    let may_learn = |node: &Node| {
        let stays = node.state != MemberState::Leaving || situation.held.contains(&node.node);
        node.is_identified() && (has_all && stays || order.is_some_and(|order| order.to == Some(node.node)))
    };

    let goes = |member: &NodeId| {
        let is_idle =
            situation.nodes.iter().find(|node| node.node == *member).is_some_and(|node| !may_learn(node));
        let is_replaced = situation.follower(*member).is_some_and(|follower| follower.is_replaced);
        situation.is_gone(*member) || is_replaced || is_idle && config.is_learner(*member)
    };
    let coming = situation
        .nodes
        .iter()
        .filter(|node| may_learn(node) && !config.contains(node.node))
        .map(|node| Change::Learner(node.node));
    let mut changes =
        Vec::from_iter(config.members().into_iter().filter(goes).map(Change::Remove).chain(coming));
    let is_clean = changes.is_empty();
    if !situation.can_commit(&changes) {
        changes.retain(|change| !situation.concerns_voters(change));
    }
    match order {
        _ if !changes.is_empty() => PlacedStep::Change(changes),
        Some(order) if is_clean => exchange(situation, order, has_all),
        _ if is_clean => PlacedStep::Settled,
        _ => PlacedStep::Wait,
    }
}

/// The step that changes the voters.
fn exchange(situation: &Situation<'_>, ReplicaMove { from, to }: ReplicaMove, has_all: bool) -> PlacedStep {
    let is_ready = |to: NodeId| situation.follower(to).is_some_and(|follower| follower.is_caught_up);
    if !to.is_none_or(is_ready) {
        let is_hasty = runtime::mutant!("placing.voter_goes_first");
        return from
            .filter(|_| is_hasty)
            .map_or(PlacedStep::Wait, |from| PlacedStep::Change(vec![Change::Remove(from)]));
    }
    let is_own = from == Some(situation.me);
    if is_own && situation.config.voters.len() > 1 {
        return PlacedStep::HandOver;
    }
    // The only voter stays for now, and gets another order.
    let leaving = from.filter(|_| !is_own);
    let with = |going: fn(NodeId) -> Change| {
        Vec::from_iter(to.map(Change::Voter).into_iter().chain(leaving.map(going)))
    };
    match situation.can_commit(&with(Change::Remove)) {
        true => PlacedStep::Change(with(if has_all { Change::Learner } else { Change::Remove })),
        false => PlacedStep::Wait,
    }
}

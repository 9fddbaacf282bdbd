//! The checkups of all nodes: which nodes each one hears, and how fit it is. Leaderships and [seats](super::seats) avoid sick nodes.
//!
//! Each node tells all others of each change. Group 0 has no part in it, so it works without that group's quorum.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{MutexGuard, PoisonError};

use raft::{GroupId, NodeId};

use super::Directory;
use crate::base::wire::{Checkup, Fitness};

impl Fitness {
    /// Whether the node runs, and has a fault.
    pub(crate) fn is_sick(self) -> bool {
        matches!(self, Fitness::Slow | Fitness::CutFrom(_) | Fitness::Stalled)
    }

    /// Whether leaderships leave the node for a fitter one.
    pub(crate) fn is_avoided(self) -> bool {
        self == Fitness::Reluctant || self.is_sick()
    }

    /// The same without its details, for comparing nodes.
    pub(crate) fn grade(self) -> Fitness {
        match self {
            Fitness::CutFrom(_) => Fitness::CutFrom(NodeId(0)),
            Fitness::Behind => Fitness::Slow,
            other => other,
        }
    }
}

/// The predicate of a sentence about a node.
impl fmt::Display for Fitness {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fitness::Well => out.write_str("is well"),
            Fitness::Starting => out.write_str("starts"),
            Fitness::Reluctant => out.write_str("leaves the leaderships to others"),
            Fitness::Slow => out.write_str("is far slower than its peers"),
            Fitness::CutFrom(node) => write!(out, "has a broken link to node {node}"),
            Fitness::Stalled => out.write_str(super::beats::STALLED),
            Fitness::Away => out.write_str("is away"),
            Fitness::Behind => out.write_str("has fallen behind"),
        }
    }
}

/// What one shard adds to the checkup of its node.
#[derive(Default)]
pub(crate) struct Symptoms {
    /// Its disk does not answer.
    pub(crate) is_stalled: bool,
    /// One of its groups has lately done long work, here or at its leader.
    pub(crate) has_long_work: bool,
    /// The time that each write of its log has lately taken at least.
    pub(crate) write_time: Option<std::time::Duration>,
    /// The members to which one of its links is down.
    pub(crate) unconnected: Vec<NodeId>,
}

/// This node's checkup, and those of the connected nodes.
#[derive(Default)]
pub(crate) struct Checkups {
    pub(super) node: NodeId,
    pub(super) own: Checkup,
    others: BTreeMap<NodeId, Checkup>,
    /// Counts the changes.
    pub(crate) epoch: u64,
}

impl Checkups {
    pub(super) fn new(node: NodeId) -> Checkups {
        Checkups { node, ..Checkups::default() }
    }

    pub(crate) fn own(&self) -> &Checkup {
        &self.own
    }

    /// Takes a node's checkup.
    pub(crate) fn record(&mut self, node: NodeId, checkup: Checkup) {
        self.epoch += 1;
        if node == self.node { self.own = checkup } else { _ = self.others.insert(node, checkup) }
    }

    /// Forgets the checkup of a node whose connection has ended.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.epoch += u64::from(self.others.remove(&node).is_some());
    }

    /// Whether a node is this one, or sends it healthy heartbeats.
    pub(crate) fn hears(&self, node: NodeId) -> bool {
        node == self.node || self.own.heard.contains(&node)
    }

    /// The checkups of the other nodes that this one hears.
    pub(crate) fn of_heard(&self) -> impl Iterator<Item = &Checkup> {
        self.own.heard.iter().filter_map(|node| self.others.get(node))
    }

    /// Whether each of those has told its checkup, and with that its seats.
    pub(super) fn has_all(&self) -> bool {
        self.of_heard().count() == self.own.heard.len()
    }

    /// Whether one of those hears a node.
    pub(crate) fn is_heard_elsewhere(&self, node: NodeId) -> bool {
        self.of_heard().any(|checkup| checkup.heard.contains(&node))
    }

    /// Whether most of those hear a node.
    pub(crate) fn is_heard_by_most(&self, node: NodeId) -> bool {
        2 * self.of_heard().filter(|checkup| checkup.heard.contains(&node)).count() > self.own.heard.len()
    }

    /// Whether a node is heard, and its checkup shows that it neither starts nor stops. All links to it should be up then.
    pub(crate) fn runs_whole(&self, node: NodeId) -> bool {
        self.hears(node)
            && self.others.get(&node).is_some_and(|told| {
                !matches!(told.fitness, Fitness::Starting | Fitness::Reluctant | Fitness::Away)
            })
    }

    /// Whether this node may hear one that another does not.
    pub(crate) fn hears_more_than(&self, node: NodeId) -> bool {
        self.others
            .get(&node)
            .is_none_or(|other| self.own.heard.iter().any(|own| *own != node && !other.heard.contains(own)))
    }

    /// The fitness of a node. A broken link counts for both ends, unless only one of them has several. A node of an older release
    /// counts as well.
    pub(crate) fn fitness(&self, node: NodeId) -> Fitness {
        let told = if node == self.node { Some(&self.own) } else { self.others.get(&node) };
        let told = told.map_or(Fitness::Well, |checkup| checkup.fitness);
        if !self.hears(node) {
            return if told == Fitness::Stalled { told } else { Fitness::Away };
        }
        let is_cause = |node| self.cut_from(node).count() > 1;
        let counts = |end: NodeId| is_cause(node) || !is_cause(end);
        let told = if matches!(told, Fitness::CutFrom(end) if !counts(end)) { Fitness::Well } else { told };
        let worse = |end| {
            if told == Fitness::Behind { Fitness::CutFrom(end) } else { told.max(Fitness::CutFrom(end)) }
        };
        self.cut_from(node).find(|end| counts(*end)).map_or(told, worse)
    }

    /// The heard nodes that tell of a broken link to a node.
    fn cut_from(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let all = self.others.iter().chain([(&self.node, &self.own)]);
        all.filter(move |(other, checkup)| checkup.fitness == Fitness::CutFrom(node) && self.hears(**other))
            .map(|(other, _)| *other)
    }
}

impl Directory {
    pub(crate) fn checkups(&self) -> MutexGuard<'_, Checkups> {
        self.checkups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The sick nodes.
    pub(crate) fn sick(&self) -> Vec<(NodeId, Fitness)> {
        let (nodes, checkups) = (self.nodes.all(), self.checkups());
        nodes
            .iter()
            .map(|facts| (facts.node, checkups.fitness(facts.node)))
            .filter(|(_, fitness)| fitness.is_sick())
            .collect()
    }

    /// The other node that is slow, if there is one.
    pub(crate) fn slow_peer(&self) -> Option<NodeId> {
        self.checkups().others.iter().find(|(_, told)| told.fitness == Fitness::Slow).map(|(node, _)| *node)
    }

    /// The numbers of a group's voters that this node hears, and of all of them.
    fn voters_heard(&self, group: GroupId) -> (usize, usize) {
        self.count_voters(group, Checkups::hears)
    }

    /// The numbers of a group's voters that `counts` selects, and of all of them.
    fn count_voters(&self, group: GroupId, counts: impl Fn(&Checkups, NodeId) -> bool) -> (usize, usize) {
        let (table, members, checkups) = (self.table(), self.groups.members(group), self.checkups());
        // A guest that has heard no leader since its start knows only the founders.
        let holders =
            table.placing.of(group).filter(|holders| group != GroupId(0) && !holders.has(self.node));
        let voters = holders.map_or(&members.config.voters[..], |holders| &holders.voters);
        (voters.iter().filter(|voter| counts(&checkups, **voter)).count(), voters.len())
    }

    /// Whether a quorum of a group is heard by this node, or by the nodes that it hears.
    pub(crate) fn has_running_quorum(&self, group: GroupId) -> bool {
        let runs = |checkups: &Checkups, voter| checkups.hears(voter) || checkups.is_heard_elsewhere(voter);
        matches!(self.count_voters(group, runs), (running, all) if running > all / 2)
    }

    /// Whether the link between `node` and another node that this one hears is down in either direction.
    pub fn has_broken_link(&self, node: NodeId) -> bool {
        let checkups = self.checkups();
        let misses = |one: NodeId, other: NodeId| {
            checkups.others.get(&one).is_some_and(|told| !told.heard.contains(&other))
        };
        checkups.own.heard.iter().any(|&other| other != node && (misses(other, node) || misses(node, other)))
    }

    /// Whether this node hears a quorum of a group, or its leader on another node.
    pub fn reaches(&self, group: GroupId) -> bool {
        let leader = self.groups.get(group).and_then(|facts| facts.leader);
        leader.is_some_and(|leader| leader != self.node && self.checkups().hears(leader))
            || self.hears_quorum(group)
    }

    /// Whether this node hears a quorum of a group.
    pub(super) fn hears_quorum(&self, group: GroupId) -> bool {
        matches!(self.voters_heard(group), (heard, all) if heard > all / 2)
    }

    /// Whether a group has had no leader for long, and too many of its voters are away to elect one.
    pub fn is_down(&self, now: raft::Time, group: GroupId) -> bool {
        self.groups.lacks_leader(now, group) && !self.reaches(group)
    }

    /// How many followers can confirm a write, whichever group with a quorum it goes to.
    pub fn confirming_followers(&self) -> usize {
        let groups = self.table().groups().skip(1).map(|group| self.voters_heard(group));
        groups.filter(|(heard, all)| *heard > all / 2).map(|(heard, _)| heard - 1).min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_common_end_of_several_broken_links_is_sick() {
        let (nodes, mut checkups) = ([1, 2, 3].map(NodeId), Checkups::new(NodeId(1)));
        let sick_after = |(node, end)| {
            checkups.record(
                NodeId(node),
                Checkup { fitness: Fitness::CutFrom(NodeId(end)), heard: nodes.into(), is_scanned: false },
            );
            nodes.map(|node| checkups.fitness(node).is_sick())
        };
        assert_eq!(
            [(1, 3), (3, 1), (2, 3)].map(sick_after),
            [[true, false, true], [true, false, true], [false, false, true]]
        );
    }
}

//! The two questions of a rolling restart: is this node ready, and may a node be stopped now?

use std::collections::{BTreeMap, BTreeSet};

use raft::{Config, GroupId, NodeId, Standing, Time};

use crate::base::placement::Placement;
use crate::base::wire::Fitness;
use crate::directory::beats::{FULL_DISK, NEW};
use crate::directory::missing::Missing;
use crate::directory::transfers::{Direction, TransferStatus};
use crate::directory::{Directory, NodeFacts};

/// The reason why clients should go to another node, if there is one. A change of leader is none, nor is a group
/// without a quorum beside others that serve.
pub(super) fn unready(directory: &Directory, now: Time) -> Option<String> {
    let missing = Missing::of(directory);
    let (leaderless, all) = missing.leaderless;
    if directory.is_dead() {
        Some("the engine has ended".to_owned())
    } else if let Some(claim) = directory.claim() {
        Some(claim)
    } else if !missing.is_formed
        || serving(directory, now).all(|group| group == GroupId(0))
        || serving(directory, now).any(|group| directory.groups.lacks_leader(now, group))
    {
        Some(missing.sentence().unwrap_or_else(|| format!("{leaderless} of {all} groups have no leader")))
    } else if directory.is_alone() {
        Some("this node reaches no quorum".to_owned())
    } else {
        behind_in(directory, serving(directory, now))
    }
}

fn serving(directory: &Directory, now: Time) -> impl Iterator<Item = GroupId> {
    groups(directory).filter(move |group| !directory.is_down(now, *group))
}

/// Whether this node has caught up in all groups that serve.
pub(crate) fn lacks_nothing(directory: &Directory, now: Time) -> bool {
    serving(directory, now).all(|group| !directory.groups.is_behind(group))
}

fn groups(directory: &Directory) -> impl Iterator<Item = GroupId> + use<> {
    directory.table().founded_groups()
}

/// The groups whose replica on this node lacks data.
pub(super) fn groups_behind(directory: &Directory) -> impl Iterator<Item = GroupId> {
    groups(directory).filter(|group| directory.groups.is_behind(*group))
}

/// The most voters that a group lacks. A cluster that has never had more nodes lacks none.
pub(super) fn copies_missing(directory: &Directory) -> usize {
    let wanted = directory.table().placing.replicas.unwrap_or(*crate::members::REPLICAS.start());
    let fewest = groups(directory)
        .map(|group| directory.groups.members(group).config.voters.len())
        .filter(|count| *count > 0)
        .min();
    fewest
        .filter(|_| !directory.members().removed.is_empty())
        .map_or(0, |count| usize::from(wanted).saturating_sub(count))
}

/// A sentence about the data that this node lacks. `None`: it has caught up.
pub(super) fn behind(directory: &Directory) -> Option<String> {
    behind_in(directory, groups(directory))
}

fn behind_in(directory: &Directory, groups: impl Iterator<Item = GroupId>) -> Option<String> {
    if let Some(claim) = directory.claim() {
        return Some(claim);
    }
    let mut behind = groups.filter(|group| directory.groups.is_behind(*group));
    let group = behind.next()?;
    let (count, all) = (1 + behind.count(), directory.groups.count());
    let facts = directory.groups.get(group)?;
    let transfers = directory.shard(directory.placement.shard_of(group)).transfers.get();
    let arrives = |transfer: &&TransferStatus| {
        transfer.group == group && matches!(transfer.direction, Direction::From(_))
    };
    let state = match (facts.standing, transfers.iter().find(arrives)) {
        (Standing::Faulted, _) => "is faulted".to_owned(),
        _ if directory.groups.members(group).stopped.is_some() => "has stopped".to_owned(),
        (_, Some(snapshot)) => {
            format!("has {} of {} bytes of a snapshot", snapshot.bytes_done, snapshot.bytes)
        }
        (Standing::Joining, _) => "is joining".to_owned(),
        (Standing::Recovering, _) => "is recovering".to_owned(),
        _ if facts.leader.is_none() => "has no leader".to_owned(),
        _ => format!("has applied entry {} of {}", facts.applied, directory.groups.newest(group)),
    };
    Some(format!("this node has not caught up in {count} of {all} groups: group {group} {state}"))
}

/// What decides whether a node may stop: the voters of the groups, and which nodes a quorum can rely on.
pub(super) struct Quorums {
    /// Each different configuration, with the first group that has it.
    configs: Vec<(GroupId, Config)>,
    /// Each known node, with the reason why it does not count.
    doubts: BTreeMap<NodeId, Option<&'static str>>,
    sick: BTreeMap<NodeId, Fitness>,
}

const UNREACHABLE: &str = "is not reachable";

impl Quorums {
    pub(super) fn of(directory: &Directory, now: Time) -> Quorums {
        let mut configs: Vec<(GroupId, Config)> = Vec::new();
        for group in groups(directory) {
            let members = directory.groups.members(group);
            if configs.iter().all(|(_, known)| *known != members.config) {
                configs.push((group, members.config.clone()));
            }
        }
        let doubts =
            directory.nodes.all().iter().map(|node| (node.node, doubt(directory, now, node))).collect();
        Quorums { configs, doubts, sick: directory.sick().into_iter().collect() }
    }

    /// The reason why `node` must not stop now. `None`: every group keeps a quorum of caught-up voters without it.
    pub(super) fn need(&self, node: NodeId) -> Option<String> {
        self.configs.iter().find_map(|(group, config)| {
            if config.voters.is_empty() {
                return Some(format!("the voters of group {group} are not known here yet"));
            }
            // During a change of members, the former voters need a quorum too.
            let mut sets = [&config.voters, &config.outgoing].into_iter().filter(|voters| !voters.is_empty());
            sets.find_map(|voters| self.need_among(*group, voters, node))
        })
    }

    /// Whether the heartbeats of `node` tell of a full disk.
    pub(super) fn is_disk_full(&self, node: NodeId) -> bool {
        self.doubts.get(&node) == Some(&Some(FULL_DISK))
    }

    /// Whether a node stands in for no other: it is sick, silent or behind, or its disk is full.
    fn is_no_spare(&self, node: NodeId) -> bool {
        self.sick.contains_key(&node) || !matches!(self.doubts.get(&node), Some(None | Some(NEW)))
    }

    /// The number of nodes that may be lost now. `None`: some group has no quorum.
    pub(super) fn may_lose(&self) -> Option<usize> {
        self.margin(|_| false).map(|_| self.margin(|node| self.is_no_spare(node)).unwrap_or(0))
    }

    /// Whether every group keeps a healthy quorum without the `lost` nodes.
    pub(super) fn survives(&self, lost: impl Fn(NodeId) -> bool) -> bool {
        self.margin(|node| lost(node) || self.is_no_spare(node)).is_some()
    }

    /// The number of nodes that every group can lose beside the `lost` ones and those that are not reachable. `None`: some group would stop.
    fn margin(&self, lost: impl Fn(NodeId) -> bool) -> Option<usize> {
        let counts = |voter: &&NodeId| {
            !lost(**voter) && self.doubts.get(voter).is_some_and(|doubt| *doubt != Some(UNREACHABLE))
        };
        let sets = self
            .configs
            .iter()
            .flat_map(|(_, config)| [Some(&config.voters), config.is_joint().then_some(&config.outgoing)])
            .flatten();
        sets.map(|voters| voters.iter().filter(counts).count().checked_sub(voters.len() / 2 + 1))
            .min()
            .flatten()
    }

    fn need_among(&self, group: GroupId, voters: &[NodeId], node: NodeId) -> Option<String> {
        let others = voters.iter().filter(|voter| **voter != node);
        let doubt = |voter: &NodeId| {
            // A broken link matters only between voters that stay.
            let matters = |fitness: &&Fitness| !matches!(fitness, Fitness::CutFrom(end) if *end == node || !voters.contains(end));
            let sickness = || self.sick.get(voter).filter(matters).map(Fitness::to_string);
            let doubt = self
                .doubts
                .get(voter)
                .copied()
                .unwrap_or(Some(UNREACHABLE))
                .map(str::to_owned)
                .or_else(sickness)?;
            Some(format!("; node {voter} {doubt}"))
        };
        let doubts: Vec<String> = others.clone().filter_map(doubt).collect();
        let (left, quorum) = (others.count() - doubts.len(), voters.len() / 2 + 1);
        (left < quorum).then(|| {
            let (all, doubts) = (voters.len(), doubts.concat());
            format!(
                "without node {node}, group {group} keeps {left} of {all} voters and needs {quorum}{doubts}"
            )
        })
    }
}

/// The reason why a quorum cannot rely on `node`, by the heartbeats of its shards that have groups.
fn doubt(directory: &Directory, now: Time, node: &NodeFacts) -> Option<&'static str> {
    if !directory.nodes.is_reachable(node.node) {
        return Some(UNREACHABLE);
    }
    let (here, boot) = (directory.placement, directory.nodes.boot(node.node));
    let there = Placement { shards: node.shards.max(1), ..here };
    let pairs: BTreeSet<_> =
        groups(directory).map(|group| (here.shard_of(group), there.shard_of(group))).collect();
    pairs
        .into_iter()
        .find_map(|(own, theirs)| directory.shard(own).beats.doubt(now, (node.node, theirs), boot))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nodes from 1 to 5 that may stop, if only those in `well` count.
    fn may_stop(voters: &[u16], outgoing: &[u16], well: &[u16]) -> Vec<u16> {
        let ids = |ids: &[u16]| ids.iter().copied().map(NodeId).collect();
        let config = Config { voters: ids(voters), outgoing: ids(outgoing), ..Config::default() };
        let doubts = well.iter().map(|node| (NodeId(*node), None)).collect();
        let quorums = Quorums { configs: vec![(GroupId(1), config)], doubts, sick: BTreeMap::new() };
        (1..=5).filter(|node| quorums.need(NodeId(*node)).is_none()).collect()
    }

    #[test]
    fn a_node_with_a_full_disk_stands_in_for_no_other() {
        let quorums = |doubts: [Option<&'static str>; 3]| {
            let config = Config { voters: (1..=3).map(NodeId).collect(), ..Config::default() };
            Quorums {
                configs: vec![(GroupId(1), config)],
                doubts: (1..).map(NodeId).zip(doubts).collect(),
                sick: BTreeMap::new(),
            }
        };
        let (full, away) = (Some(FULL_DISK), Some(UNREACHABLE));
        let cases = [[None; 3], [None, None, full], [full; 3], [None, away, full], [None, away, away]];
        assert_eq!(
            cases.map(|doubts| quorums(doubts).may_lose()),
            [Some(1), Some(0), Some(0), Some(0), None]
        );
        let survives = |lost| quorums([None, None, full]).survives(|node| node == NodeId(lost));
        assert_eq!([1, 2, 3].map(survives), [false, false, true]);
    }

    #[test]
    fn a_node_may_stop_if_the_other_voters_that_count_are_a_quorum() {
        assert_eq!(may_stop(&[1, 2, 3], &[], &[1, 2, 3]), [1, 2, 3, 4, 5]);
        assert_eq!(may_stop(&[1, 2, 3], &[], &[1, 2, 4]), [3, 4, 5], "a node without a vote is no help");
        assert_eq!(may_stop(&[1, 2, 3, 4, 5], &[], &[1, 2, 3, 4]), [1, 2, 3, 4, 5]);
        assert_eq!(may_stop(&[1, 2, 3, 4], &[], &[1, 2, 3]), [4, 5]);
        assert_eq!(may_stop(&[1], &[], &[1]), [2, 3, 4, 5]);
        assert_eq!(may_stop(&[1, 2, 4], &[1, 2, 3], &[1, 2, 4]), [3, 4, 5], "the former voters count too");
        assert!(may_stop(&[1, 2, 3], &[], &[1]).is_empty() && may_stop(&[], &[], &[1, 2, 3]).is_empty());
    }
}

//! Changes of configuration. Each leader compares its group's with the members and takes the next step
//! ([`reconcile`]). No state is kept between steps, so the next leader goes on after any crash.

use raft::{ChangeError, FollowerStatus, GroupId, NodeId};
use runtime::Disk;

use crate::members::{
    Follower, MemberState, Members, Node, Situation, is_as_wanted, is_done_with, reconcile,
};
use crate::shard::groups::Groups;
use crate::shard::groups::Replica;
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// Takes the next step in a group that is led here. True: its configuration is not yet the wanted one.
pub(super) fn reconfigure<D: Disk>(
    turn: &Turn,
    log: &mut ShardLog<D>,
    peers: &Peers,
    groups: &mut Groups,
    number: usize,
    members: &Members,
) -> bool {
    let replica = &mut groups[number];
    if !replica.raft.is_leader() {
        return false;
    }
    let (replaced, config) = (replaced_disks(replica, members), replica.raft.config());
    if replaced.is_empty() && is_as_wanted(&config, &members.nodes) && replica.raft.is_config_committed() {
        return false;
    }
    if !log.takes_entries() {
        return true;
    }
    let status = replica.raft.status();
    let follower = |of: &FollowerStatus| {
        Follower::new(
            of,
            status.committed,
            peers.reaches(of.node, replica.group),
            replaced.contains(&of.node),
        )
    };
    let followers: Vec<Follower> = status.followers.iter().map(follower).collect();
    // Group 0 changes last, because changes are driven from it.
    let is_held = |node: &&Node| {
        replica.group == GroupId(0) && node.state != MemberState::Active && !are_other_groups_done(turn, node)
    };
    let held: Vec<NodeId> = members.nodes.iter().filter(is_held).map(|node| node.node).collect();
    let changes = reconcile(&Situation {
        me: turn.node(),
        config: &config,
        nodes: &members.nodes,
        removed: &members.removed,
        followers: &followers,
        held: &held,
    });
    if !changes.is_empty() {
        match replica.raft.change(turn.now, &changes) {
            Ok(id) => {
                tracing::info!(group = %replica.group, %id, ?changes, "brings its members up to date")
            }
            Err(ChangeError::Unchanged | ChangeError::Invalid(_)) => {
                tracing::error!(group = %replica.group, ?changes, "wants a change that is none");
            }
            Err(not_now) => {
                tracing::debug!(group = %replica.group, %not_now, "changes its members later")
            }
        }
        groups.follow_core(log, number);
        groups.mark_dirty(number);
    }
    true
}

/// The followers whose disks were replaced since this leader met them. They leave and join again, because the
/// new disk lacks the entries that the old one acknowledged.
fn replaced_disks(replica: &mut Replica, members: &Members) -> Vec<NodeId> {
    let config = replica.raft.config();
    replica.disks.retain(|(node, _)| config.contains(*node));
    let mut replaced = Vec::new();
    for node in members.nodes.iter().filter(|node| node.is_identified() && config.contains(node.node)) {
        match replica.disks.iter().find(|(known, _)| *known == node.node) {
            Some((_, disk)) if *disk != node.incarnation => replaced.push(node.node),
            Some(_) => {}
            None => replica.disks.push((node.node, node.incarnation)),
        }
    }
    replaced
}

/// Whether all groups but 0 have committed the joining or leaving of `node`.
pub(super) fn are_other_groups_done(turn: &Turn, node: &Node) -> bool {
    let mut groups = turn.directory.table().groups().skip(1);
    groups.all(|group| turn.directory.groups.has_settled(group, |config| is_done_with(config, node)))
}

/// Has a node that leaves give up the leadership of group 0. It could not see that all groups are done.
pub(super) fn transfer_if_leaving(turn: &Turn, peers: &Peers, groups: &mut Groups, members: &Members) {
    let stays = |node: NodeId| members.node(node).is_some_and(|node| node.state == MemberState::Active);
    let Some(number) = groups.number_of(GroupId(0)).filter(|_| !stays(turn.node())) else { return };
    if !groups[number].raft.is_leader() {
        return;
    }
    let status = groups[number].raft.status();
    let is_up = |node| peers.reaches(node, GroupId(0));
    let able = status.followers.iter().filter(|of| !of.learner && stays(of.node) && is_up(of.node));
    if let Some(best) = able.max_by_key(|follower| follower.matched) {
        tracing::info!(to = %best.node, "hands the node directory over, as this node is leaving");
        let _not_now = groups[number].raft.transfer(turn.now, best.node);
        groups.mark_dirty(number);
    }
}

//! Changes of configuration. Each leader compares its group's with the members and takes the next step
//! ([`reconcile`]). No state is kept between steps, so the next leader goes on after any crash.

use std::time::Duration;

use raft::{Change, ChangeError, EntryId, FollowerStatus, GroupId, Index, NodeId};
use runtime::Disk;

use crate::members::{
    Command, Follower, Holders, MemberState, Members, Node, PlacedStep, PlacingChange, Situation,
    TableChange, is_as_wanted, is_done_with, placed_step, reconcile,
};
use crate::shard::groups::Groups;
use crate::shard::groups::Replica;
use crate::shard::groups::intake::Intake;
use crate::shard::log::ShardLog;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// The time before a command is repeated. It takes a round trip and a sync.
pub(super) const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// Takes the next step in a group that is led here. True: its configuration is not yet the wanted one, or group 0 does not know it.
pub(super) fn reconfigure<D: Disk>(
    turn: &mut Turn,
    log: &mut ShardLog<D>,
    peers: &mut Peers,
    groups: &mut Groups,
    number: usize,
    members: &Members,
) -> bool {
    let replica = &mut groups[number];
    if !replica.raft().is_leader() {
        return false;
    }
    let (group, replaced, config) =
        (replica.group(), replaced_disks(replica, members), replica.raft().config());
    let (holders, is_committed) = (members.holders(group), replica.raft().is_config_committed());
    if holders.is_none() && replaced.is_empty() && is_as_wanted(&config, &members.nodes) && is_committed {
        return false;
    }
    if !log.takes_entries() || holders.is_some() && !is_committed {
        return true;
    }
    let status = replica.raft().status();
    let follower = |of: &FollowerStatus| {
        let mut follower =
            Follower::new(of, status.committed, peers.reaches(of.node, group), replaced.contains(&of.node));
        // A node keeps its replica only by the entries behind the last report.
        follower.is_caught_up &= holders.is_none() || of.matched >= replica.raft().config_index();
        follower
    };
    let followers: Vec<Follower> = status.followers.iter().map(follower).collect();
    // Group 0 changes last, because changes are driven from it.
    let is_held = |node: &&Node| {
        group == GroupId(0)
            && node.state != MemberState::Active
            && !are_other_groups_done(turn, members, node)
    };
    let held: Vec<NodeId> = members.nodes.iter().filter(is_held).map(|node| node.node).collect();
    let situation = Situation {
        me: turn.node(),
        config: &config,
        nodes: &members.nodes,
        removed: &members.removed,
        followers: &followers,
        held: &held,
    };
    match holders.map(|holders| (holders, placed_step(&situation, holders, group == GroupId(0)))) {
        None => change(turn, log, groups, number, &reconcile(&situation)),
        Some((_, PlacedStep::Change(changes))) => change(turn, log, groups, number, &changes),
        Some((_, PlacedStep::HandOver)) => {
            _ = groups.transfer_away(turn.now, peers, number, "its replica moves", true)
        }
        Some((_, PlacedStep::Wait)) => {}
        Some((holders, PlacedStep::Settled)) => {
            return report(Intake { turn, log, peers, groups }, number, holders);
        }
    }
    true
}

fn change<D: Disk>(
    turn: &Turn,
    log: &mut ShardLog<D>,
    groups: &mut Groups,
    number: usize,
    changes: &[Change],
) {
    if changes.is_empty() {
        return;
    }
    let (group, raft) = (groups[number].group(), groups[number].raft_mut());
    match raft.change(turn.now, changes) {
        Ok(id) => tracing::info!(%group, %id, ?changes, "brings its members up to date"),
        Err(ChangeError::Unchanged | ChangeError::Invalid(_)) => {
            tracing::error!(%group, ?changes, "wants a change that is none")
        }
        Err(not_now) => tracing::debug!(%group, %not_now, "changes its members later"),
    }
    groups.follow_core(log, number);
    groups.mark_dirty(number);
}

/// Tells group 0 of a configuration that needs no change. False: the table has it.
fn report<D: Disk>(mut intake: Intake<'_, D>, number: usize, holders: &Holders) -> bool {
    let (replica, now) = (&mut intake.groups[number], intake.turn.now);
    let (group, raft, voters) = (replica.group(), replica.raft(), replica.raft().config().voters);
    // A learner that has come and gone since the last report keeps its replica until the next.
    let has_changed =
        group != GroupId(0) && holders.as_of != EntryId::ZERO && raft.config_index() > holders.as_of.index;
    if voters == holders.voters && !holders.is_withdrawn && !has_changed {
        replica.as_leader().end_reports();
        return false;
    }
    let as_of = EntryId::new(raft.term(), raft.committed());
    if raft.term_at(as_of.index) == Some(as_of.term) && replica.as_leader().may_report(now, REPEAT_AFTER) {
        let change = PlacingChange::Report { group, voters, as_of, knows_withdrawal: holders.is_withdrawn };
        intake.propose_to_members(&Command::Placing { founded: 0, change });
    }
    true
}

/// Tells group 0 that the unfounded group is founded, if it is led here. A quorum has then caught up, and so has each fit follower: one that
/// has not could not take over from this leader. A follower whose snapshot has failed, as for lack of room, is not awaited. If no quorum
/// is left without those, the group is replaced.
pub(super) fn report_founded<D: Disk>(mut intake: Intake<'_, D>) {
    let Some(group) = intake.groups.table().unfounded().filter(|group| intake.groups.leads(*group)) else {
        return;
    };
    let Some(number) = intake.groups.number_of(group) else { return };
    let (replica, peers) = (&mut intake.groups[number], &*intake.peers);
    let (raft, followers) = (replica.raft(), replica.raft().status().followers);
    let voters = || followers.iter().filter(|of| !of.learner);
    let stands = |of: &&FollowerStatus| of.stands && of.matched > Index::ZERO;
    let is_fit =
        |node| peers.for_group(node, group).is_some_and(|link| peers.is_up(link) && !peers.is_unfit(link));
    let has_failed = |node| replica.leader().is_some_and(|leader| leader.failed_snapshots.contains(&node));
    let may_stand = |of: &&FollowerStatus| stands(of) || !has_failed(of.node);
    let is_quorum = |followers: usize| 2 * (followers + 1) > voters().count() + 1;
    let is_founded = raft.term_at(raft.committed()) == Some(raft.term())
        && is_quorum(voters().filter(stands).count())
        && voters().filter(may_stand).all(|of| stands(&of) || !is_fit(of.node));
    let change = match is_quorum(voters().filter(may_stand).count()) {
        true if is_founded => TableChange::Founded { group },
        true => return,
        false => TableChange::Refound { group, shards: intake.turn.directory.placement.shards },
    };
    if replica.as_leader().may_report(intake.turn.now, REPEAT_AFTER) {
        intake.propose_to_members(&Command::Table(change));
    }
}

/// The followers whose disks were replaced since this leader met them. They leave and join again, because the
/// new disk lacks the entries that the old one acknowledged.
fn replaced_disks(replica: &mut Replica, members: &Members) -> Vec<NodeId> {
    let config = replica.raft().config();
    let disks = replica.as_leader().disks();
    disks.retain(|(node, _)| config.contains(*node));
    let mut replaced = Vec::new();
    for node in members.nodes.iter().filter(|node| node.is_identified() && config.contains(node.node)) {
        match disks.iter().find(|(known, _)| *known == node.node) {
            Some((_, disk)) if *disk != node.incarnation => replaced.push(node.node),
            Some(_) => {}
            None => disks.push((node.node, node.incarnation)),
        }
    }
    replaced
}

/// Whether all groups but 0 have committed the joining or leaving of `node`.
pub(super) fn are_other_groups_done(turn: &Turn, members: &Members, node: &Node) -> bool {
    let table = turn.directory.table();
    table.groups().skip(1).all(|group| match members.holders(group) {
        None => turn.directory.groups.has_settled(group, |config| is_done_with(config, node)),
        Some(holders) if node.state == MemberState::Leaving => !holders.has(node.node),
        // Only a group that lacks voters waits for a new node.
        Some(holders) => {
            holders.voters.contains(&node.node)
                || holders.voters.len() >= table.placing.voters_wanted(group, usize::MAX)
        }
    })
}

/// The same for group 0, at its leader. In a placed cluster a new node is done once it reports, for which it must have caught up.
pub(super) fn is_group_0_done(turn: &Turn, groups: &Groups, members: &Members, node: &Node) -> bool {
    turn.directory.groups.has_settled(GroupId(0), |config| match members.holders(GroupId(0)) {
        Some(_) if node.state == MemberState::Joining => {
            config.contains(node.node) && groups.balancer.planner.has_heard(node.node)
        }
        holders => is_done_with(config, node) && holders.is_none_or(|holders| !holders.has(node.node)),
    })
}

/// Has a node that leaves give up the leadership of group 0. It could not see that all groups are done.
pub(super) fn transfer_if_leaving(turn: &Turn, peers: &Peers, groups: &mut Groups, members: &Members) {
    let stays = |node: NodeId| members.node(node).is_some_and(|node| node.state == MemberState::Active);
    let Some(number) = groups.number_of(GroupId(0)).filter(|_| !stays(turn.node())) else { return };
    if !groups[number].raft().is_leader() {
        return;
    }
    let status = groups[number].raft().status();
    let is_up = |node| peers.reaches(node, GroupId(0));
    let able = status.followers.iter().filter(|of| !of.learner && stays(of.node) && is_up(of.node));
    if let Some(best) = able.max_by_key(|follower| follower.matched) {
        tracing::info!(to = %best.node, "hands the node directory over, as this node is leaving");
        let _not_now = groups[number].raft_mut().transfer(turn.now, best.node);
        groups.mark_dirty(number);
    }
}

//! Puts a version of the members in force on a shard: which links it keeps, and whether its node still
//! belongs.

use std::collections::BTreeSet;

use net::forming::{Cluster, Member, Roster};
use net::handshake::{Address, Refusal};
use raft::NodeId;

use super::bootstrap::Bootstrap;
use crate::base::fatal::Fatal;
use crate::base::placement::Placement;
use crate::directory::NodeFacts;
use crate::members::Members;
use crate::shard::groups::Groups;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// The cluster's nodes as of one version of the members.
pub(super) struct MemberList {
    roster: Roster,
    /// Nodes that were added and have not been met. Shard 0 dials them.
    awaited: Vec<NodeId>,
    /// The newest address of each node.
    addresses: Vec<(NodeId, Address)>,
}

impl MemberList {
    pub(super) fn of_cluster(cluster: &Cluster) -> MemberList {
        let addresses = cluster.roster.members.iter().map(|member| (member.node, member.peer.clone()));
        MemberList { roster: cluster.roster.clone(), awaited: Vec::new(), addresses: addresses.collect() }
    }

    pub(super) fn of_members(members: &Members, roster: Roster) -> MemberList {
        let awaited = members.nodes.iter().filter(|node| !node.is_identified()).map(|node| node.node);
        // A former address is not dialed: after a move by a copy, the original may run there.
        let addresses = members.nodes.iter().map(|node| (node.node, members.peer_of(node)));
        MemberList { roster, awaited: awaited.collect(), addresses: addresses.collect() }
    }

    /// Makes the links that are due and closes the others.
    pub(super) fn adopt(
        &self,
        turn: &mut Turn,
        peers: &mut Peers,
        groups: &mut Groups,
        bootstrap: &mut Bootstrap,
    ) {
        let (roster, me) = (&self.roster, turn.node());
        if roster.version < peers.local().directory.version {
            return; // a node that was added replays the time before it
        }
        peers.set_members(roster);
        if roster.member(me).is_none_or(|own| own.incarnation != turn.settings.incarnation) {
            return end_membership(turn, Refusal::Removed(me).to_string());
        }
        bootstrap.former.iter_mut().for_each(|former| former.update(roster.clone()));
        if turn.shard == 0 {
            turn.directory.address_book.learn(&self.addresses);
        }
        for member in roster.members.iter().filter(|member| member.node != me) {
            turn.directory.nodes.learn_member(facts(member));
            connect(turn, peers, groups, member);
        }
        if turn.shard == 0 {
            self.awaited.iter().for_each(|node| peers.await_node(turn.now, *node));
        }
        peers.retire(turn.now, |node| self.awaited.contains(&node));
        turn.directory.nodes.keep_only(|node| node == me || roster.member(node).is_some());
        groups.review_leaders();
    }
}

/// Keeps links to those shards of a member that share groups with this one.
fn connect(turn: &Turn, peers: &mut Peers, groups: &mut Groups, member: &Member) {
    let placement = turn.directory.placement;
    let theirs = Placement { shards: member.shard_count, ..placement };
    let hosted = turn.directory.table().hosted_by(placement, turn.shard);
    let (wanted, node): (BTreeSet<u16>, _) =
        (hosted.map(|group| theirs.shard_of(group)).collect(), member.node);
    let has_other_shards = peers.keep_links(turn.now, node, member.shard_count, &wanted);
    // Its groups go over other links now, and what was sent on the old ones is lost.
    for link in (0..peers.len()).filter(|link| has_other_shards && peers.peer(*link).node == node) {
        runtime::mark!("shards.of_peer");
        groups.for_link(peers, link, |raft| raft.unreachable(node));
        groups.for_link(peers, link, |raft| raft.peer_lost(turn.now, node));
    }
}

/// Ends the node, because it is no longer a member. That is final, so it is stored first.
pub(in crate::shard) fn end_membership(turn: &mut Turn, reason: String) {
    if let Err(error) = turn.settings.data_dir.mark_removed(&reason) {
        tracing::error!(%error, "cannot write down that this node was removed");
    }
    turn.has_more = true;
    turn.fatal.get_or_insert(Fatal::NoMember(reason));
}

fn facts(member: &Member) -> NodeFacts {
    NodeFacts {
        node: member.node,
        incarnation: member.incarnation,
        peer_host: member.peer.host().to_owned(),
        peer_port: member.peer.port(),
        client_host: member.client.host().to_owned(),
        client_port: member.client.port(),
        shards: member.shard_count,
    }
}

//! Nodes that may not be what their peers take them for: a node without peers that others
//! [claim](crate::directory::claim), and a copy of a member's directory.

use std::time::Duration;

use raft::{GroupId, NodeId, Time};

use crate::base::fatal::Fatal;
use crate::directory::claim::{Claimant, Trust};
use crate::members::Members;
use crate::shard::groups::Groups;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

/// A node on probation waits this long. A peer that misses it calls every 3 s at the latest.
const PROBATION: Duration = Duration::from_millis(3500);
/// A claim that is not repeated for this long ends. One that comes this soon after the founding lasts until
/// the process ends, since the accident is then all but certain, and stays one when the callers remove the
/// node.
const CLAIM_LASTS: Duration = Duration::from_secs(30);
/// A copy at a new address ends if members have refused it for this long, and none has called it.
const CALL_AWAITED: Duration = Duration::from_secs(10);

/// Judges the claims on a node without peers.
pub(super) struct Probation {
    began: Time,
    /// When the present probation or claim ends.
    ends_at: Time,
}

impl Probation {
    pub(super) fn new(turn: &Turn) -> Probation {
        let lasts = match turn.directory.trust() {
            Trust::Full => Duration::ZERO,
            Trust::OnProbation => PROBATION,
            Trust::Claimed => CLAIM_LASTS,
        };
        if turn.shard == 0 && turn.directory.is_claimed() {
            let reason =
                format!(" for {lasts:?}: before this start, other nodes have called it as their member");
            turn.directory.uphold_claim(reason);
            turn.directory.claim().iter().for_each(|claim| tracing::error!("{claim}"));
        } else if turn.shard == 0 {
            store(turn, false); // a claim of the last run ends when the node has got peers
        }
        Probation { began: turn.now, ends_at: turn.now + lasts }
    }

    pub(super) fn ends_at(&self) -> Time {
        self.ends_at
    }

    /// On shard 0: upholds a new claim, or ends a probation or a claim whose time is over.
    pub(super) fn review(&mut self, turn: &Turn, groups: &Groups) {
        let directory = &turn.directory;
        if let Some(reason) = directory.take_claimant().and_then(|claimant| judge(turn, groups, claimant)) {
            let was_claimed = directory.is_claimed();
            let is_founding =
                !groups.have_started() || turn.settings.boot == 1 && turn.now < self.began + CLAIM_LASTS;
            self.ends_at = if is_founding { Time::NEVER } else { self.ends_at.max(turn.now + CLAIM_LASTS) };
            directory.uphold_claim(reason);
            directory.claim().iter().filter(|_| !was_claimed).for_each(|claim| tracing::error!("{claim}"));
            store(turn, true);
        } else if directory.trust() != Trust::Full && turn.now >= self.ends_at {
            directory.set_trust(Trust::Full);
            store(turn, false);
        }
    }
}

/// Why this node must serve no client. `None`: it has peers, or may know the caller.
fn judge(turn: &Turn, groups: &Groups, claimant: Claimant) -> Option<String> {
    let is_lone = match groups.number_of(GroupId(0)).map(|number| groups[number].raft()) {
        None => turn.directory.address_book.listed().len() == 1,
        Some(raft) => raft.is_alone() && !turn.settings.data_dir.has_peers(),
    };
    let by_accident = ", as it may have founded its cluster by accident";
    match claimant {
        _ if !is_lone || runtime::mutant!("founder.serves_when_claimed") => None,
        Claimant::Joined(words) => Some(format!("{by_accident}: {words}")),
        Claimant::Caller { node, cluster, .. } if cluster.0 != turn.directory.nodes.cluster() => {
            Some(format!(
                "{by_accident}: node {node} of cluster {cluster} calls it as a member. Remove this node there, and \
             start it with an empty directory and --join; or stop that caller, and restart this node"
            ))
        }
        Claimant::Caller { node, version, .. } if has_forgotten(groups, node, version) => Some(format!(
            ", as its data directory is older than its cluster: it does not know node {node}, which calls it. \
             Remove this node there, and start it with an empty directory and --join"
        )),
        Claimant::Caller { .. } => None,
    }
}

/// Whether this node, the only voter of group 0, surely lacks the addition of `node`, which has `version` of
/// the members.
fn has_forgotten(groups: &Groups, node: NodeId, version: u64) -> bool {
    let Some(raft) = groups.number_of(GroupId(0)).map(|number| groups[number].raft()) else { return false };
    let has_applied_all = raft.is_leader() && raft.applied_index() == raft.last();
    version > raft.last().0
        || has_applied_all && groups.members().is_some_and(|members| members.node(node).is_none())
}

fn store(turn: &Turn, is_claimed: bool) {
    if let Err(error) = turn.settings.data_dir.store_claimed(is_claimed) {
        tracing::warn!(%error, "the next start does not know whether other nodes have claimed this one");
    }
}

/// Lets a copy call as the original once it is confirmed or has recovered. Ends one at a new address that the
/// members refuse.
pub(super) fn review_copy(turn: &mut Turn, peers: &mut Peers, groups: &Groups, members: Option<&Members>) {
    if !peers.local().is_copy {
        return;
    }
    if !groups.is_unconfirmed_copy() {
        return peers.replace_original();
    }
    if turn.shard == 0
        && peers.refused_as_copy_since.is_some_and(|since| turn.now >= since + CALL_AWAITED)
        && members.is_some_and(|members| super::reports::address(turn, members).is_some())
    {
        let (node, dir) = (turn.node(), turn.settings.options.data.display());
        let reason = format!(
            "it runs on a copy of the data directory of node {node}, at a new address. If the original will never \
             run again, say so with `ringraft confirm-copy --data {dir}`. `ringraft dev --from DIR` opens a copy \
             as a cluster of its own"
        );
        turn.has_more = true;
        turn.fatal.get_or_insert(Fatal::Doubled(reason));
    }
}

//! The state that a replica has only while it leads. It is dropped as a whole when the replica steps down.

mod cold;

use std::time::Duration;

use raft::{NodeId, Term, Time};

use crate::app::Obstacle;
use crate::request::ReplyTo;
use crate::transactions::Parked;
pub(crate) use cold::{ColdLanes, Warmth, lane_of};

/// The state of one leadership.
#[derive(Default)]
pub(crate) struct Leader {
    locks: LockTable,
    /// The last review of the locks has found [long work](crate::app::LockCounts::has_long_work).
    has_long_work: bool,
    /// What the last decision has met.
    obstacle: Option<Obstacle>,
    parked: Parked,
    cold: ColdLanes,
    /// The origins that must retry a request for which there was no room.
    turned_away: Vec<NodeId>,
    /// The incarnation of each follower's disk when this leader first met it.
    disks: Vec<(NodeId, u64)>,
    /// The followers to which it has failed to send a snapshot.
    pub(crate) failed_snapshots: std::collections::BTreeSet<NodeId>,
    succession: Succession,
    pub(crate) awaited_successor: Option<AwaitedSuccessor>,
    /// It reports its voters to group 0 no earlier than this.
    reports_at: Time,
    /// It has sent a bulletin.
    is_announced: bool,
}

/// The node that an operator has made the next leader, while that is away or catches up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwaitedSuccessor {
    pub(crate) node: NodeId,
    /// From this time on the order is void.
    pub(crate) lapses_at: Time,
}

/// Whether the application's locks judge requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LockTable {
    /// They are rebuilt once the whole log is applied.
    #[default]
    Closed,
    OpenIn(Term),
}

/// How far a leader is with its handover to the next one. Once that is made, it takes no more requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Succession {
    #[default]
    Unplanned,
    /// Reads were waiting, so the handover is made again after them.
    Provisional(NodeId),
    Final(NodeId),
}

impl Leader {
    pub(crate) fn locks(&self) -> LockTable {
        self.locks
    }

    pub(crate) fn set_locks(&mut self, locks: LockTable) {
        self.locks = locks;
    }

    pub(crate) fn has_long_work(&self) -> bool {
        self.has_long_work
    }

    /// Takes the result of a review of the locks, after which the parked requests try again.
    pub(crate) fn note_review(&mut self, has_long_work: bool) {
        self.has_long_work = has_long_work && !runtime::mutant!("locks.leader_leaves_work");
        self.parked.wake();
    }

    pub(crate) fn set_obstacle(&mut self, obstacle: Option<Obstacle>) {
        self.obstacle = obstacle;
    }

    pub(crate) fn take_obstacle(&mut self) -> Option<Obstacle> {
        self.obstacle.take()
    }

    pub(crate) fn parked(&self) -> &Parked {
        &self.parked
    }

    pub(crate) fn parked_mut(&mut self) -> &mut Parked {
        &mut self.parked
    }

    pub(crate) fn cold(&self) -> &ColdLanes {
        &self.cold
    }

    pub(crate) fn cold_mut(&mut self) -> &mut ColdLanes {
        &mut self.cold
    }

    /// Drops the waiting requests of a node that has lost its link, and asks for a fence. That node sends them again.
    pub(crate) fn fence(&mut self, asker: ReplyTo) {
        // A backup asks for the end of the log too, while other requests of its node are awaited.
        if let Some((node, _)) = asker.origin().filter(|_| asker.routing().awaited == 0) {
            self.parked.drop_node(node);
            self.cold.drop_node(node);
        }
    }

    pub(crate) fn disks(&mut self) -> &mut Vec<(NodeId, u64)> {
        &mut self.disks
    }

    /// Whether a report to group 0 is due. The next one is due after `interval`.
    pub(crate) fn may_report(&mut self, now: Time, interval: Duration) -> bool {
        let is_due = now >= self.reports_at;
        if is_due {
            self.reports_at = now + interval;
        }
        is_due
    }

    /// Notes that group 0 has the last report, so that a new one need not wait.
    pub(crate) fn end_reports(&mut self) {
        self.reports_at = Time(0);
    }

    /// Notes that its first bulletin is sent. False: that has happened before.
    pub(crate) fn announce(&mut self) -> bool {
        !std::mem::replace(&mut self.is_announced, true)
    }

    pub(crate) fn has_handed_over(&self) -> bool {
        self.succession != Succession::Unplanned
    }

    /// Takes the state of the succession, and returns whether it is a new one.
    pub(crate) fn follow_succession(&mut self, succession: Succession) -> bool {
        std::mem::replace(&mut self.succession, succession) != succession
    }

    pub(crate) fn has_turned_away(&self) -> bool {
        !self.turned_away.is_empty()
    }

    /// Whether the origin of a request must retry an earlier one.
    pub(crate) fn is_turned_away(&self, to: ReplyTo) -> bool {
        to.origin().is_some_and(|(node, _)| self.turned_away.contains(&node))
    }

    /// The same for a new request. One that follows no open request ends that state.
    pub(crate) fn turns_away(&mut self, to: ReplyTo) -> bool {
        let Some((node, _)) = to.origin() else { return false };
        self.turned_away.retain(|other| *other != node || to.routing().awaited > 0);
        self.is_turned_away(to)
    }

    /// Notes that a request has found no room.
    pub(crate) fn turn_away(&mut self, to: ReplyTo) {
        let node = to.origin().map(|(node, _)| node).filter(|node| !self.turned_away.contains(node));
        self.turned_away.extend(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::Routing;

    #[test]
    fn an_origin_that_was_turned_away_is_served_again_from_its_first_request_on() {
        let to = |node, awaited| ReplyTo::Peer {
            node: NodeId(node),
            shard: 0,
            is_speculative: false,
            sequence: 0,
            routing: Routing { term_tag: 1, awaited, ..Routing::default() },
        };
        let mut leader = Leader::default();
        leader.turn_away(to(2, 1));
        let turned =
            [to(2, 1), to(3, 1), to(3, 0), to(2, 1), to(2, 0), to(2, 1)].map(|to| leader.turns_away(to));
        assert_eq!(turned, [true, false, false, true, false, false]);
    }
}

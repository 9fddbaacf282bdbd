//! Follows the [delivery](super::delivery) of the events of a shard's groups, and publishes their lapses.

use raft::{GroupId, Index};

use super::Groups;
use crate::directory::Lapse;
use crate::shard::peers::Peers;
use crate::shard::turn::Turn;

impl Groups {
    /// The entry up to which the front has had the events of a group. `None`: that is not known yet.
    pub(in crate::shard) fn delivered(&self, group: GroupId) -> Option<Index> {
        let hosted = self.hosted.get(group)?;
        hosted.router.guest().map_or(Some(hosted.delivery.taken), |guest| guest.told)
    }

    /// Sends a guest's poll for the group's progress now. A poll without events is otherwise answered after a
    /// second.
    pub(in crate::shard) fn hasten_delivery(
        &mut self,
        turn: &Turn,
        peers: &mut Peers,
        group: GroupId,
    ) -> bool {
        let is_due = self.hosted.get_mut(group).is_some_and(|hosted| hosted.router.hasten_poll());
        if is_due {
            self.poll(turn, peers, group);
        }
        is_due
    }

    /// Ten times a second: publishes the lapses that begin or end.
    pub(in crate::shard) fn review_delivery(&mut self, turn: &Turn) {
        let (directory, unfounded) = (&turn.directory, self.table.unfounded());
        for group in self.hosted.ids().into_iter().filter(|group| Some(*group) != unfounded) {
            let Some(facts) = directory.groups.get(group) else { continue };
            let (delivered, hosted) = (self.delivered(group).unwrap_or_default(), &mut self.hosted[group]);
            let (delivery, has_long_work) = (&mut hosted.delivery, hosted.router.has_seen_work(turn.now));
            let lapse = match facts.leader {
                // A leader takes no more writes while its own applying lags.
                Some(leader) => {
                    let newest =
                        if leader == turn.node() { delivered } else { directory.groups.newest(group) };
                    delivery.review(delivered, newest, has_long_work).then_some(Lapse::Behind)
                }
                None if !delivery.review_leaderless(turn.settings.options.election_timeout) => delivery.lapse,
                None if directory.has_running_quorum(group) => Some(Lapse::NoLeader),
                None => Some(Lapse::NoQuorum),
            };
            let lapse = lapse.filter(|_| !runtime::mutant!("events.lapse_unnoticed"));
            if std::mem::replace(&mut delivery.lapse, lapse) != lapse {
                match lapse {
                    Some(reason) => {
                        tracing::info!(%group, ?reason, "its events do not reach this node in time")
                    }
                    None => tracing::info!(%group, "its events reach this node in time again"),
                }
                directory.set_lapse(group, lapse);
            }
        }
    }
}

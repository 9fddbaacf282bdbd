//! Elections in haste. The peers of a process that has died learn of it at once, because their connections are reset and
//! refused. They need not wait for an election timeout.
//!
//! A refused connection is a hint, and no proof. It only ends this replica's own trust in its leader: the other voters still
//! refuse their pre-votes while they hear that leader, and a promise to its lease holds as given.

use core::time::Duration;

use crate::id::{NodeId, Time};
use crate::replica::{Raft, State};

/// The first voter campaigns after this long, when the others have had the hint too.
const FIRST_DELAY: Duration = Duration::from_millis(3);

/// Each further voter campaigns this much later, so that their votes do not split. It is also the first time between two attempts.
const STAGGER: Duration = Duration::from_millis(20);

/// The least time between two attempts, in multiples of [`STAGGER`]. A byte, because every replica has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Haste(u8);

impl Haste {
    /// That once a vote has begun. A vote takes two syncs, and another attempt would void it.
    const IN_VOTE: Haste = Haste(10);

    pub(crate) fn wait(self) -> Duration {
        STAGGER * u32::from(self.0)
    }
}

impl Raft {
    /// The process of `node` seems to have ended. Its follower campaigns within milliseconds, and its leader stops handing
    /// over to it.
    pub fn peer_refuses(&mut self, now: Time, node: NodeId) {
        self.hear(now);
        if let State::Leader(leading) = &mut self.state {
            leading.transfer.take_if(|transfer| transfer.to == node && !transfer.resigning);
        } else if self.leader == Some(node) {
            self.set_leader(None);
            self.wake_follower();
            mutant!(RefusalEndsLease => self.leader_heard = Time(0));
            if let Some(rank) = self.rank_without(node).filter(|_| !self.is_aside) {
                self.haste = Some(Haste(1));
                let free_at = self.settings.promise().map_or(self.now, |promise| self.leader_heard + promise);
                self.election_deadline = free_at.max(self.now) + FIRST_DELAY + STAGGER * rank;
            }
        }
    }

    /// This replica's place in the order in which the other voters campaign. The order differs by group, which spreads the leaders.
    fn rank_without(&self, gone: NodeId) -> Option<u32> {
        let membership = &self.configs.membership;
        let voters =
            || membership.nodes().iter().filter(|node| **node != gone && membership.is_voter(**node));
        let place = voters().position(|node| *node == self.settings.node)?;
        u32::try_from((place + self.group.0 as usize) % voters().count()).ok()
    }

    /// Doubles the time until the next attempt. The haste ends when that is an election timeout.
    pub(crate) fn slow_down(&mut self) {
        let doubled = self.haste.and_then(|haste| haste.0.checked_mul(2)).map(Haste);
        self.haste = doubled.filter(|haste| haste.wait() * 2 <= self.settings.election_timeout_min);
    }

    /// Gives the vote of a new term time to end.
    pub(crate) fn wait_for_vote(&mut self) {
        if let Some(haste) = self.haste {
            self.haste = Some(haste.max(Haste::IN_VOTE));
            self.reset_election_deadline();
        }
    }
}

//! The queues of the groups, for the simulator's checks.

use super::Groups;
use super::replica::Replica;
use super::router::{HELD_BYTES_MAX, HELD_REQUESTS_MAX};
use crate::shard::inspection::{Bound, Leftovers};

impl Groups {
    pub(in crate::shard) fn bounds(&self, bounds: &mut Vec<Bound>) {
        let most = |of: fn((usize, usize)) -> usize| {
            self.iter().map(|replica| of(replica.router.held())).max().unwrap_or(0)
        };
        bounds.push(Bound::new("requests that wait for a leader", most(|held| held.0), HELD_REQUESTS_MAX));
        bounds.push(Bound::new("bytes that wait for a leader", most(|held| held.1), HELD_BYTES_MAX));
    }

    /// Asserts what holds of routers, open requests and holders between turns.
    pub(in crate::shard) fn check(&self, own: raft::NodeId) {
        for (number, replica) in self.replicas.iter().enumerate() {
            let is_live = !replica.holding.is_retired();
            assert_eq!(
                self.number_of(replica.group) == Some(number),
                is_live,
                "a group has one live replica"
            );
            assert_eq!(self.live.contains(&number), is_live);
            assert_eq!(replica.is_busy(), self.busy.contains(&number), "a paused task is resumed");
            if !is_live {
                assert!(
                    !replica.has_waiting() && replica.router.forwarded().is_empty(),
                    "a retired replica has no request"
                );
                continue;
            }
            assert!(self.hosts(replica.group), "a replica is on the shard of its group");
            assert_eq!(replica.is_dirty, self.dirty.contains(&number));
            assert_eq!(replica.is_listed_waiting, self.waiting.contains(&number));
            replica.router.check(replica.group, own);
            replica.check();
        }
    }

    pub(in crate::shard) fn leftovers(&self, left: &mut Leftovers) {
        let sum = |count: fn(&Replica) -> usize| self.iter().map(count).sum();
        left.extend([
            ("writes that wait to be applied", sum(|replica| replica.waiters.len())),
            ("reads", sum(|replica| usize::from(!replica.reads.is_empty()))),
            ("reads in front of writes", sum(|replica| usize::from(!replica.deferred_reads.is_empty()))),
            ("requests that wait for a leader", sum(|replica| replica.router.held().0)),
            ("requests that wait for the cluster to form", self.unstarted.held().0),
            ("requests that wait for a lock", sum(|replica| replica.parked_count())),
            ("requests forwarded", sum(|replica| replica.router.forwarded().len())),
        ]);
    }
}

impl Replica {
    fn check(&self) {
        let (raft, holding) = (&self.raft, self.holding);
        assert!(holding.is_held() || !raft.is_leader(), "only a holder leads");
        assert!(holding.is_placed() || self.router.guest().is_none(), "only a placed group has guests");
        assert_eq!(
            self.feed.is_some(),
            holding.is_placed() && holding.is_held(),
            "each holder can feed guests"
        );
        // A dirty replica may not have followed its core yet, and a removed leader resigns only as the turn sends.
        let may_lead = raft.is_leader() || self.is_dirty || !raft.config().voters.contains(&raft.node());
        assert!(
            may_lead || self.leader().is_none() && self.reads.is_empty(),
            "a leader's state ends with its term"
        );
        assert!(
            self.waiters.oldest().is_none_or(|entry| entry.index > raft.applied_index()),
            "an applied write is answered"
        );
        assert!(!self.reads.has_tentative(), "no answer leaves before its lease is checked");
        self.leader().iter().for_each(|leader| leader.parked().check());
    }
}

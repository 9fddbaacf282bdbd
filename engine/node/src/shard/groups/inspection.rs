//! The queues of the groups, for the simulator's checks.

use super::Groups;
use super::replica::Replica;
use super::router::{HELD_BYTES_MAX, HELD_REQUESTS_MAX, Router};
use crate::shard::inspection::{Bound, Leftovers};

impl Groups {
    pub(in crate::shard) fn bounds(&self, bounds: &mut Vec<Bound>) {
        let most = |of: fn((usize, usize)) -> usize| {
            self.routers().map(|(_, router)| of(router.held())).max().unwrap_or(0)
        };
        bounds.push(Bound::new("requests that wait for a leader", most(|held| held.0), HELD_REQUESTS_MAX));
        bounds.push(Bound::new("bytes that wait for a leader", most(|held| held.1), HELD_BYTES_MAX));
    }

    /// Asserts what holds of routers, open requests and holders between turns.
    pub(in crate::shard) fn check(&self, own: raft::NodeId) {
        for (number, replica) in self.replicas.iter().enumerate() {
            let is_live = !replica.holding().is_retired();
            assert_eq!(
                self.number_of(replica.group()) == Some(number),
                is_live,
                "a group has one live replica"
            );
            assert_eq!(self.live.contains(&number), is_live);
            assert_eq!(replica.has_paused_task(), self.busy.contains(&number), "a paused task is resumed");
            assert_eq!(replica.is_in_round(), self.in_rounds.contains(&number), "a round is joined");
            if !is_live {
                assert!(!replica.has_waiting(), "a retired replica has no request");
                continue;
            }
            assert!(self.hosts(replica.group()), "a replica is on the shard of its group");
            assert_eq!(self.dirty.has(number), self.dirty.contains(&number));
            assert_eq!(self.waiting.has(number), self.waiting.contains(&number));
            replica.check(self.dirty.has(number));
        }
        for (id, group) in self.hosted.iter() {
            group.router.check(id, own);
            let holding = group.replica().map(|number| self.replicas[number].holding());
            assert_eq!(holding.is_none(), self.absent.contains(&id));
            match group.router.guest() {
                Some(_) => assert!(
                    holding.is_none_or(|holding| holding.is_placed()),
                    "only a placed group has guests"
                ),
                None => assert!(holding.is_some(), "a node without a replica is a guest"),
            }
        }
        assert!(self.dirty_absent.is_subset(&self.absent));
    }

    pub(in crate::shard) fn leftovers(&self, left: &mut Leftovers) {
        let sum = |count: fn(&Router) -> usize| self.routers().map(|(_, router)| count(router)).sum();
        left.extend(self.iter().flat_map(Replica::leftovers));
        left.extend([
            ("requests that wait for a leader", sum(|router| router.held().0)),
            ("requests that wait for the cluster to form", self.unstarted.held().0),
            ("requests forwarded", sum(|router| router.forwarded().len())),
        ]);
    }
}

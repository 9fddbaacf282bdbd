//! The queues of the groups, for the simulator's checks.

use super::Groups;
use super::replica::Replica;
use super::replica::routing::{HELD_BYTES_MAX, HELD_REQUESTS_MAX};
use crate::shard::inspection::{Bound, Leftovers};

impl Groups {
    pub(in crate::shard) fn bounds(&self, bounds: &mut Vec<Bound>) {
        let most = |of: fn((usize, usize)) -> usize| {
            self.iter().map(|replica| of(replica.route.held())).max().unwrap_or(0)
        };
        bounds.push(Bound::new("requests that wait for a leader", most(|held| held.0), HELD_REQUESTS_MAX));
        bounds.push(Bound::new("bytes that wait for a leader", most(|held| held.1), HELD_BYTES_MAX));
    }

    pub(in crate::shard) fn leftovers(&self, left: &mut Leftovers) {
        let sum = |count: fn(&Replica) -> usize| self.iter().map(count).sum();
        left.extend([
            ("writes that wait to be applied", sum(|replica| replica.waiters.len())),
            ("reads", sum(|replica| usize::from(!replica.reads.is_empty()))),
            ("reads in front of writes", sum(|replica| usize::from(!replica.deferred_reads.is_empty()))),
            ("requests that wait for a leader", sum(|replica| replica.route.held().0)),
            ("requests that wait for the cluster to form", self.unstarted.held().0),
            ("requests that wait for a lock", sum(|replica| replica.parked.len())),
            ("requests passed on", sum(|replica| replica.route.passed.len())),
        ]);
    }
}

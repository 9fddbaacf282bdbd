//! The replicas that must move, whatever that does to the shares.

use super::plan::Plan;

/// The new voter is the best of this many of the lightest nodes.
const CANDIDATES: usize = 32;

/// Why a group's voters must change, from the most urgent cause.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    /// It lacks a replica, or has lost one.
    Repair,
    /// It has too many.
    Surplus,
    /// One zone has too many.
    Zones,
    /// A voter leaves.
    Drain,
}

impl Plan<'_> {
    /// Orders those moves. Groups with fewer living voters come first.
    pub(super) fn meet_needs(&mut self) {
        let living = |group: usize| {
            self.groups[group].voters.iter().filter(|voter| self.nodes[**voter].is_up()).count()
        };
        let mut needs: Vec<_> = (0..self.groups.len())
            .filter_map(|group| Some((self.need_of(group)?, living(group), group)))
            .collect();
        needs.sort_unstable();
        for (need, _, group) in needs {
            let voters = &self.groups[group].voters;
            let from = self.least_wanted(voters).filter(|_| voters.len() >= self.replicas);
            if need == Need::Surplus {
                self.order(group, from, None);
            } else if self.can_send(group)
                && let Some(to) = self.new_voter(group, from, need)
            {
                self.order(group, from, Some(to));
            }
        }
    }

    fn need_of(&self, group: usize) -> Option<Need> {
        let voters = self.groups[group].leader.map(|_| &self.groups[group].voters)?;
        let worst = &self.nodes[self.least_wanted(voters)?];
        // A living voter goes only while all are up, so that the quorum keeps its margin.
        let may_go = worst.is_lost || voters.iter().all(|voter| self.nodes[*voter].is_up());
        match () {
            () if voters.len() < self.replicas => Some(Need::Repair),
            () if voters.len() > self.replicas => may_go.then_some(Need::Surplus),
            () if worst.is_lost => Some(Need::Repair),
            () if worst.state.is_leaving => Some(Need::Drain),
            () => {
                (may_go && voters.iter().any(|voter| self.is_crowded(*voter, voters))).then_some(Need::Zones)
            }
        }
    }

    /// Whether the zone of a voter has too many of them.
    fn is_crowded(&self, voter: usize, voters: &[usize]) -> bool {
        self.in_zone_of(voter, voters.iter().copied()) > self.zone_replicas_max
    }

    /// The voter that is the first to go.
    fn least_wanted(&self, voters: &[usize]) -> Option<usize> {
        voters.iter().copied().max_by_key(|voter| {
            let node = &self.nodes[*voter];
            (node.is_lost, node.state.is_leaving, self.is_crowded(*voter, voters), node.excess())
        })
    }

    /// The node that takes the place of `from`. `None`: the right ones are busy, or there is none.
    fn new_voter(&self, group: usize, from: Option<usize>, need: Need) -> Option<usize> {
        let (voters, bytes) = (&self.groups[group].voters[..], self.groups[group].bytes);
        let with_room =
            self.by_excess.iter().map(|(_, node)| *node).filter(|node| self.has_room(*node, voters, bytes));
        let lightest = with_room.clone().find(|node| self.suits_zones(voters, from, *node));
        // A replica in the wrong zone is better than none.
        let any_zone = lightest.is_none() && need == Need::Repair;
        // Only a repair is too urgent to wait for a node that needs bytes anyway.
        let lacks_bytes = |node: usize| self.nodes[node].excess() < -self.nodes[node].tolerance();
        let waits = need != Need::Repair && lightest.is_some_and(lacks_bytes);
        let candidates = with_room
            .take_while(|node| any_zone || lightest.is_some() && (!waits || lacks_bytes(*node)))
            .filter(|node| {
                self.nodes[*node].is_free() && (any_zone || self.suits_zones(voters, from, *node))
            });
        candidates.take(CANDIDATES).min_by_key(|place| {
            let node = &self.nodes[*place];
            (
                (node.excess() + bytes - node.tolerance()).max(0),
                !lacks_bytes(*place),
                self.new_pairs(voters, from, *place),
            )
        })
    }
}

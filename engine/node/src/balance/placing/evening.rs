//! Evens out the nodes' bytes and leaders. Each decision brings two nodes nearer to each other, so the cluster comes to rest.

use std::cmp::Reverse;

use super::Decision;
use super::plan::{BYTES_MIN, Plan};

/// The most leaderships that a node gives and takes at a time.
const TRANSFERS_MAX: usize = 2;

impl Plan<'_> {
    /// Gives each node below its share a replica of a node above, if one of the two is uneven.
    pub(super) fn even_out_bytes(&mut self) {
        for to in self.light_nodes().collect::<Vec<_>>() {
            while self.nodes[to].is_free()
                && let Some((group, from)) = self.next_replica_for(to)
            {
                self.order(group, Some(from), Some(to));
            }
        }
    }

    /// The nodes below their share, the lightest first.
    fn light_nodes(&self) -> impl Iterator<Item = usize> {
        self.by_excess.range(..(0, 0)).map(|(_, node)| *node)
    }

    /// The nodes that may give bytes to `to`, the heaviest first.
    fn givers(&self, to: usize) -> impl Iterator<Item = usize> {
        let taker = &self.nodes[to];
        let heavy =
            self.by_excess.range((1, 0)..).rev().map(|(_, node)| *node).take_while(|_| taker.excess() < 0);
        heavy.filter(|from| taker.is_uneven() || self.nodes[*from].is_uneven())
    }

    /// Whether a group may go from one node to another, if its size allows.
    fn may_go(&self, group: usize, from: usize, to: usize) -> bool {
        let (placed, is_settled) =
            (&self.groups[group], |voter: &usize| self.nodes[*voter].is_up() && self.nodes[*voter].stays());
        self.can_send(group)
            && self.suits_zones(&placed.voters, Some(from), to)
            && placed.state.left != Some(self.nodes[to].state.node)
            && placed.voters.len() == self.replicas
            && placed.voters.iter().all(is_settled)
    }

    /// Whether `bytes` bring two nodes nearer, by a margin that keeps small changes of size from reversing the move.
    fn brings_nearer(&self, bytes: i64, from: usize, to: usize) -> bool {
        let (giver, taker) = (&self.nodes[from], &self.nodes[to]);
        bytes + giver.tolerance().min(taker.tolerance()) / 2 < giver.excess() - taker.excess()
    }

    /// The group that `to` takes next, and the node that gives it.
    fn next_replica_for(&self, to: usize) -> Option<(usize, usize)> {
        self.givers(to).find_map(|from| {
            let (giver, taker) = (&self.nodes[from], &self.nodes[to]);
            let bytes_max = (giver.excess() + giver.tolerance()).min(taker.tolerance() - taker.excess());
            let suits = |group: &usize| {
                let placed = &self.groups[*group];
                // A group that would make one of them uneven on the other side is split, if it can be.
                (placed.bytes <= bytes_max || !self.can_split(*group))
                    && self.brings_nearer(placed.bytes, from, to)
                    && self.may_go(*group, from, to)
                    && self.has_room(to, &placed.voters, placed.bytes)
            };
            let rank = |group: &usize| {
                let placed = &self.groups[*group];
                (
                    placed.bytes > bytes_max,
                    self.new_pairs(&placed.voters, Some(from), to),
                    Reverse(placed.bytes),
                )
            };
            Some((giver.groups.iter().copied().filter(suits).min_by_key(rank)?, from))
        })
    }

    fn can_split(&self, group: usize) -> bool {
        self.groups[group].state.can_split && self.groups[group].bytes >= 4 * BYTES_MIN
    }

    /// Splits one group that is too large to move as a whole. A split copies its keys anyway, so they go to lighter nodes at once.
    pub(super) fn split_to_even_out(&mut self) {
        let split =
            self.light_nodes().find_map(|to| self.givers(to).find_map(|from| self.split_between(from, to)));
        split.into_iter().for_each(|(group, decision)| self.decide(group, decision));
    }

    fn split_between(&self, from: usize, to: usize) -> Option<(usize, Decision)> {
        let (giver, taker) = (&self.nodes[from], &self.nodes[to]);
        let bytes = (giver.excess() + giver.tolerance() / 2).min(taker.tolerance() / 2 - taker.excess());
        let bytes = bytes.min((giver.excess() - taker.excess()) / 2);
        if bytes < BYTES_MIN || !self.brings_nearer(bytes, from, to) {
            return None;
        }
        let suits = |group: &usize| {
            let placed = &self.groups[*group];
            placed.bytes >= bytes + BYTES_MIN
                && self.can_split(*group)
                && self.may_go(*group, from, to)
                && self.has_room(to, &placed.voters, bytes)
        };
        let group =
            giver.groups.iter().copied().filter(suits).max_by_key(|group| self.groups[*group].bytes)?;
        let old = &self.groups[group].voters;
        let mut voters: Vec<usize> =
            old.iter().map(|voter| if *voter == from { to } else { *voter }).collect();
        for (place, &from) in old.iter().enumerate().filter(|(_, voter)| **voter != from) {
            let giver = &self.nodes[from];
            let suits = |to: &usize| {
                bytes
                    <= (giver.excess() + giver.tolerance())
                        .min(self.nodes[*to].tolerance() - self.nodes[*to].excess())
                    && self.brings_nearer(bytes, from, *to)
                    && !old.contains(to)
                    && self.has_room(*to, &voters, bytes)
                    && self.suits_zones(&voters, Some(from), *to)
            };
            voters[place] = self.light_nodes().find(suits).unwrap_or(from);
        }
        let voters = voters.into_iter().map(|voter| self.nodes[voter].state.node).collect();
        Some((group, Decision::Split { bytes: bytes.cast_unsigned(), voters }))
    }

    /// Hands leaderships to voters that have at least two fewer, if one of the two nodes is more than a tenth from the mean.
    pub(super) fn even_out_leaders(&mut self) {
        let (mut led, mut transfers) = (vec![0; self.nodes.len()], vec![0; self.nodes.len()]);
        let leaders = self.groups.iter().filter_map(|group| self.place_of(group.state.leader?));
        leaders.for_each(|leader| led[leader] += 1);
        let (all, nodes) = (self.groups.len(), self.by_excess.len());
        for group in 0..all {
            let Some(from) = self.groups[group].leader.filter(|from| transfers[*from] < TRANSFERS_MAX) else {
                continue;
            };
            let is_able = |voter: &usize| self.nodes[*voter].is_up() && self.nodes[*voter].stays();
            let Some(to) =
                self.groups[group].voters.iter().copied().filter(is_able).min_by_key(|voter| led[*voter])
            else {
                continue;
            };
            let is_uneven = 10 * nodes * led[from] > 11 * all || 10 * nodes * led[to] < 9 * all;
            let is_due = is_uneven && led[from] >= led[to] + 2 || !self.nodes[from].stays();
            if is_due && transfers[to] < TRANSFERS_MAX {
                (led[from], led[to]) = (led[from] - 1, led[to] + 1);
                [from, to].into_iter().for_each(|node| transfers[node] += 1);
                self.decide(group, Decision::Lead(self.nodes[to].state.node));
            }
        }
    }
}

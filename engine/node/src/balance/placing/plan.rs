//! The cluster as it will be once the orders under way and the new ones are carried out. Nodes and groups go by their places in the lists.

use std::collections::{BTreeMap, BTreeSet};

use raft::{GroupId, NodeId};

use super::shares::{shares, zone_replicas_max};
use super::{Decision, GroupState, NodeState, Presence, ReplicaMove};

/// A smaller group counts as this large, so that empty groups are spread too.
pub(in crate::balance) const BYTES_MIN: i64 = 1 << 20;
/// A larger group counts as this large, which keeps all sums in range.
const BYTES_MAX: i64 = 1 << 42;

/// The most replicas that a node sends and receives at a time.
const COPIES_MAX: usize = 2;

/// No replica is made anew while more than one node, and more than one in this many, are away. Such an outage is likely to end, and the
/// other nodes may have no room for their data.
const AWAY_ONE_IN: usize = 4;

/// A node in the plan.
pub(super) struct Holder<'s> {
    pub(super) state: &'s NodeState,
    /// Its replicas are made anew.
    pub(super) is_lost: bool,
    /// The groups that it has before any order.
    pub(super) groups: Vec<usize>,
    bytes: i64,
    share: i64,
    copies: usize,
    /// One bit for each node with which it has a group in common.
    partners: Vec<u64>,
}

impl Holder<'_> {
    pub(super) fn is_up(&self) -> bool {
        self.state.presence == Presence::Up
    }

    /// Whether it is to have replicas.
    pub(super) fn stays(&self) -> bool {
        !self.is_lost && !self.state.is_leaving
    }

    /// Its bytes above its share.
    pub(super) fn excess(&self) -> i64 {
        self.bytes - self.share
    }

    /// The distance from its share that counts as even.
    pub(super) fn tolerance(&self) -> i64 {
        self.share / 10
    }

    pub(super) fn is_uneven(&self) -> bool {
        self.excess().abs() > self.tolerance()
    }

    /// Whether it can send or receive another replica.
    pub(super) fn is_free(&self) -> bool {
        self.copies < COPIES_MAX
    }

    fn capacity(&self) -> i64 {
        i64::try_from(self.state.capacity).unwrap_or(i64::MAX)
    }
}

/// A group in the plan.
pub(super) struct Placed<'s> {
    pub(super) state: &'s GroupState,
    pub(super) bytes: i64,
    pub(super) voters: Vec<usize>,
    /// Its leader, as long as the group can get a decision.
    pub(super) leader: Option<usize>,
}

pub(super) struct Plan<'s> {
    pub(super) nodes: Vec<Holder<'s>>,
    pub(super) groups: Vec<Placed<'s>>,
    /// The nodes that are up and stay, by their excess.
    pub(super) by_excess: BTreeSet<(i64, usize)>,
    /// The voters that a group should have, and the most of them in one zone.
    pub(super) replicas: usize,
    pub(super) zone_replicas_max: usize,
    pub(super) decisions: Vec<(GroupId, Decision)>,
}

impl<'s> Plan<'s> {
    pub(super) fn new(nodes: &'s [NodeState], groups: &'s [GroupState], replicas: usize) -> Plan<'s> {
        let holder = |state| Holder {
            state,
            is_lost: false,
            groups: Vec::new(),
            bytes: 0,
            share: 0,
            copies: 0,
            partners: vec![0; nodes.len().div_ceil(64)],
        };
        let mut plan = Plan {
            nodes: nodes.iter().map(holder).collect(),
            groups: Vec::with_capacity(groups.len()),
            by_excess: BTreeSet::new(),
            replicas: replicas.min(nodes.iter().filter(|node| !node.is_leaving).count()).max(1),
            zone_replicas_max: replicas,
            decisions: Vec::new(),
        };
        groups.iter().for_each(|group| plan.add_group(group));
        plan.find_lost();
        plan.set_shares();
        (0..groups.len()).for_each(|group| plan.follow_order(group));
        plan
    }

    pub(super) fn place_of(&self, node: NodeId) -> Option<usize> {
        self.nodes.binary_search_by_key(&node, |holder| holder.state.node).ok()
    }

    fn add_group(&mut self, state: &'s GroupState) {
        let voters: Vec<usize> = state.voters.iter().filter_map(|node| self.place_of(*node)).collect();
        let bytes = i64::try_from(state.bytes).unwrap_or(BYTES_MAX).clamp(BYTES_MIN, BYTES_MAX);
        for &voter in &voters {
            self.nodes[voter].groups.push(self.groups.len());
            self.nodes[voter].bytes += bytes;
            voters.iter().for_each(|other| self.pair(voter, *other));
        }
        // A voter that is no member is newer than the list of nodes.
        let leader =
            state.leader.and_then(|node| self.place_of(node)).filter(|_| voters.len() == state.voters.len());
        self.groups.push(Placed {
            state,
            bytes,
            voters,
            leader: leader.filter(|node| self.nodes[*node].is_up()),
        });
    }

    fn find_lost(&mut self) {
        let is_missed =
            |node: &&Holder<'_>| !node.is_up() && !node.state.is_leaving && !node.groups.is_empty();
        let is_paused = self.nodes.iter().filter(is_missed).count() > (self.nodes.len() / AWAY_ONE_IN).max(1);
        for node in &mut self.nodes {
            let is_overdue = node.state.presence == Presence::Lost && (!is_paused || node.groups.is_empty());
            node.is_lost = is_overdue || node.state.is_leaving && !node.is_up();
        }
    }

    fn set_shares(&mut self) {
        let mut zones: BTreeMap<u16, Vec<usize>> = BTreeMap::new();
        for (place, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.stays()) {
            zones.entry(node.state.zone).or_default().push(place);
        }
        self.zone_replicas_max = zone_replicas_max(zones.values().map(Vec::len), self.replicas);
        let bytes: i64 = self.groups.iter().map(|group| group.bytes).sum();
        // A node is uneven before its disk is full.
        let limit = |node: &usize| bytes.min(self.nodes[*node].capacity() / 11 * 10);
        let limits: Vec<Vec<i64>> = zones.values().map(|zone| zone.iter().map(limit).collect()).collect();
        let [all, zone_max] = [self.replicas, self.zone_replicas_max].map(|count| bytes * count as i64);
        for (&place, &share) in zones.values().flatten().zip(shares(&limits, all, zone_max).iter().flatten())
        {
            let node = &mut self.nodes[place];
            node.share = share;
            self.by_excess.extend(node.is_up().then_some((node.excess(), place)));
        }
    }

    fn follow_order(&mut self, group: usize) {
        let Some(order) = self.groups[group].state.order else { return };
        let [from, to] = [order.from, order.to].map(|node| self.place_of(node?));
        if order.to.is_none() || to.is_some_and(|to| self.nodes[to].is_up() && self.nodes[to].stays()) {
            self.count_move(group, from, to);
        } else {
            self.decide(group, Decision::GiveUp);
        }
    }

    pub(super) fn decide(&mut self, group: usize, decision: Decision) {
        self.groups[group].leader = None;
        self.decisions.push((self.groups[group].state.group, decision));
    }

    /// Orders a replica move.
    pub(super) fn order(&mut self, group: usize, from: Option<usize>, to: Option<usize>) {
        self.count_move(group, from, to);
        let [from, to] = [from, to].map(|node| Some(self.nodes[node?].state.node));
        self.decide(group, Decision::Move(ReplicaMove { from, to }));
    }

    fn count_move(&mut self, group: usize, from: Option<usize>, to: Option<usize>) {
        let (bytes, sender) = (self.groups[group].bytes, self.groups[group].leader.take());
        from.into_iter().for_each(|from| self.add_bytes(from, -bytes));
        let Some(to) = to else { return };
        self.add_bytes(to, bytes);
        sender.into_iter().chain([to]).for_each(|node| self.nodes[node].copies += 1);
        for voter in self.groups[group].voters.clone().into_iter().filter(|voter| Some(*voter) != from) {
            self.pair(voter, to);
            self.pair(to, voter);
        }
    }

    fn add_bytes(&mut self, place: usize, bytes: i64) {
        let node = &mut self.nodes[place];
        let is_listed = self.by_excess.remove(&(node.excess(), place));
        node.bytes += bytes;
        self.by_excess.extend(is_listed.then_some((node.excess(), place)));
    }

    fn pair(&mut self, node: usize, partner: usize) {
        self.nodes[node].partners[partner / 64] |= 1 << (partner % 64);
    }

    /// How many of the voters but `from` have no group in common with `to`. Each such pair is one more whose loss stops a group.
    pub(super) fn new_pairs(&self, voters: &[usize], from: Option<usize>, to: usize) -> usize {
        let is_partner = |voter: usize| self.nodes[to].partners[voter / 64] & 1 << (voter % 64) != 0;
        voters.iter().filter(|voter| Some(**voter) != from && !is_partner(**voter)).count()
    }

    /// How many of the voters are in the zone of `node`.
    pub(super) fn in_zone_of(&self, node: usize, voters: impl Iterator<Item = usize>) -> usize {
        runtime::mutant!("placing.zones_ignored" => return 0);
        voters.filter(|voter| self.nodes[*voter].state.zone == self.nodes[node].state.zone).count()
    }

    /// Whether `to` is none of the voters, and has room for `bytes`.
    pub(super) fn has_room(&self, to: usize, voters: &[usize], bytes: i64) -> bool {
        !voters.contains(&to) && self.nodes[to].bytes + bytes <= self.nodes[to].capacity()
    }

    /// Whether the zone of `to` may hold a replica beside those voters that stay and are not `from`.
    pub(super) fn suits_zones(&self, voters: &[usize], from: Option<usize>, to: usize) -> bool {
        let others =
            voters.iter().copied().filter(|voter| Some(*voter) != from && self.nodes[*voter].stays());
        self.in_zone_of(to, others) < self.zone_replicas_max
    }

    /// Whether a group can get a decision, and its leader can send another replica.
    pub(super) fn can_send(&self, group: usize) -> bool {
        self.groups[group].leader.is_some_and(|leader| self.nodes[leader].is_free())
    }
}

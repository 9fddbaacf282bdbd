//! Gives the [placing](super::placing) its facts, and turns its decisions into commands of group 0.
//!
//! The orders are in the table, so a new leader of group 0 goes on with them. It only counts the time that nodes are away anew.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use raft::{GroupId, NodeId, Time};

use super::balancer::{Basis, MISSED_MAX};
use super::findings::cuts_much;
use super::placing::{BYTES_MIN, Decision, GroupState, NodeState, Presence, decide, meet_needs};
use super::profile::{Boundary, Profile};
use super::report::{Report, capacity, interval};
use crate::members::{Holders, MemberState, Node, PlacingChange};

/// For this long no replica goes back to the node that it has left, and a group stays whole whose work a boundary would cut.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// What the planner goes by, beside the [`Basis`].
pub(crate) struct Outlook<'o> {
    /// Gives the leader of a group.
    pub(crate) leaders: &'o dyn Fn(GroupId) -> Option<NodeId>,
    pub(crate) replace_after: Duration,
    /// The groups are of a kind that splits.
    pub(crate) can_split: bool,
}

/// What the balancer allows beyond the moves that are needed.
pub(super) struct Leave<'l> {
    pub(super) evens: bool,
    pub(super) splits: bool,
    /// Gives the mean report of each node.
    pub(super) loads: &'l dyn Fn() -> Vec<(NodeId, Report)>,
}

/// The memory of the leader of group 0.
#[derive(Debug, Default)]
pub(crate) struct Planner {
    /// When it began to listen.
    since: Option<Time>,
    /// The last report of each node, and the room on its disk.
    heard: BTreeMap<NodeId, (Time, u64)>,
    /// The version of the ranges, and since when it is in force.
    ranges: (u64, Time),
    /// The node that each group has last left, and until when that counts.
    left: BTreeMap<GroupId, (NodeId, Time)>,
    /// The last profile of each group, and when it came.
    profiles: BTreeMap<GroupId, (Time, Profile)>,
    /// The group whose split waits for a profile, and since when.
    awaited: Option<(GroupId, Time)>,
    pub(crate) kept_whole: Vec<KeptWhole>,
}

/// A group that does not split, though some nodes lack their share.
#[derive(Debug)]
pub(crate) struct KeptWhole {
    group: GroupId,
    slots: Range<u16>,
    until: Time,
    cause: Cause,
}

/// Why a group does not split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Undone,
    CutWork,
    /// No boundary evens out the nodes, while the group has about this size.
    HeavySlot(u64),
}

/// Why a group is to split.
#[derive(Clone, Copy)]
enum Urge {
    Evenness,
    /// One of its disks is too full, which outweighs what the split costs its clients.
    Room,
}

impl KeptWhole {
    fn still_holds(&self, now: Time, Basis { table, sizes, .. }: &Basis<'_>) -> bool {
        let cause_lasts = match self.cause {
            Cause::Undone | Cause::CutWork => true,
            Cause::HeavySlot(bytes) => are_alike(bytes, sizes(self.group)),
        };
        cause_lasts && now < self.until && table.ranges.slots(self.group) == self.slots
    }
}

impl fmt::Display for KeptWhole {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = self.group;
        let cause = match self.cause {
            Cause::HeavySlot(_) => {
                return write!(
                    out,
                    "group {group} stays whole though other nodes hold less: no boundary would even them out, \
                     as one large key or the keys of one hash tag have too many of its bytes"
                );
            }
            Cause::Undone => "an earlier split was undone",
            Cause::CutWork => {
                "a boundary would cut over a fifth of its work, as keys without a common hash tag are used together, \
                 or come in pipelines that keep their order (see --pipeline-order)"
            }
        };
        write!(
            out,
            "group {group} stays whole while its disks have room, though other nodes hold less: {cause}; \
             `ringraft group split {group}` spreads it nevertheless"
        )
    }
}

impl Planner {
    pub(super) fn hear(&mut self, now: Time, node: NodeId, report: &mut Report) {
        self.heard.insert(node, (now, report.free_bytes));
        let profiles = std::mem::take(&mut report.profiles);
        self.profiles.extend(profiles.into_iter().map(|(group, profile)| (group, (now, profile))));
    }

    /// Whether a node has reported to this leader.
    pub(crate) fn has_heard(&self, node: NodeId) -> bool {
        self.heard.contains_key(&node)
    }

    /// The next changes of the placing.
    pub(super) fn review(
        &mut self,
        now: Time,
        basis: &Basis<'_>,
        outlook: &Outlook<'_>,
        leave: &Leave<'_>,
    ) -> Vec<PlacingChange> {
        let &Basis { members, table, hold_time, .. } = basis;
        let (since, missed) = (*self.since.get_or_insert(now), interval(hold_time) * MISSED_MAX);
        self.heard.retain(|node, _| members.node(*node).is_some_and(Node::is_identified));
        self.left.retain(|_, (_, until)| now < *until);
        self.kept_whole.retain(|kept| kept.still_holds(now, basis));
        self.profiles.retain(|_, (at, _)| now <= *at + missed);
        if self.ranges.0 != table.version {
            self.ranges = (table.version, now);
        }
        if now < since + missed && members.active().iter().any(|node| !self.has_heard(*node)) {
            return Vec::new();
        }
        let all = table.groups().filter_map(|group| {
            Some(self.group(now, (group, table.placing.of(group)?), basis, outlook, leave.splits))
        });
        let (of_members, of_keys): (Vec<GroupState>, Vec<GroupState>) =
            all.partition(|state| state.group == GroupId(0));
        let nodes = self.nodes(now, basis, outlook, &of_keys);
        let replicas = |group| table.placing.voters_wanted(GroupId(group), usize::MAX);
        let roomy = Vec::from_iter(nodes.iter().map(|node| NodeState { capacity: u64::MAX, ..node.clone() }));
        let mut decisions = meet_needs(&roomy, &of_members, replicas(0));
        // The sizes of two groups are unknown while slots move between them, and until their leaders have told them.
        let is_calm = table.order.is_none()
            && now >= self.ranges.1 + missed
            && of_keys.iter().all(|state| (outlook.leaders)(state.group).is_some());
        decisions.extend(if leave.evens && is_calm { decide } else { meet_needs }(
            &nodes,
            &of_keys,
            replicas(1),
        ));
        let is_full = |node: NodeId| self.heard.get(&node).is_some_and(|(_, free_bytes)| *free_bytes == 0);
        decisions.extend(
            of_keys
                .iter()
                .filter(|state| state.order.and_then(|order| order.to).is_some_and(is_full))
                .map(|state| (state.group, Decision::GiveUp)),
        );
        decisions
            .into_iter()
            .filter_map(|(group, decision)| {
                self.change(now, (group, decision), basis, (leave, &nodes, &of_keys))
            })
            .collect()
    }

    fn presence(&self, now: Time, node: NodeId, hold_time: Duration, replace_after: Duration) -> Presence {
        let last = self.heard.get(&node).map(|(at, _)| *at);
        match now.saturating_sub(last.or(self.since).unwrap_or(now)) {
            silence if last.is_some() && silence <= interval(hold_time) * MISSED_MAX => Presence::Up,
            silence if silence >= replace_after => Presence::Lost,
            _ => Presence::Away,
        }
    }

    fn group(
        &self,
        now: Time,
        (group, holders): (GroupId, &Holders),
        basis: &Basis<'_>,
        outlook: &Outlook<'_>,
        splits: bool,
    ) -> GroupState {
        let is_up =
            |node: &NodeId| self.presence(now, *node, basis.hold_time, outlook.replace_after) == Presence::Up;
        // The node that is named counts, also while demand keeps the leadership elsewhere.
        let leader = (outlook.leaders)(group)
            .filter(|_| !holders.is_withdrawn)
            .map(|leader| holders.leader.filter(is_up).unwrap_or(leader));
        let slots = basis.table.ranges.slots(group);
        GroupState {
            group,
            bytes: if group == GroupId(0) { 0 } else { (basis.sizes)(group) },
            can_split: splits && slots.len() > 1 && self.kept_whole.iter().all(|kept| kept.group != group),
            voters: holders.voters.clone(),
            leader,
            order: holders.moving(),
            left: self.left.get(&group).map(|(node, _)| *node),
        }
    }

    fn nodes(
        &self,
        now: Time,
        Basis { members, table, hold_time, .. }: &Basis<'_>,
        outlook: &Outlook<'_>,
        groups: &[GroupState],
    ) -> Vec<NodeState> {
        let known = || members.nodes.iter().filter(|node| node.is_identified());
        let state = |node: &Node| {
            let zone =
                known().position(|other| table.placing.zone(other.node) == table.placing.zone(node.node));
            let free_bytes = self.heard.get(&node.node).map_or(u64::MAX, |(_, free_bytes)| *free_bytes);
            NodeState {
                node: node.node,
                zone: zone.and_then(|place| u16::try_from(place).ok()).unwrap_or(0),
                presence: self.presence(now, node.node, *hold_time, outlook.replace_after),
                is_leaving: node.state == MemberState::Leaving,
                capacity: capacity(held_bytes(groups, node.node), free_bytes),
            }
        };
        known().map(state).collect()
    }

    /// The profile of a group, at the size that this node knows. `None`: the next one is awaited, for `patience` at most.
    fn profile(
        &mut self,
        now: Time,
        (group, slots, bytes): (GroupId, &Range<u16>, u64),
        patience: Duration,
    ) -> Option<Profile> {
        // A leader of release 0.3.0 reports none.
        let Some((_, reported)) = self.profiles.get(&group) else {
            return Some(Profile::even(slots.clone(), bytes));
        };
        // Replicas can differ in their sizes for good, since files stand in for keys that were not weighed.
        let since =
            self.awaited.take().filter(|(awaited, _)| *awaited == group).map_or(now, |(_, since)| since);
        if !reported.is_of(slots) || !are_alike(reported.bytes, bytes) && now < since + patience {
            self.awaited = Some((group, since));
            return None;
        }
        let mut profile = reported.clone();
        profile.bytes = bytes;
        Some(profile)
    }

    /// The command of a decision. `None`: a split has a [`Cause`] against it, or waits for the group's next profile.
    fn change(
        &mut self,
        now: Time,
        (group, decision): (GroupId, Decision),
        basis: &Basis<'_>,
        (leave, nodes, groups): (&Leave<'_>, &[NodeState], &[GroupState]),
    ) -> Option<PlacingChange> {
        Some(match decision {
            Decision::Move(order) => {
                runtime::mark!("placing.ordered");
                self.left.extend(order.from.map(|from| (group, (from, now + REMEMBERED_FOR))));
                PlacingChange::Order { group, order }
            }
            Decision::GiveUp => {
                runtime::mark!("placing.withdrawn");
                self.left.remove(&group);
                PlacingChange::Withdraw { group }
            }
            Decision::Lead(node) => PlacingChange::Lead { group, node },
            Decision::Split { bytes, voters } => {
                let is_cramped = |node: &NodeState| {
                    basis.table.placing.holds(group, node.node)
                        && held_bytes(groups, node.node) > node.capacity
                };
                let urge = if nodes.iter().any(is_cramped) { Urge::Room } else { Urge::Evenness };
                let (at, mut voters) = match self.boundary(now, (group, bytes, urge), basis, leave)? {
                    Boundary::Spreads(at) => (at, voters),
                    Boundary::Frees(at) => (at, basis.table.placing.of(group)?.voters.clone()),
                };
                runtime::mark!("placing.split");
                voters.sort_unstable();
                PlacingChange::Split { at, voters }
            }
        })
    }

    /// Where a group splits to give `bytes` away. `None`: it is kept whole, or its next profile is awaited.
    fn boundary(
        &mut self,
        now: Time,
        (group, bytes, urge): (GroupId, u64, Urge),
        Basis { members, table, sizes, hold_time, .. }: &Basis<'_>,
        leave: &Leave<'_>,
    ) -> Option<Boundary> {
        let (slots, size, least) = (table.ranges.slots(group), sizes(group), BYTES_MIN.cast_unsigned());
        let profile = self.profile(now, (group, &slots, size), interval(*hold_time) * MISSED_MAX)?;
        let is_undone = |at| members.undone().iter().any(|undone| undone.start < at && at < undone.end);
        let found = match (profile.boundary(bytes, least), urge) {
            (Some(boundary), Urge::Room) => Ok(boundary),
            // The chosen nodes may lack the room for a larger part, so that stays until it can move as a whole.
            (None, Urge::Room) => (profile.boundary(size / 2, least).map(|half| Boundary::Frees(half.at())))
                .ok_or(Cause::HeavySlot(size)),
            (None, Urge::Evenness) => Err(Cause::HeavySlot(size)),
            (Some(boundary), _) if is_undone(boundary.at()) => Err(Cause::Undone),
            (Some(boundary), _) if cuts_much(&(leave.loads)(), slots.clone(), boundary.at()) => {
                Err(Cause::CutWork)
            }
            (Some(boundary), Urge::Evenness) => Ok(boundary),
        };
        if let Err(cause) = found {
            let kept = KeptWhole { group, slots, until: now + REMEMBERED_FOR, cause };
            tracing::info!("{kept}");
            self.kept_whole.push(kept);
        }
        found.ok()
    }
}

/// Whether a group has changed its size so little that what was found of its slots still holds.
fn are_alike(then_bytes: u64, bytes: u64) -> bool {
    then_bytes.abs_diff(bytes) <= bytes / 4
}

/// The bytes of a node's replicas.
fn held_bytes(groups: &[GroupState], node: NodeId) -> u64 {
    groups.iter().filter(|state| state.voters.contains(&node)).map(|state| state.bytes).sum()
}

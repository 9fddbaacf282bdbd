//! The table of groups: which groups exist, which slots they own, which nodes hold them, and the slot move that is under way.
//!
//! A node makes and destroys replicas only as this table says. Its ranges are hints for planning: each group's own state decides
//! which slots it has. A merge takes these steps, and a split the first two:
//!
//! 1. [`TableChange::Split`] or [`TableChange::Merge`] records the [`MoveOrder`].
//! 2. The leader of the group that gives slots moves them, some at a time, and reports each step by [`TableChange::Moved`].
//! 3. [`TableChange::Retire`] takes the empty group out. Its id is never used again.
//!
//! The new group of a split [by files](crate::moves::extraction) is *unfounded* at first. No slot moves before [`TableChange::Founded`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use net::ranges::{GroupRange, RangeVersion, Ranges, joined, without};
use net::slot::{SLOT_COUNT, SlotMap};
use raft::{GroupId, NodeId};

use super::bounds::{self, Bounds};
use super::command::Verdict;
use super::encoding::{Fields, Malformed, put_long_bytes, put_u16, put_u64};
use super::placing::Placing;
use crate::app::Moving;
use crate::base::placement::Placement;

/// The bits in the state of an encoded table which say that it has bounds, and stated ones.
const HAS_BOUNDS: u8 = 8;
const HAS_STATED: u8 = 16;

/// The disks that are the first voters of a group.
pub(crate) type Founders = Vec<(NodeId, u64)>;

/// A slot move. A cluster has one at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveOrder {
    /// The group that gives the slots.
    pub from: GroupId,
    /// The group that takes them.
    pub to: GroupId,
    /// All of them, also those that have moved already.
    pub slots: Range<u16>,
}

/// A command of group 0 about the table. `founded` is the number of groups that the cluster began with.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants name their fields")]
pub enum TableChange {
    /// Makes a new group for the slots from `at` to the end of their range, on `shard` of a node with `shards`, or else on the one that has the fewest slots.
    Split { founded: u16, at: u16, shards: u16, shard: Option<u16> },
    /// Gives all slots of a group to its neighbour.
    Merge { founded: u16, from: GroupId, to: GroupId },
    /// Records that slots of the order have moved. The giving group had the version `before`. Without slots the order is given up.
    Moved { from: GroupId, before: RangeVersion, slots: Range<u16> },
    /// Takes out the group that a merge has emptied, once it remembers no transaction.
    Retire { group: GroupId },
    /// Has the order of this group given up. The slots that have moved stay, and a new group without any goes. Needs `CANCELLING`.
    Cancel { from: GroupId },
    /// Records that the replicas of the unfounded group have its first state. Needs `EXTRACTS`, as does `Refound`.
    Founded { group: GroupId },
    /// Retires the unfounded group, and makes an empty one in its place, on the same shard of a node with `shards`.
    Refound { group: GroupId, shards: u16 },
    /// Lets the map in the only group grow. Needs `GROWING`, as do all that follow.
    Grow,
    /// Makes a new group for the keys of such a map from `key` to the end of their range.
    SplitAtKey { key: Vec<u8>, shards: u16 },
    /// Gives the new group of a `Split` its first key.
    Bound { group: GroupId, key: Vec<u8> },
    /// Gives a new cluster the table of a restored map. A restore writes it as the first entry.
    Restore(Box<Table>),
    /// Has the groups of a spread map [become ranges](crate::moves::adopt) with these first keys.
    State(Bounds),
    /// Records that they have, and lets the map grow.
    Adopted(Bounds),
}

/// The table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// The count of the changes of its groups and their slots.
    pub version: u64,
    /// The groups with their slots.
    pub ranges: Ranges,
    /// The slot move under way.
    pub order: Option<MoveOrder>,
    /// That move is to be given up.
    pub is_cancelled: bool,
    /// The only node that may begin the log of the order's new group, until that is founded.
    pub extractor: Option<NodeId>,
    /// The first keys of the groups of a growing map.
    pub bounds: Option<Bounds>,
    /// Those that the program of a spread map has stated, until its groups have them.
    pub stated: Option<Bounds>,
    /// The nodes that hold each group.
    pub placing: Placing,
    /// The founders of the groups that splits have made.
    founders: BTreeMap<GroupId, Founders>,
    pub(super) retired: BTreeSet<GroupId>,
}

impl Table {
    /// The table of a cluster that was founded with this many groups, and has moved no slot.
    pub(crate) fn founded(groups: u32) -> Table {
        let map = SlotMap::new(u16::try_from(groups).expect("the data directory bounds the groups"));
        Table {
            version: 0,
            ranges: map.into(),
            order: None,
            is_cancelled: false,
            extractor: None,
            bounds: None,
            stated: None,
            placing: Placing::default(),
            founders: BTreeMap::new(),
            retired: BTreeSet::new(),
        }
    }

    /// The count of all its changes.
    pub fn age(&self) -> u64 {
        self.version + self.placing.version
    }

    /// All groups by ascending id, from group 0 on.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + Clone + use<> {
        std::iter::once(GroupId(0)).chain(self.ranges.by_id().map(|range| range.group))
    }

    /// The new group of a split by files, until its replicas have its first state.
    pub fn unfounded(&self) -> Option<GroupId> {
        self.extractor.and(self.order.as_ref()).map(|order| order.to)
    }

    /// Its unfounded group, if a `later` table has retired that before it had any slot.
    pub fn refounded_in(&self, later: &Table) -> Option<GroupId> {
        let from = self.order.as_ref()?.from;
        let has_kept_slots = later.ranges.of(from) == self.ranges.of(from);
        self.unfounded().filter(|group| has_kept_slots && later.is_retired(*group))
    }

    /// All groups but an unfounded one. Only these count for the health of a node.
    pub fn founded_groups(&self) -> impl Iterator<Item = GroupId> + Clone + use<> {
        let unfounded = self.unfounded();
        self.groups().filter(move |group| Some(*group) != unfounded)
    }

    /// Whether a group exists. Group 0 does.
    pub fn has(&self, group: GroupId) -> bool {
        group == GroupId(0) || self.ranges.of(group).is_some()
    }

    /// Whether a group has existed, and does no more.
    pub fn is_retired(&self, group: GroupId) -> bool {
        self.retired.contains(&group)
    }

    /// The groups of a shard, with group 0 last.
    pub fn hosted_by(
        &self,
        placement: Placement,
        shard: u16,
    ) -> impl Iterator<Item = GroupId> + Clone + use<> {
        self.groups().skip(1).chain([GroupId(0)]).filter(move |group| placement.shard_of(*group) == shard)
    }

    /// The shards whose groups have slots, ascending.
    pub(crate) fn hosts(&self, placement: Placement) -> Vec<u16> {
        BTreeSet::from_iter(self.ranges.all().map(|group| placement.shard_of(group))).into_iter().collect()
    }

    /// The founders of a group. `None`: they are those of the cluster.
    pub(crate) fn founders(&self, group: GroupId) -> Option<&Founders> {
        self.founders.get(&group)
    }

    /// What the order moves. `None`: there is none, or its first key is not chosen yet.
    pub fn moving(&self) -> Option<Moving> {
        match self.bounds {
            Some(_) => self.moving_keys().map(Moving::Keys),
            None => self.order.as_ref().map(|order| Moving::Slots(order.slots.clone())),
        }
    }

    /// The slots of the order that have not moved yet.
    pub fn left_to_move(&self) -> Range<u16> {
        let Some(MoveOrder { from, slots, .. }) = &self.order else { return 0..0 };
        let own = self.ranges.slots(*from);
        Some(own.start.max(slots.start)..own.end.min(slots.end))
            .filter(|left| !left.is_empty())
            .unwrap_or(0..0)
    }

    /// The table after a change. `Err(Verdict::Done)`: it has been made before. `founders` is `None` while the members change.
    pub(super) fn changed(&self, change: &TableChange, founders: Option<Founders>) -> Result<Table, Verdict> {
        let mut next = Table { version: self.version + 1, ..self.clone() };
        let mut all: Vec<GroupRange> = self.ranges.by_id().collect();
        let is_free = self.order.is_none();
        match *change {
            TableChange::Split { at: at @ ..SLOT_COUNT, shards: shards @ 1.., shard, .. } => {
                let from = self.ranges.group(at);
                let own = self.ranges.slots(from);
                if own.start == at || self.left_to_move().start == at {
                    return Err(Verdict::Done);
                }
                let founders = founders.filter(|_| is_free).ok_or(Verdict::Busy)?;
                let to = self.unused_id(shards, shard).ok_or(Verdict::TooManyGroups)?;
                next.add_target(&mut all, MoveOrder { from, to, slots: at..own.end }, founders);
            }
            TableChange::Split { .. } => return Err(Verdict::Outdated),
            TableChange::Merge { from, to, .. } => next.order = Some(self.merge_order(from, to)?),
            TableChange::Grow
            | TableChange::SplitAtKey { .. }
            | TableChange::Bound { .. }
            | TableChange::Restore(_)
            | TableChange::State(_)
            | TableChange::Adopted(_) => {
                return self.with_bounds_changed(change, founders);
            }
            TableChange::Moved { from, before, ref slots } => {
                let is_due = |order: &&MoveOrder| {
                    order.from == from && self.ranges.version(from) == before && self.extractor.is_none()
                };
                let MoveOrder { to, .. } = self.order.as_ref().filter(is_due).ok_or(Verdict::Outdated)?;
                for range in all.iter_mut().filter(|range| [from, *to].contains(&range.group)) {
                    let change = if range.group == from { without } else { joined };
                    if !slots.is_empty() {
                        range.slots = change(&range.slots, slots).ok_or(Verdict::Outdated)?;
                    }
                    range.version = range.version.next();
                }
                if slots.is_empty() {
                    let is_unused = self.is_cancelled && self.ranges.slots(*to).is_empty();
                    next.order = is_unused.then_some(MoveOrder { from: *to, to: from, slots: 0..0 });
                }
            }
            TableChange::Cancel { from } => {
                self.order
                    .as_ref()
                    .filter(|order| order.from == from && !self.is_cancelled)
                    .ok_or(Verdict::Done)?;
                next.is_cancelled = true;
            }
            TableChange::Founded { group } | TableChange::Refound { group, .. }
                if self.unfounded() != Some(group) =>
            {
                return Err(Verdict::Outdated);
            }
            TableChange::Founded { .. } => next.extractor = None,
            TableChange::Refound { group, shards } => next.refound(&mut all, group, shards, founders)?,
            TableChange::Retire { group } => {
                let is_due =
                    |order: &mut MoveOrder| order.from == group && self.ranges.slots(group).is_empty();
                next.order.take_if(is_due).ok_or(Verdict::Outdated)?;
                next.retire(&mut all, group);
            }
        }
        next.with_ranges(all)
    }

    fn merge_order(&self, mut from: GroupId, mut to: GroupId) -> Result<MoveOrder, Verdict> {
        // The first key of a map's group never changes.
        if self.bounds.is_some() && (1..=self.ranges.slots(to).start).contains(&self.ranges.slots(from).end) {
            (from, to) = (to, from);
        }
        if self.is_retired(from) || self.order.as_ref().is_some_and(|own| (own.from, own.to) == (from, to)) {
            return Err(Verdict::Done);
        }
        self.order.is_none().then_some(()).ok_or(Verdict::Busy)?;
        let (slots, other) = (self.ranges.slots(from), self.ranges.slots(to));
        joined(&other, &slots).filter(|_| !other.is_empty()).ok_or(Verdict::NoNeighbours)?;
        Ok(MoveOrder { from, to, slots })
    }

    /// Begins a split with its new group. `all` are the ranges to come.
    fn add_target(&mut self, all: &mut Vec<GroupRange>, order: MoveOrder, founders: Founders) {
        all.push(GroupRange { group: order.to, slots: 0..0, version: RangeVersion::FIRST });
        self.placing.found(order.to, &founders);
        self.founders.insert(order.to, founders);
        self.order = Some(order);
    }

    fn retire(&mut self, all: &mut Vec<GroupRange>, group: GroupId) {
        all.retain(|range| range.group != group);
        self.founders.remove(&group);
        self.bounds.iter_mut().for_each(|bounds| drop(bounds.remove(&group)));
        self.placing.retire(group);
        self.retired.insert(group);
    }

    /// Replaces the unfounded group. Neither group need take part, since no slot can have moved.
    fn refound(
        &mut self,
        all: &mut Vec<GroupRange>,
        group: GroupId,
        shards: u16,
        founders: Option<Founders>,
    ) -> Result<(), Verdict> {
        let placement = Placement { shards: shards.max(1), groups: 0 };
        let to = self.unused_id(placement.shards, Some(placement.shard_of(group)));
        let (to, order) = to.zip(self.order.take()).ok_or(Verdict::TooManyGroups)?;
        if let Some(bounds) = &mut self.bounds {
            bounds.extend(bounds.get(&group).cloned().map(|first| (to, first)));
        }
        self.retire(all, group);
        self.add_target(all, MoveOrder { to, ..order }, founders.ok_or(Verdict::Busy)?);
        self.extractor = None;
        Ok(())
    }

    /// Leaves the new group of a split that has just begun to `extractor`, if that node is one of its founders.
    pub(super) fn leave_to(&mut self, extractor: NodeId) {
        let founders = self.order.as_ref().and_then(|order| self.founders(order.to));
        self.extractor =
            founders.into_iter().flatten().map(|(node, _)| *node).find(|node| *node == extractor);
    }

    /// The table with new ranges, and without an order that they fulfil.
    fn with_ranges(mut self, all: Vec<GroupRange>) -> Result<Table, Verdict> {
        self.ranges = Ranges::listed(all).ok_or(Verdict::Outdated)?;
        let has_moved_all = self.left_to_move().is_empty();
        self.order.take_if(|order| has_moved_all && !self.ranges.slots(order.from).is_empty());
        self.is_cancelled &= self.order.is_some();
        Ok(self)
    }

    /// The lowest id that was never used, among those of the `wanted` shard or else of that with the fewest slots. Ids have 16 bits.
    fn unused_id(&self, shards: u16, wanted: Option<u16>) -> Option<GroupId> {
        let (placement, mut slots) = (Placement { shards, groups: 0 }, vec![0; shards.into()]);
        self.ranges
            .by_id()
            .for_each(|range| slots[usize::from(placement.shard_of(range.group))] += range.slots.len());
        let unused =
            (1..=u16::MAX).map(|id| GroupId(id.into())).filter(|id| !self.has(*id) && !self.is_retired(*id));
        // Only the first unused id of each shard can win, so the search ends once all shards have one.
        let mut missing = BTreeSet::from_iter(0..shards);
        let firsts = unused.take_while(|id| {
            let was_incomplete = !missing.is_empty();
            missing.remove(&placement.shard_of(*id));
            was_incomplete
        });
        firsts.min_by_key(|id| {
            (Some(placement.shard_of(*id)) != wanted, slots[usize::from(placement.shard_of(*id))])
        })
    }

    /// `[version 8][groups 2 ..][retired 2 ..][has an order 1 ..][placing ..]`. A group is its id 2, first slot 2, end 2, version 2, and its
    /// founders 2 .., each a node 2 and an incarnation 8. An order is two groups, the first slot and the end, 2 bytes each.
    /// A 2 in place of its 1 says that it is cancelled, and either is greater by 2 if an extractor 2 follows the order.
    /// It is greater by 8 if the [bounds] follow the placing, and by 16 if stated ones do.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_u64(&mut out, self.version);
        put_count(&mut out, self.ranges.by_id().count());
        for GroupRange { group, slots, version } in self.ranges.by_id() {
            put_all(&mut out, [id_of(group), slots.start, slots.end, version.0]);
            let founders = self.founders(group).map_or(&[][..], Vec::as_slice);
            put_count(&mut out, founders.len());
            for (node, incarnation) in founders {
                put_u16(&mut out, node.0);
                put_u64(&mut out, *incarnation);
            }
        }
        put_count(&mut out, self.retired.len());
        self.retired.iter().for_each(|group| put_u16(&mut out, id_of(*group)));
        out.push(
            u8::from(self.order.is_some())
                + u8::from(self.is_cancelled)
                + 2 * u8::from(self.extractor.is_some())
                + HAS_BOUNDS * u8::from(self.bounds.is_some())
                + HAS_STATED * u8::from(self.stated.is_some()),
        );
        if let Some(MoveOrder { from, to, slots }) = &self.order {
            put_all(&mut out, [id_of(*from), id_of(*to), slots.start, slots.end]);
        }
        self.extractor.iter().for_each(|node| put_u16(&mut out, node.0));
        self.placing.put(&mut out);
        self.bounds.iter().chain(&self.stated).for_each(|bounds| bounds::put(bounds, &mut out));
        out
    }

    /// Reads what [`Table::encode`] wrote.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Table> {
        let mut fields = Fields(bytes);
        Table::read(&mut fields).ok().filter(|_| fields.0.is_empty())
    }

    pub(super) fn read(fields: &mut Fields<'_>) -> Result<Table, Malformed> {
        let (version, mut all, mut founders) = (fields.u64()?, Vec::new(), BTreeMap::new());
        for _ in 0..fields.u16()? {
            let (group, slots) = (read_id(fields)?, read_slots(fields)?);
            all.push(GroupRange { group, slots, version: RangeVersion(fields.u16()?) });
            let own = (0..fields.u16()?)
                .map(|_| Ok((fields.node()?, fields.u64()?)))
                .collect::<Result<Founders, _>>()?;
            let is_possible =
                own.is_sorted_by(|one, next| one.0 < next.0) && own.len() <= net::forming::MEMBERS_MAX;
            is_possible
                .then(|| founders.extend((!own.is_empty()).then_some((group, own))))
                .ok_or(Malformed)?;
        }
        let retired = (0..fields.u16()?).map(|_| read_id(fields)).collect::<Result<_, _>>()?;
        let (state, bits) = fields.byte().map(|byte| (byte & !(HAS_BOUNDS | HAS_STATED), byte))?;
        let order = match state {
            0 => None,
            _ => Some(MoveOrder { from: read_id(fields)?, to: read_id(fields)?, slots: read_slots(fields)? }),
        };
        let extractor = (state > 2).then(|| fields.node()).transpose()?;
        let (ranges, placing) = (Ranges::listed(all).ok_or(Malformed)?, Placing::read(fields)?);
        // Ranges that have never changed need no list.
        let ranges = if version == 0 { Table::founded(ranges.groups().into()).ranges } else { ranges };
        Ok(Table {
            version,
            ranges,
            order,
            is_cancelled: matches!(state, 2 | 4),
            extractor,
            bounds: (bits & HAS_BOUNDS > 0).then(|| bounds::read(fields)).transpose()?,
            stated: (bits & HAS_STATED > 0).then(|| bounds::read(fields)).transpose()?,
            placing,
            founders,
            retired,
        })
    }
}

impl TableChange {
    /// The number of groups that the cluster began with, or 0 if it cannot be the first change of the table.
    pub(super) fn founded(&self) -> u16 {
        match *self {
            TableChange::Split { founded, .. } | TableChange::Merge { founded, .. } => founded,
            TableChange::Grow | TableChange::Restore(_) => 1,
            TableChange::State(ref bounds) => u16::try_from(bounds.len()).unwrap_or(0),
            _ => 0,
        }
    }

    /// Appends its kind and its fields in their order, 2 bytes each. A key comes last, behind its length.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        match *self {
            TableChange::Split { founded, at, shards, shard } => {
                put_all(out, [1, founded, at, shards, shard.unwrap_or(u16::MAX)])
            }
            TableChange::Merge { founded, from, to } => put_all(out, [2, founded, id_of(from), id_of(to)]),
            TableChange::Moved { from, before, ref slots } => {
                put_all(out, [3, id_of(from), before.0, slots.start, slots.end])
            }
            TableChange::Retire { group } => put_all(out, [4, id_of(group)]),
            TableChange::Cancel { from } => put_all(out, [5, id_of(from)]),
            TableChange::Founded { group } => put_all(out, [6, id_of(group)]),
            TableChange::Refound { group, shards } => put_all(out, [7, id_of(group), shards]),
            TableChange::Grow => put_all(out, [8]),
            TableChange::SplitAtKey { shards, ref key } => {
                put_all(out, [9, shards]);
                put_long_bytes(out, key);
            }
            TableChange::Restore(ref table) => {
                put_all(out, [11]);
                put_long_bytes(out, &table.encode());
            }
            TableChange::State(ref bounds) | TableChange::Adopted(ref bounds) => {
                put_all(out, [if matches!(self, TableChange::State(_)) { 12 } else { 13 }]);
                bounds::put(bounds, out);
            }
            TableChange::Bound { group, ref key } => {
                put_all(out, [10, id_of(group)]);
                put_long_bytes(out, key);
            }
        }
    }

    pub(super) fn read(fields: &mut Fields<'_>) -> Result<TableChange, Malformed> {
        Ok(match fields.u16()? {
            1 => TableChange::Split {
                founded: fields.u16()?,
                at: fields.u16()?,
                shards: fields.u16()?,
                shard: Some(fields.u16()?).filter(|shard| *shard != u16::MAX),
            },
            2 => TableChange::Merge { founded: fields.u16()?, from: read_id(fields)?, to: read_id(fields)? },
            3 => TableChange::Moved {
                from: read_id(fields)?,
                before: RangeVersion(fields.u16()?),
                slots: read_slots(fields)?,
            },
            4 => TableChange::Retire { group: read_id(fields)? },
            5 => TableChange::Cancel { from: read_id(fields)? },
            6 => TableChange::Founded { group: read_id(fields)? },
            7 => TableChange::Refound { group: read_id(fields)?, shards: fields.u16()? },
            8 => TableChange::Grow,
            9 => TableChange::SplitAtKey { shards: fields.u16()?, key: fields.long_bytes()?.to_vec() },
            10 => TableChange::Bound { group: read_id(fields)?, key: fields.long_bytes()?.to_vec() },
            11 => TableChange::Restore(Box::new(Table::decode(fields.long_bytes()?).ok_or(Malformed)?)),
            12 => TableChange::State(bounds::read(fields)?),
            13 => TableChange::Adopted(bounds::read(fields)?),
            _ => return Err(Malformed),
        })
    }
}

pub(super) fn id_of(group: GroupId) -> u16 {
    u16::try_from(group.0).expect("the ids of groups have 16 bits")
}

fn put_all<const N: usize>(out: &mut Vec<u8>, numbers: [u16; N]) {
    numbers.into_iter().for_each(|number| put_u16(out, number));
}

pub(super) fn put_count(out: &mut Vec<u8>, count: usize) {
    put_u16(out, u16::try_from(count).expect("no list is longer than that of all ids"));
}

pub(super) fn read_id(fields: &mut Fields<'_>) -> Result<GroupId, Malformed> {
    Ok(GroupId(fields.u16()?.into()))
}

fn read_slots(fields: &mut Fields<'_>) -> Result<Range<u16>, Malformed> {
    Ok(fields.u16()?..fields.u16()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(table: &mut Table, change: &TableChange) -> Verdict {
        let mut bytes = Vec::new();
        change.put(&mut bytes);
        assert_eq!(TableChange::read(&mut Fields(&bytes)).as_ref(), Ok(change));
        match table.changed(change, Some(vec![(NodeId(1), 7)])) {
            Ok(next) => {
                assert_eq!(Table::decode(&next.encode()).as_ref(), Some(&next));
                *table = next;
                Verdict::Done
            }
            Err(verdict) => verdict,
        }
    }

    fn split(at: u16) -> TableChange {
        TableChange::Split { founded: 1, at, shards: 2, shard: None }
    }

    fn merge(from: u32, to: u32) -> TableChange {
        TableChange::Merge { founded: 1, from: GroupId(from), to: GroupId(to) }
    }

    fn moved(from: u32, before: u16, slots: Range<u16>) -> TableChange {
        TableChange::Moved { from: GroupId(from), before: RangeVersion(before), slots }
    }

    #[test]
    fn a_split_and_a_merge_take_effect_once_and_no_id_comes_back() {
        let table = &mut Table::founded(1);
        let retire = TableChange::Retire { group: GroupId(2) };
        for (next, verdict, version) in [
            (split(8000), Verdict::Done, 1),
            (split(8000), Verdict::Done, 1),
            (split(100), Verdict::Busy, 1),
            (moved(1, 0, 9000..SLOT_COUNT), Verdict::Done, 2),
            (moved(1, 0, 9000..SLOT_COUNT), Verdict::Outdated, 2),
            (moved(1, 1, 0..100), Verdict::Outdated, 2),
            (moved(1, 1, 8000..9000), Verdict::Done, 3),
            (split(8000), Verdict::Done, 3),
            (merge(2, 2), Verdict::NoNeighbours, 3),
            (merge(2, 3), Verdict::NoNeighbours, 3),
            (merge(2, 1), Verdict::Done, 4),
            (retire.clone(), Verdict::Outdated, 4),
            (moved(2, 2, 8000..SLOT_COUNT), Verdict::Done, 5),
            (retire, Verdict::Done, 6),
            (merge(2, 1), Verdict::Done, 6),
            (split(100), Verdict::Done, 7),
        ] {
            assert_eq!((change(table, &next), table.version), (verdict, version), "{next:?}");
        }
        // Group 4 is the next one of the second shard.
        assert_eq!(table.order, Some(MoveOrder { from: GroupId(1), to: GroupId(4), slots: 100..SLOT_COUNT }));
        assert!(table.is_retired(GroupId(2)) && !table.has(GroupId(2)) && !table.is_retired(GroupId(3)));
    }

    #[test]
    fn no_slot_moves_to_an_unfounded_group_and_only_such_a_group_is_replaced() {
        let (founded, refound) = (
            TableChange::Founded { group: GroupId(2) },
            TableChange::Refound { group: GroupId(2), shards: 2 },
        );
        let mut unfounded = Table::founded(1);
        change(&mut unfounded, &split(8000));
        unfounded.leave_to(NodeId(2));
        assert_eq!(unfounded.unfounded(), None, "that node is no founder");
        unfounded.leave_to(NodeId(1));
        assert_eq!(change(&mut unfounded, &moved(1, 0, 8000..SLOT_COUNT)), Verdict::Outdated);
        assert_eq!(change(&mut unfounded, &TableChange::Cancel { from: GroupId(1) }), Verdict::Done);
        assert_eq!(Vec::from_iter(unfounded.founded_groups()), [GroupId(0), GroupId(1)]);
        for (first, second, to) in [(&founded, &refound, 2), (&refound, &founded, 4)] {
            let table = &mut unfounded.clone();
            assert_eq!([first, second].map(|next| change(table, next)), [Verdict::Done, Verdict::Outdated]);
            assert_eq!(
                (table.order.as_ref().map(|order| order.to.0), table.extractor, table.is_cancelled),
                (Some(to), None, true)
            );
            assert_eq!(table.is_retired(GroupId(2)), to == 4);
            assert_eq!(unfounded.refounded_in(table), (to == 4).then_some(GroupId(2)));
        }
    }

    #[test]
    fn no_group_is_founded_while_the_members_change() {
        assert_eq!(Table::founded(1).changed(&split(8000), None), Err(Verdict::Busy));
    }

    #[test]
    fn the_directory_is_the_last_group_of_shard_0() {
        let (table, placement) = (Table::founded(5), Placement { shards: 2, groups: 5 });
        let hosted = |shard| table.hosted_by(placement, shard).map(|group| group.0).collect::<Vec<_>>();
        assert_eq!((hosted(0), hosted(1)), (vec![1, 3, 5, 0], vec![2, 4]));
    }
}

//! The range of slots that each group owns. Slot moves change the ranges; before the first one they are those of a [`SlotMap`].

use std::ops::Range;
use std::sync::Arc;

use raft::GroupId;

use crate::slot::{SLOT_COUNT, SlotMap};

/// Counts the changes of a group's range. A request names the version by which it was planned, and a leader with a later one
/// gives it back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeVersion(pub u16);

impl RangeVersion {
    /// That of a range which has never changed. Older releases send it, too.
    pub const FIRST: RangeVersion = RangeVersion(0);
    /// That of a request which holds for any range.
    pub const ANY: RangeVersion = RangeVersion(u16::MAX);

    /// The version after the next change. The count goes round, and leaves out the two values above.
    #[must_use]
    pub fn next(self) -> RangeVersion {
        RangeVersion(self.0 % (u16::MAX - 1) + 1)
    }

    /// Whether a request of this version was planned before a group's range got the version `present`.
    #[inline]
    pub fn is_before(self, present: RangeVersion) -> bool {
        self != present
            && self != RangeVersion::ANY
            && present != RangeVersion::FIRST
            && (self == RangeVersion::FIRST || present.0.wrapping_sub(self.0).cast_signed() > 0)
    }
}

/// One group's range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRange {
    /// The group.
    pub group: GroupId,
    /// Its slots. A group that is new, or about to go, has none.
    pub slots: Range<u16>,
    /// Their version.
    pub version: RangeVersion,
}

/// The ranges of all groups. A clone shares its memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ranges(Form);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Form {
    Even(SlotMap),
    Listed(Arc<Listed>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Listed {
    /// All groups, by ascending id.
    by_id: Vec<GroupRange>,
    /// The end of each range with its group, ascending.
    by_slot: Vec<(u16, GroupId)>,
}

impl From<SlotMap> for Ranges {
    fn from(map: SlotMap) -> Ranges {
        Ranges(Form::Even(map))
    }
}

impl Ranges {
    /// The ranges of a list. `None`: a group stands in it twice, or a slot has not just one owner.
    pub fn listed(mut by_id: Vec<GroupRange>) -> Option<Ranges> {
        by_id.sort_by_key(|range| range.slots.start);
        let (mut by_slot, mut next) = (Vec::with_capacity(by_id.len()), 0);
        for GroupRange { group, slots, .. } in by_id.iter().filter(|range| !range.slots.is_empty()) {
            (std::mem::replace(&mut next, slots.end) == slots.start).then(|| by_slot.push((next, *group)))?;
        }
        by_id.sort_by_key(|range| range.group);
        let are_distinct = by_id.is_sorted_by(|one, next| one.group < next.group);
        (next == SLOT_COUNT && are_distinct && by_id[0].group != GroupId(0))
            .then(|| Ranges(Form::Listed(Arc::new(Listed { by_id, by_slot }))))
    }

    /// The same ranges in memory of their own, so that the clones of one thread count in no cache line of another.
    #[must_use]
    pub fn unshared(&self) -> Ranges {
        match &self.0 {
            Form::Even(_) => self.clone(),
            Form::Listed(listed) => Ranges(Form::Listed(Arc::new(Listed::clone(listed)))),
        }
    }

    /// How many groups own slots.
    #[inline]
    pub fn groups(&self) -> u16 {
        match &self.0 {
            Form::Even(map) => map.groups(),
            Form::Listed(listed) => u16::try_from(listed.by_slot.len()).expect("each has a slot"),
        }
    }

    /// Whether there are several groups, with or without slots.
    #[inline]
    pub fn has_several(&self) -> bool {
        match &self.0 {
            Form::Even(map) => map.groups() > 1,
            Form::Listed(listed) => listed.by_id.len() > 1,
        }
    }

    /// The groups that own slots, in the order of those.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = GroupId> + use<> {
        let ranges = self.clone();
        (0..self.groups()).map(move |place| match &ranges.0 {
            Form::Even(_) => GroupId(u32::from(place) + 1),
            Form::Listed(listed) => listed.by_slot[usize::from(place)].1,
        })
    }

    /// All groups, by ascending id.
    pub fn by_id(&self) -> impl Iterator<Item = GroupRange> + Clone + use<> {
        let ranges = self.clone();
        (0..).map_while(move |place| match &ranges.0 {
            Form::Even(_) => ranges.of(GroupId(place + 1)),
            Form::Listed(listed) => listed.by_id.get(place as usize).cloned(),
        })
    }

    /// The group that owns a slot.
    ///
    /// # Panics
    /// If `slot` is not below 16384.
    #[inline]
    pub fn group(&self, slot: u16) -> GroupId {
        match &self.0 {
            Form::Even(map) => map.group(slot),
            Form::Listed(listed) => listed.by_slot[listed.by_slot.partition_point(|(end, _)| *end <= slot)].1,
        }
    }

    /// The range of a group, if there is such a group.
    pub fn of(&self, group: GroupId) -> Option<GroupRange> {
        match &self.0 {
            Form::Even(map) => {
                Some(GroupRange { group, slots: map.slots(group), version: RangeVersion::FIRST })
                    .filter(|range| !range.slots.is_empty())
            }
            Form::Listed(listed) => {
                let place = listed.by_id.binary_search_by_key(&group, |range| range.group).ok()?;
                Some(listed.by_id[place].clone())
            }
        }
    }

    /// The slots of a group; none for group 0 and for groups that do not exist.
    pub fn slots(&self, group: GroupId) -> Range<u16> {
        self.of(group).map_or(0..0, |range| range.slots)
    }

    /// The version of a group's range.
    #[inline]
    pub fn version(&self, group: GroupId) -> RangeVersion {
        match &self.0 {
            Form::Even(_) => RangeVersion::FIRST,
            Form::Listed(_) => self.of(group).map_or(RangeVersion::FIRST, |range| range.version),
        }
    }
}

/// What is left of a range without the slots at one of its ends. `None`: they are not that.
pub fn without(range: &Range<u16>, slots: &Range<u16>) -> Option<Range<u16>> {
    match () {
        () if slots.is_empty() || slots.start < range.start || slots.end > range.end => None,
        () if slots == range => Some(0..0),
        () if slots.start == range.start => Some(slots.end..range.end),
        () => (slots.end == range.end).then_some(range.start..slots.start),
    }
}

/// A range with the slots next to it. `None`: they are not that.
pub fn joined(range: &Range<u16>, slots: &Range<u16>) -> Option<Range<u16>> {
    match () {
        () if slots.is_empty() || slots.end > SLOT_COUNT => None,
        () if range.is_empty() => Some(slots.clone()),
        () if slots.end == range.start => Some(slots.start..range.end),
        () => (slots.start == range.end).then_some(range.start..slots.end),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(all: &[(u32, Range<u16>)]) -> Option<Ranges> {
        let range = |(id, slots): &(u32, Range<u16>)| GroupRange {
            group: GroupId(*id),
            slots: slots.clone(),
            version: RangeVersion(7),
        };
        Ranges::listed(all.iter().map(range).collect())
    }

    #[test]
    fn a_list_of_even_ranges_answers_as_their_formula() {
        for groups in [1, 3, 16, 1000] {
            let even = Ranges::from(SlotMap::new(groups));
            let listed = Ranges::listed(even.by_id().collect()).unwrap();
            assert!((0..SLOT_COUNT).all(|slot| listed.group(slot) == even.group(slot)));
            assert!(listed.all().eq(even.all()) && listed.by_id().eq(even.by_id()));
        }
    }

    #[test]
    fn every_slot_of_a_list_has_one_owner() {
        let ranges = listed(&[(5, 0..100), (9, 0..0), (2, 100..SLOT_COUNT)]).unwrap();
        assert_eq!(ranges.all().collect::<Vec<_>>(), [GroupId(5), GroupId(2)]);
        assert_eq!((ranges.group(99), ranges.group(100), ranges.groups()), (GroupId(5), GroupId(2), 2));
        assert_eq!(ranges.version(GroupId(9)), RangeVersion(7));
        assert_eq!(listed(&[]), None);
        assert_eq!(listed(&[(1, 0..99), (2, 100..SLOT_COUNT)]), None);
        assert_eq!(listed(&[(1, 0..101), (2, 100..SLOT_COUNT)]), None);
        assert_eq!(listed(&[(1, 0..100), (1, 100..SLOT_COUNT)]), None);
    }

    #[test]
    fn each_version_is_before_the_next_one_also_where_the_count_goes_round() {
        let mut version = RangeVersion::FIRST;
        for _ in 0..200_000 {
            let next = version.next();
            assert!(version.is_before(next) && !next.is_before(version) && !next.is_before(next));
            assert!(RangeVersion::FIRST.is_before(next) && !RangeVersion::ANY.is_before(next));
            version = next;
        }
    }
}

//! The ranges of a growing map in the table of groups.
//!
//! Each group has a first key, its *bound*, which never changes. Its slots only stand for its place in the order of the groups, so
//! that orders, placing and the balancer treat it as they treat Redis's groups. The group itself does not know them.

use std::collections::{BTreeMap, BTreeSet};

use machine::Span;
use net::ranges::{GroupRange, Ranges};
use net::slot::SLOT_COUNT;
use raft::GroupId;

use super::command::Verdict;
use super::encoding::{Fields, Malformed, put_long_bytes, put_u16};
use super::table::{Founders, Table, TableChange, id_of, put_count, read_id};

/// The longest first key of a range. Each node and each client has all of them.
pub const BOUNDARY_BYTES_MAX: usize = 1024;
/// The slots are given out anew when a group has fewer than this, so that rising keys can split for ever.
const SLOTS_MIN: usize = 8;

/// The first key of each group. The new group of a split by the balancer has none at first.
pub type Bounds = BTreeMap<GroupId, Vec<u8>>;

/// The keys of each group.
pub fn spans_of(bounds: &Bounds) -> BTreeMap<GroupId, Span> {
    let firsts = BTreeSet::from_iter(bounds.values());
    let span = |first: &Vec<u8>| Span {
        start: first.clone(),
        end: firsts.range::<Vec<u8>, _>(first..).nth(1).map(|end| end.to_vec()),
    };
    bounds.iter().map(|(group, first)| (*group, span(first))).collect()
}

/// A key as text. A byte that is no printable ASCII is `\xNN`, and a backslash is doubled.
pub fn key_text(key: &[u8]) -> String {
    let letter = |byte: &u8| match byte {
        b'\\' => "\\\\".to_owned(),
        b' '..=b'~' => char::from(*byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    key.iter().map(letter).collect()
}

/// The key of such a text, which may have any other letters too. `None`: a backslash begins no escape.
pub fn key_of_text(text: &str) -> Option<Vec<u8>> {
    let (mut key, mut rest) = (Vec::new(), text.as_bytes());
    let digit = |letter: u8| u8::try_from(char::from(letter).to_digit(16)?).ok();
    loop {
        let (byte, length) = match *rest {
            [] => return Some(key),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', b'x', high, low, ..] => (digit(high)? << 4 | digit(low)?, 4),
            [b'\\', ..] => return None,
            [byte, ..] => (byte, 1),
        };
        key.push(byte);
        rest = &rest[length..];
    }
}

impl Table {
    /// Whether it is of a growing map that has begun a split, or was spread. The only group of any other map has no locks.
    pub fn has_grown(&self) -> bool {
        self.bounds.is_some() && self.version > 1
    }

    /// The highest id that a group has had.
    pub fn last_group(&self) -> GroupId {
        self.groups().chain(self.retired.last().copied()).max().unwrap_or(GroupId(0))
    }

    /// The table of a restored map, whose ranges come each with its first key. No id up to `last` is used again, since their ledgers may name any.
    pub(crate) fn of_ranges(all: Vec<(GroupRange, Vec<u8>)>, last: GroupId) -> Option<Table> {
        let bounds = Bounds::from_iter(all.iter().map(|(range, first)| (range.group, first.clone())));
        let mut table = Table::founded(1);
        table.ranges = Ranges::listed(all.into_iter().map(|(range, _)| range).collect())?;
        let last = u16::try_from(last.0).ok()?;
        table.retired = (1..=last.into()).map(GroupId).filter(|group| !bounds.contains_key(group)).collect();
        (table.version, table.bounds) = (1 + u64::from(last > 1), Some(bounds));
        let firsts = Vec::from_iter(table.key_ranges().map(|(_, first)| first));
        let is_sound = table.key_ranges().next() == Some((GroupId(1), &[]))
            && firsts.is_sorted_by(|one, next| one < next);
        is_sound.then_some(table)
    }

    /// That table for its own ranges, without its move. `None`: it is of no growing map.
    pub(crate) fn restored(&self) -> Option<Table> {
        let range = |(group, first): (GroupId, &[u8])| Some((self.ranges.of(group)?, first.to_vec()));
        Table::of_ranges(self.key_ranges().map(range).collect::<Option<_>>()?, self.last_group())
    }

    /// The groups of a growing map that own keys, each with its first key, ascending.
    pub fn key_ranges(&self) -> impl Iterator<Item = (GroupId, &[u8])> {
        self.ranges.all().filter_map(|group| Some((group, &self.bounds.as_ref()?.get(&group)?[..])))
    }

    /// The group whose range has a key.
    pub fn group_of_key(&self, key: &[u8]) -> Option<GroupId> {
        self.key_ranges().take_while(|(_, first)| *first <= key).last().map(|(group, _)| group)
    }

    /// The first slot of a new group that begins at a key. `None`: the key's group has no slot to give.
    pub(super) fn slot_for(&self, key: &[u8]) -> Option<u16> {
        let slots = self.ranges.slots(self.group_of_key(key)?);
        (slots.len() > 1).then(|| slots.start.midpoint(slots.end))
    }

    /// The keys of the order: those of the upper group, which is the new one of a split and the one that a merge empties.
    pub fn moving_keys(&self) -> Option<Span> {
        let (order, bounds) = self.order.as_ref().zip(self.bounds.as_ref())?;
        let start = bounds.get(&order.from)?.max(bounds.get(&order.to)?);
        let end = self.key_ranges().map(|(_, first)| first).find(|first| *first > &start[..]);
        Some(Span { start: start.clone(), end: end.map(<[u8]>::to_vec) })
    }

    pub(super) fn with_bounds_changed(
        &self,
        change: &TableChange,
        founders: Option<Founders>,
    ) -> Result<Table, Verdict> {
        let mut next = self.clone();
        next.version += 1;
        match (change, &self.bounds) {
            (TableChange::Grow | TableChange::State(_) | TableChange::Adopted(_), Some(_)) => {
                Err(Verdict::Done)
            }
            (TableChange::State(stated), None) if self.stated.as_ref() == Some(stated) => Err(Verdict::Done),
            (TableChange::State(stated), None) if self.version == 0 || self.stated.is_some() => {
                self.adopted_ranges(stated).ok_or(Verdict::NoNeighbours)?;
                next.ranges = Ranges::listed(self.ranges.by_id().collect()).ok_or(Verdict::Outdated)?;
                next.stated = Some(stated.clone());
                Ok(next)
            }
            (TableChange::Adopted(bounds), None) if self.stated.is_some() => {
                next.ranges = self.adopted_ranges(bounds).ok_or(Verdict::Outdated)?;
                (next.stated, next.bounds) = (None, Some(bounds.clone()));
                Ok(next)
            }
            (TableChange::Grow, None) if self.version == 0 && !self.ranges.has_several() => {
                next.ranges = Ranges::listed(self.ranges.by_id().collect()).ok_or(Verdict::Outdated)?;
                next.bounds = Some([(GroupId(1), Vec::new())].into());
                Ok(next)
            }
            (TableChange::Restore(table), None) if self.version == 0 => Ok(Table::clone(table)),
            (TableChange::SplitAtKey { key, shards }, Some(bounds)) => {
                if bounds.iter().any(|(group, first)| first == key && !self.is_leaving(*group)) {
                    return Err(Verdict::Done);
                }
                self.order.is_none().then_some(()).ok_or(Verdict::Busy)?;
                let at = self.slot_for(key).ok_or(Verdict::TooManyGroups)?;
                let split = TableChange::Split { founded: 1, at, shards: *shards, shard: None };
                self.changed(&split, founders)?.with_bound(key)
            }
            (TableChange::Bound { group, key }, Some(bounds))
                if self.order.as_ref().is_some_and(|order| order.to == *group)
                    && !bounds.contains_key(group) =>
            {
                next.with_bound(key)
            }
            _ => Err(Verdict::Outdated),
        }
    }

    /// The ranges after an adoption, with the slots in the order of the keys. `None`: these are no bounds for its groups.
    fn adopted_ranges(&self, bounds: &Bounds) -> Option<Ranges> {
        let by_key = BTreeMap::from_iter(bounds.iter().map(|(group, first)| (&first[..], *group)));
        let is_sound = self.ranges.by_id().map(|range| range.group).eq(bounds.keys().copied())
            && by_key.len() == bounds.len()
            && by_key.first_key_value() == Some((&&[][..], &GroupId(1)))
            && by_key.keys().all(|first| first.len() <= BOUNDARY_BYTES_MAX);
        let range = |(group, other)| GroupRange {
            group,
            slots: self.ranges.slots(other),
            version: self.ranges.version(group).next(),
        };
        Ranges::listed(by_key.into_values().zip(self.ranges.all()).map(range).collect()).filter(|_| is_sound)
    }

    /// Gives out the slots of a growing map anew if a group has too few to split, and then returns the ranges as they were.
    pub(super) fn make_room(&mut self) -> Option<Ranges> {
        let (ranges, count) = (&self.ranges, usize::from(self.ranges.groups()));
        let is_due = self.bounds.is_some()
            && self.order.is_none()
            && ranges.by_id().any(|range| range.slots.len() < SLOTS_MIN)
            && ranges.by_id().count() == count;
        is_due.then_some(())?;
        let edge = |place: usize| u16::try_from(place * usize::from(SLOT_COUNT) / count);
        let even = ranges.all().enumerate().map(|(place, group)| {
            let slots = edge(place).ok()?..edge(place + 1).ok()?;
            Some(GroupRange { group, slots, version: ranges.version(group) })
        });
        let even = Ranges::listed(even.collect::<Option<_>>()?)?;
        Some(std::mem::replace(&mut self.ranges, even))
    }

    /// Whether the order will retire a group.
    fn is_leaving(&self, group: GroupId) -> bool {
        self.order.as_ref().is_some_and(|order| {
            let own = self.ranges.slots(group);
            order.from == group && (own.is_empty() || own == order.slots)
                || order.to == group && own.is_empty() && self.is_cancelled
        })
    }

    /// Gives the new group of its order a first key, which must lie within the source group.
    fn with_bound(mut self, key: &[u8]) -> Result<Table, Verdict> {
        let order = self.order.clone().filter(|order| self.group_of_key(key) == Some(order.from));
        let (order, bounds) = order.zip(self.bounds.as_mut()).ok_or(Verdict::Outdated)?;
        if key.len() > BOUNDARY_BYTES_MAX || bounds.values().any(|first| first == key) {
            return Err(Verdict::NoNeighbours);
        }
        bounds.insert(order.to, key.to_vec());
        Ok(self)
    }
}

/// Appends `[bounds 2 ..]`. Each is its group 2, and the key behind its length.
pub(super) fn put(bounds: &Bounds, out: &mut Vec<u8>) {
    put_count(out, bounds.len());
    for (group, key) in bounds {
        put_u16(out, id_of(*group));
        put_long_bytes(out, key);
    }
}

pub(super) fn read(fields: &mut Fields<'_>) -> Result<Bounds, Malformed> {
    (0..fields.u16()?).map(|_| Ok((read_id(fields)?, fields.long_bytes()?.to_vec()))).collect()
}

#[cfg(test)]
mod tests {
    use raft::NodeId;

    use super::*;

    fn change(table: &mut Table, change: &TableChange) -> Result<(), Verdict> {
        let mut bytes = Vec::new();
        change.put(&mut bytes);
        assert_eq!(TableChange::read(&mut Fields(&bytes)).as_ref(), Ok(change));
        *table = table.changed(change, Some(vec![(NodeId(1), 7)]))?;
        table.make_room();
        assert_eq!(Table::decode(&table.encode()).as_ref(), Some(&*table));
        Ok(())
    }

    fn end_move(table: &mut Table) {
        let order = table.order.clone().expect("an order");
        let (from, slots) = (order.from, order.slots);
        change(table, &TableChange::Moved { from, before: table.ranges.version(from), slots }).unwrap();
    }

    fn split(key: &[u8]) -> TableChange {
        TableChange::SplitAtKey { key: key.to_vec(), shards: 2 }
    }

    #[test]
    fn every_key_has_a_text() {
        let all = Vec::from_iter(0..=u8::MAX);
        assert_eq!(key_of_text(&key_text(&all)), Some(all));
        assert_eq!(key_text(b"a b\\\n\xff"), r"a b\\\x0a\xff");
        assert_eq!(["ä", r"\n", r"\x1", r"\xg0"].map(key_of_text), [Some("ä".into()), None, None, None]);
    }

    #[test]
    #[expect(clippy::big_endian_bytes, reason = "keys sort as their numbers do")]
    fn rising_keys_split_for_ever() {
        let table = &mut Table::founded(1);
        assert_eq!(change(table, &split(b"a")), Err(Verdict::Outdated));
        assert_eq!(change(&mut Table::founded(2), &TableChange::Grow), Err(Verdict::Outdated));
        assert_eq!([(); 2].map(|()| change(table, &TableChange::Grow)), [Ok(()), Err(Verdict::Done)]);
        for key in (1..300_u16).map(u16::to_be_bytes) {
            assert_eq!([(); 2].map(|()| change(table, &split(&key))), [Ok(()), Err(Verdict::Done)]);
            assert_eq!(change(table, &split(b"z")), Err(Verdict::Busy));
            assert_eq!(table.moving_keys(), Some(Span { start: key.to_vec(), end: None }));
            end_move(table);
        }
        assert!(table.key_ranges().map(|(_, first)| first).is_sorted() && table.key_ranges().count() == 300);
        assert_eq!(change(table, &split(&[9; BOUNDARY_BYTES_MAX + 1])), Err(Verdict::NoNeighbours));
    }

    #[test]
    fn a_spread_map_has_the_bounds_that_its_groups_have_taken() {
        let bounds = |firsts: [&str; 3]| Bounds::from_iter((1..).map(GroupId).zip(firsts.map(Vec::from)));
        let (table, taken) = (&mut Table::founded(3), bounds(["", "t", "m"]));
        assert_eq!(change(table, &TableChange::Adopted(taken.clone())), Err(Verdict::Outdated));
        for wrong in [["a", "", "m"], ["", "m", "m"]] {
            assert_eq!(change(table, &TableChange::State(bounds(wrong))), Err(Verdict::NoNeighbours));
        }
        for stated in [taken.clone(), bounds(["", "a", "b"])] {
            assert_eq!(change(table, &TableChange::State(stated)), Ok(()));
        }
        assert_eq!(change(table, &split(b"c")), Err(Verdict::Outdated));
        assert_eq!(change(table, &TableChange::Adopted(taken)), Ok(()));
        assert_eq!([b"l", b"m", b"t"].map(|key| table.group_of_key(key).unwrap().0), [1, 3, 2]);
        assert!(table.has_grown() && table.stated.is_none());
    }

    #[test]
    fn a_merge_empties_the_upper_group_whichever_is_named_first() {
        let table = &mut Table::founded(1);
        change(table, &TableChange::Grow).unwrap();
        for key in [b"b", b"d"] {
            change(table, &split(key)).unwrap();
            end_move(table);
        }
        let [lower, upper] = [b"a", b"c"].map(|key| table.group_of_key(key).unwrap());
        change(table, &TableChange::Merge { founded: 1, from: lower, to: upper }).unwrap();
        assert_eq!(table.moving_keys(), Some(Span { start: b"b".to_vec(), end: Some(b"d".to_vec()) }));
        assert_eq!(change(table, &split(b"b")), Err(Verdict::Busy));
        end_move(table);
        change(table, &TableChange::Retire { group: upper }).unwrap();
        assert_eq!((table.group_of_key(b"c"), table.key_ranges().count()), (Some(lower), 2));
    }
}

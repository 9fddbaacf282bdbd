//! What a node says of the table of groups.

use std::collections::BTreeMap;
use std::fmt;

use net::ranges::{GroupRange, RangeVersion, Ranges};
use raft::GroupId;
use serde::{Deserialize, Serialize};

use super::{GroupStatus, Report};

/// The field `table` of a status, which is there once groups have split or merged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableStatus {
    /// The count of the table's changes.
    pub(crate) version: u64,
    /// The highest id that a range of a growing map has had. `None`: the groups are of another kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_range: Option<u32>,
    /// The number of groups that such a map began with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) founded: Option<u32>,
    #[serde(rename = "move")]
    pub(crate) slot_move: Option<SlotMove>,
}

impl TableStatus {
    /// The move under way, for people.
    pub(crate) fn move_text(&self) -> Option<String> {
        self.slot_move.map(|own| match (self.last_range, own.slots_left) {
            (None, _) => own.to_string(),
            (Some(_), 0) => {
                format!("group {} has given all its keys to group {}, and is about to go", own.from, own.to)
            }
            (Some(_), _) => format!("group {} gives keys to group {}", own.from, own.to),
        })
    }
}

/// The slot move that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotMove {
    pub(crate) from: u32,
    pub(crate) to: u32,
    slots: u16,
    pub(crate) slots_left: u16,
}

impl fmt::Display for SlotMove {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SlotMove { from, to, slots, slots_left } = self;
        match slots_left {
            0 => write!(out, "group {from} has given all its slots to group {to}, and is about to go"),
            _ => write!(out, "group {from} gives {slots} slots to group {to}: {slots_left} are left"),
        }
    }
}

/// The first key of each range of a growing map, [as text](node::members::key_text). Other clusters have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FirstKeys(pub(crate) BTreeMap<u32, String>);

impl FirstKeys {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The heading of what the groups own.
    pub(crate) fn heading(&self) -> &'static str {
        if self.is_empty() { "slots" } else { "first key" }
    }

    /// The first key of a group in quotes, or else its slots: `0-8191`.
    pub(crate) fn owned_by(&self, group: &GroupStatus) -> String {
        let slots =
            || Vec::from_iter(group.slots.iter().map(|(first, last)| format!("{first}-{last}"))).join(" ");
        self.0.get(&group.id).map_or_else(slots, |key| format!("\"{key}\""))
    }

    /// Each group with the bytes of its first key.
    pub(crate) fn keys(&self) -> impl Iterator<Item = (Vec<u8>, u32)> {
        self.0.iter().filter_map(|(group, text)| Some((node::members::key_of_text(text)?, *group)))
    }
}

/// The data groups of a cluster, as one node knows them.
#[derive(Debug, Serialize)]
pub(crate) struct Layout {
    #[serde(flatten)]
    pub(crate) table: TableStatus,
    #[serde(skip_serializing_if = "FirstKeys::is_empty")]
    pub(crate) first_keys: FirstKeys,
    /// In the order of their slots. One without slots comes last.
    pub(crate) groups: Vec<GroupStatus>,
}

impl Layout {
    pub(super) fn of(Report { status, table, first_keys, .. }: Report) -> Layout {
        let mut groups = Vec::from_iter(status.groups.into_iter().filter(|group| group.id > 0));
        groups.sort_by_key(|group| group.slots.first().map_or(u16::MAX, |(first, _)| *first));
        Layout { table: table.unwrap_or_default(), first_keys, groups }
    }

    /// Whether a group begins at a slot.
    pub(crate) fn has_boundary(&self, at: u16) -> bool {
        self.groups.iter().any(|group| group.slots.first().is_some_and(|(first, _)| *first == at))
    }

    /// The ranges of the groups that have slots. `None`: not every slot has one owner.
    pub(crate) fn ranges(&self) -> Option<Ranges> {
        let range = |group: &GroupStatus| {
            let (first, last) = *group.slots.first()?;
            Some(GroupRange {
                group: GroupId(group.id),
                slots: first..last.checked_add(1)?,
                version: RangeVersion::ANY,
            })
        };
        Ranges::listed(self.groups.iter().filter_map(range).collect())
    }
}

//! What a node says of the table of groups.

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
    #[serde(rename = "move")]
    pub(crate) slot_move: Option<SlotMove>,
}

/// The slot move that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotMove {
    pub(crate) from: u32,
    pub(crate) to: u32,
    slots: u16,
    slots_left: u16,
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

/// The data groups of a cluster, as one node knows them.
#[derive(Debug, Serialize)]
pub(crate) struct Layout {
    #[serde(flatten)]
    pub(crate) table: TableStatus,
    /// In the order of their slots. One without slots comes last.
    pub(crate) groups: Vec<GroupStatus>,
}

impl Layout {
    pub(super) fn of(Report { status, table, .. }: Report) -> Layout {
        let mut groups = Vec::from_iter(status.groups.into_iter().filter(|group| group.id > 0));
        groups.sort_by_key(|group| group.slots.first().map_or(u16::MAX, |(first, _)| *first));
        Layout { table: table.unwrap_or_default(), groups }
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

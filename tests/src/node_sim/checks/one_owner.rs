//! Each slot has one owner in every committed state, outside of a prepared move, and no entry writes a key of another group.

use std::collections::BTreeMap;
use std::ops::Range;

use raft::GroupId;
use ringraft::kv::{Command, SLOT_COUNT, key_slot};

use crate::core_sim::violation::require;

const CHECK: &str = "one_owner";

/// A group's slots, and whether a prepared transaction may change them.
pub type Ownership = (Range<u16>, bool);

/// The newest state of each group that any replica has reached.
#[derive(Default)]
pub struct Owners {
    groups: BTreeMap<GroupId, Ownership>,
    has_moved: bool,
}

impl Owners {
    /// A replica of a group begins empty.
    pub fn begin(&mut self, group: GroupId, ownership: Ownership) {
        self.groups.entry(group).or_insert(ownership);
    }

    /// A step has been applied for the first time.
    pub fn after_step(&mut self, group: GroupId, ownership: Ownership) {
        self.has_moved |=
            self.groups.insert(group, ownership.clone()).is_some_and(|(before, _)| before != ownership.0);
        if !self.has_moved {
            return;
        }
        let mut all = Vec::from_iter(self.groups.values().filter(|(slots, _)| !slots.is_empty()));
        all.sort_by_key(|(slots, _)| slots.start);
        let overlap = all.windows(2).any(|pair| pair[0].0.end > pair[1].0.start && !pair[0].1 && !pair[1].1);
        let is_whole = all.iter().map(|(slots, _)| slots.len()).sum::<usize>() == usize::from(SLOT_COUNT);
        require!(
            !overlap && (is_whole || self.groups.values().any(|(_, is_prepared)| *is_prepared)),
            CHECK,
            "the groups have {:?}",
            self.groups
        );
    }

    /// A command has been applied for the first time.
    pub fn after_command(&self, group: GroupId, command: &[u8]) {
        if let Some((slots, _)) = self.groups.get(&group).filter(|_| self.has_moved)
            && let Ok(command) = Command::decode(command)
        {
            command.for_each_written(|_, key, _| {
                require!(
                    slots.contains(&key_slot(key)),
                    CHECK,
                    "group {group} with the slots {slots:?} applies {command:?}"
                );
            });
        }
    }
}

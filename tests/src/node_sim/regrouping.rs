//! Splits and merges in moving lives, and the groups that a cluster has at present.

use std::sync::Arc;

use raft::GroupId;
use ringraft::kv::SLOT_COUNT;
use ringraft::simulation::Table;

use super::machine::Process;
use super::operator::Errand;
use super::world::{Happening, World};

/// The more groups there are, the more likely is a merge. With this many it is certain.
const GROUPS_MAX: usize = 6;

impl World {
    /// The tables of the nodes that run.
    fn tables(&self) -> impl Iterator<Item = Arc<Table>> {
        self.machines.iter().filter_map(|machine| match &machine.process {
            Process::Up(node) => Some(node.table()),
            Process::Down | Process::Ended => None,
        })
    }

    /// The newest table that a running node knows.
    pub fn table(&self) -> Option<Arc<Table>> {
        self.tables().max_by_key(|table| table.version)
    }

    /// The groups of that table, from group 0 on.
    pub fn groups(&self) -> Vec<GroupId> {
        self.table().map_or_else(
            || (0..=self.profile.groups).map(GroupId).collect(),
            |table| table.groups().collect(),
        )
    }

    /// Why the groups are not at rest, if slots move or the nodes have different tables.
    pub fn table_unrest(&self) -> Option<String> {
        let newest = self.table()?;
        let is_known = self.tables().all(|table| table == newest);
        (newest.order.is_some() || !is_known).then(|| format!("slots move, or not all nodes know {newest:?}"))
    }

    /// The operator asks for a split or a merge, and plans the next one.
    pub fn regroup(&mut self) {
        if self.now_us >= self.profile.life_us {
            return;
        }
        let after_us = self.random.u64(20_000..500_000);
        self.plan(after_us, Happening::Regroup);
        let Some(table) = self.table().filter(|table| self.operator.is_idle() && table.order.is_none())
        else {
            return;
        };
        let groups = Vec::from_iter(table.ranges.all());
        let line = if self.random.usize(1..GROUPS_MAX) < groups.len() {
            let place = self.random.usize(1..groups.len());
            let (from, into) = if self.random.bool() { (place, place - 1) } else { (place - 1, place) };
            format!("MERGE {} {}", groups[from], groups[into])
        } else {
            format!("SPLIT {}", self.random.u16(1..SLOT_COUNT))
        };
        self.order([Errand::Tell(format!("RINGRAFT GROUP {line}"))]);
    }
}

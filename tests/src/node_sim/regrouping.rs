//! Splits, merges and changes of shards in moving lives, and the groups that a cluster has at present.

use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use raft::GroupId;
use ringraft::kv::SLOT_COUNT;
use ringraft::simulation::{MERGED_APART_BYTES_MAX, Table};

use runtime::CoreLoad;
use testkit::disk::SimDisk;

use super::machine::{Process, Slot, builder};
use super::operator::Errand;
use super::world::{Happening, World};
use crate::core_sim::violation::violated;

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
        self.tables().max_by_key(|table| table.age())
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

    /// Why the balancer is not at rest. All groups of a life are small, so it must leave one.
    pub fn balance_unrest(&mut self) -> Option<String> {
        let table = self
            .table()
            .filter(|_| self.profile.balances && self.profile.redirect == ringraft::Redirect::Proxy)?;
        self.set_core_loads(|_| CoreLoad::default());
        // Groups on different nodes merge only while they are very small. Keys that are not weighed count with their files.
        let nodes = self.machines.iter_mut().filter_map(|machine| machine.running());
        let bytes = nodes.map(|node| table.ranges.all().map(|group| node.group_bytes(group)).sum()).max();
        let are_large = self.profile.value_bytes_max > 4_000 || bytes > Some(MERGED_APART_BYTES_MAX);
        let may_stay = table.placing.is_placed() && are_large;
        (table.ranges.groups() > 1 && !may_stay).then(|| format!("small groups are not merged: {table:?}"))
    }

    /// Sets the load of each shard's core on all nodes.
    pub fn set_core_loads(&mut self, load: impl Fn(u16) -> CoreLoad) {
        for node in self.machines.iter_mut().filter_map(|machine| machine.running()) {
            (0..node.shards()).for_each(|shard| node.set_core_load(shard, load(shard)));
        }
    }

    /// Gives a machine on which nothing runs another number of shards, if its disks are sound and its level allows it.
    pub fn change_shards(&mut self, machine: usize, shards: u16) {
        let here = &self.machines[machine];
        if here.was_damaged || shards == here.shards() {
            return;
        }
        let builder = builder(&self.profile, machine, here.node, self.home.dir(machine, here.lives))
            .shards(here.shards());
        let Ok(data_dir) = ringraft::simulation::open_data_dir(
            &self.list(builder, machine, &self.known(machine)),
            &mut |_| Ok(()),
        ) else {
            return;
        };
        self.heal_disks(machine);
        let (old, new) =
            (self.machines[machine].disks.clone(), Vec::from_iter((0..shards).map(|_| SimDisk::new())));
        let link = |(old, from): (&SimDisk, &Path), (new, to): (&SimDisk, &Path)| {
            old.bytes(from).map(|bytes| new.put(to, &bytes)).ok_or(std::io::ErrorKind::NotFound.into())
        };
        let mut change = std::pin::pin!(ringraft::simulation::change_shards(
            data_dir,
            [old.clone(), new.clone()],
            self.profile.segment_bytes,
            link
        ));
        let outcome = loop {
            match change.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(outcome) => break outcome,
                // The old disks run ahead of the world, and are not used again.
                Poll::Pending => {
                    old.iter().for_each(|disk| disk.next_due().into_iter().for_each(|due| disk.advance(due)))
                }
            }
        };
        if outcome.unwrap_or_else(|error| violated("shards", format!("machine {machine}: {error}"))) {
            self.say(|| format!("machine {machine}: {shards} shards"));
            let here = &mut self.machines[machine];
            new.iter().for_each(|disk| disk.crash(self.random.u64(..)));
            here.disks = new;
            here.slots.resize_with(shards.into(), || Slot { visit_at: u64::MAX, ..Slot::default() });
            here.time_disks(&self.profile, &mut self.random);
        }
    }

    /// The operator asks for a split or a merge, and plans the next one.
    pub fn regroup(&mut self) {
        if self.now_us >= self.profile.life_us {
            return;
        }
        let after_us = self.random.u64(20_000..500_000);
        self.plan(after_us, Happening::Regroup);
        if self.profile.balances {
            let busy = self.random.u16(..self.profile.shards);
            let load = |shard| {
                if shard == busy {
                    CoreLoad { busy: 900, used: 900, room: 0 }
                } else {
                    CoreLoad { busy: 0, used: 0, room: 900 }
                }
            };
            if self.random.u8(..4) == 0 {
                self.set_core_loads(load);
            }
            if self.random.u8(..4) > 0 {
                return;
            }
        }
        if let Some(order) = self
            .table()
            .and_then(|table| table.order.clone())
            .filter(|_| self.operator.is_idle() && self.random.u8(..12) == 0)
        {
            return self.order([Errand::Tell(format!("RINGRAFT GROUP CANCEL {}", order.from))]);
        }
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

//! Splits and merges of the groups of [`Builder::start_kv`](crate::Builder::start_kv), through the library.

use std::ops::Range;
use std::sync::Arc;

use client::Group;
use client::map::MapMachine;
use machine::Machine;
use net::slot::SLOT_COUNT;
use node::base::level::{GROWING, SLOT_MOVES};
use node::members::{BOUNDARY_BYTES_MAX, Command, TableChange, Verdict};
use node::request::Kind;
use raft::GroupId;

use super::Engine;
use super::operating::verdict;
use crate::error::RegroupError;
use crate::link::NodeLink;

impl Engine {
    /// The groups with their hash slots, in the order of those, as far as this node knows.
    pub fn ranges(&self) -> Vec<(GroupId, Range<u16>)> {
        let ranges = &self.running.directory.table().ranges;
        ranges.all().map(|group| (group, ranges.slots(group))).collect()
    }

    /// The handle to the group that owns a hash slot now; `None` from slot 16384 on. Once slots of that group have moved, the handle's
    /// calls fail as unavailable and are not applied: ask for a new handle then.
    pub fn group_of_slot(&self, slot: u16) -> Option<Group> {
        let ranges = &self.running.directory.table().ranges;
        let group = (slot < SLOT_COUNT).then(|| ranges.group(slot))?;
        Some(Group::new(
            group,
            Arc::new(NodeLink { version: ranges.version(group), ..NodeLink::clone(&self.link) }),
        ))
    }

    /// Has a new group take the slots from `at` to the end of their group's range, in the background. `Ok` says that the cluster will
    /// go on with it after any crash, or has that boundary already; [`Engine::ranges`] shows how far it is.
    ///
    /// # Errors
    /// See [`RegroupError`].
    pub fn split_group(&self, at: u16) -> impl Future<Output = Result<(), RegroupError>> + Send + use<> {
        let placement = self.running.directory.placement;
        regroup(
            &self.link,
            TableChange::Split { founded: placement.founded(), at, shards: placement.shards, shard: None },
        )
    }

    /// Has a group give all its slots to its neighbour `into` in the background, and then go. `Ok` is as for [`Engine::split_group`].
    ///
    /// # Errors
    /// See [`RegroupError`].
    pub fn merge_groups(
        &self,
        group: GroupId,
        into: GroupId,
    ) -> impl Future<Output = Result<(), RegroupError>> + Send + use<> {
        regroup(
            &self.link,
            TableChange::Merge { founded: self.running.directory.placement.founded(), from: group, to: into },
        )
    }

    /// Lets the map of this cluster grow from now on: it splits into ranges of keys by size and by load, each a group, and these
    /// spread over the shards and nodes. That cannot be undone, and calling it again changes nothing.
    ///
    /// The cluster must have been founded with one group. Clients of earlier releases are refused after the first split.
    ///
    /// # Errors
    /// See [`RegroupError`].
    pub fn grow_map(&self) -> impl Future<Output = Result<(), RegroupError>> + Send + use<> {
        // A new cluster reaches its feature level a moment after its start.
        let is_early = self.running.directory.allows(&GROWING).is_err();
        let (link, ready) = (Arc::clone(&self.link), is_early.then(|| self.ready(self.link.deadline)));
        async move {
            if let Some(ready) = ready {
                ready.await.map_err(|_| RegroupError::Unavailable)?;
            }
            regroup(&link, TableChange::Grow).await
        }
    }

    /// As [`Engine::split_group`], for the keys of a growing map from `key` to the end of their range. The key has 1 to 1,024 bytes.
    /// Nothing changes if a range begins there already.
    ///
    /// # Errors
    /// See [`RegroupError`].
    pub fn split_map(&self, key: &[u8]) -> impl Future<Output = Result<(), RegroupError>> + Send + use<> {
        regroup(&self.link, TableChange::SplitAtKey { key: key.to_vec(), shards: self.shards() })
    }

    /// The groups of a growing map, each with its first key, in the order of those and as far as this node knows.
    pub fn map_ranges(&self) -> Vec<(GroupId, Vec<u8>)> {
        self.running.directory.table().key_ranges().map(|(group, first)| (group, first.to_vec())).collect()
    }
}

fn regroup(
    link: &NodeLink,
    change: TableChange,
) -> impl Future<Output = Result<(), RegroupError>> + Send + use<> {
    let directory = &link.directory;
    let is_of_map = matches!(change, TableChange::Grow | TableChange::SplitAtKey { .. })
        || matches!(change, TableChange::Merge { .. }) && directory.machine.name() == MapMachine::NAME;
    let fits_machine = match is_of_map {
        true => directory.machine.name() == MapMachine::NAME && directory.placement.groups == 1,
        false => directory.machine.of_data().of_program().is_none(),
    };
    let asked = match (&change, directory.allows(if is_of_map { &GROWING } else { &SLOT_MOVES })) {
        _ if !fits_machine => Err(RegroupError::OtherMachine),
        (TableChange::Merge { .. }, _) if is_of_map && directory.table().bounds.is_none() => {
            Err(RegroupError::OtherMachine)
        }
        (TableChange::SplitAtKey { key, .. }, _) if !(1..=BOUNDARY_BYTES_MAX).contains(&key.len()) => {
            Err(RegroupError::NoBoundary)
        }
        (TableChange::Split { at: 0 | SLOT_COUNT.., .. }, _) => Err(RegroupError::NoBoundary),
        (TableChange::Merge { from, to, .. }, _) if u16::try_from(from.0.max(to.0)).is_err() => {
            Err(RegroupError::NoBoundary)
        }
        (_, Err(too_low)) => Err(RegroupError::TooLow(too_low.to_string())),
        _ => Ok(link.ask(GroupId(0), Kind::Write, Command::Table(change).encode())),
    };
    async move {
        match verdict(&asked?.await.ok_or(RegroupError::Dead)?) {
            Some(Verdict::Done) => Ok(()),
            Some(Verdict::Busy) => Err(RegroupError::Busy),
            Some(Verdict::NoNeighbours) => Err(RegroupError::NoBoundary),
            Some(Verdict::Outdated) if is_of_map => Err(RegroupError::OtherMachine),
            Some(Verdict::NoRoom) => Err(RegroupError::NoRoom),
            Some(Verdict::TooManyGroups) => Err(RegroupError::TooMany),
            _ => Err(RegroupError::Unavailable),
        }
    }
}

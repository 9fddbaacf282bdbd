//! Splits and merges of the groups of [`Builder::start_kv`](crate::Builder::start_kv), through the library.

use std::ops::Range;
use std::sync::Arc;

use client::Group;
use net::slot::SLOT_COUNT;
use node::base::level::SLOT_MOVES;
use node::members::{Command, TableChange, Verdict};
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
        self.regroup(TableChange::Split {
            founded: placement.founded(),
            at,
            shards: placement.shards,
            shard: None,
        })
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
        self.regroup(TableChange::Merge {
            founded: self.running.directory.placement.founded(),
            from: group,
            to: into,
        })
    }

    fn regroup(&self, change: TableChange) -> impl Future<Output = Result<(), RegroupError>> + Send + use<> {
        let directory = &self.running.directory;
        let asked = match (&change, directory.allows(&SLOT_MOVES)) {
            _ if directory.machine.of_data().of_program().is_some() => Err(RegroupError::OtherMachine),
            (TableChange::Split { at: 0 | SLOT_COUNT.., .. }, _) => Err(RegroupError::NoBoundary),
            (TableChange::Merge { from, to, .. }, _) if u16::try_from(from.0.max(to.0)).is_err() => {
                Err(RegroupError::NoBoundary)
            }
            (_, Err(too_low)) => Err(RegroupError::TooLow(too_low.to_string())),
            _ => Ok(self.link.ask(GroupId(0), Kind::Write, Command::Table(change).encode())),
        };
        async move {
            match verdict(&asked?.await.ok_or(RegroupError::Dead)?) {
                Some(Verdict::Done) => Ok(()),
                Some(Verdict::Busy) => Err(RegroupError::Busy),
                Some(Verdict::NoNeighbours) => Err(RegroupError::NoBoundary),
                Some(Verdict::NoRoom) => Err(RegroupError::NoRoom),
                Some(Verdict::TooManyGroups) => Err(RegroupError::TooMany),
                _ => Err(RegroupError::Unavailable),
            }
        }
    }
}

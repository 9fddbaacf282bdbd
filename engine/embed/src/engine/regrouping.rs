//! Splits and merges through the library: of the groups of [`Builder::start_kv`](crate::Builder::start_kv), and of a growing map.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use client::Group;
use client::link::Link;
use client::map::{Map, MapMachine, Router};
use machine::Machine;
use net::slot::SLOT_COUNT;
use node::base::level::{GROWING, SLOT_MOVES};
use node::members::{BOUNDARY_BYTES_MAX, Bounds, Command, TableChange, Verdict};
use node::request::Kind;
use raft::GroupId;

use super::Engine;
use super::operating::verdict;
use crate::error::RegroupError;
use crate::link::NodeLink;

/// How long a call waits for the cluster to change, and the time between two looks.
const CHANGED_WITHIN: Duration = Duration::from_secs(5);
const LOOK_GAP: Duration = Duration::from_millis(5);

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
    /// A cluster that was founded with several groups needs [`Engine::grow_spread_map`]. Clients of earlier releases are refused after the first split.
    ///
    /// # Errors
    /// See [`RegroupError`].
    pub fn grow_map(&self) -> impl Future<Output = Result<(), RegroupError>> + Send + use<> {
        let (link, level) = (Arc::clone(&self.link), self.await_level());
        async move {
            level.await?;
            regroup(&link, TableChange::Grow).await
        }
    }

    /// [`Engine::grow_map`] for a map of [`Map::spread`], whose groups become its first ranges. The handle states their boundaries.
    /// It must have each group of the cluster once, and group 1 for the lowest keys.
    ///
    /// No key moves for that, and spread handles go on working. Clients of earlier releases are refused from now on. Once the map
    /// grows, a further call changes nothing, whatever its handle.
    ///
    /// # Errors
    /// [`RegroupError::Misfit`] if a group has a key outside of its range, or if another group than the first has a lease or a lock.
    pub fn grow_spread_map(
        &self,
        map: &Map,
    ) -> impl Future<Output = Result<(), RegroupError>> + Send + use<> {
        let (link, level, stated) =
            (Arc::clone(&self.link), self.await_level(), map.stated_bounds(self.groups()));
        async move {
            let directory = &link.directory;
            level.await?;
            check(&link, &TableChange::State(Bounds::new()))?;
            if directory.table().bounds.is_some() {
                return Ok(());
            }
            let stated = stated.map_err(RegroupError::Misfit)?;
            if stated.len() == 1 {
                return regroup(&link, TableChange::Grow).await;
            }
            let router = Router::new(link.clone());
            let misfit = async || router.misfit(&stated).await.map_err(|_| RegroupError::Unavailable);
            misfit().await?.map(RegroupError::Misfit).map_or(Ok(()), Err)?;
            regroup(&link, TableChange::State(stated.clone())).await?;
            if becomes_true(&link, || directory.table().bounds.is_some()).await {
                return Ok(());
            }
            let pending = |cause| {
                format!("{cause}. That came during the call, so the map begins to grow once it is mended")
            };
            Err(misfit().await?.map(pending).map_or(RegroupError::Unavailable, RegroupError::Misfit))
        }
    }

    /// Waits for the feature level of a new or restored cluster, which reaches that a moment after its start.
    fn await_level(&self) -> impl Future<Output = Result<(), RegroupError>> + Send + use<> {
        let is_early = self.running.directory.allows(&GROWING).is_err();
        let (link, ready) = (Arc::clone(&self.link), is_early.then(|| self.ready(self.link.deadline)));
        async move {
            if let Some(ready) = ready {
                ready.await.map_err(|_| RegroupError::Unavailable)?;
                becomes_true(&link, || link.directory.allows(&GROWING).is_ok()).await;
            }
            Ok(())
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
    /// It is empty until the map has begun to grow.
    pub fn map_ranges(&self) -> Vec<(GroupId, Vec<u8>)> {
        self.running.directory.table().key_ranges().map(|(group, first)| (group, first.to_vec())).collect()
    }
}

/// Waits a while for something to hold, and returns whether it does.
async fn becomes_true(link: &NodeLink, holds: impl Fn() -> bool) -> bool {
    let tasks = link.tasks();
    let until = tasks.now() + CHANGED_WITHIN.max(link.deadline);
    while !holds() && tasks.now() < until {
        tasks.until(tasks.now() + LOOK_GAP).await;
    }
    holds()
}

/// Refuses a change that this cluster cannot make, and returns whether it is of a map.
fn check(link: &NodeLink, change: &TableChange) -> Result<bool, RegroupError> {
    let (directory, has_map) = (&link.directory, link.directory.machine.name() == MapMachine::NAME);
    let grows = directory.table().bounds.is_some();
    let fits_machine = match change {
        TableChange::State(_) | TableChange::Grow | TableChange::SplitAtKey { .. } => has_map,
        TableChange::Merge { .. } if has_map => grows,
        _ => directory.machine.of_data().of_program().is_none(),
    };
    match (change, directory.allows(if has_map { &GROWING } else { &SLOT_MOVES })) {
        _ if !fits_machine => Err(RegroupError::OtherMachine),
        (TableChange::Grow | TableChange::SplitAtKey { .. }, _)
            if !grows && directory.placement.groups > 1 =>
        {
            Err(RegroupError::SeveralGroups)
        }
        (TableChange::SplitAtKey { key, .. }, _) if !(1..=BOUNDARY_BYTES_MAX).contains(&key.len()) => {
            Err(RegroupError::KeyLength(key.len()))
        }
        (TableChange::Split { at: 0 | SLOT_COUNT.., .. }, _) => Err(RegroupError::NoBoundary),
        (TableChange::Merge { from, to, .. }, _) if u16::try_from(from.0.max(to.0)).is_err() => {
            Err(RegroupError::NoBoundary)
        }
        (_, Err(too_low)) => Err(RegroupError::TooLow(too_low.to_string())),
        _ => Ok(has_map),
    }
}

fn regroup(
    link: &NodeLink,
    change: TableChange,
) -> impl Future<Output = Result<(), RegroupError>> + Send + use<> {
    let asked = check(link, &change)
        .map(|is_of_map| (is_of_map, link.ask(GroupId(0), Kind::Write, Command::Table(change).encode())));
    async move {
        let (is_of_map, answer) = asked?;
        match verdict(&answer.await.ok_or(RegroupError::Dead)?) {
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

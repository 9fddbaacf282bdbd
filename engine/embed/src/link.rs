//! The way from the handles in this process to its node.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use client::link::feed::Subscription;
use client::link::hub::Hub;
use client::link::tasks::Tasks;
use client::link::{AwaitedSnapshot, Link, Sending, Way};
use client::map::{MapMachine, Router};
use machine::call::completion::Completion;
use machine::call::reading::{Hold, LocalSnapshot, Offered};
use machine::call::{CallAnswer, Fallback};
use machine::{FormatError, Machine};
use net::ranges::RangeVersion;
use node::base::by_group::ByGroup;
use node::base::level::DATING;
use node::directory::Directory;
use node::request::Kind;
use node::request::calls::Call;
use raft::GroupId;

/// The room in a query's buffer for its answer. Most answers fit, and come back in that buffer.
const ANSWER_BYTES: usize = 256;

/// The watchers of a node's groups.
pub(crate) type Hubs = ByGroup<Hub>;

/// Those of a node. `None`: it serves Redis.
pub(crate) fn hubs(directory: &Directory) -> Option<&Hubs> {
    directory.for_apps.get()?.downcast_ref()
}

/// The watchers of a group.
pub(crate) fn hub(directory: &Directory, group: GroupId) -> Option<Hub> {
    Some(hubs(directory)?.get(group))
}

/// Whether this node applies the entries of a group, with the engine's own code around the machine.
pub(crate) fn applies(directory: &Directory, group: GroupId) -> bool {
    directory.machine.has_versions && !is_guest(directory, group) && directory.groups.stopped(group).is_none()
}

/// Whether this node has no replica of a group, or is losing it.
pub(crate) fn is_guest(directory: &Directory, group: GroupId) -> bool {
    directory.table().placing.of(group).is_some_and(|holders| !holders.keeps(directory.node))
}

/// A node of this process.
#[derive(Clone)]
pub(crate) struct NodeLink {
    pub(crate) directory: Arc<Directory>,
    pub(crate) deadline: Duration,
    /// Those of a simulation, in place of the process's.
    pub(crate) tasks: Option<Tasks>,
    /// The version of the range that its calls are meant for.
    pub(crate) version: RangeVersion,
}

impl NodeLink {
    pub(crate) fn new(directory: Arc<Directory>, deadline: Duration) -> NodeLink {
        NodeLink { directory, deadline, tasks: None, version: RangeVersion::FIRST }
    }

    /// The link for a program's handles. That of a map finds the ranges of its keys.
    pub(crate) fn for_handles(self: Arc<Self>) -> Arc<dyn Link> {
        if self.directory.machine.name() == MapMachine::NAME { Router::over(self) } else { self }
    }

    /// Hands a call to the shard of its group.
    pub(crate) fn ask(&self, group: GroupId, kind: Kind, bytes: Vec<u8>) -> Completion<CallAnswer> {
        self.ask_with(group, kind, bytes, |call| call)
    }

    /// Hands a call to the shard of its group, after `change` has given it a fallback.
    pub(crate) fn ask_with(
        &self,
        group: GroupId,
        kind: Kind,
        mut bytes: Vec<u8>,
        change: impl FnOnce(Call) -> Call,
    ) -> Completion<CallAnswer> {
        if kind == Kind::Read {
            bytes.reserve(ANSWER_BYTES.saturating_sub(bytes.len()));
        }
        self.directory.call(group, kind, bytes, self.deadline, change)
    }
}

impl Link for NodeLink {
    fn call(
        &self,
        Sending { group, way, is_write, is_typed, is_urgent, bytes, mut fallback, .. }: Sending,
    ) -> Completion<CallAnswer> {
        // The shard holds such a call until it knows the level.
        if (is_typed || self.directory.machine.has_versions) && self.directory.lacks_level_for(&bytes) {
            fallback = Some(Arc::new(Fallback::new(Err(FormatError::new(DATING.what)))));
        }
        let kind = if is_write { Kind::Write } else { Kind::Read };
        let (kind, version) = match way {
            Way::Group => (kind, self.version),
            Way::Range(version) => (kind, RangeVersion(version)),
            Way::Across => (Kind::Node, RangeVersion::ANY),
        };
        self.ask_with(group, kind, bytes, |call| Call { fallback, is_urgent, version, ..call })
    }

    fn subscribe(&self, group: GroupId, prefix: &[u8]) -> Subscription {
        hub(&self.directory, group).unwrap_or_default().subscribe(prefix)
    }

    fn demand_snapshot(&self, group: GroupId, offered: Offered) -> Option<AwaitedSnapshot> {
        let directory = &self.directory;
        // The table is asked last, so a range that retires meanwhile still ends the wait.
        let is_here = |_: &_| applies(directory, group) && directory.table().has(group);
        let demand = directory.machine.snapshots(group).filter(is_here)?.demand(offered);
        let directory = Arc::clone(directory);
        Some(Box::new(move |revision| {
            let wake = || directory.shard(directory.placement.shard_of(group)).calls.wake();
            directory.allows(&DATING).ok().map(|()| demand.at_least(revision, wake))
        }))
    }

    fn leads(&self, group: GroupId) -> bool {
        self.directory.groups.get(group).is_some_and(|facts| facts.leader == Some(self.directory.node))
    }

    fn take_held(&self, group: GroupId, hold: Hold) -> Option<LocalSnapshot> {
        self.directory.machine.snapshots(group)?.release(hold)
    }

    fn wants_fallback(&self) -> bool {
        !self.directory.takes_named()
    }

    fn has_growing_map(&self) -> Option<bool> {
        let grows = self.directory.has_growing_map.load(Relaxed);
        (grows || !self.directory.has_stated_map.load(Relaxed)).then_some(grows)
    }

    fn has_grown_map(&self) -> bool {
        self.directory.table().ranges.version(GroupId(1)) != RangeVersion::FIRST
    }

    fn tasks(&self) -> Tasks {
        self.tasks.clone().unwrap_or_else(Tasks::of_process)
    }
}

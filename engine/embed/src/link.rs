//! The way from the handles in this process to its node.

use std::sync::Arc;
use std::time::Duration;

use client::link::feed::Subscription;
use client::link::hub::Hub;
use client::link::tasks::Tasks;
use client::link::{Link, Sending};
use machine::call::CallAnswer;
use machine::call::completion::Completion;
use net::ranges::RangeVersion;
use node::directory::Directory;
use node::request::Kind;
use node::request::calls::Call;
use raft::GroupId;

/// The room in a query's buffer for its answer. Most answers fit, and come back in that buffer.
const ANSWER_BYTES: usize = 256;

/// The watchers of a node's groups, by the number of the group.
pub(crate) type Hubs = Vec<Hub>;

/// The watchers of a group. `None`: the node serves Redis.
pub(crate) fn hub(directory: &Directory, group: GroupId) -> Option<&Hub> {
    directory.for_apps.get()?.downcast_ref::<Hubs>()?.get(group.0 as usize)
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
        Sending { group, is_write, is_urgent, bytes, fallback, .. }: Sending,
    ) -> Completion<CallAnswer> {
        self.ask_with(group, if is_write { Kind::Write } else { Kind::Read }, bytes, |call| Call {
            fallback,
            is_urgent,
            version: self.version,
            ..call
        })
    }

    fn subscribe(&self, group: GroupId, prefix: &[u8]) -> Subscription {
        hub(&self.directory, group).cloned().unwrap_or_default().subscribe(prefix)
    }

    fn wants_fallback(&self) -> bool {
        !self.directory.takes_named()
    }

    fn tasks(&self) -> Tasks {
        self.tasks.clone().unwrap_or_else(Tasks::of_process)
    }
}

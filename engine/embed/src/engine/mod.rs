//! [`Engine`]: one node of a cluster, as a program holds it.

mod builder;
mod local;
mod operating;
mod ready;
mod skip;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use raft::{GroupId, Index, NodeId};

use crate::group::Group;
use crate::group::Handle;
use node::app::Apps;
use node::base::error::StartError;
use node::base::fatal::Fatal;
use node::compat::StateMachine;
use node::ordered::Machine;
use node::start::{Config, Running};

pub use builder::Builder;
pub use local::LocalCluster;
pub use ready::{ReadyError, Waiting};

/// One node of a cluster, running in this process. Dropping it stops it as [`Engine::shutdown`] does, and logs
/// an error that `shutdown` would return.
pub struct Engine {
    running: Running,
}

impl Engine {
    fn start(
        config: Config,
        make_apps: impl FnOnce(u32, u64) -> Apps + 'static,
    ) -> Result<Engine, StartError> {
        Running::start(config, Box::new(make_apps)).map(|running| Engine { running })
    }

    /// The settings of node `node`, whose data lives in `data_dir`.
    pub fn builder(node: u16, data_dir: impl AsRef<Path>) -> Builder {
        Builder::new(node, data_dir.as_ref().to_path_buf())
    }

    /// A cluster of `nodes` nodes in this process: free loopback ports, a temporary directory, one shard each.
    ///
    /// # Errors
    /// As [`Builder::start`].
    pub fn local_cluster<S: StateMachine>(
        nodes: u16,
        factory: impl Fn(GroupId) -> S + Send + Sync + Clone + 'static,
    ) -> Result<LocalCluster, StartError> {
        LocalCluster::start(nodes, |builder| builder, factory)
    }

    /// Where the [pages](Builder::http) about this node are.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.running.http_address()
    }

    /// The typed handle to a group that was started with [`Ordered`](crate::Ordered) machines of this type; `None` when there is no such
    /// group.
    pub fn machine<M: Machine>(&self, id: impl Into<GroupId>) -> Option<Handle<M>> {
        self.group(id).map(Handle::new)
    }

    /// The handle to a group; `None` when there is no such group. Groups are numbered from 1.
    pub fn group(&self, id: impl Into<GroupId>) -> Option<Group> {
        let id = id.into();
        let placement = self.running.directory.placement;
        let shard = placement.shard_of(id);
        placement.contains(id).then(|| {
            Group::new(id, Arc::clone(&self.running.directory.shard(shard).calls), self.running.deadline)
        })
    }

    /// This node's number.
    pub fn node(&self) -> NodeId {
        self.running.directory.node
    }

    /// How many shards this node has.
    pub fn shards(&self) -> u16 {
        self.running.directory.placement.shards
    }

    /// How many groups the cluster has.
    pub fn groups(&self) -> u32 {
        self.running.directory.placement.groups
    }

    /// Where shard 0 serves the Redis protocol, if it does.
    pub fn client_address(&self) -> Option<SocketAddr> {
        self.running.client
    }

    /// Where shard 0 listens for peers.
    pub fn peer_address(&self) -> SocketAddr {
        self.running.peer
    }

    /// The node believed to lead `group` now.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.running.directory.groups.get(group)?.leader
    }

    /// The newest entry of `group` whose effect is in this node's state.
    pub fn applied(&self, group: GroupId) -> Option<Index> {
        Some(self.running.directory.groups.get(group)?.applied)
    }

    /// Has every shard save the states of its groups and compact its log behind them, in the background.
    pub fn take_snapshots(&self) {
        self.running.take_snapshots();
    }

    /// Hands leaderships over, stops every shard, and waits for them.
    ///
    /// # Errors
    /// [`Fatal`] when a shard had panicked, or hangs. The thread of a hung shard is left behind, and sends nothing more.
    pub fn shutdown(mut self) -> Result<(), Fatal> {
        self.running.stop()
    }
}

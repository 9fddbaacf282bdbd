//! A whole cluster in one process, for tests, examples and first steps.

use std::net::{SocketAddr, TcpListener};
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use raft::GroupId;

use crate::engine::Engine;
use crate::engine::builder::Builder;
use client::{Client, Connector, Group, Handle};
use machine::Machine;
use node::base::error::StartError;
use node::base::fatal::Fatal;
use node::compat::StateMachine;
use node::data_dir::NODES_MAX;

/// Several nodes of one cluster in this process, on loopback, with data in a temporary directory that goes
/// with it.
#[derive(Debug)]
pub struct LocalCluster {
    engines: Vec<Engine>,
    /// The settings of all nodes, by their numbers.
    builders: AssertUnwindSafe<Vec<Builder>>,
    /// Removed last, after the engines have stopped.
    _dir: tempfile::TempDir,
}

impl LocalCluster {
    /// Starts nodes as [`Engine::embedded`] makes them, each with a client port. `settings` may change each one.
    ///
    /// # Errors
    /// As [`Builder::start`].
    pub fn new<S: StateMachine>(
        nodes: u16,
        settings: impl Fn(Builder) -> Builder,
        factory: impl Fn(GroupId) -> S + Send + Sync + Clone + 'static,
    ) -> Result<LocalCluster, StartError> {
        LocalCluster::of_builders(
            nodes,
            |node, dir, client| settings(Engine::embedded(node, dir).client(client)),
            factory,
        )
    }

    pub(super) fn of_builders<S: StateMachine>(
        nodes: u16,
        builder: impl Fn(u16, PathBuf, SocketAddr) -> Builder,
        factory: impl Fn(GroupId) -> S + Send + Sync + Clone + 'static,
    ) -> Result<LocalCluster, StartError> {
        if nodes == 0 || usize::from(nodes) > NODES_MAX {
            return Err(StartError::Settings(format!(
                "a local cluster has 1 to {NODES_MAX} nodes, not {nodes}"
            )));
        }
        let io = |error: std::io::Error| StartError::Settings(format!("a local cluster: {error}"));
        let dir = tempfile::TempDir::with_prefix("ringraft-local-").map_err(io)?;
        let addresses = free_addresses(2 * nodes).map_err(io)?;
        let (peers, clients) = addresses.split_at(nodes.into());
        let builder = |(node, client): (u16, &SocketAddr)| {
            let builder = builder(node, dir.path().join(format!("node-{node}")), *client);
            (1..).zip(peers).fold(builder, |builder, (peer, address)| builder.peer(peer, *address))
        };
        let builders = AssertUnwindSafe((1..).zip(clients).map(builder).collect());
        let mut cluster = LocalCluster { engines: Vec::new(), builders, _dir: dir };
        (1..=nodes).try_for_each(|node| cluster.restart(node, factory.clone()).map(drop))?;
        Ok(cluster)
    }

    /// Stops a node, if it runs. Its data stays.
    ///
    /// # Errors
    /// As [`Engine::shutdown`].
    pub fn stop(&mut self, node: u16) -> Result<(), Fatal> {
        self.engines.extract_if(.., |engine| engine.node().0 == node).try_for_each(Engine::shutdown)
    }

    /// Starts a node again on its data, with the same machine or another version of it. One that runs is stopped first.
    ///
    /// # Errors
    /// As [`Builder::start`]. The node is stopped then.
    pub fn restart<S: StateMachine>(
        &mut self,
        node: u16,
        factory: impl Fn(GroupId) -> S + Send + Sync + 'static,
    ) -> Result<&Engine, StartError> {
        let builder = self.builders.get(usize::from(node).wrapping_sub(1));
        let builder =
            builder.ok_or_else(|| StartError::Settings(format!("the local cluster has no node {node}")))?;
        self.engines.retain(|engine| engine.node().0 != node);
        let place = self.engines.partition_point(|engine| engine.node().0 < node);
        self.engines.insert(place, builder.clone().start(factory)?);
        Ok(&self.engines[place])
    }

    /// A node, by its number.
    ///
    /// # Panics
    /// If it does not run.
    #[track_caller]
    pub fn node(&self, node: u16) -> &Engine {
        self.engines.iter().find(|engine| engine.node().0 == node).expect("the node runs")
    }

    /// Begins a client of the nodes that have a client port.
    pub fn client(&self) -> Connector {
        Client::to(self.builders.iter().filter_map(|builder| builder.as_ref().options.client.as_ref()))
    }

    /// The nodes that run, in the order of their numbers.
    pub fn nodes(&self) -> &[Engine] {
        &self.engines
    }

    /// The handle to a group on the first node; it reaches the leader wherever that is.
    ///
    /// # Panics
    /// If there is no such group.
    pub fn group(&self, id: impl Into<GroupId>) -> Group {
        self.engines[0].group(id).expect("groups are numbered from 1 to Engine::groups()")
    }

    /// The same for a machine over the ordered map, with its types; `None` when there is no such group.
    pub fn machine<M: Machine>(&self, id: impl Into<GroupId>) -> Option<Handle<M>> {
        self.engines[0].machine(id)
    }

    /// Waits until every group has a leader; false when `timeout` passed first.
    pub fn wait_for_leaders(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let first = &self.engines[0];
        while !(1..=first.groups()).all(|id| first.leader(GroupId(id)).is_some()) {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::park_timeout(Duration::from_millis(10));
        }
        true
    }

    /// Stops every node in turn.
    ///
    /// # Errors
    /// [`Fatal`] when a node had died.
    pub fn shutdown(self) -> Result<(), Fatal> {
        self.engines.into_iter().try_for_each(Engine::shutdown)
    }
}

/// Addresses with free ports for a few shards each. The process has a loopback host of its own and never names a port twice, so
/// the ports of a stopped node stay free.
fn free_addresses(count: u16) -> std::io::Result<Vec<SocketAddr>> {
    const PORTS: u16 = 8;
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let [low, middle, high, _] = std::process::id().to_le_bytes();
    let at = |port| SocketAddr::from(([127, 64 | high & 63, middle, low], port));
    let next = || {
        // These lie below the ports that the system gives to outgoing connections.
        let first = 2048 + NEXT.fetch_add(1, Ordering::Relaxed) % 3072 * PORTS;
        (first..first + PORTS).try_for_each(|port| TcpListener::bind(at(port)).map(drop)).map(|()| at(first))
    };
    (0..count).map(|_| (0..100).fold(next(), |found, _| found.or_else(|_| next()))).collect()
}

//! [`Engine`]: one node of a cluster, as a program holds it.

mod backup;
mod builder;
mod database;
mod local;
mod operating;
mod ready;
mod regrouping;
mod skip;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use raft::{GroupId, Index, NodeId};

use crate::link::NodeLink;
use client::link::{Link, lock};
use client::map::MapMachine;
use client::{Group, Handle, Map, WrongMachine};
use machine::Machine;
use machine::call::completion::{Completer, completion};
use node::app::Apps;
use node::base::error::StartError;
use node::base::fatal::Fatal;
use node::compat::StateMachine;
use node::start::{Config, Running};

pub use builder::Builder;
pub use database::{Database, OpenError};
pub use local::LocalCluster;
pub use ready::{ReadyError, Waiting};

/// One node of a cluster, running in this process. Dropping it stops it as [`Engine::shutdown`] does, and logs
/// an error that `shutdown` would return.
pub struct Engine {
    /// It is dropped before the node stops.
    valves: Valves,
    running: Running,
    link: Arc<NodeLink>,
    /// The same as the program's handles use it.
    handles: Arc<dyn Link>,
    /// Its clones share what they know of hot keys.
    map: Map,
    ending: Arc<Mutex<Ending>>,
    /// It listens for no peers.
    is_solitary: bool,
}

/// Sends the writes that wait for a transaction when it is dropped.
struct Valves(Group);

impl Drop for Valves {
    fn drop(&mut self) {
        self.0.open_all_valves();
    }
}

/// Why the node has ended by itself, and the futures that wait for that.
#[derive(Default)]
struct Ending(Option<Fatal>, Vec<Completer<Fatal>>);

impl std::fmt::Debug for Engine {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let machine = self.running.directory.machine.name();
        out.debug_struct("Engine")
            .field("node", &self.node().0)
            .field("machine", &machine)
            .finish_non_exhaustive()
    }
}

/// Does blocking work on a thread of its own, for a future that any executor can poll.
fn in_thread<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> + Send {
    let (completer, result) = completion();
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(move || completer.complete(work())).expect("the process can start a thread");
    async move { result.await.unwrap_or_else(|| panic!("the thread {name} has panicked")) }
}

impl Engine {
    fn start(mut config: Config, make_apps: Box<dyn FnOnce(u32, u64) -> Apps>) -> Result<Engine, StartError> {
        let ending = Arc::<Mutex<Ending>>::default();
        let (hook, told) = (config.fatal, Arc::downgrade(&ending));
        config.fatal = Arc::new(move |fatal| {
            hook(fatal);
            let waiting = told
                .upgrade()
                .map(|told| std::mem::replace(&mut *lock(&told), Ending(Some(fatal.clone()), Vec::new())).1);
            waiting.into_iter().flatten().for_each(|waiter| waiter.complete(fatal.clone()));
        });
        let is_solitary = config.is_solitary;
        let running = Running::start(config, make_apps)?;
        let link = Arc::new(NodeLink::new(Arc::clone(&running.directory), running.deadline));
        let handles = Arc::clone(&link).for_handles();
        let first = Group::new(GroupId(1), handles.clone());
        Ok(Engine {
            map: Map::new(first.clone()),
            valves: Valves(first),
            running,
            link,
            handles,
            ending,
            is_solitary,
        })
    }

    /// The settings of node `node` as a guest in a program, with its data in `data_dir`. A new node has one shard and one group,
    /// no thread is tied to a core, and peers on other hosts need a [secret](Builder::secret).
    pub fn embedded(node: u16, data_dir: impl AsRef<Path>) -> Builder {
        Builder::guest(node, data_dir.as_ref().to_path_buf())
    }

    /// The settings of node `node`, whose data lives in `data_dir`, with the defaults of a node that has its machine for itself: a
    /// shard tied to each core, and 16 groups. Peers on other hosts need a [secret](Builder::secret).
    pub fn builder(node: u16, data_dir: impl AsRef<Path>) -> Builder {
        Builder::new(node, data_dir.as_ref().to_path_buf())
    }

    /// A cluster of `nodes` nodes in this process: free loopback ports, a temporary directory, one shard each.
    /// [`LocalCluster::new`] also takes settings.
    ///
    /// # Errors
    /// As [`Builder::start`].
    pub fn local_cluster<S: StateMachine>(
        nodes: u16,
        factory: impl Fn(GroupId) -> S + Send + Sync + Clone + 'static,
    ) -> Result<LocalCluster, StartError> {
        LocalCluster::of_builders(nodes, |node, dir, _client| Engine::builder(node, dir).shards(1), factory)
    }

    /// Where the [pages](Builder::http) about this node are.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.running.http_address()
    }

    /// The typed handle to a group that was started with [`Ordered`](crate::Ordered) machines of this type; `None` when there is no such
    /// group, or it has another machine.
    pub fn machine<M: Machine>(&self, id: impl Into<GroupId>) -> Option<Handle<M>> {
        let own = &self.running.directory.machine;
        self.group(id).filter(|_| !own.has_versions || own.name() == M::NAME).map(Handle::new)
    }

    /// The machine of the first group.
    ///
    /// # Errors
    /// The engine was started with another machine.
    pub fn handle<M: Machine>(&self) -> Result<Handle<M>, WrongMachine> {
        WrongMachine::check::<M>(self.running.directory.machine.name())?;
        Ok(Handle::new(Group::new(GroupId(1), self.handles.clone())))
    }

    /// The map in the first group.
    ///
    /// # Errors
    /// The engine was started with another machine.
    pub fn map(&self) -> Result<Map, WrongMachine> {
        self.handle::<MapMachine>().map(|_| self.map.clone())
    }

    /// The handle to a group; `None` when there is no such group. Groups are numbered from 1. Where they split and merge,
    /// [`Engine::group_of_slot`] gives the handles.
    pub fn group(&self, id: impl Into<GroupId>) -> Option<Group> {
        let id = id.into();
        let exists = match self.running.directory.table().bounds {
            // Each group that a growing map has begun with stands for all of its ranges.
            Some(_) => id.0 <= self.groups(),
            None => self.running.directory.groups.get(id).is_some(),
        };
        (id.0 > 0 && exists).then(|| Group::new(id, self.handles.clone()))
    }

    /// This node's number.
    pub fn node(&self) -> NodeId {
        self.running.directory.node
    }

    /// How many shards this node has.
    pub fn shards(&self) -> u16 {
        self.running.directory.placement.shards
    }

    /// How many groups the cluster began with. [`Engine::ranges`] has the present ones.
    pub fn groups(&self) -> u32 {
        self.running.directory.placement.groups
    }

    /// Where shard 0 serves clients, if it does.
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
        self.running.directory.groups.get(group).map(|facts| facts.applied)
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
        drop(self.valves);
        self.running.stop()
    }

    /// [`Engine::shutdown`] for tasks. The stop begins at once, on a thread of its own.
    ///
    /// # Errors
    /// As [`Engine::shutdown`].
    pub fn shutdown_async(self) -> impl Future<Output = Result<(), Fatal>> + Send {
        in_thread("ringraft-stop", move || self.shutdown())
    }

    /// Waits until this node has ended. It gives [`Fatal::NoMember`] after its removal, any other reason if
    /// [the hook](Builder::on_fatal) lets the process live, and `None` once the engine is shut down.
    pub fn ended(&self) -> impl Future<Output = Option<Fatal>> + Send + use<> {
        let (waiter, ended) = completion();
        match &mut *lock(&self.ending) {
            Ending(Some(fatal), _) => waiter.complete(fatal.clone()),
            Ending(None, waiting) => {
                waiting.retain(Completer::is_awaited);
                waiting.push(waiter);
            }
        }
        ended
    }
}

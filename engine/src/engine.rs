//! A running node: its shard threads, started and stopped.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use raft::{GroupId, Index, NodeId};
use runtime::{MailboxSender, ShardSpec, ShardThread, spawn_shard};

use crate::access::Credentials;
use crate::address::Address as Endpoint;
use crate::addresses::Addresses;
use crate::builder::Builder;
use crate::compat::{Factory, StateMachine};
use crate::directory::{Directory, NodeFacts};
use crate::error::StartError;
use crate::fatal::Fatal;
use crate::group::Group;
use crate::health::Monitor;
use crate::http::Pages;
use crate::local::LocalCluster;
use crate::node::{DataDir, Identity, Random, Wanted, system_random};
use crate::ordered::{Handle, Machine};
use crate::placement::Placement;
use crate::recovering::gather;
use crate::shard::driver::{ShardStart, run};
use crate::shard::front::Fronts;
use crate::shard::groups::Machines;
use crate::shard::message::ShardMessage;
use crate::shard::opening::Places;
use crate::shard::settings::{ELECTION_TIMEOUT_MIN, ShardSettings, SharedDataDir};
use crate::tls::Tls;
use net::handshake::Address;

/// One node of a cluster, running in this process. Dropping it stops it without handing leaderships over;
/// [`Engine::shutdown`] does that first.
pub struct Engine {
    pub(crate) mailboxes: Vec<Arc<MailboxSender<ShardMessage>>>,
    threads: Vec<ShardThread>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) deadline: Duration,
    client: Option<SocketAddr>,
    peer: SocketAddr,
    pages: Option<Pages>,
    _monitor: Monitor,
    /// The nodes that it was started with.
    pub(crate) listed: Vec<NodeId>,
    _data_dir: Arc<SharedDataDir>,
}

impl Engine {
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

    pub(crate) fn start(
        mut builder: Builder,
        make_factory: impl FnOnce(u32, u64) -> Factory,
    ) -> Result<Engine, StartError> {
        builder.check()?;
        let credentials = Credentials::read(&builder.options).map_err(StartError::Settings)?;
        let data_dir = open_data_dir(&builder, &mut system_random)?;
        let host = runtime::check_host(
            &builder.options.data,
            usize::try_from(data_dir.identity().shards).unwrap_or(usize::MAX),
        )?;
        let addresses = Addresses::new(builder.node(), builder.listed()?, Arc::clone(&builder.names));
        addresses.look_up_all();
        let prepared = Prepared::with(&builder, credentials, data_dir, addresses)?;
        prepared.directory.limit_clients(host.clients_max);
        // Before the log is read, which may take a while: a liveness probe gets an answer meanwhile.
        let pages = resolved("http", builder.options.http.as_ref())?.first().copied();
        let pages = pages.map(|address| serve_pages(address, &prepared.directory)).transpose()?;
        let clients = resolved("client", builder.options.client.as_ref())?;
        let (shards, peer, cpus) = (prepared.shards, prepared.peer, runtime::allowed_cpus());
        let listed = builder.listed()?.into_iter().map(|(node, _)| node).collect();
        builder.fit(shards);
        let factory = make_factory(prepared.identity.groups, builder.budget(shards).state_bytes);
        let machines = Machines { factory, setup: builder.protocol.setup.clone() };
        let mut randomness = [0; 24];
        system_random(&mut randomness)
            .map_err(|error| StartError::Settings(format!("no randomness: {error}")))?;
        let monitor = monitor(&prepared.directory)?;
        let (ready, recovered) = mpsc::channel();
        let (mut threads, mut watched) = (Vec::new(), Vec::new());
        for shard in 0..shards {
            let settings = prepared.settings(shard, &builder, randomness);
            let places = places(&builder, &prepared.identity, &settings, shards);
            watched.push((places.log_dir.clone(), places.log_options.progress.clone()));
            let start = ShardStart {
                places,
                client_listeners: listen_for_clients(&clients, shard)?,
                peer_listener: listen(peer, shard, "peers")?,
                machines: machines.clone(),
                fatal: Arc::clone(&builder.fatal),
                ready: ready.clone(),
                settings,
            };
            let name = format!("ringraft-{}-{shard}", builder.options.node);
            let spec = ShardSpec { name, cpu: cpu_for(shard, shards, &cpus) };
            threads.push(spawn_shard(spec, move |context| run(context, start))?);
        }
        drop(ready);
        let mailboxes = match gather(&recovered, &watched) {
            Ok(mailboxes) => mailboxes,
            Err(error) => return Err(end_failed_start(threads, error)),
        };
        if let Err(error) = prepared.data_dir.belongs_to(&builder.machine) {
            tracing::warn!(%error, "the data directory does not say whose it is before the next start");
        }
        for mailbox in &mailboxes {
            let all = mailboxes.iter().map(|sender| MailboxSender::clone(sender)).collect();
            let _full = mailbox.try_send(ShardMessage::Mesh(all)); // the first message of an empty mailbox
        }
        Ok(Engine {
            mailboxes,
            threads,
            directory: prepared.directory,
            deadline: builder.options.deadline,
            client: clients.first().copied(),
            peer,
            pages,
            _monitor: monitor,
            listed,
            _data_dir: prepared.data_dir,
        })
    }

    /// Where the [pages](Builder::http) about this node are.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.pages.as_ref()?.address()
    }

    /// The typed handle to a group that was started with [`Ordered`](crate::Ordered) machines of this type; `None` when there is no such
    /// group.
    pub fn machine<M: Machine>(&self, id: impl Into<GroupId>) -> Option<Handle<M>> {
        self.group(id).map(Handle::new)
    }

    /// The handle to a group; `None` when there is no such group. Groups are numbered from 1.
    pub fn group(&self, id: impl Into<GroupId>) -> Option<Group> {
        let id = id.into();
        let placement = self.directory.placement;
        let shard = placement.shard_of(id);
        placement
            .contains(id)
            .then(|| Group::new(id, Arc::clone(&self.directory.shard(shard).calls), self.deadline))
    }

    /// This node's number.
    pub fn node(&self) -> NodeId {
        self.directory.node
    }

    /// How many shards this node has.
    pub fn shards(&self) -> u16 {
        self.directory.placement.shards
    }

    /// How many groups the cluster has.
    pub fn groups(&self) -> u32 {
        self.directory.placement.groups
    }

    /// Where shard 0 serves the Redis protocol, if it does.
    pub fn client_address(&self) -> Option<SocketAddr> {
        self.client
    }

    /// Where shard 0 listens for peers.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer
    }

    /// The node believed to lead `group` now.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.directory.groups.get(group)?.leader
    }

    /// The newest entry of `group` whose effect is in this node's state.
    pub fn applied(&self, group: GroupId) -> Option<Index> {
        Some(self.directory.groups.get(group)?.applied)
    }

    /// Has every shard save the states of its groups and compact its log behind them, in the background.
    pub fn take_snapshots(&self) {
        for mailbox in &self.mailboxes {
            // A full mailbox is a busy shard: its log grows, and it will save by itself.
            let _full = mailbox.try_send(ShardMessage::TakeSnapshots);
        }
    }

    /// Hands leaderships over, stops every shard, and waits for them.
    ///
    /// # Errors
    /// [`Fatal`] when a shard had panicked, or hangs. The thread of a hung shard is left behind, and sends nothing more.
    pub fn shutdown(mut self) -> Result<(), Fatal> {
        self.stop()
    }

    fn stop(&mut self) -> Result<(), Fatal> {
        let hung = |shard: u16| self.directory.shard(shard).health.hung();
        for (shard, mailbox) in (0..).zip(&self.mailboxes) {
            let mut message = ShardMessage::Shutdown;
            // A full mailbox drains unless its shard is dead, and then its thread has ended.
            while let Err(back) = mailbox.try_send(message) {
                let has_ended = self.directory.is_dead() || self.threads.iter().all(ShardThread::is_finished);
                if has_ended || hung(shard).is_some() {
                    break;
                }
                message = back;
                std::thread::yield_now();
            }
        }
        let mut result = Ok(());
        for (shard, thread) in (0..).zip(self.threads.drain(..)) {
            let ended = loop {
                match hung(shard) {
                    _ if thread.is_finished() => {
                        break thread.join().map_err(|panicked| Fatal::Panic(panicked.to_string()));
                    }
                    Some(doing) => break Err(Fatal::Hung { shard, doing: doing.to_string() }),
                    None => std::thread::park_timeout(Duration::from_millis(2)),
                }
            };
            result = result.and(ended);
        }
        if result.is_err() {
            self.directory.set_dead();
        }
        self.directory.shards.close_calls();
        result
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        if let Err(fatal) = self.stop() {
            tracing::error!(%fatal, "the engine did not stop cleanly");
        }
    }
}

fn monitor(directory: &Directory) -> Result<Monitor, StartError> {
    Monitor::start(directory.shards.iter().map(|shard| Arc::clone(&shard.health)).collect())
        .map_err(|error| StartError::Settings(format!("no thread to watch the shards: {error}")))
}

/// Waits for the shards of a start that failed, which frees the directory and the ports. A panic replaces `error`.
fn end_failed_start(threads: Vec<ShardThread>, error: StartError) -> StartError {
    let ended = (0..).zip(threads).map(|(shard, thread)| (shard, thread.join()));
    let panicked = ended.filter_map(|(shard, result)| Some((shard, result.err()?.message))).last();
    panicked.map_or(error, |(shard, message)| {
        let reason = format!("it panicked while it recovered: {message}");
        StartError::Recovery { shard, reason, corrupt: false }
    })
}

/// What the shards of a node share and are started with.
pub(crate) struct Prepared {
    pub(crate) identity: Identity,
    pub(crate) directory: Arc<Directory>,
    data_dir: Arc<SharedDataDir>,
    pub(crate) shards: u16,
    peer: SocketAddr,
    tls: Tls,
    fronts: Fronts,
}

impl Prepared {
    /// From the settings and the opened data directory.
    #[cfg(feature = "simulation")]
    pub(crate) fn new(
        builder: &Builder,
        data_dir: DataDir,
        addresses: Arc<Addresses>,
    ) -> Result<Prepared, StartError> {
        let credentials = Credentials::read(&builder.options).map_err(StartError::Settings)?;
        Prepared::with(builder, credentials, data_dir, addresses)
    }

    /// From the settings, what their files hold, and the opened data directory.
    fn with(
        builder: &Builder,
        credentials: Credentials,
        data_dir: DataDir,
        addresses: Arc<Addresses>,
    ) -> Result<Prepared, StartError> {
        let peer = listening(builder, &addresses)?;
        let own = addresses.as_listed(builder.node()).ok_or_else(|| not_listed(builder))?;
        let identity = data_dir.identity().clone();
        let shards = u16::try_from(identity.shards)
            .map_err(|_| StartError::Settings("shards: at most 65535".into()))?;
        let (placement, setup) = (Placement { shards, groups: identity.groups }, &builder.protocol.setup);
        let passwords = data_dir.passwords(setup).map_err(|error| StartError::DataDir(error.to_string()))?;
        let directory = Arc::new(Directory::new(
            builder.node(),
            placement,
            addresses,
            credentials.access(builder.options.insecure, setup, passwords),
        ));
        directory.raise_level(identity.level);
        directory.nodes.learn(own_facts(builder, &identity, &own, shards)?);
        let data_dir = Arc::new(SharedDataDir::new(data_dir));
        let fronts = (builder.protocol.fronts)(&directory);
        Ok(Prepared { fronts, identity, directory, data_dir, shards, peer, tls: credentials.tls })
    }

    /// What `shard` is told.
    pub(crate) fn settings(&self, shard: u16, builder: &Builder, randomness: [u8; 24]) -> ShardSettings {
        let (directory, data_dir) = (Arc::clone(&self.directory), Arc::clone(&self.data_dir));
        let settings =
            builder.shard_settings(shard, &self.identity, (directory, &self.fronts), data_dir, randomness);
        ShardSettings { tls: self.tls.clone(), ..settings }
    }
}

/// Opens the node's directory for a start.
pub(crate) fn open_data_dir(builder: &Builder, random: Random<'_>) -> Result<DataDir, StartError> {
    let listed = builder.listed()?;
    if !listed.iter().any(|(node, _)| *node == builder.node()) {
        return Err(not_listed(builder));
    }
    // For people to read: the file takes no names.
    let written = |address: &Address| {
        let ip = address.host().parse().unwrap_or(IpAddr::from([0, 0, 0, 0]));
        SocketAddr::new(ip, address.port())
    };
    let wanted = Wanted {
        node: builder.node(),
        shards: builder.options.shards,
        groups: builder
            .options
            .groups
            .or_else(|| builder.groups_if_new.filter(|_| crate::node::is_new(&builder.options.data))),
        cluster: listed.iter().map(|(node, address)| (*node, written(address))).collect(),
        supports: builder.supports,
    };
    let unusable = |error: crate::node::DataDirError| match error.is_passing() {
        true => runtime::StartError::DataDir(format!(
            "{error}: make room there, or raise the limit, and start again"
        ))
        .into(),
        false => StartError::DataDir(error.to_string()),
    };
    builder.machine.check(&builder.options.data).map_err(unusable)?;
    let mut data_dir = DataDir::open_with(&builder.options.data, wanted, random).map_err(unusable)?;
    keep_lease_promise(&mut data_dir, builder.options.lease_reads).map_err(unusable)?;
    Ok(data_dir)
}

/// A node that runs with lease reads promises leaders not to elect others for a while, and must keep its word across a
/// restart. While it runs with them its cores do (they vote late after a start), and a marker says so to later starts:
/// the first one without them waits as long before anything of it can vote, then forgets the promise.
fn keep_lease_promise(data_dir: &mut DataDir, lease_reads: bool) -> Result<(), crate::node::DataDirError> {
    if lease_reads {
        return data_dir.promise_leases();
    }
    if data_dir.has_promised_leases() {
        tracing::info!("lease reads are off: waiting until leases of before have ended");
        std::thread::sleep(ELECTION_TIMEOUT_MIN);
        data_dir.forget_leases()?;
    }
    Ok(())
}

/// All addresses of this host that a setting names, at least one if it is given.
fn resolved(name: &str, address: Option<&Endpoint>) -> Result<Vec<SocketAddr>, StartError> {
    let Some(address) = address else { return Ok(Vec::new()) };
    address.resolve_all().map_err(|error| StartError::Settings(format!("{name}: {address}: {error}")))
}

/// Where this node's shard 0 listens for peers.
fn listening(builder: &Builder, addresses: &Addresses) -> Result<SocketAddr, StartError> {
    if let Some(address) = resolved("peer_listen", builder.options.peer_listen.as_ref())?.first() {
        return Ok(*address);
    }
    let (address, elsewhere) = addresses.listening().ok_or_else(|| not_listed(builder))?;
    if let Some(reason) = elsewhere {
        tracing::warn!("{reason}: peers are awaited at {address}; --peer-listen says where else");
    }
    Ok(address)
}

fn not_listed(builder: &Builder) -> StartError {
    let node = builder.options.node;
    StartError::Settings(format!("node {node} is not in the cluster list: add its own peer address"))
}

fn own_facts(
    builder: &Builder,
    identity: &Identity,
    peer: &Address,
    shards: u16,
) -> Result<NodeFacts, StartError> {
    let (advertise, client) =
        (&builder.options.advertise, resolved("client", builder.options.client.as_ref())?);
    let (client_host, client_port) = match (advertise, client.first()) {
        (_, None) => (advertise.clone().unwrap_or_default(), 0),
        (None, Some(client)) => (client.ip().to_string(), client.port()),
        (Some(text), Some(client)) => advertised(text, client.port())?,
    };
    Ok(NodeFacts {
        node: builder.node(),
        incarnation: identity.incarnation.0,
        peer_host: peer.host().to_owned(),
        client_host,
        client_port,
        peer_port: peer.port(),
        shards,
    })
}

/// What clients are told: `host`, or `host:port`.
fn advertised(text: &str, port: u16) -> Result<(String, u16), StartError> {
    let host = text.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(text);
    let has_port = host.contains(':') && host.parse::<IpAddr>().is_err();
    let address = if has_port { text.parse() } else { Address::new(host, port) };
    let address =
        address.map_err(|error| StartError::Settings(format!("the advertised address: {error}")))?;
    Ok((address.host().to_owned(), address.port()))
}

/// Where the shard of `settings` keeps its data.
pub(crate) fn places(
    builder: &Builder,
    identity: &Identity,
    settings: &ShardSettings,
    shards: u16,
) -> Places {
    let shard = settings.shard;
    let defaults = raftlog::Options::new(identity.store, u32::from(shard), u32::from(shards));
    let small_part = usize::try_from(builder.segment_bytes / 64).unwrap_or(usize::MAX);
    let log_options = raftlog::Options {
        heals: settings.data_dir.has_peers(),
        segment_bytes: builder.segment_bytes,
        early_bytes: defaults.early_bytes.min(small_part),
        cap_bytes: builder.log_bytes_max,
        cache_bytes_max: builder.budget(shards).cache_bytes,
        scrub_every: builder.options.scrub_every,
        seed: settings.seed.rotate_left(32) ^ u64::from(shard),
        ..defaults
    };
    let log_dir = settings.data_dir.shard_dir(u32::from(shard)).join("log");
    let (snapshots_dir, serving) = (settings.snapshots_dir.clone(), builder.serving(shards));
    Places { shard, log_dir, log_options, snapshots_dir, serving }
}

fn serve_pages(address: SocketAddr, directory: &Arc<Directory>) -> Result<Pages, StartError> {
    let pages = Pages::serve(listen(address, 0, "pages")?, Arc::clone(directory));
    pages.map_err(|source| StartError::Bind { address, purpose: "pages", shard: 0, source })
}

/// Where a shard serves clients: at its first address, or not at all, and at as many of the others as it can have.
fn listen_for_clients(addresses: &[SocketAddr], shard: u16) -> Result<Vec<TcpListener>, StartError> {
    let mut listeners = Vec::new();
    for base in addresses {
        match listen(*base, shard, "clients") {
            Ok(listener) => listeners.push(listener),
            Err(error) if listeners.is_empty() => return Err(error),
            Err(error) => {
                tracing::info!("{error}: clients are served at {} only", addresses[0])
            }
        }
    }
    Ok(listeners)
}

fn listen(base: SocketAddr, shard: u16, purpose: &'static str) -> Result<TcpListener, StartError> {
    let port = base.port().checked_add(shard);
    let port = port.ok_or_else(|| {
        StartError::Settings(format!("{purpose}: port {} + shard {shard} is no port", base.port()))
    })?;
    let address = SocketAddr::new(base.ip(), port);
    let deadline = Instant::now() + REBIND_FOR;
    loop {
        match runtime::bind(address) {
            Ok(listener) => return Ok(listener),
            // The kernel takes a killed process's ring apart after the process is gone, and its listeners with
            // it. The directory's lock is ours, so that process was an earlier start of this node.
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::park_timeout(Duration::from_millis(20));
            }
            Err(source) => return Err(StartError::Bind { address, purpose, shard, source }),
        }
    }
}

/// How long a start waits for an address that an earlier, killed start still holds.
const REBIND_FOR: Duration = Duration::from_secs(3);

/// The core of a shard, where a node has a shard for each of `cpus`. Otherwise the kernel spreads them: nodes that share a machine would all
/// begin with its first cores.
fn cpu_for(shard: u16, shards: u16, cpus: &[usize]) -> Option<usize> {
    (shards > 1 && usize::from(shards) == cpus.len()).then(|| cpus[usize::from(shard)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_has_the_whole_machine_ties_its_shards_to_cores() {
        assert_eq!([0, 1].map(|shard| cpu_for(shard, 2, &[4, 6])), [Some(4), Some(6)]);
        assert_eq!([0, 1].map(|shard| cpu_for(shard, 2, &[0, 1, 2, 3])), [None; 2]);
        assert_eq!(cpu_for(0, 1, &[0]), None);
    }
}

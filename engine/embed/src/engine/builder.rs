//! The settings of an engine: the builder is the configuration.

use std::any::TypeId;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use net::slot::Redirect;
use raft::GroupId;

use crate::engine::{Engine, in_thread};
use node::balance::Wish;
use node::base::address::Peer;
use node::base::error::StartError;
use node::base::fatal::Fatal;
use node::compat::StateMachine;
use node::data_dir::MachineId;
use node::options::budget::MAPPED_BYTES_MIN;
use node::options::{Mib, Options, Secret};
use node::start::Config;

/// Everything an engine is started with. Made by [`Engine::embedded`] or [`Engine::builder`].
#[derive(Clone)]
pub struct Builder {
    config: Config,
}

impl std::fmt::Debug for Builder {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Builder").field("options", &self.config.options).finish_non_exhaustive()
    }
}

impl From<Options> for Builder {
    fn from(options: Options) -> Builder {
        let config = Config::from(options);
        #[cfg(feature = "redis")]
        let config = config.with_protocol(server::protocol());
        Builder { config }
    }
}

#[doc(hidden)]
impl AsRef<Config> for Builder {
    fn as_ref(&self) -> &Config {
        &self.config
    }
}

impl Builder {
    pub(crate) fn new(node: u16, data: PathBuf) -> Builder {
        Builder::from(Options { node, data, ..Options::default() })
    }

    pub(crate) fn guest(node: u16, data: PathBuf) -> Builder {
        let mut builder = Builder::new(node, data);
        builder.config.shares_process = true;
        builder
    }

    /// Node 1 without peers. Its address only fills the list of members, and the first start with a real one replaces it.
    pub(crate) fn solitary(data: PathBuf) -> Builder {
        let mut builder = Builder::guest(1, data).peer(1, ([127, 0, 0, 1], 1).into());
        builder.config.is_solitary = true;
        builder
    }

    /// Keeps the first error of a setting for the start.
    fn checked<T>(&mut self, name: &str, value: Result<T, impl std::fmt::Display>) -> Option<T> {
        value.map_err(|problem| self.config.wrong.get_or_insert_with(|| format!("{name}: {problem}"))).ok()
    }

    /// Adds the nodes of a list such as `1=10.0.0.1:7101,2=db-2:7101`, as [`Builder::peer_named`] does.
    #[must_use]
    pub fn peers(mut self, list: &str) -> Builder {
        for text in list.split(',').map(str::trim).filter(|text| !text.is_empty()) {
            let peer = self.checked(&format!("the peer {text:?}"), text.parse::<Peer>());
            self.config.options.cluster.extend(peer);
        }
        self
    }

    /// Has a new node added to the cluster of this member, given as `HOST:PORT` of its peers. The node needs only its own address beside that.
    /// Later starts refuse a member of another cluster, and learn changed addresses from one of their own.
    #[must_use]
    pub fn join(mut self, member: &str) -> Builder {
        self.config.options.join = self.checked(&format!("the member {member:?}"), member.parse());
        self
    }

    /// The secret that the nodes prove to each other, of 16 characters or more. Their traffic is encrypted then.
    #[must_use]
    pub fn secret(mut self, secret: impl Into<String>) -> Builder {
        self.config.options.secret = self.checked("the secret", Secret::new(secret));
        self
    }

    /// The password of the client port and the pages. The cluster keeps the first one that a node gives it,
    /// until that node starts with another.
    #[must_use]
    pub fn password(mut self, password: impl Into<String>) -> Builder {
        self.config.options.password = self.checked("the password", Secret::new(password));
        self
    }

    /// Lets other hosts be peers without a secret, and clients without a password: for a network that only trusted programs reach.
    #[must_use]
    pub fn insecure(mut self) -> Builder {
        self.config.options.insecure = true;
        self
    }

    /// Fills an empty data directory from a [backup](Engine::backup), or from the directory of a stopped node whose cluster has
    /// lost its majority. The node founds a new cluster alone: list only itself, and [add](Engine::add_member) the others with
    /// empty directories. Later starts on that directory ignore this setting.
    #[must_use]
    pub fn restore_from(mut self, source: impl Into<PathBuf>) -> Builder {
        self.config.restore_from = Some(source.into());
        self
    }

    /// Changes [`Options`]: every setting of `ringraft serve` is there, also those that have no method here.
    #[must_use]
    pub fn options(mut self, change: impl FnOnce(&mut Options)) -> Builder {
        change(&mut self.config.options);
        self
    }

    /// Adds a node of the cluster: its number and where its shard 0 listens for peers (shard k listens on
    /// port + k). Name every node, this one included, the same on all of them; after the cluster has formed
    /// the list only names the nodes to ask first.
    #[must_use]
    pub fn peer(mut self, node: u16, address: SocketAddr) -> Builder {
        self.config.options.cluster.push(Peer { node, address: address.into() });
        self
    }

    /// [`Builder::peer`] with a name, as `host:port`. It is looked up at the start and again whenever its node is not reached, so the
    /// node may move; a name that does not resolve yet does not prevent a start.
    #[must_use]
    pub fn peer_named(mut self, node: u16, address: impl Into<String>) -> Builder {
        let text = address.into();
        let address = self.checked(&format!("the peer address of node {node}, {text:?}"), text.parse());
        self.config.options.cluster.extend(address.map(|address| Peer { node, address }));
        self
    }

    /// Where this node's shard 0 listens for peers (shard k at port + k), if that is not where they reach it: behind a
    /// translation of addresses, or at a wildcard address.
    #[must_use]
    pub fn peer_listen(mut self, address: SocketAddr) -> Builder {
        self.config.options.peer_listen = Some(address.into());
        self
    }

    /// The resolver that looks names up, in place of the operating system.
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    #[must_use]
    pub fn names(mut self, names: Arc<dyn node::address_book::Names>) -> Builder {
        self.config.names = names;
        self
    }

    /// Serves clients and the `ringraft` tools at `address`. With `Kv` machines the clients speak Redis. With
    /// any other machine they are [`Client`](crate::Client)s, and an address that other hosts reach needs a
    /// [password](Builder::password) or [`Builder::insecure`].
    #[must_use]
    pub fn client(mut self, address: SocketAddr) -> Builder {
        self.config.options.client = Some(address.into());
        self
    }

    /// Serves pages about this node at `address`: `/` for people, `/metrics` for Prometheus, `/healthz` and `/readyz` for a supervisor that starts and
    /// stops it, `/status` as JSON. All but the probes demand the login and the TLS that clients need.
    #[must_use]
    pub fn http(mut self, address: SocketAddr) -> Builder {
        self.config.options.http = Some(address.into());
        self
    }

    /// The host name or address that clients are told to connect to, `host` or `host:port`; needed when the
    /// client address is a wildcard, or not the one that clients reach.
    #[must_use]
    pub fn advertise(mut self, host: impl Into<String>) -> Builder {
        self.config.options.advertise = Some(host.into());
        self
    }

    /// How many shards (threads) this node has: stored at the first start, then used when not given. From feature level 3
    /// on, a start with another number moves the groups to their new shards first. Default: the cores this process may use, or one for [`Engine::embedded`].
    #[must_use]
    pub fn shards(mut self, shards: u16) -> Builder {
        self.config.options.shards = Some(shards.into());
        self
    }

    /// The default number of groups of a new cluster. A node that is to join an older one ends with [`Fatal::OtherGroups`](crate::Fatal)
    /// if that has another number, and has it from the next start on.
    #[doc(hidden)]
    #[must_use]
    pub fn groups_if_new(mut self, groups: u32) -> Builder {
        self.config.groups_if_new = Some(groups);
        self
    }

    /// Lets the groups of [`Builder::start_kv`] split and merge by themselves, if all nodes say so. The program must then find the group of a
    /// key by [`Engine::group_of_slot`].
    #[must_use]
    pub fn balance(self) -> Builder {
        self.wish(Wish::Balance)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn wish(mut self, wish: Wish) -> Builder {
        self.config.wish = wish;
        self
    }

    #[doc(hidden)]
    #[must_use]
    pub fn default_replicas(mut self) -> Builder {
        self.config.has_default_replicas = true;
        self
    }

    /// How many groups the cluster begins with: stored at the first start. Default: 16, and at least
    /// one for every shard of every node; or one for [`Engine::embedded`].
    #[must_use]
    pub fn groups(mut self, groups: u32) -> Builder {
        self.config.options.groups = Some(groups);
        self
    }

    /// How Redis clients are led to the right node.
    #[must_use]
    pub fn redirect(mut self, redirect: Redirect) -> Builder {
        self.config.options.redirect = redirect;
        self
    }

    /// The size of one log segment file: a multiple of 4096, from 32 KiB to 1 GiB. Default 64 MiB; the first files of a new log
    /// are smaller. Choose one that holds your longest command: the shard's log waits while it makes a file for a longer one, and
    /// counts that file as one segment in [`Builder::log_bytes_max`].
    #[must_use]
    pub fn segment_bytes(mut self, bytes: u64) -> Builder {
        self.config.segment_bytes = bytes;
        self
    }

    /// The disk space the log of one shard may take at most: at least four segments. Default 4 GiB.
    #[must_use]
    pub fn log_bytes_max(mut self, bytes: u64) -> Builder {
        self.config.log_bytes_max = bytes;
        self
    }

    /// A shard saves its groups' states once this many bytes of log were written since: what a restart
    /// replays at most. Default 256 MiB, and less where the process may use less than about 6 GiB of memory for each shard.
    #[must_use]
    pub fn snapshot_after_bytes(mut self, bytes: u64) -> Builder {
        self.config.options.snapshot_after_mib = Some(Mib::from_bytes(bytes));
        self
    }

    /// While others are served, a shard's saves move no more than this in a second, or than twice what its log writes if that is
    /// more: less for steadier answers, more for shorter logs. There is no limit while no client is served, and once the next save is due
    /// before this one is through. At least 1; default 8 MiB.
    #[must_use]
    pub fn save_bytes_per_second(mut self, bytes: u64) -> Builder {
        self.config.options.save_mib_per_second = Mib::from_bytes(bytes);
        self
    }

    /// While others are served, a shard sends snapshots to nodes that lack them no faster than this, or than four times
    /// what its log writes if that is more: less for steadier answers, more for nodes that are back sooner. While no client is served it
    /// sends 256 MiB a second. At least 1. By default the pace is 8 MiB or more, as the latency of the requests allows.
    #[must_use]
    pub fn transfer_bytes_per_second(mut self, bytes: u64) -> Builder {
        self.config.options.transfer_mib_per_second = Mib::from_bytes(bytes);
        self.config.options.transfer_max_mib_per_second = Some(Mib::from_bytes(bytes));
        self
    }

    /// Memory of this node for the keys of [`start_kv`](Builder::start_kv) that are saved, in even parts for its groups: what is more
    /// is read where it lies in the snapshot files. What was written since the last save comes on top. Default 1 GiB, or
    /// a quarter of what the process may use if that is less.
    #[must_use]
    pub fn state_bytes_max(mut self, bytes: u64) -> Builder {
        self.config.options.state_memory_mib = Some(Mib::from_bytes(bytes));
        self
    }

    /// How much of its snapshot files this node keeps in memory, to read them without a disk, in even parts for its shards. It is
    /// page cache, mapped: what is read most stays, and the system takes back what it cannot spare. Reads of what is not there
    /// wait for it, and other requests do not. At least 64 MiB. Default: half of the memory that the process may use.
    #[must_use]
    pub fn mapped_bytes_max(mut self, bytes: u64) -> Builder {
        self.config.options.mapped_memory_mib = Some(Mib::from_bytes(bytes.max(MAPPED_BYTES_MIN)));
        self
    }

    /// Where all snapshot files of a shard are not larger than this, a start reads and checks them whole, which takes about a second
    /// for each GiB, and heals what is damaged in them before it serves. Others are served at once and looked at block by block:
    /// damage that is found then ends the node, and the start after that heals. Default 128 MiB.
    #[must_use]
    pub fn checked_at_start_bytes(mut self, bytes: u64) -> Builder {
        self.config.options.check_at_start_mib = Mib::from_bytes(bytes);
        self
    }

    /// A node of an older release, as far as that shows: one that supports no newer feature level.
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    #[must_use]
    pub fn supports(mut self, level: node::base::level::Level) -> Builder {
        self.config.supports = level;
        self
    }

    /// However little of each shard's snapshot files is kept in memory, and read and checked whole at a start.
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    #[must_use]
    pub fn serving_bytes(mut self, mapped_bytes_max: u64, checked_at_start_bytes: u64) -> Builder {
        self.config.options.mapped_memory_mib = Some(Mib::from_bytes(mapped_bytes_max));
        self.config.options.check_at_start_mib = Mib::from_bytes(checked_at_start_bytes);
        self
    }

    /// However little may be applied without a save.
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    #[must_use]
    pub fn unsaved_bytes_max(mut self, bytes: u64) -> Builder {
        self.config.unsaved_bytes_max = Some(bytes);
        self
    }

    /// All that a log holds is read and verified at this interval, at 4 MiB a second for each shard, so that rot is found while other
    /// nodes can mend it. The first time comes after a 24th of it. Default 24 h.
    #[must_use]
    pub fn scrub_every(mut self, every: Duration) -> Builder {
        self.config.options.scrub_every = every;
        self
    }

    /// How long a request may wait while its group has no leader or makes no progress. Default 2 s: over one election.
    #[must_use]
    pub fn deadline(mut self, deadline: Duration) -> Builder {
        self.config.options.deadline = deadline;
        self
    }

    /// Leaders answer reads by lease: without asking a quorum, for 0.8 s after a quorum last answered (Raft thesis
    /// 6.4.1). Reads stay linearizable as long as no node's clock runs more than 20 % faster or slower than another's.
    /// Give it on all nodes: a leader counts only followers that promise to elect no other leader meanwhile. A node that has
    /// promised keeps its word after a restart too: it waits 1 s before it votes, also at the first start without.
    /// Default off.
    #[must_use]
    pub fn lease_reads(mut self, lease_reads: bool) -> Builder {
        self.config.options.lease_reads = lease_reads;
        self
    }

    /// Called once when the node cannot go on, in place of the default, which says why and aborts the
    /// process unless the node was removed. All shards are silent by then, and handles answer `Dead`.
    #[must_use]
    pub fn on_fatal(mut self, hook: impl Fn(&Fatal) + Send + Sync + 'static) -> Builder {
        self.config.fatal = Arc::new(hook);
        self
    }

    /// Whether the commands of a Redis client's pipeline take effect in their order across groups: `--pipeline-order`.
    #[must_use]
    pub fn pipeline_order(mut self, is_kept: bool) -> Builder {
        self.config.options.pipeline_order = Some(is_kept);
        self
    }

    /// The groups are machines of this type.
    #[doc(hidden)]
    #[must_use]
    pub fn of_machine<S: StateMachine>(mut self) -> Builder {
        self.config.machine = MachineId { name: S::name().to_owned(), version: S::version(), first: None };
        self.config.has_versions = S::is_ordered();
        if !is_kv::<S>() {
            self.config.protocol.fronts = crate::port::fronts;
        }
        self
    }

    /// Refuses the settings of a client port that a program's machine cannot serve, or not safely.
    fn check_port(&self) -> Result<(), String> {
        let options @ Options { client, sentinel, password, password_file, insecure, .. } =
            &self.config.options;
        let is_open =
            password.is_none() && password_file.is_none() && !insecure && !options.demands_certificates();
        match (client, sentinel) {
            (_, Some(sentinel)) => {
                Err(format!("sentinel {sentinel}: only the key-value machine serves clients of Redis"))
            }
            (Some(client), _) if is_open && !client.is_loopback() => Err(format!(
                "client {client} can be reached from other hosts, and whoever reaches it could change the data and the members: give \
                 all nodes the same Builder::password, or keep the address behind a firewall and call Builder::insecure"
            )),
            _ => Ok(()),
        }
    }

    /// Opens the data directory, recovers, listens, and returns once this node has recovered, with or
    /// without a quorum. `factory` makes each group's machine, on the shard that owns the group.
    ///
    /// It blocks the calling thread meanwhile, for seconds where there is much in the log, and says through `tracing` each second
    /// how far it is: a task calls [`Builder::start_async`]. [`Engine::ready`] waits for the groups.
    ///
    /// # Errors
    /// See [`StartError`]; nothing that existed was changed when settings or the directory are refused.
    pub fn start<S: StateMachine>(
        self,
        factory: impl Fn(GroupId) -> S + Send + Sync + 'static,
    ) -> Result<Engine, StartError> {
        if !is_kv::<S>() {
            self.check_port().map_err(StartError::Settings)?;
        }
        Engine::start(
            self.of_machine::<S>().config,
            Box::new(|_, _| Arc::new(move |group| Box::new(factory(group)).into_app())),
        )
    }

    /// [`Builder::start`] for tasks. The start begins at once, on a thread of its own.
    ///
    /// # Errors
    /// As [`Builder::start`].
    pub fn start_async<S: StateMachine>(
        self,
        factory: impl Fn(GroupId) -> S + Send + Sync + 'static,
    ) -> impl Future<Output = Result<Engine, StartError>> + Send {
        in_thread("ringraft-start", move || self.start(factory))
    }

    /// [`Builder::start`] with the key-value machine in every group: what `ringraft serve` runs.
    ///
    /// # Errors
    /// As [`Builder::start`].
    #[cfg(feature = "redis")]
    pub fn start_kv(self) -> Result<Engine, StartError> {
        use server::kv::{Kv, SlotMap};
        Engine::start(
            self.of_machine::<Kv>().config,
            Box::new(|groups, state_bytes_max| {
                let slots =
                    SlotMap::new(u16::try_from(groups).expect("the data directory bounds the groups"));
                let bytes_max = state_bytes_max / u64::from(groups.max(1));
                Arc::new(move |group| Box::new(Kv::with_memory(slots.slots(group), bytes_max)))
            }),
        )
    }
}

/// Whether `S` is the machine that knows Redis's commands.
fn is_kv<S: 'static>() -> bool {
    #[cfg(feature = "redis")]
    let kv = Some(TypeId::of::<server::kv::Kv>());
    #[cfg(not(feature = "redis"))]
    let kv = None;
    kv == Some(TypeId::of::<S>())
}

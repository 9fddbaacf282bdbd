//! The configuration of a node, and the settings that its shards get from it.

use std::sync::Arc;

use net::forming::FOUNDERS_MAX;
use net::slot::Redirect;
use raft::NodeId;
use runtime::Limits;

use crate::address_book::{Names, SystemNames};
use crate::balance::Wish;
use crate::base::address::Peer;
use crate::base::error::StartError;
use crate::base::fatal::{FatalHook, abort_hook};
use crate::base::level::Level;
use crate::data_dir::{Identity, MachineId, Restoring, is_new, shards_of};
use crate::directory::Directory;
use crate::options::budget::Budget;
use crate::options::{BUILDER, Given, Options};
use crate::shard::front::Protocol;
use crate::shard::settings::{ShardSettings, SharedDataDir};
use crate::shard::store::ServingLimits;
use crate::tls::Tls;

/// The default size of a log's files.
const SEGMENT_BYTES: u64 = 64 << 20;
/// That of a node with little memory, which flushes often: the whole MiB that hold the longest entry.
const LEAN_SEGMENT_BYTES: u64 =
    (raft::COMMAND_BYTES_MAX as u64 + SEGMENT_SLACK_BYTES).next_multiple_of(1 << 20);
/// The part of a segment that its longest entry leaves for headers.
const SEGMENT_SLACK_BYTES: u64 = 16 << 10;
const LITTLE_MEMORY_BYTES: u64 = 512 << 20;

/// Everything that a node is started with.
#[derive(Clone)]
pub struct Config {
    /// The settings of `ringraft serve`.
    pub options: Options,
    /// The error of a setting that could not be parsed.
    pub wrong: Option<String>,
    /// The machine of the data groups.
    pub machine: MachineId,
    /// Its version stands in the log.
    pub has_versions: bool,
    /// The node shares its process: a new one has one shard and one group, no shard is tied to a core, and peers on other hosts
    /// need a secret.
    pub shares_process: bool,
    /// The node is the only one of its cluster, and does not listen at its peer address.
    pub is_solitary: bool,
    /// The backup or stopped node that a new directory is made from.
    pub restore_from: Option<std::path::PathBuf>,
    /// Looks the names of peers up.
    pub names: Arc<dyn Names>,
    /// The size of a segment of the log.
    pub segment_bytes: u64,
    /// The limit of each shard's log.
    pub log_bytes_max: u64,
    /// The process's memory limit; `u64::MAX` until the limit has been read.
    memory_bytes: u64,
    /// The most that a shard applies without a checkpoint, in place of the budget's.
    pub unsaved_bytes_max: Option<u64>,
    /// The default number of groups of a new cluster. A cluster that has formed keeps its own number.
    pub groups_if_new: Option<u32>,
    /// Whether the groups should split and merge by themselves.
    pub wish: Wish,
    /// A new cluster gets the default number of replicas, unless the options name one.
    pub has_default_replicas: bool,
    /// The newest feature level that the node supports.
    pub supports: Level,
    /// Called when the node cannot go on.
    pub fatal: FatalHook,
    /// The protocol of the node's clients.
    pub protocol: Protocol,
}

impl From<Options> for Config {
    fn from(options: Options) -> Config {
        Config {
            options,
            wrong: None,
            machine: MachineId { name: String::new(), version: 0, first: None },
            has_versions: false,
            shares_process: false,
            is_solitary: false,
            restore_from: None,
            names: Arc::new(SystemNames),
            segment_bytes: SEGMENT_BYTES,
            log_bytes_max: 4 << 30,
            memory_bytes: u64::MAX,
            unsaved_bytes_max: None,
            groups_if_new: None,
            wish: Wish::Silence,
            has_default_replicas: false,
            supports: Level::NEWEST,
            fatal: abort_hook(),
            protocol: Protocol::default(),
        }
    }
}

impl Config {
    /// Sets the protocol of the node's clients.
    pub fn with_protocol(self, protocol: Protocol) -> Config {
        Config { protocol, ..self }
    }

    /// This node.
    pub(crate) fn node(&self) -> NodeId {
        NodeId(self.options.node)
    }

    /// The number of shards, if the settings decide it.
    pub(crate) fn shards(&self) -> Option<u32> {
        let is_new = || {
            is_new(&self.options.data)
                || matches!(Restoring::read(&self.options.data), Ok(Some(Restoring::Begun)))
        };
        self.options.shards.or_else(|| (self.shares_process && is_new()).then_some(1))
    }

    /// The number of groups, if the settings decide it.
    pub(crate) fn groups(&self) -> Option<u32> {
        let if_new = self.groups_if_new.or(self.shares_process.then_some(1));
        self.options.groups.or_else(|| if_new.filter(|_| is_new(&self.options.data)))
    }

    /// The nodes of the cluster with their addresses as they were given. Of a long list these are the founders, and this node in place of the last.
    pub(crate) fn listed(&self) -> Result<Vec<(NodeId, net::handshake::Address)>, StartError> {
        let mut listed = Vec::new();
        for Peer { node, address } in &self.options.cluster {
            let wire = net::handshake::Address::new(&address.host, address.port);
            let wrong = |error| StartError::Settings(format!("the peer address of node {node}: {error}"));
            listed.push((NodeId(*node), wire.map_err(wrong)?));
        }
        listed.sort_by_key(|(node, _)| *node);
        if let Some(own) =
            listed.iter().position(|(node, _)| *node == self.node()).filter(|own| *own >= FOUNDERS_MAX)
        {
            listed.swap(FOUNDERS_MAX - 1, own);
        }
        listed.truncate(FOUNDERS_MAX);
        Ok(listed)
    }

    /// Reads the limits of this process, and logs how its shards divide them.
    pub(crate) fn fit(&mut self, shards: u16) {
        let limits = Limits::of_process();
        self.memory_bytes = limits.memory_bytes;
        self.budget(shards).tell(&limits, shards);
    }

    /// How the shards divide the memory.
    pub(crate) fn budget(&self, shards: u16) -> Budget {
        let budget = Budget::new(self.memory_bytes, shards, &self.options);
        Budget { unsaved_bytes: self.unsaved_bytes_max.unwrap_or(budget.unsaved_bytes), ..budget }
    }

    /// The settings of one shard. `randomness` gives its seed, and the id of a cluster that it may found.
    pub(crate) fn shard_settings(
        &self,
        shard: u16,
        identity: &Identity,
        directory: Arc<Directory>,
        data_dir: Arc<SharedDataDir>,
        randomness: [u8; 24],
    ) -> ShardSettings {
        let (seed, candidate) = randomness.split_first_chunk::<8>().expect("24 bytes");
        let candidate = candidate.first_chunk::<16>().expect("24 bytes");
        let budget = self.budget(directory.placement.shards);
        ShardSettings {
            shard,
            node: self.node(),
            incarnation: identity.incarnation.0,
            boot: data_dir.boot(),
            options: Arc::new(self.options.clone()),
            deadline_us: u64::try_from(self.options.deadline.as_micros()).unwrap_or(u64::MAX),
            entry_bytes_max: usize::try_from(self.segment_bytes().saturating_sub(SEGMENT_SLACK_BYTES))
                .unwrap_or(usize::MAX)
                .min(crate::request::origin::REQUEST_BYTES_MAX),
            fetches_ahead: true,
            extract_bytes_min: budget.snapshot_after_bytes / 4,
            units_per_look: runtime::pulse::UNITS_PER_LOOK,
            memory_bytes: budget.memory_bytes,
            snapshot_after_bytes: budget.snapshot_after_bytes,
            unsaved_bytes_max: budget.unsaved_bytes,
            is_unsaved_fixed: self.unsaved_bytes_max.is_some(),
            small_file_bytes: self.segment_bytes,
            log_bytes_max: self.log_bytes_max,
            store: identity.store,
            snapshots_dir: data_dir.shard_dir(u32::from(shard)).join("snapshots"),
            directory,
            tls: Tls::default(),
            data_dir,
            seed: u64::from_le_bytes(*seed),
            cluster_candidate: *candidate,
            resharded_after: crate::data_dir::resharded_after(&self.options.data),
            guesses_groups: self.options.groups.is_none() && self.groups_if_new.is_some(),
            wish: self.wish,
            has_default_replicas: self.has_default_replicas || self.options.cluster.len() > FOUNDERS_MAX,
            supports: self.supports,
            born: identity.born,
            prepared: identity.prepared,
        }
    }

    /// Refuses settings that cannot work; nothing is touched.
    pub(crate) fn check(&self) -> Result<(), StartError> {
        if let Some(wrong) = &self.wrong {
            return Err(StartError::Settings(wrong.clone()));
        }
        let options = &self.options;
        if self.is_solitary
            && matches!(Identity::read(&options.data), Ok(Some(identity)) if identity.cluster.is_some())
            && crate::data_dir::has_peers(&options.data)
        {
            return Err(StartError::DataDir(format!(
                "{} is one node of a cluster of several: start it with Engine::embedded and its peers",
                options.data.display()
            )));
        }
        let given = Given {
            options,
            names: BUILDER,
            // A client whose requests are passed on needs only the address that it has found.
            is_advertised: options.advertise.is_some() || options.redirect == Redirect::Proxy,
            shards: shards_of(&options.data, self.shards()),
        };
        given.check().map_err(StartError::Settings)?;
        options.check_reach("Builder::secret", "call Builder::insecure").map_err(StartError::Settings)?;
        let log = raftlog::Options {
            segment_bytes: self.segment_bytes,
            cap_bytes: self.log_bytes_max,
            ..raftlog::Options::new([0; 16], 0, 1)
        };
        log.check().map_err(|error| StartError::Settings(error.to_string()))
    }

    /// The limits for the bytes of snapshot files that each shard maps, and checks at a start.
    pub(crate) fn serving(&self, shards: u16) -> ServingLimits {
        ServingLimits {
            mapped_bytes_max: self.budget(shards).mapped_bytes / u64::from(shards.max(1)),
            checked_at_start_bytes: self.options.check_at_start_mib.bytes(),
        }
    }

    /// The size of the log's files.
    pub(crate) fn segment_bytes(&self) -> u64 {
        if self.segment_bytes == SEGMENT_BYTES && self.budget(1).memory_bytes <= LITTLE_MEMORY_BYTES {
            LEAN_SEGMENT_BYTES
        } else {
            self.segment_bytes
        }
    }
}

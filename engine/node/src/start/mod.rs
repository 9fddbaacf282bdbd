//! The start of a node: from its [`Config`] to its data directory, its shards' shared state and their threads.

mod config;
pub mod joining;
mod recovering;
pub(crate) mod resharding;
mod restoring;
mod running;
mod unused;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use net::handshake::Address;

use crate::access::Credentials;
use crate::address_book::AddressBook;
use crate::app::Apps;
use crate::base::address::Address as Endpoint;
use crate::base::error::StartError;
use crate::base::placement::Placement;
use crate::data_dir::log_end::LogEndFile;
use crate::data_dir::{DataDir, Identity, MachineId, Provenance, Random, Wanted, past_of};
use crate::directory::claim::Trust;
use crate::directory::{Directory, MachineFacts, NodeFacts};
use crate::shard::front::Fronts;
use crate::shard::groups::Machines;
use crate::shard::opening::Places;
use crate::shard::settings::{ShardSettings, SharedDataDir};
use crate::tls::Tls;

pub use config::Config;
pub use running::Running;

/// The shared state that the shards of a node start with.
pub struct Prepared {
    pub(crate) identity: Identity,
    pub(crate) directory: Arc<Directory>,
    data_dir: Arc<SharedDataDir>,
    pub(crate) shards: u16,
    peer: SocketAddr,
    tls: Tls,
    pub(crate) fronts: Fronts,
}

impl Prepared {
    /// Builds the shared state from the settings and the opened data directory.
    pub fn new(config: &Config, data_dir: DataDir) -> Result<Prepared, StartError> {
        let credentials = Credentials::read(&config.options).map_err(StartError::Settings)?;
        Prepared::with(config, credentials, data_dir, |_| false)
    }

    /// Like `new`, with credentials that are already read. `is_marked` tells whether a process of this
    /// machine expects a member at a loopback address.
    fn with(
        config: &Config,
        credentials: Credentials,
        data_dir: DataDir,
        is_marked: fn(SocketAddr) -> bool,
    ) -> Result<Prepared, StartError> {
        let addresses = AddressBook::new(config.node(), config.listed()?, Arc::clone(&config.names));
        addresses.look_up_all();
        let peer = listening(config, &addresses)?;
        let own = addresses.as_listed(config.node()).ok_or_else(|| not_listed(config))?;
        let identity = data_dir.identity().clone();
        let shards = u16::try_from(identity.shards)
            .map_err(|_| StartError::Settings("shards: at most 65535".into()))?;
        let (placement, setup) = (Placement { shards, groups: identity.groups }, &config.protocol.setup);
        let passwords = data_dir.passwords(setup).map_err(|error| StartError::DataDir(error.to_string()))?;
        let mut directory = Directory::new(
            config.node(),
            (placement, data_dir.table()),
            addresses,
            credentials.access(&config.options.data, setup, passwords),
        );
        directory.machine = MachineFacts::new(
            &config.machine,
            config.has_versions,
            &stored_machine(config)?,
            identity.groups,
        );
        directory.tls.0 = credentials.tls.clone();
        let directory = Arc::new(directory);
        // Behind a translation of addresses, peers call at the listed one.
        let mut called_at = directory.address_book.listening().map(|(at, _)| at).into_iter().chain([peer]);
        let may_be_called =
            || !config.is_solitary && called_at.any(|at| !at.ip().is_loopback() || is_marked(at));
        directory.set_trust(first_trust(config, &data_dir, may_be_called));
        directory.raise_level(identity.level);
        directory.nodes.learn(own_facts(config, &identity, &own, shards)?);
        let data_dir = Arc::new(SharedDataDir::new(data_dir));
        let fronts = (config.protocol.fronts)(&directory);
        Ok(Prepared { fronts, identity, directory, data_dir, shards, peer, tls: credentials.tls })
    }

    /// The maker of the node's machines.
    pub(crate) fn machines(&self, config: &Config, apps: Apps) -> Machines {
        let directory = Arc::clone(&self.directory);
        let apps = Arc::new(move |group| {
            let mut app = apps(group);
            if let Some(snapshots) = directory.machine.snapshots(group) {
                app.share_versions(&directory.machine.versions);
                app.share_snapshots(&snapshots);
            }
            app
        });
        Machines { apps, setup: config.protocol.setup.clone() }
    }

    /// The settings of `shard`.
    pub fn settings(&self, shard: u16, config: &Config, randomness: [u8; 24]) -> ShardSettings {
        let (directory, data_dir) = (Arc::clone(&self.directory), Arc::clone(&self.data_dir));
        let settings = config.shard_settings(shard, &self.identity, directory, data_dir, randomness);
        ShardSettings { tls: self.tls.clone(), ..settings }
    }
}

/// The trust that a node starts with. A sole founder may have lost its disk, and the copy of a single node
/// may be older than its peers. If former peers may call such a node, it first waits for them.
fn first_trust(config: &Config, data_dir: &DataDir, may_be_called: impl FnOnce() -> bool) -> Trust {
    let (is_lone, is_in_doubt) = match data_dir.identity().cluster {
        None => (config.options.cluster.len() == 1, true),
        Some(_) => (!data_dir.has_peers(), data_dir.provenance() == Provenance::Copy),
    };
    if is_lone && data_dir.is_claimed() {
        Trust::Claimed
    } else if is_lone && is_in_doubt && may_be_called() && !runtime::mutant!("founder.waits_for_nobody") {
        Trust::OnProbation
    } else {
        Trust::Full
    }
}

/// The machine of the directory's data. A directory without data takes the program's.
fn stored_machine(config: &Config) -> Result<MachineId, StartError> {
    let (own, data) = (&config.machine, &config.options.data);
    let is_formed = || matches!(Identity::read(data), Ok(Some(identity)) if identity.cluster.is_some());
    match MachineId::read(data).map_err(|error| StartError::DataDir(error.to_string()))? {
        Some(stored) if stored.first.is_some() => Ok(stored),
        Some(stored)
            if config.has_versions
                && stored.name == own.name
                && stored.version != own.version
                && is_formed() =>
        {
            Err(StartError::DataDir(format!(
                "{} holds the data of {stored}, whose entries name no version, and this program has version {}. First run version {} \
                 with this release of ringraft on all nodes, and raise the feature level to 3 (Engine::upgrade)",
                data.display(),
                own.version,
                stored.version
            )))
        }
        _ => Ok(own.clone()),
    }
}

/// What the settings ask of the data directory.
fn wanted(config: &Config) -> Result<Wanted, StartError> {
    let listed = config.listed()?;
    if !listed.iter().any(|(node, _)| *node == config.node()) {
        return Err(not_listed(config));
    }
    // The file's list is only for people to read, and cannot hold host names.
    let written = |address: &Address| {
        let ip = address.host().parse().unwrap_or(IpAddr::from([0, 0, 0, 0]));
        SocketAddr::new(ip, address.port())
    };
    Ok(Wanted {
        node: config.node(),
        shards: config.shards(),
        groups: config.groups(),
        cluster: listed.iter().map(|(node, address)| (*node, written(address))).collect(),
        supports: config.supports,
    })
}

fn unusable(error: crate::data_dir::DataDirError) -> StartError {
    match error.is_passing() {
        true => runtime::StartError::DataDir(format!(
            "{error}: make room there, or raise the limit, and start again"
        ))
        .into(),
        false => StartError::DataDir(error.to_string()),
    }
}

/// Opens the node's directory for a start.
pub fn open_data_dir(config: &Config, random: Random<'_>) -> Result<DataDir, StartError> {
    let wanted = wanted(config)?;
    config.machine.check(&config.options.data).map_err(unusable)?;
    stored_machine(config)?;
    let mut data_dir = DataDir::open_with(&config.options.data, wanted, random).map_err(unusable)?;
    if data_dir.provenance() == Provenance::Copy && data_dir.has_peers() {
        tracing::warn!(
            "this data directory is a copy: the node votes once it has caught up with a leader, or has met all other voters. \
             At a new address, or if some of them are gone, it needs `ringraft confirm-copy --data {}`",
            config.options.data.display()
        );
    }
    keep_lease_promise(&mut data_dir, config.options.lease_reads).map_err(unusable)?;
    Ok(data_dir)
}

/// Keeps the promise of lease reads, not to elect another leader for a while, across a restart. With lease reads on,
/// the Raft cores delay their votes after a start, and a marker file is written. The first start with lease reads off
/// waits for the same time before it can vote, and then removes the marker.
fn keep_lease_promise(
    data_dir: &mut DataDir,
    lease_reads: bool,
) -> Result<(), crate::data_dir::DataDirError> {
    if lease_reads {
        return data_dir.promise_leases();
    }
    if data_dir.has_promised_leases() {
        tracing::info!("lease reads are off: waiting until leases of before have ended");
        std::thread::sleep(raft::PROMISE_MIN);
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
fn listening(config: &Config, addresses: &AddressBook) -> Result<SocketAddr, StartError> {
    if let Some(address) = resolved("peer_listen", config.options.peer_listen.as_ref())?.first() {
        return Ok(*address);
    }
    let (address, elsewhere) = addresses.listening().ok_or_else(|| not_listed(config))?;
    if let Some(reason) = elsewhere {
        tracing::warn!("{reason}: peers are awaited at {address}; --peer-listen says where else");
    }
    Ok(address)
}

fn not_listed(config: &Config) -> StartError {
    let node = config.options.node;
    StartError::Settings(format!("node {node} is not in the cluster list: add its own peer address"))
}

fn own_facts(
    config: &Config,
    identity: &Identity,
    peer: &Address,
    shards: u16,
) -> Result<NodeFacts, StartError> {
    let (advertise, client) =
        (&config.options.advertise, resolved("client", config.options.client.as_ref())?);
    let (client_host, client_port) = match (advertise, client.first()) {
        (_, None) => (advertise.clone().unwrap_or_default(), 0),
        (None, Some(client)) => (client.ip().to_string(), client.port()),
        (Some(text), Some(client)) => advertised(text, client.port())?,
    };
    Ok(NodeFacts {
        node: config.node(),
        incarnation: identity.incarnation.0,
        peer_host: peer.host().to_owned(),
        client_host,
        client_port,
        peer_port: peer.port(),
        shards,
    })
}

/// Parses the address that is advertised to clients: `host` or `host:port`.
fn advertised(text: &str, port: u16) -> Result<(String, u16), StartError> {
    let host = text.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(text);
    let has_port = host.contains(':') && host.parse::<IpAddr>().is_err();
    let address = if has_port { text.parse() } else { Address::new(host, port) };
    let address =
        address.map_err(|error| StartError::Settings(format!("the advertised address: {error}")))?;
    Ok((address.host().to_owned(), address.port()))
}

/// Where the shard of `settings` keeps its data.
pub(crate) fn places(config: &Config, identity: &Identity, settings: &ShardSettings, shards: u16) -> Places {
    let shard = settings.shard;
    let defaults = raftlog::Options::new(identity.store, u32::from(shard), u32::from(shards));
    let small_part = usize::try_from(config.segment_bytes / 64).unwrap_or(usize::MAX);
    let log_options = raftlog::Options {
        heals: settings.data_dir.has_peers(),
        past: past_of(&config.options.data, identity, u32::from(shard)),
        segment_bytes: config.segment_bytes(),
        early_bytes: defaults.early_bytes.min(small_part),
        cap_bytes: config.log_bytes_max,
        cache_bytes_max: config.budget(shards).cache_bytes,
        scrub_every: config.options.scrub_every,
        seed: settings.seed.rotate_left(32) ^ u64::from(shard),
        ..defaults
    }
    .growing();
    let log_dir = settings.data_dir.shard_dir(u32::from(shard)).join("log");
    let (snapshots_dir, serving) = (settings.snapshots_dir.clone(), config.serving(shards));
    Places {
        shard,
        log_end: LogEndFile::of(&config.options.data, &log_options),
        log_dir,
        log_options,
        snapshots_dir,
        serving,
    }
}

//! What the cluster looks like from a connection: all that answering clients needs to know about it.

use crate::base::hash::sip13;
use crate::base::slot::SlotMap;
use crate::exec::calls::CallStatistics;
use crate::exec::scripts::ScriptTexts;
use crate::exec::users::Denied;
use crate::front::activity::Journal;
use crate::front::session::Session;
use crate::front::setup::Setup;
use crate::front::table::Row;
use net::level::Level;
use net::ranges::Ranges;
use net::resp::reply;
pub use net::slot::Redirect;
use raft::{GroupId, NodeId};
use std::fmt::Write;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// One shard of one node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Place {
    /// The node.
    pub node: NodeId,
    /// The shard on it.
    pub shard: u16,
}

/// A node as clients reach it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    /// Its number.
    pub id: NodeId,
    /// The advertised host: an address or a name.
    pub host: String,
    /// The client port. With [`Redirect::Moved`], shard k listens on `port + k`.
    pub port: u16,
    /// How many shards it has.
    pub shards: u16,
    /// Whether it is thought to be alive.
    pub reachable: bool,
}

impl Node {
    /// The client port of one of its shards, with [`Redirect::Moved`].
    pub fn shard_port(&self, shard: u16) -> u16 {
        self.port.saturating_add(shard)
    }
}

/// The leader of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leader {
    /// Where it is.
    pub place: Place,
    /// Whether it leads as far as is known here; if not, it was the last to lead and an election is going on.
    pub current: bool,
}

/// The cluster as one shard of one node sees it.
pub trait ClusterView {
    /// The cluster's identity.
    fn cluster_id(&self) -> [u8; 16];
    /// All nodes, by ascending id.
    fn nodes(&self) -> &[Node];
    /// The shard that serves this connection.
    fn own(&self) -> Place;
    /// How the slots were dealt to the groups that the cluster began with.
    fn slot_map(&self) -> SlotMap;
    /// Which groups own the slots now.
    fn ranges(&self) -> Ranges {
        self.slot_map().into()
    }
    /// The group of all keys, where a plan may leave out their slots.
    #[doc(hidden)]
    fn sole_group(&self) -> Option<GroupId> {
        None
    }

    /// The group that owns a slot now.
    fn group_of(&self, slot: u16) -> GroupId {
        self.ranges().group(slot)
    }
    /// The leader of a group, or the last one known; `None` until one was ever known.
    fn leader(&self, group: GroupId) -> Option<Leader>;
    /// Whether this shard has led a group lately: a walk over all keys may count on finding its keys here.
    fn has_led(&self, group: GroupId) -> bool {
        let _ = group;
        false
    }
    /// The feature level of the cluster.
    fn level(&self) -> Level {
        Level::FIRST
    }
    /// The users and settings.
    fn setup(&self) -> &Setup {
        static FIRST: LazyLock<Setup> = LazyLock::new(Setup::default);
        &FIRST
    }
    /// A client has failed to log in.
    fn note_wrong_password(&self, from: &Session) {
        let _ = from;
    }
    /// Whether this node has a connection of this id.
    fn has_client(&self, id: u64) -> bool {
        let _ = id;
        true
    }
    /// Whether a connection of this node is in MONITOR.
    fn has_monitors(&self) -> bool {
        false
    }
    /// Whether there are several groups, and a plan may name [`ACROSS`](net::steps::ACROSS) as its group.
    fn spans_groups(&self) -> bool {
        false
    }
    /// Whether the commands about connections cover all nodes.
    fn shares_clients(&self) -> bool {
        false
    }
    /// Whether this id may be that of a connection to another node that this one reaches.
    fn is_remote_client(&self, id: u64) -> bool {
        let _ = id;
        false
    }
    /// Whether the keys take more than `maxmemory`, and none can be evicted.
    fn is_out_of_memory(&self) -> bool {
        false
    }
    /// Whether this node knows the size of all keys. If not, it counts as out of memory under a limit.
    fn knows_dataset_size(&self) -> bool {
        true
    }
    /// This node's slow commands, spikes and denials.
    fn journal(&self) -> MutexGuard<'_, Journal> {
        static OF_PROCESS: LazyLock<Mutex<Journal>> = LazyLock::new(Mutex::default);
        OF_PROCESS.lock().unwrap_or_else(PoisonError::into_inner)
    }
    /// The texts of the scripts that this node's clients have sent. `None`: it keeps none.
    fn script_texts(&self) -> Option<MutexGuard<'_, ScriptTexts>> {
        None
    }
    /// Adds a script to those texts.
    fn keep_script(&self, text: &[u8]) {
        self.script_texts().iter_mut().for_each(|texts| texts.keep(text));
    }
    /// The text that must go with a script's name to a group. `None`: the group has it, or this node has not.
    fn script_text_for(&self, group: GroupId, name: &[u8; 40]) -> Option<std::sync::Arc<[u8]>> {
        self.script_texts()?.text_for(group, name)
    }
    /// This node's calls, by command.
    fn call_statistics(&self) -> CallStatistics {
        CallStatistics::default()
    }
    /// Whether this node refuses other hosts while the cluster has no password.
    fn is_protected(&self) -> bool {
        true
    }
    /// The folder and the name of the file that SAVE writes.
    fn save_place(&self) -> (String, &'static str) {
        Default::default()
    }
    /// The state of that file.
    fn save_status(&self) -> SaveStatus {
        SaveStatus::default()
    }
    /// The level of this node's log, by its name in Redis.
    fn log_level(&self) -> &'static str {
        "notice"
    }
    /// Changes that level.
    ///
    /// # Errors
    /// Why it stays as it is.
    fn set_log_level(&self, name: &[u8]) -> Result<(), &'static str> {
        let _ = name;
        Ok(())
    }
    /// Commands that the server has beside those of the table.
    fn own_commands(&self) -> &'static [Row] {
        &[]
    }
    /// Whether this node reaches a quorum and does not stop. Only then does it name a master to Sentinel clients.
    fn serves(&self) -> bool {
        true
    }
    /// Whether the nodes hold different groups, so that Sentinel clients are led to different nodes.
    fn is_placed(&self) -> bool {
        false
    }

    /// Whether the cluster's level lets all nodes name one master to a client.
    fn agrees_on_master(&self) -> bool {
        false
    }

    /// The master that all nodes name to a client's host. `None`: they agree on none, because of the cluster's level or for the moment.
    fn master_of(&self, host: std::net::IpAddr) -> Option<NodeId> {
        let _ = host;
        None
    }

    /// Whether the nodes beside that master call themselves its replicas.
    fn has_single_master(&self) -> bool {
        false
    }

    /// How many other nodes can confirm a write to WAIT.
    fn confirming_replicas(&self) -> usize {
        usize::MAX
    }

    /// Whether a group has had no quorum for some time.
    fn is_down(&self, group: GroupId) -> bool {
        let _ = group;
        false
    }
    /// Whether this node is alone and turns its clients away.
    fn turns_clients_away(&self) -> bool {
        false
    }
    /// The names of the master that SENTINEL MASTERS lists.
    fn master_names(&self) -> &[String] {
        &[]
    }
    /// A Sentinel client has asked for the master of `name`.
    fn note_master_name(&self, name: &[u8]) {
        let _ = name;
    }
    /// The Sentinel port of another node, if it has one.
    fn sentinel_port(&self, node: NodeId) -> Option<u16> {
        let _ = node;
        None
    }
    /// Grows whenever a leader or the nodes change.
    fn epoch(&self) -> u64;
    /// The bytes of the longest command or transaction.
    fn request_bytes_max(&self) -> usize {
        raft::COMMAND_BYTES_MAX
    }
    /// Bytes of commands that may wait on one connection.
    fn input_bytes_max(&self) -> u64 {
        1 << 30
    }
    /// What clients get to see.
    fn redirect(&self) -> Redirect;
    /// The wall clock, as time since 1970.
    fn unix_time(&self) -> Duration;
    /// Numbers for INFO.
    fn statistics(&self) -> Statistics;
}

impl dyn ClusterView + '_ {
    /// The version of Redis that the cluster reports.
    pub(crate) fn redis_version(&self) -> String {
        self.setup().settings.version.at(self.level()).to_string()
    }

    /// The shard whose port this connection has reached. By default all shards share the port of shard 0.
    pub(crate) fn own_endpoint(&self) -> Place {
        match self.redirect() {
            Redirect::Proxy => Place { shard: 0, ..self.own() },
            Redirect::Moved => self.own(),
        }
    }

    /// The number of that port, as clients are told it.
    pub(crate) fn own_port(&self) -> u16 {
        let own = self.own_endpoint();
        self.nodes().iter().find(|node| node.id == own.node).map_or(0, |node| node.shard_port(own.shard))
    }

    /// Notes a denial for ACL LOG.
    pub(crate) fn note_denial(&self, of: &Session, what: Denied) {
        self.journal().note_denial(&self.setup().settings, self.unix_time(), what, Some(of));
    }
}

/// The state of a node's `dump.rdb`, for LASTSAVE and INFO. Times count from 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SaveStatus {
    /// When the file was written; zero if there has been none.
    pub saved_at: Duration,
    /// When the save began that is under way.
    pub running_since: Option<Duration>,
    /// How long the last save took, if there was one since the start.
    pub last_took: Option<Duration>,
    /// Whether that save failed.
    pub has_failed: bool,
    /// The files that were written since the start.
    pub saves_total: u64,
    /// The entries of the groups' logs that the file may lack.
    pub unsaved_entries: u64,
}

/// Numbers for INFO, of this node unless said otherwise.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Statistics {
    /// Time since the process started.
    pub uptime: Duration,
    /// Open client connections.
    pub clients: u64,
    /// Those that wait in a blocking command.
    pub blocked_clients: u64,
    /// How many there may be.
    pub clients_max: u64,
    /// Connections accepted since the start or CONFIG RESETSTAT.
    pub connections_total: u64,
    /// Connections turned away since the start.
    pub rejected_total: u64,
    /// Commands answered since then.
    pub commands_total: u64,
    /// Commands answered in the last second.
    pub commands_per_second: u64,
    /// Bytes received from clients since then.
    pub received_bytes_total: u64,
    /// Bytes sent to clients since then.
    pub sent_bytes_total: u64,
    /// Reads that found their key since then.
    pub hits_total: u64,
    /// Reads that did not.
    pub misses_total: u64,
    /// Resident memory of the process.
    pub memory_bytes: u64,
    /// The most it ever was.
    pub memory_bytes_peak: u64,
    /// Processor time used, in the process and in the kernel for it.
    pub cpu_user: Duration,
    /// See `cpu_user`.
    pub cpu_system: Duration,
    /// How many keys there are: in the whole cluster, or, as a node of a Redis Cluster, in the slots of this shard.
    pub keys: u64,
    /// For each database with keys: its number, its keys, and its keys with a deadline.
    pub databases: Vec<(u8, u64, u64)>,
    /// Keys that were removed since the start as they had expired.
    pub expired_keys: u64,
    /// All that the node measures: fields of INFO and their values.
    pub metrics: Vec<(&'static str, u64)>,
    /// Unused; kept because it is released.
    #[deprecated(note = "it is among `metrics`")]
    pub applied_total: u64,
    /// Unused; kept because it is released.
    #[deprecated(note = "it is among `metrics`")]
    pub groups_led: u64,
    /// Unused; kept because it is released.
    #[deprecated(note = "it is among `metrics`")]
    pub groups_recovering: u64,
    /// Unused; kept because it is released.
    #[deprecated(note = "it is among `metrics`")]
    pub groups_faulted: u64,
    /// Unused; kept because it is released.
    #[deprecated(note = "they are among `metrics`")]
    pub logs: Vec<(&'static str, u64)>,
    /// Unused; kept because it is released.
    #[deprecated(note = "they are among `metrics`")]
    pub snapshots: Vec<(&'static str, u64)>,
}

/// Writes the reply that sends a client to the shard at `place` for a slot.
pub fn moved(view: &dyn ClusterView, slot: u16, place: Place, out: &mut Vec<u8>) {
    match view.nodes().iter().find(|node| node.id == place.node) {
        Some(node) => {
            reply::error(out, format_args!("MOVED {slot} {}:{}", node.host, node.shard_port(place.shard)));
        }
        None => reply::error(out, format_args!("CLUSTERDOWN Hash slot not served")),
    }
}

/// The identity of a shard of a node towards Redis Cluster clients: 40 hexadecimal digits, the same for ever.
pub fn node_id(cluster_id: [u8; 16], place: Place) -> String {
    let mut seed = cluster_id.to_vec();
    seed.extend_from_slice(&place.node.0.to_le_bytes());
    seed.extend_from_slice(&place.shard.to_le_bytes());
    let mut id = String::with_capacity(48);
    for word in 0_u8..3 {
        seed.push(word);
        write!(id, "{:016x}", sip13(&seed)).expect("writing to memory cannot fail");
    }
    id.truncate(40);
    id
}

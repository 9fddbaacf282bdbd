//! The cluster as the clients of one shard see it, made from the node's directory.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raft::{GroupId, NodeId, Time};
use redis::Setup;
use redis::activity::{CallStatistics, Journal};

use super::connection::closing::Service;
use super::connection::ids::node_of;
use super::shared::Shared;
use crate::saves::dump::Dump;
use crate::setup::RedisSetup;
use net::level::Feature;
use net::ranges::Ranges;
use net::slot::SlotMap;
use node::app::{KeyCount, Valid};
use node::base::level::{CHECKUPS, Level};
use node::base::placement::Placement;
use node::directory::{Contact, Directory, NodeFacts};
use node::observe::metrics;
use node::options::{LogLevel, Options};
use node::shard::settings::ShardSettings;
use redis::{ClusterView, Leader, Node, Place, RecentScripts, Redirect, SaveStatus, Session, Statistics};

/// A `maxmemory` below this has room for no key.
const SMALLEST_KEY_BYTES: u64 = 32;

/// The connections of a shard while `maxclients` is not set: what Redis allows by default.
const SHARD_CLIENTS_MAX: u64 = 10_000;

/// The seat of all clients with `--single-master`.
pub(super) const SINGLE_SEAT: u8 = 0;

const SHARED_CLIENTS: Feature =
    Feature { what: "a command about another node's connections", needs: Level(3) };

/// The longest wait for the size of all keys while every group has a leader. A replay of the log takes less.
const SIZE_WAIT_MAX: Duration = Duration::from_secs(30);

/// What the planner asks about the cluster.
pub(super) struct View {
    directory: Arc<Directory>,
    shared: Arc<Shared>,
    dump: Arc<Dump>,
    scripts: RefCell<RecentScripts>,
    shard: u16,
    redirect: Redirect,
    pub(super) ranges: Ranges,
    /// The node table, refreshed when the directory's epoch moved.
    nodes: Vec<Node>,
    seen_epoch: u64,
    started: Duration,
    /// When the turn began.
    now: Time,
    input_bytes_max: u64,
    memory_bytes: u64,
    /// The users and settings that are in force on this shard.
    setup: Arc<Setup>,
    is_out_of_memory: bool,
    /// Since when `maxmemory` may refuse commands, and the node's sum of the keys' sizes is not complete.
    lacks_size_since: Option<Time>,
    options: Arc<Options>,
    /// As of the last [`View::refresh`].
    service: Service,
}

impl View {
    pub(super) fn new(
        settings: &ShardSettings,
        ranges: Ranges,
        shared: Arc<Shared>,
        input_bytes_max: u64,
    ) -> View {
        let scripts = RecentScripts::of(&shared.script_texts());
        View {
            directory: Arc::clone(&settings.directory),
            shard: settings.shard,
            redirect: settings.options.redirect,
            ranges,
            nodes: Vec::new(),
            seen_epoch: 0,
            started: runtime::now(),
            now: Time(0),
            input_bytes_max,
            memory_bytes: settings.memory_bytes,
            setup: setup_of(&settings.directory.access.valid()),
            dump: shared.dump(&settings.options.data),
            scripts: RefCell::new(scripts),
            shared,
            is_out_of_memory: false,
            lacks_size_since: None,
            options: Arc::clone(&settings.options),
            service: Service::default(),
        }
    }

    pub(super) fn adopt(&mut self, valid: &Valid) {
        self.setup = setup_of(valid);
    }

    /// Takes the time, and compares the size of all keys with `maxmemory`.
    #[inline]
    pub(super) fn review_size(&mut self, now: Time) {
        self.now = now;
        let settings = &self.setup.settings;
        if settings.dataset_bytes_max == 0 {
            (self.is_out_of_memory, self.lacks_size_since) = (false, None);
            return;
        }
        let size = self.directory.shards.dataset();
        let some_expire = || self.directory.shards.iter().any(|shard| shard.metrics.expiring_keys.get() > 0);
        let refuses = settings.policy.is_none_or(|policy| policy.is_volatile && !some_expire());
        let lacks_size = refuses && !size.is_complete();
        self.lacks_size_since = lacks_size.then(|| self.lacks_size_since.unwrap_or(now));
        self.is_out_of_memory =
            lacks_size || refuses && size.bytes.max(SMALLEST_KEY_BYTES) > settings.dataset_bytes_max;
    }

    /// Whether the commands that may add data wait until this node knows the size of all keys. They are
    /// refused instead while a group is down.
    #[inline]
    pub(super) fn awaits_size(&self) -> bool {
        let now = self.now;
        self.lacks_size_since.is_some_and(|since| {
            !self.service.is_draining
                && now < since + SIZE_WAIT_MAX
                && !self.ranges.all().any(|group| self.directory.is_down(now, group))
        })
    }

    /// Brings the node table up to date; called before a turn's commands are planned.
    pub(super) fn refresh(&mut self, now: Time, service: Service) {
        self.service = service;
        self.review_size(now);
        let epoch = self.directory.epoch();
        if epoch != self.seen_epoch {
            self.seen_epoch = epoch;
            let nodes = self.directory.nodes.all();
            self.nodes = nodes
                .iter()
                .map(|facts| node(facts, self.directory.nodes.is_reachable(facts.node)))
                .collect();
        }
    }

    /// The most connections of a shard and, if `maxclients` is set, of the node.
    pub(super) fn clients_max(&self) -> (u64, Option<u64>) {
        match self.setup.settings.clients_max {
            0 => (self.directory.clients_max().min(SHARD_CLIENTS_MAX), None),
            of_node => (self.directory.clients_max(), Some(of_node.into())),
        }
    }

    pub(super) fn dump(&self) -> &Arc<Dump> {
        &self.dump
    }

    /// Whether every port serves every key.
    pub(super) fn is_proxy(&self) -> bool {
        self.redirect == Redirect::Proxy
    }

    /// This node's Sentinel port, if it has one.
    pub(super) fn own_sentinel_port(&self) -> Option<u16> {
        self.options.sentinel.as_ref().map(|address| address.port)
    }

    /// The number of a client host's seat.
    pub(super) fn seat_of(&self, host: IpAddr) -> u8 {
        let hash = || redis::hash::sip13(host.to_canonical().to_string().as_bytes()).to_le_bytes()[0];
        if self.options.single_master { SINGLE_SEAT } else { hash() }
    }

    /// Which shard of `node` has `group`.
    fn shard_of(&self, node: NodeId, group: GroupId) -> u16 {
        let shards = self.nodes.iter().find(|known| known.id == node).map(|known| known.shards);
        let placement = Placement {
            shards: shards.unwrap_or(self.directory.placement.shards).max(1),
            groups: self.directory.placement.groups,
        };
        placement.shard_of(group)
    }
}

fn setup_of(valid: &Valid) -> Arc<Setup> {
    Arc::clone(RedisSetup::of(&*valid.setup).expect("a node that speaks Redis has its setup"))
}

fn node(facts: &NodeFacts, is_reachable: bool) -> Node {
    Node {
        id: facts.node,
        host: facts.client_host.clone(),
        port: facts.client_port,
        shards: facts.shards,
        reachable: is_reachable,
    }
}

fn of_database(count: KeyCount) -> (u8, u64, u64) {
    (count.database, count.keys, count.expiring)
}

impl ClusterView for View {
    fn cluster_id(&self) -> [u8; 16] {
        self.directory.nodes.cluster()
    }

    fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    fn own(&self) -> Place {
        Place { node: self.directory.node, shard: self.shard }
    }

    fn slot_map(&self) -> SlotMap {
        SlotMap::new(
            u16::try_from(self.directory.placement.groups).expect("the data directory bounds the groups"),
        )
    }

    fn ranges(&self) -> Ranges {
        self.ranges.clone()
    }

    fn sole_group(&self) -> Option<GroupId> {
        (self.redirect == Redirect::Proxy && !self.ranges.has_several()).then(|| self.ranges.group(0))
    }

    fn group_of(&self, slot: u16) -> GroupId {
        self.ranges.group(slot)
    }

    fn spans_groups(&self) -> bool {
        self.ranges.has_several() && self.is_proxy() && self.level() >= net::steps::CROSS_GROUP.needs
    }

    fn leader(&self, group: GroupId) -> Option<Leader> {
        let facts = self.directory.groups.get(group)?;
        let node = facts.leader.or(facts.last_leader)?;
        let place = Place { node, shard: self.shard_of(node, group) };
        Some(Leader { place, current: facts.leader.is_some() })
    }

    fn has_led(&self, group: GroupId) -> bool {
        self.directory.scan_meets(self.now, group) && self.shard_of(self.directory.node, group) == self.shard
    }

    fn level(&self) -> Level {
        self.directory.level()
    }

    fn setup(&self) -> &Setup {
        &self.setup
    }

    fn note_wrong_password(&self, from: &Session) {
        self.directory.access.note_wrong_password(self.now, from.address);
    }

    fn has_client(&self, id: u64) -> bool {
        self.shared.client_ids(id).contains(&id)
    }

    fn has_monitors(&self) -> bool {
        self.directory.monitoring.has_any()
    }

    /// Cluster clients ask each node themselves.
    fn shares_clients(&self) -> bool {
        self.redirect == Redirect::Proxy && self.directory.allows(&SHARED_CLIENTS).is_ok()
    }

    fn is_remote_client(&self, id: u64) -> bool {
        let node = u16::try_from(node_of(id)).map(NodeId);
        node.is_ok_and(|node| {
            node != self.directory.node && self.shares_clients() && self.directory.nodes.is_reachable(node)
        })
    }

    fn is_out_of_memory(&self) -> bool {
        self.is_out_of_memory
    }

    fn knows_dataset_size(&self) -> bool {
        self.lacks_size_since.is_none()
    }

    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.shared.journal()
    }

    fn script_texts(&self) -> Option<MutexGuard<'_, redis::ScriptTexts>> {
        Some(self.shared.script_texts())
    }

    fn keep_script(&self, text: &[u8]) {
        self.scripts.borrow_mut().keep(text, || self.shared.script_texts());
    }

    fn script_text_for(&self, group: GroupId, name: &[u8; 40]) -> Option<Arc<[u8]>> {
        self.scripts.borrow_mut().text_for(group, name, || self.shared.script_texts())
    }

    fn call_statistics(&self) -> CallStatistics {
        let mut all = CallStatistics::default();
        (0..self.directory.placement.shards)
            .for_each(|shard| all.add(&self.shared.call_statistics(shard).read()));
        all
    }

    fn is_protected(&self) -> bool {
        self.directory.access.is_protected()
    }

    fn save_place(&self) -> (String, &'static str) {
        (self.dump.dir().display().to_string(), node::data_dir::dump::FILE_NAME)
    }

    fn save_status(&self) -> SaveStatus {
        let applied = |group| Some((group, self.directory.groups.get(group)?.applied));
        self.dump.status(self.ranges.all().filter_map(applied))
    }

    fn log_level(&self) -> &'static str {
        LogLevel::name()
    }

    fn set_log_level(&self, name: &[u8]) -> Result<(), &'static str> {
        LogLevel::set(name)
    }

    fn own_commands(&self) -> &'static [redis::table::Row] {
        &crate::admin::COMMANDS
    }

    fn serves(&self) -> bool {
        !self.service.is_stopping && matches!(self.directory.contact(), Contact::Regained | Contact::Steady)
    }

    fn turns_clients_away(&self) -> bool {
        self.service.is_interrupted && self.service.closes
    }

    fn is_placed(&self) -> bool {
        self.directory.table().placing.is_placed()
    }

    fn agrees_on_master(&self) -> bool {
        self.directory.allows(&CHECKUPS).is_ok()
    }

    fn master_of(&self, host: IpAddr) -> Option<NodeId> {
        self.is_proxy().then(|| self.directory.take_seat(self.seat_of(host)))?.map(|seat| seat.node)
    }

    fn has_single_master(&self) -> bool {
        self.options.single_master && self.agrees_on_master()
    }

    fn confirming_replicas(&self) -> usize {
        self.directory.confirming_followers()
    }

    fn is_down(&self, group: GroupId) -> bool {
        self.directory.is_down(self.now, group)
    }

    fn master_names(&self) -> &[String] {
        &self.options.sentinel_masters
    }

    fn note_master_name(&self, name: &[u8]) {
        self.directory.seats().add_name(name);
    }

    fn sentinel_port(&self, node: NodeId) -> Option<u16> {
        self.shared.heard().sentinel_port(node)
    }

    fn epoch(&self) -> u64 {
        self.directory.epoch()
    }

    fn request_bytes_max(&self) -> usize {
        super::connection::limits::request_bytes_max(self.memory_bytes, self.level())
    }

    fn input_bytes_max(&self) -> u64 {
        self.input_bytes_max
    }

    fn redirect(&self) -> Redirect {
        self.redirect
    }

    fn unix_time(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    fn statistics(&self) -> Statistics {
        let all = metrics::all(&self.directory);
        let of = |name: &str| all.iter().find(|(known, _)| *known == name).map_or(0, |(_, value)| *value);
        let keys = match self.redirect {
            Redirect::Proxy => of("ringraft_keys"),
            Redirect::Moved => self.directory.metrics(self.shard).keys_led.get(),
        };
        Statistics {
            uptime: runtime::now().saturating_sub(self.started),
            clients: of("ringraft_clients"),
            blocked_clients: of("ringraft_blocked_clients") + of("ringraft_paused_clients"),
            clients_max: match self.clients_max() {
                (of_shard, None) => of_shard,
                (of_shard, Some(of_node)) => {
                    of_node.min(of_shard.saturating_mul(self.directory.placement.shards.into()))
                }
            },
            connections_total: of("ringraft_connections_total"),
            rejected_total: of("ringraft_rejected_total"),
            commands_total: of("ringraft_commands_total"),
            commands_per_second: of("ringraft_commands_per_second"),
            received_bytes_total: of("ringraft_received_bytes_total"),
            sent_bytes_total: of("ringraft_sent_bytes_total"),
            hits_total: of("ringraft_hits_total"),
            misses_total: of("ringraft_misses_total"),
            memory_bytes: of("ringraft_memory_bytes"),
            memory_bytes_peak: of("ringraft_memory_bytes_peak"),
            cpu_user: Duration::from_micros(of("ringraft_cpu_user_us_total")),
            cpu_system: Duration::from_micros(of("ringraft_cpu_system_us_total")),
            keys,
            expired_keys: self.directory.shards.iter().map(|shard| shard.metrics.expired_since_reset()).sum(),
            databases: match self.redirect {
                Redirect::Proxy => self.directory.shards.key_counts().into_iter().map(of_database).collect(),
                Redirect::Moved => Vec::new(),
            },
            metrics: all,
            ..Statistics::default()
        }
    }
}

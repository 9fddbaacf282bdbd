//! The state that a node's shards share. Each table has a file; this file has the cluster's level and members.

mod alone;
mod backup_clients;
pub(crate) mod beats;
mod calling;
pub(crate) mod checkups;
pub mod claim;
pub(crate) mod dataset;
pub(crate) mod extraction;
mod groups;
mod lag;
mod lapses;
mod latest_time;
mod machine;
pub mod metering;
pub mod missing;
mod nodes;
mod reply_backlog;
mod scans;
pub mod seats;
pub(crate) mod serial;
mod shards;
mod sides;
mod stops;
pub mod transfers;

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, Weak};

use raft::{Config, GroupId, NodeId};

use crate::access::Access;
use crate::address_book::AddressBook;
use crate::app::FrontFacts;
use crate::base::level::{Feature, Level, TooLow};
use crate::base::placement::Placement;
use crate::members::{Holders, MemberState, Members, Table};
use crate::metrics::ShardMetrics;
pub use alone::Contact;
use extraction::Extraction;
use groups::GroupTable;
pub(crate) use lag::Pace;
pub use lapses::Lapse;
pub use machine::MachineFacts;
pub use nodes::NodeFacts;
use nodes::NodeTable;
pub use reply_backlog::ReplyBacklog;
pub use shards::ShardCount;
use shards::{ShardFacts, ShardTable};
pub use sides::Side;
use stops::Stops;

/// The state that a node's shards share.
pub struct Directory {
    claim: claim::Claim,
    /// This node.
    pub node: NodeId,
    /// The numbers of its shards and groups.
    pub placement: Placement,
    /// The leader and the progress of each group.
    pub groups: GroupTable,
    /// The nodes of the cluster, and which are reachable.
    pub nodes: NodeTable,
    /// The health and the metrics of each shard.
    pub shards: ShardTable,
    /// The machine of the data groups.
    pub machine: MachineFacts,
    pub(crate) stops: Stops,
    pub(crate) latest_time: latest_time::LatestTime,
    streak: alone::Streak,
    lapses: lapses::Lapses,
    checkups: Mutex<checkups::Checkups>,
    scans: Mutex<scans::Scans>,
    seats: Mutex<seats::Seats>,
    /// The addresses of the other nodes.
    pub(crate) address_book: Arc<AddressBook>,
    /// The users and rules of the client ports.
    pub access: Access,
    /// What the node's fronts tell its applications. The wrapper keeps the released handles unwind safe.
    pub for_apps: AssertUnwindSafe<OnceLock<FrontFacts>>,
    /// Its table has [bounds](Table::bounds).
    pub has_growing_map: AtomicBool,
    /// Its table has the stated bounds of a spread map, so a map may begin to grow at any moment.
    pub has_stated_map: AtomicBool,
    /// The certificates and secrets of its sockets.
    pub(crate) tls: AssertUnwindSafe<crate::tls::Tls>,
    /// Clients of other nodes wait to hear of changed keys, so this node's leaders tell each commit at once. The front sets it.
    pub has_remote_listeners: AtomicBool,
    /// The shards with clients that track keys.
    pub tracking: ShardCount,
    /// The shards with monitors.
    pub monitoring: ShardCount,
    /// The long replies that the node's clients have not read.
    pub reply_backlog: ReplyBacklog,
    /// The balancer gets reports, so cores and requests are measured.
    pub is_measured: AtomicBool,
    /// The application of the keys knows bundles. A program's machine does not, though it may serve Redis's clients.
    pub has_bundles: AtomicBool,
    members: RwLock<Arc<Members>>,
    table: RwLock<Arc<Table>>,
    extraction: Mutex<Weak<Extraction>>,
    /// The cluster's feature level.
    level: AtomicU16,
    /// See [`Directory::oldest_born`].
    oldest_born: AtomicU16,
    /// The most clients of each shard that the host has descriptors for.
    clients_max: AtomicU64,
    /// True once a shard cannot go on: every shard falls silent.
    dead: AtomicBool,
    /// Held during a backup from within the process, because the shards keep files for only one.
    pub(crate) backing_up: Mutex<()>,
    /// When a backup of this node last asked for files, and when another node last said that one goes on there.
    pub(crate) backup_asked_us: [AtomicU64; 2],
    pub(crate) backup_clients: backup_clients::BackupClients,
}

impl Directory {
    pub(crate) fn new(
        node: NodeId,
        (placement, table): (Placement, Table),
        address_book: Arc<AddressBook>,
        access: Access,
    ) -> Directory {
        Directory {
            node,
            placement,
            groups: GroupTable::new(node, &table),
            has_growing_map: AtomicBool::new(table.bounds.is_some()),
            has_stated_map: AtomicBool::new(table.stated.is_some()),
            table: RwLock::new(Arc::new(table)),
            nodes: NodeTable::new(node),
            shards: ShardTable((0..placement.shards).map(|_| ShardFacts::default()).collect()),
            machine: MachineFacts::default(),
            stops: Stops::default(),
            latest_time: latest_time::LatestTime::default(),
            streak: alone::Streak::default(),
            lapses: lapses::Lapses::default(),
            checkups: Mutex::new(checkups::Checkups::new(node)),
            extraction: Mutex::default(),
            scans: Mutex::default(),
            seats: Mutex::default(),
            for_apps: AssertUnwindSafe::default(),
            tls: AssertUnwindSafe::default(),
            has_remote_listeners: AtomicBool::new(false),
            tracking: ShardCount::default(),
            monitoring: ShardCount::default(),
            reply_backlog: ReplyBacklog::default(),
            is_measured: AtomicBool::new(false),
            has_bundles: AtomicBool::new(false),
            members: RwLock::default(),
            level: AtomicU16::new(Level::FIRST.0),
            oldest_born: AtomicU16::new(u16::MAX),
            claim: claim::Claim::default(),
            clients_max: AtomicU64::new(u64::MAX),
            dead: AtomicBool::new(false),
            backing_up: Default::default(),
            backup_asked_us: Default::default(),
            backup_clients: Default::default(),
            address_book,
            access,
        }
    }

    /// The cluster's feature level, as far as this node knows: it never falls.
    pub fn level(&self) -> Level {
        Level(self.level.load(Ordering::Relaxed))
    }

    /// The level of the oldest release that has made the data directory of a member. It is kept here because every turn asks for it.
    pub(crate) fn oldest_born(&self) -> Level {
        Level(self.oldest_born.load(Ordering::Relaxed))
    }

    /// Records a level that group 0 has announced.
    pub fn raise_level(&self, level: Level) {
        self.level.fetch_max(level.0, Ordering::Relaxed);
        self.machine.versions.may_date.fetch_or(level >= crate::base::level::DATING.needs, Ordering::Relaxed);
    }

    /// Whether the cluster's level allows to write something that older releases do not know. See [`crate::base::level`].
    ///
    /// # Errors
    /// [`TooLow`]: the error for clients.
    pub fn allows(&self, feature: &Feature) -> Result<(), TooLow> {
        feature.allowed_at(self.level())
    }

    /// Limits each shard to `count` clients, the most that the host has descriptors for.
    pub(crate) fn limit_clients(&self, count: u64) {
        self.clients_max.store(count, Ordering::Relaxed);
    }

    /// The most clients of each shard that the host has descriptors for.
    pub fn clients_max(&self) -> u64 {
        self.clients_max.load(Ordering::Relaxed)
    }

    /// The number of groups whose configuration matches the node directory, and of all groups, group 0 included.
    pub(crate) fn groups_settled(&self) -> (u32, u32) {
        let (members, table) = (self.members(), self.table());
        let stays =
            |node: &NodeId| members.node(*node).is_some_and(|node| node.state != MemberState::Leaving);
        let is_right = |group, config: &Config| match table.placing.of(group) {
            None => crate::members::is_as_wanted(config, &members.nodes),
            Some(Holders { voters, order, .. }) => {
                order.is_none()
                    && voters.iter().all(stays)
                    && voters.len() == table.placing.voters_wanted(group, members.staying())
            }
        };
        let settled = table
            .groups()
            .filter(|group| self.groups.has_settled(*group, |config| is_right(*group, config)))
            .count();
        (u32::try_from(settled).unwrap_or(u32::MAX), self.groups.count())
    }

    /// The newest node directory that this node's replica of group 0 has; empty before there is one.
    pub(crate) fn members(&self) -> Arc<Members> {
        Arc::clone(&self.members.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// The newest table of groups that this node knows.
    pub fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Takes a table of groups, unless it is an old one that a start replays.
    pub(crate) fn set_table(&self, table: &Arc<Table>) {
        let mut known = self.table.write().unwrap_or_else(PoisonError::into_inner);
        if known.age() < table.age() || runtime::mutant!("table.replayed_is_taken") {
            self.groups.follow(table);
            self.has_growing_map.store(table.bounds.is_some(), Ordering::Relaxed);
            self.has_stated_map.fetch_or(table.stated.is_some(), Ordering::Relaxed);
            *known = Arc::clone(table);
        }
    }

    /// The extraction of this node's mover, while its step lasts.
    pub(crate) fn extraction(&self) -> Option<Arc<Extraction>> {
        self.extraction.lock().unwrap_or_else(PoisonError::into_inner).upgrade()
    }

    pub(crate) fn set_extraction(&self, extraction: &Arc<Extraction>) {
        *self.extraction.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(extraction);
    }

    pub(crate) fn set_members(&self, members: &Arc<Members>) {
        self.access.adopt(members.valid());
        let born = members.nodes.iter().filter_map(|node| Some(members.release(node, None)?.born.0));
        self.oldest_born.store(born.min().unwrap_or(u16::MAX), Ordering::Relaxed);
        *self.members.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(members);
    }

    /// Whether [`Directory::members`] is no older than what the leader of group 0 last said: no caller should act on an
    /// older one.
    pub(crate) fn knows_members(&self) -> bool {
        self.groups
            .get(GroupId(0))
            .is_some_and(|facts| facts.leader.is_some() && facts.applied >= facts.committed)
    }

    /// The published status of a shard.
    pub fn shard(&self, shard: u16) -> &ShardFacts {
        &self.shards[usize::from(shard)]
    }

    /// What a shard counts and measures.
    pub fn metrics(&self, shard: u16) -> &ShardMetrics {
        &self.shard(shard).metrics
    }

    /// Whether some client of this node wants to know which keys change.
    pub fn has_tracking_clients(&self) -> bool {
        self.tracking.has_any()
    }

    /// Grows with every change of a leader or of the node table: cached views compare it.
    pub fn epoch(&self) -> u64 {
        1 + self.groups.epoch.load(Ordering::Acquire) + self.nodes.epoch()
    }

    pub(crate) fn set_dead(&self) {
        self.dead.store(true, Ordering::SeqCst);
        self.shards.close_calls();
    }

    /// Whether a shard of this node cannot go on.
    pub fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }
}

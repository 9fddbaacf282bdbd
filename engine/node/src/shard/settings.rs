//! The settings of a shard, and the data directory that all shards share.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use raft::{EntryId, GroupId, NodeId};

use crate::app::Valid;
use crate::base::level::Level;
use crate::base::wire::Process;
use crate::data_dir::{ClusterId, DataDir, DataDirError, MachineId, Provenance};
use crate::directory::Directory;
use crate::members::Table;
use crate::options::Options;
use crate::tls::Tls;

/// With lease reads, a leader answers reads alone for this long after a quorum has answered it. Those nodes
/// elect no other leader for [`raft::PROMISE_MIN`], even across restarts. The lease is four fifths of
/// that, so clocks may drift by a fifth.
pub(crate) const LEASE: Duration = Duration::from_millis(800);
const _: () = assert!(LEASE.as_millis() * 5 == raft::PROMISE_MIN.as_millis() * 4);

/// A group becomes quiescent after this long without a request.
const QUIESCE_AFTER: Duration = Duration::from_secs(2);

/// The settings of one shard.
#[derive(Clone)]
pub struct ShardSettings {
    /// The shard's number.
    pub shard: u16,
    pub(crate) node: NodeId,
    pub(crate) incarnation: u64,
    /// The number of this start of the node.
    pub boot: u64,
    /// The options of the operator or the embedding program.
    pub options: Arc<Options>,
    /// How long a request may wait.
    pub deadline_us: u64,
    /// The units of long work between two looks at the clock. A simulator with slow processors has fewer.
    pub(crate) units_per_look: u64,
    /// The longest request that a front sends as one entry if it has another way. A simulator has less.
    pub entry_bytes_max: usize,
    /// A transaction finds its keys ahead where it can. In some simulated lives it always waits for the next one.
    pub fetches_ahead: bool,
    /// A split of this many bytes travels as files. It needs a flush, so this is a quarter of the bytes between two of those.
    pub(crate) extract_bytes_min: u64,
    /// The memory budget of the process, for all shards together.
    pub memory_bytes: u64,
    /// A checkpoint is due after this many bytes of log.
    pub(crate) snapshot_after_bytes: u64,
    /// The most bytes of log that are applied without a checkpoint.
    pub(crate) unsaved_bytes_max: u64,
    /// That limit was given, and does not follow the groups.
    pub(crate) is_unsaved_fixed: bool,
    /// A compaction may end its files at this size. A simulator has less.
    pub(crate) small_file_bytes: u64,
    pub(crate) log_bytes_max: u64,
    /// The data directory's random id, for the files made in it.
    pub(crate) store: [u8; 16],
    pub(crate) snapshots_dir: PathBuf,
    /// What the node's shards know together.
    pub directory: Arc<Directory>,
    pub(crate) tls: Tls,
    pub(crate) data_dir: Arc<SharedDataDir>,
    /// The seed for elections and back-offs. It differs at every start.
    pub seed: u64,
    /// The cluster's id if this node founds it.
    pub(crate) cluster_candidate: [u8; 16],
    /// The number of groups is only a default. That of a formed cluster replaces it.
    pub(crate) guesses_groups: bool,
    /// The boot number of the last start whose logs a change of shards has replaced, or 0.
    pub(crate) resharded_after: u64,
    pub(crate) wish: crate::balance::Wish,
    /// A cluster that this node founds gets the default number of replicas.
    pub(crate) has_default_replicas: bool,
    /// The newest feature level that this program supports.
    pub supports: Level,
    /// The newest feature level of the program that made the data directory.
    pub(crate) born: Level,
    /// The feature level that the data directory was prepared for when this start began.
    pub(crate) prepared: Level,
}

impl ShardSettings {
    /// The least size at which a compaction ends a file.
    pub(super) fn file_bytes_min(&self) -> u64 {
        self.snapshot_after_bytes.min(self.small_file_bytes)
    }

    /// Gives the shard its part of the node's memory for memtables, which this many shards share.
    pub(super) fn share_memtables(&mut self, shards: u16) {
        let budget = crate::options::budget::Budget::new(self.memory_bytes, shards, &self.options);
        self.snapshot_after_bytes = budget.snapshot_after_bytes;
        if !self.is_unsaved_fixed {
            self.unsaved_bytes_max = budget.unsaved_bytes;
        }
    }

    /// The Raft settings of all groups.
    pub(crate) fn raft(&self) -> raft::Settings {
        raft::Settings {
            node: self.node,
            election_timeout_min: self.options.election_timeout,
            election_timeout_max: self.options.election_timeout * 3 / 2,
            beat_interval: Duration::from_millis(100),
            // One frame a turn, and a few frames in flight. More would only hide a slow follower.
            inflight_appends_max: 64,
            inflight_bytes_max: 8 << 20,
            // More than all connections' limits together, plus the largest command.
            uncommitted_bytes_max: 64 << 20,
            seed: self.seed,
            quiesce_after: Some(QUIESCE_AFTER),
            lease: self.options.lease_reads.then_some(LEASE),
        }
    }
}

/// The data directory, shared by all shards. Each `store_` method writes durably.
pub(crate) struct SharedDataDir(Mutex<DataDir>);

impl SharedDataDir {
    pub(crate) fn new(data_dir: DataDir) -> SharedDataDir {
        SharedDataDir(Mutex::new(data_dir))
    }

    fn with<T>(&self, use_it: impl FnOnce(&mut DataDir) -> T) -> T {
        use_it(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The forming record. `None`: the cluster has not formed.
    pub(crate) fn record(&self) -> Option<Vec<u8>> {
        self.with(|dir| dir.record().map(<[u8]>::to_vec))
    }

    /// Stores the forming record.
    pub(crate) fn store_record(&self, cluster: [u8; 16], record: &[u8]) -> Result<(), DataDirError> {
        self.with(|dir| dir.store_record(ClusterId(cluster), record))
    }

    /// Stores the number of groups of the cluster to join, for the next start.
    pub(crate) fn store_groups(&self, count: u32) -> Result<(), DataDirError> {
        self.with(|dir| dir.store_groups(count))
    }

    /// Stores the cluster's level. From now on the directory refuses releases that do not support `prepared`.
    pub(crate) fn store_level(&self, prepared: Level, level: Level) -> Result<(), DataDirError> {
        self.with(|dir| dir.store_level(prepared, level))
    }

    /// Stores the passwords, so that the next start demands them from its first connection on.
    pub(crate) fn store_passwords(&self, valid: &Valid) -> Result<(), DataDirError> {
        self.with(|dir| dir.store_passwords(valid))
    }

    /// Whether damaged data can come from other nodes.
    pub(crate) fn has_peers(&self) -> bool {
        self.with(|dir| dir.has_peers())
    }

    /// Stores that for the next start, as `version` of the members has it.
    pub(crate) fn store_peers(&self, version: u64, has_peers: bool) -> Result<(), DataDirError> {
        self.with(|dir| dir.store_peers(version, has_peers))
    }

    /// Whether the directory is a copy. An operator may confirm it while the node runs.
    pub(crate) fn provenance(&self) -> Provenance {
        self.with(|dir| dir.provenance())
    }

    /// Notes that a peer has shown one more shard to be a copy.
    pub(crate) fn note_copied_shard(&self) -> Result<(), DataDirError> {
        self.with(DataDir::note_copied_shard)
    }

    /// The newest start of a peer that this node has heard, also before its own start.
    pub(crate) fn seen(&self, node: NodeId) -> Option<Process> {
        self.with(|dir| dir.seen(node))
    }

    /// Notes the start of a peer that this node hears now, without a sync.
    pub(crate) fn note_seen(&self, node: NodeId, process: Process) {
        if let Err(error) = self.with(|dir| dir.store_seen(node, process)) {
            tracing::debug!(%node, %error, "cannot note the start of a peer");
        }
    }

    /// Notes that one more shard of a copy has recovered. After the last, the directory counts as the
    /// original.
    pub(crate) fn note_recovered_shard(&self) {
        if let Err(error) = self.with(DataDir::note_recovered_shard) {
            tracing::warn!(%error, "the next start takes the data directory for a copy again");
        }
    }

    /// Stores whether others take this node, which has no peers, for their member.
    pub(crate) fn store_claimed(&self, is_claimed: bool) -> Result<(), DataDirError> {
        self.with(|dir| dir.store_claimed(is_claimed))
    }

    /// Stores the table of groups for the next start, if it has other groups.
    pub(crate) fn store_table(&self, table: &Table) -> Result<(), DataDirError> {
        self.with(|dir| dir.store_table(table))
    }

    /// Notes that the cluster has removed this node. No later start may use the directory.
    pub(crate) fn mark_removed(&self, reason: &str) -> Result<(), DataDirError> {
        self.with(|dir| dir.mark_removed(reason))
    }

    /// Whether the directory says to which machine its data belongs.
    pub(crate) fn names_machine(&self) -> bool {
        self.with(|dir| !matches!(MachineId::read(dir.dir()), Ok(None)))
    }

    /// Records that the data belongs to `machine`, once that has read all of it.
    pub(crate) fn belongs_to(&self, machine: impl FnOnce() -> MachineId) -> Result<(), DataDirError> {
        self.with(|dir| dir.belongs_to(&machine()))
    }

    /// The held entries of `group`: this node applies or skips them only as group 0 decides.
    pub(crate) fn held_of(&self, group: GroupId) -> Vec<EntryId> {
        self.with(|dir| dir.held_of(group))
    }

    /// Replaces the held entries of `group`, durably.
    pub(crate) fn hold(&self, group: GroupId, entries: &[EntryId]) -> Result<(), DataDirError> {
        self.with(|dir| dir.hold(group, entries))
    }

    /// The number of this start of the node.
    pub(crate) fn boot(&self) -> u64 {
        self.with(|dir| dir.boot())
    }

    pub(crate) fn shard_dir(&self, shard: u32) -> PathBuf {
        self.with(|dir| dir.shard_dir(shard))
    }
}

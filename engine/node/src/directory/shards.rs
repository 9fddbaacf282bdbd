//! The published status of each shard, and the sums over all shards.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use runtime::{CoreLoad, MeteredThread};

use super::beats::Beats;
use super::checkups::Symptoms;
use super::dataset::{self, DatasetFacts};
use super::serial::SerialCounts;
use super::transfers::TransferFacts;
use crate::app::KeyCount;
use crate::app::traffic::Traffic;
use crate::balance::ShardLoad;
use crate::metrics::ShardMetrics;
use crate::request::calls::CallQueue;

/// What the shards know of each other's compactions.
#[derive(Default)]
pub(crate) struct CompactionFacts {
    /// The steps that the shard runs, for any shard.
    pub(crate) steps: AtomicUsize,
    /// What its own running compactions have read, by the measure of their pace, in which dead bytes count less.
    pub(crate) read_bytes: AtomicU64,
    /// The bytes per second that its load allows the node's compactions. It is 0 without load, and the largest number when it is in debt.
    pub(crate) rate: AtomicU64,
}

/// The status that one shard publishes to the other shards.
#[derive(Default)]
#[repr(align(128))] // two shards write to no common cache line
pub struct ShardFacts {
    /// The shard stops, and no request waits for it.
    pub(crate) owes_nothing: AtomicBool,
    symptoms: Mutex<Symptoms>,
    /// The shard is done with its files.
    pub(crate) has_ended: AtomicBool,
    pub(crate) health: Arc<crate::base::health::Health>,
    pub metrics: ShardMetrics,
    pub(crate) transfers: TransferFacts,
    pub(crate) beats: Beats,
    pub(crate) dataset: DatasetFacts,
    /// The bytes that the shard has flushed since it last deleted files. That much disk space will be freed.
    pub(crate) flushed_bytes: AtomicU64,
    /// The free bytes of the disk below which the shard begins to save room.
    pub(crate) plenty_bytes: AtomicU64,
    pub(crate) compactions: CompactionFacts,
    key_counts: Mutex<Vec<KeyCount>>,
    /// Its thread, once that runs.
    pub(crate) thread: OnceLock<MeteredThread>,
    load: Mutex<ShardLoad>,
    recent_load: Mutex<Option<CoreLoad>>,
    /// The time that its state machines have worked since its load was measured.
    pub(crate) machine_us: AtomicU64,
    /// Its connections that have lately sent commands, on a node that can spread them.
    pub busy_connections: AtomicUsize,
    /// It has lately had rounds that are worth dividing.
    pub(crate) needs_workers: AtomicBool,
    /// The commands that took no round on several shards.
    pub serial: SerialCounts,
    /// The calls through the library that wait for the shard.
    pub calls: Arc<CallQueue>,
}

impl ShardFacts {
    pub(crate) fn symptoms(&self) -> MutexGuard<'_, Symptoms> {
        self.symptoms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Its part of the next report.
    pub(crate) fn load(&self) -> MutexGuard<'_, ShardLoad> {
        self.load.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_core_load(&self, core: CoreLoad) {
        self.load().core = core;
    }

    /// The load of its core in the last tenth of a second. `None`: too few connections are busy for that to be measured.
    pub fn recent_load(&self) -> Option<CoreLoad> {
        *self.recent_load.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_recent_load(&self, core: Option<CoreLoad>) {
        *self.recent_load.lock().unwrap_or_else(PoisonError::into_inner) = core;
    }

    /// Adds requests of its clients to the next report.
    pub fn add_traffic(&self, traffic: Traffic) {
        self.load().clients.add(traffic);
    }

    /// Takes its part of a report.
    pub(crate) fn take_load(&self) -> ShardLoad {
        let load = &mut *self.load();
        let lasting = ShardLoad { core: load.core, profiles: load.profiles.clone(), ..ShardLoad::default() };
        std::mem::replace(load, lasting)
    }

    /// Publishes how many keys its groups have.
    pub(crate) fn set_key_counts(&self, counts: Vec<KeyCount>) {
        *self.key_counts.lock().unwrap_or_else(PoisonError::into_inner) = counts;
    }
}

/// The number of shards that have some kind of client. It rarely changes, so each turn can read it without a cache miss.
#[derive(Default)]
pub struct ShardCount(AtomicUsize);

impl ShardCount {
    /// Whether any shard has such a client.
    #[inline]
    pub fn has_any(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// Sets a shard's gauge of those clients.
    pub fn set(&self, gauge: &crate::metrics::Gauge, clients: usize) {
        match (gauge.get(), clients) {
            (0, 1..) => _ = self.0.fetch_add(1, Ordering::Relaxed),
            (1.., 0) => _ = self.0.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
        gauge.set(clients as u64);
    }
}

/// The shards of a node, by number.
pub struct ShardTable(pub(super) Box<[ShardFacts]>);

impl ShardTable {
    /// Whether all shards stop, and no request waits for any of them.
    pub(crate) fn owe_nothing(&self) -> bool {
        self.iter().all(|shard| shard.owes_nothing.load(Ordering::SeqCst))
    }

    /// The size of the keys of all groups, for a limit on it.
    pub fn dataset(&self) -> dataset::DatasetSize {
        dataset::total(self.iter().map(|shard| &shard.dataset))
    }

    /// The free bytes that other files must leave on the disk of the data directory, so that no write waits.
    pub fn disk_reserve_bytes(&self) -> u64 {
        self.iter().map(|shard| shard.plenty_bytes.load(Ordering::Relaxed)).max().unwrap_or(0)
    }

    /// How many keys each database has, in all groups.
    pub fn key_counts(&self) -> Vec<KeyCount> {
        let mut sums = Vec::new();
        for shard in self.iter() {
            KeyCount::add(&mut sums, &shard.key_counts.lock().unwrap_or_else(PoisonError::into_inner));
        }
        sums
    }

    /// Refuses all further calls through the library.
    pub(crate) fn close_calls(&self) {
        self.iter().for_each(|shard| shard.calls.close());
    }
}

impl Deref for ShardTable {
    type Target = [ShardFacts];

    fn deref(&self) -> &[ShardFacts] {
        &self.0
    }
}

//! [`Kv`]: the state of one group, and how a decoded command runs on it.

use super::cold_expiry::{ColdExpiry, Patience};
use super::counting::Counting;
use super::counts::Counts;
use super::databases::Databases;
use super::drawing::Drawing;
use super::eviction::Eviction;
use super::expiry::Freeing;
use super::function_counts::FunctionCounts;
use super::moving::Export;
use super::parts::Sweep;
use super::recent_keys::RecentKeys;
use super::round::Round;
use super::time_entries::{LastRemoval, NextEntry};
use super::watches::Watches;
use net::resp::reply;
use node::app::bundle::Bundle;
use node::transactions::Participant;
use redis::notice::{Notice, Tuning};
use redis::{Command, Decider, DecodeError, Limits};
use snapshot::Store;
use std::cell::{Cell, RefCell};
use std::ops::Range;

/// The most keys that are prefetched at a time. More would push the first ones out of the processor's caches.
pub(super) const TOUCHED_MAX: usize = 256;

/// The keys of one group.
///
/// A worker in a round has one with some partitions: see `share.rs`. Its store, counts and records of use are those of its partitions, its
/// databases and tuning are copies, and its statistics and notices are merged afterwards.
#[derive(Debug)]
pub struct Kv {
    pub(super) store: Store,
    pub(super) recent_keys: RefCell<RecentKeys>,
    pub(super) counts: Counts,
    pub(super) counting: Counting,
    pub(super) databases: Databases,
    /// The count of random numbers that answers have taken.
    pub(super) random: Cell<u64>,
    /// Whether the last key that was looked up exists. `None`: the query has looked up none.
    pub(super) last_found: Cell<Option<bool>>,
    pub(super) eviction: Eviction,
    pub(super) tuning: Tuning,
    /// The limits of the running command. Every entry point of the machine sets them.
    pub(super) limits: Cell<Limits>,
    pub(super) notices: Vec<Notice>,
    /// [`Pass::writer`](node::app::Pass::writer) of the last entry.
    pub(super) writer: Option<node::app::Writer>,
    /// The running entry.
    pub(super) entry: raft::EntryId,
    pub(super) drawing: Drawing,
    pub(super) statistics: Statistics,
    /// At a worker: the deleted values whose parts the group is to free.
    pub(super) discarded: Option<Vec<u64>>,
    pub(super) group: OfGroup,
}

/// The state that belongs to no partition. It stays on the group's shard, and a worker's is empty.
#[derive(Debug, Default)]
pub(super) struct OfGroup {
    pub(super) function_counts: FunctionCounts,
    pub(super) freeing: Option<Freeing>,
    pub(super) watches: RefCell<Watches>,
    /// The watches of the keys that have come ahead of their slots, with the id of their step and the shift of their deadlines.
    pub(super) arriving_watches: RefCell<Option<(net::steps::TransactionId, Vec<u8>, i64)>>,
    /// The cleanup of the parts of deleted values, if any may be left.
    pub(super) sweep: Option<Sweep>,
    /// How many of them the guests of the group have been given.
    pub(super) relayed: usize,
    pub(super) decider: RefCell<Decider>,
    pub(super) participant: RefCell<Participant>,
    /// The scripts that are being decided may become transactions.
    pub(super) may_span: Cell<bool>,
    pub(super) script_samples: super::script_samples::ScriptSamples,
    /// The running Commit has pieces, so a FLUSHALL in it must leave the parts of the store.
    pub(super) keeps_parts: bool,
    /// What it has still to send of the slots that it gives away.
    pub(super) export: RefCell<Option<Box<Export>>>,
    /// The memory for flushed keys that it was made with.
    pub(super) saved_bytes_max: u64,
    /// The expired keys that the present entry leaves.
    pub(super) spared: Option<net::steps::Spared>,
    pub(super) last_removal: LastRemoval,
    pub(super) strays: super::strays::Strays,
    pub(super) cold_expiry: Cell<ColdExpiry>,
    /// How long its leader has waited for the blocks of hashes to prune.
    pub(super) cold_pruning: Cell<Patience>,
    pub(super) round: RefCell<Round>,
    /// Its node could apply bundles on several shards.
    pub(super) expects_rounds: bool,
    /// When it has last applied a bundle of clients, by its node's clock.
    pub(super) bundled_at_ms: Option<u64>,
}

/// Sums since the start.
#[derive(Debug, Default)]
pub(super) struct Statistics {
    /// Keys that were removed as they had expired.
    pub(super) expired_total: u64,
    /// Fields of hashes that were removed as they had expired.
    pub(super) expired_fields: u64,
    /// Deadlines that keys were given.
    pub(super) deadlines: usize,
    /// Queries that found their key, and queries that did not.
    pub(super) hits: Cell<u64>,
    pub(super) misses: Cell<u64>,
}

impl Kv {
    /// An empty key space for a group that owns `slots`, all of which is held in memory.
    pub fn new(slots: Range<u16>) -> Self {
        Self::with_memory(slots, u64::MAX)
    }

    /// An empty key space for a group that owns `slots`. About `saved_bytes_max` of the flushed keys are held in
    /// memory; the rest are read from the snapshot's files.
    pub fn with_memory(slots: Range<u16>, saved_bytes_max: u64) -> Self {
        let store = Store::partitioned(saved_bytes_max, super::partitions::partitioning())
            .keeping_apart(super::parts::OF_VALUES);
        let mut kv = Kv::of_store(store, Counts::new(slots));
        kv.group.saved_bytes_max = saved_bytes_max;
        kv
    }

    pub(super) fn of_store(store: Store, counts: Counts) -> Self {
        Self {
            store,
            drawing: Drawing::default(),
            statistics: Statistics::default(),
            discarded: None,
            group: OfGroup::default(),
            recent_keys: RefCell::default(),
            counts,
            counting: Counting::default(),
            databases: Databases::default(),
            random: Cell::new(0),
            last_found: Cell::new(None),
            eviction: Eviction::default(),
            tuning: Tuning::default(),
            limits: Cell::new(Limits::RELEASED),
            notices: Vec::new(),
            writer: None,
            entry: raft::EntryId::default(),
        }
    }

    /// How many keys exist: an estimate while some are not in memory.
    pub fn len(&self) -> usize {
        self.counts.len()
    }

    /// Whether no key exists.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The slots that this group owns.
    pub fn slots(&self) -> Range<u16> {
        self.counts.slots()
    }

    /// How many keys of database 0 a slot has.
    pub fn slot_len(&self, slot: u16) -> usize {
        self.counts.slot_len(slot)
    }

    /// Runs a command that is committed: writes change the state, reads do not.
    pub fn execute(&mut self, command: &Command<'_>, out: &mut Vec<u8>) {
        if !self.run(command, out) {
            refuse(DecodeError::Malformed { offset: 0 }, out);
        }
    }

    /// Applies an entry outside of a node, and returns its notices. `None`: this version does not know it.
    pub(crate) fn replay(&mut self, index: raft::Index, entry: &[u8]) -> Option<Vec<Notice>> {
        (self.entry.index, self.drawing) = (index, Drawing::default());
        self.store.release_blocks();
        let is_known = match Command::decode(entry) {
            Ok(command) => self.run(&command, &mut Vec::new()),
            Err(_) => match Bundle::logged(entry) {
                Some(bundle) => self.replay_bundle((entry, bundle)),
                None => self.run_step(&net::steps::Step::decode(entry)?, &mut Vec::new()),
            },
        };
        is_known.then(|| std::mem::take(&mut self.notices))
    }

    /// Runs a command, and wakes the waiters that it unblocks. False: this version does not know the command.
    pub(super) fn run(&mut self, command: &Command<'_>, out: &mut Vec<u8>) -> bool {
        self.eviction.usages(|usages| usages.last = None);
        let (inner, limits) = command.with_limits();
        self.limits.set(limits);
        let is_known = match inner {
            Command::Evict { ms, is_volatile, keys } => {
                let is_known = redis::execute(self, &Command::Time { ms: *ms }, out);
                self.evict(keys, *is_volatile);
                self.group.last_removal.next = NextEntry::Removal;
                is_known
            }
            Command::Prune { .. } => {
                // The blocks up to the first entry are loaded, and those behind the pruned ones may be missing.
                self.raise_first_field();
                let is_known = redis::execute(self, command, out);
                self.raise_first_field();
                self.group.last_removal.next = NextEntry::Removal;
                is_known
            }
            Command::Expire { ms, range } => {
                redis::Keyspace::advance(self, *ms);
                self.group.last_removal.next = NextEntry::Eviction;
                reply::integer(out, self.remove_due(Some(range)).cast_signed());
                true
            }
            Command::Shift { ms, ahead_ms } => {
                redis::Keyspace::advance(self, *ms);
                self.databases.ahead_ms = *ahead_ms;
                reply::ok(out);
                true
            }
            Command::Stage(stage) => self.run_stage(*stage, out),
            Command::Wait(wait) => self.with_queues(|queues, keys| queues.apply(keys, wait, out)),
            _ => redis::execute(self, command, out),
        };
        self.settle_queues();
        is_known
    }

    #[inline(always)] // the end of every entry
    pub(super) fn settle_queues(&mut self) {
        if self.databases.queues.is_unsettled(self.databases.now_ms) {
            let news = self.with_queues(|queues, keys| queues.settle(keys));
            self.notices.extend(news.into_iter().map(|(waiter, news)| Notice::Waiter(waiter, news)));
        }
    }

    pub(super) fn with_queues<R>(
        &mut self,
        work: impl FnOnce(&mut redis::waiting::Queues, &mut Kv) -> R,
    ) -> R {
        let mut queues = std::mem::take(&mut self.databases.queues);
        let result = work(&mut queues, self);
        self.databases.queues = queues;
        result
    }

    /// Answers a reading command. A writing one is refused and changes nothing.
    pub fn read(&self, command: &Command<'_>, out: &mut Vec<u8>) {
        self.read_within(self.tuning.limits, command, out);
    }

    #[inline]
    pub(super) fn read_within(&self, limits: Limits, command: &Command<'_>, out: &mut Vec<u8>) {
        self.eviction.usages(|usages| usages.last = None);
        self.limits.set(limits);
        if !redis::read(self, command, out) {
            refuse(DecodeError::Malformed { offset: 0 }, out);
        }
    }

    /// Answers a query, and counts it as a hit or a miss. WATCH and writes that change nothing are neither.
    pub(super) fn read_and_count(&self, command: &Command<'_>, out: &mut Vec<u8>) {
        self.last_found.set(None);
        self.read(command, out);
        if !matches!(command, Command::Watch { .. } | Command::Call(redis::Call { writes: true, .. })) {
            self.count_lookup();
        }
    }

    /// Counts the last key that a query has looked up.
    pub(super) fn count_lookup(&self) {
        if let Some(is_found) = self.last_found.get().filter(|_| !self.store.drops_result()) {
            let count = if is_found { &self.statistics.hits } else { &self.statistics.misses };
            count.set(count.get() + 1);
        }
    }

    /// Takes every key away, in constant time.
    pub(super) fn clear_all(&mut self) {
        self.store.clear();
        self.counts.clear(None);
        self.counting.settle();
        self.databases.clear();
        self.group.freeing = None;
        self.eviction.forget_all(&self.tuning);
    }
}

pub(super) fn refuse(error: DecodeError, out: &mut Vec<u8>) {
    reply::error(out, format_args!("ERR this node is too old for the command: {error}"));
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "metamorphic_tests.rs"]
mod metamorphic_tests;

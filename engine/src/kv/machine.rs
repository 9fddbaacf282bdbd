//! [`Kv`]: the state of one group, and how the log, saves and background work reach it.

use super::counting::Counting;
use super::counts::{Counts, HEAD_KEY};
use super::databases::{Databases, restore_head, save_head};
use super::entry::{self, LastKey, map_key, restore_key};
use super::eviction::Eviction;
use super::expiry::Freeing;
use super::function_counts::FunctionCounts;
use super::parts::{Sweep, is_of_parts};
use super::watches::Watches;
use crate::level::{ESTIMATES, Level};
use crate::state_machine::{
    Applied, CheckEntry, Dataset, Decided, Frozen, KeyCount, LoggedTime, Progress, RestoreError, Saved,
    StateMachine,
};
use net::resp::reply;
use raft::EntryId;
use redis::notice::{Notice, Tuning};
use redis::{Command, Decider, DecodeError, Limits};
use smallvec::SmallVec;
use snapshot::{Maintenance, RangeTombstones, Spots, Store};
use std::cell::{Cell, RefCell};
use std::ops::Range;

/// What data directories call it.
pub(crate) const NAME: &str = "ringraft.kv";

/// The keys that are fetched ahead at a time. More would push the first ones out of the processor's caches again.
pub(super) const TOUCHED_MAX: usize = 256;

/// So many keys stay in the processor's caches, and are not fetched ahead.
const CACHED_KEYS: usize = 2048;

/// The keys of one group.
#[derive(Debug)]
pub struct Kv {
    pub(super) store: Store,
    pub(super) last_key: RefCell<LastKey>,
    pub(super) counts: Counts,
    pub(super) counting: Counting,
    pub(super) databases: Databases,
    /// Answers that need a random number have taken so many.
    pub(super) random: Cell<u64>,
    /// Keys that were removed as they had expired.
    pub(super) expired_total: u64,
    /// Whether the last key that was looked up exists. `None`: the query has looked up none.
    pub(super) last_found: Cell<Option<bool>>,
    /// Queries that found their key, and queries that did not.
    hits: Cell<u64>,
    misses: Cell<u64>,
    function_counts: FunctionCounts,
    pub(super) freeing: Option<Freeing>,
    pub(super) watches: RefCell<Watches>,
    /// Parts of deleted values may be left.
    pub(super) sweep: Option<Sweep>,
    pub(super) eviction: Eviction,
    pub(super) tuning: Tuning,
    /// Those of the command that runs. Each way into the machine sets them.
    pub(super) limits: Cell<Limits>,
    pub(super) notices: Vec<Notice>,
    decider: RefCell<Decider>,
}

impl Kv {
    /// An empty key space for a group that owns `slots`, all of which is held in memory.
    pub fn new(slots: Range<u16>) -> Self {
        Self::with_memory(slots, u64::MAX)
    }

    /// An empty key space for a group that owns `slots`. Of what is saved, about `saved_bytes_max` are held in memory; the rest is read
    /// where it lies in the snapshot's files.
    pub fn with_memory(slots: Range<u16>, saved_bytes_max: u64) -> Self {
        Self {
            store: Store::new(saved_bytes_max),
            last_key: RefCell::default(),
            counts: Counts::new(slots),
            counting: Counting::default(),
            databases: Databases::default(),
            random: Cell::new(0),
            expired_total: 0,
            last_found: Cell::new(None),
            hits: Cell::new(0),
            misses: Cell::new(0),
            function_counts: FunctionCounts::default(),
            freeing: None,
            watches: RefCell::default(),
            sweep: None,
            eviction: Eviction::default(),
            tuning: Tuning::default(),
            limits: Cell::new(Limits::RELEASED),
            notices: Vec::new(),
            decider: RefCell::default(),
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

    /// The slots whose keys stand here.
    pub fn slots(&self) -> Range<u16> {
        self.counts.slots()
    }

    /// How many keys of database 0 a slot has.
    pub fn slot_len(&self, slot: u16) -> usize {
        self.counts.slot_len(slot)
    }

    /// Runs a command that has been agreed on: writes change the state, reads do not.
    pub fn execute(&mut self, command: &Command<'_>, out: &mut Vec<u8>) {
        if !self.run(command, out) {
            refuse(DecodeError::Malformed { offset: 0 }, out);
        }
    }

    /// Runs a command, and calls the waiters whose turn has come. False: this version does not know it.
    fn run(&mut self, command: &Command<'_>, out: &mut Vec<u8>) -> bool {
        self.eviction.usages(|usages| usages.last = None);
        let (inner, limits) = command.with_limits();
        self.limits.set(limits);
        let is_known = match inner {
            Command::Evict { ms, is_volatile, keys } => {
                let is_known = redis::execute(self, &Command::Time { ms: *ms }, out);
                self.evict(keys, *is_volatile);
                is_known
            }
            Command::Shift { ms, ahead_ms } => {
                redis::Keyspace::advance(self, *ms);
                self.databases.ahead_ms = *ahead_ms;
                reply::ok(out);
                true
            }
            Command::Wait(wait) => self.with_queues(|queues, keys| queues.apply(keys, wait, out)),
            _ => redis::execute(self, command, out),
        };
        if self.databases.queues.is_unsettled(self.databases.now_ms) {
            let news = self.with_queues(|queues, keys| queues.settle(keys));
            self.notices.extend(news.into_iter().map(|(waiter, news)| Notice::Waiter(waiter, news)));
        }
        is_known
    }

    fn with_queues<R>(&mut self, work: impl FnOnce(&mut redis::waiting::Queues, &mut Kv) -> R) -> R {
        let mut queues = std::mem::take(&mut self.databases.queues);
        let result = work(&mut queues, self);
        self.databases.queues = queues;
        result
    }

    /// Takes the head of a checkpoint.
    fn restore(&mut self, (counts, databases): (Counts, Databases)) {
        self.counting.unweighed = usize::MAX;
        self.sweep = (databases.drawn > 0).then(Sweep::default);
        (self.counts, self.databases, self.notices) = (counts, databases, vec![Notice::Restored]);
        let scripts = &self.databases.scripts;
        self.notices.extend((!scripts.is_unused()).then(|| Notice::Scripts(scripts.clone())));
    }

    /// Answers a reading command. A writing one is refused and changes nothing.
    pub fn read(&self, command: &Command<'_>, out: &mut Vec<u8>) {
        self.eviction.usages(|usages| usages.last = None);
        self.limits.set(self.tuning.limits);
        if !redis::read(self, command, out) {
            refuse(DecodeError::Malformed { offset: 0 }, out);
        }
    }

    /// Answers a query, and counts it as a hit or a miss. WATCH and writes that change nothing are neither.
    fn read_and_count(&self, command: &Command<'_>, out: &mut Vec<u8>) {
        self.last_found.set(None);
        self.read(command, out);
        let is_read =
            !matches!(command, Command::Watch { .. } | Command::Call(redis::Call { writes: true, .. }));
        if let Some(is_found) = self.last_found.get().filter(|_| is_read && !self.store.drops_result()) {
            let count = if is_found { &self.hits } else { &self.misses };
            count.set(count.get() + 1);
        }
    }

    /// Takes every key away, in constant time.
    pub(super) fn clear_all(&mut self) {
        self.store.clear();
        self.counts.clear(None);
        self.counting = Counting::default();
        self.databases.clear();
        self.freeing = None;
        self.eviction.forget_all(&self.tuning);
    }

    /// When the next key expires, or the turn of a waiter lapses.
    fn deadline_ms(&self) -> u64 {
        self.databases.first_due.deadline_ms().min(self.databases.queues.due_ms())
    }

    /// Whether a database that was emptied has keys left to free.
    fn has_dropped(&self) -> bool {
        self.databases.dropped().is_some()
    }
}

impl StateMachine for Kv {
    fn name() -> &'static str {
        NAME
    }

    fn version() -> u32 {
        1
    }

    fn knows(&self, command: &[u8]) -> bool {
        Command::decode(command).is_ok_and(|command| redis::knows(&command))
    }

    fn only_removes(&self, command: &[u8]) -> bool {
        Command::decode(command).is_ok_and(|command| super::removals::only_removes(&command))
    }

    fn stamp(&self, command: &mut [u8], unix_ms: u64) -> bool {
        redis::codec::stamp(command, unix_ms)
    }

    fn due_ms(&self) -> u64 {
        if self.due_eviction().is_some() { 0 } else { self.deadline_ms() }
    }

    /// The time entry that is due before `request`, if one is.
    fn timely(&self, unix_ms: u64, request: Option<&[u8]>) -> Option<Vec<u8>> {
        let time = || Command::Time { ms: unix_ms }.to_vec();
        // What an idle leader proposes comes here again as a request, and gets the eviction in front of it.
        let Some(request) = request else { return (self.due_ms() <= unix_ms).then(time) };
        self.choose_eviction(unix_ms)
            .or_else(|| (self.deadline_ms() <= unix_ms && self.expires_for(request, unix_ms)).then(time))
    }

    fn apply(&mut self, _entry: EntryId, command: &[u8], reply: &mut Vec<u8>) -> Applied {
        match Command::decode(command) {
            Ok(command) if self.run(&command, reply) => Applied::Done,
            Ok(_) => Applied::Unknown,
            Err(error) => {
                refuse(error, reply);
                Applied::Unknown
            }
        }
    }

    fn look_ahead(&self, command: &[u8]) {
        self.look_ahead_at(EntryId::default(), Level::FIRST, command);
    }

    fn look_ahead_at(&self, _entry: EntryId, level: Level, command: &[u8]) {
        let reads_all = level < ESTIMATES.needs || self.tuning.settings.dataset_bytes_max > 0;
        match Command::decode(command) {
            Ok(Command::Time { ms }) => self.look_at_due(ms),
            Ok(Command::Evict { ms, keys, .. }) => {
                self.look_at_due(ms);
                for (db, key) in keys.in_databases() {
                    self.stored(self.databases.position(db, key), key);
                }
            }
            Ok(command) => {
                let mut has_collections = false;
                command.for_each_written(|db, key, is_read| {
                    let position = self.databases.position(db, key);
                    if is_read || reads_all {
                        has_collections |=
                            self.stored(position, key).is_some_and(|value| value.kind != redis::Type::String);
                    } else {
                        self.owned_id(&map_key(position, key));
                    }
                });
                if has_collections {
                    self.limits.set(command.with_limits().1);
                    redis::rehearse(self, &command);
                }
            }
            Err(_) => {}
        }
    }

    fn prefetch(&self, requests: &mut dyn Iterator<Item = &[u8]>) {
        // Where there are many groups, they push each other out of the processor's caches.
        let has_many_keys = self.len() * usize::from(redis::SLOT_COUNT) >= CACHED_KEYS * self.slots().len();
        let has_many_parts = self.may_have_many_parts();
        if !has_many_keys && !has_many_parts {
            return;
        }
        let (mut spots, mut calls) = (Spots::new(), SmallVec::<[_; TOUCHED_MAX]>::new());
        for command in requests.filter_map(|request| Command::decode(request).ok()) {
            if has_many_keys {
                command.for_each_key(|db, key| {
                    if spots.len() < TOUCHED_MAX {
                        spots.push(self.store.spot(&map_key(self.databases.position(db, key), key)));
                    }
                });
            }
            if let (true, Command::Call(call)) = (has_many_parts, command) {
                calls.push(call);
            }
        }
        self.store.touch(spots);
        if !calls.is_empty() {
            self.store.touch(calls.iter().filter_map(|call| self.spot_of_field(call)).collect());
        }
    }

    fn query(&self, query: &[u8], reply: &mut Vec<u8>) {
        match Command::decode(query) {
            // The client's node counts these by their replies.
            Ok(command @ (Command::Get { .. } | Command::MGet { .. })) => self.read(&command, reply),
            Ok(command) => self.read_and_count(&command, reply),
            Err(error) => refuse(error, reply),
        }
    }

    fn decide(&self, unix_ms: u64, commands: &mut dyn Iterator<Item = &[u8]>) -> Vec<Decided> {
        let mut decider = std::mem::take(&mut *self.decider.borrow_mut());
        decider.tuning = self.tuning;
        self.limits.set(self.tuning.limits);
        let decided = decider.decide(self, unix_ms, commands);
        *self.decider.borrow_mut() = decider;
        let to_command = |redis::Decided { reply, entry, published }| match entry {
            Some(command) => Decided::Write { command, reply, published },
            None => Decided::Read { query: Command::Answer { reply: &reply }.to_vec(), published },
        };
        decided.into_iter().map(to_command).collect()
    }

    fn freeze(&mut self) -> Box<dyn Frozen> {
        self.store.put(HEAD_KEY, (&save_head(&self.counts, &self.databases), b""), |_| ());
        self.store.freeze()
    }

    fn saved(&mut self, kept: bool) {
        self.store.flushed(kept);
    }

    fn forget_saved(&mut self) {
        self.store.forget_checkpoint();
    }

    /// It reads keys from the sorted files, and need not load them all.
    fn serves(&self) -> Option<CheckEntry> {
        let check: CheckEntry = check_entry;
        self.store.wants_files().then_some(check)
    }

    fn serve(&mut self, saved: Saved) -> bool {
        if !self.store.is_fresh() {
            self.store.replace_files(saved);
            return true;
        }
        let Some((counts, databases)) = saved.get(HEAD_KEY).and_then(|head| restore_head(head).ok()) else {
            return false; // files of an earlier version
        };
        if counts.slots() != self.slots() {
            return false;
        }
        self.restore((counts, databases));
        self.counting.is_estimate = true; // a checkpoint does not say whether they are exact
        self.store.open(saved, RangeTombstones::default());
        true
    }

    /// Whether maintenance is left to do.
    fn wants_thaw(&self) -> bool {
        self.store.maintenance() != Maintenance::Done
            || self.has_dropped()
            || self.sweep.is_some()
            || self.wants_counting()
    }

    /// One slice of maintenance.
    fn thaw(&mut self, budget_bytes: usize) -> Progress {
        if self.has_dropped() && self.store.maintenance() != Maintenance::Due {
            self.free_space();
        } else if self.store.maintenance() != Maintenance::Done {
            let _more = self.store.maintain(budget_bytes);
        } else if let Some(sweep) = self.sweep {
            self.sweep_some(sweep);
        } else if self.wants_counting() {
            self.count_some();
        }
        if self.wants_thaw() { Progress::More } else { Progress::Done }
    }

    fn thaw_can_wait(&self) -> bool {
        !self.has_dropped() && self.store.maintenance() != Maintenance::Due
    }

    /// A checkpoint names the databases that are not freed yet.
    fn thaw_can_pause(&self) -> bool {
        self.store.maintenance() != Maintenance::Due
    }

    fn restore_entry(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        check_entry(key, value)?;
        self.counting.is_estimate = true;
        if key == HEAD_KEY {
            self.restore(restore_head(value)?);
        }
        self.store.restore(key, value);
        Ok(())
    }

    fn state_bytes(&self) -> u64 {
        self.store.bytes()
    }

    fn memtable_bytes(&self) -> u64 {
        self.store.memtable_bytes()
    }

    fn key_count(&self) -> Option<u64> {
        Some(self.len() as u64)
    }

    fn key_counts(&self) -> Vec<KeyCount> {
        self.counts.by_database().collect()
    }

    fn take_notices(&mut self) -> Vec<Notice> {
        self.notices.extend(self.decider.get_mut().take_calls().map(Notice::Calls));
        std::mem::take(&mut self.notices)
    }

    fn tune(&mut self, tuning: Tuning) {
        self.eviction.tune(&tuning);
        self.tuning = tuning;
    }

    fn may_take_long(&self, request: &[u8]) -> bool {
        redis::codec::may_take_long(request)
    }

    fn screen(&self, command: &[u8], pending: u64) -> redis::screen::Verdict {
        self.verdict(command, pending)
    }

    fn is_no_op(&self, command: &[u8]) -> bool {
        let Ok(Command::Call(call)) = Command::decode(command) else { return false };
        self.store.resident_only(|| redis::no_op_reply(self, &call).is_some()).unwrap_or(false)
    }

    fn logged_time(&self) -> Option<LoggedTime> {
        Some(LoggedTime { now_ms: self.databases.now_ms, ahead_ms: self.databases.ahead_ms })
    }

    fn dataset(&self) -> Dataset {
        let bytes = self.counts.bytes();
        Dataset {
            bytes,
            hidden_bytes: self.store.hidden_bytes(),
            is_weighed: self.counting.unweighed == 0 && self.is_counted(),
            expiring: self.counts.expiring(),
            evicted: self.eviction.total,
            hits: self.hits.get(),
            misses: self.misses.get(),
            can_spare: self.can_spare(),
        }
    }

    fn function_counts(&self) -> (u64, u64) {
        self.function_counts.of(&self.databases.libraries)
    }

    fn expired_total(&self) -> u64 {
        self.expired_total
    }
}

/// Says what is wrong with a saved entry.
pub(super) fn check_entry(key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
    if key == HEAD_KEY {
        return restore_head(value).map(|_| ());
    }
    if is_of_parts(key) {
        return Ok(());
    }
    restore_key(key)?;
    entry::checked_value(value).map(|_| ())
}

fn refuse(error: DecodeError, out: &mut Vec<u8>) {
    reply::error(out, format_args!("ERR this node is too old for the command: {error}"));
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "metamorphic_tests.rs"]
mod metamorphic_tests;

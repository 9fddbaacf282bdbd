//! How the machines of a shard look into their files, and what they missed there.

use std::cell::{Cell, OnceCell, RefCell};
use std::panic::{set_hook, take_hook};
use std::rc::Rc;
use std::sync::{Arc, Once, Weak};

use super::open_file::{Miss, OpenFile};
use super::readers::Readers;
use crate::error::SnapshotError;
use crate::file::places::COPY_WEIGHT;
use crate::file::reader::{Access, Section};
use crate::format::file::BLOCK_BYTES;

/// What one round loads at most: about two of the largest blocks. A request that needs more asks again.
pub(super) const ROUND_BYTES_MAX: u64 = 32 << 20;

/// Every request is set aside so often before the thread waits for it, however small the cache is.
const ROUNDS_MIN: u32 = 16;
/// No request is set aside more often: each attempt repeats the work of those before.
const ROUNDS_MAX: u32 = 1024;
/// For the same reason no request has more than this loaded for it.
const REQUEST_BYTES_MAX: u64 = 256 << 20;

/// A walk that has passed little reads ahead at most a part of what one request may load, or else this much. Otherwise it would evict the
/// blocks of the walk before it, and work that needs both would never end.
const AHEAD_PARTS: u64 = 8;
const AHEAD_BYTES_MIN: u64 = 256 << 10;
/// The bounds of [`Lookups::keys_ahead_max`]. Even the smallest cache keeps its last round.
const KEYS_AHEAD_MIN: usize = 16;
const KEYS_AHEAD_MAX: usize = 256;

pub use ::machine::NotYet;

/// What was loaded so far for the request that a replica serves next.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attempts {
    rounds: u32,
    bytes: u64,
}

impl Attempts {
    /// Counts the rounds that its request has had beside others.
    pub fn count_earlier(&mut self, rounds: u32) {
        self.rounds = self.rounds.max(rounds);
    }
}

/// The state of a look whose task has paused.
#[derive(Clone, Copy, Debug, Default)]
pub struct PausedLook {
    ahead_blocks: Option<usize>,
    misses: u64,
    missed_bytes: u64,
    is_looking_ahead: bool,
    drops_panics: bool,
    is_void: bool,
}

/// How the machines of a shard look into their files, and what they met there. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct Lookups(Rc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// A request that needs more would evict its own blocks.
    request_bytes_max: Cell<u64>,
    /// The lookups of single keys that have come down to the files, and those of them that have missed a block.
    counts: Cell<[u64; 2]>,
    /// Not all blocks of all files are resident.
    may_miss: Cell<bool>,
    /// Only resident blocks are read, and a walk that misses wants at least so many.
    ahead_blocks: Cell<Option<usize>>,
    misses: Cell<u64>,
    /// The misses of all looks.
    misses_total: Cell<u64>,
    /// What the look under way has wanted, also for rounds that were loaded while it was paused.
    missed_bytes: Cell<u64>,
    /// The look under way serves only to find the blocks that it needs.
    is_looking_ahead: Cell<bool>,
    /// After a miss a panic means nothing.
    drops_panics: Cell<bool>,
    /// Blocks for the next round, some more than once, and their bytes.
    wanted: RefCell<Vec<(Weak<OpenFile>, usize)>>,
    wanted_bytes: Cell<u64>,
    /// The loads of blocks that have ended.
    loads: Cell<u64>,
    damage: RefCell<Option<SnapshotError>>,
    readers: OnceCell<Arc<Readers>>,
}

thread_local! {
    /// What this thread's machine does now means nothing: it looked at what is not in memory.
    static IS_VOID: Cell<bool> = const { Cell::new(false) };
}

/// Takes the messages of panics that mean nothing off standard error, where each would look like a fault.
fn silence_void_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        tracing::info!(
            "a machine panicked since a part of its files was not in memory yet: it is loaded, and the machine asked again"
        );
        let tell = take_hook();
        set_hook(Box::new(move |panic| {
            if !IS_VOID.get() {
                tell(panic);
            }
        }));
    });
}

impl Lookups {
    pub(super) fn new(cache_bytes_max: u64) -> Lookups {
        let lookups = Lookups::default();
        lookups.set_cache_bytes(cache_bytes_max);
        lookups
    }

    pub(super) fn set_cache_bytes(&self, bytes: u64) {
        self.0.request_bytes_max.set(REQUEST_BYTES_MAX.min(bytes / 2));
    }

    /// How many keys may have their blocks loaded ahead of their use. The blocks of more would evict each other before it.
    pub fn keys_ahead_max(&self) -> usize {
        // The keys that were loaded before these may still be in use.
        let bytes = usize::try_from(self.0.request_bytes_max.get() / 2).unwrap_or(usize::MAX);
        (bytes / (BLOCK_BYTES * COPY_WEIGHT)).clamp(KEYS_AHEAD_MIN, KEYS_AHEAD_MAX)
    }

    pub(crate) fn readers(&self) -> &Arc<Readers> {
        self.0.readers.get_or_init(Arc::default)
    }

    pub(crate) fn count(&self, has_missed: bool) {
        self.0.counts.update(|[all, missed]| [all + 1, missed + u64::from(has_missed)]);
    }

    /// Adds the lookups of another thread that have found their blocks resident.
    pub(crate) fn add_hits(&self, hits: u64) {
        self.0.counts.update(|[all, missed]| [all + hits, missed]);
    }

    /// The lookups of single keys in files that have found their blocks resident at once, and the others. Each of those runs again.
    pub fn hits_and_misses(&self) -> (u64, u64) {
        let [all, missed] = self.0.counts.get();
        (all.saturating_sub(2 * missed), missed)
    }

    /// Runs `look` on resident blocks only. A walk that misses wants at least `ahead_blocks`, as far as the cache allows.
    ///
    /// # Errors
    /// What `look` came to, which means nothing: it missed blocks, and these are wanted now.
    pub fn resident_only<R>(&self, ahead_blocks: usize, look: impl FnOnce() -> R) -> Result<R, R> {
        let before = self.0.ahead_blocks.replace(self.may_miss().then_some(ahead_blocks));
        let (result, has_missed) = self.noting(look);
        self.0.ahead_blocks.set(before);
        if has_missed { Err(result) } else { Ok(result) }
    }

    /// The same for a machine's code, where `None` is a panic. After a miss that means nothing either: the machine may
    /// have taken a key for absent.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn probe<R>(
        &self,
        ahead_blocks: usize,
        look: impl FnOnce() -> Option<R>,
    ) -> Result<Option<R>, NotYet> {
        self.0.drops_panics.set(true);
        let looked = self.resident_only(ahead_blocks, look);
        self.0.drops_panics.set(false);
        IS_VOID.set(false);
        match looked {
            // The node ends for the damage, before any answer leaves.
            Ok(None) if self.0.damage.borrow().is_some() => Err(NotYet),
            Ok(answer) => Ok(answer),
            Err(None) => {
                silence_void_panics();
                Err(NotYet)
            }
            Err(Some(_)) => Err(NotYet),
        }
    }

    /// Runs `look` with reads that wait for the disk.
    pub(crate) fn waiting<R>(&self, look: impl FnOnce() -> R) -> R {
        let before = self.0.ahead_blocks.take();
        let result = look();
        self.0.ahead_blocks.set(before);
        result
    }

    /// Runs a part of the look under way, in which a walk that misses wants at least `ahead_blocks`.
    pub(crate) fn reading_ahead<R>(&self, ahead_blocks: usize, look: impl FnOnce() -> R) -> R {
        let before = self.0.ahead_blocks.replace(self.0.ahead_blocks.get().map(|_| ahead_blocks));
        let result = look();
        self.0.ahead_blocks.set(before);
        result
    }

    /// Voids the look under way as a miss does, so that it is repeated. False: it cannot be repeated.
    pub(crate) fn postpone(&self) -> bool {
        let is_repeatable = self.0.ahead_blocks.get().is_some();
        if is_repeatable {
            self.count_miss();
        }
        is_repeatable
    }

    fn count_miss(&self) {
        self.0.misses.update(|misses| misses + 1);
        self.0.misses_total.update(|misses| misses + 1);
        IS_VOID.set(self.0.drops_panics.get());
    }

    /// Runs `look` as a [probe](Self::probe), only to want the blocks that it misses.
    pub fn look_ahead<R>(&self, ahead_blocks: usize, look: impl FnOnce() -> Option<R>) {
        self.0.is_looking_ahead.set(true);
        let _dropped = self.probe(ahead_blocks, look);
        self.0.is_looking_ahead.set(false);
    }

    /// Whether the result of the look under way will be dropped.
    pub(crate) fn drops_result(&self) -> bool {
        self.0.is_looking_ahead.get() || self.has_missed() && matches!(self.access(), Access::Resident)
    }

    /// One attempt at a request, as a [probe](Self::probe). A request that is beyond the limits above is finished all
    /// the same, and the thread waits for the disk.
    ///
    /// # Errors
    /// [`NotYet`]: set it aside until a round is loaded.
    pub fn attempt<R>(
        &self,
        attempts: &mut Attempts,
        ahead_blocks: usize,
        look: impl FnOnce() -> Option<R>,
    ) -> Result<Option<R>, NotYet> {
        let Attempts { rounds, bytes } = std::mem::take(attempts);
        if rounds >= if bytes > self.0.request_bytes_max.get() { ROUNDS_MIN } else { ROUNDS_MAX } {
            return Ok(self.noting(look).0);
        }
        self.probe(ahead_blocks, look).inspect_err(|_| {
            *attempts = Attempts { rounds: rounds + 1, bytes: bytes + self.0.missed_bytes.get() };
        })
    }

    /// Whether the look under way has missed a whole round. It then misses all files at once, because its work is in vain.
    #[inline]
    pub(crate) fn has_given_up(&self) -> bool {
        self.0.missed_bytes.get() >= ROUND_BYTES_MAX && self.0.ahead_blocks.get().is_some()
    }

    /// Sets the look under way aside, so that other machines can look while its task is paused.
    pub fn pause(&self) -> PausedLook {
        PausedLook {
            ahead_blocks: self.0.ahead_blocks.take(),
            misses: self.0.misses.take(),
            missed_bytes: self.0.missed_bytes.take(),
            is_looking_ahead: self.0.is_looking_ahead.take(),
            drops_panics: self.0.drops_panics.take(),
            is_void: IS_VOID.take(),
        }
    }

    /// Goes on with a look that was set aside.
    pub fn resume(&self, look: PausedLook) {
        self.0.ahead_blocks.set(look.ahead_blocks);
        self.0.misses.set(look.misses);
        self.0.missed_bytes.set(look.missed_bytes);
        self.0.is_looking_ahead.set(look.is_looking_ahead);
        self.0.drops_panics.set(look.drops_panics);
        IS_VOID.set(look.is_void);
    }

    /// Runs `work`, and says whether it missed a block.
    pub fn noting<R>(&self, work: impl FnOnce() -> R) -> (R, bool) {
        self.forget_miss();
        let result = work();
        (result, self.has_missed())
    }

    /// The same for work that consists of several looks.
    #[inline]
    pub fn noting_all<R>(&self, work: impl FnOnce() -> R) -> (R, bool) {
        let before = self.0.misses_total.get();
        let result = work();
        (result, self.0.misses_total.get() > before)
    }

    #[inline]
    pub(crate) fn forget_miss(&self) {
        self.0.misses.set(0);
        self.0.missed_bytes.set(0);
    }

    /// Whether the last look missed a block.
    pub fn has_missed(&self) -> bool {
        self.misses() > 0
    }

    /// How often it has missed one.
    pub fn misses(&self) -> u64 {
        self.0.misses.get()
    }

    /// Whether any block is not resident, or may have lost its pages.
    pub fn may_miss(&self) -> bool {
        self.0.may_miss.get()
    }

    pub(crate) fn set_may_miss(&self, may_miss: bool) {
        self.0.may_miss.set(may_miss);
    }

    pub(super) fn take_wanted(&self) -> Vec<(Weak<OpenFile>, usize)> {
        self.0.wanted_bytes.set(0);
        self.0.wanted.take()
    }

    pub(crate) fn loads(&self) -> u64 {
        self.0.loads.get()
    }

    /// Counts a load that has ended, well or not.
    pub fn count_load(&self) {
        self.0.loads.update(|loads| loads + 1);
    }

    /// A file is damaged; the shard ends at the end of the turn.
    pub fn found_damage(&self, error: SnapshotError) {
        self.0.damage.borrow_mut().get_or_insert(error);
    }

    /// What was found damaged first.
    pub fn take_damage(&self) -> Option<SnapshotError> {
        self.0.damage.take()
    }

    pub(crate) fn access(&self) -> Access {
        if self.0.ahead_blocks.get().is_some() { Access::Resident } else { Access::Wait }
    }

    /// A lookup stopped at a block. `Ok`: at a damaged one, which reads as empty until the turn ends the node.
    pub(crate) fn missed(&self, miss: Miss) -> Result<(), NotYet> {
        self.want(miss, 0, false)
    }

    /// A walk stopped at blocks of some files. It wants as much again as it has passed, so a long one takes few rounds.
    pub(crate) fn walk_missed(
        &self,
        misses: Vec<Miss>,
        passed_bytes: usize,
        descending: bool,
    ) -> Result<(), NotYet> {
        let mut ahead_bytes_max = AHEAD_BYTES_MIN.max(self.0.request_bytes_max.get() / AHEAD_PARTS);
        runtime::mutant!("sweep.evicts_its_blocks" => ahead_bytes_max = u64::MAX);
        let ahead_bytes = ahead_bytes_max.min((self.0.ahead_blocks.get().unwrap_or(0) * BLOCK_BYTES) as u64);
        let bytes = ROUND_BYTES_MAX.min(ahead_bytes.max(passed_bytes as u64)) / misses.len() as u64;
        let mut result = Ok(());
        for miss in misses {
            result = result.and(self.want(miss, bytes, descending));
        }
        result
    }

    /// Notes the block that was missed, and its neighbours up to `bytes`.
    fn want(&self, miss: Miss, mut bytes: u64, descending: bool) -> Result<(), NotYet> {
        let (open, mut block) = match miss {
            Miss::Damaged(_) if runtime::mutant!("blocks.unreadable_is_empty") => return Ok(()),
            Miss::Damaged(error) => {
                self.found_damage(error);
                return Ok(());
            }
            Miss::NotResident(open, block) => (open, block),
        };
        runtime::mark!("cache.missed");
        self.count_miss();
        let Inner { wanted, wanted_bytes, missed_bytes, .. } = &*self.0;
        while wanted_bytes.get() < ROUND_BYTES_MAX {
            // No place: the index itself is missing.
            let place = open
                .file
                .has_section(Section::Index)
                .then(|| open.file.place(block).ok())
                .flatten()
                .flatten();
            let block_bytes = place.map_or(0, |place| place.charge()).max(BLOCK_BYTES as u64);
            wanted.borrow_mut().push((Arc::downgrade(&open), block));
            wanted_bytes.set(wanted_bytes.get() + block_bytes);
            missed_bytes.set(missed_bytes.get() + block_bytes);
            bytes = bytes
                .saturating_sub(place.map_or(0, |place| place.entry.plain_bytes()).max(BLOCK_BYTES) as u64);
            block = if descending { block.wrapping_sub(1) } else { block + 1 };
            if place.is_none() || bytes == 0 || block >= open.file.blocks.len() {
                break;
            }
        }
        Err(NotYet)
    }
}

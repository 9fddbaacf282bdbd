//! The samples from which a leader chooses the keys to evict. A sample ends at its first missing block, and the next one goes on there.

use std::cell::Cell;
use std::num::NonZeroU64;
use std::ops::Range;

use redis::DATABASES;
use redis::settings::{Order, Policy};

use super::counting::Weight;
use super::eviction::share;
use super::hash::Position;
use super::machine::Kv;

/// Keys with a deadline are sampled from all keys if at least one key in this many has a deadline.
const SPARSE: u64 = 16;

/// The wait before a leader that found no key to evict tries again.
const RETRY_MS: u64 = 50;

/// After this many cold samples in a row the shard reads a small one itself, since the cache may be too small to keep it.
const COLD_SAMPLES_MAX: u32 = 64;
const STARVED_SAMPLE_KEYS: u64 = 64;

/// The least number of deadlines in a sample, after one whose deadlines were all left from overwritten values.
const PASSED_DEADLINES: u64 = 512;

pub(super) type Candidate<'k> = (Position, &'k [u8], Weight);

/// Where and when a leader takes its next sample.
#[derive(Debug, Default)]
pub(super) struct Sampling {
    /// The cursors at which it begins: in each database, and among the deadlines.
    hands: [Cell<u64>; DATABASES as usize],
    deadline_hand: Cell<u64>,
    /// A cursor before which all deadlines are deleted, or left from overwritten values. It spares each sample the walk over those.
    first_deadline: Cell<u64>,
    /// The last sample has passed such deadlines, and found no key.
    is_passing: Cell<bool>,
    retry_at_ms: Cell<u64>,
    cold: Cell<Option<ColdSamples>>,
}

/// Samples in a row that have missed blocks before they found a key.
#[derive(Clone, Copy, Debug)]
struct ColdSamples {
    count: u32,
    /// The time of the last one, and the shard's loads of blocks until then.
    at_ms: u64,
    loads: u64,
}

impl Sampling {
    /// The state for a worker, which only notes new deadlines.
    pub(super) fn lend() -> Sampling {
        Sampling { first_deadline: u64::MAX.into(), ..Sampling::default() }
    }

    pub(super) fn take_back(&mut self, lent: &Sampling) {
        self.note_deadline(Position::from_cursor(lent.first_deadline.get()));
    }

    pub(super) fn note_deadline(&mut self, deadline: Position) {
        self.first_deadline.update(|first| first.min(deadline.cursor()));
    }

    /// Delays the next sample, because this one has had no key that may go.
    pub(super) fn note_in_vain(&self, now_ms: u64) {
        self.retry_at_ms.set(now_ms + RETRY_MS);
    }

    /// Whether the last sample has missed its first blocks.
    pub(super) fn is_cold(&self) -> bool {
        self.cold.get().is_some()
    }

    fn was_lately_in_vain(&self, now_ms: u64) -> bool {
        self.retry_at_ms.get() > 0 && now_ms < self.retry_at_ms.get().saturating_add(10 * RETRY_MS)
    }
}

impl Kv {
    /// Whether a sample may find more than the last one did.
    pub(super) fn may_sample(&self) -> bool {
        let (sampling, now_ms) = (&self.eviction.sampling, self.tuning.now_ms);
        let is_loaded =
            |cold: ColdSamples| self.store.loads() != cold.loads || now_ms >= cold.at_ms + RETRY_MS;
        now_ms >= sampling.retry_at_ms.get() && sampling.cold.get().is_none_or(is_loaded)
    }

    /// A sample, as far as its blocks are resident. `None`: its first blocks must be loaded, or it has only moved the cursor of the deadlines.
    pub(super) fn sample_unless_cold(&self, policy: Policy, count: u64) -> Option<Vec<Candidate<'_>>> {
        let sampling = &self.eviction.sampling;
        let (first, sample) = (sampling.first_deadline.get(), self.resident_sample(policy, count));
        let has_moved = || sampling.first_deadline.get() > first;
        let cold_samples = sampling.cold.take().filter(|_| !has_moved()).map_or(0, |cold| cold.count);
        let sample = match sample {
            Err(sample) if sample.is_empty() && cold_samples < COLD_SAMPLES_MAX => {
                let (at_ms, loads) = (self.tuning.now_ms, self.store.loads());
                sampling.cold.set(Some(ColdSamples { count: cold_samples + 1, at_ms, loads }));
                return None;
            }
            Err(sample) if sample.is_empty() => {
                sampling.is_passing.set(false);
                self.store.waiting(|| self.sample(policy, count.min(STARVED_SAMPLE_KEYS)))
            }
            Ok(sample) | Err(sample) => sample,
        };
        (!sample.is_empty() || !has_moved()).then_some(sample)
    }

    /// `Err`: it has missed blocks, which the node loads for the next sample.
    pub(super) fn resident_sample(
        &self,
        policy: Policy,
        count: u64,
    ) -> Result<Vec<Candidate<'_>>, Vec<Candidate<'_>>> {
        match self.samples_by_deadline(policy) {
            true => self.store.resident_only_at_places(|| self.sample(policy, count)),
            false => self.store.resident_only(|| self.sample(policy, count)),
        }
    }

    /// The number of keys that the policy may evict.
    pub(super) fn eligible_keys(&self, policy: Policy) -> u64 {
        if policy.is_volatile { self.counts.expiring() } else { self.len() as u64 }
    }

    fn samples_by_deadline(&self, policy: Policy) -> bool {
        policy.order == Order::Deadline || self.eligible_keys(policy) * SPARSE < self.len() as u64
    }

    /// Samples about `count` evictable keys.
    fn sample(&self, policy: Policy, count: u64) -> Vec<Candidate<'_>> {
        let mut sample = match self.samples_by_deadline(policy) {
            true => self.by_deadlines(policy, count),
            false => self.neighbours(policy, count),
        };
        sample.retain(|(at, _, weight)| {
            (!policy.is_volatile || weight.expires.is_some()) && !self.is_hidden(*at)
        });
        sample
    }

    /// The next keys of each database. Keys are ordered by hash, so neighbours are a random sample.
    fn neighbours(&self, policy: Policy, count: u64) -> Vec<Candidate<'_>> {
        let of_databases = self.counts.by_database().flat_map(|of| {
            let slots = self.visible_slots();
            let [start, end] = [slots.start, slots.end]
                .map(|slot| Position::slot_start(slot).within(self.databases.space(of.database)));
            self.go_round(
                &self.eviction.sampling.hands[usize::from(of.database)],
                start..end,
                share(count, of.keys, self.eligible_keys(policy)),
            )
        });
        of_databases.collect()
    }

    /// The keys of the next deadlines. A policy that goes by them gets the earliest, unless a recent sample found no key there.
    fn by_deadlines(&self, policy: Policy, count: u64) -> Vec<Candidate<'_>> {
        let sampling = &self.eviction.sampling;
        let are_earliest =
            policy.order == Order::Deadline && !sampling.was_lately_in_vain(self.tuning.now_ms);
        let first = self.databases.first_due.max(Position::from_cursor(sampling.first_deadline.get()));
        if are_earliest {
            sampling.deadline_hand.set(first.cursor());
        }
        let count = if sampling.is_passing.get() { count.max(PASSED_DEADLINES) } else { count };
        let deadlines = self.go_round(&sampling.deadline_hand, first..Position::END, count);
        let start = deadlines.first().map_or(first, |found| found.0);
        let (sample, reached) = self.keys_of_deadlines(deadlines);
        sampling.is_passing.set(sample.is_empty() && reached.is_some_and(|reached| reached != start));
        runtime::mark!("evict.passes_deadlines", sampling.is_passing.get());
        if are_earliest {
            sampling.first_deadline.set(reached.unwrap_or(first).cursor());
        }
        sample
    }

    /// The keys of some deadlines, up to the first that misses a block. Skipping it would leave only the keys that are in use.
    /// Also the deadline up to which all are left from overwritten values.
    fn keys_of_deadlines<'k>(
        &'k self,
        deadlines: Vec<Candidate<'k>>,
    ) -> (Vec<Candidate<'k>>, Option<Position>) {
        let (mut sample, mut first_cold, earlier_misses) = (Vec::new(), None, self.store.misses());
        let mut reached = None;
        for (deadline, of, _) in deadlines {
            let Some((at, _)) = Position::from_saved(of) else { continue };
            if sample.is_empty() && first_cold.is_none() {
                reached = Some(deadline);
            }
            let (keys, kept) = (self.briefs_from(at).take_while(|found| found.0 == at), sample.len());
            let keys = keys.filter_map(|(_, key, brief)| Some((at, key, self.weight_of(at, key, brief)?)));
            let is_its_own = |ms: NonZeroU64| Position::deadline(ms.get(), at) == deadline;
            sample.extend(keys.filter(|(_, _, weight)| weight.expires.is_some_and(is_its_own)));
            let misses = self.store.misses() - earlier_misses;
            if misses > 0 {
                sample.truncate(kept);
                self.eviction.sampling.deadline_hand.set(first_cold.get_or_insert(deadline).cursor());
            }
            if misses >= self.store.keys_ahead_max() as u64 {
                break;
            }
        }
        (sample, reached)
    }

    /// The next `count` entries of a range from the cursor `hand`, which wraps around. Stops at a missing block.
    fn go_round(&self, hand: &Cell<u64>, range: Range<Position>, count: u64) -> Vec<Candidate<'_>> {
        let at =
            Some(Position::from_cursor(hand.get())).filter(|at| range.contains(at)).unwrap_or(range.start);
        let (mut found, earlier_misses) = (Vec::new(), self.store.misses());
        for half in [at..range.end, range.start..at] {
            let left = usize::try_from(count).unwrap_or(usize::MAX) - found.len();
            if left == 0 || half.is_empty() || self.store.misses() > earlier_misses {
                break;
            }
            let entries = self.values_from(half.start).take_while(|entry| entry.0 < half.end).take(left);
            found.extend(entries.map(|(position, key, value)| (position, key, Weight::of(key, value))));
        }
        hand.set(found.last().map_or(at, |last| last.0.next()).cursor());
        found
    }
}

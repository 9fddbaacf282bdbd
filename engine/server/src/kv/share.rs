//! The partitions that a group lends for a [round](node::app::rounds). The worker puts them into a [`Kv`] of its own.
//!
//! A partition *stops* before a piece that misses a block, has a long reply, needs the parts of another worker, or writes a key that is
//! watched or awaited. The group's shard runs the rest of it, each piece at the time of its bundle.

use std::any::Any;
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use foldhash::HashSet;
use node::app::bundle::Bundle;
use node::app::rounds::{Handling, RoundBundle, Share, Shares, WorkerCache};
use node::app::{PREFETCHED_MAX, Pass};
use node::base::serial::Serial;
use redis::notice::{Notice, Tuning};
use redis::{Decider, Keyspace, Limits, Position, StoredScripts};
use snapshot::{Attempts, Loan, Lookups, NotYet, PARTITIONS};

use super::bundles::{Piece, is_long, refuse};
use super::counting::Counting;
use super::counts::Counts;
use super::databases::{Databases, Excerpt};
use super::decided_bundles::Draft;
use super::entry::map_key;
use super::eviction::Eviction;
use super::machine::{Kv, Statistics};
use super::round::{Left, Output, SHORT_BYTES_MAX, pieces, put_reply};

/// Listing more watched or awaited keys for each round would take longer than a short round in series.
const GUARDED_MAX: usize = 1024;
/// A worker sorts or moves this many items of a flush for each write, so that it is done well before the next flush.
const MOVED_PER_WRITE: usize = 4;

/// The work of one worker.
struct KvShare {
    partitions: Range<usize>,
    bundles: Arc<[RoundBundle]>,
    /// The watched and awaited keys, by their positions in space 0.
    guarded: Arc<HashSet<Position>>,
    tuning: Tuning,
    seed: u64,
    /// The stored scripts, in a round that decides.
    scripts: Option<StoredScripts>,

    loan: Loan,
    counts: Counts,
    counting: Counting,
    eviction: Eviction,
    databases: Excerpt,

    statistics: Statistics,
    notices: Vec<Notice>,
    discarded: Vec<u64>,
    output: Output,
    draft: Option<Draft>,
}

impl Kv {
    /// See [`App::fork`](node::app::App::fork).
    pub(super) fn lend_shares(
        &mut self,
        bundles: &Arc<[RoundBundle]>,
        ranges: &[Range<usize>],
    ) -> Result<Shares, Serial> {
        assert!(!self.group.round.get_mut().is_under_way(), "rounds follow each other");
        let decides = matches!(bundles[0].handling, Handling::Decide { .. });
        if !decides {
            self.group
                .round
                .get_mut()
                .awaited
                .extend(bundles.iter().map(|bundle| bundle.handling == Handling::Answer));
        }
        if self.slots() != (0..redis::SLOT_COUNT) || self.group.export.get_mut().is_some() {
            return Err(Serial::Locks);
        }
        let mut guarded = HashSet::default();
        if !ranges.is_empty() && !decides && Bundle::logged(&bundles[0].bytes).is_some() {
            self.databases.divide_counter();
            let watched =
                self.group.watches.get_mut().names().filter(|_| !runtime::mutant!("round.passes_watch"));
            let awaited =
                self.databases.queues.names().filter(|_| !runtime::mutant!("round.overlooks_awaited"));
            let names = Vec::from_iter(watched.chain(awaited).take(GUARDED_MAX + 1));
            if names.len() > GUARDED_MAX {
                return Err(Serial::Waiters);
            }
            guarded.extend(names.into_iter().map(Position::of));
        }
        let guarded = Arc::new(guarded);
        let share = |partitions: &Range<usize>| -> Box<dyn Share> {
            Box::new(KvShare {
                partitions: partitions.clone(),
                bundles: Arc::clone(bundles),
                guarded: Arc::clone(&guarded),
                tuning: self.tuning,
                seed: self.random() >> 1,
                scripts: decides.then(|| self.databases.scripts.clone()),
                loan: self.store.lend(partitions.clone()),
                counts: self.counts.lend(partitions),
                counting: self.counting.lend(partitions),
                eviction: self.eviction.lend(partitions),
                databases: self.databases.excerpt(),
                statistics: Statistics::default(),
                notices: Vec::new(),
                discarded: Vec::new(),
                output: Output::default(),
                draft: None,
            })
        };
        Ok(ranges.iter().map(share).collect())
    }

    /// Whether some partitions have the parts of a key, if that has any.
    pub(super) fn has_parts_in(&self, partitions: &Range<usize>, position: Position, key: &[u8]) -> bool {
        let id = if self.databases.drawn > 0 { self.owned(&map_key(position, key)).id } else { 0 };
        id == 0
            || partitions.contains(&(usize::from(id.to_le_bytes()[0]) % PARTITIONS))
            || runtime::mutant!("round.overlooks_parts")
    }

    /// See [`App::take_back`](node::app::App::take_back).
    pub(super) fn merge_shares(&mut self, shares: Shares) {
        let mut shares = Vec::from_iter(
            shares
                .into_iter()
                .map(|share| (share as Box<dyn Any>).downcast::<KvShare>().expect("it has lent them")),
        );
        self.counts.take_back(shares.iter_mut().map(|share| (&mut share.counts, &share.partitions)));
        self.counting.take_back(shares.iter_mut().map(|share| (&mut share.counting, &share.partitions)));
        let mut discarded = Vec::new();
        for share in shares {
            self.store.take_back(share.loan);
            self.eviction.take_back(&share.eviction, &share.partitions);
            self.databases.merge(&share.databases, share.partitions);
            self.statistics.expired_total += share.statistics.expired_total;
            self.statistics.expired_fields += share.statistics.expired_fields;
            self.statistics.deadlines += share.statistics.deadlines;
            *self.statistics.hits.get_mut() += share.statistics.hits.get();
            *self.statistics.misses.get_mut() += share.statistics.misses.get();
            self.notices.extend(share.notices);
            discarded.extend(share.discarded);
            match share.draft {
                Some(draft) => self.group.round.get_mut().drafts.push(draft),
                None => self.group.round.get_mut().outputs.push(share.output),
            }
        }
        discarded.into_iter().for_each(|id| self.discard_later(id));
    }
}

impl Share for KvShare {
    fn run(&mut self, cache: &WorkerCache) {
        let (store, lookups) = self.loan.open();
        let mut kv = Kv::of_store(store, std::mem::replace(&mut self.counts, Counts::new(0..0)));
        (kv.counting, kv.eviction, kv.databases) = (
            take(&mut self.counting),
            take(&mut self.eviction),
            Databases::of_excerpt(self.databases.clone()),
        );
        (kv.tuning, kv.random, kv.discarded) = (self.tuning, self.seed.into(), Some(Vec::new()));
        match self.bundles[0].handling {
            Handling::Decide { are_forwarded } => {
                kv.databases.scripts = self.scripts.take().unwrap_or_default();
                self.draft = Some(self.decide_bundles(&kv, &lookups, are_forwarded, cache));
            }
            Handling::Apply | Handling::Answer => self.output = self.run_bundles(&mut kv, &lookups),
        }
        self.loan.close(&mut kv.store, MOVED_PER_WRITE * usize::try_from(kv.eviction.writes).unwrap_or(0));
        (self.counts, self.counting, self.eviction, self.databases) =
            (kv.counts, kv.counting, kv.eviction, kv.databases.excerpt());
        (self.statistics, self.notices, self.discarded) =
            (kv.statistics, kv.notices, kv.discarded.unwrap_or_default());
    }

    fn outcome(&self) -> (usize, Vec<Serial>) {
        (
            self.output.pieces - self.output.left.len(),
            self.output.left.iter().map(|(.., reason)| *reason).collect(),
        )
    }
}

impl KvShare {
    fn decide_bundles(&self, kv: &Kv, lookups: &Lookups, are_forwarded: bool, cache: &WorkerCache) -> Draft {
        let mut decider: Box<Decider> =
            cache.take().and_then(|kept| kept.downcast().ok()).unwrap_or_default();
        decider.tuning = self.tuning;
        kv.limits.set(Limits::of_worker(self.tuning.limits, PARTITIONS / self.partitions.len()));
        let bundles = Vec::from_iter(self.bundles.iter().filter_map(|bundle| Bundle::decode(&bundle.bytes)));
        // A panic drops the decider. It has changed no key, so the group goes on.
        let decide = move || {
            let draft =
                kv.draft(&mut decider, (bundles[0].time_ms, are_forwarded), &bundles, &self.partitions);
            cache.set(Some(decider));
            draft
        };
        let mut draft = Draft::default().returned(Serial::Commands);
        match lookups.probe(1, || snapshot::caught(decide).map(|made| draft = made).ok()) {
            Ok(_) => draft,
            Err(NotYet) => draft.returned(Serial::ColdData),
        }
    }

    fn run_bundles(&self, kv: &mut Kv, lookups: &Lookups) -> Output {
        let (mut output, mut stops, mut own) = (Output::default(), [None; PARTITIONS], Vec::new());
        for (number, RoundBundle { bytes, handling }) in self.bundles.iter().enumerate() {
            let bundle = Bundle::decode(bytes).expect("a round has only bundles");
            kv.advance(if bundle.is_logged { bundle.time_ms } else { 0 });
            own.clear();
            pieces(bundle, &self.partitions).for_each(|piece| own.push(piece));
            for some in own.chunks(PREFETCHED_MAX) {
                kv.store.release_blocks();
                kv.prefetch_for(&mut some.iter().map(|(_, piece)| *piece));
                for &piece @ (partition, _) in some {
                    let run = |out: &mut Vec<u8>| {
                        self.run_one(kv, lookups, (&bundle, *handling == Handling::Answer), piece, out)
                    };
                    if let Some(reason) =
                        stops[partition].or_else(|| put_reply(&mut output.replies, run).err())
                    {
                        runtime::mark!("round.partition_stopped");
                        stops[partition] = (!runtime::mutant!("round.goes_on_after_stop")).then_some(reason);
                        output.left.push_back((
                            number,
                            Left::new(bytes, piece, output.replies.len()),
                            reason,
                        ));
                    }
                }
            }
            output.pieces += own.len();
            output.ends.push(output.replies.len());
        }
        output
    }

    /// Runs a piece, or says why its partition stops before it.
    #[inline]
    fn run_one(
        &self,
        kv: &mut Kv,
        lookups: &Lookups,
        (bundle, is_awaited): (&Bundle<'_>, bool),
        encoded: (usize, &[u8]),
        out: &mut Vec<u8>,
    ) -> Result<(), Serial> {
        let mut pass = Pass {
            in_task: true,
            level: self.tuning.level,
            blocks: Some((lookups, &mut Attempts::default())),
            writer: None,
        };
        let is_guarded =
            |position: Position| !self.guarded.is_empty() && self.guarded.contains(&position.in_order());
        let Some(piece) = &kv.piece(bundle.time_ms, encoded) else {
            return match kv.expiry(encoded).filter(|_| bundle.is_logged) {
                Some(expiry) if is_guarded(expiry.position) => Err(Serial::Waiters),
                Some(expiry) => kv.run_expiry(&expiry, &mut pass).map_err(|NotYet| Serial::ColdData),
                None => refuse(out),
            };
        };
        let (start, is_write) = (out.len(), piece.command.is_write());
        if !(if is_write { bundle.is_logged } else { is_awaited }) {
            return refuse(out);
        }
        // The simulator also stops at random.
        if is_write && is_guarded(piece.position) || runtime::probe::is_on() && kv.random().is_multiple_of(8)
        {
            return Err(Serial::Waiters);
        }
        // The group's shard makes the further replies, since it pauses while clients are behind.
        if start > redis::ELEMENT_BYTES_MAX {
            return Err(Serial::LargeValues);
        }
        if kv.databases.drawn > 0 {
            self.check_parts(kv, piece)?;
        }
        kv.run_piece(piece, SHORT_BYTES_MAX, &mut pass, out).map_err(|NotYet| Serial::ColdData)?;
        if !is_awaited {
            out.truncate(start);
        }
        match () {
            () if !is_write && is_long(&out[start..]) => Err(Serial::LargeValues),
            () if !bundle.is_logged && kv.meets_expired(encoded.1, bundle.time_ms) => Err(Serial::Commands),
            () => Ok(()),
        }
    }

    /// Makes sure that this worker has the parts of a piece's key, if that has any.
    fn check_parts(&self, kv: &Kv, piece: &Piece<'_>) -> Result<(), Serial> {
        match kv.store.resident_only(|| kv.has_parts_in(&self.partitions, piece.position, piece.key)) {
            Ok(true) => Ok(()),
            Ok(false) => Err(Serial::ForeignParts),
            Err(_) => Err(Serial::ColdData),
        }
    }
}

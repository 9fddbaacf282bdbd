//! The policy for a filling log: which segments to compact, and when to take an extra checkpoint.

use super::{Segment, Segments};
use crate::options::SEGMENTS_RESERVED;

/// The approximate size of a segment's header, checkpoint, index and padding. Compacting a segment that is
/// hardly larger would gain nothing.
const OVERHEAD_BYTES: u64 = 16 << 10;

/// Up to this share of its cap the log relocates nothing: most entries die by themselves.
const HALF_PERCENT: usize = 50;
/// Above this share, segments with more live bytes are compacted too.
const FILLING_PERCENT: usize = 70;
/// Above this share, every segment with a gain is compacted, and extra checkpoints free it at once.
const CROWDED_PERCENT: usize = 85;

/// The largest live share of a candidate in a half full log: one byte moved gains nine.
const HALF_LIVE_PERCENT: u64 = 10;
/// The same in a filling log: one byte moved gains more than two.
const FILLING_LIVE_PERCENT: u64 = 30;
/// The same in a crowded or short log: one byte moved gains one. Beyond that, the writes exceed the gain.
const CROWDED_LIVE_PERCENT: u64 = 50;

/// How full a log is, by the share of its cap in segments that are active or have live records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fullness {
    /// No segment is compacted.
    Roomy,
    /// Almost empty segments are compacted.
    Half,
    /// Sparse segments are compacted.
    Filling,
    /// All segments with a gain are compacted.
    Crowded,
    /// No file can be added, and too few are ready. Entries are refused, or will be soon.
    Short,
}

impl Fullness {
    /// The largest live share of a compaction candidate, in percent.
    fn live_percent_max(self) -> u64 {
        match self {
            Fullness::Roomy => 0,
            Fullness::Half => HALF_LIVE_PERCENT,
            Fullness::Filling => FILLING_LIVE_PERCENT,
            Fullness::Crowded | Fullness::Short => CROWDED_LIVE_PERCENT,
        }
    }
}

impl<F: runtime::File> Segments<F> {
    /// How full the log is. Segments without live records do not count: the next checkpoint frees them.
    pub(crate) fn fullness(&self) -> Fullness {
        if self.are_short() {
            return Fullness::Short;
        }
        if !self.exceeds(self.live.len(), HALF_PERCENT) {
            return Fullness::Roomy; // no need to look at each segment
        }
        let active = self.live.last_key_value().map_or(0, |(seq, _)| *seq);
        let holds = |segment: &&Segment<F>| segment.live_records > 0 || segment.seq == active;
        let used = self.live.values().filter(holds).count();
        let tiers = [
            (CROWDED_PERCENT, Fullness::Crowded),
            (FILLING_PERCENT, Fullness::Filling),
            (HALF_PERCENT, Fullness::Half),
        ];
        let tier = tiers.into_iter().find(|(percent, _)| self.exceeds(used, *percent));
        tier.map_or(Fullness::Roomy, |(_, fullness)| fullness)
    }

    /// Whether `segments` segments are more than `percent` of the cap.
    fn exceeds(&self, segments: usize, percent: usize) -> bool {
        segments * 100 > percent.saturating_mul(self.slots_max)
    }

    /// Marks the segments in which little died since the last roll as settled. Called at each roll.
    ///
    /// Only settled segments are worth compacting. The others are the tail of a queue, or belong to groups
    /// that are being snapshotted in turn, so their entries die soon anyway. Recovered segments count as
    /// settled until the next roll. Otherwise a log that restarts often would compact only when segments are
    /// short.
    pub(crate) fn mark_settled(&mut self) {
        for segment in self.live.values_mut() {
            segment.is_settled = self.closed || segment.live_bytes > segment.live_bytes_before / 4 * 3;
            segment.live_bytes_before = segment.live_bytes;
        }
    }

    /// The segments to compact, ascending: the sparsest ones with at most `bytes` live bytes together, or the
    /// sparsest alone if it has more. A candidate is settled, sparse enough for the [`Fullness`], and not
    /// damaged.
    ///
    /// While segments are short, unsettled ones qualify too, since their entries may not die until there is
    /// room. There are no candidates then if a checkpoint is about to free a segment. Nor are there any if
    /// the copies would take the room kept for votes. On a full disk they may take it, if that frees a whole file.
    pub(crate) fn compaction_candidates(
        &self,
        bytes: u64,
        is_damaged: impl Fn(&Segment<F>) -> bool,
    ) -> Vec<u64> {
        let fullness = self.fullness();
        let Some((active, newest)) = self.live.last_key_value() else { return Vec::new() };
        let reserve = newest.slot.file_bytes / 4; // for votes, and for the checkpoint that frees the segment
        let room =
            newest.room() >= 2 * bytes + reserve && !self.closed || self.ready.len() >= SEGMENTS_RESERVED;
        let short = fullness == Fullness::Short;
        let frees = short && self.live.values().any(|segment| segment.left_out_by.is_some());
        let movable_bytes = if room { u64::MAX } else { self.packable_bytes() };
        if fullness == Fullness::Roomy || movable_bytes == 0 || frees {
            return Vec::new();
        }
        let is_worth_it = |segment: &&Segment<F>| {
            let whole = segment.slot.file_bytes.saturating_sub(OVERHEAD_BYTES);
            let is_sparse = segment.live_bytes <= whole * fullness.live_percent_max() / 100;
            segment.live_records > 0 && is_sparse && (short || segment.is_settled) && !is_damaged(segment)
        };
        let old = self.live.range(..active).map(|(_, segment)| segment).filter(is_worth_it);
        let mut sparse: Vec<(u64, u64)> = old.map(|segment| (segment.live_bytes, segment.seq)).collect();
        sparse.sort_unstable();
        let mut total = 0;
        let fits = |(live_bytes, _): &(u64, u64)| {
            let is_first = total == 0;
            total += live_bytes;
            (is_first || total <= bytes) && total <= movable_bytes
        };
        let mut candidates: Vec<u64> = sparse.into_iter().take_while(fits).map(|(_, seq)| seq).collect();
        candidates.sort_unstable();
        candidates
    }

    /// Whether no file can be added and too few are ready.
    pub(crate) fn are_short(&self) -> bool {
        self.ready.len() < self.ready_wanted.max(SEGMENTS_RESERVED + 1) && self.may_grow() == 0
    }

    /// Whether an extra checkpoint would free segments that are needed before the next roll. While there is
    /// room, the checkpoint of each roll frees them soon enough.
    pub(crate) fn wants_checkpoint(&self) -> bool {
        let wanted = self.are_short() || self.exceeds(self.live.len(), CROWDED_PERCENT);
        let active = self.live.last_key_value().map_or(0, |(seq, _)| *seq);
        let freeable = |segment: &Segment<F>| segment.live_records == 0 && segment.left_out_by.is_none();
        wanted && self.live.range(..active).any(|(_, segment)| freeable(segment))
    }
}

//! Which segment a batch stands in, and where.
//!
//! Records know their batch only: of a batch of a thousand groups none has to be looked up again when it is issued.

use std::{collections::BTreeMap, ops::RangeInclusive};

use super::{Segment, Segments};
use crate::{BatchSeq, index::records::Record};

/// The batches of one segment, from the first on without a gap.
#[derive(Debug)]
pub(super) struct Places {
    first: BatchSeq,
    /// Where each stands, in blocks; 0 is nobody's, for the segment's header stands there.
    blocks: Vec<u32>,
}

impl Places {
    /// Of a segment that begins with batch `first`.
    pub(super) fn new(first: BatchSeq) -> Places {
        Places { first, blocks: Vec::new() }
    }

    fn get(&self, batch: BatchSeq) -> Option<u32> {
        let at = usize::try_from(batch.0.checked_sub(self.first.0)?).ok()?;
        self.blocks.get(at).copied().filter(|block| *block > 0)
    }
}

impl<F> Segment<F> {
    /// The first batch in it, or that is to be in it.
    pub(crate) fn first_batch(&self) -> BatchSeq {
        self.places.first
    }

    /// `batch`, which is in it, begins at `block`.
    pub(crate) fn set_block(&mut self, batch: BatchSeq, block: u32) {
        let at = usize::try_from(batch.0 - self.places.first.0).expect("a segment holds few batches");
        let blocks = &mut self.places.blocks;
        blocks.resize(blocks.len().max(at + 1), 0);
        blocks[at] = block;
    }

    /// Whether `batch` is one of its batches.
    pub(crate) fn holds(&self, batch: BatchSeq) -> bool {
        (self.places.first..=self.last_batch_seq).contains(&batch)
    }
}

/// Records that died before their batch was issued, by batch: how many, and what their bodies take.
pub(super) type WaitingDead = BTreeMap<BatchSeq, (u64, u64)>;

impl<F: runtime::File> Segments<F> {
    /// The segment that `batch` stands in; `None` until it is issued.
    pub(crate) fn home(&self, batch: BatchSeq) -> Option<u64> {
        let after = self.homes.partition_point(|(first, _)| *first <= batch);
        let (_, seq) = self.homes.get(after.checked_sub(1)?)?;
        self.live.get(seq).filter(|segment| segment.holds(batch)).map(|segment| segment.seq)
    }

    /// The segment that the issued `batch` stands in, and the block where it begins.
    pub(crate) fn find(&self, batch: BatchSeq) -> (&Segment<F>, u32) {
        let segment = self.home(batch).and_then(|seq| self.live.get(&seq));
        let segment = segment.expect("a segment with live records is live");
        (segment, segment.places.get(batch).expect("it was noted when the batch was issued, or read"))
    }

    /// `record`, found at a start, lives.
    pub(crate) fn revive(&mut self, record: &Record) {
        let home = self.home(record.batch).and_then(|seq| self.live.get_mut(&seq));
        let segment = home.expect("segments with records count");
        segment.has_moved |= record.moved;
        segment.live_records += 1;
        segment.live_bytes += u64::from(record.body_bytes);
    }

    /// For records that die by what is in batch `by`.
    pub(crate) fn deaths(&mut self, by: BatchSeq) -> Deaths<'_, F> {
        Deaths { segments: self, by, home: None, batches: BatchSeq(1)..=BatchSeq(0), records: 0, bytes: 0 }
    }

    /// `record` lives elsewhere by what is in batch `by`: that says nothing of when the others of its segment die.
    pub(crate) fn moved_out(&mut self, record: &Record, by: BatchSeq) {
        self.deaths(by).add(record);
        if let Some(segment) = self.home(record.batch).and_then(|seq| self.live.get_mut(&seq)) {
            segment.live_bytes_before =
                segment.live_bytes_before.saturating_sub(u64::from(record.body_bytes));
        }
    }

    /// The records of `batch`, which is issued now, that died while it waited: how many, and what their bodies take.
    pub(crate) fn take_waiting_dead(&mut self, batch: BatchSeq) -> (u64, u64) {
        self.waiting_dead.remove(&batch).unwrap_or_default()
    }
}

/// Counts records that die: their segments hear of it when this is dropped, or when one of another segment dies, for they die by the
/// dozen, and most of them stand in one segment.
pub(crate) struct Deaths<'a, F: runtime::File> {
    segments: &'a mut Segments<F>,
    by: BatchSeq,
    /// Where those stand that were counted; `None`: in a batch that was not issued yet.
    home: Option<u64>,
    /// All of these stand there.
    batches: RangeInclusive<BatchSeq>,
    records: u64,
    bytes: u64,
}

impl<F: runtime::File> Deaths<'_, F> {
    /// `record` died.
    #[inline]
    pub(crate) fn add(&mut self, record: &Record) {
        if !self.batches.contains(&record.batch) {
            self.turn_to(record.batch);
        }
        self.records += 1;
        self.bytes += u64::from(record.body_bytes);
    }

    #[cold]
    fn turn_to(&mut self, batch: BatchSeq) {
        if self.records > 0 {
            self.tell();
        }
        self.home = self.segments.home(batch);
        let segment = self.home.and_then(|home| self.segments.live.get(&home));
        self.batches = segment.map_or(batch..=batch, |home| home.first_batch()..=home.last_batch_seq);
    }

    /// What was counted counts.
    fn tell(&mut self) {
        let (records, bytes) = (std::mem::take(&mut self.records), std::mem::take(&mut self.bytes));
        let Some(home) = self.home else {
            let waiting = self.segments.waiting_dead.entry(*self.batches.start()).or_default();
            *waiting = (waiting.0 + records, waiting.1 + bytes);
            return;
        };
        let segment = self.segments.live.get_mut(&home).expect("found when it was turned to");
        segment.live_records -= records;
        segment.live_bytes -= bytes;
        segment.dying_since = segment.dying_since.max(self.by);
    }
}

impl<F: runtime::File> Drop for Deaths<'_, F> {
    #[inline]
    fn drop(&mut self) {
        if self.records > 0 {
            self.tell();
        }
    }
}

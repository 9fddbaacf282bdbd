//! The segment map: the segment and block of each batch, and the count of dead bytes in each segment.
//!
//! A record stores only its batch number. So issuing a batch of a thousand groups updates none of them.

use std::{collections::BTreeMap, ops::RangeInclusive};

use super::{Segment, Segments};
use crate::{BatchSeq, index::records::Record};

/// The positions of one segment's batches, which have consecutive numbers.
#[derive(Debug)]
pub(super) struct BatchBlocks {
    first: BatchSeq,
    /// The first block of each batch. 0 means unknown, since block 0 is the segment's header.
    blocks: Vec<u32>,
}

impl BatchBlocks {
    pub(super) fn new(first: BatchSeq) -> BatchBlocks {
        BatchBlocks { first, blocks: Vec::new() }
    }

    fn get(&self, batch: BatchSeq) -> Option<u32> {
        let at = usize::try_from(batch.0.checked_sub(self.first.0)?).ok()?;
        self.blocks.get(at).copied().filter(|block| *block > 0)
    }
}

impl<F> Segment<F> {
    /// The number of the segment's first batch, which may not be written yet.
    pub(crate) fn first_batch(&self) -> BatchSeq {
        self.batch_blocks.first
    }

    /// Notes that `batch` starts at `block` of this segment.
    pub(crate) fn set_block(&mut self, batch: BatchSeq, block: u32) {
        let at = usize::try_from(batch.0 - self.batch_blocks.first.0).expect("a segment holds few batches");
        let blocks = &mut self.batch_blocks.blocks;
        blocks.resize(blocks.len().max(at + 1), 0);
        blocks[at] = block;
    }

    /// Whether `batch` is in this segment.
    pub(crate) fn holds(&self, batch: BatchSeq) -> bool {
        (self.batch_blocks.first..=self.last_batch_seq).contains(&batch)
    }
}

/// Records that died before their batch was issued, by batch: their count and the size of their bodies.
pub(super) type QueuedDeadBytes = BTreeMap<BatchSeq, (u64, u64)>;

impl<F: runtime::File> Segments<F> {
    /// The segment that holds `batch`; `None` until the batch is issued.
    pub(crate) fn segment_of(&self, batch: BatchSeq) -> Option<u64> {
        let after = self.segment_map.partition_point(|(first, _)| *first <= batch);
        let (_, seq) = self.segment_map.get(after.checked_sub(1)?)?;
        self.live.get(seq).filter(|segment| segment.holds(batch)).map(|segment| segment.seq)
    }

    /// The segment that holds the issued `batch`, and the batch's first block.
    pub(crate) fn find(&self, batch: BatchSeq) -> (&Segment<F>, u32) {
        let segment = self.segment_of(batch).and_then(|seq| self.live.get(&seq));
        let segment = segment.expect("a segment with live records is live");
        (segment, segment.batch_blocks.get(batch).expect("it was noted when the batch was issued, or read"))
    }

    /// Counts a recovered `record` as live.
    pub(crate) fn count_live(&mut self, record: &Record) {
        let segment = self.segment_of(record.batch).and_then(|seq| self.live.get_mut(&seq));
        let segment = segment.expect("segments with records count");
        segment.has_moved |= record.moved;
        segment.live_records += 1;
        segment.live_bytes += u64::from(record.body_bytes);
    }

    /// A counter for the records that batch `by` kills.
    pub(crate) fn dead_bytes(&mut self, by: BatchSeq) -> DeadBytes<'_, F> {
        DeadBytes {
            segments: self,
            by,
            segment_seq: None,
            batches: BatchSeq(1)..=BatchSeq(0),
            records: 0,
            bytes: 0,
        }
    }

    /// Counts `record` as dead because batch `by` relocated it. This does not make its segment look less
    /// settled.
    pub(crate) fn moved_out(&mut self, record: &Record, by: BatchSeq) {
        self.dead_bytes(by).add(record);
        if let Some(segment) = self.segment_of(record.batch).and_then(|seq| self.live.get_mut(&seq)) {
            segment.live_bytes_before =
                segment.live_bytes_before.saturating_sub(u64::from(record.body_bytes));
        }
    }

    /// Takes the count and size of the records of `batch` that died while it was queued.
    pub(crate) fn take_queued_dead(&mut self, batch: BatchSeq) -> (u64, u64) {
        self.queued_dead.remove(&batch).unwrap_or_default()
    }
}

/// Subtracts dead records from the live counts of their segments. Records die in dozens, mostly in one
/// segment, so the sum is applied only when the segment changes, and on drop.
pub(crate) struct DeadBytes<'a, F: runtime::File> {
    segments: &'a mut Segments<F>,
    by: BatchSeq,
    /// The segment of the counted records; `None` if their batch is not issued yet.
    segment_seq: Option<u64>,
    /// The batches of that segment, or the one batch that is not issued.
    batches: RangeInclusive<BatchSeq>,
    records: u64,
    bytes: u64,
}

impl<F: runtime::File> DeadBytes<'_, F> {
    /// Counts `record` as dead.
    #[inline]
    pub(crate) fn add(&mut self, record: &Record) {
        if !self.batches.contains(&record.batch) {
            self.switch_segment(record.batch);
        }
        self.records += 1;
        self.bytes += u64::from(record.body_bytes);
    }

    #[cold]
    fn switch_segment(&mut self, batch: BatchSeq) {
        if self.records > 0 {
            self.flush();
        }
        self.segment_seq = self.segments.segment_of(batch);
        let segment = self.segment_seq.and_then(|seq| self.segments.live.get(&seq));
        self.batches =
            segment.map_or(batch..=batch, |segment| segment.first_batch()..=segment.last_batch_seq);
    }

    /// Applies the sum to its segment.
    fn flush(&mut self) {
        let (records, bytes) = (std::mem::take(&mut self.records), std::mem::take(&mut self.bytes));
        let Some(segment_seq) = self.segment_seq else {
            let waiting = self.segments.queued_dead.entry(*self.batches.start()).or_default();
            *waiting = (waiting.0 + records, waiting.1 + bytes);
            return;
        };
        let segment = self.segments.live.get_mut(&segment_seq).expect("found when it was turned to");
        segment.live_records -= records;
        segment.live_bytes -= bytes;
        segment.last_killed_by = segment.last_killed_by.max(self.by);
    }
}

impl<F: runtime::File> Drop for DeadBytes<'_, F> {
    #[inline]
    fn drop(&mut self) {
        if self.records > 0 {
            self.flush();
        }
    }
}

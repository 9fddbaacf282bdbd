//! Queues a checkpoint's batches, and frees segments once it is durable. `writer::checkpoint` describes checkpoints.

use bytemuck::Zeroable;
use runtime::Disk;

use super::Log;
use crate::{
    BatchSeq,
    format::{CheckpointRow, RecordHeader, RecordKind, SegmentRow, batch_flags},
    writer::{
        batch::{BatchBuilder, ClosedBatch, SizeHint},
        checkpoint::encode_row,
    },
};

/// Checkpoint batches are closed at this size, so that they do not hold up the batches behind them for long.
const CHECKPOINT_BATCH_BYTES: usize = 256 << 10;

impl<D: Disk> Log<D> {
    /// Queues the state of all groups as a series of batches.
    pub(super) fn enqueue_checkpoint(&mut self) {
        self.checkpoint.due = false;
        self.checkpoint.queued = true;
        self.checkpoint.since = self.now;
        let mut builder = self.checkpoint_builder();
        builder.flags |= batch_flags::CHECKPOINT_BEGIN;
        // The table is filled when it is issued: each queued batch may still add a segment.
        let rows = self.segments.live_len() + self.queue.len() + 1;
        let table = RecordHeader { kind: RecordKind::SegmentTable.byte(), ..RecordHeader::zeroed() };
        builder.push(table, rows * size_of::<SegmentRow>());
        let bytes_max = CHECKPOINT_BATCH_BYTES.min(self.batch_bytes_max());
        let groups = std::mem::take(&mut self.groups);
        for (group, log) in groups.iter() {
            let body_bytes =
                size_of::<CheckpointRow>() + log.snapshot.as_ref().map_or(0, |(_, body)| body.len());
            if !builder.fits(body_bytes, bytes_max) {
                let next = self.checkpoint_builder();
                self.enqueue(std::mem::replace(&mut builder, next));
            }
            encode_row(&mut builder, group, log, body_bytes);
        }
        self.groups = groups;
        let mut builder = self.enqueue_indexes(builder, bytes_max);
        builder.flags |= batch_flags::CHECKPOINT_END;
        self.enqueue(builder);
        self.stats.checkpoints += 1;
    }

    pub(super) fn checkpoint_builder(&mut self) -> BatchBuilder {
        self.building_since = self.now;
        let mut builder = BatchBuilder::new(self.next_seq, SizeHint::default(), &mut self.pool);
        builder.flags = batch_flags::CHECKPOINT;
        self.next_seq = BatchSeq(self.next_seq.0 + 1);
        builder
    }

    /// Fills the table of earlier segments, now that the checkpoint's first batch has its segment.
    pub(super) fn fill_segment_table(&mut self, closed: &mut ClosedBatch) {
        let rows = self.segments.table(closed.seq);
        let bytes: &[u8] = bytemuck::cast_slice(&rows);
        closed.rewrite_first(|table| {
            assert!(bytes.len() <= table.len(), "room was left for every roll there may have been");
            let (filled, rest) = table.split_at_mut(bytes.len());
            filled.copy_from_slice(bytes);
            rest.fill(0);
        });
    }

    /// Frees the segments that a durable checkpoint left out, and requests another if that would free more.
    pub(super) fn checkpoint_progress(&mut self) {
        if let Some((begin, end, since)) = self.checkpoint.awaited
            && end <= self.pipeline.durable()
        {
            self.checkpoint.awaited = None;
            self.stats.checkpointed.add(since, self.now);
            self.segments.checkpointed(begin);
        }
        self.segments.free_unused();
        if self.segments.wants_checkpoint() {
            self.checkpoint.request();
        }
    }
}

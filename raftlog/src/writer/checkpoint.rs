//! Checkpoints: the state of all groups, written after each roll and when segments run short.
//!
//! Older segments are then needed only for their entries. A segment without live entries is left out of the
//! checkpoint's table. It is free once the checkpoint is durable, because no recovery looks for it after
//! that.
//!
//! A checkpoint is a series of batches. The first opens with the table of earlier segments, one row for each
//! group follows, and the last is flagged as the end. It describes exactly the result of the batches before
//! it.

use bytemuck::Zeroable;
use raft::{EntryId, GroupId, Time};
use runtime::Disk;

use crate::{
    BatchSeq, Log,
    format::{
        CheckpointRow, RecordHeader, RecordKind, SegmentRow, batch_flags, hard_state_flags, record_flags,
    },
    index::group::GroupLog,
    writer::batch::{BatchBuilder, ClosedBatch, SizeHint},
};

/// Checkpoint batches are closed at this size, so that they do not hold up the batches behind them for long.
const CHECKPOINT_BATCH_BYTES: usize = 256 << 10;

/// The progress of the current checkpoint.
#[derive(Debug, Default)]
pub(crate) struct CheckpointState {
    /// A checkpoint is to be taken between the next two turns.
    pub(crate) due: bool,
    /// A checkpoint is queued and not completely issued.
    queued: bool,
    /// The first batch of the checkpoint being issued.
    begin: BatchSeq,
    /// When the newest checkpoint was queued.
    since: Time,
    /// The checkpoint that is issued but not durable yet: first batch, last batch, and when it was queued.
    awaited: Option<(BatchSeq, BatchSeq, Time)>,
}

impl CheckpointState {
    /// The state of a log that was just opened.
    pub(crate) fn due_now() -> CheckpointState {
        CheckpointState { due: true, ..CheckpointState::default() }
    }

    /// Makes a checkpoint due after a roll, unless one is queued. Otherwise a checkpoint larger than a
    /// segment would cause the next one, without end.
    pub(crate) fn rolled(&mut self) {
        self.due |= !self.queued;
    }

    /// Makes a checkpoint due, unless one is queued or in flight.
    pub(crate) fn request(&mut self) {
        self.due |= !self.queued && self.awaited.is_none();
    }

    /// Notes the first and the last batch of a checkpoint as they are issued.
    pub(crate) fn issued(&mut self, seq: BatchSeq, flags: u16) {
        if flags & batch_flags::CHECKPOINT_BEGIN != 0 {
            self.begin = seq;
        }
        if flags & batch_flags::CHECKPOINT_END != 0 {
            self.queued = false;
            self.awaited = Some((self.begin, seq, self.since));
        }
    }
}

impl<D: Disk> Log<D> {
    /// Queues the state of all groups as a series of batches.
    pub(crate) fn enqueue_checkpoint(&mut self) {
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

    pub(crate) fn checkpoint_builder(&mut self) -> BatchBuilder {
        self.building_since = self.now;
        let mut builder = BatchBuilder::new(self.next_seq, SizeHint::default(), &mut self.pool);
        builder.flags = batch_flags::CHECKPOINT;
        self.next_seq = BatchSeq(self.next_seq.0 + 1);
        builder
    }

    /// Fills the table of earlier segments, now that the checkpoint's first batch has its segment.
    pub(crate) fn fill_segment_table(&mut self, closed: &mut ClosedBatch) {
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
    pub(crate) fn checkpoint_progress(&mut self) {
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

fn encode_row(builder: &mut BatchBuilder, group: GroupId, log: &GroupLog, body_bytes: usize) {
    let hard_state = log.hard_state;
    let snapshot_flag = if log.snapshot.is_some() { record_flags::HAS_SNAPSHOT } else { 0 };
    let header = RecordHeader {
        group: u64::from(group.0),
        term: hard_state.term.0,
        commit: hard_state.commit.0,
        incarnation: log.incarnation,
        kind: RecordKind::CheckpointRow.byte(),
        flags: hard_state_flags(&hard_state) | snapshot_flag,
        aux: hard_state.vote.map_or(0, |node| node.0),
        ..RecordHeader::zeroed()
    };
    let snapshot = log.snapshot.as_ref().map_or(EntryId::ZERO, |(id, _)| *id);
    let row = CheckpointRow {
        compacted_index: log.compacted.index.0,
        compacted_term: log.compacted.term.0,
        last_index: log.last.index.0,
        last_term: log.last.term.0,
        snapshot_index: snapshot.index.0,
        snapshot_term: snapshot.term.0,
    };
    let (_, place) = builder.push(header, body_bytes);
    let (front, rest) = place.split_at_mut(size_of::<CheckpointRow>());
    front.copy_from_slice(bytemuck::bytes_of(&row));
    if let Some((_, body)) = &log.snapshot {
        rest.copy_from_slice(body);
    }
}

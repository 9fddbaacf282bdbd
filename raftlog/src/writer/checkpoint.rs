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

use crate::{
    BatchSeq,
    format::{CheckpointRow, RecordHeader, RecordKind, batch_flags, hard_state_flags, record_flags},
    index::group::GroupLog,
    writer::batch::BatchBuilder,
};

/// The progress of the current checkpoint.
#[derive(Debug, Default)]
pub(crate) struct CheckpointState {
    /// A checkpoint is to be taken between the next two turns.
    pub(crate) due: bool,
    /// A checkpoint is queued and not completely issued.
    pub(crate) queued: bool,
    /// The first batch of the checkpoint being issued.
    begin: BatchSeq,
    /// When the newest checkpoint was queued.
    pub(crate) since: Time,
    /// The checkpoint that is issued but not durable yet: first batch, last batch, and when it was queued.
    pub(crate) awaited: Option<(BatchSeq, BatchSeq, Time)>,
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

pub(crate) fn encode_row(builder: &mut BatchBuilder, group: GroupId, log: &GroupLog, body_bytes: usize) {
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

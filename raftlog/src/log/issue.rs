//! Turns a closed batch into a write in flight: gives it an offset and a header, and rolls to the next
//! segment.

use std::{path::PathBuf, task::Context};

use bytemuck::Zeroable;
use raft::{GroupId, Index, Term};
use runtime::Disk;

use super::Log;
use crate::{
    BatchSeq, LogError,
    format::{
        BLOCK_U64, BatchHeader, RecordHeader, RecordKind, SegmentHeader, batch_flags, record_flags,
        seal_batch,
    },
    index::records::Record,
    writer::{
        batch::{BATCH_BYTES_SOFT, BatchBuilder, ClosedBatch, QueuedBatch, SizeHint},
        segments::{Segment, SegmentEnd},
    },
};

impl<D: Disk> Log<D> {
    /// Issues as much as possible: queued batches in order, then the open batch if its turn has ended.
    pub(super) fn pump(&mut self, context: &mut Context<'_>) {
        self.issue(context);
        let grown = self.building.as_ref().is_some_and(|builder| builder.bytes() >= BATCH_BYTES_SOFT);
        if grown || self.checkpoint.due {
            self.close_submitted();
            self.enqueue_due_checkpoint();
            // With no write in flight, no completion would come to issue the batches just closed.
            self.issue(context);
        }
    }

    pub(super) fn issue(&mut self, context: &mut Context<'_>) {
        while self.pipeline.error().is_none() && self.pipeline.len() < self.options.in_flight_max {
            if self.queue.is_empty() {
                self.close_submitted();
            }
            if self.queue.is_empty() || !self.issue_front(context) {
                break;
            }
        }
    }

    /// Closes the open batch if its turn has ended.
    fn close_submitted(&mut self) {
        if self.building.as_ref().is_some_and(|builder| builder.submitted) {
            self.close_building();
        }
    }

    /// Queues a due checkpoint once its segment indexes are built. No batch may be open: the groups must be
    /// exactly what the closed batches make them.
    fn enqueue_due_checkpoint(&mut self) {
        if self.checkpoint.due && self.building.is_none() && self.build_indexes(self.options.looks_per_turn) {
            self.enqueue_checkpoint();
        }
    }

    /// Issues the oldest queued batch. Returns false if it needs a new segment and none is ready.
    fn issue_front(&mut self, context: &mut Context<'_>) -> bool {
        let Some(front) = self.queue.front() else { return false };
        let (bytes, first_seq) = (front.closed.bytes() as u64, front.closed.seq);
        let rolled = !self.segments.fits(bytes);
        let segment_header = if rolled {
            match self.roll(first_seq, bytes) {
                Some(header) => Some(header),
                None => return false,
            }
        } else {
            None
        };
        let QueuedBatch { mut closed, since } = self.queue.pop_front().expect("seen above");
        self.stats.waited.add(since, self.now);
        self.queued_bytes -= bytes;
        if closed.flags & batch_flags::CHECKPOINT_BEGIN != 0 {
            self.fill_segment_table(&mut closed);
        }
        self.write(closed, segment_header, context);
        true
    }

    /// Starts the next segment; its header goes out with its first batch.
    fn roll(&mut self, first_batch: BatchSeq, bytes: u64) -> Option<SegmentHeader> {
        let Some(slot) = self.segments.take_ready(bytes) else {
            self.stalled_since.get_or_insert(self.now);
            return None;
        };
        if let Some(since) = self.stalled_since.take() {
            self.stats.stalled.add(since, self.now);
        }
        let seq = self.segments.next_seq();
        let durable = self.pipeline.durable();
        let now = self.now;
        let previous = self
            .segments
            .active()
            .map(|segment| (segment.seq, segment.end_offset, segment.last_batch_seq, segment.chain));
        let (previous_seq, previous_end, previous_last, chain) = previous.unwrap_or((0, 0, BatchSeq(0), 0));
        let salt = salt(self.options.seed, seq, self.boot_epoch);
        let header = SegmentHeader {
            segment_seq: seq,
            salt,
            segment_bytes: slot.file_bytes,
            boot_epoch: self.boot_epoch,
            slot: slot.number,
            first_batch_seq: first_batch.0,
            previous_segment_seq: previous_seq,
            previous_end_offset: previous_end,
            previous_last_seq: previous_last.0,
            previous_chain: chain,
            durable_seq: durable.0,
            created_us: now.0,
            ..SegmentHeader::new(self.identity)
        };
        let end = SegmentEnd { offset: BLOCK_U64, last_seq: previous_last.0, chain };
        self.segments.mark_settled();
        self.segments.push_live(Segment::new(seq, slot, salt, first_batch, end));
        self.checkpoint.rolled();
        self.stats.rolls += 1;
        Some(header)
    }

    /// Gives a batch its offset and header, caches it, and starts its write.
    fn write(
        &mut self,
        mut closed: ClosedBatch,
        segment_header: Option<SegmentHeader>,
        context: &mut Context<'_>,
    ) {
        let bytes = closed.bytes();
        let segment = self.segments.active().expect("a batch is written to the active segment");
        let offset = segment.end_offset;
        let block = block_of(offset);
        let header = BatchHeader {
            flags: closed.flags,
            salt: segment.salt,
            segment_seq: segment.seq,
            batch_seq: closed.seq.0,
            durable_seq: self.pipeline.durable().0,
            boot_epoch: self.boot_epoch,
            block,
            previous_chain: segment.chain,
            time_us: self.now.0.wrapping_add(self.wall_offset_us),
            ..BatchHeader::zeroed()
        };
        let chain = seal_batch(&mut closed.buffer[..bytes], header, closed.records.len(), closed.extent);
        segment.chain = chain;
        segment.end_offset += bytes as u64;
        segment.last_batch_seq = closed.seq;
        segment.set_block(closed.seq, block);
        let file = segment.slot.file.clone();
        let last_entries = self.count_records(&closed);
        let cost = closed.buffer.cost_bytes();
        let write_offset = if segment_header.is_some() { 0 } else { offset };
        let (batch, data) = closed.buffer.freeze(bytes, segment_header.as_ref());
        self.cache.insert(closed.seq, batch, cost, last_entries);
        self.issued = closed.seq;
        self.locate_index(closed.seq, closed.flags, (block, block_of(bytes as u64)));
        if closed.flags & batch_flags::SEAL != 0 {
            self.sealed = closed.seq;
        }
        self.checkpoint.issued(closed.seq, closed.flags);
        self.stats.batches += 1;
        self.stats.records += closed.records.len() as u64;
        self.stats.bytes += data.len() as u64;
        if closed.flags & batch_flags::CHECKPOINT != 0 {
            self.stats.checkpoint_bytes += data.len() as u64;
        }
        self.pipeline.start(closed.seq, &file, write_offset, data, self.now, context);
    }

    /// Adds the records of an issued batch to the live counts of its segment. Returns the last index of each
    /// ENTRIES record, for the cache. Ordinary records need no lookup of their group, which would miss the
    /// CPU's cache.
    fn count_records(&mut self, closed: &ClosedBatch) -> Vec<(GroupId, Index)> {
        let mut last_entries: Vec<(GroupId, Index)> = Vec::with_capacity(closed.records.len());
        let (mut live, mut live_bytes) = (0, 0);
        let mut has_moved = false;
        for record in &closed.records {
            if record.kind != RecordKind::Entries.byte() {
                continue;
            }
            let group = GroupId(u32::try_from(record.group).expect("made from a GroupId"));
            let memberships = record.flags & record_flags::MEMBERSHIP != 0;
            if record.flags & record_flags::RELOCATED != 0 {
                has_moved = true;
                let moved = Record { memberships, ..moved_record(record, closed.seq) };
                let Some(before) = self.move_record(group, record.incarnation, moved) else { continue };
                self.segments.moved_out(&before, closed.seq);
            } else if memberships && let Some(log) = self.groups.get_mut(group) {
                log.note_memberships(closed.seq, Index(record.first_index));
            }
            live += 1;
            live_bytes += u64::from(record.body_bytes);
            last_entries.push((group, Index(record.first_index + u64::from(record.count) - 1)));
        }
        // A record that died while its batch was queued was killed by the newest batch at the latest. Until
        // that batch is durable, a crash may bring the record back.
        let newest = BatchSeq(self.next_seq.0 - 1);
        let (dead, dead_bytes) = self.segments.take_queued_dead(closed.seq);
        let segment = self.segments.active().expect("the batch was just placed in it");
        segment.has_moved |= has_moved;
        segment.live_records += live - dead;
        segment.live_bytes += live_bytes - dead_bytes;
        segment.last_killed_by = if dead > 0 { newest } else { segment.last_killed_by };
        last_entries
    }

    /// Points the index at the relocated record `moved`. Returns the record it replaces, if that is still
    /// live.
    fn move_record(&mut self, group: GroupId, incarnation: u32, moved: Record) -> Option<Record> {
        let log = self.groups.get_mut(group).expect("a group with records is known");
        let before = log.move_to(incarnation, moved);
        runtime::mark!("log.relocated", before.is_some());
        before
    }

    /// Issues a batch without entries, whose header confirms that all earlier batches are durable.
    pub(super) fn issue_seal(&mut self, context: &mut Context<'_>) {
        self.enqueue_empty(batch_flags::SEAL);
        self.pump(context);
    }

    /// Queues a batch that holds only repeated hard states.
    pub(super) fn enqueue_empty(&mut self, flags: u16) {
        self.building_since = self.now;
        let mut builder = BatchBuilder::new(self.next_seq, SizeHint::default(), &mut self.pool);
        self.next_seq = BatchSeq(self.next_seq.0 + 1);
        builder.flags = flags;
        self.repeat_hard_states(&mut builder);
        self.push(builder.close(&mut SizeHint::default()));
    }

    pub(super) fn enqueue(&mut self, builder: BatchBuilder) {
        let size_hint = &mut self.size_hints[usize::from(builder.begun_idle)];
        let closed = builder.close(size_hint);
        self.push(closed);
    }

    fn push(&mut self, closed: ClosedBatch) {
        self.queued_bytes += closed.bytes() as u64;
        self.queue.push_back(QueuedBatch { closed, since: self.building_since });
    }

    /// The error for batches that a full disk refused.
    pub(super) fn disk_full_error(&self) -> LogError {
        let what = "no space is left on the disk".to_owned();
        LogError { batch: BatchSeq(self.pipeline.durable().0 + 1), what, ..self.no_segment_error() }
    }

    /// The error for batches that wait for a segment.
    pub(super) fn no_segment_error(&self) -> LogError {
        let path =
            self.segments.live().next_back().map_or_else(PathBuf::new, |segment| segment.slot.path.clone());
        LogError {
            batch: self.queue.front().map_or(self.next_seq, |waiting| waiting.closed.seq),
            path,
            offset: self.options.segment_bytes,
            kind: std::io::ErrorKind::StorageFull,
            what: "no segment is prepared to go on in".to_owned(),
        }
    }
}

/// The index record for a relocated record of the issued `batch`.
fn moved_record(header: &RecordHeader, batch: BatchSeq) -> Record {
    Record {
        first: Index(header.first_index),
        count: header.count,
        cut: false,
        moved: true,
        memberships: false,
        term: Term(header.term),
        batch,
        body_offset: header.body_offset,
        body_bytes: header.body_bytes,
    }
}

fn block_of(offset: u64) -> u32 {
    u32::try_from(offset / BLOCK_U64).expect("segments are below 4 GiB")
}

/// A salt that differs for every use of every slot. A segment number repeats only after a crash lost its
/// header, and then the seed differs.
fn salt(seed: u64, segment_seq: u64, boot_epoch: u64) -> u64 {
    // SplitMix64's finaliser: a bijection, so distinct inputs of one seed stay distinct.
    let mut mixed = seed ^ segment_seq.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ boot_epoch.rotate_left(48);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

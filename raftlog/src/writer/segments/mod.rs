//! The life of a segment file: created, ready, live, and ready again.
//!
//! A file is created once, filled with zeros, and from then on only overwritten. A segment is freed when
//! neither a reader nor a recovery can need it. Its file then waits in `ready`. A new salt and a new number
//! tell its next use from all earlier ones.
//!
//! `map` finds the segment of a batch and counts dead bytes. `space` picks the segments to relocate. `jobs`
//! creates and deletes files. `reserve` has the rules for a disk that runs out of space.
//!
//! A checkpoint here is the log's own (`writer/checkpoint.rs`): its table of groups and segments.

mod jobs;
mod map;
mod reserve;
mod space;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::{Path, PathBuf},
    rc::Rc,
};

pub(crate) use jobs::create_slot;
use jobs::{Done, NewSlot, Work};
pub use jobs::{PreparedSegment, SegmentJob};
use map::{BatchBlocks, QueuedDeadBytes};
use raft::Time;
pub use reserve::{DiskSpace, working_room_bytes};
pub(crate) use space::Fullness;

use crate::{
    BatchSeq, Options,
    format::{BLOCK_U64, NUMBER_MAX, SegmentRow},
    options::SEGMENTS_RESERVED,
};

/// A segment file, whatever it holds.
pub(crate) struct Slot<F> {
    pub(crate) number: u64,
    pub(crate) path: PathBuf,
    pub(crate) file: F,
    pub(crate) file_bytes: u64,
}

/// The location of a segment's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexLocation {
    /// The segment that holds the index.
    pub(crate) segment: u64,
    /// Its first batch.
    pub(crate) batch: BatchSeq,
    /// The block at which the first batch starts.
    pub(crate) block: u32,
    /// The length of the index in blocks.
    pub(crate) blocks: u32,
}

/// The end of a segment: its offset, last batch and chain value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentEnd {
    pub(crate) offset: u64,
    pub(crate) last_seq: u64,
    pub(crate) chain: u32,
}

/// One use of a slot.
pub(crate) struct Segment<F> {
    pub(crate) seq: u64,
    pub(crate) slot: Slot<F>,
    pub(crate) salt: u64,
    /// The offset of the next batch.
    pub(crate) end_offset: u64,
    /// The newest batch in this segment. In an empty segment, the last batch before it.
    pub(crate) last_batch_seq: BatchSeq,
    /// The chain value after that batch.
    pub(crate) chain: u32,
    /// The number of records that the index points to.
    pub(crate) live_records: u64,
    /// The size of their bodies.
    pub(crate) live_bytes: u64,
    /// `live_bytes` at the last roll; `u64::MAX` before the first.
    live_bytes_before: u64,
    /// Few of its bytes died while the last whole segment was written.
    is_settled: bool,
    /// The newest batch that killed one of its records. A recovery that ends before it brings the record
    /// back.
    pub(crate) last_killed_by: BatchSeq,
    /// The first batch of the checkpoint that left this segment out. Once that checkpoint is durable, no
    /// recovery looks here.
    pub(crate) left_out_by: Option<BatchSeq>,
    /// Entries were relocated into it.
    pub(crate) has_moved: bool,
    pub(crate) index: Option<IndexLocation>,
    batch_blocks: BatchBlocks,
    /// Cloned by readers. The segment is not reused while a clone exists.
    pub(crate) pin: Rc<()>,
}

impl<F> Segment<F> {
    /// Segment `seq` in `slot`, which starts with batch `first` and is written up to `end`.
    pub(crate) fn new(seq: u64, slot: Slot<F>, salt: u64, first: BatchSeq, end: SegmentEnd) -> Segment<F> {
        Segment {
            seq,
            slot,
            salt,
            end_offset: end.offset,
            last_batch_seq: BatchSeq(end.last_seq),
            chain: end.chain,
            live_records: 0,
            live_bytes: 0,
            live_bytes_before: u64::MAX,
            is_settled: false,
            last_killed_by: BatchSeq(0),
            left_out_by: None,
            has_moved: false,
            index: None,
            batch_blocks: BatchBlocks::new(first),
            pin: Rc::new(()),
        }
    }

    /// Whether the batches before `before` have killed all its entries.
    fn is_dead(&self, before: BatchSeq) -> bool {
        self.live_records == 0 && self.last_killed_by < before
    }

    fn room(&self) -> u64 {
        self.slot.file_bytes - self.end_offset
    }
}

/// All segment files of a log.
pub(crate) struct Segments<F> {
    /// By segment number. The newest is the active one.
    live: BTreeMap<u64, Segment<F>>,
    /// The first batch and the number of each live segment, ascending.
    segment_map: Vec<(BatchSeq, u64)>,
    queued_dead: QueuedDeadBytes,
    ready: VecDeque<Slot<F>>,
    pub(crate) segment_bytes: u64,
    /// The size of the next new file. It grows up to `segment_bytes`.
    pub(crate) new_bytes: u64,
    /// A batch waits for a file of this size, as no ready one holds it.
    waiting_bytes: Option<u64>,
    slots_max: usize,
    ready_wanted: usize,
    next_slot: u64,
    /// Above every number ever seen on disk, also in segments that a recovery dropped.
    next_seq: u64,
    /// The newest segment takes no more batches: it is from an earlier start, or the log is closing.
    closed: bool,
    /// A file is being created.
    preparing: bool,
    /// That file, between two of its jobs.
    unfinished: Option<NewSlot<F>>,
    /// The size of that file at the end of its last job, which may still run.
    filled_bytes: u64,
    /// A [`SegmentJob`] deletes a file.
    deleting: bool,
    /// Free files that are to be deleted.
    retired: Vec<PathBuf>,
    disk_space: DiskSpace,
    /// The disk's free space as last measured; `u64::MAX` if it is unknown.
    free_bytes: u64,
    /// The earliest time for the next job, after one failed.
    retry_at: Time,
    failed: bool,
    /// The first batch of the newest durable checkpoint.
    checkpointed: BatchSeq,
    /// A live segment may be ready to be freed.
    stale: bool,
    /// Segments that became free since the start.
    freed: u64,
}

/// The name of the file in slot `number`.
pub(crate) fn slot_name(number: u64) -> String {
    format!("slot-{number:06}.log")
}

/// The number in a slot's file name.
pub(crate) fn slot_number(name: &str) -> Option<u64> {
    let number = name.strip_prefix("slot-")?.strip_suffix(".log")?.parse().ok()?;
    (slot_name(number) == name && number <= NUMBER_MAX).then_some(number)
}

impl<F: runtime::File> Segments<F> {
    pub(crate) fn new(options: &Options) -> Segments<F> {
        Segments {
            live: BTreeMap::new(),
            segment_map: Vec::new(),
            queued_dead: QueuedDeadBytes::new(),
            ready: VecDeque::new(),
            segment_bytes: options.segment_bytes,
            new_bytes: options.first_segment_bytes.min(options.segment_bytes).next_multiple_of(BLOCK_U64),
            waiting_bytes: None,
            slots_max: options.slots_max(),
            ready_wanted: options.segments_ready,
            next_slot: 1,
            next_seq: 1,
            closed: false,
            preparing: false,
            unfinished: None,
            filled_bytes: 0,
            deleting: false,
            retired: Vec::new(),
            disk_space: DiskSpace::Plenty,
            free_bytes: u64::MAX,
            retry_at: Time(0),
            failed: false,
            checkpointed: BatchSeq(0),
            stale: false,
            freed: 0,
        }
    }

    /// The segment that is written to.
    pub(crate) fn active(&mut self) -> Option<&mut Segment<F>> {
        self.live.values_mut().next_back()
    }

    pub(crate) fn get(&self, seq: u64) -> Option<&Segment<F>> {
        self.live.get(&seq)
    }

    pub(crate) fn get_mut(&mut self, seq: u64) -> Option<&mut Segment<F>> {
        self.live.get_mut(&seq)
    }

    pub(crate) fn live(&self) -> impl DoubleEndedIterator<Item = &Segment<F>> {
        self.live.values()
    }

    pub(crate) fn live_len(&self) -> usize {
        self.live.len()
    }

    pub(crate) fn freed(&self) -> u64 {
        self.freed
    }

    pub(crate) fn ready_len(&self) -> usize {
        self.ready.len()
    }

    /// The size of the bodies of all live records.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.live.values().map(|segment| segment.live_bytes).sum()
    }

    /// The size of all files.
    pub(crate) fn file_bytes(&self) -> u64 {
        let live = self.live.values().map(|segment| segment.slot.file_bytes);
        live.chain(self.ready.iter().map(|slot| slot.file_bytes)).sum()
    }

    /// Whether the active segment has room for a batch of `bytes`.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        !self.closed
            && !self.wants_early_roll()
            && self.live.values().next_back().is_some_and(|segment| segment.room() >= bytes)
    }

    /// Makes the next batch start a new segment.
    pub(crate) fn close_active(&mut self) {
        self.closed = true;
    }

    /// Adds `segment` as the active one.
    pub(crate) fn push_live(&mut self, segment: Segment<F>) {
        let newest = self.live.last_key_value().map_or(0, |(seq, _)| *seq);
        assert!(segment.seq > newest, "segment numbers only grow");
        self.next_seq = self.next_seq.max(segment.seq + 1);
        self.closed = false;
        self.segment_map.push((segment.first_batch(), segment.seq));
        runtime::assert_in_tests!(
            self.segment_map.is_sorted(),
            "batches and segments are numbered in one order"
        );
        self.live.insert(segment.seq, segment);
    }

    /// Takes the file for the next segment, whose first batch has `bytes`. Files that are too small for it are deleted.
    pub(crate) fn take_ready(&mut self, bytes: u64) -> Option<Slot<F>> {
        runtime::mutant!("log.segment_reused_early" => return self.ready.pop_back());
        let needed = bytes + BLOCK_U64;
        self.grow_to(needed.next_power_of_two());
        while let Some(slot) = self.ready.pop_front() {
            if slot.file_bytes < needed {
                self.retired.push(slot.path);
                continue;
            }
            if !self.closed && !self.is_disk_low() {
                self.grow_to(4 * self.new_bytes);
            }
            self.waiting_bytes = None;
            return Some(slot);
        }
        self.waiting_bytes = Some(needed);
        None
    }

    /// Makes new files at least this large, as far as a segment may be.
    pub(crate) fn grow_to(&mut self, bytes: u64) {
        self.new_bytes = bytes.clamp(self.new_bytes, self.segment_bytes);
    }

    pub(crate) fn push_ready(&mut self, slot: Slot<F>) {
        self.ready.push_back(slot);
    }

    /// Sets the next unused slot number and segment number.
    pub(crate) fn set_next(&mut self, slot: u64, seq: u64) {
        self.next_slot = slot;
        self.next_seq = seq;
    }

    pub(crate) fn next_slot(&self) -> u64 {
        self.next_slot
    }

    pub(crate) fn next_seq(&self) -> u64 {
        self.next_seq
    }

    /// Notes that the checkpoint that starts with batch `begin` is durable.
    pub(crate) fn checkpointed(&mut self, begin: BatchSeq) {
        self.checkpointed = begin;
        self.stale = true;
    }

    /// Frees the segments that a durable checkpoint left out and no reader pins. Their files are reused. A
    /// file of another size than new ones is deleted.
    pub(crate) fn free_unused(&mut self) {
        let checkpointed = self.checkpointed;
        let is_left_out = |segment: &Segment<F>| segment.left_out_by.is_some_and(|by| by <= checkpointed);
        runtime::mutant!("log.segment_reused_early" => return self.free_early(is_left_out));
        if self.stale {
            self.free_where(is_left_out);
        }
    }

    /// Frees the segments that `is_unused` selects, unless a reader pins them.
    pub(super) fn free_where(&mut self, is_unused: impl Fn(&Segment<F>) -> bool) {
        let (mut free, mut read) = (Vec::new(), false);
        for segment in self.live.values().filter(|segment| is_unused(segment)) {
            if Rc::strong_count(&segment.pin) == 1 {
                free.push(segment.seq);
            } else {
                read = true;
            }
        }
        self.stale = read;
        self.freed += free.len() as u64;
        for seq in free {
            let segment = self.live.remove(&seq).expect("listed above");
            self.segment_map.retain(|(_, other)| *other != seq);
            if segment.slot.file_bytes == self.new_bytes {
                self.ready.push_back(segment.slot);
            } else {
                self.retired.push(segment.slot.path);
            }
        }
    }

    fn slots(&self) -> usize {
        self.live.len() + self.ready.len() + usize::from(self.preparing)
    }

    fn may_grow(&self) -> usize {
        if self.failed || self.is_disk_low() { 0 } else { self.slots_max.saturating_sub(self.slots()) }
    }

    /// Whether entries must stop so that votes and snapshots can go on.
    pub(crate) fn is_full(&self) -> bool {
        // After a failure the running job does not count: each retry would use up more of the reserve.
        let coming = self.preparing && !self.failed;
        self.is_disk_low() || self.ready.len() + usize::from(coming) + self.may_grow() <= SEGMENTS_RESERVED
    }

    /// Whether the last try to make a file failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed
    }

    /// The job that keeps `segments_ready` slots prepared, or gives a file back. At most one runs at a time.
    pub(crate) fn next_job(&mut self, dir: &Path, now: Time, is_paced: bool) -> Option<SegmentJob<F>> {
        if self.preparing && self.unfinished.is_none() || self.deleting {
            return None;
        }
        if self.ready.len() > self.ready_max() {
            self.retired.extend(self.ready.pop_back().map(|slot| slot.path));
        }
        if let Some(path) = self.retired.pop() {
            self.deleting = true;
            return Some(SegmentJob(Work::Delete(path)));
        }
        if !self.preparing && self.wants_file(now) {
            // Without a ready file the room counts as none, so that the first job completes this one.
            let room = if self.ready.is_empty() { 0 } else { self.room() };
            let size = self.next_file_size();
            self.unfinished = Some(NewSlot::new(dir, self.next_slot, size.wanted_bytes, room).sized_by(size));
            (self.preparing, self.next_slot) = (true, self.next_slot + 1);
        }
        let slot = self.unfinished.as_ref()?;
        let has_time = is_paced && self.disk_space == DiskSpace::Plenty && !self.failed && !self.is_full();
        let until = slot.due(if has_time { self.room() } else { 0 })?;
        self.filled_bytes = until;
        self.unfinished.take().map(|slot| SegmentJob(Work::Fill { slot, until }))
    }

    fn wants_file(&self, now: Time) -> bool {
        let enough = if self.is_disk_low() {
            !self.ready.is_empty() || !self.needs_next()
        } else {
            // After a failure, create a file even if enough were freed meanwhile. The log counts as full
            // until a job succeeds.
            self.ready.len() >= self.ready_wanted && (!self.failed || runtime::mutant!("log.full_for_ever"))
        };
        !enough && self.slots() < self.slots_max && (!self.failed || now >= self.retry_at)
    }

    /// Takes the result of a job. False: a file could not be created.
    pub(crate) fn prepared(&mut self, prepared: PreparedSegment<F>, now: Time) -> bool {
        self.free_bytes = prepared.free_bytes.unwrap_or(self.free_bytes);
        match prepared.done {
            Done::Deleted => self.deleting = false,
            Done::Unfinished(slot) => self.unfinished = Some(slot),
            Done::Created { number, result } => return self.created(number, result, now),
        }
        true
    }

    fn created(&mut self, number: u64, result: std::io::Result<Slot<F>>, now: Time) -> bool {
        (self.preparing, self.filled_bytes, self.failed) = (false, 0, result.is_err());
        match result {
            Ok(slot) => self.ready.push_back(slot),
            Err(error) => {
                tracing::warn!(%error, slot = number, "no new log segment could be made; retried in 1 s");
                self.retry_at = now + std::time::Duration::from_secs(1);
            }
        }
        !self.failed
    }

    /// The complete segments that have live records and no index.
    pub(crate) fn unindexed(&self) -> Vec<u64> {
        let active = self.live.last_key_value().map_or(0, |(seq, _)| *seq);
        // A closed segment is complete too.
        let complete = self.live.values().filter(|segment| segment.seq < active || self.closed);
        let unindexed = complete.filter(|segment| segment.index.is_none() && segment.live_records > 0);
        unindexed.map(|segment| segment.seq).collect()
    }

    /// The segment table of the checkpoint that starts with batch `begin`: all segments before the active one
    /// that have live entries. The others are marked as left out, and are freed when the checkpoint is
    /// durable.
    pub(crate) fn table(&mut self, begin: BatchSeq) -> Vec<SegmentRow> {
        let active = self.live.last_key_value().map_or(0, |(seq, _)| *seq);
        let is_dead = |segment: &Segment<F>| segment.seq < active && segment.is_dead(begin);
        let dead: Vec<u64> =
            self.live.values().filter(|segment| is_dead(segment)).map(|segment| segment.seq).collect();
        let kept: BTreeSet<u64> =
            self.live.keys().copied().filter(|seq| dead.binary_search(seq).is_err()).collect();
        let mut rows = Vec::new();
        for (_, segment) in self.live.range_mut(..active) {
            // An index is lost with the segment that holds it. Until a checkpoint lists its segment again, a
            // start walks that segment.
            segment.index = segment.index.filter(|index| kept.contains(&index.segment));
            if dead.binary_search(&segment.seq).is_ok() {
                segment.left_out_by.get_or_insert(begin);
                continue;
            }
            let index = segment.index;
            rows.push(SegmentRow {
                segment_seq: segment.seq,
                slot: segment.slot.number,
                end_offset: segment.end_offset,
                last_batch_seq: segment.last_batch_seq.0,
                chain: segment.chain,
                index_block: index.map_or(0, |index| index.block),
                index_segment: index.map_or(0, |index| index.segment),
                index_batch: index.map_or(0, |index| index.batch.0),
                index_blocks: index.map_or(0, |index| index.blocks),
                zero: 0,
            });
        }
        rows
    }
}

//! Decides where the log ends, and which segments belong to it.
//!
//! The segments are followed from the newest back to one in which a complete checkpoint starts. The
//! checkpoint's table names the older valid segments. Where batches stop early, `s` is the number of the
//! first missing batch, and `M` is the greatest `durable_seq` in any intact header:
//!
//! | case | found                                                | M < s                          | M >= s |
//! |-----:|------------------------------------------------------|--------------------------------|--------|
//! |    1 | the newest segment stops                             | the end of the log             | a gap  |
//! |    2 | a segment stops before its successor's `previous_*`  | torn: successors are dropped   | a gap  |
//! |    3 | a segment stops before the table's `last_batch_seq`  | torn: successors are dropped   | a gap  |
//! |    4 | a predecessor is not there (`s` = its last batch)    | torn: successors are dropped   | rot    |
//! |    5 | no segment has a sound header (`s` = 1)              | a new log, unless it had one   | rot    |
//! |    6 | a segment in the table is not there (as case 4)      | torn: successors are dropped   | a gap  |
//! |    7 | history and chain do not match                       | rot                            | rot    |
//! |    8 | the body of a record is not what was written         | as if its batch were missing   | a loss |
//!
//! Rot fails the start: votes may be lost, and no peer can restore them. Peers can restore the content of a
//! gap (`gaps.rs`) or of a body. A damaged segment table is rot. A block that the disk refuses counts as
//! damaged, but never as the end of the log: it may hold the last acknowledged batch, or the header that
//! confirms it.
//!
//! After a torn end the search starts again from there, because the checkpoint may be in the dropped part.
//! Reuse never explains a missing segment: a segment is reused only after a durable checkpoint has left it
//! out.

use std::{collections::BTreeMap, path::Path};

use raft::{GroupId, Index, Term};
use runtime::File;

use crate::{
    Loss, OpenError, Past,
    format::{BLOCK_U64, RecordHeader, RecordKind, SegmentRow, batch_flags},
    recovery::{
        damage::{Lost, LostRows},
        gaps::{Gap, TableSegment},
        indexed::Indexed,
        scan::{ScannedBatch, Walk},
        survey::{FoundSegment, Survey, check_read, io_error},
    },
};

/// A segment that belongs to the log, with its batches up to `limit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValidSegment {
    pub(crate) segment: u64,
    pub(crate) limit: u64,
}

/// The segments and batches that make up the log, and its damage.
#[derive(Debug, Default)]
pub(crate) struct ValidLog {
    /// Oldest first; none for a new log.
    pub(crate) segments: Vec<ValidSegment>,
    /// The first and the last batch of the newest complete checkpoint.
    pub(crate) checkpoint: Option<(u64, u64)>,
    /// Bytes of batches that were never acknowledged and are dropped.
    pub(crate) torn_bytes: u64,
    /// The durable parts that cannot be read.
    pub(crate) losses: Vec<Loss>,
    /// There are gaps before the checkpoint.
    pub(crate) has_gaps: bool,
    /// The records that were in those gaps.
    pub(crate) lost_rows: LostRows,
    /// There are gaps after the checkpoint's start.
    pub(crate) has_late_gaps: bool,
    /// The segments that were read from their index, without a walk.
    pub(crate) indexed: BTreeMap<u64, Indexed>,
    /// The slots of missing segments.
    pub(crate) lost_slots: Vec<u64>,
}

enum Attempt {
    Complete(ValidLog),
    /// All segments newer than this one are torn off. `None`: all segments are.
    TornAt(Option<u64>),
}

/// Finds the valid part of the log. The walks of its segments stay in `survey`.
pub(crate) async fn find_valid_log<F: File>(
    survey: &mut Survey<F>,
    dir: &Path,
    past: Past,
) -> Result<ValidLog, OpenError> {
    let mut top = survey.segments.keys().next_back().copied();
    let mut torn_bytes = 0;
    while let Some(newest) = top {
        match attempt(survey, dir, newest).await? {
            Attempt::Complete(mut valid_log) => {
                valid_log.torn_bytes = torn_bytes + survey.walk(newest).stray_bytes;
                survey.check_unreadable(&valid_log.lost_slots)?;
                return Ok(valid_log);
            }
            Attempt::TornAt(at) => {
                runtime::mark!("log.torn.again");
                survey.check_all_read()?;
                let dropped = survey.segments.range(at.map_or(0, |at| at + 1)..=newest);
                torn_bytes +=
                    dropped.filter_map(|(_, found)| found.walk.as_ref()).map(sound_bytes).sum::<u64>();
                top = at;
            }
        }
    }
    // Case 5.
    survey.check_unreadable(&[])?;
    if survey.durable_max > 0 {
        runtime::mark!("log.case5.rot");
        let path = survey.headless.first().map_or(dir, |headless| &headless.slot.path);
        let what = format!("no segment can be read, though batch {} was durable", survey.durable_max);
        return Err(OpenError::Damaged { path: path.to_owned(), offset: 0, what });
    }
    if past == Past::HadLog {
        return Err(OpenError::Gone { dir: dir.to_owned() });
    }
    runtime::mark!("log.case5.new");
    Ok(ValidLog { torn_bytes, ..ValidLog::default() })
}

fn sound_bytes(walk: &Walk) -> u64 {
    walk.end_offset() - crate::format::BLOCK_U64 + walk.stray_bytes
}

/// Case 1: finds the end of the newest segment, `top`, and skips gaps of durable batches.
async fn find_end<F: File>(survey: &mut Survey<F>, top: u64, gaps: &mut Vec<Gap>) -> Result<(), OpenError> {
    survey.load(top).await?;
    runtime::mark!("log.case1.closed", survey.walk(top).is_closed());
    if !survey.walk(top).is_closed() {
        survey.scan_tail(top).await?;
    }
    survey.drop_torn(top);
    while survey.check_not_durable(top).is_err() {
        let before = survey.walk(top).next.batch_seq;
        survey.skip_gaps(top, survey.durable_max, None, gaps).await?;
        if survey.walk(top).next.batch_seq == before {
            break; // nothing more is readable: `judge_gaps` decides
        }
        survey.scan_tail(top).await?;
        survey.drop_torn(top);
    }
    survey.check_end_read(top)?;
    runtime::mark!("log.case1.end");
    Ok(())
}

async fn attempt<F: File>(survey: &mut Survey<F>, dir: &Path, top: u64) -> Result<Attempt, OpenError> {
    let mut gaps = Vec::new();
    find_end(survey, top, &mut gaps).await?;
    let mut chain = vec![ValidSegment { segment: top, limit: u64::MAX }];
    let checkpoint = loop {
        let oldest = *chain.last().expect("starts with the newest");
        if let Some(checkpoint) = survey.newest_checkpoint(&chain) {
            break Some(checkpoint);
        }
        let header = survey.segments[&oldest.segment].header;
        let (previous, limit) = (header.previous_segment_seq, header.previous_last_seq);
        if previous == 0 {
            break None;
        }
        if !survey.segments.contains_key(&previous) {
            // Case 4.
            if survey.durable_max >= limit {
                runtime::mark!("log.case4.rot");
                let what =
                    format!("segment {previous} before it is missing, though durable to batch {limit}");
                return Err(survey.damaged(oldest.segment, 0, what));
            }
            runtime::mark!("log.case4.torn");
            return Ok(Attempt::TornAt(survey.below(oldest.segment)));
        }
        // Case 2.
        if survey.stops_before(previous, limit).await? {
            if survey.check_not_durable(previous).is_ok() {
                runtime::mark!("log.case2.torn");
                return Ok(Attempt::TornAt(Some(previous)));
            }
            let successor = survey.walk(oldest.segment).batches.first().map(|batch| batch.header);
            survey.skip_gaps(previous, limit, successor, &mut gaps).await?;
        }
        if survey.walk(previous).next.batch_seq > limit {
            survey.check_end(previous, limit, header.previous_end_offset, header.previous_chain)?;
        }
        chain.push(ValidSegment { segment: previous, limit });
    };
    let mut valid_log = ValidLog { checkpoint, ..ValidLog::default() };
    survey.judge_gaps(gaps, &mut valid_log)?;
    let table = survey.table(&chain, checkpoint)?;
    let oldest_in_chain = chain.last().expect("starts with the newest").segment;
    for row in table.into_iter().filter(|row| row.segment_seq < oldest_in_chain) {
        match survey.find_table_segment(dir, row, &chain, &mut valid_log).await? {
            TableSegment::TornAt(at) => return Ok(Attempt::TornAt(at)),
            TableSegment::Missing => {}
            TableSegment::Present => {
                valid_log.segments.push(ValidSegment { segment: row.segment_seq, limit: row.last_batch_seq })
            }
        }
    }
    valid_log.segments.extend(chain.iter().rev());
    survey.note_damaged_bodies(&mut valid_log);
    Ok(Attempt::Complete(valid_log))
}

/// Describes `record` for a message.
fn describe_record(record: &RecordHeader) -> String {
    let group = GroupId(u32::try_from(record.group).expect("checked by decode_directory"));
    let (first, term) = (Index(record.first_index), Term(record.term));
    match RecordKind::from_byte(record.kind) {
        Some(RecordKind::Entries) => Lost::record(group, first, record.count, term).to_string(),
        Some(RecordKind::Snapshot) => format!("the snapshot of group {group} at {first}"),
        Some(RecordKind::CheckpointRow) => format!("the checkpoint's row of group {group}"),
        _ => format!("a record of group {group}"),
    }
}

impl<F: File> Survey<F> {
    pub(crate) fn walk(&self, segment: u64) -> &Walk {
        self.segments[&segment].walk.as_ref().expect("every segment that counts was walked")
    }

    /// The intact batches of a valid segment.
    pub(crate) fn batches(&self, valid: ValidSegment) -> &[ScannedBatch] {
        // A segment that was read from its index has no walk.
        let walk = self.segments[&valid.segment].walk.as_ref();
        walk.map_or(&[], |walk| walk.up_to(valid.limit))
    }

    /// The newest segment older than `segment`.
    pub(crate) fn below(&self, segment: u64) -> Option<u64> {
        self.segments.range(..segment).next_back().map(|(seq, _)| *seq)
    }

    pub(crate) async fn load(&mut self, segment: u64) -> Result<(), OpenError> {
        let durable = self.durable_max;
        let found = self.segments.get_mut(&segment).expect("the caller saw it");
        if found.walk.is_some() {
            return Ok(());
        }
        let FoundSegment { slot, header, .. } = &*found;
        // Bodies not known to be durable are verified. Damage to the others is found when they are read.
        let walk = Walk::of(&slot.file, header, durable).await.map_err(io_error("reading", &slot.path))?;
        let (seq_max, durable_max, epoch) = (walk.seq_max, walk.durable_max, header.boot_epoch);
        let read = walk.read_bytes;
        found.walk = Some(walk);
        self.count_read(read);
        self.raise_maxima(segment, seq_max, durable_max, epoch);
        Ok(())
    }

    pub(crate) async fn scan_tail(&mut self, segment: u64) -> Result<(), OpenError> {
        let found = self.segments.get_mut(&segment).expect("the caller saw it");
        let walk = found.walk.as_mut().expect("loaded before");
        let before = walk.read_bytes;
        walk.scan_tail(&found.slot.file, found.slot.file_bytes)
            .await
            .map_err(io_error("reading", &found.slot.path))?;
        let (read, seq_max, durable_max) = (walk.read_bytes - before, walk.seq_max, walk.durable_max);
        self.count_read(read);
        self.raise_maxima(segment, seq_max, durable_max, 0);
        Ok(())
    }

    /// Case 8: notes the damaged bodies in valid batches as losses.
    fn note_damaged_bodies(&self, valid_log: &mut ValidLog) {
        for valid in &valid_log.segments {
            let path = &self.segments[&valid.segment].slot.path;
            for batch in self.batches(*valid) {
                for (record, invalid) in batch.damaged() {
                    runtime::mark!("log.case8.loss");
                    let offset = u64::from(batch.header.block) * BLOCK_U64 + u64::from(record.body_offset);
                    let what = format!("{}: {}", describe_record(record), invalid.what);
                    valid_log.losses.push(Loss { path: path.clone(), offset, what });
                }
            }
        }
    }

    /// Fails for a file with an unreadable header, unless its slot is that of a missing segment. Any other
    /// such file could have held anything.
    fn check_unreadable(&self, lost_slots: &[u64]) -> Result<(), OpenError> {
        let unknown = self.unreadable.iter().find(|slot| !lost_slots.contains(&slot.number));
        let Some(slot) = unknown else { return Ok(()) };
        let what = "this is no segment header, not even half of one".to_owned();
        Err(OpenError::Damaged { path: slot.path.clone(), offset: 0, what })
    }

    /// Fails if refused blocks could hide the true end of `segment`.
    fn check_end_read(&self, segment: u64) -> Result<(), OpenError> {
        let walk = self.walk(segment);
        let path = &self.segments[&segment].slot.path;
        if walk.is_end_refused() { check_read(&walk.refused, path) } else { Ok(()) }
    }

    /// Fails if any walk met a refused block, which could have shown that a torn segment was durable.
    fn check_all_read(&self) -> Result<(), OpenError> {
        let walks = self.segments.values().filter_map(|found| Some((found.walk.as_ref()?, &found.slot.path)));
        walks.into_iter().try_for_each(|(walk, path)| check_read(&walk.refused, path))
    }

    pub(crate) fn drop_torn(&mut self, segment: u64) {
        let durable = self.durable_max;
        let found = self.segments.get_mut(&segment).expect("the caller saw it");
        found.walk.as_mut().expect("loaded before").drop_torn(durable);
    }

    /// Whether `segment` stops before batch `last`. If so, its tail has been scanned.
    pub(crate) async fn stops_before(&mut self, segment: u64, last: u64) -> Result<bool, OpenError> {
        self.load(segment).await?;
        self.drop_torn(segment);
        let stops = self.walk(segment).next.batch_seq <= last;
        if stops {
            self.scan_tail(segment).await?;
        }
        Ok(stops)
    }

    /// Fails if the batch at which `segment` stops was durable.
    pub(crate) fn check_not_durable(&self, segment: u64) -> Result<(), OpenError> {
        let walk = self.walk(segment);
        let missing = walk.next.batch_seq;
        let torn = self.durable_max < missing || runtime::mutant!("log.damage_taken_for_torn");
        if torn && !runtime::mutant!("log.torn_taken_for_damage") {
            return Ok(());
        }
        runtime::mark!("log.stop.rot");
        let why = walk.stop.as_ref().map_or("the segment ends", |stop| stop.what);
        let durable = self.durable_max;
        let what = format!("batch {missing} is not there ({why}), though batches to {durable} were durable");
        match self.headless.iter().find(|headless| headless.first_batch_seq == missing) {
            Some(headless) => Err(OpenError::Damaged { path: headless.slot.path.clone(), offset: 0, what }),
            None => Err(self.damaged(segment, walk.end_offset(), what)),
        }
    }

    /// Case 7: fails unless `segment` ends where its successor or the table says.
    pub(crate) fn check_end(
        &self,
        segment: u64,
        limit: u64,
        offset: u64,
        chain: u32,
    ) -> Result<(), OpenError> {
        let end = self.walk(segment).end_at(&self.segments[&segment].header, limit);
        if (end.offset, end.chain, end.last_seq) == (offset, chain, limit) {
            return Ok(());
        }
        let what = format!("it ends with batch {}, another history than the one recorded", end.last_seq);
        Err(self.damaged(segment, end.offset, what))
    }

    fn damaged(&self, segment: u64, offset: u64, what: String) -> OpenError {
        OpenError::Damaged { path: self.segments[&segment].slot.path.clone(), offset, what }
    }

    /// The newest complete checkpoint in `chain`, which runs from the newest segment back.
    fn newest_checkpoint(&self, chain: &[ValidSegment]) -> Option<(u64, u64)> {
        let mut end = None;
        let mut before = 0;
        for header in
            chain.iter().flat_map(|valid| self.batches(*valid).iter().rev()).map(|batch| &batch.header)
        {
            if header.batch_seq + 1 != before {
                end = None; // a batch of it may be missing
            }
            before = header.batch_seq;
            if header.flags & batch_flags::CHECKPOINT_END != 0 && end.is_none() {
                end = Some(header.batch_seq);
            }
            if header.flags & batch_flags::CHECKPOINT_BEGIN != 0
                && let Some(end) = end
            {
                return Some((header.batch_seq, end));
            }
        }
        None
    }

    /// The segment table of `checkpoint`, which begins in `chain`.
    fn table(
        &self,
        chain: &[ValidSegment],
        checkpoint: Option<(u64, u64)>,
    ) -> Result<Vec<SegmentRow>, OpenError> {
        let Some((begin, _)) = checkpoint else { return Ok(Vec::new()) };
        let is_begin = |batch: &&ScannedBatch| batch.header.batch_seq == begin;
        let found = chain.iter().find_map(|valid| {
            let batch = self.batches(*valid).iter().find(is_begin)?;
            Some((valid.segment, batch))
        });
        let Some((segment, batch)) = found else { return Ok(Vec::new()) };
        let is_table = |kind: u8| kind == RecordKind::SegmentTable.byte();
        let Some(at) = batch.records.iter().position(|record| is_table(record.kind)) else {
            return Ok(Vec::new());
        };
        let rows = batch.body(at).as_chunks::<{ size_of::<SegmentRow>() }>().0.iter();
        let rows = rows.map(|row| bytemuck::pod_read_unaligned(row));
        let rows: Vec<SegmentRow> = rows.take_while(|row: &SegmentRow| row.segment_seq > 0).collect();
        let ascend = rows.is_sorted_by(|row, next| row.segment_seq < next.segment_seq);
        if batch.is_damaged(at) || !ascend {
            let offset = u64::from(batch.header.block) * BLOCK_U64;
            let what = format!("the segment table of checkpoint {begin} is not what was written");
            return Err(self.damaged(segment, offset, what));
        }
        Ok(rows)
    }
}

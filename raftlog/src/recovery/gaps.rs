//! Gaps: consecutive batches that were durable and cannot be read. Decides whether a start may skip them.
//!
//! A gap before the checkpoint loses only entries (see `damage.rs`). A later gap may lose any kind of record.
//! If it is one batch long, the next batch repeats its hard states, and the groups get the rest from their
//! leaders. A longer one fails the start, because no peer can restore a vote.

use std::path::Path;

use runtime::File;

use crate::{
    Loss, Lost, OpenError,
    format::{BLOCK_U64, BatchHeader, SegmentRow, batch_flags},
    recovery::{
        log_end::{ValidLog, ValidSegment},
        survey::{Survey, io_error},
    },
    writer::segments::slot_name,
};

/// Consecutive durable batches that cannot be read.
#[derive(Debug)]
pub(crate) struct Gap {
    /// The number of the first missing batch.
    missing: u64,
    /// The first batch after the gap, if there is one.
    next: Option<BatchHeader>,
    loss: Loss,
}

impl Gap {
    /// Whether the next batch repeats all terms and votes that the gap lost. The first batch of a checkpoint
    /// repeats none. If a later one follows the gap, the lost batch was part of the checkpoint and changed
    /// nothing.
    fn is_repeated(&self) -> bool {
        let in_checkpoint = |flags: u16| flags & batch_flags::CHECKPOINT != 0;
        let begins = |flags: u16| flags & batch_flags::CHECKPOINT_BEGIN != 0;
        self.next.is_some_and(|next| {
            next.batch_seq == self.missing + 1 && (!in_checkpoint(next.flags) || !begins(next.flags))
        })
    }
}

/// The state of a segment that a checkpoint's table names.
pub(crate) enum TableSegment {
    Present,
    Missing,
    TornAt(Option<u64>),
}

impl<F: File> Survey<F> {
    /// Skips the gaps in `segment` up to batch `limit`, and adds them to `gaps`. All these batches were
    /// durable. `successor` is the first batch after the segment, if there is one.
    pub(crate) async fn skip_gaps(
        &mut self,
        segment: u64,
        limit: u64,
        successor: Option<BatchHeader>,
        gaps: &mut Vec<Gap>,
    ) -> Result<(), OpenError> {
        let damage = self.check_not_durable(segment).err().and_then(Loss::of);
        let loss = damage.expect("the caller saw that something is missing");
        self.resume(segment, limit).await?;
        let walk = self.walk(segment);
        let found = walk.gaps.iter().map(|(missing, next)| (*missing, Some(*next)));
        let is_missing = walk.next.batch_seq <= limit || runtime::mutant!("log.torn_taken_for_damage");
        let at_end = is_missing.then_some((walk.next.batch_seq, successor));
        for (missing, next) in found.chain(at_end) {
            gaps.push(Gap { missing, next, loss: loss.clone() });
        }
        Ok(())
    }

    /// Notes `gaps` as losses, or fails if one may have lost a vote. The newest checkpoint must be known.
    pub(crate) fn judge_gaps(&self, gaps: Vec<Gap>, valid_log: &mut ValidLog) -> Result<(), OpenError> {
        let begin = valid_log.checkpoint.map_or(0, |(begin, _)| begin);
        for gap in gaps {
            if gap.missing < begin {
                valid_log.has_gaps = true;
                valid_log.lost_rows.is_incomplete = true;
            } else if gap.is_repeated() {
                runtime::mark!("log.late_hole");
                valid_log.has_late_gaps = true;
            } else {
                return Err(gap.loss.into());
            }
            if !valid_log.losses.contains(&gap.loss) {
                valid_log.losses.push(gap.loss);
            }
        }
        Ok(())
    }

    /// Cases 3 and 6: finds the segment of `row`, and notes its losses in `valid_log`.
    pub(crate) async fn find_table_segment(
        &mut self,
        dir: &Path,
        row: SegmentRow,
        chain: &[ValidSegment],
        valid_log: &mut ValidLog,
    ) -> Result<TableSegment, OpenError> {
        let (segment, limit) = (row.segment_seq, row.last_batch_seq);
        let is_there = self.segments.get(&segment).is_some_and(|found| found.slot.number == row.slot);
        if !is_there {
            if self.durable_max < limit {
                runtime::mark!("log.case6.torn");
                return Ok(TableSegment::TornAt(self.below(segment)));
            }
            runtime::mark!("log.case6.hole");
            let what = format!("it does not hold segment {segment}, which was durable");
            valid_log.losses.push(Loss { path: dir.join(slot_name(row.slot)), offset: 0, what });
            valid_log.lost_slots.push(row.slot);
            valid_log.has_gaps = true;
            let checkpoint = valid_log.checkpoint.expect("it has the row");
            match self.index_rows(&row, chain, checkpoint).await? {
                Some((rows, _)) => valid_log.lost_rows.rows.extend(rows),
                None => valid_log.lost_rows.is_incomplete = true,
            }
            return Ok(TableSegment::Missing);
        }
        let checkpoint = valid_log.checkpoint.expect("it has the row");
        if self.durable_max >= limit
            && let Some(indexed) = self.read_index(&row, chain, checkpoint).await?
        {
            runtime::mark!("log.indexed");
            for at in indexed.rows.iter().filter(|at| at.memberships.is_none()).map(|at| &at.row) {
                runtime::mark!("log.case8.loss");
                let path = self.segments[&segment].slot.path.clone();
                let offset = u64::from(at.block) * BLOCK_U64 + u64::from(at.body_offset);
                let lost = Lost::record(at.group, at.first, at.count, at.term);
                let what = format!("{lost}: the configurations among them cannot be read");
                valid_log.losses.push(Loss { path, offset, what });
            }
            valid_log.indexed.insert(segment, indexed);
            return Ok(TableSegment::Present);
        }
        if self.stops_before(segment, limit).await? {
            let Err(damage) = self.check_not_durable(segment) else {
                runtime::mark!("log.case3.torn");
                return Ok(TableSegment::TornAt(Some(segment)));
            };
            runtime::mark!("log.case3.hole");
            valid_log.losses.extend(Loss::of(damage));
            valid_log.has_gaps = true;
            valid_log.lost_rows.is_incomplete = true;
            self.resume(segment, limit).await?;
        }
        if self.walk(segment).next.batch_seq > limit {
            self.check_end(segment, limit, row.end_offset, row.chain)?;
        }
        Ok(TableSegment::Present)
    }

    /// Walks on past the gaps of `segment`, whose batches up to `limit` were all durable.
    async fn resume(&mut self, segment: u64, limit: u64) -> Result<(), OpenError> {
        let found = self.segments.get_mut(&segment).expect("the caller saw it");
        let walk = found.walk.as_mut().expect("loaded before");
        let before = walk.read_bytes;
        let resumed = walk.resume(&found.slot.file, found.slot.file_bytes, limit).await;
        let read = walk.read_bytes - before;
        resumed.map_err(io_error("reading", &found.slot.path))?;
        self.count_read(read);
        Ok(())
    }
}

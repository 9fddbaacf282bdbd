//! Builds the indexes of complete segments and adds them to a checkpoint. `writer::segment_index` describes them.

use bytemuck::Zeroable;
use raft::{GroupId, Index};
use runtime::Disk;

use super::Log;
use crate::{
    BatchSeq,
    format::{IndexRow, RecordHeader, RecordKind, batch_flags},
    index::{group::GroupLog, records::Record},
    writer::{
        batch::BatchBuilder,
        segment_index::{Chunk, QueuedIndex, ROW_BYTES_MAX, RowList},
        segments::{Fullness, IndexLocation, Segment},
    },
};

/// The size of one record of an index. Several fit a checkpoint batch.
const CHUNK_BYTES: usize = 60 << 10;

impl<D: Disk> Log<D> {
    /// Goes on indexing the segments that have no index. Visits at most `budget_max` records and groups.
    /// Returns whether all indexes are finished.
    pub(super) fn build_indexes(&mut self, budget_max: usize) -> bool {
        // When segments are short, the checkpoint that frees some must not wait.
        let budget_max = if self.segments.fullness() == Fullness::Short { usize::MAX } else { budget_max };
        let mut index_builder = std::mem::take(&mut self.index_builder);
        if !index_builder.is_started {
            index_builder.is_started = true;
            index_builder.left = self.segments.unindexed().into();
        }
        let chunk_bytes_max = CHUNK_BYTES.min(self.batch_bytes_max() / 2).max(2 * ROW_BYTES_MAX);
        let mut budget = budget_max;
        while budget > 0 {
            let Some(segment) = index_builder
                .list
                .as_ref()
                .map(|list| list.segment)
                .or_else(|| index_builder.left.pop_front())
            else {
                break;
            };
            let list = index_builder.list.get_or_insert_with(|| RowList::new(segment));
            let next = match self.segments.get(segment) {
                Some(segment) => self.list_groups(segment, index_builder.next, &mut budget, |row| {
                    list.add(row, chunk_bytes_max);
                }),
                None => None, // freed meanwhile
            };
            index_builder.next = next.unwrap_or_default();
            if next.is_none() {
                index_builder.made.extend(index_builder.list.take());
            }
        }
        let all = index_builder.list.is_none() && index_builder.left.is_empty();
        self.index_builder = index_builder;
        all
    }

    /// Adds a row for each live record in `segment`, group by group from `next` on. Returns where to go on if
    /// the `budget` runs out.
    fn list_groups(
        &self,
        segment: &Segment<D::File>,
        next: (GroupId, Index),
        budget: &mut usize,
        mut add: impl FnMut(IndexRow),
    ) -> Option<(GroupId, Index)> {
        for (group, log) in self.groups.iter_from(next.0) {
            let from = if group == next.0 && next.1 > Index::ZERO {
                next.1
            } else {
                if *budget == 0 {
                    return Some((group, Index::ZERO));
                }
                *budget -= 1;
                first_in(log, segment)
            };
            for record in log.records_from(from) {
                // All later records are newer, unless relocation changed the order.
                if record.batch > segment.last_batch_seq && !record.moved && !segment.has_moved {
                    break;
                }
                if *budget == 0 {
                    return Some((group, record.first.max(from)));
                }
                *budget -= 1;
                if segment.holds(record.batch) {
                    add(self.row(group, log, record));
                }
            }
        }
        None
    }

    fn row(&self, group: GroupId, log: &GroupLog, record: &Record) -> IndexRow {
        let (_, block) = self.segments.find(record.batch);
        IndexRow {
            group,
            incarnation: log.incarnation,
            first: record.first,
            count: record.count,
            term: record.term,
            before: log.term_before(log.incarnation, record.first).min(record.term),
            batch: record.batch,
            block,
            body_offset: record.body_offset,
            body_bytes: record.body_bytes,
            cut: record.cut,
            moved: record.moved,
            memberships: record.memberships,
        }
    }

    /// Adds the finished indexes to the checkpoint, in batches that follow `builder`. Returns the
    /// checkpoint's last batch, still open.
    pub(super) fn enqueue_indexes(&mut self, mut builder: BatchBuilder, bytes_max: usize) -> BatchBuilder {
        for list in self.index_builder.take() {
            if self.segments.get(list.segment).is_none_or(|segment| segment.live_records == 0) {
                continue; // all its records died meanwhile
            }
            let next = self.checkpoint_builder();
            self.enqueue(std::mem::replace(&mut builder, next));
            let first = builder.seq;
            for Chunk { count, body } in list.chunks {
                if !builder.fits(body.len(), bytes_max) {
                    let next = self.checkpoint_builder();
                    self.enqueue(std::mem::replace(&mut builder, next));
                }
                let header = RecordHeader {
                    first_index: list.segment,
                    count,
                    kind: RecordKind::SegmentIndex.byte(),
                    ..RecordHeader::zeroed()
                };
                builder.push(header, body.len()).1.copy_from_slice(&body);
            }
            self.queued_indexes.0.push_back(QueuedIndex {
                segment: list.segment,
                first,
                last: builder.seq,
                at: None,
            });
        }
        builder
    }

    /// Notes that batch `seq` takes `blocks` blocks from `block` of the active segment. If the batch
    /// completes an index that lies wholly in this segment, later checkpoints refer to that index.
    pub(super) fn locate_index(&mut self, seq: BatchSeq, flags: u16, (block, blocks): (u32, u32)) {
        if flags & batch_flags::CHECKPOINT == 0 {
            return;
        }
        let Some(active) = self.segments.active().map(|segment| segment.seq) else { return };
        let Some(front) = self.queued_indexes.0.front_mut() else { return };
        if front.first == seq {
            front.at = Some((active, block));
        }
        if front.last == seq
            && let Some(QueuedIndex { segment, first, at, .. }) = self.queued_indexes.0.pop_front()
        {
            let place = at.filter(|(holder, _)| *holder == active);
            let place = place.map(|(holder, from)| IndexLocation {
                segment: holder,
                batch: first,
                block: from,
                blocks: block + blocks - from,
            });
            if let Some(indexed) = self.segments.get_mut(segment) {
                indexed.index = place;
            }
        }
    }
}

/// An entry at or before the group's first record in `segment`. Starting there skips the group's older
/// records.
fn first_in<F>(log: &GroupLog, segment: &Segment<F>) -> Index {
    if segment.has_moved {
        return Index(1); // a relocated record may be anywhere among the others
    }
    // Records are in batch order, except relocated ones.
    let is_older = |record: &&Record| !record.moved && record.batch < segment.first_batch();
    log.records().rev().find(is_older).map_or(Index(1), |older| older.last().next())
}

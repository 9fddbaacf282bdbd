//! Reads entries back: from the cache within the turn, or from the disk in the background.

use std::rc::Rc;

use raft::{Check, EntryId, GroupId, Index};
use runtime::{Buffer, Disk};

use super::Log;
use crate::{
    ReadError,
    format::{BLOCK_U64, usize_of},
    index::{
        extents::{Extents, RecentExtents, Span},
        read::{Cached, RecordRead, Source, body_of, find_entries, run_reads, wanted},
        records::Record,
    },
    stats::measures,
};

impl<D: Disk> Log<D> {
    /// The first index of `group` after the compacted ones, whether that entry exists or not.
    pub fn first(&self, group: GroupId) -> Index {
        self.groups.get(group).map_or(Index(1), |log| log.compacted.index.next())
    }

    /// The last entry of `group`, issued or not. For an empty log, the last compacted entry.
    pub fn last(&self, group: GroupId) -> EntryId {
        self.groups.get(group).map_or(EntryId::ZERO, |log| log.last)
    }

    /// The newest index of `group` in an issued batch: entries up to here may be read, sent, applied.
    pub fn visible(&self, group: GroupId) -> Index {
        self.groups.get(group).map_or(Index::ZERO, |log| log.visible(self.issued))
    }

    /// The position of a visible entry in bytes, as if all segments were one file. Only for comparisons.
    /// `None` if there is no such entry.
    pub fn place(&self, group: GroupId, index: Index) -> Option<u64> {
        let log = self.groups.get(group).filter(|log| index <= log.visible(self.issued))?;
        let (segment, block) = self.segments.find(log.records_from(index).next()?.batch);
        Some(segment.seq * self.segments.segment_bytes + u64::from(block) * BLOCK_U64)
    }

    /// Pushes the cached entries `first..=last` of `group` to `out`, as slices of batch buffers with whole
    /// entries. Takes as many as fit `bytes_max`, and at least one. Stops at [`Log::visible`] and at the
    /// first batch that is not cached. Pushes only on a hit.
    pub fn cached(
        &self,
        group: GroupId,
        first: Index,
        last: Index,
        bytes_max: usize,
        out: &mut Vec<Buffer>,
    ) -> Cached {
        let Some(log) = self.groups.get(group) else { return Cached::NotCached };
        if first <= log.compacted.index {
            return Cached::Compacted;
        }
        let last = last.min(log.visible(self.issued));
        let (mut bytes, mut reached) = (0, None);
        for record in log.records_from(first) {
            if record.first > last || bytes >= bytes_max {
                break;
            }
            let Some(batch) = self.cache.get(record.batch) else { break };
            let body = body_of(batch, record);
            let wanted = wanted(group, log, record, first, last);
            let whole = wanted.first == record.first && wanted.last == record.last() && !record.cut;
            let taken = if whole && body.len() <= bytes_max - bytes {
                Some((0..body.len(), record.last()))
            } else {
                find_entries(&body, wanted, Check::Shape, bytes_max - bytes, reached.is_none())
                    .expect("what the cache holds was whole when it was issued")
            };
            let Some((range, to)) = taken else { break };
            bytes += range.len();
            out.push(body.slice(range));
            reached = Some(to);
            if to < wanted.last {
                break;
            }
        }
        let Some(last) = reached else { return Cached::NotCached };
        measures::add(&self.reads.hits, 1);
        Cached::Hit { last, bytes }
    }

    /// Pushes copies of the records of `group` behind [`Log::visible`] to `out`. Their entries may lack
    /// checksums, and include those that a later term has replaced.
    pub fn copy_unissued(&self, group: GroupId, out: &mut Vec<Buffer>) {
        let Some(log) = self.groups.get(group) else { return };
        for record in log.records_from(log.visible(self.issued).next()) {
            let queued = self.queue.iter().map(|queued| (queued.closed.seq, &queued.closed.buffer[..]));
            let mut batches = queued.chain(self.building.iter().map(|open| (open.seq, open.bodies())));
            if let Some((_, batch)) = batches.find(|(seq, _)| *seq == record.batch) {
                out.push(Buffer::copy_from(
                    &batch[usize_of(record.body_offset)..][..usize_of(record.body_bytes)],
                ));
            }
        }
    }

    /// Like [`Log::cached`], but reads uncached entries from the disk, and verifies their checksums and
    /// identity. They are not added to the cache. The future does not borrow the log: run it in the
    /// background. The segments that it reads are not reused while it lives.
    ///
    /// # Errors
    /// [`ReadError`] if the entries are compacted, not visible or damaged, or if the disk fails.
    pub fn read(
        &self,
        group: GroupId,
        first: Index,
        last: Index,
        bytes_max: usize,
    ) -> impl Future<Output = Result<Vec<Buffer>, ReadError>> + 'static + use<D> {
        measures::add(&self.reads.misses, 1);
        self.read_from(self.recent.clone(), group, first, last, bytes_max)
    }

    /// Like [`Log::read`], for scrubbing and relocation: counts no cache miss, and shares no recent extents.
    pub(super) fn read_for_maintenance(
        &self,
        group: GroupId,
        first: Index,
        last: Index,
        bytes_max: usize,
    ) -> impl Future<Output = Result<Vec<Buffer>, ReadError>> + 'static + use<D> {
        self.read_from(RecentExtents::default(), group, first, last, bytes_max)
    }

    fn read_from(
        &self,
        recent: RecentExtents,
        group: GroupId,
        first: Index,
        last: Index,
        bytes_max: usize,
    ) -> impl Future<Output = Result<Vec<Buffer>, ReadError>> + 'static + use<D> {
        let mut extents = Extents::new(group, recent);
        let planned = self.plan_reads(group, first, last, bytes_max, &mut extents);
        extents.begin();
        let reads = Rc::clone(&self.reads);
        async move {
            let result = run_reads(planned?, &mut extents, bytes_max).await;
            if result.is_err() {
                extents.forget();
            }
            reads.ended(extents.read_bytes(), &result);
            result
        }
    }

    fn plan_reads(
        &self,
        group: GroupId,
        first: Index,
        last: Index,
        bytes_max: usize,
        extents: &mut Extents<D::File>,
    ) -> Result<Vec<RecordRead>, ReadError> {
        let absent = ReadError::Absent { group, index: first };
        let Some(log) = self.groups.get(group) else { return Err(absent) };
        if first <= log.compacted.index {
            return Err(ReadError::Compacted { group, first: log.compacted.index.next() });
        }
        let last = last.min(log.visible(self.issued));
        let mut planned = Vec::new();
        let mut bytes = 0;
        for record in log.records_from(first) {
            if record.first > last || bytes >= bytes_max.max(1) {
                break;
            }
            let source = match self.cache.get(record.batch) {
                Some(batch) => Source::Memory(body_of(batch, record)),
                None => match self.on_disk(record, extents) {
                    Some(span) => Source::Disk(span),
                    None => break,
                },
            };
            let wanted = wanted(group, log, record, first, last);
            // The first record counts as zero bytes if the read starts in its middle. So this estimate never
            // ends the read early, and `run_reads` enforces `bytes_max`.
            bytes += if wanted.first == record.first { usize_of(record.body_bytes) } else { 0 };
            planned.push(RecordRead { wanted, source });
        }
        if planned.is_empty() { Err(absent) } else { Ok(planned) }
    }

    fn on_disk(&self, record: &Record, extents: &mut Extents<D::File>) -> Option<Span> {
        let (segment, block) = self.segments.find(record.batch);
        let offset = u64::from(block) * BLOCK_U64 + u64::from(record.body_offset);
        extents.add(&segment.slot.file, &segment.slot.path, &segment.pin, offset, usize_of(record.body_bytes))
    }
}

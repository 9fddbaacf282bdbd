//! Reads entries back: from the cache within the turn, or from the disk in the background.

use std::{path::PathBuf, rc::Rc};

use raft::{Check, EntryId, GroupId, Index, Term, entries};
use runtime::{Buffer, Disk, File};

use crate::{
    Log, ReadError,
    format::{BLOCK_U64, usize_of},
    index::{
        extents::{Extents, RecentExtents, Span},
        group::GroupLog,
        records::Record,
    },
    measures,
};

/// Small pieces are copied into buffers of up to this size. Several of those fit a frame or a turn.
const GATHERED_BYTES_MAX: usize = 64 << 10;

/// The result of a lookup in the entry cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cached {
    /// Entries from the first asked for up to `last`, `bytes` in all.
    Hit {
        /// The last entry given.
        last: Index,
        /// The sum of the buffers' lengths.
        bytes: usize,
    },
    /// The first entry is not in the cache: use [`Log::read`].
    NotCached,
    /// The first entry is compacted away: send a snapshot.
    Compacted,
}

/// Which entries of a body are wanted.
#[derive(Clone, Copy)]
struct Wanted {
    group: GroupId,
    incarnation: u32,
    term: Term,
    /// The index of the body's first entry.
    body_first: Index,
    first: Index,
    last: Index,
}

/// Finds the wanted entries in `body`, up to `bytes_max`, but at least one if `must`. Returns their byte
/// range and the last index. The error is the index of the first damaged entry.
fn find_entries(
    body: &[u8],
    wanted: Wanted,
    check: Check,
    bytes_max: usize,
    must: bool,
) -> Result<Option<(std::ops::Range<usize>, Index)>, Index> {
    let (mut offset, mut start, mut reached) = (0, None, None);
    let mut index = wanted.body_first;
    let mut walk = entries(body, Check::Shape);
    while index <= wanted.last {
        let entry = walk.next().and_then(Result::ok).ok_or(index)?;
        let end = offset + entry.bytes.len();
        if index >= wanted.first {
            let from = *start.get_or_insert(offset);
            if end - from > bytes_max && !(must && reached.is_none()) {
                break;
            }
            let id = EntryId::new(wanted.term, index);
            let same =
                entry.group == wanted.group && entry.incarnation == wanted.incarnation && entry.id == id;
            let sound = check == Check::Shape || raft::decode_entry(entry.bytes, check).is_ok();
            if !same || !sound {
                return Err(index);
            }
            reached = Some((from..end, index));
        }
        offset = end;
        index = index.next();
    }
    Ok(reached)
}

/// One record's share of a read.
struct Step {
    wanted: Wanted,
    source: Source,
}

enum Source {
    /// The body, from the cache.
    Memory(Buffer),
    /// The body, in one of the extents.
    Disk(Span),
}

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
    pub(crate) fn read_for_maintenance(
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
        let steps = self.read_steps(group, first, last, bytes_max, &mut extents);
        extents.begin();
        let reads = Rc::clone(&self.reads);
        async move {
            let result = run_steps(steps?, &mut extents, bytes_max).await;
            if result.is_err() {
                extents.forget();
            }
            reads.ended(extents.read_bytes(), &result);
            result
        }
    }

    fn read_steps(
        &self,
        group: GroupId,
        first: Index,
        last: Index,
        bytes_max: usize,
        extents: &mut Extents<D::File>,
    ) -> Result<Vec<Step>, ReadError> {
        let absent = ReadError::Absent { group, index: first };
        let Some(log) = self.groups.get(group) else { return Err(absent) };
        if first <= log.compacted.index {
            return Err(ReadError::Compacted { group, first: log.compacted.index.next() });
        }
        let last = last.min(log.visible(self.issued));
        let mut steps = Vec::new();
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
            // ends the read early, and `run_steps` enforces `bytes_max`.
            bytes += if wanted.first == record.first { usize_of(record.body_bytes) } else { 0 };
            steps.push(Step { wanted, source });
        }
        if steps.is_empty() { Err(absent) } else { Ok(steps) }
    }

    fn on_disk(&self, record: &Record, extents: &mut Extents<D::File>) -> Option<Span> {
        let (segment, block) = self.segments.find(record.batch);
        let offset = u64::from(block) * BLOCK_U64 + u64::from(record.body_offset);
        extents.add(&segment.slot.file, &segment.slot.path, &segment.pin, offset, usize_of(record.body_bytes))
    }
}

fn body_of(batch: &Buffer, record: &Record) -> Buffer {
    let start = usize_of(record.body_offset);
    batch.slice(start..start + usize_of(record.body_bytes))
}

fn wanted(group: GroupId, log: &GroupLog, record: &Record, first: Index, last: Index) -> Wanted {
    Wanted {
        group,
        incarnation: log.incarnation,
        term: record.term,
        body_first: record.first,
        first: first.max(record.first),
        last: last.min(record.last()),
    }
}

async fn run_steps<F: File>(
    steps: Vec<Step>,
    extents: &mut Extents<F>,
    bytes_max: usize,
) -> Result<Vec<Buffer>, ReadError> {
    let mut gathered = Gathered::default();
    let mut left = bytes_max;
    for step in steps {
        let wanted = step.wanted;
        let (body, check, span) = match step.source {
            Source::Memory(body) => (body, Check::Shape, None),
            Source::Disk(span) => (extents.body(&span).await?, Check::Checksum, Some(span)),
        };
        let taken = find_entries(&body, wanted, check, left, gathered.is_empty()).map_err(|index| {
            let (path, offset) = span.map_or((PathBuf::new(), 0), |span| (extents.path(&span), span.offset));
            // A damaged entry hides where the following ones start.
            ReadError::Damaged { group: wanted.group, index: index.max(wanted.first), path, offset }
        })?;
        let Some((range, to)) = taken else { break };
        left = left.saturating_sub(range.len());
        // A slice keeps its whole buffer alive, so entries are copied out of a shared extent.
        if span.is_some_and(|span| extents.is_shared(&span)) {
            gathered.copy(&body[range]);
        } else {
            gathered.push(body.slice(range));
        }
        if to < wanted.last {
            break;
        }
    }
    Ok(gathered.end())
}

/// Buffers of consecutive entries. Small pieces are copied into one buffer.
#[derive(Default)]
struct Gathered {
    buffers: Vec<Buffer>,
    copied: Vec<u8>,
}

impl Gathered {
    fn is_empty(&self) -> bool {
        self.buffers.is_empty() && self.copied.is_empty()
    }

    fn copy(&mut self, bytes: &[u8]) {
        if self.copied.len() + bytes.len() > GATHERED_BYTES_MAX {
            self.flush();
        }
        self.copied.extend_from_slice(bytes);
    }

    fn push(&mut self, buffer: Buffer) {
        self.flush();
        self.buffers.push(buffer);
    }

    fn flush(&mut self) {
        if !self.copied.is_empty() {
            self.buffers.push(Buffer::copy_from(&self.copied));
            self.copied.clear();
        }
    }

    fn end(mut self) -> Vec<Buffer> {
        self.flush();
        self.buffers
    }
}

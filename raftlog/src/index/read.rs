//! Finds the wanted entries in the bodies of records, verifies them, and gathers them into buffers.

use std::path::PathBuf;

use raft::{Check, EntryId, GroupId, Index, Term, entries};
use runtime::{Buffer, File};

use crate::{
    ReadError,
    format::usize_of,
    index::{
        extents::{Extents, Span},
        group::GroupLog,
        records::Record,
    },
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
    /// The first entry is not in the cache: use [`Log::read`](crate::Log::read).
    NotCached,
    /// The first entry is compacted away: send a snapshot.
    Compacted,
}

/// Which entries of a body are wanted.
#[derive(Clone, Copy)]
pub(crate) struct Wanted {
    group: GroupId,
    incarnation: u32,
    term: Term,
    /// The index of the body's first entry.
    body_first: Index,
    pub(crate) first: Index,
    pub(crate) last: Index,
}

/// Finds the wanted entries in `body`, up to `bytes_max`, but at least one if `must`. Returns their byte
/// range and the last index. The error is the index of the first damaged entry.
pub(crate) fn find_entries(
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
pub(crate) struct RecordRead {
    pub(crate) wanted: Wanted,
    pub(crate) source: Source,
}

pub(crate) enum Source {
    /// The body, from the cache.
    Memory(Buffer),
    /// The body, in one of the extents.
    Disk(Span),
}

pub(crate) fn body_of(batch: &Buffer, record: &Record) -> Buffer {
    let start = usize_of(record.body_offset);
    batch.slice(start..start + usize_of(record.body_bytes))
}

pub(crate) fn wanted(group: GroupId, log: &GroupLog, record: &Record, first: Index, last: Index) -> Wanted {
    Wanted {
        group,
        incarnation: log.incarnation,
        term: record.term,
        body_first: record.first,
        first: first.max(record.first),
        last: last.min(record.last()),
    }
}

pub(crate) async fn run_reads<F: File>(
    planned: Vec<RecordRead>,
    extents: &mut Extents<F>,
    bytes_max: usize,
) -> Result<Vec<Buffer>, ReadError> {
    let mut gathered = Gathered::default();
    let mut left = bytes_max;
    for read in planned {
        let wanted = read.wanted;
        let (body, check, span) = match read.source {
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

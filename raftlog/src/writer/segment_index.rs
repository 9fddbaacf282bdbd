//! Segment indexes: the next checkpoint lists the live records of each complete segment, so that a start
//! reads only that list. A missing or damaged index only costs a walk through its segment.
//!
//! An index is built a few records a turn, because a segment may hold hundreds of thousands.
//!
//! So an index may be older than its checkpoint, and list records that died since. That is harmless, as in a
//! walk: the record that killed them follows in the log, or the checkpoint covers it.

use std::collections::VecDeque;

use raft::{GroupId, Index};

use crate::{
    BatchSeq,
    format::{IndexRow, encode_index_row},
};

/// The largest encoded row.
pub(crate) const ROW_BYTES_MAX: usize = 1 + 12 * 10;

/// Rows of an index, encoded back to back.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    pub(crate) count: u32,
    pub(crate) body: Vec<u8>,
}

/// The index of one segment.
#[derive(Debug)]
pub(crate) struct RowList {
    pub(crate) segment: u64,
    /// Never empty.
    pub(crate) chunks: Vec<Chunk>,
    previous: IndexRow,
}

impl RowList {
    pub(crate) fn new(segment: u64) -> RowList {
        RowList { segment, chunks: vec![Chunk::default()], previous: IndexRow::default() }
    }

    pub(crate) fn add(&mut self, row: IndexRow, chunk_bytes_max: usize) {
        let newest = self.chunks.last().expect("one at least");
        if newest.body.len() + ROW_BYTES_MAX > chunk_bytes_max {
            self.chunks.push(Chunk::default());
            self.previous = IndexRow::default(); // each chunk decodes on its own
        }
        let newest = self.chunks.last_mut().expect("one at least");
        encode_index_row(&mut newest.body, &self.previous, &row);
        newest.count += 1;
        self.previous = row;
    }
}

/// Builds the indexes for the next checkpoint.
#[derive(Debug, Default)]
pub(crate) struct IndexBuilder {
    /// The segments to index have been chosen: those that were complete at that time.
    pub(crate) is_started: bool,
    pub(crate) left: VecDeque<u64>,
    /// The index being built.
    pub(crate) list: Option<RowList>,
    /// Where to go on: the group, and its first entry that was not visited yet.
    pub(crate) next: (GroupId, Index),
    pub(crate) made: Vec<RowList>,
}

impl IndexBuilder {
    /// Whether indexes are being built, which takes further turns.
    pub(crate) fn is_running(&self) -> bool {
        self.is_started
    }

    /// Takes the finished indexes, in segment order, and resets the builder.
    pub(crate) fn take(&mut self) -> Vec<RowList> {
        std::mem::take(self).made
    }
}

/// An index whose batches are not all issued yet.
#[derive(Debug)]
pub(crate) struct QueuedIndex {
    /// The segment that it describes.
    pub(crate) segment: u64,
    /// Its first and last batch.
    pub(crate) first: BatchSeq,
    pub(crate) last: BatchSeq,
    /// The segment and block of the first batch, once that is issued.
    pub(crate) at: Option<(u64, u32)>,
}

/// The queued indexes, oldest first.
#[derive(Debug, Default)]
pub(crate) struct QueuedIndexes(pub(crate) VecDeque<QueuedIndex>);

//! Picks the entries that a relocation reads, and appends what it has read. `writer::relocate` describes relocation.

use std::time::Duration;

use bytemuck::Zeroable;
use raft::GroupId;
use runtime::{Buffer, Disk};

use super::Log;
use crate::{
    ReadError,
    format::{RecordHeader, RecordKind, record_flags, u32_of},
    index::group::GroupLog,
    writer::{
        relocate::{Piece, Relocation, RelocationJob},
        segments::Fullness,
    },
};

/// The most bytes that a job moves, unless a single record is larger. They share a batch with new entries.
const JOB_BYTES: usize = 256 << 10;

/// The pause after a failed read.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl<D: Disk> Log<D> {
    /// The next compaction job, if one is due. It empties the sparsest segments; the fuller the log, the more
    /// of them qualify. At most one job runs at a time.
    pub fn relocation(&mut self) -> Option<RelocationJob> {
        // Until the last job's batch is issued, the index still has the old locations.
        let is_out = self.relocating || self.relocated_in > self.issued;
        if is_out || self.pipeline.error().is_some() || self.is_too_busy() || self.now < self.relocation_due {
            return None;
        }
        self.forget_healed();
        // A job is a small part of a segment, so that it fits the rest of the active one.
        let bytes_max = JOB_BYTES.min(usize::try_from(self.options.segment_bytes / 8).unwrap_or(JOB_BYTES));
        let segments = self
            .segments
            .compaction_candidates(bytes_max as u64, |segment| self.damaged_records.any_in(segment));
        let pieces = self.pieces_in(&segments, bytes_max);
        if pieces.is_empty() {
            return None; // nothing is to be moved
        }
        let read =
            |piece: &Piece| self.read_for_maintenance(piece.group, piece.first, piece.last, usize::MAX);
        runtime::mark!("log.relocated.early", self.segments.fullness() != Fullness::Short);
        let reads = pieces.iter().map(|piece| Box::pin(read(piece)) as _).collect();
        self.relocating = true;
        self.stats.relocations += 1;
        Some(RelocationJob { pieces, reads })
    }

    /// Whether compaction must wait. Load alone does not stop it, since load may never pause. It waits while
    /// batches wait for a segment, and while a busy log is short of segments. The remaining room is then for
    /// accepted entries; new ones are refused, so the log calms down soon.
    fn is_too_busy(&self) -> bool {
        let is_calm = self.queue.is_empty() && self.has_room();
        let waits_for_segment = !self.queue.is_empty() && self.pipeline.len() < self.options.in_flight_max;
        !is_calm && (waits_for_segment || self.segments.fullness() == Fullness::Short)
    }

    /// The first live records in the ascending `segments`, up to `bytes_max`, and at least one.
    fn pieces_in(&self, segments: &[u64], bytes_max: usize) -> Vec<Piece> {
        let (mut pieces, mut bytes) = (Vec::new(), 0);
        let newest = segments.last().and_then(|newest| self.segments.get(*newest));
        let Some(newest) = newest.map(|newest| newest.last_batch_seq) else { return pieces };
        for (group, log) in self.groups.iter() {
            // Records are in segment order, except relocated ones, which are in newer segments.
            let here = log.records().take_while(|record| record.moved || record.batch <= newest);
            for record in here {
                let holder = self.segments.segment_of(record.batch);
                let Some(segment) = holder.filter(|segment| segments.binary_search(segment).is_ok()) else {
                    continue;
                };
                if bytes > 0 && bytes + record.body_bytes as usize > bytes_max {
                    return pieces;
                }
                bytes += record.body_bytes as usize;
                pieces.push(Piece {
                    segment,
                    group,
                    incarnation: log.incarnation,
                    term: record.term,
                    first: record.first.max(log.compacted.index.next()),
                    last: record.last(),
                });
            }
        }
        pieces
    }

    /// Takes the result of a [`RelocationJob`], and adds the entries that are still live to the open batch.
    /// Returns the damage that the job found, with its group. A damaged segment is not compacted until it is
    /// healed.
    pub fn relocated(&mut self, relocation: Relocation) -> Option<(GroupId, ReadError)> {
        self.relocating = false;
        let damage = relocation.failure.and_then(|(group, error)| self.relocation_failed(group, error));
        for (piece, buffers) in relocation.pieces {
            let lives = |log: &GroupLog| {
                log.incarnation == piece.incarnation
                    && log.records_from(piece.first).next().is_some_and(|record| {
                        record.term == piece.term
                            && record.last() == piece.last
                            && record.first.max(log.compacted.index.next()) == piece.first
                            && self.segments.segment_of(record.batch) == Some(piece.segment)
                    })
            };
            if self.groups.get(piece.group).is_some_and(lives) {
                self.add_relocated(piece, &buffers);
            }
        }
        self.relocated_in = self.building();
        self.submit();
        damage
    }

    /// Notes and returns damage. Any other failure delays the next job.
    fn relocation_failed(&mut self, group: GroupId, error: ReadError) -> Option<(GroupId, ReadError)> {
        if let ReadError::Damaged { index, .. } = error {
            runtime::mark!("heal.relocation_finds");
            self.damaged(group, index);
            return Some((group, error));
        }
        tracing::warn!(%error, "entries cannot be moved out of an old segment now; retried in 1 s");
        self.relocation_due = self.now + RETRY_AFTER;
        None
    }

    fn add_relocated(&mut self, piece: Piece, buffers: &[Buffer]) {
        let bytes = buffers.iter().map(|buffer| buffer.len()).sum();
        self.open_batch(bytes);
        let builder = self.building.as_mut().expect("open_batch made it");
        let log = self.groups.get_or_new(piece.group);
        let before = log.term_before(piece.incarnation, piece.first);
        let header = RecordHeader {
            group: u64::from(piece.group.0),
            first_index: piece.first.0,
            term: piece.term.0,
            commit: before.0,
            incarnation: piece.incarnation,
            count: u32::try_from(piece.last.0 - piece.first.0 + 1).expect("as many as a record held"),
            kind: RecordKind::Entries.byte(),
            flags: record_flags::RELOCATED,
            ..RecordHeader::zeroed()
        };
        let (_, mut place) = builder.push(header, bytes);
        for buffer in buffers {
            let (here, rest) = place.split_at_mut(buffer.len());
            here.copy_from_slice(buffer);
            place = rest;
        }
        self.stats.relocated_bytes += u64::from(u32_of(bytes));
    }
}

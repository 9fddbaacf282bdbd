//! Takes the files over after a recovery: makes the valid batches durable, and sorts the files into live and ready.

use std::{collections::BTreeMap, path::Path};

use raft::GroupId;
use runtime::{BufferMut, Disk, File};

use crate::{
    BatchSeq, OpenError, Options,
    format::{BLOCK, BLOCK_U64, usize_of},
    index::group::GroupLog,
    recovery::{
        log_end::ValidLog,
        survey::{FoundSegment, Survey, io_error},
    },
    writer::segments::{Segment, Segments},
};

/// Makes the valid segments live and all other files ready. Deletes unused files of another segment size.
pub(crate) async fn adopt_files<D: Disk>(
    disk: &D,
    dir: &Path,
    options: &Options,
    mut survey: Survey<D::File>,
    valid_log: &ValidLog,
    groups: &BTreeMap<GroupId, GroupLog>,
) -> Result<Segments<D::File>, OpenError> {
    let mut segments = Segments::new(options);
    for valid in &valid_log.segments {
        let found = survey.segments.remove(&valid.segment).expect("it counts");
        segments.push_live(match valid_log.indexed.get(&valid.segment) {
            Some(indexed) => indexed.adopt(&found.header, found.slot),
            None => walked_segment(found, valid.limit),
        });
    }
    groups.values().flat_map(GroupLog::records).for_each(|record| segments.count_live(record));
    segments.set_next(survey.slot_max + 1, survey.segment_max + 1);
    for slot in &survey.unreadable {
        // Only the current checkpoint explains this file. The next one does not name it, so a later start
        // would refuse its header.
        let zeros = BufferMut::zeroed(BLOCK).freeze();
        slot.file.write_durable(0, zeros).await.map_err(io_error("clearing", &slot.path))?;
    }
    let headless = survey.headless.into_iter().map(|headless| headless.slot);
    let dropped = survey.segments.into_values().map(|found| found.slot);
    let free = survey.unused.into_iter().chain(survey.unreadable);
    let free: Vec<_> = free.chain(headless).chain(dropped).collect();
    let all = free.iter().chain(segments.live().map(|segment| &segment.slot));
    segments.grow_to(all.map(|slot| slot.file_bytes).max().unwrap_or(0));
    for slot in free {
        if slot.file_bytes == segments.new_bytes {
            segments.push_ready(slot);
        } else {
            disk.remove(&slot.path).await.map_err(io_error("removing", &slot.path))?;
        }
    }
    disk.sync_dir(dir).await.map_err(io_error("syncing", dir))?;
    Ok(segments)
}

/// The live segment for a walked file, with its batches up to `limit`.
fn walked_segment<F>(found: FoundSegment<F>, limit: u64) -> Segment<F> {
    let (header, walk) = (&found.header, found.walk.as_ref().expect("it was walked"));
    let first = BatchSeq(header.first_batch_seq);
    let mut segment =
        Segment::new(header.segment_seq, found.slot, header.salt, first, walk.end_at(header, limit));
    for batch in walk.up_to(limit) {
        segment.set_block(BatchSeq(batch.header.batch_seq), batch.header.block);
    }
    segment
}

/// The size of one write of [`rewrite_unconfirmed`].
const REWRITE_BYTES: u64 = 1 << 20;

/// Writes the valid batches that no header confirms as durable again, in place. These are the few that were
/// in flight when the last process ended. A power cut during this is harmless, since no sector changes its
/// content.
///
/// A failed sync may drop its data while later syncs succeed (Rebello et al., "Can applications recover from
/// fsync failures?", ATC 2020). This process could then read bytes that the next power cut takes away. Only a
/// write of its own makes them durable.
///
/// # Errors
/// [`OpenError::Io`] if a read or a write fails.
pub(crate) async fn rewrite_unconfirmed<F: File>(
    survey: &Survey<F>,
    valid_log: &ValidLog,
) -> Result<(), OpenError> {
    for valid in &valid_log.segments {
        let found = &survey.segments[&valid.segment];
        let Some(walk) = &found.walk else { continue }; // indexed, so all of it was durable
        let batches = walk.batches.iter().map(|batch| &batch.header);
        let mut unconfirmed =
            batches.filter(|header| header.batch_seq > survey.durable_max && header.batch_seq <= valid.limit);
        let Some(first) = unconfirmed.next() else { continue };
        // A segment's header was written together with its first batch.
        let is_whole = first.batch_seq == found.header.first_batch_seq;
        let mut offset = if is_whole { 0 } else { u64::from(first.block) * BLOCK_U64 };
        let end = walk.end_at(&found.header, valid.limit).offset;
        let (file, path) = (&found.slot.file, &found.slot.path);
        while offset < end {
            let bytes = usize_of(u32::try_from(REWRITE_BYTES.min(end - offset)).expect("a piece is small"));
            let data = file.read_at(offset, bytes).await.map_err(io_error("reading", path))?;
            file.write_durable(offset, data).await.map_err(io_error("writing again", path))?;
            offset += bytes as u64;
        }
    }
    Ok(())
}

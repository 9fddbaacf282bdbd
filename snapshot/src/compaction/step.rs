//! One step of a compaction: it merges from a key on until its file is full. It shares nothing with its shard, so any thread can run it.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use runtime::Disk;

use crate::compaction::error::FlushError;
use crate::compaction::merge::{Located, Merge};
use crate::compaction::output::{Output, Rest, SLICE_BYTES};
use crate::file::builder::{BuildSpec, Room};
use crate::file::layout::Summary;
use crate::folder::Slot;
use crate::format::file::Encoding;
use crate::format::manifest::{FileReference, Run};
use crate::format::name::SnapshotName;
use crate::format::tombstones::{RangeTombstones, is_deleted};

/// A step also ends when it has read this multiple of a file's size, as of data that is dead or compresses very well.
const READ_TIMES_MAX: u64 = 8;
/// Dead bytes count for one part in this many towards a step's pace, because they are not written.
const DEAD_PACE_PARTS: usize = 8;

/// What holds for all steps of a compaction.
#[derive(Debug)]
pub struct Terms {
    /// How its files are built.
    pub spec: BuildSpec,
    /// The size at which a file ends.
    pub file_bytes: u64,
    /// The free bytes of the disk that it must leave, unless its file is within `granted_bytes`.
    pub spared_bytes: u64,
    /// See `spared_bytes`.
    pub granted_bytes: u64,
    /// The range tombstones of the checkpoint.
    pub ranges: Arc<RangeTombstones>,
    /// The first bytes of the keys that get files of their own. If new ones sort behind the old, later compactions only move those files.
    pub apart: Range<u8>,
}

impl Terms {
    /// How a file is built. One that `is_apart` gets the final compression at once, so that it need not be written again.
    fn spec_of(&self, is_apart: bool) -> BuildSpec {
        let encoding =
            if is_apart && self.spec.encoding.compresses() { Encoding::Zstd } else { self.spec.encoding };
        BuildSpec { encoding, ..self.spec.clone() }
    }
}

/// A step that is about to run.
#[derive(Debug)]
pub struct Step {
    pub(super) terms: Arc<Terms>,
    pub(super) dir: PathBuf,
    pub(super) name: SnapshotName,
    pub(super) inputs: Vec<Vec<Located>>,
    pub(super) from: Vec<u8>,
    /// No run lies below the inputs, so a deleted key leaves no trace.
    pub(super) drops_tombstones: bool,
    /// It dies with the compaction.
    pub(super) wanted: Weak<()>,
}

/// What a step has done.
#[derive(Debug, Default)]
pub struct Stepped {
    /// Inputs that join the new run as they are, before the new file.
    pub(super) moved: Run,
    /// The new file, which is durable.
    pub written: Option<FileReference>,
    /// The inputs that the checkpoint can do without.
    pub(super) spent: Vec<SnapshotName>,
    /// Where the next step begins. `None`: this was the last.
    pub(super) next: Option<Vec<u8>>,
    /// About how many dead bytes it has left behind.
    pub(super) dropped_bytes: u64,
}

impl Step {
    /// Writes the file and syncs it under its final name.
    ///
    /// # Errors
    /// [`FlushError`].
    pub async fn run<D: Disk>(mut self, disk: &D, rest: Rest) -> Result<Stepped, FlushError> {
        let mut merge = Merge::open(disk, std::mem::take(&mut self.inputs), &self.from)
            .await
            .map_err(FlushError::of_older)?;
        let (mut done, mut output, terms) = (Stepped::default(), None::<Output<D>>, &*self.terms);
        let (mut read_bytes, mut slice_bytes, mut dead_bytes, mut was_apart) = (0, 0, 0, false);
        loop {
            merge.find_next().await.map_err(FlushError::of_older)?;
            let Some((item, (file, summary))) = merge.current() else { break };
            let is_moved = merge.is_at_lone_file() && self.may_move(file, summary);
            let is_apart = item.key.first().is_some_and(|first| terms.apart.contains(first));
            let ends_file = std::mem::replace(&mut was_apart, is_apart) != is_apart || is_moved;
            if read_bytes / READ_TIMES_MAX >= terms.file_bytes
                || output
                    .as_ref()
                    .is_some_and(|output| ends_file || output.builder.stored_bytes() >= terms.file_bytes)
            {
                done.next = Some(item.key.to_vec());
                break;
            }
            let hidden = terms.ranges.hiding(item.key, summary.id.index);
            if is_moved || hidden.is_some_and(|(_, end)| end.is_none() || summary.last_key.as_deref() < end) {
                runtime::mark!("compaction.moves_file", is_moved);
                done.moved.extend(is_moved.then_some(*file));
                merge.pass_file();
                continue;
            }
            let (is_kept, mut room) =
                (hidden.is_none() && !(self.drops_tombstones && is_deleted(item.value)), Room::More);
            if is_kept {
                let output = match &mut output {
                    Some(output) => output,
                    None => output.insert(
                        Output::create(
                            Slot::lent(disk, &self.dir, self.name),
                            terms.spec_of(is_apart),
                            terms.spared_bytes,
                            terms.granted_bytes,
                        )
                        .await?,
                    ),
                };
                room = output.builder.push(item.key, item.value)?;
            }
            let (bytes, dropped_bytes) = (item.key.len() + item.value.len(), merge.dropped_bytes(is_kept));
            done.dropped_bytes += dropped_bytes;
            read_bytes += bytes as u64 + dropped_bytes;
            slice_bytes += if is_kept { bytes } else { 0 };
            dead_bytes +=
                if is_kept { 0 } else { bytes } + usize::try_from(dropped_bytes).unwrap_or(SLICE_BYTES);
            merge.pass();
            if room == Room::Flush || slice_bytes + dead_bytes >= SLICE_BYTES {
                if let Some(output) = &mut output {
                    output.flush().await?;
                }
                rest(std::mem::take(&mut slice_bytes) + std::mem::take(&mut dead_bytes) / DEAD_PACE_PARTS)
                    .await;
                self.wanted.upgrade().ok_or(FlushError::Cancelled)?;
            }
        }
        done.spent = self.spent(merge, &done.moved);
        if let Some(output) = output {
            let finished = output.builder.finish().await;
            if finished.is_err() {
                _ = disk.remove(&self.dir.join(self.name.file_name())).await; // its shard knows only the temporary name
            }
            done.written = Some(finished?.reference);
        }
        Ok(done)
    }

    /// Whether writing a file again would gain nothing.
    fn may_move(&self, file: &FileReference, summary: &Summary) -> bool {
        let Terms { spec, file_bytes, ranges, .. } = &*self.terms;
        let end = [summary.last_key.as_deref().unwrap_or_default(), &[0]].concat();
        let span = (summary.first_key.as_deref().unwrap_or_default(), Some(&end[..]));
        (summary.encoding == spec.encoding || spec.encoding.compresses() && summary.encoding > spec.encoding)
            && summary.encoding != Encoding::Padded
            && file.bytes.max(file.plain_bytes / READ_TIMES_MAX) >= file_bytes / 2
            && !(self.drops_tombstones && summary.has_tombstones)
            && ranges.within(span).all(|(_, index)| index <= summary.id.index)
    }

    /// The inputs that the merge has passed. One whose tombstones were dropped stays as long as an older input overlaps it.
    fn spent<D: Disk>(&self, merge: Merge<D>, moved: &[FileReference]) -> Vec<SnapshotName> {
        let (mut spent, mut older_begin) = (Vec::new(), None::<&[u8]>);
        for source in merge.sources.iter().rev() {
            let passed = source.opened.len() - usize::from(!source.has_ended());
            for (place, (file, summary)) in
                source.opened.iter().enumerate().filter(|(_, (file, _))| !moved.contains(file))
            {
                let may_delete = summary.has_tombstones || summary.encoding == Encoding::Padded;
                let covers = self.drops_tombstones
                    && may_delete
                    && older_begin.is_some()
                    && summary.last_key.as_deref() >= older_begin;
                if place == passed || covers && !runtime::mutant!("compaction.drops_covering_file") {
                    runtime::mark!("compaction.keeps_covering_file", place < passed);
                    older_begin = older_begin.into_iter().chain(summary.first_key.as_deref()).min();
                    break;
                }
                spent.push(file.name);
            }
        }
        spent
    }
}

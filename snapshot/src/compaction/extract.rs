//! An extract: the items of a checkpoint that a sieve keeps, written as the first checkpoint of another group.

use std::collections::VecDeque;

use raft::{EntryId, GroupId, Index};
use runtime::Disk;

use crate::compaction::error::FlushError;
use crate::compaction::merge::{Located, Merge};
use crate::compaction::output::{Output, SLICE_BYTES};
use crate::file::block::Item;
use crate::file::builder::{BuildSpec, Finished, Room};
use crate::folder::{Folder, Guard};
use crate::format::manifest::Manifest;
use crate::format::tombstones::is_deleted;

/// A slice also ends when it has passed over this many bytes.
const PASSED_BYTES_MAX: usize = 4 * SLICE_BYTES;

/// The keys from the first one up to the second, or to the end.
pub type KeySpan = (Vec<u8>, Option<Vec<u8>>);

/// Chooses the items of an extract, and makes its head.
pub trait Sieve {
    /// The keys that it wants to see, ascending and with the head. No others are read.
    fn spans(&self) -> Vec<KeySpan> {
        vec![(Vec::new(), None)]
    }

    /// Whether the extract has an item, whose file stands at the entry `file`. Items come in the order of their keys. The first one is
    /// the head, which is never kept.
    fn keeps(&mut self, item: Item<'_>, file: Index) -> bool;

    /// The value of the empty key, after the last item. `None`: some item was of an unknown form.
    fn head(&self) -> Option<Vec<u8>>;
}

/// The files of a published checkpoint, which any thread can read. They stay while it lives.
#[derive(Debug)]
pub struct HeldCheckpoint {
    runs: Vec<Vec<Located>>,
    _guards: Vec<Guard>,
}

impl HeldCheckpoint {
    /// Holds the files of the folder's present `manifest`.
    pub fn new<D: Disk>(folder: &Folder<D>, manifest: &Manifest) -> HeldCheckpoint {
        HeldCheckpoint { runs: folder.located(&manifest.runs), _guards: folder.hold_runs(&manifest.runs) }
    }
}

/// How the files of an extract are written.
#[derive(Debug)]
pub struct ExtractTerms {
    /// The group that it is for.
    pub group: GroupId,
    /// The entry at which its files stand.
    pub id: EntryId,
    /// How they are built.
    pub spec: BuildSpec,
    /// The size at which a file ends.
    pub file_bytes: u64,
    /// The free bytes of the disk that it must leave.
    pub spared_bytes: u64,
}

/// An extract that is being written.
pub struct Extract<D: Disk> {
    folder: Folder<D>,
    terms: ExtractTerms,
    source: HeldCheckpoint,
    /// Those of the sieve that are still to be read. The merge is in the first.
    spans: VecDeque<KeySpan>,
    merge: Option<Merge<D>>,
    sieve: Box<dyn Sieve>,
    output: Option<Output<D>>,
    written: Vec<Finished>,
}

impl<D: Disk> Extract<D> {
    /// An extract of `source`, whose files will be in `folder`.
    pub fn new(
        source: HeldCheckpoint,
        sieve: Box<dyn Sieve>,
        folder: &Folder<D>,
        terms: ExtractTerms,
    ) -> Extract<D> {
        Extract {
            folder: folder.clone(),
            terms,
            source,
            spans: sieve.spans().into(),
            merge: None,
            sieve,
            output: None,
            written: Vec::new(),
        }
    }

    /// Writes a slice, and returns its bytes. `None`: no item is left.
    ///
    /// # Errors
    /// [`FlushError`].
    pub async fn write_slice(&mut self) -> Result<Option<usize>, FlushError> {
        let Some((start, end)) = self.spans.front().cloned() else { return Ok(None) };
        let mut merge = match self.merge.take() {
            Some(merge) => merge,
            None => Merge::open(self.folder.disk(), self.source.runs.clone(), &start).await?,
        };
        let (mut kept_bytes, mut passed_bytes, mut room) = (0, 0, Room::More);
        loop {
            if room != Room::More || kept_bytes >= SLICE_BYTES || passed_bytes >= PASSED_BYTES_MAX {
                self.merge = Some(merge);
                break;
            }
            let next = merge.peek_with_file().await?;
            let Some((item, file)) = next.filter(|(item, _)| end.as_deref().is_none_or(|end| item.key < end))
            else {
                self.spans.pop_front();
                break;
            };
            let bytes = item.key.len() + item.value.len();
            if !is_deleted(item.value) && self.sieve.keeps(item, file) {
                let output = match &mut self.output {
                    Some(output) => output,
                    None => self.begin_file().await?,
                };
                room = output.builder.push(item.key, item.value)?;
                kept_bytes += bytes;
            } else {
                passed_bytes += bytes;
            }
            merge.pass();
        }
        if let Some(output) = &mut self.output {
            output.flush().await?;
            if output.builder.stored_bytes() >= self.terms.file_bytes {
                self.end_file().await?;
            }
        }
        Ok(Some(kept_bytes + passed_bytes * SLICE_BYTES / PASSED_BYTES_MAX))
    }

    /// Writes the head as the first file of the run. Returns the durable checkpoint, and the guards that keep its files.
    ///
    /// # Errors
    /// [`FlushError`].
    pub async fn finish(mut self) -> Result<(Manifest, Vec<Guard>), FlushError> {
        self.end_file().await?;
        let head = self.sieve.head().ok_or(FlushError::UnknownItem)?;
        let _: Room = self.begin_file().await?.builder.push(b"", &head)?;
        self.end_file().await?;
        self.written.rotate_right(1);
        let (run, guards) = self.written.into_iter().map(|file| (file.reference, file.guard)).unzip();
        let ExtractTerms { group, id, spec: BuildSpec { membership, .. }, .. } = self.terms;
        Ok((Manifest { group, id, membership, runs: vec![run], dead_bytes: 0 }, guards))
    }

    async fn begin_file(&mut self) -> Result<&mut Output<D>, FlushError> {
        let ExtractTerms { group, id, ref spec, spared_bytes, .. } = self.terms;
        let slot = self.folder.begin_build(group, id)?;
        Ok(self.output.insert(Output::create(slot, spec.clone(), spared_bytes, 0).await?))
    }

    async fn end_file(&mut self) -> Result<(), FlushError> {
        if let Some(output) = self.output.take() {
            self.written.push(output.builder.finish().await?);
        }
        Ok(())
    }
}

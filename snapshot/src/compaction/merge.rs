//! Several runs as one: their items in order, of each key only the newest.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::path::PathBuf;

use runtime::Disk;

use crate::compaction::policy::item_bytes;
use crate::error::SnapshotError;
use crate::file::block::Item;
use crate::file::hash::compare;
use crate::file::layout::Summary;
use crate::file::stream::{Blocks, FileStream, Place, Scan};
use crate::format::manifest::FileReference;
use crate::format::tombstones::is_deleted;

/// A file, and where it is.
pub type Located = (PathBuf, FileReference);

/// Finds the runs in a list of a checkpoint's files, and completes their references.
///
/// # Errors
/// `Io`, `Corrupt` or `Mismatch`.
pub async fn runs_of(disk: &impl Disk, files: &[Located]) -> Result<Vec<Vec<Located>>, SnapshotError> {
    let mut all = Vec::new();
    for (path, reference) in files {
        let file = FileStream::open(disk, path).await?;
        file.expect(reference)?;
        all.push((file.summary().clone(), (path.clone(), file.summary().reference(reference.name))));
    }
    Ok(all
        .chunk_by(|one, next| one.0.precedes(&next.0))
        .map(|run| run.iter().map(|(_, file)| file.clone()).collect())
        .collect())
}

/// A pass over all items of several runs, which has one file of each open. Where runs have the same key, the newest counts.
pub struct Merge<D: Disk> {
    disk: D,
    /// Newest first.
    pub(super) sources: Vec<Source<D>>,
    /// The sources that have the next key, newest first. It is empty until that is known.
    next: Vec<usize>,
}

/// One of the runs, and where in it the merge is.
pub(super) struct Source<D: Disk> {
    /// The files that were opened. The last one is being read, unless the run has ended.
    pub opened: Vec<(FileReference, Summary)>,
    later: VecDeque<Located>,
    scan: Option<Scan<D::File>>,
    blocks: Option<Blocks>,
    /// Where the keys and values of `blocks` are. It is empty in front of a large block, which is read when
    /// its key is the least.
    places: Vec<Place>,
    at: usize,
}

impl<D: Disk> Merge<D> {
    /// Merges `runs`, newest first, from the key `from` on.
    ///
    /// # Errors
    /// `Io`, `Corrupt` or `Mismatch`.
    pub async fn open(disk: &D, runs: Vec<Vec<Located>>, from: &[u8]) -> Result<Merge<D>, SnapshotError> {
        let mut sources = Vec::with_capacity(runs.len());
        for run in runs {
            let mut source = Source {
                opened: Vec::new(),
                later: run.into(),
                scan: None,
                blocks: None,
                places: Vec::new(),
                at: 0,
            };
            source.read_on(disk, from).await?;
            sources.push(source);
        }
        Ok(Merge { disk: disk.clone(), sources, next: Vec::new() })
    }

    /// The next item, which stays the next until [`Merge::pass`]; None behind the last.
    ///
    /// # Errors
    /// As for [`Merge::open`]. What was handed out before is sound.
    pub async fn peek(&mut self) -> Result<Option<Item<'_>>, SnapshotError> {
        Ok(self.peek_with_file().await?.map(|(item, _)| item))
    }

    /// The same, with the entry that the item's file stands at.
    ///
    /// # Errors
    /// As for [`Merge::peek`].
    pub async fn peek_with_file(&mut self) -> Result<Option<(Item<'_>, raft::Index)>, SnapshotError> {
        self.find_next().await?;
        Ok(self.current().map(|(item, (file, _))| (item, file.name.id.index)))
    }

    /// Finds the sources with the least key, and reads their items.
    pub(super) async fn find_next(&mut self) -> Result<(), SnapshotError> {
        while self.next.is_empty() {
            for source in &mut self.sources {
                if source.at == source.places.len() && !source.has_ended() {
                    source.read_on(&self.disk, b"").await?;
                }
            }
            self.find_least();
            let unread = self.next.iter().copied().find(|number| self.sources[*number].places.is_empty());
            let Some(number) = unread else { break };
            self.next.clear();
            self.sources[number].read_blocks(b"").await?;
        }
        Ok(())
    }

    /// Lists the sources with the least key. Two keys are compared once: in memory that was just read each
    /// look is expensive.
    #[inline]
    fn find_least(&mut self) {
        let mut least = None;
        for (number, source) in self.sources.iter().enumerate() {
            let Some(key) = source.key() else { continue };
            match least.map_or(Ordering::Less, |least| compare(key, least)) {
                Ordering::Less => {
                    least = Some(key);
                    self.next.clear();
                }
                Ordering::Equal => {}
                Ordering::Greater => continue,
            }
            self.next.push(number);
        }
    }

    /// The item that was found, and its file.
    #[inline]
    pub(super) fn current(&self) -> Option<(Item<'_>, &(FileReference, Summary))> {
        let source = &self.sources[*self.next.first()?];
        source.item().zip(source.opened.last())
    }

    /// Whether that item begins a file within whose range no other run has a key.
    pub(super) fn is_at_lone_file(&self) -> bool {
        let (&[own], Some((item, (_, file)))) = (&self.next[..], self.current()) else { return false };
        let mut others = self
            .sources
            .iter()
            .enumerate()
            .filter(|(number, _)| *number != own)
            .filter_map(|(_, source)| source.key());
        self.sources[own].at == 0
            && file.first_key.as_deref() == Some(item.key)
            && (others.all(|other| file.last_key.as_deref() < Some(other))
                || runtime::mutant!("compaction.moves_overlapped_file"))
    }

    /// The size of the values with that item's key, without the newest if it `is_kept`. The head does not count: each flush replaces it.
    pub(crate) fn dropped_bytes(&self, is_kept: bool) -> u64 {
        let items = self.next.iter().skip(is_kept.into()).filter_map(|number| self.sources[*number].item());
        items
            .filter(|item| !item.key.is_empty() && !is_deleted(item.value))
            .map(|item| item_bytes(item.key, item.value))
            .sum()
    }

    /// The bytes of the blocks that it holds.
    #[cfg(test)]
    pub(crate) fn held_bytes(&self) -> usize {
        self.sources.iter().filter_map(|source| Some(source.blocks.as_ref()?.bytes().len())).sum()
    }

    /// Passes the item that was peeked at, and older ones with its key.
    pub fn pass(&mut self) {
        self.next.drain(..).for_each(|number| self.sources[number].at += 1);
    }

    /// Passes the rest of that item's file.
    pub(super) fn pass_file(&mut self) {
        let source = &mut self.sources[self.next[0]];
        (source.scan, source.blocks, source.at) = (None, None, source.places.len());
        self.next.clear();
    }
}

impl<D: Disk> Source<D> {
    pub fn has_ended(&self) -> bool {
        self.scan.is_none() && self.later.is_empty()
    }

    #[inline]
    fn item(&self) -> Option<Item<'_>> {
        let (bytes, place) = (self.blocks.as_ref()?.bytes(), self.places.get(self.at)?);
        Some(Item { key: &bytes[place.key.clone()], value: &bytes[place.value.clone()] })
    }

    /// The key of its next item, which may be in a large block that is not read yet.
    #[inline]
    fn key(&self) -> Option<&[u8]> {
        self.item().map(|item| item.key).or_else(|| self.scan.as_ref()?.key_of_large())
    }

    /// Reads up to the next items with a key of at least `from`, or up to a large block that begins with one.
    async fn read_on(&mut self, disk: &D, from: &[u8]) -> Result<(), SnapshotError> {
        self.at = 0;
        self.places.clear();
        while self.places.is_empty() {
            let Some(scan) = &mut self.scan else {
                let Some((path, reference)) = self.later.pop_front() else { break };
                let file = FileStream::open(disk, &path).await?;
                file.expect(&reference)?;
                self.opened.push((reference, file.summary().clone()));
                if file.summary().last_key.as_deref() >= Some(from) {
                    self.scan = Some(file.scan_from(from).await?);
                }
                continue;
            };
            self.blocks.take().into_iter().for_each(|blocks| scan.give_back(blocks));
            if scan.key_of_large() >= Some(from) {
                break;
            }
            self.read_blocks(from).await?;
        }
        Ok(())
    }

    /// Reads the next blocks of the open file, and finds their items with a key of at least `from`.
    async fn read_blocks(&mut self, from: &[u8]) -> Result<(), SnapshotError> {
        let Some(scan) = &mut self.scan else { return Ok(()) };
        self.blocks = scan.next().await?;
        let Some(blocks) = &self.blocks else {
            self.scan = None;
            return Ok(());
        };
        blocks.items().try_for_each(|item| {
            item.map(|item| {
                self.places.extend((from.is_empty() || item.key >= from).then(|| blocks.place(&item)))
            })
        })
    }
}

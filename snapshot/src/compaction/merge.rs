//! Several files as one: their items in order, of each key only the newest.

use std::cmp::Ordering;

use runtime::File;

use crate::error::SnapshotError;
use crate::file::block::Item;
use crate::file::hash::compare;
use crate::file::stream::{Blocks, Place, Scan};
use crate::format::manifest::FILES_MAX;

/// A pass over all items of several files, read through the disk seam a piece of each at a time. Where files have an
/// item with the same key, that of the newest file comes; within a file keys differ.
pub struct Merge<F> {
    /// Newest first.
    sources: Vec<Source<F>>,
    /// The source of the next item, once that is known, and all that have an item with its key.
    next: Option<(usize, Same)>,
}

/// A bit for each source.
type Same = u8;

const _: () = assert!(FILES_MAX <= Same::BITS as usize);

/// One of the files, and where in it the merge is.
struct Source<F> {
    scan: Scan<F>,
    /// None behind the last block.
    blocks: Option<Blocks>,
    /// Where the keys and values of `blocks` are.
    places: Vec<Place>,
    at: usize,
}

impl<F: File> Merge<F> {
    /// Merges `scans`, at most [`FILES_MAX`], newest first.
    ///
    /// # Errors
    ///
    /// `Io`, or `Corrupt`, for the first blocks.
    ///
    /// # Panics
    ///
    /// With more files than a snapshot has.
    pub async fn new(scans: Vec<Scan<F>>) -> Result<Merge<F>, SnapshotError> {
        assert!(scans.len() <= FILES_MAX, "{} files are more than a snapshot has", scans.len());
        let mut sources = Vec::with_capacity(scans.len());
        for scan in scans {
            let mut source = Source { scan, blocks: None, places: Vec::new(), at: 0 };
            source.read_on().await?;
            sources.push(source);
        }
        Ok(Merge { sources, next: None })
    }

    /// The next item, which stays the next until [`Merge::pass`]; None behind the last.
    ///
    /// # Errors
    ///
    /// `Io`, or `Corrupt`: what was handed out before is sound.
    pub async fn peek(&mut self) -> Result<Option<Item<'_>>, SnapshotError> {
        Ok(self.peek_with_file().await?.map(|(item, _)| item))
    }

    /// The same, with the entry that the item's file stands at.
    ///
    /// # Errors
    ///
    /// As [`Merge::peek`].
    pub async fn peek_with_file(&mut self) -> Result<Option<(Item<'_>, raft::Index)>, SnapshotError> {
        if self.next.is_none() {
            for source in &mut self.sources {
                if source.at == source.places.len() && source.blocks.is_some() {
                    source.read_on().await?;
                }
            }
            self.next = self.least();
        }
        let source = self.next.map(|(number, _)| &self.sources[number]);
        Ok(source.and_then(|source| Some((source.item()?, source.scan.summary().id.index))))
    }

    /// The newest source with the least key. Two keys are compared once: in memory that was just read each look is expensive.
    fn least(&self) -> Option<(usize, Same)> {
        let mut least: Option<(&[u8], usize, Same)> = None;
        for (number, source) in self.sources.iter().enumerate() {
            let Some(Item { key, .. }) = source.item() else { continue };
            match &mut least {
                Some((before, _, same)) => match compare(key, before) {
                    Ordering::Less => least = Some((key, number, 1 << number)),
                    Ordering::Equal => *same |= 1 << number,
                    Ordering::Greater => {}
                },
                None => least = Some((key, number, 1 << number)),
            }
        }
        least.map(|(_, number, same)| (number, same))
    }

    /// The item that was peeked at, and then the older ones with its key.
    pub(crate) fn versions(&self) -> impl Iterator<Item = Item<'_>> {
        let same = self.next.map_or(0, |(_, same)| same);
        let sources = self.sources.iter().enumerate().filter(move |(number, _)| same >> number & 1 == 1);
        sources.filter_map(|(_, source)| source.item())
    }

    /// Passes the item that was peeked at, and older ones with its key.
    pub fn pass(&mut self) {
        let Some((_, same)) = self.next.take() else { return };
        for (number, source) in self.sources.iter_mut().enumerate() {
            source.at += usize::from(same >> number & 1);
        }
    }
}

impl<F: File> Source<F> {
    fn item(&self) -> Option<Item<'_>> {
        let (bytes, place) = (self.blocks.as_ref()?.bytes(), self.places.get(self.at)?);
        Some(Item { key: &bytes[place.key.clone()], value: &bytes[place.value.clone()] })
    }

    async fn read_on(&mut self) -> Result<(), SnapshotError> {
        if let Some(blocks) = self.blocks.take() {
            self.scan.give_back(blocks);
        }
        self.blocks = self.scan.next().await?;
        self.at = 0;
        self.places.clear();
        if let Some(blocks) = &self.blocks {
            blocks.items().try_for_each(|item| {
                self.places.push(blocks.place(&item?));
                Ok::<(), SnapshotError>(())
            })?;
        }
        Ok(())
    }
}

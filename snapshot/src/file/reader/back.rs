//! Reading a file from a key downwards.

use std::ops::Deref;

use super::Reader;
use super::SortedFile;
use crate::error::SnapshotError;
use crate::file::block::Item;

impl<B: Deref<Target = [u8]>> SortedFile<B> {
    /// All items with a key below `end`, or all there are, from the last to the first.
    ///
    /// # Errors
    ///
    /// `Corrupt`, for the index; the items end with `NotResident`, if that is asked for.
    pub(crate) fn items_below_by<'a>(
        &'a self,
        end: Option<&[u8]>,
        reader: Reader<'a>,
    ) -> Result<FileItemsBack<'a, B>, SnapshotError> {
        let index = self.index_by(reader.access)?;
        let blocks = end.map_or(index.len(), |end| index.below(end));
        Ok(FileItemsBack { run: self, blocks, items: Vec::new(), end: end.map(<[u8]>::to_vec), reader })
    }
}

/// The items of a [`SortedFile`] in descending order. Ends after the first error.
pub struct FileItemsBack<'a, B> {
    run: &'a SortedFile<B>,
    /// The blocks in front of this one are still to be read.
    blocks: usize,
    /// Of the block that was read last, ascending.
    items: Vec<Item<'a>>,
    end: Option<Vec<u8>>,
    reader: Reader<'a>,
}

impl<'a, B: Deref<Target = [u8]>> FileItemsBack<'a, B> {
    fn advance(&mut self) -> Result<Option<Item<'a>>, SnapshotError> {
        while self.items.is_empty() && self.blocks > 0 {
            let block = self.run.block(self.blocks - 1, self.reader)?;
            self.blocks -= 1;
            for item in block.items() {
                let item = item.map_err(|damage| damage.of(&self.run.path))?;
                if self.end.as_deref().is_none_or(|end| item.key < end) {
                    self.items.push(item);
                }
            }
        }
        Ok(self.items.pop())
    }
}

impl<'a, B: Deref<Target = [u8]>> Iterator for FileItemsBack<'a, B> {
    type Item = Result<Item<'a>, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let item = self.advance();
        if !matches!(item, Ok(Some(_))) {
            (self.blocks, self.items) = (0, Vec::new());
        }
        item.transpose()
    }
}

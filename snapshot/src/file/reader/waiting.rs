//! Reads one file without a cache, as tests and benchmarks do.

use std::ops::Deref;
use std::path::Path;

use super::{Access, Detail, FileItems, Reader, SortedFile};
use crate::error::SnapshotError;
use crate::file::hash::key_hash;
use crate::file::pins::Pins;

/// A file, with the blocks that were decompressed for one thread. Each read waits for the disk.
pub struct FileReader<B> {
    file: SortedFile<B>,
    pins: Pins,
}

#[expect(clippy::missing_errors_doc, reason = "each fails with `Corrupt` at damage that it meets")]
impl<B: Deref<Target = [u8]>> FileReader<B> {
    /// Like [`SortedFile::open`].
    pub fn open(bytes: B, path: &Path) -> Result<FileReader<B>, SnapshotError> {
        Ok(FileReader { file: SortedFile::open(bytes, path)?, pins: Pins::default() })
    }

    /// The value of the first item with this key.
    pub fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, SnapshotError> {
        self.file.get_by(key, self.reader())
    }

    /// The same, after a look at the filters.
    pub fn get_filtered(&self, key: &[u8]) -> Result<Option<&[u8]>, SnapshotError> {
        let hash = key_hash(key);
        if self.file.filter_of_key(key, hash).is_some_and(|filter| !filter.may_hold(hash)) {
            return Ok(None);
        }
        self.file.get_filtered_by(key, self.reader())
    }

    /// All items, in order.
    pub fn items(&self) -> FileItems<'_, B> {
        let blocks = 0..self.blocks.len() - self.layout.footer.key_blocks as usize;
        FileItems { run: self, blocks, items: None, reader: self.reader() }
    }

    /// All items with a key of at least `key`, in order.
    pub fn items_from(&self, key: &[u8]) -> Result<FileItems<'_, B>, SnapshotError> {
        self.file.items_from_by(key, Detail::Values, self.reader())
    }

    fn reader(&self) -> Reader<'_> {
        Reader { access: Access::Wait, pins: &self.pins }
    }
}

impl<B> Deref for FileReader<B> {
    type Target = SortedFile<B>;

    fn deref(&self) -> &SortedFile<B> {
        &self.file
    }
}

//! Chunks that are sent straight from the mapping of their file.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use runtime::{Context, MappedBytes, Part};

use crate::cache::pager::Pager;
use crate::mmap::Map;

/// A sender's own mapping of its file. The block cache's would lose the pages that a chunk gives back.
#[derive(Clone)]
pub(super) struct MappedFile {
    map: Arc<Map>,
    context: Context,
}

impl MappedFile {
    /// Maps a file, if the system can.
    pub(super) async fn open(pager: &Pager, path: PathBuf) -> Option<MappedFile> {
        let context = pager.context()?.clone();
        let map = context.blocking(move || Map::open(&path)).await.ok()?;
        Some(MappedFile { map: Arc::new(map), context })
    }

    /// Whether the system has all of a chunk in memory.
    pub(super) fn has(&self, range: &Range<usize>) -> bool {
        self.map.is_cached(range.clone()) == Some(true)
    }

    /// A chunk and its checksum. The blocking thread touches its pages first, so one that has just gone stops no shard.
    pub(super) async fn chunk(self, range: Range<usize>) -> io::Result<(Part, u32)> {
        let chunk = Chunk { map: self.map, range };
        let load = move || {
            chunk.map.populate(chunk.range.clone()).map(|()| (crc32fast::hash(chunk.as_ref()), chunk))
        };
        let (checksum, chunk) = self.context.blocking(load).await?;
        Ok((Part::Mapped(Rc::new(chunk)), checksum))
    }
}

/// A part of a mapping, whose pages count as this process's memory only while it lives.
#[derive(Debug)]
struct Chunk {
    map: Arc<Map>,
    range: Range<usize>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.map[self.range.clone()]
    }
}

impl MappedBytes for Chunk {}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.map.give_back(self.range.clone());
    }
}

//! A sorted file that machines read from.

use std::fmt;
use std::sync::Arc;

use raft::Index;

use super::pager::Bytes;
use crate::error::SnapshotError;
use crate::file::block::Item;
use crate::file::places::COPY_WEIGHT;
use crate::file::reader::{Section, SortedFile};
use crate::folder::Guard;
use crate::format::manifest::FileReference;
use crate::format::tombstones::Span;
use crate::machine::frozen::CheckEntry;
use crate::mmap::Map;

/// An open file. It is not deleted while this lives.
pub(crate) struct OpenFile {
    pub file: SortedFile<Bytes>,
    pub reference: FileReference,
    /// The machine's check of each entry that is loaded.
    pub check: CheckEntry,
    /// `None`: a tool reads it, and nothing deletes files.
    pub guard: Option<Arc<Guard>>,
}

/// What outlasts an open file until a thread that may wait has unmapped it. That takes time for each of its pages.
pub(crate) struct Mapping {
    bytes: Bytes,
    _guard: Option<Arc<Guard>>,
}

impl Mapping {
    /// Unmaps the file, which can then be deleted.
    pub fn close(self) {
        self.bytes.map().into_iter().for_each(Map::give_back_all);
    }
}

impl OpenFile {
    /// Its mapping, if it has one.
    pub fn mapping(&self) -> Option<Mapping> {
        let bytes = self.file.bytes();
        bytes.map().map(|_| Mapping { bytes: bytes.clone(), _guard: self.guard.clone() })
    }

    /// The entry that it stands at.
    pub fn index(&self) -> Index {
        self.reference.name.id.index
    }

    /// Its first key. An empty file has the empty one.
    pub fn first_key(&self) -> &[u8] {
        self.file.summary().first_key.as_deref().unwrap_or_default()
    }

    pub fn last_key(&self) -> &[u8] {
        self.file.summary().last_key.as_deref().unwrap_or_default()
    }

    /// What it has in the cache.
    pub fn held_bytes(&self) -> u64 {
        self.file.blocks.bytes() + self.file.copied_bytes() * COPY_WEIGHT as u64
    }

    /// About how many plain bytes the keys of a span take. Without the index only a whole file counts.
    pub fn bytes_within(&self, (start, end): Span<'_>) -> u64 {
        let FileReference { bytes, plain_bytes, .. } = self.reference;
        if start <= self.first_key() && end.is_none_or(|end| self.last_key() < end) {
            return plain_bytes;
        }
        let part = u128::from(self.file.bytes_between(start, end)) * u128::from(plain_bytes)
            / u128::from(bytes.max(1));
        u64::try_from(part).unwrap_or(plain_bytes)
    }

    /// Whether no lookup in it misses.
    pub fn is_resident(&self) -> bool {
        self.file.blocks.missing() == 0 && self.file.has_section(Section::Index)
    }
}

impl fmt::Debug for OpenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OpenFile({})", self.reference.name.file_name())
    }
}

/// Why a lookup has no answer.
#[derive(Debug)]
pub(crate) enum Miss {
    /// The file has changed since it was written.
    Damaged(SnapshotError),
    /// This block of a file is not resident.
    NotResident(Arc<OpenFile>, usize),
}

impl Miss {
    pub fn of(error: SnapshotError, open: &Arc<OpenFile>) -> Miss {
        match error {
            SnapshotError::NotResident { block } => Miss::NotResident(Arc::clone(open), block),
            error => Miss::Damaged(error),
        }
    }
}

/// Adapts a machine's check of an entry to the items of a file.
pub(crate) fn of_items(check: CheckEntry) -> impl FnMut(Item<'_>) -> Result<(), String> {
    move |item| check(item.key, item.value).map_err(|error| error.to_string())
}

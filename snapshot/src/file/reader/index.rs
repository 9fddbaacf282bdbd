//! The index and the filters of a file: large where the file is, so a start does not wait for them. Who looks up a key waits for the
//! index. Filters only save reads: they may come later.

use std::ops::{Deref, Range};
use std::path::Path;

use super::{Access, SortedFile, usize_range};
use crate::error::{Damage, SnapshotError};
use crate::file::block::{Block, Trust};
use crate::file::block_states::BlockPlace;
use crate::file::hash::key_hash;
use crate::file::index::IndexView;
use crate::format::file::{Footer, INDEX_ENTRY_BYTES, IndexEntry, PAGE_BYTES, PREFIX_BYTES, read_pod};

impl<B: Deref<Target = [u8]>> SortedFile<B> {
    /// A section, for the loader.
    pub fn section(&self, section: Section) -> SectionPlace {
        SectionPlace { section, footer: self.layout.footer }
    }

    /// Where both sections are, side by side.
    pub fn sections_range(&self) -> Range<usize> {
        self.section(Section::Index).range().start..self.section(Section::Filters).range().end
    }

    /// A section was loaded and verified.
    pub fn set_section_resident(&self, section: Section) {
        self.sections_checked[section as usize].set(true);
    }

    /// Whether a section is resident. Without the index no block is but for the first, and who looks for another brings it first.
    pub fn has_section(&self, section: Section) -> bool {
        self.sections_checked[section as usize].get()
    }

    pub(crate) fn index(&self) -> Result<IndexView<'_>, SnapshotError> {
        self.index_by(Access::Wait)
    }

    pub(super) fn index_by(&self, access: Access) -> Result<IndexView<'_>, SnapshotError> {
        if !self.has_section(Section::Index) {
            if access == Access::Resident {
                return Err(SnapshotError::NotResident { block: 0 });
            }
            for section in [Section::Index, Section::Filters] {
                self.section(section).check(&self.bytes, &self.path)?;
                self.sections_checked[section as usize].set(access == Access::Wait);
            }
        }
        Ok(view(&self.layout.footer, &self.bytes))
    }

    /// None: they are not resident. They are optional: without them a lookup may read one block too many.
    pub(super) fn filters(&self) -> Option<&[u8]> {
        self.has_section(Section::Filters).then(|| self.filter_bytes())
    }

    /// The filters, sound or not.
    pub(super) fn filter_bytes(&self) -> &[u8] {
        &self.bytes[usize_range(self.layout.footer.filter_range())]
    }

    /// The first block, for the loader, before the index is resident: one entry of that is looked at. None: there is no
    /// block.
    ///
    /// # Errors
    ///
    /// `Corrupt`, if it cannot be one.
    pub fn first_place(&self) -> Result<Option<BlockPlace>, SnapshotError> {
        let footer = &self.layout.footer;
        if footer.blocks == 0 {
            return Ok(None);
        }
        let entry: IndexEntry = read_pod(&self.bytes[self.first_entry_range()]).expect("as many bytes");
        let end = entry.block_offset.checked_add(u64::from(entry.block_bytes));
        if entry.block_offset != PAGE_BYTES as u64 || end.is_none_or(|end| end > footer.index_offset) {
            let damage = Damage::new(footer.index_offset, "the index's first block is not the file's");
            return Err(damage.of(&self.path));
        }
        Ok(Some(BlockPlace { entry }))
    }

    /// Where [`SortedFile::first_place`] looks.
    pub fn first_entry_range(&self) -> Range<usize> {
        let footer = &self.layout.footer;
        let start = usize_range(footer.index_range()).start + self.blocks.len() * PREFIX_BYTES;
        start..(start + INDEX_ENTRY_BYTES).min(self.bytes.len())
    }

    /// What the first block holds is found before the index is resident: there machines say what goes for the whole file.
    pub(super) fn find_in_front(&self, key: &[u8]) -> Result<Option<&[u8]>, SnapshotError> {
        if self.has_section(Section::Index) || !self.blocks.has(0) {
            return Ok(None);
        }
        let Some(place) = self.first_place()? else { return Ok(None) };
        let block = Block::decode(&self.bytes[place.range()], &place.entry, Trust::CheckedBefore);
        let found = block.and_then(|block| block.find(key, key_hash(key)));
        Ok(found.map_err(|damage| damage.of(&self.path))?.map(|item| item.value))
    }
}

fn view<'a>(footer: &Footer, file: &'a [u8]) -> IndexView<'a> {
    let bytes = &file[usize_range(footer.index_range())];
    IndexView::new(bytes, footer).expect("the footer's offsets were proven")
}

/// What a file says about all of its blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Section {
    /// Where each is, and with which key it begins.
    Index,
    /// Which keys are not in it.
    Filters,
}

/// Where a section is and what it must be, for any thread.
#[derive(Clone, Copy, Debug)]
pub struct SectionPlace {
    section: Section,
    footer: Footer,
}

impl SectionPlace {
    /// Where it is in the file.
    pub fn range(&self) -> Range<usize> {
        usize_range(match self.section {
            Section::Index => self.footer.index_range(),
            Section::Filters => self.footer.filter_range(),
        })
    }

    /// Checks it; `file` are the bytes of the whole file.
    ///
    /// # Errors
    ///
    /// `Corrupt`.
    pub fn check(&self, file: &[u8], path: &Path) -> Result<(), SnapshotError> {
        let checked = match self.section {
            Section::Index => view(&self.footer, file).check(&self.footer),
            Section::Filters => self.footer.check_filters(&file[self.range()]),
        };
        checked.map_err(|damage| damage.of(path))
    }
}

//! The index and the filters of a file: large where the file is, so a start does not wait for them. Who looks up a key waits for the
//! index. Filters only save reads: they may come later.

use std::ops::{Deref, Range};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use super::Reader;
use super::{Access, SortedFile, usize_range};
use crate::error::{Damage, SnapshotError};
use crate::file::filter::FilterBlock;
use crate::file::hash::key_hash;
use crate::file::index::IndexView;
use crate::file::places::BlockPlace;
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

    /// A section was loaded and verified, and perhaps copied.
    pub fn set_section_resident(&self, section: Section, copy: Option<Box<[u8]>>) {
        self.sections_checked[section as usize].store(true, Relaxed);
        copy.into_iter().for_each(|copy| _ = self.section_copies[section as usize].set(copy));
    }

    /// The size of the copies of its sections.
    pub(crate) fn copied_bytes(&self) -> u64 {
        self.section_copies.iter().filter_map(|copy| Some(copy.get()?.len() as u64)).sum()
    }

    #[inline]
    fn section_bytes(&self, section: Section) -> &[u8] {
        match self.section_copies[section as usize].get() {
            Some(copy) => copy,
            None => &self.bytes[self.section(section).range()],
        }
    }

    /// Whether a section is resident. Without the index no block is but for the first, and who looks for another brings it first.
    pub fn has_section(&self, section: Section) -> bool {
        self.sections_checked[section as usize].load(Relaxed)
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
                self.sections_checked[section as usize].fetch_or(access == Access::Wait, Relaxed);
            }
        }
        Ok(view(&self.layout.footer, self.section_bytes(Section::Index)))
    }

    /// None: they are not resident. They are optional: without them a lookup may read one block too many.
    pub(super) fn filters(&self) -> Option<&[u8]> {
        self.has_section(Section::Filters).then(|| self.filter_bytes())
    }

    /// The part of the filters that tells whether the file may hold a key. `None`: only a search of the index can tell.
    #[inline]
    pub(crate) fn filter_of_key(&self, key: &[u8], hash: u64) -> Option<FilterBlock<'_>> {
        let filters = self.filters().filter(|_| self.has_section(Section::Index))?;
        view(&self.layout.footer, self.section_bytes(Section::Index)).filter_of_key(filters, key, hash)
    }

    /// The filters, sound or not.
    pub(super) fn filter_bytes(&self) -> &[u8] {
        self.section_bytes(Section::Filters)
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
        Ok(Some(BlockPlace { entry, is_key_block: false }))
    }

    /// Where [`SortedFile::first_place`] looks.
    pub fn first_entry_range(&self) -> Range<usize> {
        let footer = &self.layout.footer;
        let start = usize_range(footer.index_range()).start + self.blocks.len() * PREFIX_BYTES;
        start..(start + INDEX_ENTRY_BYTES).min(self.bytes.len())
    }

    /// What the first block holds is found before the index is resident: there machines say what goes for the whole file.
    pub(super) fn find_in_front<'a>(
        &'a self,
        key: &[u8],
        reader: Reader<'a>,
    ) -> Result<Option<&'a [u8]>, SnapshotError> {
        if self.has_section(Section::Index) || !self.blocks.has(0) {
            return Ok(None);
        }
        let Some(place) = self.first_place()? else { return Ok(None) };
        let found = self.block_at(0, &place.entry, reader)?.find(key, key_hash(key));
        Ok(found.map_err(|damage| damage.of(&self.path))?.map(|item| item.value))
    }
}

fn view<'a>(footer: &Footer, bytes: &'a [u8]) -> IndexView<'a> {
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
            Section::Index => view(&self.footer, &file[self.range()]).check(&self.footer),
            Section::Filters => self.footer.check_filters(&file[self.range()]),
        };
        checked.map_err(|damage| damage.of(path))
    }
}

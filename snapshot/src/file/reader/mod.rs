//! Reading a snapshot file in place: from a mapping, or from any other bytes.

mod back;
mod index;
mod waiting;

use std::borrow::Cow;
use std::ops::{Deref, Range};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use crate::error::{Damage, SnapshotError};
use crate::file::block::{Block, Item, Items};
use crate::file::block_states::BlockStates;
use crate::file::block_states::Decompressed;
use crate::file::compression;
use crate::file::hash::key_hash;
use crate::file::layout::{Layout, Summary, check_file_bytes, decode_footer, decode_header};
use crate::file::order::OrderCheck;
use crate::file::pins::Pins;
use crate::file::places::{BlockPlace, PageCheck, charge_of};
use crate::format::file::{FOOTER_BYTES, IndexEntry};
use crate::format::manifest::FileReference;

pub use self::back::FileItemsBack;
pub use self::index::Section;
pub use self::waiting::FileReader;

/// A snapshot file whose bytes are in the address space: a [`Map`](crate::Map), or bytes in memory.
///
/// Each block's checksum is verified when it is first read. Reading touches the pages it needs: on a mapping of a
/// file that is not resident this blocks the thread. So the file knows which blocks are resident: were loaded and
/// found sound. A shard reads those and no others.
pub struct SortedFile<B> {
    bytes: B,
    path: PathBuf,
    layout: Layout,
    /// By [`Section`].
    sections_checked: [AtomicBool; 2],
    /// The sections in memory that the system cannot take back.
    section_copies: [OnceLock<Box<[u8]>>; 2],
    pub(crate) blocks: BlockStates,
    pub(crate) pages: PageCheck<B>,
}

/// What a lookup does at a block that is not resident.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// Reads and verifies it, however long that takes. A raw block is resident then.
    Wait,
    /// Stops, and says which block: [`SnapshotError::NotResident`].
    Resident,
    /// Reads and verifies it, and forgets that it did.
    Peek,
}

/// A reader's way to blocks, and its hold on them.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub access: Access,
    pub pins: &'a Pins,
}

/// What a walk needs of each item.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Values,
    /// What the key blocks have, if the file has any.
    Briefs,
}

impl<B: Deref<Target = [u8]>> SortedFile<B> {
    /// Checks header, footer and meta, in a time that does not depend on the size of the file. `path` is for the
    /// errors.
    ///
    /// # Errors
    ///
    /// `Corrupt`.
    pub fn open(bytes: B, path: &Path) -> Result<SortedFile<B>, SnapshotError> {
        let layout = decode_layout(&bytes).map_err(|damage| damage.of(path))?;
        let blocks = usize::try_from(layout.footer.blocks).expect("fewer than the bytes resident");
        let blocks = BlockStates::new(blocks);
        Ok(SortedFile {
            bytes,
            path: path.to_path_buf(),
            layout,
            sections_checked: Default::default(),
            section_copies: Default::default(),
            blocks,
            pages: PageCheck::new(|_, _| true),
        })
    }

    /// What the file says about itself.
    pub fn summary(&self) -> &Summary {
        &self.layout.summary
    }

    /// Its bytes.
    pub fn bytes(&self) -> &B {
        &self.bytes
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that this is the file a manifest names.
    ///
    /// # Errors
    ///
    /// `Mismatch`.
    pub fn expect(&self, reference: &FileReference) -> Result<(), SnapshotError> {
        expect(&self.layout.summary, reference, &self.path)
    }

    /// The value of the first item with this key. It is for files that have most keys asked for, where filters cost more than they save.
    ///
    /// # Errors
    ///
    /// `Corrupt`, for the index or a block that the search came by; `NotResident`, if that is asked for.
    pub(crate) fn get_by<'a>(
        &'a self,
        key: &[u8],
        reader: Reader<'a>,
    ) -> Result<Option<&'a [u8]>, SnapshotError> {
        match self.find_in_front(key, reader)? {
            None => self.find(key, self.index_by(reader.access)?.candidates(key), reader),
            found => Ok(found),
        }
    }

    /// The same for files that lack most keys. It asks the filter of each block first, and looks at one block in a hundred in vain.
    ///
    /// # Errors
    ///
    /// As for [`SortedFile::get_by`].
    pub(crate) fn get_filtered_by<'a>(
        &'a self,
        key: &[u8],
        reader: Reader<'a>,
    ) -> Result<Option<&'a [u8]>, SnapshotError> {
        if let Some(found) = self.find_in_front(key, reader)? {
            return Ok(Some(found));
        }
        let (index, filters, hash) = (self.index_by(reader.access)?, self.filters(), key_hash(key));
        let may_hold = |number: &usize| filters.is_none_or(|filters| index.may_hold(filters, *number, hash));
        self.find(key, index.candidates(key).filter(may_hold), reader)
    }

    /// Whether its filters let a key pass. False while they are not resident.
    pub(crate) fn passes_filter(&self, key: &[u8]) -> bool {
        let (Ok(index), Some(filters)) = (self.index_by(Access::Resident), self.filters()) else {
            return false;
        };
        index.candidates(key).any(|number| index.may_hold(filters, number, key_hash(key)))
    }

    fn find<'a>(
        &'a self,
        key: &[u8],
        candidates: impl Iterator<Item = usize>,
        reader: Reader<'a>,
    ) -> Result<Option<&'a [u8]>, SnapshotError> {
        let hash = key_hash(key);
        for number in candidates {
            // A block that is not resident costs more than its filter.
            if !self.blocks.has(number)
                && let Some(filters) = self.filters()
                && !self.index_by(reader.access)?.may_hold(filters, number, hash)
            {
                continue;
            }
            let found =
                self.block(number, reader)?.find(key, hash).map_err(|damage| damage.of(&self.path))?;
            if let Some(item) = found {
                return Ok(Some(item.value));
            }
        }
        Ok(None)
    }

    pub(crate) fn has_key_blocks(&self) -> bool {
        self.layout.footer.key_blocks > 0
    }

    /// All items with a key of at least `key`, in order.
    pub(crate) fn items_from_by<'a>(
        &'a self,
        key: &[u8],
        detail: Detail,
        reader: Reader<'a>,
    ) -> Result<FileItems<'a, B>, SnapshotError> {
        let index = self.index_by(reader.access)?;
        let mut blocks = if detail == Detail::Briefs && self.has_key_blocks() {
            runtime::mark!("store.reads_key_blocks");
            index.len() + index.of_key_blocks().lower_bound(key)..index.all_len()
        } else {
            index.lower_bound(key)..index.len()
        };
        let seek = |first| self.block(first, reader)?.items_from(key).map_err(|damage| damage.of(&self.path));
        Ok(FileItems { run: self, items: blocks.next().map(seek).transpose()?, blocks, reader })
    }

    /// Checks the next blocks, of about `bytes_max`: their checksums, each item's shape, the order of the keys and what `check`
    /// says; at the end also the counts. Answers whether more is left. The raw blocks that have passed are resident.
    ///
    /// # Errors
    ///
    /// `Corrupt`, at the first damage found; `Item`, with what `check` said.
    pub fn check_some(
        &self,
        pass: &mut CheckPass,
        bytes_max: usize,
        mut check: impl FnMut(Item<'_>) -> Result<(), String>,
    ) -> Result<bool, SnapshotError> {
        let damaged = |damage: Damage| damage.of(&self.path);
        let (index, filters) = (self.index()?, self.filter_bytes());
        let mut bytes = 0;
        while pass.next_block < index.all_len() {
            if bytes >= bytes_max {
                return Ok(true);
            }
            let number = pass.next_block;
            let entry = index.entry(number);
            let raw = compression::read(&self.bytes[block_range(&entry)], &entry).map_err(damaged)?;
            let block = Block::decode(&raw, &entry).map_err(damaged)?;
            let summary = &self.layout.summary;
            pass.order.block(summary, &entry, &index, number, filters, &block).map_err(damaged)?;
            for item in block.items().take_while(|_| number < index.len()) {
                check(item.map_err(damaged)?)
                    .map_err(|reason| SnapshotError::Item { path: self.path.clone(), reason })?;
            }
            bytes += raw.len();
            // The first block has the head, which a machine reads at once.
            if !entry.is_compressed() || number == 0 {
                self.blocks.set(number, charge_of(&entry), entry.is_compressed().then(|| raw[..].into()));
            }
            pass.next_block += 1;
        }
        pass.order.end(&self.layout.summary).map_err(damaged)?;
        Ok(false)
    }

    /// Where the bytes are that the next call of [`SortedFile::check_some`] with `bytes_max` reads, for whoever brings them to memory
    /// before; the first time also the index and the filters.
    ///
    /// # Errors
    ///
    /// `Corrupt`, for the index.
    pub fn next_checked(&self, pass: &CheckPass, bytes_max: usize) -> Result<Range<usize>, SnapshotError> {
        let index = self.index()?;
        let mut range = None;
        for number in pass.next_block..index.all_len() {
            let block = block_range(&index.entry(number));
            let range = range.get_or_insert(block.start..block.start);
            if range.len() >= bytes_max {
                break;
            }
            range.end = block.end;
        }
        Ok(range.unwrap_or(0..0))
    }

    /// Block `number`, for the loader. None: there is no such block.
    ///
    /// # Errors
    ///
    /// `Corrupt`, for the index.
    pub fn place(&self, number: usize) -> Result<Option<BlockPlace>, SnapshotError> {
        let index = self.index()?;
        Ok((number < index.all_len())
            .then(|| BlockPlace { entry: index.entry(number), is_key_block: number >= index.len() }))
    }

    /// About how many bytes the keys from `from` up to `to` take; 0 while the index is not resident.
    pub(crate) fn bytes_between(&self, from: &[u8], to: Option<&[u8]>) -> u64 {
        let Ok(index) = self.index_by(Access::Resident) else { return 0 };
        let offset = |key: Option<&[u8]>| match key.map(|key| index.below(key)).or(Some(index.len())) {
            Some(block) if block < index.all_len() => index.entry(block).block_offset,
            _ => self.layout.footer.index_offset,
        };
        offset(to).saturating_sub(offset(Some(from)))
    }

    /// The first keys of at most `count` blocks, evenly spaced; none while the index is not resident.
    pub(crate) fn first_keys(&self, count: usize) -> Vec<&[u8]> {
        let Ok(index) = self.index_by(Access::Resident) else { return Vec::new() };
        (0..index.len()).step_by(index.len().div_ceil(count).max(1)).map(|number| index.key(number)).collect()
    }

    /// Block `number`, whose place this is, was loaded and verified.
    pub(crate) fn set_resident(&self, number: usize, place: &BlockPlace, block: Decompressed) {
        self.blocks.set(number, charge_of(&place.entry), block);
    }

    fn block<'a>(&'a self, number: usize, reader: Reader<'a>) -> Result<Block<'a>, SnapshotError> {
        self.block_at(number, &self.index_by(reader.access)?.entry(number), reader)
    }

    fn block_at<'a>(
        &'a self,
        number: usize,
        entry: &IndexEntry,
        Reader { access, pins }: Reader<'a>,
    ) -> Result<Block<'a>, SnapshotError> {
        let (stored, id) = (&self.bytes[block_range(entry)], (self.bytes.as_ptr().addr(), number));
        let is_resident =
            access != Access::Peek && self.blocks.use_block(number, || self.check_pages(number, entry));
        let known = match entry.is_compressed() {
            false => is_resident.then_some(stored),
            true => pins.get(id).or_else(|| Some(pins.share(id, self.blocks.decompressed(number)?))),
        };
        let raw = match known {
            Some(raw) => raw,
            None if access == Access::Resident => return Err(SnapshotError::NotResident { block: number }),
            None => match compression::read(stored, entry).map_err(|damage| damage.of(&self.path))? {
                Cow::Owned(raw) => pins.own(id, &raw, &self.path),
                Cow::Borrowed(raw) if access == Access::Peek => raw,
                Cow::Borrowed(raw) => {
                    self.blocks.set(number, charge_of(entry), None);
                    raw
                }
            },
        };
        Block::decode(raw, entry).map_err(|damage| damage.of(&self.path))
    }
}

/// How far a check of a whole file is.
#[derive(Default)]
pub struct CheckPass {
    next_block: usize,
    order: OrderCheck,
}

/// The items of a [`SortedFile`]. Ends after the first error.
pub struct FileItems<'a, B> {
    run: &'a SortedFile<B>,
    /// The blocks behind that of `items`.
    blocks: Range<usize>,
    items: Option<Items<'a>>,
    reader: Reader<'a>,
}

impl<'a, B: Deref<Target = [u8]>> FileItems<'a, B> {
    fn advance(&mut self) -> Result<Option<Item<'a>>, SnapshotError> {
        loop {
            if let Some(item) = self.items.as_mut().and_then(Iterator::next) {
                return item.map(Some).map_err(|damage| damage.of(&self.run.path));
            }
            let Some(number) = self.blocks.next() else { return Ok(None) };
            let (items, index) =
                (self.run.block(number, self.reader)?.items(), self.run.index_by(self.reader.access)?);
            if items
                .clone()
                .next()
                .is_some_and(|first| first.is_ok_and(|first| first.key != index.key(number)))
            {
                return Err(Damage::new(
                    index.entry(number).block_offset,
                    "a block starts with another key than the index says",
                )
                .of(&self.run.path));
            }
            self.items = Some(items);
        }
    }
}

impl<'a, B: Deref<Target = [u8]>> Iterator for FileItems<'a, B> {
    type Item = Result<Item<'a>, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let item = self.advance();
        if !matches!(item, Ok(Some(_))) {
            (self.blocks, self.items) = (0..0, None);
        }
        item.transpose()
    }
}

fn decode_layout(bytes: &[u8]) -> Result<Layout, Damage> {
    let file_bytes = bytes.len() as u64;
    check_file_bytes(file_bytes)?;
    let header = decode_header(bytes)?;
    let footer = decode_footer(&bytes[bytes.len() - FOOTER_BYTES..], file_bytes)?;
    let meta = footer.meta_offset..footer.meta_offset + footer.meta_bytes;
    Layout::decode(header, footer, &bytes[usize_range(meta)])
}

pub(crate) fn expect(summary: &Summary, reference: &FileReference, path: &Path) -> Result<(), SnapshotError> {
    let FileReference { name, bytes, checksum, .. } = reference;
    let fields = [
        ("the group", summary.group.to_string(), name.group.to_string()),
        ("the entry", summary.id.to_string(), name.id.to_string()),
        ("the size", summary.file_bytes.to_string(), bytes.to_string()),
        ("the checksum", format!("{:08x}", summary.checksum), format!("{checksum:08x}")),
    ];
    let wrong = fields.into_iter().find(|(_, found, expected)| found != expected);
    wrong.map_or(Ok(()), |(field, found, expected)| {
        Err(SnapshotError::Mismatch { path: path.to_path_buf(), field, found, expected })
    })
}

/// A range within bytes that are in memory.
pub(crate) fn usize_range(range: Range<u64>) -> Range<usize> {
    let at_hand = |offset| usize::try_from(offset).expect("within bytes in memory");
    at_hand(range.start)..at_hand(range.end)
}

pub(crate) fn block_range(entry: &IndexEntry) -> Range<usize> {
    usize_range(entry.block_offset..entry.block_offset + u64::from(entry.block_bytes))
}

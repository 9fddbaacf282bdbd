//! Reading a snapshot file through the disk seam, without blocking the thread.

mod verify;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};

use runtime::{Buffer, BufferMut, Disk, File};

use crate::begun::Begun;
use crate::error::{Damage, SnapshotError};
use crate::file::block::{Block, Item, Items};
use crate::file::compression;
use crate::file::index::IndexView;
use crate::file::layout::{Layout, Summary, check_file_bytes, decode_footer, decode_header};
use crate::file::reader::expect;
use crate::format::file::PAGE_BYTES;
use crate::format::file::{FOOTER_BYTES, HEADER_BYTES, IndexEntry};
use crate::format::manifest::FileReference;

/// What a pass over a file reads at once, unless a block is larger: others wait for the same disk, and for the thread while a piece
/// is verified.
const READ_BYTES: u64 = (PIECE_BYTES - 2 * PAGE_BYTES) as u64;
/// The memory of such a read, with the rest of its first and its last page.
const PIECE_BYTES: usize = 256 << 10;

/// What is read while what came before is gone through: eight reads, as beside a busy shard one takes a few of its turns, however small
/// it is.
const AHEAD_BYTES: u64 = 8 * READ_BYTES;

/// A *large* block has more bytes than this, and is read only when its turn has come. Otherwise a merge would
/// hold two of the longest values for each of its runs.
const USUAL_BLOCK_BYTES_MAX: usize = 1 << 20;

/// A sorted file that is read from front to back. What is read is verified.
pub struct FileStream<F> {
    file: F,
    path: PathBuf,
    layout: Layout,
    /// The index section, once it was needed; it stays in memory.
    index: Option<Buffer>,
}

impl<F: File> FileStream<F> {
    /// Opens a complete file and checks header, footer and meta, in a time that does not depend on its size.
    ///
    /// # Errors
    ///
    /// `Io`, or `Corrupt`.
    pub async fn open<D: Disk<File = F>>(disk: &D, path: &Path) -> Result<FileStream<F>, SnapshotError> {
        let file = disk.open(path).await.map_err(|error| SnapshotError::io(path, "open", error))?;
        FileStream::of_file(file, path).await
    }

    /// The same for a file that is open already.
    ///
    /// # Errors
    ///
    /// `Io`, or `Corrupt`.
    pub async fn of_file(file: F, path: &Path) -> Result<FileStream<F>, SnapshotError> {
        let file_bytes = file.file_bytes();
        let damaged = |damage: Damage| damage.of(path);
        check_file_bytes(file_bytes).map_err(damaged)?;
        let header = decode_header(&read(&file, path, 0, HEADER_BYTES as u64).await?).map_err(damaged)?;
        let footer = read(&file, path, file_bytes - FOOTER_BYTES as u64, FOOTER_BYTES as u64).await?;
        let footer = decode_footer(&footer, file_bytes).map_err(damaged)?;
        let meta = read(&file, path, footer.meta_offset, footer.meta_bytes).await?;
        let layout = Layout::decode(header, footer, &meta).map_err(damaged)?;
        Ok(FileStream { file, path: path.to_path_buf(), layout, index: None })
    }

    /// What the file says about itself.
    pub fn summary(&self) -> &Summary {
        &self.layout.summary
    }

    /// Checks that this is the file a manifest names.
    ///
    /// # Errors
    ///
    /// `Mismatch`.
    pub fn expect(&self, reference: &FileReference) -> Result<(), SnapshotError> {
        expect(&self.layout.summary, reference, &self.path)
    }

    /// All items, in order, from the first.
    ///
    /// # Errors
    ///
    /// `Io`, or `Corrupt` for the index.
    pub async fn scan(self) -> Result<Scan<F>, SnapshotError> {
        self.scan_from(b"").await
    }

    /// The same from the block on that may have `key`.
    pub(crate) async fn scan_from(mut self, key: &[u8]) -> Result<Scan<F>, SnapshotError> {
        self.load_index().await?;
        Ok(Scan {
            next_block: self.index().lower_bound(key),
            run: self,
            pieces: 0,
            ahead: VecDeque::new(),
            spare: Vec::new(),
        })
    }

    /// Opens the file that a manifest names, for a pass over all items.
    pub(crate) async fn scan_of<D: Disk<File = F>>(
        disk: &D,
        path: &Path,
        reference: &FileReference,
    ) -> Result<Scan<F>, SnapshotError> {
        let file = FileStream::open(disk, path).await?;
        file.expect(reference)?;
        file.scan().await
    }

    async fn load_index(&mut self) -> Result<(), SnapshotError> {
        if self.index.is_none() {
            let footer = &self.layout.footer;
            let bytes = self.read(footer.index_offset, footer.index_bytes).await?;
            let view = IndexView::new(&bytes, footer).expect("the footer's offsets were proven");
            view.check(footer).map_err(|damage| damage.of(&self.path))?;
            self.index = Some(bytes);
        }
        Ok(())
    }

    fn index(&self) -> IndexView<'_> {
        let bytes = self.index.as_ref().expect("the caller has loaded it");
        IndexView::new(bytes, &self.layout.footer).expect("checked when it was loaded")
    }

    /// Consecutive blocks that are read at once, from block `first` on: at least one, unless there is none.
    fn blocks_from(&self, first: usize) -> Vec<IndexEntry> {
        let index = self.index();
        let (mut entries, mut plain_bytes): (Vec<IndexEntry>, _) = (Vec::new(), 0);
        for number in first..index.len() {
            let entry = index.entry(number);
            let start = entries.first().unwrap_or(&entry).block_offset;
            plain_bytes += entry.plain_bytes() as u64;
            let fits = plain_bytes.max(end_of(&entry) - start) <= READ_BYTES;
            if !entries.is_empty() && !fits {
                break;
            }
            entries.push(entry);
        }
        entries
    }

    async fn read(&self, offset: u64, count: u64) -> Result<Buffer, SnapshotError> {
        read(&self.file, &self.path, offset, count).await
    }
}

fn end_of(entry: &IndexEntry) -> u64 {
    entry.block_offset + u64::from(entry.block_bytes)
}

/// Reads exactly `count` bytes.
async fn read<F: File>(file: &F, path: &Path, offset: u64, count: u64) -> Result<Buffer, SnapshotError> {
    read_into(file, path, (offset, count), BufferMut::zeroed(0)).await
}

async fn read_into<F: File>(
    file: &F,
    path: &Path,
    (offset, count): (u64, u64),
    memory: BufferMut,
) -> Result<Buffer, SnapshotError> {
    let cut_off = || Damage::new(offset, "the file is cut off").of(path);
    let count = usize::try_from(count).map_err(|_| cut_off())?;
    let bytes = file
        .read_into(offset, count, memory)
        .await
        .map_err(|error| SnapshotError::io(path, "read", error))?;
    if bytes.len() == count { Ok(bytes) } else { Err(cut_off()) }
}

/// A pass over all items of a file. While what was read is gone through, what follows is on its way.
pub struct Scan<F> {
    run: FileStream<F>,
    /// The first block that is neither read nor on its way.
    next_block: usize,
    /// The reads that were handed out. The read-ahead grows with them, since a pass may end early.
    pieces: u64,
    /// Blocks on their way, the first first.
    ahead: VecDeque<(Vec<IndexEntry>, Begun<'static, Buffer>)>,
    /// Memory of what was gone through, for the next reads.
    spare: Vec<BufferMut>,
}

impl<F: File> Scan<F> {
    /// What the file says about itself.
    pub fn summary(&self) -> &Summary {
        self.run.summary()
    }

    /// The next blocks, about a quarter of a megabyte; None behind the last. Nothing has to be awaited while their items
    /// are gone through.
    ///
    /// # Errors
    ///
    /// `Io`, or `Corrupt`. The pass is over then.
    pub async fn next(&mut self) -> Result<Option<Blocks>, SnapshotError> {
        self.begin_reads().await;
        let next = match self.ahead.pop_front() {
            None => self.begin().await,
            next => next,
        };
        let Some((entries, read)) = next else { return Ok(None) };
        let bytes = read.end().await?;
        self.begin_reads().await;
        self.pieces += 1;
        Blocks::read(bytes, entries, &self.run.path).map(Some).map_err(|damage| damage.of(&self.run.path))
    }

    /// The first key of the next blocks, if they are one large block.
    pub(crate) fn key_of_large(&self) -> Option<&[u8]> {
        (self.ahead.is_empty() && self.has_reached_large()).then(|| self.run.index().key(self.next_block))
    }

    fn has_reached_large(&self) -> bool {
        let index = self.run.index();
        self.next_block < index.len() && index.entry(self.next_block).plain_bytes() > USUAL_BLOCK_BYTES_MAX
    }

    /// These are gone through: their memory serves the next reads. No more comes back than was read.
    pub(crate) fn give_back(&mut self, blocks: Blocks) {
        if let Ok(memory) = blocks.bytes.try_unique()
            && memory.len() == PIECE_BYTES
        {
            self.spare.push(memory);
        }
    }

    async fn begin_reads(&mut self) {
        let bytes = |(entries, _): &(Vec<IndexEntry>, _)| {
            entries.iter().map(|one| one.plain_bytes() as u64).sum::<u64>()
        };
        while (self.ahead.is_empty()
            || self.ahead.iter().map(bytes).sum::<u64>() < AHEAD_BYTES.min(self.pieces / 8 * READ_BYTES))
            && !self.has_reached_large()
            && let Some(read) = self.begin().await
        {
            self.ahead.push_back(read);
        }
    }

    async fn begin(&mut self) -> Option<(Vec<IndexEntry>, Begun<'static, Buffer>)> {
        let entries = self.run.blocks_from(self.next_block);
        let (start, end) = (entries.first()?.block_offset, end_of(entries.last()?));
        self.next_block += entries.len();
        let (file, path) = (self.run.file.clone(), self.run.path.clone());
        let memory = self.spare.pop().unwrap_or_else(|| {
            // A small file has one piece, whose memory is never used again.
            let is_small = end - start < READ_BYTES / 2;
            BufferMut::side_by_side(if is_small { 0 } else { PIECE_BYTES })
        });
        let read = async move { read_into(&file, &path, (start, end - start), memory).await };
        Some((entries, Begun::new(read).await))
    }
}

/// Consecutive data blocks in memory, whose checksums are verified.
pub struct Blocks {
    bytes: Buffer,
    /// All blocks in their raw form, if one is compressed.
    decompressed: Option<Vec<u8>>,
    path: PathBuf,
    blocks: Vec<(IndexEntry, Range<usize>)>,
}

impl Blocks {
    fn read(bytes: Buffer, entries: Vec<IndexEntry>, path: &Path) -> Result<Blocks, Damage> {
        let base = entries.first().map_or(0, |entry| entry.block_offset);
        let mut decompressed = entries
            .iter()
            .any(IndexEntry::is_compressed)
            .then(|| Vec::with_capacity(entries.iter().map(IndexEntry::plain_bytes).sum()));
        let mut blocks = Vec::with_capacity(entries.len());
        for entry in entries {
            let mut range =
                crate::file::reader::usize_range(entry.block_offset - base..end_of(&entry) - base);
            let block: Cow<'_, [u8]> = compression::read(&bytes[range.clone()], &entry)?;
            if let Some(all) = &mut decompressed {
                range = all.len()..all.len() + block.len();
                all.extend_from_slice(&block);
            }
            blocks.push((entry, range));
        }
        Ok(Blocks { bytes, decompressed, path: path.to_path_buf(), blocks })
    }

    fn blocks(&self) -> impl Iterator<Item = Result<Block<'_>, Damage>> {
        self.blocks.iter().map(|(entry, range)| Block::decode(&self.bytes()[range.clone()], entry))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.decompressed.as_deref().unwrap_or(&self.bytes)
    }

    /// Where an item of these blocks is in their bytes.
    pub(crate) fn place(&self, item: &Item<'_>) -> Place {
        let range = |part: &[u8]| {
            let start = part.as_ptr().addr() - self.bytes().as_ptr().addr();
            start..start + part.len()
        };
        Place { key: range(item.key), value: range(item.value) }
    }

    /// The items, in order. They end after the first error.
    ///
    /// Each step's error is `Corrupt`.
    pub fn items(&self) -> impl Iterator<Item = Result<Item<'_>, SnapshotError>> {
        let mut failed = false;
        let blocks = self.blocks().flat_map(|block| {
            let (items, damage): (Option<Items<'_>>, _) = match block {
                Ok(block) => (Some(block.items()), None),
                Err(damage) => (None, Some(Err(damage))),
            };
            items.into_iter().flatten().chain(damage)
        });
        blocks
            .take_while(move |item| !std::mem::replace(&mut failed, item.is_err()))
            .map(|item| item.map_err(|damage| damage.of(&self.path)))
    }
}

/// Where an item is in the memory of its blocks.
pub(crate) struct Place {
    pub(crate) key: Range<usize>,
    pub(crate) value: Range<usize>,
}

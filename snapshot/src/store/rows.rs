//! The lowest layer: what the group's checkpoint holds. All of it as rows in memory while that has room; else the
//! files, with some rows as a cache. Rows are never older than the files.

use foldhash::fast::SeedableRandomState;

use super::item::Item;
use super::memtable::{Memtable, Sought, Spot, bytes_of_saved};
use super::saved::{Found, Saved};
use crate::cache::lookups::NotYet;
use crate::format::tombstones::{RangeTombstones, Span, is_deleted};

/// Rows beside files get one part in so many of their memory. More made neither reads nor writes faster.
const PARTS_WITH_FILES: u64 = 4;

/// A fill ends after so many rounds without progress: the block cache cannot hold a block of each file. The next
/// checkpoint tries again.
const FILL_ROUNDS_MAX: u32 = 16;

/// The layer.
#[derive(Debug, Default)]
pub(super) struct Rows {
    /// Keys that exist. Without files: all that no layer above has.
    pub(super) table: Memtable,
    /// The files, unless the table is complete.
    pub(super) files: Option<Saved>,
    /// Ranges that were deleted, and that files may still have.
    pub(super) tombstones: RangeTombstones,
    /// The table is being filled from the files.
    fill: Option<Fill>,
    /// The segment that is evicted next.
    hand: usize,
    /// What a complete table may take.
    pub(super) bytes_max: u64,
}

/// How far the table is filled.
#[derive(Debug, Default)]
struct Fill {
    /// From this key on it lacks what the files have.
    from: Vec<u8>,
    /// Rounds in a row that came no further.
    rounds: u32,
}

impl Rows {
    pub(super) fn new(bytes_max: u64) -> Rows {
        Rows { bytes_max, ..Rows::default() }
    }

    /// Empties the layer, and answers its table.
    pub(super) fn clear(&mut self) -> Memtable {
        let table = self.table.take();
        *self = Rows { table: self.table.take(), ..Rows::new(self.bytes_max) };
        table
    }

    /// The value of a key that exists.
    #[inline]
    pub(super) fn get(&self, sought: &Sought<'_>) -> Result<Option<&[u8]>, NotYet> {
        if let Some(item) = self.table.get(sought) {
            return Ok(item.value());
        }
        let Some(files) = &self.files else { return Ok(None) };
        runtime::mark!("store.reads_files");
        Ok(self.live(sought.key, files.find(sought.key)?))
    }

    /// The same for a key without a row, from resident blocks. Nothing is loaded for it.
    pub(super) fn peek_at_files(&self, key: &[u8]) -> Result<Option<&[u8]>, NotYet> {
        let Some(files) = &self.files else { return Ok(None) };
        Ok(self.live(key, files.find_resident(key)?))
    }

    fn live<'a>(&self, key: &[u8], found: Found<'a>) -> Option<&'a [u8]> {
        let (value, file) = found?;
        (!is_deleted(value) && self.tombstones.hiding(key, file).is_none()).then_some(value)
    }

    /// The average size of an item in the files, for a key that is deleted without a look at it.
    pub(super) fn usual_item_bytes(&self) -> u64 {
        self.files.as_ref().map_or(0, |files| files.plain_bytes() / files.items().max(1))
    }

    /// About how many bytes of the files lie in `span` and are not in a deleted range yet.
    pub(super) fn visible_bytes(&self, span: Span<'_>) -> u64 {
        let files = self.files.iter().flat_map(|files| files.files_within(span));
        let visible = files.map(|open| {
            let deleted = self.tombstones.within(span).filter(|(_, index)| open.index() < *index);
            let hidden: u64 = deleted.map(|(span, _)| open.bytes_within(span)).sum();
            open.bytes_within(span).saturating_sub(hidden)
        });
        visible.sum()
    }

    /// Whether the table needs files once it has taken up `more_bytes`.
    pub(super) fn outgrows(&self, more_bytes: u64) -> bool {
        self.files.is_some() || self.table.bytes().saturating_add(more_bytes) > self.bytes_max
    }

    /// Takes an item that the checkpoint holds now.
    pub(super) fn lower(&mut self, spot: Spot, item: Item) {
        self.table.remove(&Sought { key: item.key(), spot });
        let has_room = self.files.is_none() || self.fill.is_some() || self.table.bytes() < self.limit_bytes();
        if item.is_live() && has_room {
            self.table.insert(spot, item);
        }
    }

    /// Whether nothing of a flushed table is to become a row.
    pub(super) fn passes_over(&self, table: &Memtable) -> bool {
        let is_unused = self.files.is_some() && self.fill.is_none() && self.table.is_empty();
        is_unused && table.bytes() / 2 > self.limit_bytes()
    }

    /// Reads from these files from now on, and fills the table from them if they fit. A table that `was_complete` has
    /// outgrown its memory.
    pub(super) fn set_files(&mut self, files: Saved, was_complete: bool) {
        let has_room = bytes_of_saved(files.items(), files.plain_bytes()) <= self.bytes_max;
        self.fill = (has_room && !was_complete).then(|| self.fill.take().unwrap_or_default());
        self.files = Some(files);
    }

    /// Has it keep flushed items as a table does that is being filled.
    pub(super) fn set_filling(&mut self, is_filling: bool) {
        self.fill = is_filling.then(Fill::default);
    }

    pub(super) fn is_filling(&self) -> bool {
        self.fill.is_some()
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.files.is_some() && self.table.bytes() > self.limit_bytes()
    }

    fn limit_bytes(&self) -> u64 {
        if self.fill.is_some() { self.bytes_max } else { self.bytes_max / PARTS_WITH_FILES }
    }

    /// Evicts some rows of a table that is too large.
    pub(super) fn evict(&mut self) {
        runtime::mark!("store.rows_evicted");
        self.fill = None;
        self.table.evict_segment(&mut self.hand);
        self.files.take_if(|_| runtime::mutant!("store.evicted_rows_are_lost"));
    }

    /// Fills about `budget_bytes` of the table. Once it is complete the files are closed.
    pub(super) fn fill(&mut self, hashes: &SeedableRandomState, budget_bytes: usize) {
        let (Some(files), Some(Fill { from, rounds })) = (self.files.clone(), self.fill.take()) else {
            return;
        };
        match files.at_hand(|| self.add_from(&files, hashes, &from, budget_bytes)) {
            Ok(None) | Err(None) => {
                runtime::mark!("store.rows_complete");
                self.files = None;
            }
            Err(_) if runtime::mutant!("store.fill_ends_at_a_gap") => self.files = None,
            Err(Some(next)) if next == from && rounds == FILL_ROUNDS_MAX => {
                runtime::mark!("store.fill_given_up")
            }
            Ok(Some(next)) | Err(Some(next)) => {
                self.fill = Some(Fill { rounds: if next == from { rounds + 1 } else { 0 }, from: next });
            }
        }
    }

    /// Completes the table at once, and waits for the disk.
    pub(super) fn fill_whole(&mut self, hashes: &SeedableRandomState) {
        self.fill = None;
        if let Some(files) = self.files.take() {
            self.add_from(&files, hashes, b"", usize::MAX);
        }
    }

    /// Adds about `budget_bytes` of the files' keys. Answers where to go on, unless that was all.
    fn add_from(
        &mut self,
        files: &Saved,
        hashes: &SeedableRandomState,
        from: &[u8],
        budget_bytes: usize,
    ) -> Option<Vec<u8>> {
        let (mut bytes, mut last) = (0, from);
        for entry in files.walk(from, Some(&self.tombstones)).entries() {
            let Ok((key, value)) = entry else { return Some(last.to_vec()) };
            if bytes > budget_bytes {
                return Some(key.to_vec());
            }
            (bytes, last) = (bytes + key.len() + value.len(), key);
            let sought = Sought::new(hashes, key);
            if !is_deleted(value) && self.table.get(&sought).is_none() {
                self.table.insert(sought.spot, sought.item(Some((value, b""))));
            }
        }
        None
    }
}

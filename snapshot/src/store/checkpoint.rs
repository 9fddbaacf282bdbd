//! How a store follows its checkpoints: it opens one, hands its memtable to the next flush, and tidies up afterwards.

use std::sync::Arc;

use super::image::Image;
use super::layers::{Immutable, Store};
use super::memtable::Sought;
use super::saved::Saved;
use super::sealed::Sealed;
use crate::compaction::policy::OLDEST_PARTS;
use crate::format::tombstones::{RangeTombstones, is_deleted};
use crate::machine::frozen::{Frozen, Progress};

/// The background work that a state has left, from the least urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Maintenance {
    /// None.
    Done,
    /// It only makes later answers better.
    CanWait,
    /// It frees memory, and the next flush waits for it.
    Due,
}

impl Store {
    /// Whether nothing was opened, restored or flushed yet.
    pub fn is_fresh(&self) -> bool {
        self.is_fresh
    }

    /// Begins a fresh store with a checkpoint's files, and the [range tombstones](Self::range_tombstones) of that time.
    pub fn open(&mut self, files: Saved, tombstones: RangeTombstones) {
        (self.is_fresh, self.is_whole) = (false, false);
        if !runtime::mutant!("store.open_forgets_deleted_ranges") {
            self.rows.tombstones = tombstones;
        }
        self.prune_tombstones(&files);
        self.saved_ranges = Arc::new(self.rows.tombstones.clone());
        self.rows.set_files(files, false);
    }

    /// Takes back one entry of a checkpoint, in place of opening its files.
    pub fn restore(&mut self, key: &[u8], value: &[u8]) {
        (self.is_fresh, self.is_whole) = (false, false);
        let value = (!is_deleted(value)).then_some((value, &b""[..]));
        let sought = Sought::new(&self.hashes, key);
        self.rows.lower(sought.spot, sought.item(value));
    }

    /// Takes back the range tombstones of a file's head, before the [entries](Self::restore) of that file and after those of the older ones.
    pub fn restore_ranges(&mut self, tombstones: &RangeTombstones) {
        self.saved_ranges = Arc::new(tombstones.clone());
        let known = self.rows.tombstones.newest();
        for (span, index) in tombstones.iter().filter(|(_, index)| *index > known) {
            self.delete_span(span, index);
        }
    }

    /// The deleted ranges. A machine that deletes ranges writes them into its head before each flush.
    pub fn range_tombstones(&self) -> &RangeTombstones {
        &self.rows.tombstones
    }

    /// Those of its checkpoint. A compaction may apply no later one, as a start replays the log from there.
    pub fn saved_ranges(&self) -> Arc<RangeTombstones> {
        runtime::mutant!("compaction.forgets_ranges" => return Arc::default());
        Arc::clone(&self.saved_ranges)
    }

    /// Whether it has the files of its checkpoint open.
    pub fn reads_files(&self) -> bool {
        self.rows.files.is_some()
    }

    /// Reads from these files, which a compaction has made of the same checkpoint.
    pub fn follow_compaction(&mut self, files: Saved) {
        if self.reads_files() {
            self.prune_tombstones(&files);
            self.rows.set_files(files, false);
        }
    }

    /// Makes the memtable immutable, and answers its image for a flush.
    ///
    /// # Panics
    /// If the image before is still read.
    pub fn begin_flush(&mut self) -> Box<dyn Frozen> {
        self.settle();
        assert!(self.immutable.is_none(), "a second image was asked for before the first was dropped");
        self.is_fresh = false;
        // With sealed tables the immutable memtable is empty, and only keeps the facts of the flush.
        let sealed = self.seal().map(|(sealed, _)| sealed.begin_flush());
        let table = Arc::new(self.memtable.take());
        let (is_whole, has_tombstones) =
            (std::mem::take(&mut self.is_whole), std::mem::take(&mut self.has_tombstones));
        let tombstones = Arc::new(self.rows.tombstones.clone());
        let hidden_bytes = std::mem::take(&mut self.hidden_bytes);
        let index = tombstones.newest();
        self.flushing_ranges = Some(Arc::clone(&tombstones));
        self.immutable = Some(Immutable {
            table: Arc::clone(&table),
            index,
            is_whole,
            has_tombstones,
            hidden_bytes,
            is_kept: None,
            spared_slices: 0,
        });
        let tables = sealed.unwrap_or_else(|| vec![Sealed { table, index }]);
        let bytes =
            tables.iter().map(|sealed| sealed.table.saved_bytes()).sum::<u64>() + self.reclaimed_bytes();
        Box::new(Image::new(tables, tombstones, bytes, is_whole))
    }

    /// About how many bytes of the checkpoint's files were deleted or replaced since the last flush began.
    /// `u64::MAX`: all of them.
    pub fn hidden_bytes(&self) -> u64 {
        if self.is_whole { u64::MAX } else { self.hidden_bytes }
    }

    /// The bytes of all files, once deleted ranges are so much of them that all are to be merged; else 0.
    fn reclaimed_bytes(&self) -> u64 {
        let Some(files) = &self.rows.files else { return 0 };
        let hidden = self.rows.tombstones.iter().flat_map(|(span, index)| {
            files
                .files_within(span)
                .filter(move |open| open.index() < index)
                .map(move |open| open.bytes_within(span))
        });
        if hidden.sum::<u64>() >= files.plain_bytes() / OLDEST_PARTS { files.plain_bytes() } else { 0 }
    }

    /// Whether it reads from files: when it is fresh, and when the flush under way makes more rows than fit.
    pub fn wants_files(&self) -> bool {
        self.sealed.is_some()
            || self.immutable.as_ref().is_none_or(|immutable| self.rows.outgrows(immutable.table.bytes()))
    }

    /// The flush has ended: it is the checkpoint now, or it failed.
    pub fn flushed(&mut self, is_kept: bool) {
        self.sealed.iter_mut().filter(|_| !is_kept).for_each(|sealed| sealed.flushing = 0);
        if let Some(ranges) = self.flushing_ranges.take().filter(|_| is_kept) {
            self.saved_ranges = ranges;
        }
        if let Some(immutable) = self.immutable.as_mut().filter(|immutable| immutable.is_kept.is_none()) {
            immutable.is_kept = Some(is_kept);
            self.is_whole |= immutable.is_whole && !is_kept;
            self.has_tombstones |= immutable.has_tombstones && !is_kept;
            self.hidden_bytes += if is_kept { 0 } else { immutable.hidden_bytes };
        }
    }

    /// The files of the flush that was just kept, if they were [wanted](Self::wants_files). A store that was cleared
    /// meanwhile has no use for them.
    pub fn replace_files(&mut self, files: Saved) {
        if !self.is_whole {
            self.sealed.iter_mut().for_each(|sealed| sealed.retire_flushed());
            self.prune_tombstones(&files);
            if self.wants_files() {
                self.rows.set_files(files, self.rows.files.is_none());
            }
        }
    }

    /// Drops the range tombstones of a checkpoint that hide no key of its files.
    fn prune_tombstones(&mut self, files: &Saved) {
        let newest = files.id().unwrap_or_default().index;
        let is_early = runtime::mutant!("store.range_tombstone_dropped_early");
        self.rows.tombstones.prune(|span, index| {
            index > newest || !is_early && files.files_within(span).any(|open| open.index() < index)
        });
    }

    /// A file of the checkpoint is lost: all keys move into the memtable, and the next image is the whole state.
    pub fn forget_checkpoint(&mut self) {
        self.settle();
        self.rows.fill_whole(&self.hashes);
        self.lower_sealed();
        while !self.memtable.is_empty() {
            self.memtable.pop_segment().into_iter().for_each(|(spot, item)| self.rows.lower(spot, item));
        }
        self.memtable = self.rows.clear();
        (self.is_whole, self.has_tombstones) = (true, false);
    }

    /// What [`maintain`](Self::maintain) has to do.
    pub fn maintenance(&self) -> Maintenance {
        let is_unread = self.cleared.as_ref().is_some_and(|table| Arc::strong_count(table) == 1)
            || self.sealed.as_ref().is_some_and(|sealed| sealed.has_garbage());
        if is_unread || !self.garbage.is_empty() || self.can_move() || self.rows.is_too_large() {
            Maintenance::Due
        } else if self.rows.is_filling() {
            Maintenance::CanWait
        } else {
            Maintenance::Done
        }
    }

    /// One slice of background work: a segment of items is freed, moved or evicted, or `budget_bytes` of rows are filled.
    pub fn maintain(&mut self, budget_bytes: usize) -> Progress {
        if let Some(table) = self.cleared.as_mut().and_then(Arc::get_mut) {
            self.garbage.extend(table.take_all());
            self.cleared = None;
        }
        self.sealed.iter_mut().for_each(|sealed| sealed.collect(&mut self.garbage));
        if let Some(segment) = self.garbage.pop() {
            drop(segment);
        } else if let Some(Immutable { spared_slices: spared @ 1.., .. }) = &mut self.immutable {
            *spared -= 1;
        } else if self.can_move() {
            self.move_segment();
        } else if self.rows.is_too_large() {
            self.rows.evict();
        } else {
            self.rows.fill(&self.hashes, budget_bytes);
        }
        if self.maintenance() == Maintenance::Done { Progress::Done } else { Progress::More }
    }

    /// Dissolves the immutable memtable at once. A flush whose end was not told has failed.
    fn settle(&mut self) {
        self.flushed(false);
        while self.can_move() {
            self.move_segment();
        }
    }

    fn can_move(&self) -> bool {
        let immutable = self.immutable.as_ref();
        immutable
            .is_some_and(|immutable| immutable.is_kept.is_some() && Arc::strong_count(&immutable.table) == 1)
    }

    /// Moves a segment of the immutable memtable: down to the rows, or up again after a flush that failed.
    fn move_segment(&mut self) {
        let Store { immutable: Some(immutable), rows, garbage, .. } = self else { return };
        let table = Arc::get_mut(&mut immutable.table).expect("the flush has dropped its image");
        let is_kept = immutable.is_kept == Some(true);
        if is_kept && rows.passes_over(table) {
            garbage.extend(table.take_all());
        } else if is_kept
            && rows.table.is_empty()
            && !immutable.has_tombstones
            && rows.tombstones.bytes() == 0
        {
            table.forget_order();
            std::mem::swap(table, &mut rows.table);
        }
        self.move_items();
        self.immutable.take_if(|immutable| immutable.table.is_empty());
    }

    /// Moves the items of one segment, and returns their number.
    pub(super) fn move_items(&mut self) -> usize {
        let Store { immutable: Some(immutable), memtable, rows, .. } = self else { return 0 };
        let items =
            Arc::get_mut(&mut immutable.table).expect("the flush has dropped its image").pop_segment();
        let (count, is_kept) = (items.len(), immutable.is_kept == Some(true));
        for (spot, item) in items {
            if rows.tombstones.hiding(item.key(), immutable.index).is_some() {
                continue;
            }
            let sought = Sought { key: item.key(), spot };
            if memtable.get(&sought).is_some() {
                rows.table.remove(&sought); // no reader comes down to it
            } else if !is_kept {
                memtable.insert(spot, item);
            } else if !runtime::mutant!("store.flushed_items_dropped") {
                rows.lower(spot, item);
            }
        }
        count
    }
}

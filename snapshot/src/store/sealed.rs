//! Sealed memtables: those that [read snapshots](super::ReadSnapshot) and flushes share with their store.
//!
//! Each snapshot seals the memtable, so a store may get thousands of small ones in a second. Two things keep them few. The newest
//! takes writes again once no snapshot has it. Others are merged in tiers by copying, which the following writes pay for.

use std::ops::Range;
use std::sync::Arc;

use raft::Index;

use super::item::Item;
use super::layers::Store;
use super::memtable::{Memtable, Sought};
use super::segment::{ITEM_BYTES, Segment};
use crate::compaction::policy::tier_from;
use crate::format::tombstones::RangeTombstones;

/// This many items are moved or freed at once.
const FEW_ITEMS: usize = 2048;
/// Each written byte pays for copying this many. That is more than there are tiers, so merges keep up.
const COPIED_PER_BYTE: u64 = 12;

/// One sealed memtable.
#[derive(Clone, Debug)]
pub(super) struct Sealed {
    pub(super) table: Arc<Memtable>,
    /// Later range tombstones than this one hide its keys.
    pub(super) index: Index,
}

/// The newest item of a key in some tables, with the number of its table.
#[inline]
pub(super) fn find<'t>(
    tables: &'t [Sealed],
    tombstones: &RangeTombstones,
    sought: &Sought<'_>,
) -> Option<(usize, &'t Item)> {
    let found =
        tables.iter().enumerate().rev().find_map(|(at, one)| Some((at, one.table.get_shared(sought)?)));
    found.filter(|(at, _)| !tombstones.hide(sought.key, tables[*at].index))
}

/// The sealed memtables of a store.
#[derive(Debug, Default)]
pub(super) struct SealedTables {
    /// Oldest first.
    pub(super) tables: Vec<Sealed>,
    /// The flush under way has this many of the oldest.
    pub(super) flushing: usize,
    /// Each has newer tables than the one before, and only the last goes on.
    merges: Vec<TableMerge>,
    /// Large tables that only snapshots still read. The store frees them, since that would hold up a reader's thread.
    retired: Vec<Arc<Memtable>>,
    /// A copy of the store's range tombstones with the index of the newest, until they change.
    pub(super) tombstones: Option<(Arc<RangeTombstones>, Index)>,
}

#[derive(Debug)]
struct TableMerge {
    inputs: Range<usize>,
    /// The table that is being copied, and the place in it.
    next: (usize, (usize, usize)),
    output: Memtable,
}

impl SealedTables {
    /// The memory of the tables from number `first` on, with the copies in the making.
    pub(super) fn bytes_from(&self, first: usize) -> u64 {
        let tables = self.tables[first..].iter().map(|sealed| &*sealed.table);
        tables.chain(self.merges.iter().map(|merge| &merge.output)).map(Memtable::bytes).sum()
    }

    /// The first table that no flush or merge has.
    fn first_free(&self) -> usize {
        self.merges.last().map_or(self.flushing, |merge| merge.inputs.end)
    }

    fn plan_merge(&mut self) {
        let sizes =
            Vec::from_iter(self.tables[self.first_free()..].iter().rev().map(|sealed| sealed.table.bytes()));
        if let Some(tier) = (0..sizes.len()).find_map(|start| tier_from(&sizes, start)) {
            let inputs = self.tables.len() - tier.end..self.tables.len() - tier.start;
            self.merges.push(TableMerge {
                next: (inputs.start, (0, 0)),
                inputs,
                output: Memtable::default(),
            });
        }
    }

    fn retire(&mut self, tables: Range<usize>) {
        self.retired.extend(
            self.tables.drain(tables).map(|sealed| sealed.table).filter(|table| table.len() > FEW_ITEMS),
        );
    }

    /// Gives all tables to a flush.
    pub(super) fn begin_flush(&mut self) -> Vec<Sealed> {
        self.retired.extend(self.merges.drain(..).map(|merge| Arc::new(merge.output)));
        self.flushing = self.tables.len();
        self.tables.clone()
    }

    /// Takes out the tables of the flush, whose keys lower layers have now.
    pub(super) fn retire_flushed(&mut self) {
        let count = std::mem::take(&mut self.flushing);
        self.retire(0..count);
        for TableMerge { inputs, next, .. } in &mut self.merges {
            (*inputs, next.0) = (inputs.start - count..inputs.end - count, next.0 - count);
        }
        self.tombstones = None;
    }

    pub(super) fn has_garbage(&self) -> bool {
        self.retired.iter().any(|table| Arc::strong_count(table) == 1)
    }

    /// Adds the retired tables that no snapshot reads any more to `garbage`.
    pub(super) fn collect(&mut self, garbage: &mut Vec<Segment>) {
        self.retired
            .retain_mut(|table| Arc::get_mut(table).map(|table| garbage.extend(table.take_all())).is_none());
    }
}

impl Store {
    /// Lets a fresh store give [read snapshots](Store::read_snapshot).
    ///
    /// # Panics
    /// If it is not fresh, or may have rows: no other thread can read those.
    pub fn allow_snapshots(&mut self) {
        assert!(self.is_fresh && self.rows.bytes_max == 0, "only a fresh store without rows gives snapshots");
        self.sealed = Some(Box::default());
    }

    #[cfg(test)]
    pub(crate) fn sealed_count(&self) -> usize {
        self.sealed_tables().len()
    }

    /// Seals the memtable. Returns all sealed tables and the range tombstones, if the store allows snapshots.
    pub(super) fn seal(&mut self) -> Option<(&mut SealedTables, Arc<RangeTombstones>)> {
        let (sealed, own) = (self.sealed.as_deref_mut()?, &self.rows.tombstones);
        let (tombstones, index) =
            sealed.tombstones.get_or_insert_with(|| (Arc::new(own.clone()), own.newest())).clone();
        if !self.memtable.is_empty() {
            sealed.plan_merge();
            sealed.tables.push(Sealed { table: Arc::new(self.memtable.take()), index });
        }
        Some((sealed, tombstones))
    }

    /// Does the work on sealed memtables that a write of `items` with `bytes` owes. A long write's task may pause here.
    #[inline]
    pub fn tidy_sealed(&mut self, items: usize, bytes: usize) {
        if self.sealed.as_ref().is_some_and(|sealed| sealed.tables.len() > sealed.flushing) {
            while self.unseal().is_some() {}
            let mut credit = (bytes as u64 + items as u64 * ITEM_BYTES) * COPIED_PER_BYTE;
            while credit > 0
                && let Some(copied) = self.merge_item()
            {
                credit = credit.saturating_sub(copied);
                runtime::pulse::work(copied / ITEM_BYTES);
            }
        }
    }

    /// Makes the newest sealed table the memtable again, if it is not shared and that is little work.
    fn unseal(&mut self) -> Option<()> {
        let sealed = self.sealed.as_deref_mut().filter(|_| self.memtable.len() <= FEW_ITEMS)?;
        let (first, newest) = (sealed.first_free(), sealed.tombstones.as_ref()?.1);
        let last = sealed.tables[first..].last_mut().filter(|last| last.index >= newest)?;
        let newer = Arc::get_mut(&mut last.table)?;
        std::mem::swap(newer, &mut self.memtable);
        while !newer.is_empty() {
            newer.pop_segment().into_iter().for_each(|(spot, item)| self.memtable.absorb(spot, item));
        }
        sealed.tables.pop().map(drop)
    }

    /// One step of the newest merge. Returns the bytes that it has copied.
    fn merge_item(&mut self) -> Option<u64> {
        let sealed = self.sealed.as_deref_mut()?;
        let TableMerge { inputs, next: (number, place), output } = sealed.merges.last_mut()?;
        let (Sealed { table, index }, segment) = (&sealed.tables[*number], place.0);
        if let Some(item) = table.next_unsorted(place) {
            if !self.rows.tombstones.hide(item.key(), *index)
                || runtime::mutant!("sealed.merge_keeps_deleted_range")
            {
                output.absorb(Sought::new(&self.hashes, item.key()).spot, item.clone());
            }
            // Maintenance rests during a flush, so merges free as much as they copy.
            if place.0 > segment {
                self.garbage.truncate(self.garbage.len().saturating_sub(2));
            }
            return Some(ITEM_BYTES + item.len() as u64);
        }
        (*number, *place) = (*number + 1, (0, 0));
        if *number == inputs.end {
            let (merged, inputs) = (Sealed { table: Arc::new(output.take()), index: *index }, inputs.clone());
            sealed.merges.pop();
            sealed.retire(inputs.clone());
            if !merged.table.is_empty() {
                sealed.tables.insert(inputs.start, merged);
            }
            sealed.collect(&mut self.garbage);
            sealed.plan_merge();
        }
        Some(0)
    }

    /// Copies all sealed items down to the rows.
    pub(super) fn lower_sealed(&mut self) {
        let Some(sealed) = &mut self.sealed else { return };
        for Sealed { table, index } in sealed.begin_flush() {
            let mut place = (0, 0);
            while let Some(item) = table.next_unsorted(&mut place) {
                if !self.rows.tombstones.hide(item.key(), index) {
                    self.rows.lower(Sought::new(&self.hashes, item.key()).spot, item.clone());
                }
            }
        }
        sealed.retire_flushed();
    }
}

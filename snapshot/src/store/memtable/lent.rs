//! Partitions of a memtable on their way to another thread, and back.

use std::ops::Range;

use super::partition::Partition;
use super::{Memtable, PARTITIONS, Partitioning};

/// Some neighbouring partitions.
#[derive(Debug)]
pub(in crate::store) struct LentTable {
    first: usize,
    partitions: Vec<Partition>,
    partitioning: Partitioning,
    /// The items and the bytes of the whole memtable when it was lent, and with the borrower's changes.
    totals: [(usize, u64); 2],
}

impl Memtable {
    /// Takes some partitions out. Its totals still include them.
    pub(in crate::store) fn lend(&mut self, range: Range<usize>) -> LentTable {
        let partitioning = self.partitioning.expect("only a partitioned store lends");
        if self.place.is_none() {
            self.divide(partitioning.place);
        }
        LentTable {
            first: range.start,
            partitions: self.partitions[range].iter_mut().map(std::mem::take).collect(),
            partitioning,
            totals: [(self.len, self.bytes); 2],
        }
    }

    /// Sorts about `items` of the partitions that `lent` has, in a memtable that a flush is reading.
    pub(in crate::store) fn sort_ahead(&self, lent: &LentTable, mut items: usize) {
        for Partition { segments, .. } in self.partitions.iter().skip(lent.first).take(lent.partitions.len())
        {
            for segment in &segments[segments.partition_point(|segment| segment.is_sorted())..] {
                if items == 0 {
                    return;
                }
                items = items.saturating_sub(segment.order().len());
            }
        }
    }

    pub(in crate::store) fn take_back(&mut self, mut lent: LentTable) {
        let [before, after] = lent.totals;
        lent.swap(self);
        assert!(lent.partitions.iter().all(|own| own.segments.is_empty()), "a partition has one holder");
        (self.len, self.bytes) = (self.len + after.0 - before.0, self.bytes + after.1 - before.1);
    }
}

impl LentTable {
    /// Moves the partitions into a memtable whose others are empty.
    pub(in crate::store) fn open(&mut self) -> Memtable {
        let ((len, bytes), place) = (self.totals[0], Some(self.partitioning.place));
        let mut table = Memtable { len, bytes, place, ..Memtable::new(Some(self.partitioning)) };
        table.partitions.resize_with(PARTITIONS, Partition::default);
        self.swap(&mut table);
        table
    }

    /// Takes them out of that memtable again.
    pub(in crate::store) fn close(&mut self, table: &mut Memtable) {
        self.swap(table);
        assert!(
            table.partitions.iter().all(|other| other.segments.is_empty()),
            "a borrower writes only to its partitions"
        );
        self.totals[1] = (table.len, table.bytes);
    }

    fn swap(&mut self, table: &mut Memtable) {
        table.partitions[self.first..][..self.partitions.len()].swap_with_slice(&mut self.partitions);
    }
}

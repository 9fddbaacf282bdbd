//! A store lends some of its partitions to another thread, which works on them as a store of its own.
//!
//! Mutable data moves: the partitions of the memtable and of the rows. The files and a memtable that is being flushed are shared.

use std::ops::Range;
use std::sync::Arc;

use foldhash::fast::SeedableRandomState;

use super::layers::{Immutable, Store};
use super::memtable::LentTable;
use super::saved::Version;
use crate::cache::lookups::Lookups;
use crate::error::SnapshotError;
use crate::format::tombstones::RangeTombstones;

/// After borrowers have moved flushed items, the owner moves none for this many slices. The next loan usually comes before.
const SPARED_SLICES: u8 = 16;

/// Some partitions of a store. Until it has [all back](Store::take_back), the store must not be used.
#[derive(Debug)]
pub struct Loan {
    hashes: SeedableRandomState,
    memtable: LentTable,
    immutable: Option<Immutable>,
    /// The partitions of the immutable memtable, once its flush has ended.
    flushed: Option<LentTable>,
    rows: LentTable,
    rows_bytes_max: u64,
    is_filling: bool,
    tombstones: RangeTombstones,
    files: Option<Arc<Version>>,
    may_miss: bool,
    findings: Findings,
}

/// What a borrower adds to the facts of the whole store.
#[derive(Debug, Default)]
struct Findings {
    has_tombstones: bool,
    hidden_bytes: u64,
    has_moved: bool,
    hits: u64,
    damage: Option<SnapshotError>,
}

impl Store {
    /// Takes some partitions out.
    ///
    /// # Panics
    /// If it is not [partitioned](Store::partitioned).
    pub fn lend(&mut self, partitions: Range<usize>) -> Loan {
        // Once one loan shares the immutable memtable, all do.
        let movable = self.immutable.as_mut().filter(|immutable| immutable.is_kept.is_some());
        let flushed = movable
            .and_then(|immutable| Arc::get_mut(&mut immutable.table))
            .map(|table| table.lend(partitions.clone()));
        let for_borrower = |own: &Immutable| {
            if flushed.is_some() { Immutable { table: Arc::default(), ..*own } } else { own.clone() }
        };
        Loan {
            hashes: self.hashes.clone(),
            memtable: self.memtable.lend(partitions.clone()),
            immutable: self.immutable.as_ref().map(for_borrower),
            flushed,
            rows: self.rows.table.lend(partitions),
            rows_bytes_max: self.rows.bytes_max,
            is_filling: self.rows.is_filling(),
            tombstones: self.rows.tombstones.clone(),
            files: self.rows.files.as_ref().map(|files| files.version()),
            may_miss: self.rows.files.as_ref().is_some_and(|files| files.lookups.may_miss()),
            findings: Findings::default(),
        }
    }

    /// Puts lent partitions back.
    ///
    /// # Panics
    /// If it was changed meanwhile.
    pub fn take_back(&mut self, Loan { memtable, flushed, rows, findings, .. }: Loan) {
        self.memtable.take_back(memtable);
        self.rows.table.take_back(rows);
        if let Some((flushed, immutable)) = flushed.zip(self.immutable.as_mut()) {
            Arc::get_mut(&mut immutable.table).expect("no loan shares it").take_back(flushed);
            immutable.spared_slices =
                if findings.has_moved { SPARED_SLICES } else { immutable.spared_slices };
        }
        self.has_tombstones |= findings.has_tombstones;
        self.hidden_bytes += findings.hidden_bytes;
        if let Some(files) = &self.rows.files {
            files.lookups.add_hits(findings.hits);
            findings.damage.into_iter().for_each(|error| files.lookups.found_damage(error));
        }
    }
}

impl Loan {
    /// A store with these partitions for the calling thread, and its access to the files. Nobody loads the blocks that it misses.
    pub fn open(&mut self) -> (Store, Lookups) {
        let mut store = Store::new(self.rows_bytes_max);
        (store.hashes, store.memtable, store.immutable) =
            (self.hashes.clone(), self.memtable.open(), self.immutable.take());
        if let Some((flushed, immutable)) = self.flushed.as_mut().zip(store.immutable.as_mut()) {
            immutable.table = Arc::new(flushed.open());
        }
        (store.rows.table, store.rows.tombstones) = (self.rows.open(), std::mem::take(&mut self.tombstones));
        store.rows.set_filling(self.is_filling);
        store.rows.files = self.files.take().map(Version::reader);
        let lookups = store.rows.files.as_ref().map(|files| files.lookups.clone()).unwrap_or_default();
        lookups.set_may_miss(self.may_miss);
        (store, lookups)
    }

    /// Takes the partitions out of that store again. Before that it sorts about `flushed_items` for a running flush, or moves that many of a
    /// finished one to the rows.
    ///
    /// # Panics
    /// If the store has items of other partitions.
    pub fn close(&mut self, store: &mut Store, flushed_items: usize) {
        let mut moved = 0;
        if let Some(flushed) = &mut self.flushed {
            while moved < flushed_items
                && let count @ 1.. = store.move_items()
            {
                moved += count;
            }
            flushed.close(
                store
                    .immutable
                    .as_mut()
                    .and_then(|immutable| Arc::get_mut(&mut immutable.table))
                    .expect("it was made for this loan"),
            );
        } else if let Some(immutable) = &store.immutable {
            immutable.table.sort_ahead(&self.memtable, flushed_items);
        }
        self.memtable.close(&mut store.memtable);
        self.rows.close(&mut store.rows.table);
        let lookups = store.rows.files.as_ref().map(|files| &files.lookups);
        self.findings = Findings {
            has_tombstones: store.has_tombstones,
            hidden_bytes: store.hidden_bytes,
            has_moved: moved > 0,
            hits: lookups.map_or(0, |lookups| lookups.hits_and_misses().0),
            damage: lookups.and_then(Lookups::take_damage),
        };
    }
}

//! A store with its folder, loader and flushes, driven as a shard drives them.

use std::rc::Rc;

use testkit::disk::{SimDisk, block_on};

use super::{GROUP, id, open, spec};
use crate::{
    Attempts, CheckEntry, Flush, Load, Loader, Maintenance, NotYet, OpenMode, Pager, RangeTombstones,
    RestoreError, Saved, SnapshotError, Store,
};
use crate::{BuildSpec, Compaction, Encoding, FlushError, Form, Merges, Reach, Rest, Terms};

pub const REFUSED: &[u8] = b"refused";
const CHECK: CheckEntry =
    |_key, value| if value == REFUSED { Err(RestoreError::new("refused")) } else { Ok(()) };

pub struct Group {
    pub disk: SimDisk,
    pub loader: Loader<SimDisk>,
    pub store: Store,
    /// The last entry.
    pub index: u64,
    pub encoding: Encoding,
    /// What its flushes merge.
    pub reach: Reach,
    /// Those of the newest flush that was begun.
    tombstones: RangeTombstones,
    rows_bytes: u64,
    cache_bytes: u64,
}

impl Group {
    pub fn new(rows_bytes: u64, cache_bytes: u64) -> Group {
        let disk = SimDisk::new();
        let loader = Loader::new(open(&disk, &[]).0, Pager::Simulated, cache_bytes);
        Group {
            disk,
            loader,
            store: new_store(rows_bytes),
            index: 0,
            encoding: Encoding::Padded,
            reach: Reach::ALL,
            tombstones: RangeTombstones::default(),
            rows_bytes,
            cache_bytes,
        }
    }

    pub fn begin_flush(&mut self) -> Flush<SimDisk> {
        self.index += 1;
        self.tombstones = self.store.range_tombstones().clone();
        let slot = self.loader.folder.begin_build(GROUP, id(self.index)).unwrap();
        Flush::new(&self.loader, slot, self.store.begin_flush(), self.store.wants_files().then_some(CHECK))
            .merging(Merges::BySize, self.reach)
    }

    pub fn end_flush(&mut self, flush: Flush<SimDisk>, is_kept: bool) {
        let flushed =
            block_on(flush.run(BuildSpec { encoding: self.encoding, ..spec() }, no_rest())).unwrap();
        self.store.flushed(is_kept);
        if is_kept {
            self.loader.folder.publish(&flushed.manifest);
            flushed.files.into_iter().for_each(|files| self.store.replace_files(files));
        }
    }

    pub fn flush(&mut self) {
        let flush = self.begin_flush();
        self.end_flush(flush, true);
    }

    /// Leaves all merging to compactions from now on.
    pub fn write_as(&mut self, encoding: Encoding) {
        (self.encoding, self.reach) = (encoding, Reach { bytes: 0, runs: 0, form: Form::Raw });
    }

    pub fn manifest(&self) -> crate::Manifest {
        self.loader.folder.manifest(GROUP).unwrap()
    }

    pub fn begin_compaction(&self, runs: std::ops::Range<usize>, file_bytes: u64) -> Compaction<SimDisk> {
        let terms = Terms {
            spec: BuildSpec { encoding: self.encoding, ..spec() },
            file_bytes,
            spared_bytes: 0,
            granted_bytes: 0,
            ranges: self.store.saved_ranges(),
            apart: b'p'..b'q',
        };
        Compaction::new(&self.loader.folder, &self.manifest(), runs, terms)
    }

    /// Runs one step, and publishes its progress. Returns the bytes that it has written.
    pub fn step(&mut self, compaction: &mut Compaction<SimDisk>) -> Result<u64, FlushError> {
        let stepped = block_on(compaction.begin_step().unwrap().run(&self.disk, no_rest()))?;
        let bytes = stepped.written.map_or(0, |file| file.bytes);
        compaction.end_step(Some(stepped));
        let compacted = compaction.record(compaction.applied_to(&self.manifest()).unwrap());
        self.loader.folder.publish(&compacted.manifest);
        self.store
            .follow_compaction(block_on(self.loader.open_new(&compacted.manifest.runs.concat(), CHECK))?);
        block_on(self.loader.collect())?;
        Ok(bytes)
    }

    /// Merges all runs. Returns the bytes that were written.
    pub fn compact(&mut self, file_bytes: u64) -> Result<u64, FlushError> {
        let mut compaction = self.begin_compaction(0..self.manifest().runs.len(), file_bytes);
        std::iter::from_fn(|| compaction.has_steps().then(|| self.step(&mut compaction))).sum()
    }

    /// Starts anew from the checkpoint, with an empty cache.
    pub fn restart(&mut self, is_whole: bool) -> Result<Saved, SnapshotError> {
        self.loader = Loader::new(self.loader.folder.clone(), Pager::Simulated, self.cache_bytes);
        let manifest = self.loader.folder.manifest(GROUP).unwrap();
        let files = block_on(self.loader.open(&manifest, CHECK, OpenMode { is_whole, rests: false }))?;
        self.store = if is_whole { Store::new(self.rows_bytes) } else { new_store(self.rows_bytes) };
        self.store.open(files.clone(), self.tombstones.clone());
        Ok(files)
    }

    /// Loads one round.
    pub fn load(&self) -> Result<Vec<Load>, SnapshotError> {
        let loads = self.loader.cache.take_wanted();
        block_on(self.loader.load(&loads))?;
        self.loader.cache.loaded(&loads);
        Ok(loads)
    }

    /// Serves a request. Answers the rounds that it took, too.
    pub fn serve<R>(&self, request: impl FnMut(&Store) -> Result<R, NotYet>) -> (R, Vec<Vec<Load>>) {
        self.serve_after(Attempts::default(), request)
    }

    /// The same for a request that has had some attempts.
    pub fn serve_after<R>(
        &self,
        mut attempts: Attempts,
        mut request: impl FnMut(&Store) -> Result<R, NotYet>,
    ) -> (R, Vec<Vec<Load>>) {
        let mut rounds = Vec::new();
        loop {
            match self.loader.cache.lookups().attempt(&mut attempts, 1, || request(&self.store).ok()) {
                Ok(answer) => return (answer.expect("nothing was missing"), rounds),
                Err(NotYet) => rounds.push(self.load().unwrap()),
            }
        }
    }

    pub fn maintain(&mut self, slices: usize) {
        for _ in 0..slices {
            if self.store.maintenance() != Maintenance::Done {
                let _more = self.store.maintain(20_000);
                self.load().unwrap();
            }
        }
    }
}

pub fn key(number: u32) -> Vec<u8> {
    format!("key {number:06}").into_bytes()
}

/// A group with a file for each of `counts`, the oldest first, of which nothing but the first block is resident. No key
/// is in two files.
pub fn cold(counts: &[u32], cache_bytes: u64) -> (Group, Saved) {
    let mut group = Group::new(0, cache_bytes);
    for (file, count) in (0..).zip(counts) {
        for number in 0..*count {
            group.store.put(&key(number * (counts[0] / count) * 10 + file), (&[1; 300], b""), |_| ());
        }
        group.flush();
    }
    let files = group.restart(false).unwrap();
    assert_eq!(files.files().count(), counts.len());
    (group, files)
}

fn no_rest() -> Rest {
    Rc::new(|_bytes| Box::pin(async {}))
}

/// A store whose partitions take turns with a hundred keys each.
fn new_store(rows_bytes: u64) -> Store {
    Store::partitioned(rows_bytes, crate::Partitioning { place: |_| 7, from_items: 100 })
}

//! Reads and writes through the layers of a store.

use std::ops::Bound::Included;
use std::ops::Bound::Unbounded;
use std::ops::Range;
use std::sync::Arc;

use foldhash::fast::SeedableRandomState;
use raft::Index;

use super::item::{Item, Parts, ValueMut};
use super::memtable::{Memtable, Partitioning, Sought, Spot, Spots};
use super::rows::Rows;
use super::saved::{BACKGROUND_BLOCKS, Saved};
use super::sealed::{self, Sealed, SealedTables};
use super::segment::Segment;
use super::walk::Way;
use super::walk::{Ends, Items, Source};
use crate::cache::lookups::NotYet;
use crate::compaction::policy::item_bytes;
use crate::file::key_blocks::Brief;
use crate::file::reader::Detail;
use crate::format::tombstones::{RangeTombstones, Span};

/// Where a command under way stands among the layers: above all entries.
pub(super) const UNCOMMITTED: Index = Index(u64::MAX);
/// Where the memtable and the rows stand. Deleted ranges are taken out of them at once.
pub(super) const CURRENT: Index = Index(u64::MAX - 1);

/// [`Store::for_each`] lets its blocks go after this many bytes.
const VISITED_BYTES_MAX: usize = 2 << 20;

/// What memory says of a key: its value, that there is none, or that only a missing block tells.
pub type Seen<'s> = Result<Option<&'s [u8]>, NotYet>;

/// An ordered map from bytes to bytes, as large as the disk. The first byte of a value is never zero.
#[derive(Debug)]
pub struct Store {
    pub(super) hashes: SeedableRandomState,
    /// See [`Terms::apart`](crate::Terms::apart).
    apart: Range<u8>,
    pub(super) memtable: Memtable,
    /// `None`: it gives no read snapshots.
    pub(super) sealed: Option<Box<SealedTables>>,
    pub(super) immutable: Option<Immutable>,
    pub(super) rows: Rows,
    /// No checkpoint counts, so the next image is the whole state. `rows` is empty then.
    pub(super) is_whole: bool,
    /// The memtable may have tombstones.
    pub(super) has_tombstones: bool,
    /// Nothing was opened, restored or frozen yet.
    pub(super) is_fresh: bool,
    /// About how many bytes of the checkpoint were deleted or replaced since the last flush began.
    pub(super) hidden_bytes: u64,
    /// The range tombstones of the checkpoint, and of the flush under way.
    pub(super) saved_ranges: Arc<RangeTombstones>,
    pub(super) flushing_ranges: Option<Arc<RangeTombstones>>,
    /// Items that are gone, and are freed slice by slice.
    pub(super) garbage: Vec<Segment>,
    /// A cleared immutable memtable that a flush may still read.
    pub(super) cleared: Option<Arc<Memtable>>,
}

/// A memtable that is being flushed, or whose items are moving to another layer after that.
#[derive(Clone, Debug)]
pub(super) struct Immutable {
    pub(super) table: Arc<Memtable>,
    /// Later range tombstones than this one hide its keys.
    pub(super) index: Index,
    pub(super) is_whole: bool,
    pub(super) has_tombstones: bool,
    pub(super) hidden_bytes: u64,
    /// Whether the flush became the checkpoint; `None` until that is known.
    pub(super) is_kept: Option<bool>,
    /// The next slices of maintenance that move no items, because borrowers do that.
    pub(super) spared_slices: u8,
}

impl Store {
    /// An empty map. Of what is in files, about `rows_bytes_max` are held in memory as rows.
    pub fn new(rows_bytes_max: u64) -> Store {
        Store {
            // The simulator's counts of instructions must not depend on which keys collide.
            hashes: if cfg!(feature = "simulation") {
                SeedableRandomState::fixed()
            } else {
                SeedableRandomState::random()
            },
            apart: 0..0,
            memtable: Memtable::default(),
            sealed: None,
            immutable: None,
            rows: Rows::new(rows_bytes_max),
            is_whole: true,
            has_tombstones: false,
            is_fresh: true,
            hidden_bytes: 0,
            saved_ranges: Arc::default(),
            flushing_ranges: None,
            garbage: Vec::new(),
            cleared: None,
        }
    }

    /// The same with 64 partitions.
    pub fn partitioned(rows_bytes_max: u64, partitioning: Partitioning) -> Store {
        let mut store = Store::new(rows_bytes_max);
        [store.memtable, store.rows.table] = [Some(partitioning); 2].map(Memtable::new);
        store
    }

    /// Has compactions give the keys with these first bytes [files of their own](crate::Terms::apart).
    #[must_use]
    pub fn keeping_apart(self, apart: Range<u8>) -> Store {
        Store { apart, ..self }
    }

    /// Those bytes.
    pub fn apart(&self) -> Range<u8> {
        self.apart.clone()
    }

    /// Changes the memory for rows. Rows that are too many go with the next flush.
    pub fn set_rows_bytes_max(&mut self, bytes: u64) {
        self.rows.bytes_max = bytes;
    }

    /// The value of a key.
    ///
    /// # Errors
    /// [`NotYet`].
    #[inline]
    pub fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, NotYet> {
        let sought = Sought::new(&self.hashes, key);
        match self.memtable.get(&sought).or_else(|| self.frozen(&sought)) {
            Some(item) => Ok(item.value()),
            None => self.rows.get(&sought),
        }
    }

    pub(super) fn sealed_tables(&self) -> &[Sealed] {
        self.sealed.as_ref().map_or(&[], |sealed| &sealed.tables)
    }

    /// The item of a key in a sealed memtable, and whether a flush has that table.
    #[inline(never)]
    fn find_sealed(&self, sought: &Sought<'_>) -> Option<(&Item, bool)> {
        let SealedTables { tables, flushing, .. } = self.sealed.as_deref()?;
        sealed::find(tables, &self.rows.tombstones, sought).map(|(at, item)| (item, at < *flushing))
    }

    /// The item of a key in the immutable memtable, or in a sealed one.
    #[inline]
    fn frozen(&self, sought: &Sought<'_>) -> Option<&Item> {
        if self.sealed.is_some() {
            return self.find_sealed(sought).map(|(item, _)| item);
        }
        let immutable = self.immutable.as_ref()?;
        immutable
            .table
            .get_shared(sought)
            .filter(|_| self.rows.tombstones.hiding(sought.key, immutable.index).is_none())
    }

    /// Sets the value of a key, and never waits for the disk. `look` is told what memory says of the value before.
    #[inline]
    pub fn put<R>(&mut self, key: &[u8], value: Parts<'_>, look: impl Fn(Seen<'_>) -> R) -> R {
        runtime::assert_in_tests!(
            value.0.first().is_some_and(|first| *first != 0),
            "a value begins with its type"
        );
        let sought = Sought::new(&self.hashes, key);
        self.memtable.set(&sought, Some(value), |before| look(Ok(before))).unwrap_or_else(|| {
            let (item, seen) = self.new_item(&sought, Some(value), None, &look);
            self.memtable.insert(sought.spot, item);
            seen
        })
    }

    /// An item for a key that the memtable lacks. It takes the memory of the key's row, which no reader needs any more.
    fn new_item<R>(
        &mut self,
        sought: &Sought<'_>,
        value: Option<Parts<'_>>,
        known_bytes: Option<u64>,
        look: impl Fn(Seen<'_>) -> R,
    ) -> (Item, R) {
        let look = |before: Seen<'_>| {
            let hidden = before.ok().map(|before| before.map_or(0, |before| item_bytes(sought.key, before)));
            (look(before), hidden)
        };
        let (mut item, (seen, hidden)) = if let Some(frozen) = self.frozen(sought) {
            let (seen, hidden) = look(Ok(frozen.value()));
            let is_never_saved =
                self.sealed.is_some() && matches!(self.find_sealed(sought), Some((_, false)));
            (sought.item(value), (seen, if is_never_saved { Some(0) } else { hidden }))
        } else if let Some(mut row) = self.rows.table.remove(sought) {
            let seen = look(Ok(row.value()));
            row.set(value);
            (row, seen)
        } else {
            match self.rows.peek_at_files(sought.key) {
                Ok(None) => return (sought.item(value), look(Ok(None)).0),
                before => (sought.item(value), look(before)),
            }
        };
        // Without a look the filters have said that the key is there.
        let guessed = |(head, rest): Parts<'_>| item_bytes(sought.key, rest) + head.len() as u64;
        self.hidden_bytes += hidden
            .or(known_bytes)
            .unwrap_or_else(|| value.map_or_else(|| self.rows.usual_item_bytes(), guessed));
        item.set_covers();
        (item, seen)
    }

    /// Deletes a key, if it is there, and never waits for the disk.
    #[inline]
    pub fn delete(&mut self, key: &[u8]) {
        self.delete_sized(key, None);
    }

    /// The same for a caller that may know about how many bytes the item has. They count as dead if its block is not resident.
    pub fn delete_sized(&mut self, key: &[u8], known_bytes: Option<u64>) {
        let sought = Sought::new(&self.hashes, key);
        let mut item = self
            .memtable
            .remove(&sought)
            .unwrap_or_else(|| self.new_item(&sought, None, known_bytes, |_| ()).0);
        // Without a tombstone the same command could miss a block that its look ahead did not need.
        let is_needed = item.covers() || self.rows.peek_at_files(key).is_err();
        if is_needed && !runtime::mutant!("store.delete_leaves_no_tombstone") {
            item.set(None);
            self.memtable.insert(sought.spot, item);
            self.has_tombstones = true;
        }
    }

    /// Deletes the keys of a span, as the entry `index` does, without a look at any file.
    pub fn delete_span(&mut self, span: Span<'_>, index: Index) {
        let rows_bytes = self.rows.table.saved_bytes();
        self.garbage.extend(self.memtable.take_span(span));
        self.garbage.extend(self.rows.table.take_span(span));
        self.hidden_bytes += self.rows.visible_bytes(span).max(rows_bytes - self.rows.table.saved_bytes());
        self.rows.tombstones.add(span, index);
        self.sealed.iter_mut().for_each(|sealed| sealed.tombstones = None);
    }

    /// Changes the value of a key that exists, in its place. One that lies lower is copied up first.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn change<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(ValueMut<'_>) -> R,
    ) -> Result<Option<R>, NotYet> {
        let sought = Sought::new(&self.hashes, key);
        let mut change = Some(change);
        let mut edit = |item: &mut Item| Some(change.take().filter(|_| item.is_live())?(item.value_mut()));
        if let Some(changed) = self.memtable.edit(&sought, &mut edit) {
            return Ok(changed);
        }
        let Some(value) = self.get(key)? else { return Ok(None) };
        let mut item = sought.item(Some((value, b"")));
        self.hidden_bytes += item_bytes(key, value);
        item.set_covers();
        let changed = edit(&mut item);
        self.rows.table.remove(&sought);
        self.memtable.insert(sought.spot, item);
        Ok(changed)
    }

    /// The key and value that stand `count` places behind the first from a key on, if the memtable alone has all of these. It reads none
    /// of the items between. `None`: only a [walk](Self::range) can tell.
    pub fn nth_unflushed(&self, from: &[u8], count: usize) -> Option<(&[u8], &[u8])> {
        if self.rows.files.is_some() || self.immutable.is_some() || self.sealed.is_some() {
            return None;
        }
        let item = self.memtable.nth(from, count)?;
        let row = self.rows.table.walk(Included(from), Included(item.key()), false).next();
        row.is_none_or(|row| row.key() > item.key()).then_some((item.key(), item.value()?))
    }

    /// The keys of a range with their values, ascending or `descending`.
    pub fn range(&self, ends: Ends<'_>, descending: bool) -> Items<'_> {
        self.range_below(None, ends, Way::of(descending))
    }

    /// The same below the keys and the range tombstones of a command under way.
    pub(super) fn range_below<'a>(
        &'a self,
        above: Option<(Source<'a>, &'a RangeTombstones)>,
        ends: Ends<'_>,
        way: Way,
    ) -> Items<'a> {
        self.walk(above, self.rows.files.as_ref(), ends, way)
    }

    fn walk<'a>(
        &'a self,
        above: Option<(Source<'a>, &'a RangeTombstones)>,
        files: Option<&'a Saved>,
        ends: Ends<'_>,
        way: Way,
    ) -> Items<'a> {
        let (changes, tombstones) = above.unzip();
        let in_memory = [
            changes.map(|changes| (changes, UNCOMMITTED)),
            Some((Source::Memtable(&self.memtable), CURRENT)),
            self.immutable.as_ref().map(|immutable| (Source::Memtable(&immutable.table), immutable.index)),
            files.is_none().then_some((Source::Memtable(&self.rows.table), CURRENT)),
        ];
        let in_files = files.into_iter().flat_map(|files| files.sources(files.lookups.access()));
        let (tombstones, lookups) =
            ([Some(&self.rows.tombstones), tombstones], files.map(|files| &files.lookups));
        Items::new(
            in_memory.into_iter().flatten().chain(Source::of_sealed(self.sealed_tables())).chain(in_files),
            ends,
            way,
            tombstones,
            lookups,
        )
    }

    /// The keys of a range, ascending, each with the front of its value. Of long values in compressed files it reads no more.
    pub fn briefs<'a>(
        &'a self,
        ends: Ends<'_>,
    ) -> impl Iterator<Item = Result<(&'a [u8], Brief<'a>), NotYet>> + use<'a> {
        self.range_below(None, ends, Way::Up(Detail::Briefs)).briefs()
    }

    /// The same with `None` for each key that has a tombstone. A caller can so bound its work among any number of those.
    pub fn briefs_and_tombstones<'a>(
        &'a self,
        ends: Ends<'_>,
    ) -> impl Iterator<Item = Result<(&'a [u8], Option<Brief<'a>>), NotYet>> + use<'a> {
        self.range_below(None, ends, Way::Up(Detail::Briefs)).briefs_and_tombstones()
    }

    /// Visits all keys in order, for a tool. It holds few blocks at a time.
    ///
    /// # Errors
    /// The first error of `visit`.
    pub fn for_each<E>(&self, mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>) -> Result<(), E> {
        let mut next = Some(Vec::new());
        while let Some(from) = next.take() {
            let (files, mut bytes) = (self.rows.files.clone(), 0);
            for (key, value) in self
                .walk(None, files.as_ref(), (Included(&from), Unbounded), Way::of(false))
                .map_while(Result::ok)
            {
                if bytes >= VISITED_BYTES_MAX {
                    next = Some(key.to_vec());
                    break;
                }
                bytes += key.len() + value.len();
                visit(key, value)?;
            }
        }
        Ok(())
    }

    /// Lets go of the decompressed blocks that reads have borrowed from. The engine calls it after each turn.
    #[inline]
    pub fn release_blocks(&mut self) {
        if let Some(files) = &mut self.rows.files {
            files.release_blocks();
        }
    }

    /// Where a key would be, for [`touch`](Self::touch).
    #[inline]
    pub fn spot(&self, key: &[u8]) -> Spot {
        Sought::new(&self.hashes, key).spot
    }

    /// Fetches the items at these spots into the processor's caches, as far as they are in memory.
    pub fn touch(&self, mut spots: Spots) {
        self.memtable.touch::<true>(&mut spots);
        self.immutable.iter().for_each(|immutable| immutable.table.touch::<false>(&mut spots));
        self.rows.table.touch::<true>(&mut spots);
    }

    /// Runs background work on resident blocks only.
    ///
    /// # Errors
    /// What `look` came to before it missed a block, which is loaded now.
    pub fn resident_only<R>(&self, look: impl FnOnce() -> R) -> Result<R, R> {
        match &self.rows.files {
            Some(files) => files.at_hand(look),
            None => Ok(look()),
        }
    }

    /// The same for many short walks, which would evict each other's blocks if each read ahead.
    ///
    /// # Errors
    /// As for [`resident_only`](Self::resident_only).
    pub fn resident_only_at_places<R>(&self, look: impl FnOnce() -> R) -> Result<R, R> {
        match &self.rows.files {
            Some(files) => files.lookups.resident_only(1, look),
            None => Ok(look()),
        }
    }

    /// Runs `look` only to request the blocks that it misses, and says whether it has missed any. A panic in it is dropped.
    pub fn misses_blocks(&self, look: impl FnOnce()) -> bool {
        let probe =
            |files: &Saved| files.lookups.probe(1, || crate::machine::panics::caught(look).ok()).is_err();
        self.rows.files.as_ref().is_some_and(probe)
    }

    /// The result of `look`, if that misses no block. A miss does not void the look around it.
    pub fn if_resident<R>(&self, look: impl FnOnce() -> R) -> Option<R> {
        let looked = self.resident_only(look).ok();
        self.rows.files.iter().for_each(|files| files.lookups.forget_miss());
        looked
    }

    /// Whether it has files, and some block of its shard is not resident or may have lost its pages.
    pub fn may_miss(&self) -> bool {
        self.rows.files.as_ref().is_some_and(|files| files.lookups.may_miss())
    }

    /// Runs `look` with reads that wait for the disk, and so miss no block.
    pub fn waiting<R>(&self, look: impl FnOnce() -> R) -> R {
        match &self.rows.files {
            Some(files) => files.lookups.waiting(look),
            None => look(),
        }
    }

    /// Runs a long walk within the look under way. It reads as far ahead as background work does.
    pub fn reading_ahead<R>(&self, walk: impl FnOnce() -> R) -> R {
        match &self.rows.files {
            Some(files) => files.lookups.reading_ahead(BACKGROUND_BLOCKS, walk),
            None => walk(),
        }
    }

    /// Has the engine drop the result of the look under way, and ask again. False: it would not ask again.
    pub fn postpone_look(&self) -> bool {
        self.rows.files.as_ref().is_some_and(|files| files.lookups.postpone())
    }

    /// The value that a [`put`](Self::put) has just replaced unseen. It waits for the disk.
    pub fn replaced(&self, key: &[u8]) -> Option<&[u8]> {
        self.waiting(|| self.rows.get(&Sought::new(&self.hashes, key))).ok().flatten()
    }

    /// Whether the engine drops the result of the reads under way, and asks again.
    pub fn drops_result(&self) -> bool {
        self.rows.files.as_ref().is_some_and(|files| files.lookups.drops_result())
    }

    /// How often the look under way has missed a block.
    pub fn misses(&self) -> u64 {
        self.rows.files.as_ref().map_or(0, |files| files.lookups.misses())
    }

    /// The number of loads of blocks that its shard has finished. A look that has missed blocks may find them once that has changed.
    pub fn loads(&self) -> u64 {
        self.rows.files.as_ref().map_or(0, |files| files.lookups.loads())
    }

    /// [How many keys](crate::Lookups::keys_ahead_max) may have their blocks loaded ahead of their use.
    pub fn keys_ahead_max(&self) -> usize {
        self.rows.files.as_ref().map_or(usize::MAX, |files| files.lookups.keys_ahead_max())
    }

    /// Whether all of its blocks count as resident.
    pub fn is_resident(&self) -> bool {
        self.rows.files.as_ref().is_none_or(|files| files.is_resident())
    }

    /// Deletes every key, and lets go of the files. Memory is freed later.
    pub fn clear(&mut self) {
        self.sealed.iter_mut().for_each(|sealed| **sealed = SealedTables::default());
        self.hidden_bytes = 0;
        self.garbage.extend(self.memtable.take_all());
        self.garbage.extend(self.rows.clear().take_all());
        self.cleared = self.immutable.take().map(|immutable| immutable.table).or(self.cleared.take());
        (self.is_whole, self.has_tombstones) = (true, false);
    }

    /// About how much memory it takes, without the block cache.
    pub fn bytes(&self) -> u64 {
        let frozen = self.immutable.iter().map(|immutable| &immutable.table).chain(&self.cleared);
        let others: u64 =
            frozen.map(|table| table.bytes()).chain(self.garbage.iter().map(Segment::bytes)).sum();
        self.memtable.bytes()
            + self.rows.table.bytes()
            + others
            + self.sealed.as_ref().map_or(0, |sealed| sealed.bytes_from(0))
    }

    /// The items in its open files, with tombstones and hidden ones: the steps of a scan of them all.
    pub fn file_items(&self) -> u64 {
        self.rows.files.as_ref().map_or(0, Saved::items)
    }

    /// The memory of the changes since the last flush began.
    pub fn memtable_bytes(&self) -> u64 {
        self.memtable.bytes() + self.sealed.as_ref().map_or(0, |sealed| sealed.bytes_from(sealed.flushing))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_found_by_counting_is_that_of_a_walk() {
        let (mut rng, mut store) = (fastrand::Rng::with_seed(1), Store::new(u64::MAX));
        let key = |number: u32| format!("{number:05}").into_bytes();
        for number in (0..5000).step_by(50) {
            let key = key(number);
            store.rows.table.insert(store.spot(&key), Item::new(&key, Some((b"row", b""))));
        }
        let mut found = 0;
        for _ in 0..10_000 {
            store.put(&key(rng.u32(..10_000)), (b"new", b""), |_| ());
            store.delete(&key(rng.u32(..10_000)));
            let (from, count) = (key(rng.u32(..10_000)), rng.usize(..16));
            if let Some(pair) = store.nth_unflushed(&from, count) {
                let mut walk = store.range((Included(&from), std::ops::Bound::Unbounded), false);
                assert_eq!(walk.nth(count), Some(Ok(pair)));
                found += 1;
            }
        }
        assert!((2000..8000).contains(&found), "{found}");
    }
}

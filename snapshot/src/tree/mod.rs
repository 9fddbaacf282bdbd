//! The ordered map of one group, as large as the disk: from bytes to bytes.
//!
//! What changes stands in a memtable. A flush freezes that into an immutable one and writes it to a [sorted file](crate::Run); what lies in
//! files is read there, or from [rows] that are held in memory. What stands in one layer hides what lies below.
//!
//! The first byte of a value is never zero. That a key was deleted is a value of two zeros in a file.

mod image;
mod item;
mod memtable;
mod rows;
mod walk;

use std::rc::Rc;

use foldhash::fast::RandomState;

use crate::lookups::NotYet;
use crate::machine::{Frozen, Progress};
use crate::saved::Saved;
use image::Image;
use item::Item;
use memtable::{Memtable, Sought};
use rows::Rows;
use walk::{Source, is_sound};

pub use item::{Parts, ValueMut};
pub use memtable::{Spot, Spots};
pub use walk::{Changes, Ends, Items};

/// What a file has under a key that was deleted.
const DELETED: [u8; 2] = [0, 0];

/// Whether a file's value says that its key was deleted.
pub fn is_deleted(value: &[u8]) -> bool {
    value.first().is_none_or(|first| *first == 0)
}

/// The value that a file has under a key; `None`: it was deleted.
fn value_of(value: &[u8]) -> Option<&[u8]> {
    (!is_deleted(value)).then_some(value)
}

/// What memory says of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen<'t> {
    /// It has this value.
    Value(&'t [u8]),
    /// There is no such key.
    Absent,
    /// Only a block that is not in memory tells.
    Unknown,
}

impl<'t> Seen<'t> {
    fn of(value: Option<&'t [u8]>) -> Seen<'t> {
        value.map_or(Seen::Absent, Seen::Value)
    }
}

/// The map.
#[derive(Debug)]
pub struct Tree {
    hashes: RandomState,
    memtable: Memtable,
    immutable: Option<Immutable>,
    rows: Rows,
    /// The snapshot is of no use any more, or there is none: the next image is the whole state. `rows` is empty then.
    is_whole: bool,
    /// There may be marks of deleted keys in `memtable`.
    hides: bool,
    /// Tables whose keys are gone, freed little by little.
    obsolete: Vec<Rc<Memtable>>,
}

/// A memtable that is being written to a file.
#[derive(Debug)]
struct Immutable {
    table: Rc<Memtable>,
    is_whole: bool,
    hides: bool,
    fate: Fate,
}

/// What became of a flush.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    Open,
    /// It is part of the group's snapshot: its items move down.
    Kept,
    /// The next image must have its items: they move up.
    Lost,
}

/// What the layers below the memtable have.
fn below<'t>(immutable: Option<&'t Immutable>, rows: &'t Rows, sought: &Sought<'_>) -> Seen<'t> {
    match immutable.and_then(|immutable| immutable.table.get(sought)) {
        Some(item) => Seen::of(item.value()),
        None => rows.peek(sought),
    }
}

impl Tree {
    /// An empty map. Of what is in files, about `rows_bytes_max` are held in memory as rows.
    pub fn new(rows_bytes_max: u64) -> Tree {
        Tree {
            hashes: RandomState::default(),
            memtable: Memtable::default(),
            immutable: None,
            rows: Rows::new(rows_bytes_max),
            is_whole: true,
            hides: false,
            obsolete: Vec::new(),
        }
    }

    /// The value of a key.
    ///
    /// # Errors
    /// [`NotYet`].
    #[inline]
    pub fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, NotYet> {
        let sought = Sought::new(&self.hashes, key);
        let tables = [Some(&self.memtable), self.immutable.as_ref().map(|immutable| &*immutable.table)];
        match tables.into_iter().flatten().find_map(|table| table.get(&sought)) {
            Some(item) => Ok(item.value()),
            None => self.rows.get(&sought),
        }
    }

    /// Sets the value of a key. `look` is told what memory says of the one before.
    #[inline]
    pub fn put<R>(&mut self, key: &[u8], value: Parts<'_>, look: impl FnOnce(Seen<'_>) -> R) -> R {
        debug_assert!(value.0.first().is_some_and(|first| *first != 0), "a value begins with what it is");
        let (sought, mut look) = (Sought::new(&self.hashes, key), Some(look));
        let mut tell = |seen: Seen<'_>| look.take().expect("it is called once")(seen);
        if let Some(seen) = self.memtable.set(&sought, Some(value), |seen| tell(Seen::of(seen))) {
            return seen;
        }
        let flushed = self.immutable.as_ref().and_then(|immutable| immutable.table.get(&sought));
        if flushed.is_none()
            && let Some(mut item) = self.rows.take(&sought)
        {
            let seen = tell(Seen::of(item.value()));
            item.set(Some(value));
            self.memtable.insert(item);
            return seen;
        }
        let below = flushed.map_or_else(|| self.rows.peek_at_files(&sought), |item| Seen::of(item.value()));
        let mut item = sought.item(Some(value));
        // Below the mark of a deleted key files may have it still.
        if below != Seen::Absent || flushed.is_some() {
            item.set_covers();
        }
        let seen = tell(below);
        self.memtable.insert(item);
        seen
    }

    /// The row of a key that is about to change, for the memtable: no layer keeps a value that nobody reads.
    fn take_up(&mut self, sought: &Sought<'_>) -> Option<Item> {
        let immutable = self.immutable.as_ref();
        let is_flushed = immutable.is_some_and(|immutable| immutable.table.get(sought).is_some());
        if is_flushed { None } else { self.rows.take(sought) }
    }

    /// Takes a key away, if it is there.
    pub fn delete(&mut self, key: &[u8]) {
        let sought = Sought::new(&self.hashes, key);
        let covers = self.memtable.get(&sought).map(Item::covers);
        let is_below = || below(self.immutable.as_ref(), &self.rows, &sought) != Seen::Absent;
        if !covers.unwrap_or_else(is_below) {
            self.memtable.remove(&sought);
            return;
        }
        self.hides = true;
        if covers.is_some() {
            self.memtable.set(&sought, None, |_| ());
        } else if !runtime::mutant!("kv.deleted_after_save_stays") {
            let item = self.take_up(&sought);
            let mut item = item.unwrap_or_else(|| sought.item(None));
            item.set(None);
            item.set_covers();
            self.memtable.insert(item);
        }
    }

    /// Makes the changes of one command.
    pub fn change_all(&mut self, changes: Changes) {
        for (key, value) in changes {
            match value {
                Some(value) => self.put(&key, (&value, b""), |_| ()),
                None => self.delete(&key),
            }
        }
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
        if self.memtable.get(&sought).is_none() {
            let item = match self.take_up(&sought) {
                Some(item) => item,
                None => {
                    let Some(value) = self.get(key)? else { return Ok(None) };
                    let mut item = sought.item(Some((value, b"")));
                    item.set_covers();
                    item
                }
            };
            self.memtable.insert(item);
        }
        Ok(self.memtable.change(&sought, change))
    }

    /// The keys of a range with their values, ascending or `descending`.
    pub fn range(&self, ends: Ends<'_>, descending: bool) -> Items<'_> {
        self.range_below(None, ends, descending)
    }

    /// The same with changes above them that are not in the map yet.
    pub fn range_below<'a>(
        &'a self,
        changes: Option<&'a Changes>,
        ends: Ends<'_>,
        descending: bool,
    ) -> Items<'a> {
        let mut items = Items::new(descending);
        if !is_sound(ends) {
            return items;
        }
        if let Some(changes) = changes {
            items.add(Source::Changes(changes.range::<[u8], _>(ends)));
        }
        items.add(Source::Memtable(self.memtable.range(ends)));
        if let Some(immutable) = &self.immutable {
            items.add(Source::Memtable(immutable.table.range(ends)));
        }
        items.add(match self.rows.files() {
            Some(files) => Source::Files(files.range(ends, descending)),
            None => Source::Memtable(self.rows.table().range(ends)),
        });
        items
    }

    /// Where a key would be, for [`touch`](Self::touch).
    #[inline]
    pub fn spot(&self, key: &[u8]) -> Spot {
        Sought::new(&self.hashes, key).spot
    }

    /// Has what stands at these spots brought into the processor's caches, as far as it is in memory.
    pub fn touch(&self, mut spots: Spots) {
        self.memtable.touch(&mut spots);
        self.immutable.iter().for_each(|immutable| immutable.table.touch(&mut spots));
        self.rows.table().touch(&mut spots);
    }

    /// Looks at what is in memory and nothing else: see [`Saved::at_hand`].
    ///
    /// # Errors
    /// What `look` came to, which means nothing then.
    pub fn at_hand<R>(&self, look: impl FnOnce() -> R) -> Result<R, R> {
        match self.rows.files() {
            Some(files) => files.at_hand(look),
            None => Ok(look()),
        }
    }

    /// Whether no look at it has to wait.
    pub fn is_in_memory(&self) -> bool {
        self.rows.files().is_none_or(Saved::is_at_hand)
    }

    /// Takes every key away, in constant time. The snapshot does not help any more.
    pub fn clear(&mut self) {
        let tables = [std::mem::take(&mut self.memtable), self.rows.clear()].map(Rc::new);
        let immutable = self.immutable.take().map(|immutable| immutable.table);
        self.obsolete.extend(tables.into_iter().chain(immutable).filter(|table| !table.is_empty()));
        (self.is_whole, self.hides) = (true, false);
    }

    /// About how much memory it takes.
    pub fn bytes(&self) -> u64 {
        let immutable = self.immutable.iter().map(|immutable| &immutable.table);
        let others: u64 = immutable.chain(&self.obsolete).map(|table| table.bytes()).sum();
        self.memtable.bytes() + self.rows.table().bytes() + others
    }

    /// Takes back an entry of a snapshot, above those taken back before it.
    pub fn restore(&mut self, key: &[u8], value: &[u8]) {
        self.is_whole = false;
        let item = Sought::new(&self.hashes, key).item(value_of(value).map(|value| (value, &b""[..])));
        self.rows.lower(item);
    }

    /// Whether files are wanted: of a fresh map, and where the state with its image is more than memory is for.
    pub fn wants_files(&self) -> bool {
        self.immutable.as_ref().is_none_or(|immutable| self.rows.outgrows(immutable.table.bytes()))
    }

    /// The snapshot is in these files. What was cleared since the flush is in no file that counts.
    pub fn serve(&mut self, files: Saved, is_first: bool) {
        if is_first || !self.is_whole {
            self.is_whole = false;
            let flushed = self.immutable.as_ref().map_or(0, |immutable| immutable.table.bytes());
            self.rows.serve(files, !is_first && self.rows.files().is_none(), flushed);
        }
    }

    /// Freezes what changed into an image that no later write changes. What became of the image before is known by now; if its items are
    /// not moved yet, that is finished at once.
    ///
    /// # Panics
    /// If the earlier image is still read.
    pub fn freeze(&mut self) -> Box<dyn Frozen> {
        self.flushed(false); // if nobody has said otherwise
        while self.merge(u64::MAX) {}
        assert!(self.immutable.is_none(), "a second image was asked for before the first was dropped");
        let table = Rc::new(std::mem::take(&mut self.memtable));
        let (is_whole, hides) = (std::mem::take(&mut self.is_whole), std::mem::take(&mut self.hides));
        self.immutable = Some(Immutable { table: Rc::clone(&table), is_whole, hides, fate: Fate::Open });
        Box::new(Image::new(table, is_whole))
    }

    /// What became of the newest image.
    pub fn flushed(&mut self, is_kept: bool) {
        if let Some(immutable) = self.immutable.as_mut().filter(|immutable| immutable.fate == Fate::Open) {
            immutable.fate = if is_kept { Fate::Kept } else { Fate::Lost };
            self.is_whole |= immutable.is_whole && !is_kept;
            self.hides |= immutable.hides && !is_kept;
        }
    }

    /// What the snapshot holds must be saved anew. Takes as long as what changed since is much: it is rare.
    pub fn forget_saved(&mut self) {
        self.flushed(false);
        while self.merge(u64::MAX) {}
        let mut above = std::mem::replace(&mut self.memtable, self.rows.take_all(&self.hashes));
        while let Some(item) = above.pop_first() {
            rows::lower(&mut self.memtable, item);
        }
        (self.is_whole, self.hides) = (true, false);
    }

    /// Whether [`tend`](Self::tend) has something to do.
    pub fn wants_tending(&self) -> bool {
        self.wants_merge() || self.has_obsolete() || self.rows.wants_tending()
    }

    /// Moves what was flushed, frees what is gone, and keeps the rows as they are to be: about `budget_bytes` of it.
    pub fn tend(&mut self, budget_bytes: usize) -> Progress {
        let budget_bytes = budget_bytes as u64;
        if !self.free(budget_bytes) && !self.merge(budget_bytes) {
            self.rows.tend(&self.hashes, budget_bytes);
        }
        if self.wants_tending() { Progress::More } else { Progress::Done }
    }

    /// Whether all that is left is to have more in memory.
    pub fn only_fills(&self) -> bool {
        !self.wants_merge() && !self.has_obsolete() && self.rows.is_filling()
    }

    fn has_obsolete(&self) -> bool {
        self.obsolete.iter().any(|table| Rc::strong_count(table) == 1)
    }

    /// Frees some of the tables that nobody reads any more. Answers whether there were such.
    fn free(&mut self, budget_bytes: u64) -> bool {
        let Some(at) = self.obsolete.iter().position(|table| Rc::strong_count(table) == 1) else {
            return false;
        };
        let table = Rc::get_mut(&mut self.obsolete[at]).expect("the table has one owner: checked above");
        if !table.free(budget_bytes) {
            self.obsolete.swap_remove(at);
        }
        true
    }

    fn wants_merge(&self) -> bool {
        let immutable = self.immutable.as_ref();
        immutable
            .is_some_and(|immutable| immutable.fate != Fate::Open && Rc::strong_count(&immutable.table) == 1)
    }

    /// Moves about `budget_bytes` of an image whose flush has ended down, or up. Answers whether more is left.
    fn merge(&mut self, budget_bytes: u64) -> bool {
        if !self.wants_merge() {
            return false;
        }
        let Some(immutable) = self.immutable.as_mut() else { return false };
        let table = Rc::get_mut(&mut immutable.table).expect("the image has one owner: checked above");
        if immutable.fate == Fate::Kept {
            if !immutable.hides {
                self.rows.adopt(table); // as it is, if nothing is there
            }
            if self.rows.passes_over(table) {
                self.obsolete.push(Rc::new(std::mem::take(table)));
            }
        }
        let goal = table.bytes().saturating_sub(budget_bytes.max(1));
        while table.bytes() > goal {
            let Some(item) = table.pop_first() else { break };
            match immutable.fate {
                Fate::Lost if self.memtable.has(&item) => {}
                Fate::Lost => self.memtable.insert(item),
                _ if runtime::mutant!("kv.merge_drops_writes") => {}
                _ => self.rows.lower(item),
            }
        }
        if table.is_empty() {
            self.immutable = None;
        }
        self.immutable.is_some()
    }
}

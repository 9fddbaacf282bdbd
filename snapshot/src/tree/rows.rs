//! The lowest layer: what the group's snapshot holds. All of it in memory where that has room; else as much as fits, and the
//! rest is read where it lies in the snapshot's files.

use std::ops::Bound;

use super::item::Item;
use super::memtable::{Memtable, Sought, bytes_of_saved};
use super::{Seen, value_of};
use crate::saved::Saved;
use foldhash::fast::RandomState;

/// The layer.
#[derive(Debug)]
pub(super) struct Rows {
    /// Keys that exist with their newest values, as the snapshot has them. All of them, unless there are files.
    table: Memtable,
    /// What has the keys that `table` lacks.
    files: Option<Saved>,
    /// The table is being filled from the files.
    fill: Option<Fill>,
    /// The key behind which the next item is evicted.
    hand: Vec<u8>,
    /// What the table may take, once there are files.
    bytes_max: u64,
}

/// A table beside files has one part in so many of the memory that a whole one may take.
const PARTS_WITH_FILES: u64 = 4;

/// How far a table is filled.
#[derive(Clone, Debug, Default)]
struct Fill {
    /// From this key on it lacks what the files have.
    from: Vec<u8>,
    /// So often what comes next was not all in memory.
    rounds: u32,
}

/// After so many rounds in which it came no further a table is left as it is: what a step needs at once, a block of each file, is more
/// than the memory for files holds beside what other groups need, and would be loaded and evicted for ever. The next save's
/// files are tried anew.
const FILL_ROUNDS_MAX: u32 = 16;

impl Fill {
    /// After a round that ended at `last` because something was missing.
    fn missed(self, last: Vec<u8>) -> Option<Fill> {
        if last > self.from {
            return Some(Fill { from: last, rounds: 0 });
        }
        if self.rounds == FILL_ROUNDS_MAX {
            runtime::mark!("kv.fill_given_up");
            return None;
        }
        Some(Fill { rounds: self.rounds + 1, ..self })
    }
}

impl Rows {
    pub(super) fn new(bytes_max: u64) -> Rows {
        Rows { table: Memtable::default(), files: None, fill: None, hand: Vec::new(), bytes_max }
    }

    /// An empty layer in its place, and what its table was.
    pub(super) fn clear(&mut self) -> Memtable {
        let bytes_max = self.bytes_max;
        std::mem::replace(self, Rows::new(bytes_max)).table
    }

    /// The value of a key that exists.
    pub(super) fn get(&self, sought: &Sought<'_>) -> Result<Option<&[u8]>, super::NotYet> {
        if let Some(item) = self.table.get(sought) {
            return Ok(item.value());
        }
        let Some(files) = &self.files else { return Ok(None) };
        runtime::mark!("kv.reads_files");
        files.try_get(sought.key).map(|value| value.and_then(value_of))
    }

    /// The same, as far as it is in memory. Asks for nothing.
    pub(super) fn peek(&self, sought: &Sought<'_>) -> Seen<'_> {
        match self.table.get(sought).and_then(Item::value) {
            Some(value) => Seen::Value(value),
            None => self.peek_at_files(sought),
        }
    }

    /// The same for a key that has no row.
    pub(super) fn peek_at_files(&self, sought: &Sought<'_>) -> Seen<'_> {
        let found = self.files.as_ref().map_or(Some(None), |files| files.peek_at(sought.key));
        match found.map(|value| value.and_then(value_of)) {
            Some(Some(value)) => Seen::Value(value),
            Some(None) => Seen::Absent,
            None => Seen::Unknown,
        }
    }

    /// The files, unless the table has all that they do.
    pub(super) fn files(&self) -> Option<&Saved> {
        self.files.as_ref()
    }

    /// What of it is in memory.
    pub(super) fn table(&self) -> &Memtable {
        &self.table
    }

    /// Takes out the row of a key. The files have it still.
    pub(super) fn take(&mut self, sought: &Sought<'_>) -> Option<Item> {
        let mut item = self.table.remove(sought)?;
        item.set_covers();
        Some(item)
    }

    /// Whether the table is to be read from files, if it has so much to take up besides.
    pub(super) fn outgrows(&self, more_bytes: u64) -> bool {
        self.files.is_some() || self.table.bytes().saturating_add(more_bytes) > self.bytes_max
    }

    /// Takes down what the snapshot holds now.
    pub(super) fn lower(&mut self, item: Item) {
        if self.files.is_none() || self.fill.is_some() || self.table.bytes() <= self.limit_bytes() {
            lower(&mut self.table, item);
        } else {
            self.table.take(&item); // the files have it
        }
    }

    /// Takes the place of an empty table.
    pub(super) fn adopt(&mut self, table: &mut Memtable) {
        if self.table.is_empty() {
            std::mem::swap(table, &mut self.table);
        }
    }

    /// Whether nothing of a table that the files have is to be kept.
    pub(super) fn passes_over(&self, table: &Memtable) -> bool {
        self.files.is_some() && self.table.is_empty() && table.bytes() / 2 > self.limit_bytes()
    }

    /// These files hold what the snapshot does. The table has all of it, if it `is_complete` with `more_bytes` that it is to take up: then
    /// it needs no files as long as there is room.
    pub(super) fn serve(&mut self, files: Saved, is_complete: bool, more_bytes: u64) {
        if is_complete && self.table.bytes() + more_bytes <= self.bytes_max {
            return;
        }
        let has_room = bytes_of_saved(files.items(), files.bytes()) <= self.bytes_max;
        self.fill = (has_room && !is_complete).then(|| self.fill.take().unwrap_or_default());
        self.files = Some(files);
    }

    /// Whether [`tend`](Self::tend) has something to do.
    pub(super) fn wants_tending(&self) -> bool {
        self.files.is_some() && (self.fill.is_some() || self.table.bytes() > self.limit_bytes())
    }

    /// Whether that is to fill the table, which may lack anything.
    pub(super) fn is_filling(&self) -> bool {
        self.fill.is_some() && self.table.bytes() <= self.limit_bytes()
    }

    /// What the table may take. One that cannot hold all is left a part of the memory: what it holds is in the files as well, from where
    /// it is read nearly as fast, and hardly any read is spared the look at both.
    fn limit_bytes(&self) -> u64 {
        if self.fill.is_some() { self.bytes_max } else { self.bytes_max / PARTS_WITH_FILES }
    }

    /// Fills the table from the files, or makes it smaller: about `budget_bytes`.
    pub(super) fn tend(&mut self, hashes: &RandomState, budget_bytes: u64) {
        let Some(files) = self.files.take() else { return };
        if self.table.bytes() > self.limit_bytes() {
            runtime::mark!("kv.table_is_full");
            self.fill = None;
            let goal = self.table.bytes().saturating_sub(budget_bytes.max(1)).max(self.limit_bytes());
            while self.table.bytes() > goal {
                let Some(item) = self.table.pop_from(&self.hand) else {
                    self.hand.clear(); // round again
                    continue;
                };
                self.hand.clear();
                self.hand.extend_from_slice(item.key());
            }
            if runtime::mutant!("kv.full_table_keeps_all") {
                return;
            }
        } else if let Some(so_far) = self.fill.take() {
            let table = &mut self.table;
            self.fill = match files.at_hand(|| fill(table, hashes, &files, &so_far.from, budget_bytes)) {
                Ok(Filled { next: Some(next), .. }) => Some(Fill { from: next, rounds: 0 }),
                Err(Filled { last, .. }) if !runtime::mutant!("kv.fill_ends_at_a_gap") => so_far.missed(last),
                Ok(_) | Err(_) => {
                    runtime::mark!("kv.table_is_complete");
                    return; // without the files
                }
            };
        }
        self.files = Some(files);
    }

    /// Takes out all that exists: of a large state slowly.
    pub(super) fn take_all(&mut self, hashes: &RandomState) -> Memtable {
        let files = self.files.take();
        let mut table = self.clear();
        if let Some(files) = files {
            let _all = fill(&mut table, hashes, &files, b"", u64::MAX);
        }
        table
    }
}

/// What one slice of filling came to.
struct Filled {
    /// Where to go on, unless the files had no more.
    next: Option<Vec<u8>>,
    /// The last key that it came by.
    last: Vec<u8>,
}

/// Adds what the files have from a key on, about `budget_bytes`.
fn fill(table: &mut Memtable, hashes: &RandomState, files: &Saved, from: &[u8], budget_bytes: u64) -> Filled {
    let (mut bytes, mut last) = (0, from);
    for (key, value) in files.range((Bound::Included(from), Bound::Unbounded), false).map_while(Result::ok) {
        if bytes >= budget_bytes.max(1) {
            return Filled { next: Some(key.to_vec()), last: key.to_vec() };
        }
        last = key;
        bytes += (key.len() + value.len()) as u64;
        let sought = Sought::new(hashes, key);
        if let Some(value) = value_of(value)
            && table.get(&sought).is_none()
        {
            table.insert(sought.item(Some((value, b""))));
        }
    }
    Filled { next: None, last: last.to_vec() }
}

/// Puts an item into a table that is lowest, where a deleted key leaves nothing.
pub(super) fn lower(table: &mut Memtable, item: Item) {
    if item.is_live() { table.put(item) } else { drop(table.take(&item)) }
}

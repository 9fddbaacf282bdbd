//! The last changes of a group, from which a watch catches up. They are dropped a *stretch* at a time.
//!
//! A group with dated keys collects small entries in a *tail* in memory, and stores that as one item.

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::stored_history::{self, Entries, Item, add_to_tail};
use crate::call::changes::{HistoryPage, Written, encode_under};
use crate::state::reserved::Reserved;
use crate::state::{Dating, Keys, NotYet, Writes};

/// A stretch ends with this many entries or bytes.
const STRETCH: (u64, u64) = (1024, 1 << 20);
/// The most entries and bytes of all complete stretches.
const KEPT: (u64, u64) = (65_536, 64 << 20);
/// The changes of one entry are stored in pieces of this size.
const PIECE_BYTES: usize = 8 << 20;
/// The largest tail.
const TAIL_BYTES: usize = 16 << 10;
/// Stands in the key of a stored tail where a piece has its number.
const TAIL: &[u8] = &[255];
/// A history whose bound a program has set has at least this many stretches. They are small, as the bound may fall.
const STRETCHES: u64 = 64;
const STRETCH_BYTES_MAX: u64 = 4 << 20;

/// What an entry does to the tail.
#[derive(Clone, Copy)]
pub(super) enum Tail {
    Stays,
    Grows,
    Ends,
}

impl Tail {
    pub(super) fn commit(self, tail: &mut Vec<u8>, revision: u64, changes: &[u8]) {
        match self {
            Tail::Stays => {}
            Tail::Grows => add_to_tail(tail, revision, changes),
            Tail::Ends => tail.clear(),
        }
    }
}

fn store_pieces(revision: u64, changes: &[u8], writes: &mut Writes) {
    for (number, piece) in (0..).zip(changes.chunks(PIECE_BYTES)) {
        writes.keys.insert(Reserved::History.key(revision, &[number]), Some(piece.to_vec()));
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct History {
    /// The changes up to this revision are gone.
    forgotten: u64,
    /// The last revision, the entries and the bytes of each complete stretch, oldest first.
    stretches: Arc<[(u64, u64, u64)]>,
    /// The entries and bytes behind those.
    open: (u64, u64),
}

impl History {
    pub(super) fn behind(forgotten: u64) -> History {
        History { forgotten, ..History::default() }
    }

    pub(super) fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Has readers find no changes up to a revision. Their items go with their stretches.
    pub(super) fn forget_up_to(&mut self, revision: u64) {
        self.forgotten = self.forgotten.max(revision);
    }

    pub(super) fn add(&mut self, revision: u64, changes: &[u8], writes: &mut Writes) {
        if changes.is_empty() {
            return;
        }
        let bytes = changes.len() as u64;
        if bytes <= KEPT.1 {
            store_pieces(revision, changes, writes);
        }
        self.open = (self.open.0 + 1, self.open.1 + bytes);
        if self.open.0 >= STRETCH.0 || self.open.1 >= STRETCH.1 {
            self.end_stretch(revision, KEPT, writes);
        }
    }

    /// The same in a group with dated keys, which the entry leads from `before` to `after`.
    pub(super) fn add_dated(
        &mut self,
        [before, after]: [Dating; 2],
        tail: &[u8],
        changes: &[u8],
        writes: &mut Writes,
    ) -> Tail {
        let is_bound_new = before.history_bytes != after.history_bytes;
        let (kept, stretch) = match after.history_bytes {
            _ if changes.is_empty() && !is_bound_new => return Tail::Stays,
            Some(0) if !is_bound_new => {
                self.forgotten = after.last_change;
                return Tail::Stays;
            }
            Some(bytes) => ((u64::MAX, bytes), (u64::MAX, (bytes / STRETCHES).min(STRETCH_BYTES_MAX))),
            None => ((KEPT.0 + STRETCH.0, KEPT.1), STRETCH),
        };
        self.open = (self.open.0 + 1, self.open.1 + changes.len() as u64);
        let is_complete = is_bound_new || self.open.0 >= stretch.0 || self.open.1 >= stretch.1;
        if !is_complete && tail.len() + changes.len() < TAIL_BYTES {
            return Tail::Grows;
        }
        if !tail.is_empty() {
            writes.keys.insert(Reserved::History.key(before.last_change, TAIL), Some(tail.to_vec()));
        }
        store_pieces(after.last_change, changes, writes);
        if is_complete {
            self.end_stretch(after.last_change, kept, writes);
        }
        Tail::Ends
    }

    /// Completes the open stretch, and drops those beyond the entries and bytes that are `kept`.
    fn end_stretch(&mut self, revision: u64, kept: (u64, u64), writes: &mut Writes) {
        let all = [&self.stretches[..], &[(revision, self.open.0, self.open.1)]].concat();
        let mut newer = (0, 0);
        let dropped = all.iter().rposition(|(_, entries, bytes)| {
            newer = (newer.0 + entries, newer.1 + bytes);
            newer.0 > kept.0 || newer.1 > kept.1
        });
        if let Some(last) = dropped {
            self.forget_up_to(all[last].0);
            writes.clear(Reserved::History.key(0, b""), Some(Reserved::History.key(all[last].0 + 1, b"")));
        }
        (self.stretches, self.open) = (all[dropped.map_or(0, |last| last + 1)..].into(), (0, 0));
    }

    /// The changes under `prefix` in the next entries after a revision. `last` is the group's revision.
    pub(super) fn page(
        &self,
        keys: &dyn Keys,
        tail: &[u8],
        prefix: &[u8],
        after: u64,
        last: u64,
    ) -> Result<HistoryPage, NotYet> {
        let entries: Entries<'_> = match (self.forgotten..last).contains(&after) {
            true => History::entries(keys, tail, after),
            false => Box::new(std::iter::empty()),
        };
        stored_history::page(keys, entries, (self.forgotten, last), |changes| {
            encode_under(prefix, Written::decode_all(changes))
        })
    }

    /// Its entries after a revision.
    pub(super) fn entries<'k>(keys: &'k dyn Keys, tail: &'k [u8], after: u64) -> Entries<'k> {
        let ends = [Reserved::History.key(after.saturating_add(1), b""), Reserved::History.end()];
        let stored = keys.walk((Included(&ends[0]), Excluded(&ends[1])), false).map(|item| {
            item.map(|(key, value)| match Reserved::parts(key) {
                (_, TAIL) => Item::Tail(value),
                (revision, _) => Item::Piece(revision, value),
            })
        });
        stored_history::entries(stored.chain([Ok(Item::Tail(tail))]), after)
    }
}

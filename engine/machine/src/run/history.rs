//! The last changes of a group, from which a watch catches up. They are dropped a *stretch* at a time.

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::call::changes::{HistoryPage, Written, encode_under};
use crate::state::reserved::Reserved;
use crate::state::{Keys, NotYet, Writes};

/// A stretch ends with this many entries or bytes. A page looks at as much.
const STRETCH: (u64, u64) = (1024, 1 << 20);
/// The most entries and bytes of all complete stretches.
const KEPT: (u64, u64) = (65_536, 64 << 20);
/// The changes of one entry are stored in pieces of this size.
const PIECE_BYTES: usize = 8 << 20;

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

    pub(super) fn add(&mut self, revision: u64, changes: &[u8], writes: &mut Writes) {
        if changes.is_empty() {
            return;
        }
        let bytes = changes.len() as u64;
        if bytes <= KEPT.1 {
            for (number, piece) in (0..).zip(changes.chunks(PIECE_BYTES)) {
                writes.keys.insert(Reserved::History.key(revision, &[number]), Some(piece.to_vec()));
            }
        }
        self.open = (self.open.0 + 1, self.open.1 + bytes);
        if self.open.0 < STRETCH.0 && self.open.1 < STRETCH.1 {
            return;
        }
        let all = [&self.stretches[..], &[(revision, self.open.0, self.open.1)]].concat();
        let mut newer = (0, 0);
        let dropped = all.iter().rposition(|(_, entries, bytes)| {
            newer = (newer.0 + entries, newer.1 + bytes);
            newer.0 > KEPT.0 || newer.1 > KEPT.1
        });
        if let Some(last) = dropped {
            self.forgotten = all[last].0;
            writes.clear(Reserved::History.key(0, b""), Some(Reserved::History.key(self.forgotten + 1, b"")));
        }
        (self.stretches, self.open) = (all[dropped.map_or(0, |last| last + 1)..].into(), (0, 0));
    }

    /// The changes under `prefix` in the next entries after a revision. `last` is the group's revision.
    pub(super) fn page(
        &self,
        keys: &dyn Keys,
        prefix: &[u8],
        after: u64,
        last: u64,
    ) -> Result<HistoryPage, NotYet> {
        let mut page = HistoryPage { forgotten: self.forgotten, reaches: last, entries: Vec::new() };
        if !(self.forgotten..last).contains(&after) {
            return Ok(page);
        }
        let (first, mut bytes) = (Reserved::History.key(after + 1, b""), 0);
        for item in keys.walk((Included(&first), Excluded(&Reserved::History.end())), false) {
            let (key, piece) = item?;
            let (revision, is_full) =
                (Reserved::parts(key).0, page.entries.len() as u64 >= STRETCH.0 || bytes >= STRETCH.1);
            match page.entries.last_mut() {
                Some((of, changes)) if *of == revision => changes.extend_from_slice(piece),
                _ if is_full => {
                    page.reaches = revision - 1;
                    break;
                }
                _ => page.entries.push((revision, piece.to_vec())),
            }
            bytes += piece.len() as u64;
        }
        page.entries.retain_mut(|(_, changes)| {
            *changes = encode_under(prefix, Written::decode_all(changes));
            !changes.is_empty()
        });
        Ok(page)
    }
}

//! The items of a checkpoint that belong to some slots, and the head of a group to which they have come.

use std::ops::Range;

use net::steps::TransactionId;
use raft::Index;
use snapshot::{Item, RangeTombstones, Sieve};

use super::Moves;
use super::arrival::Inflow;
use crate::kv::counting::{Sizes, Weight};
use crate::kv::counts::Counts;
use crate::kv::databases::{Databases, range_tombstones, restore_head, save_head, sizes_section};
use crate::kv::entry::saved_value;
use crate::kv::hash::Position;
use crate::kv::parts::{FIELD_DEADLINES, OWNERS, PARTS, saved_part};
use node::app::HEAD_KEY;

/// The bytes of a deadline in front of the key that it belongs to.
const DEADLINE_BYTES: usize = 8;

/// The sieve for the keys of some slots. They keep their spaces, and their parts keep their ids.
pub(in crate::kv) struct SlotSieve {
    /// The attempt that the keys arrive in.
    id: TransactionId,
    /// The giving group's. `None`: its head or another item was of an unknown form.
    databases: Option<Databases>,
    tombstones: RangeTombstones,
    counts: Counts,
    /// Those of the large values. Their keys come before their parts.
    ids: foldhash::HashSet<u64>,
}

impl SlotSieve {
    pub(in crate::kv) fn new(id: TransactionId, slots: Range<u16>) -> SlotSieve {
        let (tombstones, ids) = Default::default();
        SlotSieve { id, databases: None, tombstones, counts: Counts::new(slots), ids }
    }

    /// The database, the position and the name of a saved key, if it is one of the slots.
    fn own<'k>(&self, saved: &'k [u8]) -> Option<(u8, Position, &'k [u8])> {
        let (position, key) = Position::from_saved(saved)?;
        let db = self.databases.as_ref()?.of(position)?;
        self.counts.slots().contains(&position.slot()).then_some((db, position, key))
    }

    fn keeps_key(&mut self, item: Item<'_>) -> bool {
        let Some((db, position, key)) = self.own(item.key) else { return false };
        let Some(value) = saved_value(item.value) else {
            self.databases = None;
            return false;
        };
        let extent = value.extent();
        self.ids.extend((extent.id != 0).then_some(extent.id));
        self.counts.count(db, position, false, true);
        self.counts.count_expiring(db, false, value.expires.is_some());
        self.counts.weigh(db, position, 0, Weight::with(key, value, extent).bytes);
        true
    }
}

impl Sieve for SlotSieve {
    fn keeps(&mut self, item: Item<'_>, file: Index) -> bool {
        if item.key == HEAD_KEY {
            self.databases = restore_head(item.value).ok().map(|(_, databases)| databases);
            self.tombstones = range_tombstones(item.value);
            return false;
        }
        let names_own = |at: usize| item.key.get(at..).and_then(|saved| self.own(saved)).is_some();
        match item.key[0] {
            _ if self.tombstones.hide(item.key, file) => false,
            ..PARTS => self.keeps_key(item),
            PARTS..FIELD_DEADLINES => {
                saved_part(item.key, item.value).is_some_and(|(id, ..)| self.ids.contains(&id))
            }
            OWNERS => names_own(1),
            _ if runtime::mutant!("extract.loses_deadlines") => false,
            FIELD_DEADLINES..OWNERS => names_own(1 + DEADLINE_BYTES),
            _ => names_own(DEADLINE_BYTES),
        }
    }

    fn head(&self) -> Option<Vec<u8>> {
        let source = self.databases.as_ref()?;
        let arrival = Inflow::extracted(self.id, self.counts.clone(), source);
        let mut databases = source.for_extract();
        databases.moves = Some(Moves { arrival: Some(Box::new(arrival)), ..Moves::default() });
        let sizes = Sizes { are_exact: true, arriving: self.counts.bytes_by_database(), ..Sizes::UNKNOWN };
        Some([sizes_section(&sizes), save_head(&Counts::new(0..0), &databases)].concat())
    }
}

//! The removal of expired fields from hashes.
//!
//! Each replica keeps an index of its hashes by their earliest deadline. The index is local, because it holds the replica's
//! spaces. So the leader reads it and names the hashes in a [`Command::Prune`], which changes their pages alike on all replicas.
#![expect(clippy::big_endian_bytes, reason = "keys are compared as bytes")]

use std::num::NonZeroU64;
use std::ops::Bound;

use net::steps::Spared;
use redis::{Command, List, PRUNED_MAX};

use super::hash::Position;
use super::machine::Kv;
use super::parts::{FIELD_DEADLINES, PART_HEAD};

/// The bytes of the keys from which an entry takes no further one.
const KEYS_BYTES_MAX: usize = 64 << 10;

/// A lower bound of the index. Its position spares a walk the deleted entries of equal deadlines, and no checkpoint has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FirstField {
    /// No field has an earlier deadline.
    pub(super) ms: u64,
    position: Position,
}

impl FirstField {
    /// No field has a deadline.
    pub(super) const NONE: FirstField = FirstField::at(u64::MAX);

    pub(super) const fn at(ms: u64) -> FirstField {
        FirstField { ms, position: Position::slot_start(0) }
    }

    /// The bound at a hash's entry.
    fn of(ms: u64, map_key: &[u8]) -> FirstField {
        Position::from_saved(map_key).map_or(FirstField::at(ms), |(position, _)| FirstField { ms, position })
    }
}

/// The hashes that an entry names, each behind a byte for its database.
#[derive(Default)]
struct Hashes {
    keys: Vec<Vec<u8>>,
    bytes: usize,
}

impl Hashes {
    /// Adds one, unless the entry is full.
    fn add(&mut self, db: u8, key: &[u8]) {
        if self.bytes < KEYS_BYTES_MAX && self.keys.len() < PRUNED_MAX {
            self.keys.push([&[db], key].concat());
            self.bytes += key.len();
        }
    }
}

fn index_key(at_ms: u64, map_key: &[u8]) -> Vec<u8> {
    [&[FIELD_DEADLINES][..], &at_ms.to_be_bytes(), map_key].concat()
}

impl Kv {
    /// Moves a hash in the index.
    pub(super) fn move_field_deadline(
        &mut self,
        map_key: &[u8],
        before: Option<NonZeroU64>,
        after: Option<NonZeroU64>,
    ) {
        if let Some(before) = before {
            self.store.delete(&index_key(before.get(), map_key));
        }
        if let Some(after) = after {
            self.store.put(&index_key(after.get(), map_key), (PART_HEAD, b""), |_| ());
            self.databases.first_field = self.databases.first_field.min(FirstField::of(after.get(), map_key));
        }
    }

    /// The index without hidden keys: deadlines, and keys of the map.
    fn field_deadlines(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let FirstField { ms, position } = self.databases.first_field;
        let from = index_key(ms, &position.to_saved());
        let found =
            self.store.range((Bound::Included(&from), Bound::Excluded(&[FIELD_DEADLINES + 1])), false);
        let all =
            found.map_while(Result::ok).filter(|(_, value)| *value == PART_HEAD).filter_map(|(key, _)| {
                key[1..].split_first_chunk().map(|(at, map_key)| (u64::from_be_bytes(*at), map_key))
            });
        all.filter(|(_, map_key)| {
            Position::from_saved(map_key).is_none_or(|(position, _)| !self.is_hidden(position))
        })
    }

    /// The first entry of the index.
    pub(super) fn find_first_field(&self) -> FirstField {
        self.field_deadlines().next().map_or(FirstField::NONE, |(ms, map_key)| FirstField::of(ms, map_key))
    }

    /// Raises the lower bound of the index, if the blocks for that are resident.
    pub(super) fn raise_first_field(&mut self) {
        let found = self.store.resident_only(|| self.find_first_field());
        self.databases.first_field = found.unwrap_or(self.databases.first_field);
    }

    /// The entry that is due before a request that meets expired fields, or before a time entry. The request's own hashes come
    /// first in it, and others follow once their blocks are resident. Until then it may only advance the time.
    pub(super) fn choose_pruning(&self, request: &[u8], unix_ms: u64) -> Option<Vec<u8>> {
        let now_ms = unix_ms.max(self.databases.now_ms);
        let command = (self.databases.first_field.ms <= now_ms).then(|| Command::decode(request))?.ok()?;
        let mut hashes = Hashes::default();
        let is_met = self.meets_due(&command, |db, key, value| {
            let is_due = value.field_deadline().is_some_and(|at| at.get() <= now_ms);
            is_due.then(|| hashes.add(db, key)).is_some()
        });
        if !is_met {
            return None;
        }
        let (own, is_cold) = (hashes.keys.len(), self.has_cold_blocks());
        let others_max = if is_cold { self.store.keys_ahead_max() } else { PRUNED_MAX };
        let _resident = self.store.resident_only(|| {
            let due = self.field_deadlines().take_while(|(at_ms, _)| *at_ms <= now_ms).take(others_max);
            for (position, key) in due.filter_map(|(_, map_key)| Position::from_saved(map_key)) {
                self.databases.of(position).inspect(|db| hashes.add(*db, key));
            }
        });
        let keys = Vec::from_iter(hashes.keys.iter().map(Vec::as_slice));
        let entry = |count| Command::Prune { ms: unix_ms, keys: List::slice(&keys[..count]) };
        Some(match is_cold && self.awaits_blocks_of(&entry(keys.len())) {
            false => entry(keys.len()).to_vec(),
            true if own > 0 => entry(own).to_vec(),
            true => self.time_entry(unix_ms),
        })
    }

    /// Whether an entry would hold up the group for blocks, which are requested now.
    fn awaits_blocks_of(&self, entry: &Command<'_>) -> bool {
        let look = || self.look_at_sparing(entry, self.tuning.level, Some(&Spared::ALL));
        let (is_cold, mut patience) = (self.store.misses_blocks(look), self.group.cold_pruning.get());
        let is_starved = patience.runs_out(self.store.loads(), is_cold);
        self.group.cold_pruning.set(patience);
        is_cold && !is_starved && !runtime::mutant!("pruning.holds_up_group")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::tests::fixture::FakeCluster;

    #[test]
    fn the_bound_passes_pruned_hashes_of_one_deadline_and_returns_for_a_new_one() {
        const AT_MS: u64 = 1 << 44;
        let mut cluster = FakeCluster::new(1, redis::Redirect::Proxy);
        let mut add = |key: &str| {
            cluster.line(&format!("HSET {key} f 1 stays 1"));
            cluster.line(&format!("HPEXPIREAT {key} {AT_MS} FIELDS 1 f"));
        };
        (0..2000).for_each(|key| add(&key.to_string()));
        let (kv, time) = (&mut cluster.groups[0], Command::Time { ms: AT_MS }.to_vec());
        let (first_key, mut bounds) = (kv.field_deadlines().next().unwrap().1.to_vec(), Vec::new());
        while let Some(entry) = kv.choose_pruning(&time, AT_MS) {
            kv.execute(&Command::decode(&entry).unwrap(), &mut Vec::new());
            bounds.push(kv.databases.first_field);
        }
        assert_eq!((kv.statistics.expired_fields, bounds.len(), bounds[3]), (2000, 4, FirstField::NONE));
        assert!(bounds.windows(2).all(|pair| pair[0] < pair[1]), "{bounds:?}");

        kv.databases.first_field = bounds[1];
        kv.move_field_deadline(&first_key, None, NonZeroU64::new(AT_MS));
        assert_eq!(kv.field_deadlines().count(), 1);
    }
}

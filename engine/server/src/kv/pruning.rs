//! The removal of expired fields from hashes.
//!
//! Each replica keeps an index of its hashes by their earliest deadline. The index is local, because it holds the replica's
//! spaces. So the leader reads it and names the hashes in a [`Command::Prune`], which changes their pages alike on all replicas.
#![expect(clippy::big_endian_bytes, reason = "keys are compared as bytes")]

use std::num::NonZeroU64;
use std::ops::Bound;

use redis::{Command, List, PRUNED_MAX};

use super::hash::Position;
use super::machine::Kv;
use super::parts::{FIELD_DEADLINES, PART_HEAD};

/// The bytes of the keys from which an entry takes no further one.
const KEYS_BYTES_MAX: usize = 64 << 10;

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
            self.databases.first_field_ms = self.databases.first_field_ms.min(after.get());
        }
    }

    /// The index without hidden keys: deadlines, and keys of the map.
    fn field_deadlines(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let from = index_key(self.databases.first_field_ms, b"");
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

    /// The earliest deadline of any field.
    pub(super) fn first_field_deadline_ms(&self) -> u64 {
        self.field_deadlines().next().map_or(u64::MAX, |(at_ms, _)| at_ms)
    }

    /// Raises the lower bound of the fields' deadlines, as far as the index is resident.
    pub(super) fn raise_first_field(&mut self) {
        let found = self.store.resident_only(|| self.first_field_deadline_ms());
        self.databases.first_field_ms = found.unwrap_or(self.databases.first_field_ms);
    }

    /// The entry that is due before a request that meets expired fields, or before a time entry. The request's own hashes come
    /// first in it.
    pub(super) fn choose_pruning(&self, request: &[u8], unix_ms: u64) -> Option<Vec<u8>> {
        let now_ms = unix_ms.max(self.databases.now_ms);
        let command = (self.databases.first_field_ms <= now_ms).then(|| Command::decode(request))?.ok()?;
        let (mut keys, mut bytes) = (Vec::new(), 0);
        let mut add = |db: u8, key: &[u8]| {
            keys.extend((bytes < KEYS_BYTES_MAX && keys.len() < PRUNED_MAX).then(|| [&[db], key].concat()));
            bytes += key.len();
        };
        let is_met = self.meets_due(&command, |db, key, value| {
            let is_due = value.field_deadline().is_some_and(|at| at.get() <= now_ms);
            is_due.then(|| add(db, key)).is_some()
        });
        if !is_met {
            return None;
        }
        let _resident = self.store.resident_only(|| {
            let due = self.field_deadlines().take_while(|(at_ms, _)| *at_ms <= now_ms).take(PRUNED_MAX);
            for (position, key) in due.filter_map(|(_, map_key)| Position::from_saved(map_key)) {
                self.databases.of(position).inspect(|db| add(*db, key));
            }
        });
        let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
        Some(Command::Prune { ms: unix_ms, keys: List::slice(&keys) }.to_vec())
    }
}

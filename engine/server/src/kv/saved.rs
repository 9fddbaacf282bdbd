//! The keys in the files of a group's snapshot, for tools that read these without a machine.

use std::num::NonZeroU64;
use std::ops::Range;

use redis::{Type, Value};

pub use super::databases::range_tombstones;
use super::databases::{Databases, restore_head};
use super::entry::{checked_value, restore_key};
use node::app::HEAD_KEY;
use node::compat::RestoreError;

/// A saved key with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedKey<'a> {
    /// Its database.
    pub db: u8,
    /// The key.
    pub key: &'a [u8],
    /// Its type.
    pub kind: Type,
    /// The string, or the encoded collection.
    pub value: &'a [u8],
    /// When it expires by the wall clock, in milliseconds since 1970.
    pub expires: Option<NonZeroU64>,
    /// How far the times within its value are ahead of the wall clock.
    pub ahead_ms: u64,
    /// False for a deleted key.
    pub is_live: bool,
}

impl<'a> SavedKey<'a> {
    /// A key of database 0 that never expires.
    #[cfg(any(test, feature = "simulation"))]
    pub fn plain(key: &'a [u8], value: &'a [u8]) -> SavedKey<'a> {
        SavedKey { db: 0, key, kind: Type::String, value, expires: None, ahead_ms: 0, is_live: true }
    }
}

/// Decodes the entries of a save into keys with their databases.
#[derive(Default)]
pub struct SavedKeys {
    databases: Databases,
    /// The slots of a group that has taken part in a slot move. Its other keys are hidden.
    pub(crate) slots: Option<Range<u16>>,
}

impl SavedKeys {
    /// The id, the number and the bytes of an entry that is a live part of a large value.
    pub fn part<'a>(key: &[u8], value: &'a [u8]) -> Option<(u64, u64, &'a [u8])> {
        super::parts::saved_part(key, value)
    }

    /// The function libraries of the head that was read, encoded.
    pub fn libraries(&self) -> &[u8] {
        &self.databases.libraries
    }

    /// The scripts of the head that was read.
    pub fn scripts(&self) -> &redis::StoredScripts {
        &self.databases.scripts
    }

    /// The key of the next entry, in the order saved. `None`: the entry is not a key, its database was emptied, or its slot is
    /// that of another group.
    ///
    /// # Errors
    /// The entry is not one of the key-value machine.
    pub fn read<'a>(&mut self, key: &'a [u8], value: &'a [u8]) -> Result<Option<SavedKey<'a>>, RestoreError> {
        if key == HEAD_KEY {
            let (counts, databases) = restore_head(value)?;
            (self.slots, self.databases) = (databases.moves.is_some().then(|| counts.slots()), databases);
            return Ok(None);
        }
        if super::parts::is_of_parts(key) {
            return Ok(None);
        }
        let (position, key) = restore_key(key)?;
        if self.slots.as_ref().is_some_and(|slots| !slots.contains(&position.slot())) {
            return Ok(None);
        }
        let found = checked_value(value)?;
        let (is_live, deleted) = (found.is_some(), Value { kind: Type::String, bytes: b"", expires: None });
        let Value { kind, bytes: value, expires } = found.unwrap_or(deleted);
        let ahead_ms = self.databases.ahead_ms;
        let expires =
            expires.map(|at| NonZeroU64::new(at.get().saturating_sub(ahead_ms)).unwrap_or(NonZeroU64::MIN));
        Ok(self.databases.of(position).map(|db| SavedKey {
            db,
            key,
            kind,
            value,
            expires,
            ahead_ms,
            is_live,
        }))
    }
}

/// Calls `name` with the database, key and entry of each key in a whole state. It leaves out what may differ between
/// replicas: key counts, deadlines, the databases' spaces, and keys that wait to be freed.
///
/// # Errors
/// The entries are not from the key-value machine.
#[cfg(feature = "simulation")]
pub fn each_saved_key<'a>(
    entries: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    mut name: impl FnMut(u8, &'a [u8], &'a [u8]),
) -> Result<(), RestoreError> {
    let mut keys = SavedKeys::default();
    for (key, value) in entries {
        if let Some(saved) = keys.read(key, value)? {
            name(saved.db, saved.key, value);
        }
    }
    Ok(())
}

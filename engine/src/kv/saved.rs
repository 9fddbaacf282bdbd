//! The keys in the files of a group's snapshot, for tools that read these without a machine.

use std::num::NonZeroU64;

use redis::{Type, Value};

use super::databases::{Databases, restore_head};
use super::entry::{checked_value, restore_key};
use crate::app::HEAD_KEY;
use crate::compat::RestoreError;

/// A key, and what stands under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SavedKey<'a> {
    /// Its database.
    pub(crate) db: u8,
    /// The key.
    pub(crate) key: &'a [u8],
    /// Its type.
    pub(crate) kind: Type,
    /// The string, or the encoded collection.
    pub(crate) value: &'a [u8],
    /// When it expires by the wall clock, in milliseconds since 1970.
    pub(crate) expires: Option<NonZeroU64>,
    /// How far the times within its value are ahead of the wall clock.
    pub(crate) ahead_ms: u64,
    /// Whether it was not deleted.
    pub(crate) is_live: bool,
}

impl<'a> SavedKey<'a> {
    /// A key of database 0 that never expires.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn plain(key: &'a [u8], value: &'a [u8]) -> SavedKey<'a> {
        SavedKey { db: 0, key, kind: Type::String, value, expires: None, ahead_ms: 0, is_live: true }
    }
}

/// Tells whose keys the entries of a save are.
#[derive(Default)]
pub(crate) struct SavedKeys {
    databases: Databases,
}

impl SavedKeys {
    /// The id, the number and the bytes of an entry that is a live part of a large value.
    #[cfg(feature = "cli")]
    pub(crate) fn part<'a>(key: &[u8], value: &'a [u8]) -> Option<(u64, u64, &'a [u8])> {
        super::parts::saved_part(key, value)
    }

    /// The function libraries of the head that was read, encoded.
    #[cfg(feature = "cli")]
    pub(crate) fn libraries(&self) -> &[u8] {
        &self.databases.libraries
    }

    /// The key of the next entry, in the order saved. `None`: it is something else, or its database was emptied.
    ///
    /// # Errors
    /// The entry is not one of the key-value machine.
    pub(crate) fn read<'a>(
        &mut self,
        key: &'a [u8],
        value: &'a [u8],
    ) -> Result<Option<SavedKey<'a>>, RestoreError> {
        if key == HEAD_KEY {
            (_, self.databases) = restore_head(value)?;
            return Ok(None);
        }
        if super::parts::is_of_parts(key) {
            return Ok(None);
        }
        let (position, key) = restore_key(key)?;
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

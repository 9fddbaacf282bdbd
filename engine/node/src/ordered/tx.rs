//! The views through which a machine reads and changes the map.

use snapshot::{Changes, Seen, Store};

use super::keys::{KeyRange, Prefix, own_keys};
use super::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use snapshot::NotYet;

/// The byte in front of each value in the store.
pub(super) const VALUE: u8 = 1;

/// Keys in order, ascending or descending, each with its value.
///
/// The first [`NotYet`] is the last item: the missing blocks are loaded, and the function runs again.
pub struct Items<'a>(snapshot::Items<'a>);

impl<'a> Iterator for Items<'a> {
    type Item = Result<(&'a [u8], &'a [u8]), NotYet>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.0.next()?.map(|(key, value)| (key, &value[1..])))
    }
}

/// The current map, for a query.
pub struct View<'a> {
    pub(super) store: &'a Store,
}

impl<'a> View<'a> {
    /// The value of a key.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<&'a [u8]>, NotYet> {
        value_of(key.as_ref(), |key| self.store.get(key))
    }

    /// The keys of a range, ascending.
    pub fn range(&self, range: impl KeyRange) -> Items<'a> {
        Items(self.store.range(own_keys(range.ends()), false))
    }

    /// The keys of a range, descending.
    pub fn range_back(&self, range: impl KeyRange) -> Items<'a> {
        Items(self.store.range(own_keys(range.ends()), true))
    }

    /// The keys that begin with `prefix`, ascending.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Items<'a> {
        self.range(Prefix::new(prefix))
    }
}

/// The map with the changes of one command. The changes take effect together when the command succeeds.
pub struct Tx<'a> {
    pub(super) store: &'a Store,
    pub(super) changes: Changes,
}

impl<'a> Tx<'a> {
    pub(super) fn new(store: &'a Store) -> Tx<'a> {
        Tx { store, changes: Changes::default() }
    }

    /// The value of a key, as this command has left it.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<&[u8]>, NotYet> {
        value_of(key.as_ref(), |key| self.changes.get(self.store, key))
    }

    /// Gives a key a value.
    ///
    /// # Panics
    /// When the key is empty or longer than [`KEY_BYTES_MAX`], or the value longer than [`VALUE_BYTES_MAX`]. That
    /// stops the group: check what callers send.
    pub fn put(&mut self, key: impl Into<Vec<u8>>, value: impl AsRef<[u8]>) {
        let value = value.as_ref();
        assert!(
            value.len() <= VALUE_BYTES_MAX,
            "a value of the map has at most {VALUE_BYTES_MAX} bytes, not {}",
            value.len()
        );
        self.changes.put(sound(key.into()), [&[VALUE], value].concat());
    }

    /// Deletes a key, if it is there.
    pub fn delete(&mut self, key: impl Into<Vec<u8>>) {
        let key = key.into();
        if !key.is_empty() && key.len() <= KEY_BYTES_MAX {
            self.changes.delete(key);
        }
    }

    /// Deletes the keys of a range, in a time that does not depend on how many there are. Their room on the disk
    /// comes back with later compactions.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn delete_range(&mut self, range: impl KeyRange) -> Result<(), NotYet> {
        self.changes.delete_range(self.store, own_keys(range.ends()))
    }

    /// The keys of a range, ascending.
    pub fn range(&self, range: impl KeyRange) -> Items<'_> {
        Items(self.changes.range(self.store, own_keys(range.ends()), false))
    }

    /// The keys of a range, descending.
    pub fn range_back(&self, range: impl KeyRange) -> Items<'_> {
        Items(self.changes.range(self.store, own_keys(range.ends()), true))
    }

    /// The keys that begin with `prefix`, ascending.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Items<'_> {
        self.range(Prefix::new(prefix))
    }
}

/// A machine's value of a key. The empty key is the engine's, and differs between replicas.
fn value_of<'a>(key: &[u8], get: impl FnOnce(&[u8]) -> Seen<'a>) -> Seen<'a> {
    if key.is_empty() { Ok(None) } else { Ok(get(key)?.map(|value| &value[1..])) }
}

fn sound(key: Vec<u8>) -> Vec<u8> {
    assert!(!key.is_empty(), "a key of the map has at least one byte");
    assert!(
        key.len() <= KEY_BYTES_MAX,
        "a key of the map has at most {KEY_BYTES_MAX} bytes, not {}",
        key.len()
    );
    key
}

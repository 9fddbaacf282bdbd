//! Typed keys and values.

use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::items::Items;
use super::key::{Key, KeyPrefix, encode_bytes};
use super::ranges::{KeyRange, Prefix};
use super::source::NotYet;
use super::tx::{Read, Tx};
use crate::format::{Format, FormatError};

/// An error shows this much of a key, so that its cause still fits into a [`FormatError`].
const SHOWN_KEY_BYTES_MAX: usize = 48;

/// The keys of one type under one name, in their order, with values of any type of serde's:
/// `const TASKS: Table<(String, u64), Task> = Table::new("tasks");`
///
/// In a machine, a stored row that is not of these types panics with the table's name. That stops the group in `apply`.
pub struct Table<K, V> {
    name: &'static str,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K: Key, V: Serialize + DeserializeOwned> Table<K, V> {
    /// The table of this name, which stands in front of each of its keys.
    pub const fn new(name: &'static str) -> Table<K, V> {
        Table { name, types: PhantomData }
    }

    /// The value of a key.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn get(self, keys: &impl Read, key: &K) -> Result<Option<V>, NotYet> {
        Ok(keys.view().get(self.encode_key(key))?.map(|value| self.sound(self.decode_value(value))))
    }

    /// Gives a key a value.
    ///
    /// # Panics
    /// As [`Tx::put`], and if the value refuses to be encoded.
    pub fn put(self, tx: &mut Tx<'_>, key: &K, value: &V) {
        tx.put(self.encode_key(key), self.sound(self.encode_value(value)));
    }

    /// Deletes a key, if it is there.
    pub fn delete(self, tx: &mut Tx<'_>, key: &K) {
        tx.delete(self.encode_key(key));
    }

    /// The rows of a range, ascending.
    pub fn range<'a>(self, keys: &'a impl Read, range: impl RangeBounds<K>) -> Rows<'a, K, V> {
        Rows { table: self, items: keys.view().range(self.encode_range(range)) }
    }

    /// The rows of a range, descending.
    pub fn range_back<'a>(self, keys: &'a impl Read, range: impl RangeBounds<K>) -> Rows<'a, K, V> {
        Rows { table: self, items: keys.view().range_back(self.encode_range(range)) }
    }

    /// The rows whose keys begin with these elements, ascending: `TASKS.prefix(tx, &(queue,))`.
    pub fn prefix<'a>(self, keys: &'a impl Read, prefix: &impl KeyPrefix<K>) -> Rows<'a, K, V> {
        Rows { table: self, items: keys.view().prefix(self.encode_prefix(prefix)) }
    }

    /// The bytes of a key, for a batch of a map or the name of a timer.
    pub fn encode_key(self, key: &K) -> Vec<u8> {
        self.named(key)
    }

    /// The bytes that some keys begin with, for a watch. `&()` stands for the whole table.
    pub fn encode_prefix(self, prefix: &impl KeyPrefix<K>) -> Vec<u8> {
        self.named(prefix)
    }

    /// The bytes of a range, for [`Tx::delete_range`].
    pub fn encode_range(self, range: impl RangeBounds<K>) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
        let all = Prefix::new(self.named(&()));
        let end = |end: Bound<&K>, open: Bound<&[u8]>| match end {
            Bound::Unbounded => open.map(<[u8]>::to_vec),
            end => end.map(|key| self.named(key)),
        };
        (end(range.start_bound(), all.ends().0), end(range.end_bound(), all.ends().1))
    }

    /// The bytes of a value.
    ///
    /// # Errors
    /// The value refuses to be encoded.
    pub fn encode_value(self, value: &V) -> Result<Vec<u8>, FormatError> {
        let mut bytes = Vec::new();
        Format::Named.encode(value, &mut bytes).map(|()| bytes)
    }

    /// Reads a key.
    ///
    /// # Errors
    /// The bytes are no key of this table.
    pub fn decode_key(self, bytes: &[u8]) -> Result<K, FormatError> {
        let key = <(String, K)>::from_key(bytes).filter(|(name, _)| name == self.name);
        let wrong =
            || FormatError::new(format_args!("no key of table {:?}: {}", self.name, bytes.escape_ascii()));
        key.map(|(_, key)| key).ok_or_else(wrong)
    }

    /// Reads a value.
    ///
    /// # Errors
    /// The bytes are not of this table's type.
    pub fn decode_value(self, bytes: &[u8]) -> Result<V, FormatError> {
        Format::Named.decode(bytes)
    }

    /// Reads the value of an encoded key. Its error names the table and that key.
    #[doc(hidden)]
    pub fn decode_value_of(self, key: &[u8], value: &[u8]) -> Result<V, FormatError> {
        self.decode_value(value).map_err(|error| {
            let key = key.get(self.named(&()).len()..).unwrap_or_default();
            let front = key[..key.len().min(SHOWN_KEY_BYTES_MAX)].escape_ascii();
            FormatError::new(format_args!("the key \"{front}\" of table {:?}: {error}", self.name))
        })
    }

    /// Reads a key with its value.
    ///
    /// # Errors
    /// The bytes are not of this table's types.
    pub fn decode_row(self, key: &[u8], value: &[u8]) -> Result<(K, V), FormatError> {
        Ok((self.decode_key(key)?, self.decode_value_of(key, value)?))
    }

    fn named(self, key: &impl Key) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.name.len() + 32);
        encode_bytes(self.name.as_bytes(), &mut bytes);
        key.encode(&mut bytes);
        bytes
    }

    fn sound<T>(self, result: Result<T, FormatError>) -> T {
        result.unwrap_or_else(|error| panic!("a row of table {:?}: {error}", self.name))
    }
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Table<K, V> {
        *self
    }
}

impl<K, V> Copy for Table<K, V> {}

impl<K, V> std::fmt::Debug for Table<K, V> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("Table").field(&self.name).finish()
    }
}

/// The rows of a [`Table`] in order. The first [`NotYet`] is the last item.
#[derive(Debug)]
pub struct Rows<'a, K, V> {
    table: Table<K, V>,
    items: Items<'a>,
}

impl<K: Key, V: Serialize + DeserializeOwned> Iterator for Rows<'_, K, V> {
    type Item = Result<(K, V), NotYet>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.items.next()?.map(|(key, value)| self.table.sound(self.table.decode_row(key, value))))
    }
}

//! Typed keys and values in a map.

use std::ops::RangeBounds;

use futures_util::{Stream, StreamExt};
use machine::{Key, KeyPrefix, Prefix, Table};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::keys::{behind, span_of};
use super::{Answer, Batch, Item, LoadError, Map, MapError};
use crate::group::Event;

/// The revision of an entry, and the rows that it has changed. `None`: the row is deleted.
pub type RowChanges<K, V> = (u64, Vec<(K, Option<V>)>);

/// One [`Table`] in a map. For a [`Batch`] with conditions or a lease, the table gives the bytes of its keys and values.
pub struct MapTable<K, V> {
    map: Map,
    table: Table<K, V>,
}

impl Map {
    /// The rows of a table in this map.
    pub fn table<K, V>(&self, table: Table<K, V>) -> MapTable<K, V> {
        MapTable { map: self.clone(), table }
    }
}

impl<K: Key + 'static, V: Serialize + DeserializeOwned + 'static> MapTable<K, V> {
    /// The value of a key.
    pub fn get(&self, key: &K) -> Answer<Option<V>> {
        let (table, key) = (self.table, self.table.encode_key(key));
        let value = self.map.get(&key);
        Answer::new(
            async move { Ok(value.await?.map(|value| table.decode_value_of(&key, &value)).transpose()?) },
        )
    }

    /// The value of a key with its revision, as [`Map::get_with_revision`] gives them.
    pub fn get_with_revision(&self, key: &K) -> Answer<(Option<V>, u64)> {
        let (table, key) = (self.table, self.table.encode_key(key));
        let found = self.map.get_with_revision(&key);
        Answer::new(async move {
            let (value, revision) = found.await?;
            Ok((value.map(|value| table.decode_value_of(&key, &value)).transpose()?, revision))
        })
    }

    /// Gives a key a value.
    pub fn put(&self, key: &K, value: &V) -> Answer<()> {
        let done =
            self.table.encode_value(value).map(|value| self.map.put(self.table.encode_key(key), value));
        Answer::new(async move { done?.await })
    }

    /// Gives a key a value if it still has this revision, and returns the new one. `None`: nothing has changed.
    pub fn put_if(&self, key: &K, revision: u64, value: &V) -> Answer<Option<u64>> {
        let key = self.table.encode_key(key);
        let batch = Batch::new().require_revision(key.clone(), revision);
        let done = self.table.encode_value(value).map(|value| self.map.write(batch.put(key, value)));
        Answer::new(async move { done?.await })
    }

    /// Deletes a key, if it is there.
    pub fn delete(&self, key: &K) -> Answer<()> {
        self.map.delete(self.table.encode_key(key))
    }

    /// Puts any number of rows, as [`Map::load`] does.
    ///
    /// # Errors
    /// [`LoadError`].
    pub async fn load(&self, rows: impl IntoIterator<Item = (K, V)>) -> Result<u64, LoadError> {
        self.load_stream(futures_util::stream::iter(rows)).await
    }

    /// The same from a stream.
    ///
    /// # Errors
    /// [`LoadError`].
    pub async fn load_stream(&self, rows: impl Stream<Item = (K, V)>) -> Result<u64, LoadError> {
        let table = self.table;
        self.map
            .load_items(
                rows.map(move |(key, value)| Ok((table.encode_key(&key), table.encode_value(&value)?))),
            )
            .await
    }

    /// The first rows of a range, ascending, at most `limit`.
    pub fn page(&self, range: impl RangeBounds<K>, limit: usize) -> Answer<Vec<(K, V)>> {
        self.rows(self.map.page(self.table.encode_range(range), limit))
    }

    /// The last rows of a range, descending.
    pub fn page_back(&self, range: impl RangeBounds<K>, limit: usize) -> Answer<Vec<(K, V)>> {
        self.rows(self.map.page_back(self.table.encode_range(range), limit))
    }

    /// The first rows whose keys begin with these elements.
    pub fn prefix(&self, prefix: &impl KeyPrefix<K>, limit: usize) -> Answer<Vec<(K, V)>> {
        self.rows(self.map.page(Prefix::new(self.table.encode_prefix(prefix)), limit))
    }

    /// The next rows of [`MapTable::prefix`], behind the key `last`.
    pub fn prefix_after(&self, prefix: &impl KeyPrefix<K>, last: &K, limit: usize) -> Answer<Vec<(K, V)>> {
        let mut span = span_of(&Prefix::new(self.table.encode_prefix(prefix)));
        span.start = span.start.max(behind(&self.table.encode_key(last)));
        self.rows(self.map.page(span.ends(), limit))
    }

    /// The changes to the rows whose keys begin with these elements, after a revision. `&()` stands for all rows.
    pub fn watch<P: KeyPrefix<K>>(
        &self,
        prefix: &P,
        after: u64,
    ) -> impl Stream<Item = Result<RowChanges<K, V>, MapError>> + Send + Unpin + use<K, V, P> {
        let table = self.table;
        self.map.watch(table.encode_prefix(prefix), after).map(move |event| {
            let Event { revision, changes, .. } = event?;
            let rows = changes.into_iter().map(|(key, value)| {
                Ok((
                    table.decode_key(&key)?,
                    value.map(|value| table.decode_value_of(&key, &value)).transpose()?,
                ))
            });
            Ok((revision, rows.collect::<Result<_, MapError>>()?))
        })
    }

    fn rows(&self, page: Answer<Vec<Item>>) -> Answer<Vec<(K, V)>> {
        let table = self.table;
        Answer::new(async move {
            page.await?.iter().map(|(key, value)| Ok(table.decode_row(key, value)?)).collect()
        })
    }
}

impl<K, V> Clone for MapTable<K, V> {
    fn clone(&self) -> MapTable<K, V> {
        self.map.table(self.table)
    }
}

impl<K, V> std::fmt::Debug for MapTable<K, V> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("MapTable").field("map", &self.map).field("table", &self.table).finish()
    }
}

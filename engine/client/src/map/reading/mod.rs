//! Snapshots, and the reads that they share with transactions.

pub(super) mod cut;
pub(super) mod draft;
mod range_snapshot;
mod scan;
pub(super) mod source;
mod turns;
mod walk;

use std::ops::{Deref, RangeBounds};
use std::sync::{Arc, Mutex};

use machine::format::Format;
use machine::{FormatError, Key, KeyPrefix, KeyRange, Marks, Prefix, Table};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::cut::Scope;
use self::draft::{Draft, Write};
pub use self::scan::{Iter, Scan};
use self::source::{Age, Source};
use super::command::OWN_KEY_BYTES_MAX;
use super::keys::{own, span_of};
use super::{Answer, Map, MapError, Updates};
use crate::link::lock;

/// A moment of a map, after which [a watch can begin](Map::watch_from). It can be stored, also through serde.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "Vec<u8>", try_from = "Vec<u8>")]
pub struct Cursor {
    pub(super) floor: u64,
    pub(super) revision: u64,
    /// In a growing map: the revision of each of the machine's keys, where that is higher.
    pub(super) marks: Marks,
}

/// The first byte of a cursor with one revision.
const ONE_RANGE: u8 = 1;
/// That of a cursor whose marks follow.
const RANGES: u8 = 2;

impl From<Cursor> for Vec<u8> {
    fn from(Cursor { floor, revision, marks }: Cursor) -> Vec<u8> {
        let mut bytes = (if marks.is_zero() { ONE_RANGE } else { RANGES }, floor, revision).to_key();
        if !marks.is_zero() {
            Format::Named.encode(&marks, &mut bytes).expect("numbers and bytes can be written");
        }
        bytes
    }
}

impl TryFrom<Vec<u8>> for Cursor {
    type Error = FormatError;

    fn try_from(bytes: Vec<u8>) -> Result<Cursor, FormatError> {
        let mut rest = &bytes[..];
        let cursor = <(u8, u64, u64)>::decode(&mut rest).and_then(|(kind, floor, revision)| {
            let marks = match kind {
                ONE_RANGE => rest.is_empty().then(Marks::default),
                _ => Format::Named.decode(rest).ok().filter(|_| kind == RANGES),
            };
            Some(Cursor { floor, revision, marks: marks? })
        });
        cursor.ok_or_else(|| FormatError::new("these bytes are no cursor of a map"))
    }
}

/// The map at one moment, for any number of [reads](Reader). It is cheap to clone, and holds up no writer.
///
/// In a program that runs a replica, its reads run on the caller's thread. It keeps the values that later writes replace, so a
/// node revokes one that keeps too much: see [`MapError::Expired`].
#[derive(Debug)]
pub struct Snapshot(Reader);

impl Map {
    /// Takes a snapshot when the answer is awaited. It has every write that was acknowledged before.
    pub fn snapshot(&self) -> Answer<Snapshot> {
        self.open(Age::Fresh)
    }

    /// Takes a snapshot of this program's replica as it is, which needs no quorum. It may lack any number of the newest writes. A
    /// program without a replica gets [`Map::snapshot`], and so does one whose map has split into ranges.
    pub fn stale_snapshot(&self) -> Answer<Snapshot> {
        self.open(Age::Any)
    }

    fn open(&self, age: Age) -> Answer<Snapshot> {
        let group = self.whole();
        Answer::new(async move {
            Ok(Snapshot(Reader {
                source: Arc::new(Source::open(group.await?, age, Scope::Snapshot).await?),
                draft: None,
            }))
        })
    }
}

impl Snapshot {
    /// Its moment.
    pub fn cursor(&self) -> Cursor {
        self.source.cursor()
    }

    /// Every change under a prefix that it does not have.
    pub fn watch(&self, prefix: impl AsRef<[u8]>) -> Updates {
        Updates::new(self.source.group.clone(), prefix.as_ref(), &self.source.cursor())
    }
}

impl Clone for Snapshot {
    fn clone(&self) -> Snapshot {
        Snapshot(self.share())
    }
}

impl Deref for Snapshot {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.0
    }
}

/// The reads of a [`Snapshot`] or a [`Transaction`](super::Transaction). A function that takes `&Reader` serves both.
pub struct Reader {
    pub(super) source: Arc<Source>,
    /// The reads and writes of a transaction.
    pub(super) draft: Option<Arc<Mutex<Draft>>>,
}

impl Reader {
    fn share(&self) -> Reader {
        Reader { source: Arc::clone(&self.source), draft: self.draft.clone() }
    }

    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Answer<Option<Vec<u8>>> {
        let key = key.as_ref();
        if let Ok(None) = self.own_write(key)
            && let Some((value, _)) = self.source.get_now(&own(key))
        {
            self.draft.iter().for_each(|draft| lock(draft).note_key(key, value.is_some()));
            return Answer::new(std::future::ready(Ok(value)));
        }
        let values = self.get_many([key]);
        Answer::new(async move { Ok(values.await?.pop().flatten()) })
    }

    /// The values of several keys, in their order. A client asks for all at once.
    pub fn get_many(&self, keys: impl IntoIterator<Item: AsRef<[u8]>>) -> Answer<Vec<Option<Vec<u8>>>> {
        let keys = keys.into_iter().map(|key| Ok((key.as_ref().to_vec(), self.own_write(key.as_ref())?)));
        let (keys, reader) = (Result::<Vec<_>, MapError>::from_iter(keys), self.share());
        Answer::new(async move {
            let (keys, is_read) =
                (keys?, |write: &Option<Write>| write.as_ref().is_none_or(Write::needs_value));
            let asked =
                Vec::from_iter(keys.iter().filter(|(_, write)| is_read(write)).map(|(key, _)| own(key)));
            let mut found = reader.note_failure(reader.source.get_many(asked).await)?.into_iter();
            Result::from_iter(keys.into_iter().map(|(key, write)| {
                let stored = is_read(&write).then(|| found.next()?.0);
                reader
                    .draft
                    .iter()
                    .zip(&stored)
                    .for_each(|(draft, value)| lock(draft).note_key(&key, value.is_some()));
                match write {
                    Some(write) => write.over(&key, stored.flatten().as_deref()),
                    None => Ok(stored.flatten()),
                }
            }))
        })
    }

    /// The value of a key and the revision of its last change, as [`Scan::with_revisions`] gives it. That of a missing key is 0.
    pub fn get_with_revision(&self, key: impl AsRef<[u8]>) -> Answer<(Option<Vec<u8>>, u64)> {
        let found = self.range(&key..=&key).with_revisions().first();
        Answer::new(async move {
            Ok(found.await?.map_or((None, 0), |((_, value), revision)| (Some(value), revision)))
        })
    }

    /// The keys of a range with their values, ascending. It leaves out the keys of locks.
    pub fn range(&self, range: impl KeyRange) -> Scan<Vec<u8>, (Vec<u8>, Vec<u8>)> {
        Scan::new(self.share(), span_of(&range), |key| Ok(key.to_vec()), |_, value| Ok(value.to_vec()))
    }

    /// The same for the keys with a prefix.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Scan<Vec<u8>, (Vec<u8>, Vec<u8>)> {
        self.range(Prefix::new(prefix))
    }

    /// The rows of a table.
    pub fn table<K, V>(&self, table: Table<K, V>) -> ReadTable<'_, K, V> {
        ReadTable { reader: self, table }
    }

    #[inline]
    fn own_write(&self, key: &[u8]) -> Result<Option<Write>, MapError> {
        if key.len() > OWN_KEY_BYTES_MAX {
            return Err(MapError::KeyTooLong(key.len()));
        }
        self.draft.as_ref().map_or(Ok(None), |draft| lock(draft).write_of(key))
    }

    /// A transaction whose read has failed must not commit, whatever its program makes of the error.
    fn note_failure<T>(&self, result: Result<T, MapError>) -> Result<T, MapError> {
        result.inspect_err(|error| self.draft.iter().for_each(|draft| lock(draft).fail(error.clone())))
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("Reader").field(&self.source.cursor()).finish()
    }
}

/// One [`Table`] in a snapshot or a transaction.
#[derive(Debug)]
pub struct ReadTable<'r, K, V> {
    reader: &'r Reader,
    pub(super) table: Table<K, V>,
}

impl<K: Key + 'static, V: Serialize + DeserializeOwned + 'static> ReadTable<'_, K, V> {
    /// The value of a key.
    pub fn get(&self, key: &K) -> Answer<Option<V>> {
        let (table, key) = (self.table, self.table.encode_key(key));
        let value = self.reader.get(&key);
        Answer::new(
            async move { Ok(value.await?.map(|value| table.decode_value_of(&key, &value)).transpose()?) },
        )
    }

    /// The values of several keys, in their order.
    pub fn get_many<'k>(&self, keys: impl IntoIterator<Item = &'k K>) -> Answer<Vec<Option<V>>> {
        let table = self.table;
        let keys = Vec::from_iter(keys.into_iter().map(|key| table.encode_key(key)));
        let values = self.reader.get_many(&keys);
        let decode = move |(value, key): (Option<Vec<u8>>, Vec<u8>)| {
            Ok(value.map(|value| table.decode_value_of(&key, &value)).transpose()?)
        };
        Answer::new(async move { values.await?.into_iter().zip(keys).map(decode).collect() })
    }

    /// The rows of a range, ascending.
    pub fn range(&self, range: impl RangeBounds<K>) -> Scan<K, (K, V)> {
        self.scan(span_of(&self.table.encode_range(range)))
    }

    /// The rows whose keys begin with these elements, ascending.
    pub fn prefix(&self, prefix: &impl KeyPrefix<K>) -> Scan<K, (K, V)> {
        self.scan(span_of(&Prefix::new(self.table.encode_prefix(prefix))))
    }

    /// Those of them that lie in a range too, such as `(Excluded(last), Unbounded)` for the next page.
    pub fn prefix_within(&self, prefix: &impl KeyPrefix<K>, range: impl RangeBounds<K>) -> Scan<K, (K, V)> {
        let one = span_of(&Prefix::new(self.table.encode_prefix(prefix)));
        let other = span_of(&self.table.encode_range(range));
        self.scan(one.and(&other))
    }

    fn scan(&self, span: machine::Span) -> Scan<K, (K, V)> {
        let table = self.table;
        Scan::new(
            self.reader.share(),
            span,
            move |key| table.decode_key(key),
            move |key, value| table.decode_value_of(key, value),
        )
    }
}

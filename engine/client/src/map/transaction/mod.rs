//! Transactions as a program sees them.

mod brake;
mod contention;
mod nesting;
mod polling;

use std::ops::{Deref, RangeBounds};
use std::sync::{Arc, MutexGuard};

use machine::{Key, KeyPrefix, KeyRange, Prefix, Table};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) use self::brake::delay_of;
use self::contention::Contender;
pub(super) use self::contention::Queues;
pub(super) use self::nesting::check_outside;
pub(super) use self::polling::Poller;
use super::command::{Addend, Commit};
use super::keys::span_of;
use super::reading::cut::Scope;
use super::reading::draft::{Draft, Write};
use super::reading::source::{Age, Source};
use super::{Answer, Expiry, Lock, Map, MapError, ReadTable, Reader};
use crate::link::lock;

/// [Reads](Reader) of one snapshot, and writes that take effect together or not at all. It is strictly serializable, and takes
/// no locks: its commit fails if a key or range that it has read has changed. Its reads see its own writes.
///
/// A write returns nothing. If one is beyond a limit, each later read and the commit give that error.
#[must_use = "a transaction that is dropped changes nothing"]
pub struct Transaction {
    reader: Reader,
    contender: Contender,
}

impl Map {
    /// Runs `work` in a transaction, and commits that unless it returns an error. After a conflict, or if its snapshot has
    /// expired, a clone of `work` runs again. So it should have no other effect, and returns what it finds.
    ///
    /// Transactions that want the same keys take turns, the oldest first. Inside `work`, a write on the map itself fails with
    /// [`MapError::InTransaction`], and so does the transaction.
    ///
    /// # Errors
    /// That of `work` or of the commit. [`MapError::Starved`] after 30 s and eight runs in which other writes kept changing
    /// what it reads.
    pub async fn transact<T>(
        &self,
        work: impl AsyncFnOnce(&Transaction) -> Result<T, MapError> + Clone,
    ) -> Result<T, MapError> {
        self.try_transact(work).await
    }

    /// [`Map::transact`] for work with an error type of its own.
    ///
    /// # Errors
    /// As [`Map::transact`].
    pub async fn try_transact<T, E: From<MapError>>(
        &self,
        work: impl AsyncFnOnce(&Transaction) -> Result<T, E> + Clone,
    ) -> Result<T, E> {
        let group = self.ranges[0].1.group();
        check_outside(group)?;
        let mut tx = self.begin_with(Scope::AsRead(Vec::new())).await?;
        loop {
            let (work, attempt) = (work.clone(), &tx);
            let start = async move { work(attempt).await };
            // The error is not kept across a wait, so that it need not be `Send`.
            let result = match nesting::run(group.identity(), start).await? {
                Ok(result) => Some(result),
                Err(_) if matches!(tx.draft().failure, Some(MapError::Expired(_))) => None,
                Err(error) => return Err(error),
            };
            match tx.commit_or_restart().await? {
                Some(again) => tx = again,
                None => return Ok(result.expect("a transaction that has failed does not commit")),
            }
        }
    }

    /// Begins a transaction that its caller commits, and repeats after a conflict.
    pub fn begin(&self) -> Answer<Transaction> {
        self.begin_with(Scope::All)
    }

    pub(super) fn begin_with(&self, scope: Scope) -> Answer<Transaction> {
        let (group, queues) = (self.whole(), self.queues.clone());
        Answer::new(async move { Transaction::begin(Contender::new(group.await?, queues, scope)).await })
    }
}

impl Transaction {
    async fn begin(contender: Contender) -> Result<Transaction, MapError> {
        let source =
            Arc::new(Source::open(contender.group.clone(), Age::Fresh, contender.scope.clone()).await?);
        Ok(Transaction { reader: Reader { source, draft: Some(Arc::default()) }, contender })
    }

    /// Gives a key a value.
    pub fn put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.write(key.into(), Ok(Write::Set(Some(value.into()))));
    }

    /// Deletes a key, if it is there.
    pub fn delete(&self, key: impl Into<Vec<u8>>) {
        self.write(key.into(), Ok(Write::Set(None)));
    }

    /// Deletes the keys that a range has at the commit, except those of locks. The time does not depend on their number.
    pub fn delete_range(&self, range: impl KeyRange) {
        let (span, mut draft) = (span_of(&range), self.draft());
        draft.clear(span).unwrap_or_else(|error| draft.fail(error));
    }

    /// Adds to the counter that a key has at the commit. That is no read, so it never conflicts. A counter is an `i64` in eight
    /// bytes, little-endian, and a missing key counts as 0.
    pub fn add(&self, key: impl Into<Vec<u8>>, addend: i64) {
        self.write(key.into(), Ok(Write::Add(Addend::Bytes(addend))));
    }

    /// Has its writes fail with [`MapError::LeaseLost`] unless this lock is still held at the commit.
    pub fn require_lock(&self, lock: &Lock) {
        let conditions = &mut self.draft().conditions;
        *conditions = std::mem::take(conditions).require_lock(lock);
    }

    /// The rows of a table.
    pub fn table<K, V>(&self, table: Table<K, V>) -> WriteTable<'_, K, V> {
        WriteTable { tx: self, rows: self.reader.table(table) }
    }

    /// Makes its writes once the answer is awaited, exactly once also if the leader changes. It may fail with
    /// [`MapError::Conflict`]. A transaction without writes sends nothing, and has no conflict.
    pub fn commit(self) -> Answer<()> {
        let (mut contender, commit) = self.end();
        Answer::new(async move { contender.commit(commit).await })
    }

    /// Commits, and answers `None`. After a conflict it waits for its turn as [`Map::transact`] does, and gives a new transaction
    /// for the same work, which keeps the place of this one among those that want its keys.
    pub fn commit_or_restart(self) -> Answer<Option<Transaction>> {
        let (mut contender, commit) = self.end();
        Answer::new(async move {
            let Err(error) = contender.commit(commit).await else { return Ok(None) };
            contender.await_turn(error).await?;
            Transaction::begin(contender).await.map(Some)
        })
    }

    /// Forgets its writes, as dropping it does.
    pub fn rollback(self) {}

    fn draft(&self) -> MutexGuard<'_, Draft> {
        lock(self.reader.draft.as_ref().expect("a transaction has a draft"))
    }

    fn write(&self, key: Vec<u8>, write: Result<Write, MapError>) {
        let mut draft = self.draft();
        write.and_then(|write| draft.write(key, write)).unwrap_or_else(|error| draft.fail(error));
    }

    /// Its command. It lets go of its snapshot before that is sent.
    fn end(mut self) -> (Contender, Result<Option<Commit>, MapError>) {
        let mut ended = Draft::default();
        ended.fail(MapError::Expired(Expiry::Ended));
        let commit = std::mem::replace(&mut *self.draft(), ended).into_commit(self.source.cursor());
        if let Scope::AsRead(wanted) = &mut self.contender.scope {
            *wanted = self.reader.source.wanted();
        }
        (self.contender, commit)
    }
}

impl std::fmt::Debug for Transaction {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("Transaction").field(&self.source.cursor()).finish()
    }
}

impl Deref for Transaction {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.reader
    }
}

/// One [`Table`] in a transaction. It has the [reads](ReadTable) too.
#[derive(Debug)]
pub struct WriteTable<'t, K, V> {
    tx: &'t Transaction,
    rows: ReadTable<'t, K, V>,
}

impl<K: Key, V: Serialize + DeserializeOwned> WriteTable<'_, K, V> {
    /// Gives a key a value.
    pub fn put(&self, key: &K, value: &V) {
        let value = self.table.encode_value(value).map_err(MapError::from);
        self.tx.write(self.table.encode_key(key), value.map(|value| Write::Set(Some(value))));
    }

    /// Deletes a key, if it is there.
    pub fn delete(&self, key: &K) {
        self.tx.delete(self.table.encode_key(key));
    }

    /// Deletes the rows of a range, as [`Transaction::delete_range`] does.
    pub fn delete_range(&self, range: impl RangeBounds<K>) {
        self.tx.delete_range(self.table.encode_range(range));
    }

    /// The same for the rows whose keys begin with these elements.
    pub fn delete_prefix(&self, prefix: &impl KeyPrefix<K>) {
        self.tx.delete_range(Prefix::new(self.table.encode_prefix(prefix)));
    }
}

impl<K: Key> WriteTable<'_, K, i64> {
    /// Adds to the value of a key, as [`Transaction::add`] does.
    pub fn add(&self, key: &K, addend: i64) {
        self.tx.write(self.table.encode_key(key), Ok(Write::Add(Addend::Row(addend))));
    }
}

impl<'t, K, V> Deref for WriteTable<'t, K, V> {
    type Target = ReadTable<'t, K, V>;

    fn deref(&self) -> &ReadTable<'t, K, V> {
        &self.rows
    }
}

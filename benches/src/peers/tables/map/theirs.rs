//! fjall and redb, with caches that hold all keys.

use std::ops::Range;
use std::path::Path;

use anyhow::Result;
use fjall::{OptimisticTxDatabase, OptimisticTxKeyspace, PersistMode, Readable};
use redb::{ReadableDatabase, ReadableTable, TableDefinition};

use super::{Backend, Key, PUTS, Pair, pair};

const CACHE_BYTES: usize = 2 << 30;
/// The keys of one commit in a bulk load: as many as ours has under way.
const LOADED_AT_ONCE: usize = 16 << 10;
const SYNC: Option<PersistMode> = Some(PersistMode::SyncData);
const TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("keys");

fn batches(mut pairs: impl Iterator<Item = Pair>, len: usize) -> impl Iterator<Item = Vec<Pair>> {
    std::iter::from_fn(move || {
        Some(Vec::from_iter(pairs.by_ref().take(len))).filter(|batch| !batch.is_empty())
    })
}

struct Fjall(OptimisticTxKeyspace, OptimisticTxDatabase);

pub(super) fn fjall(dir: &Path) -> Result<Box<dyn Backend>> {
    let database = OptimisticTxDatabase::builder(dir).cache_size(CACHE_BYTES as u64).open()?;
    Ok(Box::new(Fjall(database.keyspace("keys", Default::default)?, database)))
}

impl Fjall {
    fn write(&self, pairs: Vec<Pair>) -> Result<()> {
        let mut batch = self.1.inner().batch().durability(SYNC);
        pairs.into_iter().for_each(|(key, value)| batch.insert(self.0.inner(), key, value));
        Ok(batch.commit()?)
    }
}

impl Backend for Fjall {
    fn load(&self, numbers: Range<u64>) -> Result<()> {
        batches(numbers.map(pair), LOADED_AT_ONCE).try_for_each(|batch| self.write(batch))
    }

    fn put(&self, pairs: &mut dyn Iterator<Item = Pair>) -> Result<()> {
        batches(pairs, PUTS).try_for_each(|batch| self.write(batch))
    }

    fn swap(&self, [one, other]: [Key; 2]) -> Result<()> {
        loop {
            let mut tx = self.1.write_tx()?.durability(SYNC);
            let values = [tx.get(&self.0, one)?, tx.get(&self.0, other)?];
            [other, one]
                .into_iter()
                .zip(values.into_iter().flatten())
                .for_each(|(key, value)| tx.insert(&self.0, key, value));
            if tx.commit()?.is_ok() {
                return Ok(());
            }
        }
    }

    fn get(&self, keys: &mut dyn Iterator<Item = Key>) -> Result<usize> {
        let snapshot = self.1.read_tx();
        keys.map(|key| Ok(snapshot.get(&self.0, key)?.map_or(0, |value| value.len()))).sum()
    }

    fn scan(&self) -> Result<usize> {
        self.1.read_tx().iter(&self.0).map(|item| Ok(item.value()?.len())).sum()
    }
}

struct Redb(redb::Database);

pub(super) fn redb(dir: &Path) -> Result<Box<dyn Backend>> {
    Ok(Box::new(Redb(redb::Database::builder().set_cache_size(CACHE_BYTES).create(dir.join("redb"))?)))
}

impl Redb {
    fn change(&self, change: impl FnOnce(redb::Table<'_, &[u8], &[u8]>) -> redb::Result) -> Result<()> {
        let tx = self.0.begin_write()?;
        change(tx.open_table(TABLE)?)?;
        Ok(tx.commit()?)
    }

    fn write(&self, pairs: Vec<Pair>) -> Result<()> {
        self.change(|mut table| {
            pairs.iter().try_for_each(|(key, value)| table.insert(&key[..], &value[..]).map(drop))
        })
    }
}

impl Backend for Redb {
    fn load(&self, numbers: Range<u64>) -> Result<()> {
        batches(numbers.map(pair), LOADED_AT_ONCE).try_for_each(|batch| self.write(batch))
    }

    fn put(&self, pairs: &mut dyn Iterator<Item = Pair>) -> Result<()> {
        batches(pairs, PUTS).try_for_each(|batch| self.write(batch))
    }

    fn swap(&self, [one, other]: [Key; 2]) -> Result<()> {
        self.change(|mut table| {
            let [first, second] = [one, other]
                .map(|key| table.get(&key[..]).map(|value| value.map(|value| value.value().to_vec())));
            table.insert(&other[..], &first?.unwrap_or_default()[..])?;
            table.insert(&one[..], &second?.unwrap_or_default()[..]).map(drop)
        })
    }

    fn get(&self, keys: &mut dyn Iterator<Item = Key>) -> Result<usize> {
        let table = self.0.begin_read()?.open_table(TABLE)?;
        keys.map(|key| Ok(table.get(&key[..])?.map_or(0, |value| value.value().len()))).sum()
    }

    fn scan(&self) -> Result<usize> {
        self.0.begin_read()?.open_table(TABLE)?.iter()?.map(|item| Ok(item?.1.value().len())).sum()
    }
}

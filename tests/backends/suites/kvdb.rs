//! The tests of Parity's `kvdb`, but for that of I/O statistics.

use std::io::{Error, Result};

use embed::Prefix;
use kvdb::{DBKeyValue, DBOp, DBTransaction, DBValue, KeyValueDB};
use kvdb_shared_tests as suite;

use crate::Backend;

/// A map with this many columns.
struct Columns(Backend, u32);

impl Columns {
    fn key(&self, column: u32, key: &[u8]) -> Result<Vec<u8>> {
        (column < self.1)
            .then(|| [&column.to_le_bytes(), key].concat())
            .ok_or_else(|| Error::other("no such column"))
    }
}

impl KeyValueDB for Columns {
    fn get(&self, column: u32, key: &[u8]) -> Result<Option<DBValue>> {
        self.0.map.get(self.key(column, key)?).wait().map_err(Error::other)
    }

    fn get_by_prefix(&self, column: u32, prefix: &[u8]) -> Result<Option<DBValue>> {
        self.iter_with_prefix(column, prefix).next().map(|item| Ok(item?.1)).transpose()
    }

    fn write(&self, changes: DBTransaction) -> Result<()> {
        let tx = self.0.map.begin().wait().map_err(Error::other)?;
        for change in changes.ops {
            let key = self.key(change.col(), change.key())?;
            match change {
                DBOp::Insert { value, .. } => tx.put(key, value),
                DBOp::Delete { .. } => tx.delete(key),
                DBOp::DeletePrefix { .. } => tx.delete_range(Prefix::new(key)),
            }
        }
        tx.commit().wait().map_err(Error::other)
    }

    fn iter(&self, column: u32) -> Box<dyn Iterator<Item = Result<DBKeyValue>> + '_> {
        self.iter_with_prefix(column, b"")
    }

    fn iter_with_prefix<'a>(
        &'a self,
        column: u32,
        prefix: &'a [u8],
    ) -> Box<dyn Iterator<Item = Result<DBKeyValue>> + 'a> {
        let items =
            self.0.map.snapshot().wait().unwrap().prefix(self.key(column, prefix).unwrap()).into_iter();
        Box::new(items.map(|item| item.map(|(key, value)| (key[4..].into(), value)).map_err(Error::other)))
    }
}

macro_rules! cases {
    ($($name:ident: $columns:expr,)*) => { $(
        #[test]
        fn $name() -> Result<()> {
            suite::$name(&Columns(Backend::new(), $columns))
        }
    )* };
}

cases! {
    test_put_and_get: 1,
    test_delete_and_get: 1,
    test_get_fails_with_non_existing_column: 1,
    test_write_clears_buffered_ops: 1,
    test_iter: 1,
    test_iter_with_prefix: 1,
    test_complex: 1,
    test_delete_prefix: suite::DELETE_PREFIX_NUM_COLUMNS,
}

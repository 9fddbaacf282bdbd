//! The tables and indexes of GlueSQL in a map.

use std::ops::Bound::{Excluded, Included, Unbounded};

use embed::{Map, MapError, Reader, Table};
use gluesql_core::ast::{IndexOperator, OrderByExpr};
use gluesql_core::data::{Key, Schema, SchemaIndex, SchemaIndexOrd, Value};
use gluesql_core::error::{Error, IndexError, Result};
use gluesql_core::executor::{RowContext, evaluate_stateless};
use gluesql_core::plan::{StatementPlan, plan_scalar_expr};
use gluesql_core::store::{self, RowIter, Store, StoreMut};
use gluesql_core::{chrono, planner};

const SCHEMAS: Table<String, Schema> = Table::new("schemas");
/// By table and key.
const ROWS: Table<(String, Vec<u8>), (Key, Vec<Value>)> = Table::new("rows");
/// The table, the index, the indexed value and the row's key.
const INDEXES: Table<IndexEntry, ()> = Table::new("indexes");

type IndexEntry = (String, String, Vec<u8>, Vec<u8>);

/// One connection to the database.
pub struct MapStorage {
    map: Map,
    tx: Option<embed::Transaction>,
}

fn failure(error: impl ToString) -> Error {
    Error::StorageMsg(error.to_string())
}

fn index_entry(schema: &Schema, index: &SchemaIndex, key: &[u8], values: &[Value]) -> Result<IndexEntry> {
    let columns = Vec::from_iter(schema.column_defs.iter().flatten().map(|column| column.name.clone()));
    let expr = plan_scalar_expr(index.expr.clone());
    let value: Value =
        evaluate_stateless(Some(RowContext::RefVecData { columns: &columns, values }), &expr)?.try_into()?;
    Ok((schema.table_name.clone(), index.name.clone(), value.to_cmp_be_bytes()?, key.to_vec()))
}

impl MapStorage {
    pub fn new(map: Map) -> MapStorage {
        MapStorage { map, tx: None }
    }

    fn tx(&self) -> Result<&embed::Transaction> {
        self.tx.as_ref().ok_or_else(|| failure("no transaction is open"))
    }

    /// Reads in the open transaction. A statement is planned before it has one.
    fn read<T>(&self, read: impl FnOnce(&Reader) -> std::result::Result<T, MapError>) -> Result<T> {
        match &self.tx {
            Some(tx) => read(tx),
            None => self.map.snapshot().wait().and_then(|snapshot| read(&snapshot)),
        }
        .map_err(failure)
    }

    fn schema(&self, table: &str) -> Result<Schema> {
        Ok(self.fetch_schema(table)?.ok_or_else(|| IndexError::TableNotFound(table.to_owned()))?)
    }

    /// Replaces or deletes rows, with their entries in the indexes.
    fn set_rows(&self, table: &str, rows: impl Iterator<Item = (Key, Option<Vec<Value>>)>) -> Result<()> {
        let (tx, schema) = (self.tx()?, self.schema(table)?);
        for (key, row) in rows {
            let place = (table.to_owned(), key.to_cmp_be_bytes()?);
            let old = if schema.indexes.is_empty() { None } else { self.fetch_data(table, &key)? };
            for index in &schema.indexes {
                let entry = |row: &Option<Vec<_>>| {
                    row.as_ref().map(|row| index_entry(&schema, index, &place.1, row)).transpose()
                };
                entry(&old)?.inspect(|entry| tx.table(INDEXES).delete(entry));
                entry(&row)?.inspect(|entry| tx.table(INDEXES).put(entry, &()));
            }
            match row {
                Some(row) => tx.table(ROWS).put(&place, &(key, row)),
                None => tx.table(ROWS).delete(&place),
            }
        }
        Ok(())
    }
}

impl Store for MapStorage {
    fn fetch_schema(&self, table: &str) -> Result<Option<Schema>> {
        self.read(|reader| reader.table(SCHEMAS).get(&table.to_owned()).wait())
    }

    fn fetch_all_schemas(&self) -> Result<Vec<Schema>> {
        self.read(|reader| reader.table(SCHEMAS).range(..).into_iter().map(|row| Ok(row?.1)).collect())
    }

    fn fetch_data(&self, table: &str, key: &Key) -> Result<Option<Vec<Value>>> {
        let place = (table.to_owned(), key.to_cmp_be_bytes()?);
        self.read(|reader| Ok(reader.table(ROWS).get(&place).wait()?.map(|(_, row)| row)))
    }

    fn scan_data(&self, table: &str) -> Result<RowIter<'_>> {
        let rows = self.read(|reader| Ok(reader.table(ROWS).prefix(&(table.to_owned(),))))?;
        Ok(Box::new(rows.into_iter().map(|row| Ok(row.map_err(failure)?.1))))
    }
}

impl StoreMut for MapStorage {
    /// The rows of an altered table are inserted anew after its schema, so the old ones go here.
    fn insert_schema(&mut self, schema: &Schema) -> Result<()> {
        if self.fetch_schema(&schema.table_name)?.is_some_and(|old| old.column_defs != schema.column_defs) {
            self.delete_schema(&schema.table_name)?;
        }
        self.tx().map(|tx| tx.table(SCHEMAS).put(&schema.table_name, schema))
    }

    fn delete_schema(&mut self, table: &str) -> Result<()> {
        let (tx, table) = (self.tx()?, (table.to_owned(),));
        tx.table(SCHEMAS).delete(&table.0);
        tx.table(ROWS).delete_prefix(&table);
        tx.table(INDEXES).delete_prefix(&table);
        Ok(())
    }

    fn append_data(&mut self, table: &str, rows: Vec<Vec<Value>>) -> Result<()> {
        let last =
            self.read(|reader| reader.table(ROWS).prefix(&(table.to_owned(),)).rev().first().wait())?;
        let next = if let Some((_, (Key::U64(last), _))) = last { last + 1 } else { 0 };
        self.set_rows(table, (next..).map(Key::U64).zip(rows.into_iter().map(Some)))
    }

    fn insert_data(&mut self, table: &str, rows: Vec<(Key, Vec<Value>)>) -> Result<()> {
        self.set_rows(table, rows.into_iter().map(|(key, row)| (key, Some(row))))
    }

    fn delete_data(&mut self, table: &str, keys: Vec<Key>) -> Result<()> {
        self.set_rows(table, keys.into_iter().map(|key| (key, None)))
    }
}

impl store::Transaction for MapStorage {
    fn begin(&mut self, autocommit: bool) -> Result<bool> {
        if self.tx.is_some() {
            return if autocommit { Ok(false) } else { Err(failure("a transaction is open already")) };
        }
        self.tx = Some(self.map.begin().wait().map_err(failure)?);
        Ok(autocommit)
    }

    fn rollback(&mut self) -> Result<()> {
        self.tx = None;
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        self.tx.take().map_or(Ok(()), |tx| tx.commit().wait().map_err(failure))
    }
}

impl store::Index for MapStorage {
    fn scan_indexed_data(
        &self,
        table: &str,
        index: &str,
        ascending: Option<bool>,
        filter: Option<(&IndexOperator, Value)>,
    ) -> Result<RowIter<'_>> {
        let (tx, prefix) = (self.tx()?, (table.to_owned(), index.to_owned()));
        let value =
            filter.as_ref().map(|(_, value)| value.to_cmp_be_bytes()).transpose()?.unwrap_or_default();
        let [first, behind] = [&[][..], &[0]]
            .map(|end| (table.to_owned(), index.to_owned(), [&value, end].concat(), Vec::new()));
        let range = match filter.map(|(operator, _)| operator) {
            None => (Unbounded, Unbounded),
            Some(IndexOperator::Eq) => (Included(first), Excluded(behind)),
            Some(IndexOperator::Lt) => (Unbounded, Excluded(first)),
            Some(IndexOperator::LtEq) => (Unbounded, Excluded(behind)),
            Some(IndexOperator::Gt) => (Included(behind), Unbounded),
            Some(IndexOperator::GtEq) => (Included(first), Unbounded),
        };
        let entries = tx.table(INDEXES).prefix_within(&prefix, range).keys();
        let entries = if ascending == Some(false) { entries.rev() } else { entries };
        Ok(Box::new(entries.into_iter().map(|entry| {
            let row = entry.and_then(|(table, _, _, key)| tx.table(ROWS).get(&(table, key)).wait());
            Ok(row.map_err(failure)?.ok_or(IndexError::ConflictOnEmptyIndexValueScan)?)
        })))
    }
}

impl store::IndexMut for MapStorage {
    fn create_index(&mut self, table: &str, name: &str, column: &OrderByExpr) -> Result<()> {
        let (mut schema, name) = (self.schema(table)?, name.to_owned());
        if schema.indexes.iter().any(|index| index.name == name) {
            return Err(IndexError::IndexNameAlreadyExists(name).into());
        }
        let index = SchemaIndex {
            name,
            expr: column.expr.clone(),
            order: SchemaIndexOrd::Both,
            created: chrono::Utc::now().naive_utc(),
        };
        for row in self.scan_data(table)? {
            let (key, values) = row?;
            self.tx()?
                .table(INDEXES)
                .put(&index_entry(&schema, &index, &key.to_cmp_be_bytes()?, &values)?, &());
        }
        schema.indexes.push(index);
        self.insert_schema(&schema)
    }

    fn drop_index(&mut self, table: &str, name: &str) -> Result<()> {
        let mut schema = self.schema(table)?;
        let place = schema.indexes.iter().position(|index| index.name == name);
        schema.indexes.remove(place.ok_or_else(|| IndexError::IndexNameDoesNotExist(name.to_owned()))?);
        self.tx()?.table(INDEXES).delete_prefix(&(table.to_owned(), name.to_owned()));
        self.insert_schema(&schema)
    }
}

impl store::Planner for MapStorage {
    fn plan(&self, statement: StatementPlan) -> Result<StatementPlan> {
        let schemas = planner::fetch_schema_map(self, &statement)?;
        planner::validate(&schemas, &statement)?;
        let by_key = planner::plan_primary_key(&schemas, planner::plan_schemaless(&schemas, statement)?);
        Ok(planner::plan_aggregate(planner::plan_hash_join(&schemas, planner::plan_index(&schemas, by_key))))
    }
}

impl store::AlterTable for MapStorage {}
impl store::Metadata for MapStorage {}
impl store::CustomFunction for MapStorage {}
impl store::CustomFunctionMut for MapStorage {}

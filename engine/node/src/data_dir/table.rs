//! The file `groups`: the [table of groups](Table) as of its first move or the last change of this node's replicas, and a checksum.
//!
//! A start must know the groups before it has read group 0. Else it would make an empty replica of a retired group, and two
//! of those could elect a leader.

use std::path::Path;

use super::durable;
use super::error::DataDirError;
use super::opening::DataDir;
use crate::members::Table;

pub(super) const FILE_NAME: &str = "groups";
/// More than a table with all ids takes.
const BYTES_MAX: u64 = 8 << 20;

/// The stored table. `None`: it has never changed.
pub(crate) fn read_table(dir: &Path) -> Result<Option<Table>, DataDirError> {
    let parse = |bytes: Vec<u8>| {
        let whole =
            bytes.split_last_chunk().filter(|(table, sum)| crc32fast::hash(table).to_le_bytes() == **sum);
        let damaged = || DataDirError::damaged(&dir.join(FILE_NAME), "it holds no table of groups");
        whole.and_then(|(table, _)| Table::decode(table)).ok_or_else(damaged)
    };
    durable::read(dir, FILE_NAME, BYTES_MAX)?.map(parse).transpose()
}

impl DataDir {
    /// The stored table, or else that of the cluster as it was founded.
    pub(crate) fn table(&self) -> Table {
        self.table.clone().unwrap_or_else(|| Table::founded(self.identity().groups))
    }

    /// Stores a table durably, if it is newer than the stored one and a start or a restore would act otherwise by it.
    pub(crate) fn store_table(&mut self, table: &Table) -> Result<(), DataDirError> {
        runtime::mutant!("table.not_stored" => return Ok(()));
        let (stored, node) = (self.table(), self.identity().node);
        let facts = |table: &Table| {
            let groups = table
                .groups()
                .map(|group| (group, table.placing.holds(group, node), table.placing.votes(group, node)));
            let of_map = table.bounds.as_ref().map(|_| Vec::from_iter(table.ranges.by_id()));
            (table.version > 0, table.placing.is_placed(), Vec::from_iter(groups), of_map)
        };
        if stored.age() < table.age() && facts(&stored) != facts(table) {
            let mut bytes = table.encode();
            bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
            durable::replace(self.dir(), FILE_NAME, &bytes)?;
            self.table = Some(table.clone());
        }
        Ok(())
    }
}

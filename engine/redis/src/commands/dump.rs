//! DUMP, RESTORE and MIGRATE.

use crate::table::Row;

pub(super) const ROWS: &[Row] = &[];

//! HyperLogLog.

use crate::table::Row;

pub(super) const ROWS: &[Row] = &[];

//! Places on the earth, in sorted sets.

use crate::table::Row;

pub(super) const ROWS: &[Row] = &[];

//! FUNCTION and FCALL.

use crate::table::Row;

pub(super) const ROWS: &[Row] = &[];

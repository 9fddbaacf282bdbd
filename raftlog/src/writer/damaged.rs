//! The live records that were found damaged. Their segments are not compacted until they have been replaced.

use raft::{GroupId, Index};

use crate::{index::records::Record, writer::segments::Segment};

/// A record that cannot be read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DamagedRecord {
    pub(crate) group: GroupId,
    /// Its highest entry that was found damaged.
    pub(crate) index: Index,
    pub(crate) record: Record,
}

/// The live records that were found damaged since the log was opened.
#[derive(Debug, Default)]
pub(crate) struct DamagedRecords {
    pub(crate) records: Vec<DamagedRecord>,
}

impl DamagedRecords {
    /// Whether one of them is in `segment`. Such a segment cannot be emptied, so it is not compacted.
    pub(crate) fn any_in<F>(&self, segment: &Segment<F>) -> bool {
        self.records.iter().any(|damaged| segment.holds(damaged.record.batch))
    }
}

//! The numbers of batches.

use std::fmt;

/// The number of a batch in one shard's log. Numbers only grow, and a start may skip some. 0 is before the
/// first batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BatchSeq(
    /// The bare number, as it stands in files and frames.
    pub u64,
);

impl fmt::Debug for BatchSeq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b{}", self.0)
    }
}

impl fmt::Display for BatchSeq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

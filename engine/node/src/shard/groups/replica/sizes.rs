//! The sizes of a replica's state, and of the entries that no checkpoint covers.

use std::time::Duration;

use crate::app::{Counts, Dataset};

/// What the machine has told of its state. A busy replica keeps its last numbers.
#[derive(Default)]
pub(super) struct Sizes {
    /// As of the last applied entry.
    pub(super) dataset: Dataset,
    pub(super) hidden_bytes: u64,
    /// As of the last turn in which it has applied or answered.
    pub(super) awaited_slices: u64,
    /// As of the last review.
    pub(super) counts: Counts,
    pub(super) memory_bytes: u64,
}

/// The entries that a replica has applied since its newest checkpoint: their bytes, and the time that they took.
#[derive(Clone, Copy, Default)]
pub(crate) struct Unflushed {
    /// At least the memory of their changes, as it was measured last.
    pub(super) applied: u64,
    /// The part that a checkpoint under way covers.
    flushing: u64,
    work: Duration,
    flushing_work: Duration,
}

impl Unflushed {
    pub(crate) fn bytes(self) -> u64 {
        self.applied + self.flushing
    }

    /// About how long a start would take to apply them again.
    pub(crate) fn work(self) -> Duration {
        self.work + self.flushing_work
    }

    pub(crate) fn add_work(&mut self, work: Duration) {
        self.work += work;
    }

    pub(crate) fn begin_flush(&mut self) {
        self.flushing_work += std::mem::take(&mut self.work);
        self.flushing += std::mem::take(&mut self.applied);
    }

    pub(crate) fn flushed(&mut self) {
        (self.flushing, self.flushing_work) = (0, Duration::ZERO);
    }

    pub(crate) fn flush_failed(&mut self) {
        self.applied += std::mem::take(&mut self.flushing);
        self.work += std::mem::take(&mut self.flushing_work);
    }
}

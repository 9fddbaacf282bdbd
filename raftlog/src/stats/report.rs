//! What a start found, and how long it took.

use crate::BatchSeq;

/// What recovery saw.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// Bytes read from segment files.
    pub bytes_read: u64,
    /// The bytes of intact batches after a torn one, which were never acknowledged and are dropped. The torn
    /// batch itself is not counted.
    pub torn_tail_bytes: u64,
    /// The number of valid segments.
    pub segments: usize,
    /// The last valid batch.
    pub last_batch: BatchSeq,
    /// The number of durable parts of the log that cannot be read.
    pub losses: usize,
    /// The number of groups that lost data with them.
    pub groups_lost: usize,
    /// How long it took.
    pub phases: Phases,
}

/// The steps of [`Log::open`](crate::Log::open), in microseconds by [`Options::clock`](crate::Options::clock).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Phases {
    /// Opening and syncing all files, and reading their first blocks.
    pub survey_us: u64,
    /// Reading the valid segments.
    pub read_us: u64,
    /// Replaying the records.
    pub replay_us: u64,
    /// Rewriting unconfirmed batches, and writing this start's first segment and checkpoint.
    pub write_us: u64,
}

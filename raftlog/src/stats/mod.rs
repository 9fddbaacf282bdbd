//! What the log counts and measures: while it runs (`measures`), and at its start (`report`).

pub(crate) mod measures;
pub(crate) mod report;

use measures::{Spread, Took};
use report::Report;

/// Counters since the log was opened, and what it holds now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Batches issued, seals and checkpoints included.
    pub batches: u64,
    /// Records in them.
    pub records: u64,
    /// Bytes handed to the disk: headers and padding included.
    pub bytes: u64,
    /// The time from a batch's first record until it is issued.
    pub waited: Took,
    /// The time from issuing a batch until its own write is durable.
    pub written: Took,
    /// The distribution of [`Stats::written`].
    pub write_spread: Spread,
    /// The time from issuing a batch until it and all earlier batches are durable. Acknowledgements wait this long.
    pub acked: Took,
    /// Segments started.
    pub rolls: u64,
    /// Checkpoints taken.
    pub checkpoints: u64,
    /// The time from queueing a checkpoint until it is durable.
    pub checkpointed: Took,
    /// The bytes of checkpoints, segment indexes included.
    pub checkpoint_bytes: u64,
    /// Entries written once more to empty old segments, in bytes.
    pub relocated_bytes: u64,
    /// The bytes of entries that the scrubber verified.
    pub scrubbed_bytes: u64,
    /// Complete passes of the scrubber.
    pub scrub_passes: u64,
    /// What the pass under way has read, of [`Stats::live_bytes`].
    pub scrub_pass_bytes: u64,
    /// The time since the last pass ended; until one did, since the first turn.
    pub scrub_age_us: u64,
    /// Records found damaged since the log was opened. If there are any, replace the disk.
    pub damages: u64,
    /// Times that entries asked for were in the cache.
    pub cache_hits: u64,
    /// Reads of entries that were not in the cache.
    pub cache_misses: u64,
    /// What was read of segments for whatever reason, in bytes, since the log was opened.
    pub read_bytes: u64,
    /// Reads that found damage. Repeated reads of the same damage all count.
    pub damaged_reads: u64,
    /// Reads that the disk refused.
    pub failed_reads: u64,
    /// Times that a group gave up what could not be read, since the log was opened.
    pub group_losses: u64,
    /// Relocation jobs begun: each moves up to 256 KiB, or one record.
    pub relocations: u64,
    /// Segments that became free to be used again.
    pub segments_freed: u64,
    /// Times that no segment could be made, for want of room or by a fault: each is tried again.
    pub segments_failed: u64,
    /// Batches that had to wait because no segment was ready, the one that waits now included.
    pub stalled: Took,
    /// What the start found.
    pub recovery: Report,
    /// Batches in flight now.
    pub in_flight: usize,
    /// Bytes building, waiting and in flight now.
    pub unsynced_bytes: u64,
    /// Bytes in the entry cache now.
    pub cache_bytes: u64,
    /// Segments that hold something that is or may be needed.
    pub segments_live: usize,
    /// Segments ready to be written.
    pub segments_ready: usize,
    /// The bytes of live entries in segments. Far less than the size of the live segments means that these are
    /// sparse.
    pub live_bytes: u64,
    /// What all segment files take on disk.
    pub file_bytes: u64,
    /// Groups known.
    pub groups: usize,
    /// Entries are refused: the log is at its cap, or its disk is full.
    pub is_full: bool,
}

//! Lives of the node simulator that have met a fault.

use ringraft_tests::core_sim::trace::Trace;
use ringraft_tests::node_sim::run;

/// A compaction finds a file unreadable, and the store meets the same block as it moves its keys into memory.
#[test]
fn nothing_is_applied_after_a_damaged_block() {
    run::seed(5_000_006_569, &Trace::silent()).unwrap();
}

/// Beside a split, a pipeline of this life changes more bytes than a segment of its log holds.
#[test]
fn a_transaction_that_exceeds_a_segment_travels_in_pieces() {
    run::seed(3_411_100_005, &Trace::silent()).unwrap();
}

/// The nodes of this life have a slow disk and no block cache, and the last reads go through each of the seven.
#[test]
fn the_last_reads_have_the_time_that_their_disk_needs() {
    run::seed(4_412_200_023, &Trace::silent()).unwrap();
}

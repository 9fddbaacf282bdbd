//! The Raft core under the partitions of five nodes that leave a quorum.

use ringraft_tests::core_sim::graphs::{one_way, two_way};
use ringraft_tests::core_sim::run;

/// One thread, since real clusters run beside these tests.
const THREADS: usize = 1;

#[test]
fn whatever_two_way_links_are_cut_a_connected_majority_commits() {
    let graphs = two_way(5);
    assert!(graphs.len() > 600);
    assert_eq!(run::graphs(&graphs, THREADS), Vec::<String>::new());
}

#[test]
fn whatever_one_way_links_are_cut_a_whole_majority_commits() {
    // All 16,384 are lived by `cargo sim core --graphs`.
    let graphs: Vec<_> = one_way().step_by(61).collect();
    assert_eq!(run::graphs(&graphs, THREADS), Vec::<String>::new());
}

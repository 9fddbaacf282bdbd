//! A leader that is killed, moved or stopped under load.

use std::time::Duration;

use ringraft_tests::failover::{self, Event, Load};
use ringraft_tests::steps::{PATIENCE, start};
use testkit::needs::size;
use testkit::process::Options;

#[test]
fn clients_of_the_other_nodes_get_no_error_and_each_write_counts_once() {
    let mut cluster = start(Options { groups: Some(1), ..Options::default() });
    cluster.command("SET ready 1", PATIENCE).expect("it serves");
    let load = Load { connections: 8, pipeline: 16, warm_up: Duration::ZERO };
    for event in [Event::Kill, Event::Move, Event::Stop].repeat(size(1, 5)) {
        let seen = failover::round(&mut cluster, event, load).expect("a round");
        assert!(seen.counted > 0 && seen.faults.is_empty(), "{event:?}: {seen:?}");
    }
}

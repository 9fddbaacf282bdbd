//! Commands that take longer than an election timeout and a deadline: the others wait, and no error comes of it.

use std::time::{Duration, Instant};

use fastrand::Rng;
use ringraft_tests::core_sim::trace::Trace;
use ringraft_tests::node_sim::{long_work, run};
use ringraft_tests::steps::{connect, start};
use testkit::client::{Value, encode};
use testkit::poll;
use testkit::process::Options;

const PATIENCE: Duration = Duration::from_secs(60);

/// Writes, and then decodes JSON for ever.
const ENDLESS: &[u8] = b"redis.call('set', 'half', 'way') while true do cjson.decode('[1, 2, 3]') end";

fn simulated(play: fn(Rng, Trace)) {
    (0..3).for_each(|seed| run::script(seed, &Trace::silent(), play).unwrap());
}

#[test]
fn long_work_keeps_the_leader() {
    simulated(long_work::long_work_keeps_the_leader);
}

#[test]
fn writes_wait_for_a_slow_flush() {
    simulated(long_work::writes_wait_for_a_slow_flush);
}

#[test]
fn a_flush_that_hangs_holds_no_write_for_ever() {
    simulated(long_work::a_flush_that_hangs_holds_no_write_for_ever);
}

#[test]
fn a_script_that_is_cut_short_changes_nothing() {
    simulated(long_work::a_script_that_is_cut_short_changes_nothing);
}

#[test]
fn a_killed_script_stays_dead() {
    simulated(long_work::a_killed_script_stays_dead);
}

#[test]
fn an_endless_script_ends_at_its_time_or_by_a_kill_at_any_node_and_others_only_wait() {
    let cluster = start(Options { groups: Some(1), ..Options::default() });
    let mut clients = [1, 2, 3].map(|node| connect(cluster.address(node)));
    let set_time =
        |ms: &str| cluster.command(&format!("CONFIG SET busy-reply-threshold {ms}"), PATIENCE).unwrap();
    let endless = encode(&[b"EVAL", ENDLESS, b"0"]);

    // Longer than a deadline, with the grace of a node that has passed a request on.
    set_time("3500");
    let mut sender = connect(cluster.address(2));
    sender.send(&[&endless[..], b"INCR n\r\n"].concat()).unwrap();
    clients.iter_mut().for_each(|client| client.send(b"INCR n\r\n").unwrap());
    assert_eq!(sender.receive().unwrap().error_code(), Some("ERR"));
    for client in clients.iter_mut().chain([&mut sender]) {
        assert!(matches!(client.receive().unwrap(), Value::Integer(1..=4)));
    }

    set_time("600000");
    for client in &mut clients {
        sender.send(&endless).unwrap();
        let is_killed = || client.line("SCRIPT KILL").unwrap() == Value::Simple("OK".into());
        assert!(poll::until(Instant::now() + PATIENCE, is_killed));
        assert_eq!(sender.receive().unwrap().error_code(), Some("ERR"));
    }
    assert_eq!(sender.line("SCRIPT KILL").unwrap().error_code(), Some("NOTBUSY"));
    assert_eq!(sender.line("EXISTS half").unwrap(), Value::Integer(0));
}

//! Commands and queries that take long.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use ringraft::wait;

use super::relay::Relay;
use super::*;

static IS_WORKING: AtomicBool = AtomicBool::new(false);

/// With `true` it writes or reads until a call with `false` comes, and says whether one came.
struct Endless;

fn work(is_long: bool, mut step: impl FnMut()) -> bool {
    let began = Instant::now();
    IS_WORKING.store(is_long, SeqCst);
    while IS_WORKING.load(SeqCst) && began.elapsed() < PATIENCE {
        step();
    }
    !IS_WORKING.load(SeqCst)
}

impl Machine for Endless {
    const NAME: &'static str = "endless";
    type Command = bool;
    type Reply = bool;
    type Query = bool;
    type Answer = bool;

    fn apply(&self, _: &Entry, is_long: bool, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
        Ok(work(is_long, || tx.put("key", "")))
    }

    fn query(&self, is_long: bool, view: &View<'_>) -> Result<bool, NotYet> {
        Ok(work(is_long, || _ = view.prefix("").count()))
    }
}

#[test]
fn the_shard_serves_other_groups_during_a_long_command_or_query() {
    let cluster =
        LocalCluster::new(1, |node| node.groups(2).deadline(PATIENCE), |_| Ordered::from(Endless)).unwrap();
    let [busy, other] = [1, 2].map(|group| cluster.node(1).machine::<Endless>(group).unwrap());
    let command = busy.propose(&true);
    until(|| IS_WORKING.load(SeqCst));
    assert_eq!((other.query_blocking(&false), wait(command)), (Ok(true), Ok(true)));
    let query = busy.query(&true);
    until(|| IS_WORKING.load(SeqCst));
    assert_eq!((other.query_blocking(&false), wait(query)), (Ok(true), Ok(true)));
}

/// Takes longer for a command than a client waits for a silent node.
struct Slow;

impl Machine for Slow {
    const NAME: &'static str = "slow";
    type Command = String;
    type Reply = ();
    type Query = ();
    type Answer = ();

    fn apply(&self, _: &Entry, _: String, tx: &mut Tx<'_>) -> Result<(), NotYet> {
        let began = Instant::now();
        while began.elapsed() < Duration::from_millis(2500) {
            tx.put("key", "");
        }
        Ok(())
    }

    fn query(&self, (): (), _: &View<'_>) -> Result<(), NotYet> {
        Ok(())
    }
}

#[test]
fn a_client_stays_with_a_node_that_reads_no_ping_behind_a_large_slow_write() {
    let cluster = LocalCluster::new(1, |node| node.deadline(PATIENCE), |_| Ordered::from(Slow)).unwrap();
    let relay = Relay::to(ready(cluster.node(1)).client_address().unwrap());
    let client = wait(ringraft::Client::to([relay.address]).timeout(PATIENCE).connect()).unwrap();
    let handle = client.handle::<Slow>().unwrap();
    handle.propose_blocking(&"x".repeat(8 << 20)).unwrap();
    let before = relay.request_bytes();
    handle.query_blocking(&()).unwrap();
    assert!(relay.request_bytes() > before, "the client has left its first connection");
}

//! Wrote `0.3.0.tar.xz`, as an example of commit 4517b1a1 beside `stock.rs`:
//!
//! ```sh
//! for name in map stock; do cargo run --example make_third -- OUT $name; done
//! find OUT -name '*.log' -exec fallocate --dig-holes {} \; && tar --sparse -C OUT -cJf 0.3.0.tar.xz .
//! ```
//!
//! Each of `map` and `stock` has three nodes whose process has ended without a shutdown. Node 1 has a checkpoint with entries
//! behind it, node 2 has a checkpoint of the end, and node 3 has only its log. `map/events` has what a watch of all keys saw.

mod stock;

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use ringraft::{Batch, Engine, GroupId, Map, StateMachine, wait};
use stock::{Command, Stock, deliver, stock};

/// The time of the leases and the timer that end once the archive is opened, and of those that do not.
const SHORT_MS: u64 = 3000;
const LONG_MS: u64 = 90 * 365 * 24 * 3600 * 1000;

fn until(holds: impl Fn() -> bool) {
    while !holds() {
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

fn start<S: StateMachine>(dir: &Path, machine: fn(GroupId) -> S) -> [Engine; 3] {
    let peers =
        [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap()).map(|port| port.local_addr().unwrap());
    let nodes = [1, 2, 3].map(|id| {
        let builder = Engine::embedded(id, dir.join(format!("node-{id}"))).deadline(Duration::from_secs(60));
        (1..).zip(peers).fold(builder, |all, (id, address)| all.peer(id, address)).start(machine).unwrap()
    });
    until(|| nodes.iter().all(|node| node.level().0 == 3));
    nodes
}

fn checkpoint(node: &Engine, revision: u64) {
    until(|| node.status().groups[1].applied.0 >= revision);
    node.take_snapshots();
    until(|| node.status().groups[1].snapshot.0 >= revision);
}

fn make_map(dir: &Path) -> ! {
    let nodes = start(dir, Map::machine);
    let map = nodes[0].map().unwrap();
    let [short, long] = [SHORT_MS, LONG_MS].map(Duration::from_millis);
    let leases = [short, long, long].map(|time| map.lease(time).wait().unwrap());
    let held = map.campaign("held", "holder", long).wait().unwrap();
    let passing = map.campaign("passed", "holder", short).wait().unwrap();
    for part in 1..=2 {
        for (name, lease) in ["short", "long", "revoked"].into_iter().zip(&leases) {
            map.put_leased(format!("{name}/{part}"), name, lease).wait().unwrap();
        }
        map.put_leased(format!("freed/{part}"), "leased", &leases[0]).wait().unwrap();
        let batch = Batch::new().put(format!("freed/{part}"), "plain").require_lock(&held).once([part]);
        let revision = map.write(batch).wait().unwrap().unwrap();
        if part == 1 {
            checkpoint(&nodes[0], revision);
        }
    }
    let _candidates = ["held", "passed"].map(|name| map.campaign(name, "candidate", long));
    until(|| {
        map.page(.., 100).wait().unwrap().iter().filter(|(_, value)| value == b"candidate").count() == 2
    });
    map.lock("released", long).wait().unwrap().unlock().wait().unwrap();
    let [short, _long, revoked] = leases;
    revoked.revoke().wait().unwrap();
    let last = map.write(Batch::new().put("token", held.token().to_string())).wait().unwrap().unwrap();
    checkpoint(&nodes[1], last);

    let (mut watch, mut events, mut seen) = (map.watch("", 0), String::new(), 0);
    while seen < last {
        let event = wait(watch.recv()).unwrap();
        seen = event.revision;
        events += &format!("{seen} {:?}\n", event.changes);
    }
    std::fs::write(dir.join("events"), events).unwrap();
    assert!(!short.is_lost() && !passing.lease().is_lost());
    std::process::exit(0)
}

fn make_stock(dir: &Path) -> ! {
    let nodes = start(dir, stock::<1>);
    let handle = nodes[0].handle::<Stock<1>>().unwrap();
    handle.propose_blocking(&deliver("nails", 1)).unwrap();
    checkpoint(&nodes[0], wait(handle.revision()).unwrap());
    handle.propose_blocking(&deliver("nails", 2)).unwrap();
    drop(nodes);

    let nodes = start(dir, stock::<2>);
    let handle = nodes[0].handle::<Stock<2>>().unwrap();
    handle.propose_blocking(&deliver("nails", 4)).unwrap();
    until(|| wait(nodes[0].raise_version()) == Ok(2));
    (0..2).for_each(|_| wait(handle.propose_once("delivery", &deliver("nails", 10))).unwrap());
    for (article, after_ms) in [("salt", LONG_MS), ("milk", SHORT_MS)] {
        handle.propose_blocking(&deliver(article, 1)).unwrap();
        handle.propose_blocking(&Command::Discard { article: article.to_owned(), after_ms }).unwrap();
    }
    checkpoint(&nodes[1], wait(handle.revision()).unwrap());
    assert_eq!(
        handle.query_blocking(&()).unwrap(),
        [("milk".into(), 12), ("nails".into(), 127), ("salt".into(), 12)]
    );
    assert_eq!(nodes[2].status().groups[1].snapshot.0, 0);
    std::process::exit(0)
}

fn main() {
    let [out, name] = [1, 2].map(|at| std::env::args().nth(at).unwrap());
    let dir = Path::new(&out).join(&name);
    if name == "map" { make_map(&dir) } else { make_stock(&dir) }
}

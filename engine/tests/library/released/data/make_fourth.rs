//! Wrote `0.4.0.tar.xz`, as an example of commit 9156648d beside `listing.rs`, `stock.rs` and `tally.rs`:
//!
//! ```sh
//! mkdir -p OUT/upgraded && tar -C OUT/upgraded --strip-components=2 -xf 0.2.0.tar.xz ./map
//! for name in dated upgraded grown stock tally; do cargo run --example make_fourth -- OUT $name; done
//! find OUT -name '*.log' -exec fallocate --dig-holes {} \; && tar --sparse -C OUT -cJf 0.4.0.tar.xz .
//! ```
//!
//! Each folder has three nodes whose process has ended without a shutdown, and a `backup` from just before.
//!
//! | folder | what it holds |
//! |---|---|
//! | `dated` | a map that began at level 4 |
//! | `upgraded` | the map of release 0.2.0 with its lists of changed keys, written on at levels 3 and 4 |
//! | `grown` | a map after two splits and a merge, amid a third split |
//! | `stock` | a `Machine` at its second version, with timers and ids |
//! | `tally` | a `StateMachine` whose saves have only changes |
//!
//! A map's `keys` lists all that it holds, but for the key of a lease that has ended since. Its `history` has
//! a revision, and then the changes under `key/` after that revision.

mod listing;
mod stock;
mod tally;

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use listing::{line, listing};
use ringraft::{Batch, Engine, GroupId, Level, Map, RegroupError, StateMachine, Transaction, wait};
use stock::{Command, Stock, deliver, stock};
use tally::Tally;

/// The time of the lease and the timer that end once the archive is opened, and of those that do not.
const SHORT: Duration = Duration::from_secs(10);
const LONG: Duration = Duration::from_secs(90 * 365 * 24 * 3600);

fn until(holds: impl Fn() -> bool) {
    while !holds() {
        std::thread::park_timeout(Duration::from_millis(1));
    }
}

fn start<S: StateMachine>(dir: &Path, shards: u16, machine: fn(GroupId) -> S) -> [Engine; 3] {
    let peers = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let peers = peers.map(|port| port.local_addr().unwrap());
    let nodes = [1, 2, 3].map(|id| {
        let builder = Engine::embedded(id, dir.join(format!("node-{id}"))).shards(shards).deadline(6 * SHORT);
        (1..).zip(peers).fold(builder, |all, (id, address)| all.peer(id, address)).start(machine).unwrap()
    });
    nodes.iter().for_each(|node| node.ready_blocking(6 * SHORT).unwrap());
    nodes
}

fn upgrade(nodes: &[Engine], level: Level) {
    until(|| nodes[0].upgrade_blocking(level).is_ok() && nodes.iter().all(|node| node.level() == level));
}

/// Has a node save all that group 1 has committed.
fn checkpoint(nodes: &[Engine], place: usize) {
    let index = nodes.iter().map(|node| node.status().groups[1].committed).max().unwrap();
    until(|| nodes[place].status().groups[1].applied >= index);
    nodes[place].take_snapshots();
    until(|| nodes[place].status().groups[1].snapshot >= index);
}

/// A map, and the text of its history.
struct Writer(Map, String);

impl Writer {
    fn new(node: &Engine) -> Writer {
        let map = node.map().unwrap();
        let history = format!("{}\n", map.revision().wait().unwrap());
        Writer(map, history)
    }

    /// Writes what level 3 knows: batches, ids, a lease and a lock.
    fn write_batches(&mut self, round: u8) {
        let Writer(map, history) = self;
        for number in (0..40_u8).step_by(round.into()) {
            let [low, high] = [number, 99 - number].map(|number| format!("key/{number:02}"));
            let value = vec![round; usize::from(number) * 3];
            let batch = Batch::new().put(&*low, &*value).put(&*high, &*value).once([round, number]);
            assert_eq!(map.commit(batch).wait(), Ok(true));
            history.extend([low, high].map(|key| line(key.as_bytes(), Some(&value))));
        }
        map.delete("key/00").wait().unwrap();
        history.push_str(&line(b"key/00", None));
        let lock = map.campaign(format!("lock {round}"), "holder", LONG).wait().unwrap();
        map.put_leased(format!("token/{round}"), lock.token().to_string(), lock.lease()).wait().unwrap();
        std::mem::forget(lock);
    }

    /// Writes what level 4 adds: transactions, with sums and with a small and a large deleted range.
    fn write_transactions(&mut self, round: u8) {
        let Writer(map, history) = self;
        wait(map.load((0..1200).map(|number| (format!("gone/{number}"), "")))).unwrap();
        let work = async |tx: &Transaction| {
            tx.put("key/50", tx.get("key/06").await?.unwrap());
            tx.add("sum", round.into());
            tx.delete_range("gone/".."gone0");
            Ok(())
        };
        wait(map.transact(work)).unwrap();
        history.push_str(&line(b"key/50", map.get("key/06").wait().unwrap().as_deref()));
        let small = map.page("key/10".."key/13", 9).wait().unwrap();
        let delete = async |tx: &Transaction| {
            tx.delete_range("key/10".."key/13");
            Ok(())
        };
        wait(map.transact(delete)).unwrap();
        history.extend(small.iter().map(|(key, _)| line(key, None)));
    }

    /// Writes the texts and the backup.
    fn finish(&self, node: &Engine, dir: &Path) {
        std::fs::write(dir.join("keys"), listing(&self.0)).unwrap();
        std::fs::write(dir.join("history"), &self.1).unwrap();
        wait(node.backup(dir.join("backup"))).unwrap();
    }

    /// Leaves a key whose lease ends after the process.
    fn leave_short_lease(&self) {
        let lease = self.0.lease(SHORT).wait().unwrap();
        self.0.put_leased("short", "", &lease).wait().unwrap();
        lease.abandon();
    }
}

fn make_map(dir: &Path, is_upgraded: bool) -> ! {
    let nodes = start(dir, 1, Map::machine);
    upgrade(&nodes, Level(if is_upgraded { 3 } else { 4 }));
    let mut writer = Writer::new(&nodes[0]);
    writer.write_batches(1);
    upgrade(&nodes, Level(4));
    writer.write_transactions(1);
    checkpoint(&nodes, 0);
    writer.write_batches(2);
    writer.write_transactions(2);
    writer.finish(&nodes[1], dir);
    writer.leave_short_lease();
    std::process::exit(0)
}

fn make_grown(dir: &Path) -> ! {
    let nodes = start(dir, 2, Map::machine);
    let (engine, mut writer) = (&nodes[0], Writer::new(&nodes[0]));
    let split = |key: &[u8]| until(|| wait(engine.split_map(key)) != Err(RegroupError::Busy));
    writer.write_batches(1);
    wait(engine.grow_map()).unwrap();
    for (key, ranges) in [(b"key/20", 2), (b"key/70", 3)] {
        split(key);
        until(|| engine.map_ranges().len() == ranges);
    }
    writer.write_batches(2);
    checkpoint(&nodes, 0);
    writer.write_transactions(2);
    let ranges = engine.map_ranges();
    until(|| wait(engine.merge_groups(ranges[2].0, ranges[1].0)) != Err(RegroupError::Busy));
    until(|| engine.map_ranges().len() == 2);
    writer.write_batches(3);
    wait(writer.0.load((0..600).map(|number| (format!("large/{number}"), [7; 2000])))).unwrap();
    writer.finish(&nodes[1], dir);
    writer.leave_short_lease();
    split(b"key/80");
    // The new group has taken the first part of its keys.
    until(|| engine.status().groups.iter().any(|group| group.group == GroupId(4) && group.committed.0 >= 3));
    assert_eq!(engine.map_ranges().len(), 2);
    std::process::exit(0)
}

fn make_stock(dir: &Path) -> ! {
    let nodes = start(dir, 1, stock::<1>);
    nodes[0].handle::<Stock<1>>().unwrap().propose_blocking(&deliver("nails", 1)).unwrap();
    checkpoint(&nodes, 0);
    drop(nodes);

    let nodes = start(dir, 1, stock::<2>);
    let handle = nodes[0].handle::<Stock<2>>().unwrap();
    handle.propose_blocking(&deliver("nails", 4)).unwrap();
    until(|| wait(nodes[0].raise_version()) == Ok(2));
    (0..2).for_each(|_| wait(handle.propose_once("delivery", &deliver("nails", 10))).unwrap());
    for (article, after) in [("salt", LONG), ("milk", SHORT)] {
        let after_ms = after.as_millis().try_into().unwrap();
        handle.propose_blocking(&deliver(article, 1)).unwrap();
        handle.propose_blocking(&Command::Discard { article: article.to_owned(), after_ms }).unwrap();
    }
    wait(nodes[1].backup(dir.join("backup"))).unwrap();
    let counts = [("milk".into(), 12), ("nails".into(), 125), ("salt".into(), 12)];
    assert_eq!(handle.query_blocking(&()).unwrap(), counts);
    std::process::exit(0)
}

fn make_tally(dir: &Path) -> ! {
    let nodes = start(dir, 1, |_| Tally::default());
    let group = nodes[0].group(1).unwrap();
    let send =
        |commands: &str| commands.split(' ').for_each(|one| drop(group.propose_blocking(one).unwrap()));
    for commands in ["+a +b +c +d +a", "-b +c +e"] {
        send(commands);
        checkpoint(&nodes, 0);
    }
    send("-d +a +f");
    wait(nodes[1].backup(dir.join("backup"))).unwrap();
    assert_eq!(group.query_blocking([]).unwrap(), b"a=3 c=2 e=1 f=1 ");
    std::process::exit(0)
}

fn main() {
    let [out, name] = [1, 2].map(|at| std::env::args().nth(at).unwrap());
    let dir = Path::new(&out).join(&name);
    match name.as_str() {
        "dated" | "upgraded" => make_map(&dir, name == "upgraded"),
        "grown" => make_grown(&dir),
        "stock" => make_stock(&dir),
        _ => make_tally(&dir),
    }
}

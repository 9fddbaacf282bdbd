//! Wrote `0.2.0.tar.xz`, as an example of commit 45888e6 beside its `archive.rs`, whose `Archive` was made public:
//! `cargo run --example make -- OUT && tar -C OUT -cJf 0.2.0.tar.xz .`
//!
//! Each of `accounts` and `map` has three stopped nodes of one group, with a snapshot and entries behind it.

#[allow(dead_code)]
#[path = "archive.rs"]
mod archive;

use std::time::Duration;

use ringraft::{Batch, Engine, GroupId, Map, Ordered, StateMachine};

fn fill<S: StateMachine>(name: &str, machine: fn(GroupId) -> S, write: impl Fn(&Engine, i64)) {
    let start = |node: u16| {
        let dir = format!("{}/{name}/node-{node}", std::env::args().nth(1).unwrap());
        let builder = Engine::builder(node, dir).shards(1).groups(1).segment_bytes(1 << 20);
        let builder = (1..=3).fold(builder, |all, id| all.peer(id, ([127, 0, 0, 1], 7000 + id).into()));
        builder.start(machine).unwrap()
    };
    let nodes = [1, 2, 3].map(start);
    let wait = |is_done: &dyn Fn(&Engine) -> bool| {
        while !nodes.iter().all(is_done) {
            std::thread::park_timeout(Duration::from_millis(10));
        }
    };
    wait(&|node| node.level().0 == 2);
    (1..=60).for_each(|number| write(&nodes[0], number));
    nodes.iter().for_each(Engine::take_snapshots);
    wait(&|node| node.status().groups[1].snapshot.0 > 0);
    (61..=100).for_each(|number| write(&nodes[0], number));
    wait(&|node| node.applied(GroupId(1)) == nodes[0].applied(GroupId(1)));
}

fn main() {
    fill("accounts", |_| Ordered::from(archive::Archive), |node, number| {
        let accounts = node.machine::<archive::Archive>(1).unwrap();
        accounts.propose_blocking(&(format!("account {}", number % 4), number - 30)).unwrap();
    });
    fill("map", Map::machine, |node, number| {
        let batch = Batch::new().put(format!("{number:03}"), number.to_string());
        Map::new(node.group(1).unwrap()).commit(batch.delete(format!("{:03}", number / 2))).wait().unwrap();
    });
}

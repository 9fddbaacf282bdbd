//! One node of a replicated SQL database, which takes a statement on each line of its input. The line `leader` names the leading node.
//!
//! `cargo run -p ringraft-backends --features backends -- 1 data 1=127.0.0.1:7101 127.0.0.1:7001`

mod storage;

use embed::{Engine, GroupId, Map};
use gluesql_core::prelude::Glue;
// Only the suites use these two. They are no dev-dependencies, since those cannot be optional.
use {gluesql_test_suite as _, kvdb_shared_tests as _};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, node, dir, peers, client] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: sql NODE DIRECTORY PEERS CLIENT_ADDRESS".into());
    };
    let engine =
        Engine::embedded(node.parse()?, dir).peers(peers).client(client.parse()?).start(Map::machine)?;
    let mut sql = Glue::new(storage::MapStorage::new(engine.map()?));
    for line in std::io::stdin().lines() {
        match line?.trim() {
            "leader" => println!("{}", engine.leader(GroupId(1)).map_or(0, |node| node.0)),
            statement => println!("{:?}", sql.execute(statement)),
        }
    }
    Ok(engine.shutdown()?)
}

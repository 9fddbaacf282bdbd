//! The suites run on a `Database`, and through a client: of three processes whose leaders are killed, and of a map whose ranges change.

mod gluesql;
mod kills;
mod kvdb;
mod ranges;
#[path = "../sql/storage.rs"]
mod storage;

use std::time::Duration;

use embed::{Client, Database, Map, wait};

/// Names the client addresses of a cluster for the suites. They must run one test at a time then.
const CLUSTER: &str = "RINGRAFT_SUITES_CLUSTER";

/// The empty map of one test.
struct Backend {
    map: Map,
    _own: Option<(Database, tempfile::TempDir)>,
}

impl Backend {
    fn new() -> Backend {
        let Ok(addresses) = std::env::var(CLUSTER) else {
            let dir = tempfile::tempdir().unwrap();
            let database = Database::open(&dir).unwrap();
            return Backend { map: Map::clone(&database), _own: Some((database, dir)) };
        };
        let map = wait(Client::to(addresses.split(',')).timeout(Duration::from_secs(60)).connect())
            .unwrap()
            .map()
            .unwrap();
        let tx = map.begin().wait().unwrap();
        tx.delete_range(..);
        tx.commit().wait().unwrap();
        Backend { map, _own: None }
    }
}

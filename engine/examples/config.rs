//! A store for configuration, as people run etcd for: revisions, batches, a watch, leases and a lock, through a client
//! that outlives its node. `cargo run --example config`

use std::time::Duration;

use ringraft::{Batch, LocalCluster, Map, Prefix};

/// Three nodes and their client in one process.
#[tokio::main]
pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut cluster = LocalCluster::new(3, |node| node.password("a long password"), Map::machine)?;
    let map = cluster.client().password("a long password").connect().await?.map()?;
    let mut watch = map.watch("config/", map.revision().await?);

    // A batch that holds only if no other writer came between.
    map.put("config/workers", "4").await?;
    let (_, revision) = map.get_with_revision("config/workers").await?;
    let change = Batch::new().require_revision("config/workers", revision).put("config/workers", "8");
    assert!(map.commit(change.clone()).await?);
    assert!(!map.commit(change).await?);

    // A key that lives as long as this program does.
    let lease = map.lease(Duration::from_secs(10)).await?;
    map.put_leased("services/api", "10.0.0.7:80", &lease).await?;

    // A write that counts only while its lock is held.
    let lock = map.lock("migration", Duration::from_secs(10)).await?;
    cluster.stop(1)?;
    assert!(map.commit(Batch::new().require_lock(&lock).put("config/schema", "2")).await?);
    println!("migrated with the fencing token {}", lock.token());
    lock.unlock().await?;

    for expected in ["4", "8", "2"] {
        let event = watch.recv().await?;
        let (key, value) = &event.changes[0];
        println!("revision {}: {}", event.revision, key.escape_ascii());
        assert_eq!(value.as_deref(), Some(expected.as_bytes()));
    }
    assert_eq!(map.page(Prefix::new("services/"), 100).await?.len(), 1);
    lease.revoke().await?;
    assert_eq!(map.get("services/api").await?, None);
    Ok(cluster.shutdown()?)
}

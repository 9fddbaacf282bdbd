//! The programs of docs/guide/storage.md: the metadata of a file system in a map. `cargo run --example files`

use std::path::Path;

use ringraft::{Database, Map, MapError, Table};

type Failure = Box<dyn std::error::Error + Send + Sync>;

async fn first_steps(dir: &Path) -> Result<(), Failure> {
    let map = Database::open_async(dir).await?;
    map.put("todo/7", "write the guide").await?;
    map.transact(async |tx| {
        if let Some(task) = tx.get("todo/7").await? {
            tx.delete("todo/7");
            tx.put("done/7", task);
        }
        Ok(())
    })
    .await?;
    assert_eq!(map.snapshot().await?.prefix("done/").count().await?, 1);
    Ok(())
}

/// The inode of each name in a directory.
const NAMES: Table<(u64, String), u64> = Table::new("names");
const COUNTS: Table<String, i64> = Table::new("counts");

async fn remove_directory(map: &Map, parent: u64, name: &str) -> Result<(), Failure> {
    map.try_transact(async |tx| {
        let (names, key) = (tx.table(NAMES), (parent, name.to_owned()));
        let inode = names.get(&key).await?.ok_or("no such directory")?;
        if names.prefix(&(inode,)).first().await?.is_some() {
            return Err("the directory is not empty".into());
        }
        names.delete(&key);
        tx.table(COUNTS).add(&"removed".into(), 1);
        Ok(())
    })
    .await
}

fn clear_directory(map: &Map, inode: u64) -> Result<(), MapError> {
    let tx = map.begin().wait()?;
    tx.table(NAMES).delete_prefix(&(inode,));
    tx.commit().wait()
}

async fn file_system(map: Database) -> Result<(), Failure> {
    map.table(NAMES).put(&(1, "photos".into()), &2).await?;
    let files = (0..1000).map(|number| ((2, format!("{number:04}.jpg")), 100 + number));
    assert_eq!(map.table(NAMES).load(files).await?, 1000);
    assert!(remove_directory(&map, 1, "photos").await.is_err());

    let snapshot = map.snapshot().await?;
    let mut newest = snapshot.table(NAMES).prefix(&(2,)).rev().limit(3);
    while let Some(((_, name), inode)) = newest.try_next().await? {
        println!("{name}: {inode}");
    }

    let on_thread = map.clone();
    tokio::task::spawn_blocking(move || clear_directory(&on_thread, 2)).await??;

    let mut updates = snapshot.watch(NAMES.encode_prefix(&(1,)));
    remove_directory(&map, 1, "photos").await?;
    assert_eq!(updates.recv().await?.rows(NAMES)?, [((1, "photos".into()), None)]);
    Ok(())
}

/// Two databases in a temporary directory.
#[tokio::main]
pub async fn main() -> Result<(), Failure> {
    let root = tempfile::tempdir()?;
    first_steps(&root.path().join("tasks")).await?;
    tokio::spawn(file_system(Database::open_async(root.path().join("files")).await?)).await?
}

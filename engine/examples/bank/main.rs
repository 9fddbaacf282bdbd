//! The programs of docs/EMBEDDING.md: a bank from its first test to three nodes, a second version and a restore. Here all nodes
//! share one process. `cargo run --example bank`

mod first;
mod second;

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use ringraft::{Builder, Client, Engine, Map, Ordered, Test};

type Failure = Box<dyn std::error::Error>;

const SECRET: &str = "sixteen characters or more";
const PASSWORD: &str = "a long password";

async fn one_node(dir: &Path, peers: &str) -> Result<(), Failure> {
    let engine = Engine::embedded(1, dir).peers(peers).start_async(Map::machine).await?;
    engine.ready(Duration::from_secs(30)).await?;
    let map = engine.map()?;
    let mut watch = map.watch("user/", map.revision().await?);
    map.put("user/7", "ada").await?; // or .wait() on a plain thread
    assert_eq!(watch.recv().await?.changes, [("user/7".into(), Some("ada".into()))]);
    engine.shutdown_async().await?;
    Ok(())
}

fn without_a_cluster() -> Result<(), Failure> {
    let test = Test::new(first::Bank);
    assert_eq!(test.apply(&first::Command::Deposit { to: "ada".into(), amount: 70 }), Ok(70));
    let too_much = first::Command::Transfer { from: "ada".into(), to: "bob".into(), amount: 71 };
    assert!(test.apply(&too_much).is_err());
    assert_eq!(test.query(&"bob".into()), None);
    let log_of_version_1 = test.log();

    let test = Test::replay(second::Bank, &log_of_version_1)?;
    test.raise_version();
    test.apply(&second::Command::Welcome { account: "ada".into() })?;
    test.advance(Duration::from_secs(24 * 3600));
    assert_eq!(test.query(&"ada".into()), Some(80));
    Ok(())
}

fn settings(node: u16, dir: &Path, peers: &str, client: SocketAddr) -> Builder {
    Engine::embedded(node, dir).peers(peers).secret(SECRET).client(client).password(PASSWORD)
}

async fn three_nodes(
    root: &Path,
    peers: &str,
    clients: [SocketAddr; 3],
    backup: &Path,
) -> Result<(), Failure> {
    let of = |node: u16| (root.join(format!("node-{node}")), clients[usize::from(node) - 1]);
    let mut engines = Vec::new();
    for (node, (dir, client)) in (1..=3).map(|node| (node, of(node))) {
        let engine = settings(node, &dir, peers, client).start_async(|_| Ordered::from(first::Bank)).await?;
        engines.push(engine);
    }

    let client = Client::to(clients).password(PASSWORD).connect().await?;
    let bank = client.handle::<first::Bank>()?;
    let deposit = first::Command::Deposit { to: "ada".into(), amount: 100 };
    assert_eq!(bank.propose_once("order 17", &deposit).await?, Ok(100));
    assert_eq!(bank.propose_once("order 17", &deposit).await?, Ok(100));

    for (node, (dir, client)) in (1..=3).map(|node| (node, of(node))) {
        engines.remove(0).shutdown_async().await?;
        let engine = settings(node, &dir, peers, client).start_async(|_| Ordered::from(second::Bank)).await?;
        engine.ready(Duration::from_secs(30)).await?;
        engines.push(engine);
        assert_eq!(bank.propose(&deposit).await?, Ok(100 + 100 * i64::from(node)));
    }
    let engine = &engines[0];
    assert_eq!(engine.raise_version().await?, 2);
    let bank = engine.handle::<second::Bank>()?;
    assert_eq!(bank.propose(&deposit.into()).await?, Ok(501));
    engine.backup(backup).await?;
    Ok(())
}

async fn restore(
    root: &Path,
    [one, two]: [SocketAddr; 2],
    clients: [SocketAddr; 3],
    backup: &Path,
) -> Result<(), Failure> {
    let (empty_dir, other_empty_dir, bank) =
        (root.join("new-1"), root.join("new-2"), |_| Ordered::from(second::Bank));
    let alone = settings(1, &empty_dir, &format!("1={one}"), clients[0]);
    let engine = alone.restore_from(backup).start_async(bank).await?;
    engine.ready(Duration::from_secs(30)).await?;
    engine.add_member(2, two).await?;

    let joined =
        settings(2, &other_empty_dir, &format!("1={one},2={two}"), clients[1]).start_async(bank).await?;
    joined.ready(Duration::from_secs(30)).await?;
    let balance = joined.handle::<second::Bank>()?.query(&"ada".into()).await?;
    println!("ada has {balance:?} in the restored cluster");
    assert_eq!(balance, Some(501));
    Ok(())
}

/// All steps of the guide.
#[tokio::main]
pub async fn main() -> Result<(), Failure> {
    let (root, listeners) = (tempfile::tempdir()?, [(); 6].map(|()| TcpListener::bind("127.0.45.1:0")));
    let [one, two, three, clients @ ..] =
        listeners.map(|listener| listener.and_then(|it| it.local_addr()).expect("a free port"));
    let (root, backup) = (root.path(), root.path().join("backup"));
    one_node(&root.join("map"), &format!("1={one}")).await?;
    without_a_cluster()?;
    three_nodes(root, &format!("1={one},2={two},3={three}"), clients, &backup).await?;
    restore(root, [one, two], clients, &backup).await
}

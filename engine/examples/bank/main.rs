//! The programs of docs/guide/embedding.md: a bank from its first test to three nodes, a second version and a restore. Here all nodes
//! share one process. `cargo run --example bank`

mod first;
mod second;

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt;
use ringraft::{Builder, Client, Engine, Map, Ordered, Table, Test};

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

async fn through_tls(root: &Path, peers: &str, address: SocketAddr) -> Result<(), Failure> {
    let [dir, cert, key] = ["tls", "cert.pem", "key.pem"].map(|name| root.join(name));
    let made = rcgen::generate_simple_self_signed([address.ip().to_string()])?;
    std::fs::write(&cert, made.cert.pem())?;
    std::fs::write(&key, made.signing_key.serialize_pem())?;

    let node = Engine::embedded(1, dir).peers(peers).client(address).password(PASSWORD);
    let node = node.options(|all| (all.tls_cert, all.tls_key) = (Some(cert.clone()), Some(key)));
    let engine = node.start_async(Map::machine).await?;
    let map = Client::to([address]).password(PASSWORD).tls_ca(&cert)?.connect().await?.map()?;

    let office = map.campaign("scheduler", "10.0.0.7:80", Duration::from_secs(10)).await?;
    let winner = map.next_holder("scheduler", 0).await?; // in any program
    assert_eq!((winner.token, winner.value), (office.token(), "10.0.0.7:80".into()));

    const RATES: Table<(String, u16), f64> = Table::new("rates");
    let rates = map.table(RATES);
    let mut changes = rates.watch(&("euro".to_owned(),), map.revision().await?);
    rates.put(&("euro".into(), 2030), &1.5).await?;
    let (_revision, rows) = changes.next().await.ok_or("the watch has ended")??;
    assert_eq!(rows, [(("euro".into(), 2030), Some(1.5))]);
    office.unlock().await?;
    Ok(engine.shutdown_async().await?)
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
    assert_eq!(bank.query(&"ada".into()).await?, Some(100));

    for (node, (dir, client)) in (1..=3).map(|node| (node, of(node))) {
        engines.remove(0).shutdown_async().await?;
        let engine = settings(node, &dir, peers, client).start_async(|_| Ordered::from(second::Bank)).await?;
        engine.caught_up(Duration::from_secs(30)).await?;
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
    joined.caught_up(Duration::from_secs(30)).await?;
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
    through_tls(root, &format!("1={one}"), clients[0]).await?;
    without_a_cluster()?;
    three_nodes(root, &format!("1={one},2={two},3={three}"), clients, &backup).await?;
    restore(root, [one, two], clients, &backup).await
}

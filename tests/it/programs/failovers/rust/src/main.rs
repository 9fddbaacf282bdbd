//! redis-rs or fred, as the argument says: a write, then a transaction. tests/it/failovers/programs.rs describes the settings and
//! the reports.

use std::error::Error;
use std::fmt::Display;
use std::time::{Duration, UNIX_EPOCH};

use fred::prelude::{
    Builder, Client, ClientLike, Config, ListInterface, ReconnectPolicy, ServerConfig, TransactionInterface,
};
use redis::ConnectionLike;
use redis::cluster::ClusterClient;
use redis::sentinel::Sentinel;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn setting(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set"))
}

fn addresses() -> Vec<(String, u16)> {
    let parse = |address: &str| {
        let (host, port) = address.split_once(':')?;
        Some((host.to_owned(), port.parse().ok()?))
    };
    setting("ADDRESSES").split(',').map(|address| parse(address).expect("HOST:PORT")).collect()
}

fn key(list: &str) -> String {
    format!("{{{}}}:{list}", setting("NAME"))
}

fn report(kind: &str, what: impl Display) {
    let time = UNIX_EPOCH.elapsed().expect("a sane clock").as_millis();
    println!("@ {time} {kind} {}", what.to_string().replace('\n', " "));
}

/// Writes one number after the other, for ever.
async fn produce(mut write: impl AsyncFnMut(i64) -> Outcome) -> Outcome {
    let pause = Duration::from_millis(setting("PAUSE_MS").parse()?);
    for number in 1.. {
        match write(number).await {
            Ok(()) => ["done", "acked"].into_iter().for_each(|kind| report(kind, number)),
            Err(error) => report("error", error),
        }
        tokio::time::sleep(pause).await;
    }
    Ok(())
}

fn connect_redis_rs() -> Outcome<Box<dyn ConnectionLike>> {
    let client = match &*setting("WAY") {
        "cluster" => return Ok(Box::new(ClusterClient::new(addresses())?.get_connection()?)),
        "sentinel" => Sentinel::build(addresses())?.master_for("mymaster", None)?,
        _ => redis::Client::open(format!("redis://{}/{}", setting("ADDRESSES"), setting("DATABASE")))?,
    };
    Ok(Box::new(client.get_connection()?))
}

/// Connects again after an error, because a plain connection of redis-rs does not.
async fn run_redis_rs() -> Outcome {
    let mut kept = None;
    produce(async |number| {
        let mut connection = kept.take().map_or_else(connect_redis_rs, Ok)?;
        redis::Cmd::rpush(key("plain"), number).exec(&mut *connection)?;
        if connection.supports_pipelining() {
            let mut transaction = redis::pipe();
            transaction.atomic().rpush(key("first"), number).rpush(key("second"), number);
            transaction.exec(&mut *connection)?;
        } else {
            // The cluster client has no transactions.
            let script = "for _, key in ipairs(KEYS) do redis.call('rpush', key, ARGV[1]) end";
            redis::cmd("EVAL")
                .arg((script, 2, key("first"), key("second"), number))
                .exec(&mut *connection)?;
        }
        kept = Some(connection);
        Ok(())
    })
    .await
}

async fn connect_fred(addresses: &[(String, u16)]) -> Outcome<Client> {
    let server = match &*setting("WAY") {
        "cluster" => ServerConfig::new_clustered(addresses.to_vec()),
        "sentinel" => ServerConfig::new_sentinel(addresses.to_vec(), "mymaster"),
        _ => ServerConfig::Centralized { server: addresses[0].clone().into() },
    };
    let database = Some(setting("DATABASE").parse()?).filter(|database| *database != 0);
    // Without a policy fred does not connect again.
    let client = Builder::from_config(Config { server, database, ..Config::default() })
        .set_policy(ReconnectPolicy::new_constant(10, 200))
        .build()?;
    client.init().await?;
    Ok(client)
}

async fn write_with_fred(client: &Client, number: i64) -> Outcome {
    let () = client.rpush(key("plain"), number).await?;
    let transaction = client.multi();
    let () = transaction.rpush(key("first"), number).await?;
    let () = transaction.rpush(key("second"), number).await?;
    let _lengths: (u64, u64) = transaction.exec(true).await?;
    Ok(())
}

/// After an error it makes a new client that begins with the next address. fred asks only the first Sentinel that accepts its
/// connection, also if that one is cut off and names no master.
async fn run_fred() -> Outcome {
    let (mut kept, mut addresses) = (None, addresses());
    let mut write = async |number| {
        let client = match kept.take() {
            Some(client) => client,
            None => {
                addresses.rotate_left(1);
                connect_fred(&addresses).await?
            }
        };
        write_with_fred(&client, number).await?;
        kept = Some(client);
        Ok(())
    };
    produce(async |number| tokio::time::timeout(Duration::from_secs(10), write(number)).await?).await
}

fn main() -> Outcome {
    let runtime = tokio::runtime::Runtime::new()?;
    match std::env::args().nth(1).as_deref() {
        Some("redis-rs") => runtime.block_on(run_redis_rs()),
        Some("fred") => runtime.block_on(run_fred()),
        _ => Err("the argument must be redis-rs or fred".into()),
    }
}

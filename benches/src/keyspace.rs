//! The keys of a comparison: all of them exist before anything is measured.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use testkit::client::{Client, Value};

/// The number of keys: `key:000000000000` and so on, as `redis-benchmark -r` makes them.
pub const KEYS: u64 = 100_000;
/// The size of every value.
pub const VALUE_BYTES: usize = 128;
/// Requests of one pipeline of our own.
const AT_ONCE: usize = 1_000;

/// The key of a number.
pub fn key(number: u64) -> String {
    format!("key:{number:012}")
}

/// Writes every key, and follows `MOVED`.
pub fn fill(address: SocketAddr) -> anyhow::Result<()> {
    let mut left = BTreeMap::from([(address, Vec::from_iter((0..KEYS).map(key)))]);
    while let Some((address, keys)) = left.pop_first() {
        let mut client = Client::connect(address, Duration::from_secs(60))
            .with_context(|| format!("connecting to {address}"))?;
        for keys in keys.chunks(AT_ONCE) {
            let sets =
                Vec::from_iter(keys.iter().map(|key| vec![b"SET", key.as_bytes(), &[b'x'; VALUE_BYTES]]));
            for (key, reply) in keys.iter().zip(client.pipeline(&sets)?) {
                match moved_to(&reply) {
                    Some(owner) => left.entry(owner).or_default().push(key.clone()),
                    None => ensure!(reply.error_code().is_none(), "SET answered {reply:?}"),
                }
            }
        }
    }
    Ok(())
}

/// Where a key is, if the answer is `-MOVED slot host:port`.
fn moved_to(reply: &Value) -> Option<SocketAddr> {
    let Value::Error(text) = reply else { return None };
    text.strip_prefix("MOVED ")?.split(' ').nth(1)?.parse().ok()
}

/// How many keys there are.
pub fn count(address: SocketAddr) -> anyhow::Result<u64> {
    match Client::connect(address, Duration::from_secs(10))?.line("DBSIZE")? {
        Value::Integer(keys) => Ok(u64::try_from(keys)?),
        other => bail!("DBSIZE answered {other:?}"),
    }
}

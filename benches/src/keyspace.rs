//! The keys of a comparison: all of them exist before anything is measured.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use net::slot::key_slot;
use testkit::client::{Client, Value, encode};

/// Keys of the plain route: `key:000000000000` and so on, as `redis-benchmark -r` makes them.
pub const KEYS: u64 = 100_000;
/// The size of every value.
pub const VALUE_BYTES: usize = 128;
/// Hash slots of a Redis cluster.
const SLOTS: usize = 16_384;
/// Keys per slot of the cluster route.
const KEYS_PER_SLOT: u64 = 16;
/// Requests of one pipeline of our own.
const AT_ONCE: usize = 1_000;

/// How a load reaches the leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// As a plain client: through the node it is connected to.
    Plain,
    /// As a cluster client: directly, by slot.
    Cluster,
}

/// The `-r` of a route.
pub fn random_range(route: Route) -> u64 {
    match route {
        Route::Plain => KEYS,
        Route::Cluster => KEYS_PER_SLOT,
    }
}

/// A key of the plain route.
pub fn key(number: u64) -> String {
    format!("key:{number:012}")
}

/// All keys of a route. `redis-benchmark --cluster` gives each connection one slot of its node, at random,
/// and puts that slot's tag into the connection's keys; so any tag must be ready for it.
fn keys(route: Route) -> Vec<String> {
    match route {
        Route::Plain => (0..KEYS).map(key).collect(),
        Route::Cluster => {
            let of_slot = |tag: &String| {
                let tag = tag.clone();
                (0..KEYS_PER_SLOT).map(move |number| format!("key:{{{tag}}}:{number:012}"))
            };
            tags().iter().flat_map(of_slot).collect()
        }
    }
}

/// Each slot's tag: the shortest string of digits and letters in that slot, and of those the first.
fn tags() -> Vec<String> {
    const LETTERS: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
    let mut tags = vec![String::new(); SLOTS];
    let mut missing = SLOTS;
    let mut words = vec![String::new()];
    while missing > 0 {
        words = words
            .iter()
            .flat_map(|word| LETTERS.iter().map(move |letter| format!("{word}{}", char::from(*letter))))
            .collect();
        for word in &words {
            let tag = &mut tags[usize::from(key_slot(word.as_bytes()))];
            if tag.is_empty() {
                tag.clone_from(word);
                missing -= 1;
            }
        }
    }
    tags
}

/// Sends a command for every key, many at once, and hands each reply to `look`.
fn for_each(
    address: SocketAddr,
    keys: &[String],
    command: impl Fn(&str) -> Vec<u8>,
    mut look: impl FnMut(Value) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut client = Client::connect(address, Duration::from_secs(60))
        .with_context(|| format!("connecting to {address}"))?;
    for keys in keys.chunks(AT_ONCE) {
        client.send(&keys.iter().flat_map(|key| command(key)).collect::<Vec<u8>>())?;
        for _ in keys {
            look(client.receive()?)?;
        }
    }
    Ok(())
}

/// Writes every key of a route, then reads all of them: the share that was there, in percent. Keys that are elsewhere go there.
pub fn fill(address: SocketAddr, route: Route) -> anyhow::Result<f64> {
    let value = vec![b'x'; VALUE_BYTES];
    let set = |key: &str| encode(&[b"SET", key.as_bytes(), &value]);
    let get = |key: &str| encode(&[b"GET", key.as_bytes()]);
    let all = keys(route);
    let count = all.len() as f64;
    let (mut hits, mut left) = (0_u32, vec![(address, all)]);
    while let Some((address, keys)) = left.pop() {
        let mut elsewhere: BTreeMap<SocketAddr, Vec<String>> = BTreeMap::new();
        let (mut here, mut asked) = (Vec::new(), keys.iter());
        for_each(address, &keys, set, |reply| {
            let key = asked.next().context("an answer for each key")?.clone();
            if let Some(owner) = moved_to(&reply) {
                elsewhere.entry(owner).or_default().push(key);
                return Ok(());
            }
            ensure!(reply == Value::Simple("OK".to_string()), "SET answered {reply:?}");
            here.push(key);
            Ok(())
        })?;
        for_each(address, &here, get, |reply| {
            hits += u32::from(reply == Value::Bulk(value.clone()));
            Ok(())
        })?;
        left.extend(elsewhere);
    }
    Ok(f64::from(hits) * 100.0 / count)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_those_of_redis_benchmark() {
        let tags = tags();
        assert_eq!(tags[..5], ["06S", "Qi", "5L5", "4Iu", "4gY"], "as it uses them");
        assert_eq!(tags[80], "avs", "small letters come before capitals");
        assert!(tags.iter().enumerate().all(|(slot, tag)| usize::from(key_slot(tag.as_bytes())) == slot));
        assert_eq!(keys(Route::Cluster).len(), SLOTS * 16);
    }
}

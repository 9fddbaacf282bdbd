//! What a server says about itself: its product, and whether it syncs and replicates its writes.

use crate::cluster::status;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use tool::connection::client::Client;
use tool::connection::resp::Reply;

/// Products by the field of INFO that holds their version. All of them have the last one.
const PRODUCTS: [(&str, &str); 5] = [
    ("ringraft_version", "ringraft"),
    ("valkey_version", "Valkey"),
    ("dragonfly_version", "Dragonfly"),
    ("kvrocks_version", "Kvrocks"),
    ("redis_version", "Redis"),
];

/// When a server syncs a write to its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Syncs {
    BeforeReply,
    EverySecond,
    /// It has a log, and leaves the time to the kernel.
    Never,
    NoLog,
    Unknown,
}

/// How a server copies a write to other nodes. `copies` includes its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "mode")]
enum Replication {
    None,
    Majority {
        copies: usize,
    },
    Asynchronous {
        copies: usize,
    },
    /// The server follows another one.
    Replica,
    Unknown,
}

/// A server's description of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Profile {
    /// Its product with the version.
    pub(super) version: Option<String>,
    syncs: Syncs,
    replication: Replication,
}

impl Profile {
    /// Asks `server`, which is one of `targets`. What it refuses to tell is unknown.
    pub(super) fn ask(server: &mut Client, targets: &[SocketAddr]) -> Profile {
        let info = server.ask(&[b"INFO"], |reply| Ok(text(reply))).ok().flatten().unwrap_or_default();
        let mut profile = Profile::of_info(&info, || {
            let value = server.ask(&[b"CONFIG", b"GET", b"appendfsync"], |reply| match reply {
                Reply::Array(mut pair) => Ok(pair.nth(1).and_then(text)),
                _ => Ok(None),
            });
            value.ok().flatten()
        });
        if profile.is_ringraft() {
            let groups = status::layout(targets).map(|layout| layout.groups).unwrap_or_default();
            profile.syncs = Syncs::BeforeReply;
            let voters = groups.iter().map(|group| group.config.voters.len());
            profile.replication = match voters.filter(|voters| *voters > 0).min() {
                None => Replication::Unknown,
                Some(1) => Replication::None,
                Some(copies) => Replication::Majority { copies },
            };
        }
        profile
    }

    fn of_info(info: &str, appendfsync: impl FnOnce() -> Option<String>) -> Profile {
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let syncs = match field("aof_enabled") {
            None => Syncs::Unknown,
            Some("0") => Syncs::NoLog,
            Some(_) => match appendfsync().as_deref() {
                Some("always") => Syncs::BeforeReply,
                Some("everysec") => Syncs::EverySecond,
                Some("no") => Syncs::Never,
                _ => Syncs::Unknown,
            },
        };
        let replication = match field("connected_slaves").and_then(|count| count.parse::<u16>().ok()) {
            _ if matches!(field("role"), Some("slave" | "replica")) => Replication::Replica,
            None => Replication::Unknown,
            Some(0) => Replication::None,
            Some(replicas) => Replication::Asynchronous { copies: usize::from(replicas) + 1 },
        };
        let version = PRODUCTS.iter().find_map(|(name, product)| Some(format!("{product} {}", field(name)?)));
        Profile { version, syncs, replication }
    }

    pub(super) fn is_ringraft(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version.starts_with("ringraft"))
    }

    /// The whole description for people.
    pub(super) fn sentence(&self) -> String {
        let syncs = match self.syncs {
            Syncs::BeforeReply => "syncs each write before its reply",
            Syncs::EverySecond => "syncs only once a second",
            Syncs::Never => "does not sync its log",
            Syncs::NoLog => "neither logs nor syncs its writes",
            Syncs::Unknown => "does not say whether it syncs",
        };
        let replication = match self.replication {
            Replication::None => "does not replicate".to_owned(),
            Replication::Majority { copies } => format!("waits for a majority of {copies} copies"),
            Replication::Asynchronous { copies } => {
                format!("keeps {copies} copies without waiting for a replica")
            }
            Replication::Replica => "is a replica of another server".to_owned(),
            Replication::Unknown => "does not say whether it replicates".to_owned(),
        };
        format!("{} {syncs}, and {replication}", self.version.as_deref().unwrap_or("the server"))
    }
}

fn text(reply: Reply<'_>) -> Option<String> {
    let Reply::Bulk(text) = reply else { return None };
    Some(String::from_utf8_lossy(text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_claimed_that_the_server_does_not_say() {
        let info = "redis_version:7.2.4\r\nvalkey_version:9.1.0\r\naof_enabled:1\r\nconnected_slaves:2\r\n";
        assert_eq!(
            Profile::of_info(info, || Some("everysec".into())).sentence(),
            "Valkey 9.1.0 syncs only once a second, and keeps 3 copies without waiting for a replica"
        );
        assert_eq!(Profile::of_info(info, || None).syncs, Syncs::Unknown);
        assert_eq!(
            Profile::of_info("", || None).sentence(),
            "the server does not say whether it syncs, and does not say whether it replicates"
        );
    }
}

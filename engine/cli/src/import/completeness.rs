//! The checks at the end of an import that the cluster has all of the source's data.

use std::cmp::Ordering;
use std::net::SocketAddr;
use std::time::Duration;

use crate::cluster::member::ask_any;
use crate::link::{Server, bulk, info_field};
use tool::terminal::exit::{Exit, Failure};

/// How long a followed server is watched for writers after its last change was applied.
const WATCHED_FOR: Duration = Duration::from_secs(1);
/// What an import says when it has lost keys to eviction.
const EVICTED: &str = "the cluster has evicted keys during the import, so it has only a part of the data: raise its maxmemory, and import again";

/// The keys that each node of the cluster had evicted when the import began.
pub(super) struct Evictions {
    before: Vec<(SocketAddr, u64)>,
    /// The keys that the cluster had then.
    own_keys: u64,
}

fn evicted_at(node: SocketAddr) -> Option<u64> {
    let info = ask_any(&[node], &[b"INFO", b"stats"], |reply| Ok(bulk(reply))).ok()??;
    info_field(&String::from_utf8_lossy(&info), "evicted_keys")?.parse().ok()
}

impl Evictions {
    pub(super) fn of(nodes: &[SocketAddr], own_keys: u64) -> Evictions {
        Evictions {
            before: nodes.iter().filter_map(|node| Some((*node, evicted_at(*node)?))).collect(),
            own_keys,
        }
    }

    /// The keys evicted since, by each node that says so.
    fn counts(&self) -> Vec<u64> {
        self.before.iter().filter_map(|(node, before)| evicted_at(*node)?.checked_sub(*before)).collect()
    }

    /// Names evictions in the failure of an import. An import stops if the key that counts its batches is evicted.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        if failure.exit != Exit::Failed || self.counts().iter().all(|count| *count == 0) {
            return failure;
        }
        Failure::failed(format!("{:#}; {EVICTED}", failure.error))
    }

    /// Fails if a node has evicted keys since. It only warns if they may have been the cluster's own.
    pub(super) fn check(&self) -> Result<Share, Failure> {
        let counts = self.counts();
        if counts.is_empty() {
            eprintln!(
                "ringraft: warning: no node says whether the cluster has evicted keys during the import"
            );
            return Ok(Share::Unsure);
        }
        let has_evicted = counts.iter().any(|count| *count > 0);
        if has_evicted && self.own_keys > 0 {
            eprintln!(
                "ringraft: warning: the cluster has evicted keys during the import, and imported ones may be among them"
            );
            return Ok(Share::Unsure);
        } else if has_evicted {
            return Err(Failure::failed(EVICTED));
        }
        Ok(Share::All)
    }
}

/// How much of the data a check has found in the cluster. The greatest of several counts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Share {
    All,
    /// The source is a node of a Redis Cluster.
    SomeSlots,
    /// The check has printed a warning.
    Unsure,
}

/// The source's INFO. `None`: it has gone, which is printed.
fn last_info(server: &Server) -> Option<String> {
    let warn = |error: &_| {
        eprintln!("ringraft: warning: {server} cannot be asked whether the import is complete: {error}")
    };
    server.connect().and_then(|mut link| link.info("default")).inspect_err(warn).ok()
}

/// Fails for a replica that is cut off from its primary. It names the slots of a node of a Redis Cluster.
pub(super) fn check_source(server: &Server) -> Result<Share, Failure> {
    let Some(info) = last_info(server) else { return Ok(Share::Unsure) };
    if info_field(&info, "master_link_status").is_some_and(|status| status != "up") {
        return Err(Failure::failed(format!(
            "{server} is a replica without a link to its primary: the cluster has its data, and lacks the primary's later writes"
        )));
    }
    if info_field(&info, "cluster_enabled") != Some("1") {
        return Ok(Share::All);
    }
    let nodes =
        server.connect().and_then(|mut link| link.call(&[b"CLUSTER", b"NODES"], bulk)).unwrap_or_default();
    let slots = match own_slots(&String::from_utf8_lossy(&nodes)).as_deref() {
        Some("0-16383") => return Ok(Share::All),
        Some(slots) => format!("the slots {slots}"),
        None => "its own slots".to_owned(),
    };
    eprintln!(
        "ringraft: {server} is a node of a Redis Cluster, and has only {slots}: import each other primary with --into-existing"
    );
    Ok(Share::SomeSlots)
}

/// The slots of the node that has answered CLUSTER NODES, or those of its primary.
fn own_slots(nodes: &str) -> Option<String> {
    let rows = || nodes.lines().map(|line| Vec::from_iter(line.split(' '))).filter(|row| row.len() >= 8);
    let own = rows().find(|row| row[2].contains("myself"))?;
    let primary = rows().find(|row| row[0] == own[3]).unwrap_or(own);
    Some(primary[8..].join(", ")).filter(|slots| !slots.is_empty())
}

/// Fails if clients have written to a primary since its INFO `before`, or do so in the next moment.
/// A replica only gets a warning, since it also counts the keys that expire at its primary.
pub(super) fn check_writers(server: &Server, before: &str) -> Result<Share, Failure> {
    std::thread::sleep(WATCHED_FOR);
    let Some(now) = last_info(server) else { return Ok(Share::Unsure) };
    let count =
        |info| info_field(info, "rdb_changes_since_last_save").and_then(|count| count.parse::<u64>().ok());
    match count(&now).cmp(&count(before)) {
        Ordering::Equal => Ok(Share::All),
        Ordering::Less => {
            eprintln!(
                "ringraft: warning: {server} has just saved, which hides whether it is still written to"
            );
            Ok(Share::Unsure)
        }
        Ordering::Greater if info_field(before, "role") != Some("master") => {
            eprintln!(
                "ringraft: warning: {server} still changes: keys expire, or its primary is still written to"
            );
            Ok(Share::Unsure)
        }
        Ordering::Greater => Err(Failure::failed(format!(
            "{server} is still written to, and the cluster lacks those writes: stop all writers, empty the cluster and import again"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_has_the_slots_of_its_primary() {
        let nodes = "a h:1@2 master - 0 0 1 connected 0-5 9\nb h:3@4 myself,slave a 0 0 1 connected\n";
        assert_eq!(own_slots(nodes).as_deref(), Some("0-5, 9"));
        assert_eq!(own_slots("ERR"), None);
    }
}

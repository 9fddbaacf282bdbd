//! The checks at the end of an import that the cluster has all of the source's data.

use std::net::SocketAddr;

use crate::cluster::member::ask_any;
use crate::link::{Server, bulk, info_field};
use tool::terminal::exit::{Exit, Failure};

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

    /// Fails if a node has evicted keys since, or if none says so.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let counts = self.counts();
        if counts.is_empty() {
            return Err(Failure::failed(
                "the keys are copied, but no node says whether the cluster has evicted some: its user needs +info",
            ));
        }
        match (counts.iter().any(|count| *count > 0), self.own_keys) {
            (false, _) => Ok(()),
            (true, 0) => Err(Failure::failed(EVICTED)),
            (true, _) => Err(Failure::failed(
                "the cluster has evicted keys during the import, and imported ones may be among them: raise its \
                 maxmemory, and import again",
            )),
        }
    }
}

/// How much of the data a check has found in the cluster.
pub(super) enum Share {
    All,
    /// The source is a node of a Redis Cluster.
    SomeSlots,
}

/// Fails for a replica that is cut off from its primary. It names the slots of a node of a Redis Cluster.
pub(super) fn check_source(server: &Server) -> Result<Share, Failure> {
    let info = server.connect().and_then(|mut link| link.info("default")).map_err(|error| {
        Failure::failed(format!(
            "the keys are copied, but {server} cannot be asked whether that is all: {error}"
        ))
    })?;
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

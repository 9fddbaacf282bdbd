//! What a node says of the replicas that each node holds.

use std::fmt;

use serde::{Deserialize, Serialize};
use tool::terminal::quantity::grouped;

/// The field `placing` of a status, which is there once the cluster has a number of replicas or a zone.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PlacingStatus {
    /// `None`: every node holds every group.
    pub(crate) replicas: Option<u8>,
    /// The number of nodes that may be lost now, whichever they are. `None`: some group has no quorum.
    may_lose: Option<u8>,
    zones: Vec<ZoneStatus>,
    pub(crate) nodes: Vec<Holding>,
    pub(crate) moves: Vec<ReplicaMove>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ZoneStatus {
    name: String,
    may_be_lost: bool,
}

/// The replicas of one node, without that of group 0.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Holding {
    pub(crate) node: u16,
    pub(crate) replicas: u32,
    pub(crate) bytes: u64,
    zone: Option<String>,
    #[serde(default)]
    pub(crate) is_disk_full: bool,
}

/// A change of a group's voters that is under way.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReplicaMove {
    pub(crate) group: u32,
    from: Option<u16>,
    to: Option<u16>,
}

impl fmt::Display for Holding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Holding { node, replicas, bytes, zone, .. } = self;
        let zone = zone.as_ref().map(|zone| format!(" in zone {zone}")).unwrap_or_default();
        write!(
            out,
            "node {node}{zone} holds {replicas} replica{} with {} bytes",
            if *replicas == 1 { "" } else { "s" },
            grouped(*bytes)
        )
    }
}

impl fmt::Display for ReplicaMove {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = self.group;
        match (self.from, self.to) {
            (Some(from), Some(to)) => {
                write!(out, "group {group} moves a replica from node {from} to node {to}")
            }
            (None, Some(to)) => write!(out, "group {group} gets a replica on node {to}"),
            (from, None) => {
                write!(out, "group {group} drops its replica on node {}", from.unwrap_or_default())
            }
        }
    }
}

impl PlacingStatus {
    /// Its lines in `ringraft status`.
    pub(super) fn lines(&self) -> Vec<String> {
        let copies = self.replicas.filter(|replicas| usize::from(*replicas) < self.nodes.len());
        let losses = match self.may_lose {
            None => "some group has no quorum".to_owned(),
            Some(0) => "the loss of one node can stop a group".to_owned(),
            Some(1) => "any one node may be lost".to_owned(),
            Some(nodes) => format!("any {nodes} nodes may be lost"),
        };
        let mut lines = vec![copies.map_or(format!("every node holds every group; {losses}"), |copies| {
            format!("each group has {copies} replicas; {losses}")
        })];
        for (may_be_lost, words) in
            [(true, "any one of these zones may be lost"), (false, "these zones must not be lost")]
        {
            let names = Vec::from_iter(
                self.zones
                    .iter()
                    .filter(|zone| zone.may_be_lost == may_be_lost)
                    .map(|zone| zone.name.as_str()),
            );
            lines.extend((!names.is_empty()).then(|| format!("{words}: {}", names.join(", "))));
        }
        let are_unlike = copies.is_some() || !self.zones.is_empty() || !self.moves.is_empty();
        lines.extend(self.nodes.iter().filter(|_| are_unlike).map(Holding::to_string));
        let full = self.nodes.iter().filter(|holding| holding.is_disk_full);
        lines.extend(full.map(|holding| format!("node {} has a full disk", holding.node)));
        lines.extend(self.moves.iter().map(ReplicaMove::to_string));
        lines
    }
}

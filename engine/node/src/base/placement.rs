//! Which shard has which group, and which node should lead it.

use raft::{GroupId, NodeId};

/// The counts that place groups. They are fixed while a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The node's shards.
    pub shards: u16,
    /// The data groups that the cluster was founded with. The [table](crate::members::Table) has the present ones.
    pub groups: u32,
}

impl Placement {
    /// The shard of a node with `self.shards` shards that has `group`. Group 0, the directory, is on shard 0.
    pub fn shard_of(self, group: GroupId) -> u16 {
        let place = group.0.saturating_sub(1) % u32::from(self.shards);
        u16::try_from(place).expect("less than the number of shards")
    }

    /// The number of data groups that the cluster was founded with, as the table counts it.
    pub fn founded(self) -> u16 {
        u16::try_from(self.groups).expect("the data directory bounds the groups")
    }

    /// True for a data group that the cluster was founded with.
    pub fn contains(self, group: GroupId) -> bool {
        (1..=self.groups).contains(&group.0)
    }
}

/// The node that should lead `group`, so that every shard of every node leads something: groups go to shards
/// first and to nodes next, where `group mod nodes` alone would leave shards without a leader whenever the
/// two counts share a divisor. `shards` is the least number of shards of any node.
pub(crate) fn preferred_leader(group: GroupId, shards: u16, nodes: &[NodeId]) -> Option<NodeId> {
    let turn = group.0.saturating_sub(1) / u32::from(shards.max(1));
    let place = usize::try_from(turn).ok()?.checked_rem(nodes.len())?;
    nodes.get(place).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shard_of_every_node_leads_something() {
        let nodes = [NodeId(1), NodeId(2), NodeId(3)];
        for shards in 1..=6 {
            let placement = Placement { shards, groups: u32::from(shards) * 3 };
            for shard in 0..shards {
                for node in nodes {
                    let leads = (1..=placement.groups)
                        .map(GroupId)
                        .filter(|group| placement.shard_of(*group) == shard)
                        .any(|group| preferred_leader(group, shards, &nodes) == Some(node));
                    assert!(leads, "shard {shard} of {shards} on node {node} leads nothing");
                }
            }
        }
    }
}

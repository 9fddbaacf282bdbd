//! The nodes that this node cannot reach, the reasons, and the effect on the groups.

use std::fmt::Write;

use raft::{GroupId, NodeId};

use crate::directory::Directory;

/// A node that this node cannot reach, or cannot form a cluster with.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingNode {
    /// The missing node.
    pub node: NodeId,
    /// The address that was dialed last. `None`: no address is known, or the node answers with a refusal.
    pub address: Option<String>,
    /// The reason why the node is missing, for an operator.
    pub reason: String,
}

/// The missing nodes, and their effect on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Missing {
    pub(crate) nodes: Vec<MissingNode>,
    pub(crate) is_formed: bool,
    /// The number of groups without a leader, and the number of all groups.
    pub(crate) leaderless: (u32, u32),
}

impl Missing {
    pub(crate) fn of(directory: &Directory) -> Missing {
        let troubles = directory.address_book.troubles().into_iter();
        let nodes = troubles.map(|(node, trouble)| MissingNode {
            node,
            address: trouble.at.map(|at| at.to_string()),
            reason: trouble.reason,
        });
        let groups = Vec::from_iter(directory.table().founded_groups());
        let lacks_leader =
            |id: &&GroupId| directory.groups.get(**id).is_none_or(|group| group.leader.is_none());
        let count = |groups: usize| u32::try_from(groups).expect("the ids of groups have 16 bits");
        Missing {
            nodes: nodes.collect(),
            is_formed: directory.nodes.cluster() != [0; 16],
            leaderless: (count(groups.iter().filter(lacks_leader).count()), count(groups.len())),
        }
    }

    /// One sentence for operators. `None`: no node is missing.
    pub(crate) fn sentence(&self) -> Option<String> {
        let mut nodes = String::new();
        for (place, missing) in self.nodes.iter().enumerate() {
            let before = match place {
                0 => "",
                _ if place + 1 == self.nodes.len() => " and ",
                _ => ", ",
            };
            let address = missing.address.as_ref().map(|address| format!("{address}: ")).unwrap_or_default();
            write!(nodes, "{before}node {} ({address}{})", missing.node, missing.reason)
                .expect("writing into a string cannot fail");
        }
        match (self.nodes.is_empty(), self.is_formed, self.leaderless) {
            (true, ..) => None,
            (_, false, _) => Some(format!("waiting for {nodes}: this node belongs to no cluster yet")),
            (_, true, (0, _)) => Some(format!("cannot reach {nodes}: every group has a leader without it")),
            (_, true, (leaderless, all)) => {
                Some(format!("waiting for {nodes}: {leaderless} of {all} groups have no leader"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_names_every_node_address_and_reason() {
        let node = |node, address: Option<&str>, reason: &str| MissingNode {
            node: NodeId(node),
            address: address.map(str::to_owned),
            reason: reason.to_owned(),
        };
        let two = node(2, Some("127.0.0.1:7201"), "connection refused");
        let three = node(3, None, "node3.invalid: no such name");
        let mut missing = Missing { nodes: vec![two], is_formed: false, leaderless: (17, 17) };
        let sentence = |missing: &Missing| missing.sentence().unwrap();
        assert_eq!(
            sentence(&missing),
            "waiting for node 2 (127.0.0.1:7201: connection refused): this node belongs to no cluster yet"
        );
        missing.nodes.push(three);
        missing.is_formed = true;
        assert_eq!(
            sentence(&missing),
            "waiting for node 2 (127.0.0.1:7201: connection refused) and node 3 (node3.invalid: no such name): \
             17 of 17 groups have no leader"
        );
        missing.leaderless.0 = 0;
        assert!(sentence(&missing).starts_with("cannot reach node 2 ("), "{}", sentence(&missing));
        assert_eq!(Missing::default().sentence(), None);
    }
}

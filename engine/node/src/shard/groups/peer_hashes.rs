//! The hashes that other nodes' replicas have sent, and what they say about a replica of this node.

use raft::{Config, NodeId, Time};

use crate::base::wire::Hashes;

/// The hashes of one replica on another node.
pub(super) struct PeerHashes {
    pub(super) node: NodeId,
    pub(super) hashes: Hashes,
    /// The first entry at which it has differed from its leader, also if it has since been found sound.
    pub(super) differed_at: Option<u64>,
    pub(super) until: Time,
}

impl PeerHashes {
    /// Whether this replica differs from its leader, or has another hash than one of the points `own`.
    pub(super) fn casts_doubt_on(&self, own: &[(u64, u32)]) -> bool {
        let contradicts =
            |theirs: &(u64, u32)| own.iter().any(|point| point.0 == theirs.0 && point.1 != theirs.1);
        self.hashes.differs_at.is_some() || self.hashes.points.iter().any(contradicts)
    }
}

/// What the other voters' hashes say about a replica.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HashRuling {
    /// A quorum has another hash than this replica behind that entry.
    Odd(u64),
    /// A quorum has its hash behind that entry.
    Sound(u64),
}

/// The finding at the newest of `own` points for which there is one.
pub(super) fn judge(
    config: &Config,
    (me, own): (NodeId, &[(u64, u32)]),
    witnesses: &[&PeerHashes],
) -> Option<HashRuling> {
    let is_quorum = |has: &dyn Fn(NodeId) -> bool| {
        config.voters.iter().filter(|voter| has(**voter)).count() > config.voters.len() / 2
    };
    let is_told = |node: NodeId, point: &(u64, u32)| {
        witnesses.iter().any(|witness| witness.node == node && witness.hashes.points.contains(point))
    };
    let find = |point: &(u64, u32)| {
        let mut others = witnesses.iter().flat_map(|witness| &witness.hashes.points);
        if is_quorum(&|voter| voter == me || is_told(voter, point)) {
            Some((point.0, HashRuling::Sound(point.0)))
        } else if others
            .any(|other| other.0 == point.0 && other != point && is_quorum(&|voter| is_told(voter, other)))
        {
            Some((point.0, HashRuling::Odd(point.0)))
        } else {
            None
        }
    };
    own.iter().filter_map(find).max_by_key(|(index, _)| *index).map(|(_, finding)| finding)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The finding of node 1, which has the hash 1 behind the entries 7 and 9, in a group of `voters`.
    fn finding(voters: u16, others: &[(u16, &[(u64, u32)])]) -> Option<HashRuling> {
        let witness = |(node, points): &(u16, &[(u64, u32)])| PeerHashes {
            node: NodeId(*node),
            hashes: Hashes {
                differs_at: None,
                points: points.to_vec(),
                group: raft::GroupId(1),
                is_question: false,
            },
            differed_at: None,
            until: Time::NEVER,
        };
        let (witnesses, voters) =
            (Vec::from_iter(others.iter().map(witness)), Vec::from_iter((1..=voters).map(NodeId)));
        judge(&Config::of_voters(&voters), (NodeId(1), &[(7, 1), (9, 1)]), &Vec::from_iter(&witnesses))
    }

    #[test]
    fn only_a_quorum_of_voters_with_one_hash_at_one_entry_decides() {
        assert_eq!(finding(3, &[(2, &[(7, 1), (9, 2)]), (3, &[(7, 1), (9, 2)])]), Some(HashRuling::Odd(9)));
        assert_eq!(finding(3, &[(2, &[(9, 1)]), (3, &[(9, 2)])]), Some(HashRuling::Sound(9)));
        assert_eq!(finding(3, &[(2, &[(9, 2)]), (3, &[(9, 3)])]), None, "all three differ");
        assert_eq!(finding(3, &[(2, &[(9, 2)]), (3, &[(10, 2)])]), None, "one is further");
        assert_eq!(finding(3, &[(2, &[(9, 2)]), (4, &[(9, 2)])]), None, "one is no voter");
        assert_eq!(finding(5, &[(2, &[(9, 2)]), (3, &[(9, 2)])]), None);
        assert_eq!(finding(2, &[(2, &[(9, 2)])]), None);
    }
}

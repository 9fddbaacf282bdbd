//! The side of a partition on which this node stands. Published messages pass no group, so a group's quorum
//! does not keep two sides from accepting them. Of all sides that are not alone, at most one is no minority.

use raft::GroupId;

use super::Directory;

/// What this node and the nodes that it hears make up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Most members, or half of them with a quorum of group 0.
    Majority,
    /// Fewer members, with a quorum of every group. Any other side is alone.
    AllGroups,
    /// Neither. The other members are dead, or exchange messages beyond a partition.
    Minority,
}

impl Directory {
    /// This node's side, as of its last checkup.
    pub fn side(&self) -> Side {
        self.side_of(self.members_heard())
    }

    /// The number of other nodes that must confirm a published message. A minority has fewer.
    pub(crate) fn confirmations_needed(&self) -> usize {
        let (heard, all) = self.members_heard();
        match self.side_of((heard, all)) {
            Side::Majority | Side::AllGroups => heard.saturating_sub(1).min(all / 2),
            Side::Minority => all / 2,
        }
    }

    /// The numbers of the members that this node hears, itself included, and of all members.
    fn members_heard(&self) -> (usize, usize) {
        let (members, checkups) = (self.nodes.all(), self.checkups());
        (members.iter().filter(|member| checkups.hears(member.node)).count(), members.len())
    }

    fn side_of(&self, (heard, all): (usize, usize)) -> Side {
        if 2 * heard > all || 2 * heard == all && self.hears_quorum(GroupId(0)) {
            Side::Majority
        } else if self.table().groups().all(|group| self.hears_quorum(group)) {
            Side::AllGroups
        } else {
            Side::Minority
        }
    }
}

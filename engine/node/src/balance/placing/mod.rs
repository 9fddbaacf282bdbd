//! Decides which nodes hold each group's replicas, and which of them leads.
//!
//! [`decide`] is a function of the present state alone, so a new leader of group 0 goes on where the last one has stopped. Its rules, from
//! the most urgent:
//!
//! 1. A group gets a replica for each that it lacks or has lost, and drops those that it has too many.
//! 2. No zone has more replicas of a group than the number of zones makes necessary.
//! 3. Nodes that leave give their replicas away.
//! 4. Each node gets its *share* of the bytes, within a tenth. A group that is too large for that splits.
//! 5. Each node leads as many groups as the others, within a tenth.
//!
//! | file | holds |
//! |---|---|
//! | `shares.rs` | how many bytes each node should hold |
//! | `plan.rs` | the cluster as it will be after the orders under way |
//! | `needs.rs` | rules 1 to 3 |
//! | `evening.rs` | rules 4 and 5 |

mod evening;
mod needs;
mod plan;
mod shares;
#[cfg(test)]
mod tests;

use raft::{GroupId, NodeId};

use crate::members::ReplicaMove;
pub(super) use plan::BYTES_MIN;

/// Whether a node answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It answers.
    Up,
    /// It does not, and its replicas wait for it.
    Away,
    /// It has been away for so long that its replicas are made anew.
    Lost,
}

/// What placement knows of a node.
#[derive(Clone, Debug)]
pub struct NodeState {
    /// Its id.
    pub node: NodeId,
    /// A number for its zone. All nodes without a zone have the same.
    pub zone: u16,
    /// Whether it answers.
    pub presence: Presence,
    /// It is being removed.
    pub is_leaving: bool,
    /// The bytes of replicas that its disk can hold.
    pub capacity: u64,
}

/// What placement knows of a group.
#[derive(Clone, Debug)]
pub struct GroupState {
    /// Its id.
    pub group: GroupId,
    /// The size of one replica.
    pub bytes: u64,
    /// A boundary may be drawn among its slots.
    pub can_split: bool,
    /// Its voters before the order under way.
    pub voters: Vec<NodeId>,
    /// A group without a leader gets no order.
    pub leader: Option<NodeId>,
    /// The order under way.
    pub order: Option<ReplicaMove>,
    /// The node that a replica has left a short time ago. No replica goes back there only to even out bytes.
    pub left: Option<NodeId>,
}

/// What is to become of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Its voters change.
    Move(ReplicaMove),
    /// Its order ends unfinished, because the new voter is away or leaves.
    GiveUp,
    /// This voter takes the leadership.
    Lead(NodeId),
    /// A new group takes some of its slots.
    Split {
        /// The size of those slots.
        bytes: u64,
        /// The voters of the new group.
        voters: Vec<NodeId>,
    },
}

/// The next decisions for groups that should have `replicas` voters, at most one for each group. `nodes` is sorted by id.
pub fn decide(nodes: &[NodeState], groups: &[GroupState], replicas: usize) -> Vec<(GroupId, Decision)> {
    let mut plan = plan::Plan::new(nodes, groups, replicas);
    plan.meet_needs();
    plan.even_out_bytes();
    if plan.decisions.is_empty() && groups.iter().all(|group| group.order.is_none()) {
        plan.split_to_even_out();
    }
    plan.even_out_leaders();
    plan.decisions
}

/// The same by the first three rules alone.
pub fn meet_needs(nodes: &[NodeState], groups: &[GroupState], replicas: usize) -> Vec<(GroupId, Decision)> {
    let mut plan = plan::Plan::new(nodes, groups, replicas);
    plan.meet_needs();
    plan.decisions
}

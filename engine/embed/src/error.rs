//! The errors of operating a cluster, one small enum per operation.

use raft::NodeId;

/// Why leadership was not handed over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The group's leader was not found within the deadline, or it was lost meanwhile: ask again.
    #[error("the group has no leader now; ask again")]
    Unavailable,
    /// The node is no voter of the group: [`crate::Engine::members`] has those that are, or will be.
    #[error("node {0} is no voter of the group")]
    NotAVoter(NodeId),
    /// There is no such group.
    #[error("there is no group {0}")]
    NoSuchGroup(raft::GroupId),
    /// The engine has stopped, or its shard is dead.
    #[error("the engine has stopped")]
    Dead,
}

impl TransferError {
    /// True when asking again can succeed. Leadership may be handed over twice without harm.
    pub fn is_retryable(&self) -> bool {
        matches!(self, TransferError::Unavailable)
    }

    /// Always false: the status shows which node leads.
    pub fn outcome_unknown(&self) -> bool {
        false
    }
}

/// Why a node was not added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddMemberError {
    /// The node directory has no leader now, or it was lost meanwhile. A node may be added twice: ask again.
    #[error("the node directory (group 0) has no leader now; ask again")]
    Unavailable,
    /// A node with this id is a member, or joins under another address.
    #[error(
        "node {0} is a member already: if it has moved, start it with its new address in its list of peers, and the \
         others learn it; if its disk was replaced, remove it first"
    )]
    AlreadyMember(NodeId),
    /// A node with this id is on its way out: wait until it is gone.
    #[error("node {0} is still being removed: wait until it is gone")]
    StillLeaving(NodeId),
    /// The cluster has as many nodes as it can have: remove one first.
    #[error(
        "a cluster has at most {} nodes, and {} with a number of replicas",
        net::forming::FOUNDERS_MAX,
        net::forming::MEMBERS_MAX
    )]
    TooMany,
    /// Another node has this address.
    #[error("another node has this address")]
    AddressTaken,
    /// The id or the address cannot be one: ids begin at 1, others must be able to connect to the address.
    #[error("no node can have this id or address")]
    Impossible,
    /// This node is that of a [`Database`](crate::Database).
    #[error("a Database has no port for peers: start its directory with Engine::embedded first")]
    NoPort,
    /// The engine has stopped, or its shard is dead.
    #[error("the engine has stopped")]
    Dead,
}

impl AddMemberError {
    /// True when asking again can succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, AddMemberError::Unavailable | AddMemberError::StillLeaving(_))
    }

    /// True when the node may have been added: the list of members tells.
    pub fn outcome_unknown(&self) -> bool {
        matches!(self, AddMemberError::Unavailable | AddMemberError::Dead)
    }
}

/// Why a node was not removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RemoveMemberError {
    /// The node directory has no leader now, or it was lost meanwhile. A node may be removed twice: ask again.
    #[error("the node directory (group 0) has no leader now; ask again")]
    Unavailable,
    /// There is no such node, or it is gone already.
    #[error("node {0} is no member")]
    NotMember(NodeId),
    /// No node would be left that has all data: add another first.
    #[error("node {0} is the last active node")]
    LastNode(NodeId),
    /// The engine has stopped, or its shard is dead.
    #[error("the engine has stopped")]
    Dead,
}

impl RemoveMemberError {
    /// True when asking again can succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, RemoveMemberError::Unavailable)
    }

    /// True when the node may have been removed: the list of members tells.
    pub fn outcome_unknown(&self) -> bool {
        matches!(self, RemoveMemberError::Unavailable | RemoveMemberError::Dead)
    }
}

/// Why the feature level, or the version of the machine, was not raised.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UpgradeError {
    /// The node directory has no leader now, or it was lost meanwhile. A level may be raised twice: ask again.
    #[error("the node directory (group 0) has no leader now; ask again")]
    Unavailable,
    /// Something has to be done before; the text names the node, and what.
    #[error("{0}")]
    NotYet(String),
    /// The engine has stopped, or its shard is dead.
    #[error("the engine has stopped")]
    Dead,
}

impl UpgradeError {
    /// True when asking again can succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, UpgradeError::Unavailable)
    }

    /// True when the level may rise: the status tells.
    pub fn outcome_unknown(&self) -> bool {
        matches!(self, UpgradeError::Unavailable | UpgradeError::Dead)
    }
}

/// Why the members were not told.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MembersError {
    /// The node directory has no leader now: ask again.
    #[error("the node directory (group 0) has no leader now; ask again")]
    Unavailable,
    /// The leader's node directory is of a newer version than this program.
    #[error("the node directory is of a newer version")]
    Newer,
    /// The engine has stopped, or its shard is dead.
    #[error("the engine has stopped")]
    Dead,
}

impl MembersError {
    /// True when asking again can succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, MembersError::Unavailable)
    }

    /// Always false: a question changes nothing.
    pub fn outcome_unknown(&self) -> bool {
        false
    }
}

/// Why no split or merge has begun.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegroupError {
    /// Group 0, or a group of a spread map, has not answered in time. The change may have begun, and asking again is harmless.
    #[error("the cluster has not answered in time, as when a majority of its nodes is down; ask again")]
    Unavailable,
    /// A cluster makes one move at a time, and no split while a node joins or leaves.
    #[error("another split or merge, or a change of the members, is under way: ask again when it has ended")]
    Busy,
    /// The slot or the groups name no boundary.
    #[error(
        "a merge is of two groups that exist and are neighbours, and a split of slots is at a slot from 1 to 16383"
    )]
    NoBoundary,
    /// The key of [`split_map`](crate::Engine::split_map) is empty or too long.
    #[error("a range begins at a key of 1 to 1,024 bytes, and this key has {0}")]
    KeyLength(usize),
    /// All splits of a cluster's life share the ids of groups.
    #[error("all 65,535 ids of groups have been used")]
    TooMany,
    /// A split needs room for a copy of the keys that move, and for the log of another shard.
    #[error("the disk has too little room for a split")]
    NoRoom,
    /// The commands of a program's own machine name no keys, and a map splits only after [`grow_map`](crate::Engine::grow_map).
    #[error(
        "a map needs grow_map, and then splits by split_map; only the groups of start_kv split and merge by slots"
    )]
    OtherMachine,
    /// Only the program knows the boundaries between the groups of its map.
    #[error("this cluster was founded with several groups, so its map needs grow_spread_map")]
    SeveralGroups,
    /// The handle or the data of a [spread map](crate::Engine::grow_spread_map) do not make ranges.
    #[error("the spread map cannot grow: {0}")]
    Misfit(String),
    /// The cluster's feature level is too low.
    #[error("{0}")]
    TooLow(String),
    /// The engine has stopped, or its shard is dead.
    #[error("the engine has stopped")]
    Dead,
}

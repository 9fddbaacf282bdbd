//! Snapshots that are being sent or received, as `status` shows them.

use std::sync::{PoisonError, RwLock};

use raft::{EntryId, GroupId, NodeId};

/// Whether a snapshot is sent or received, and the node at the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The snapshot is sent to the given node.
    To(NodeId),
    /// The snapshot comes from the given node. `None` while the sender is disconnected.
    From(Option<NodeId>),
}

/// A snapshot that is being sent or received, as of at most a tenth of a second ago.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransferStatus {
    /// The snapshot's group.
    pub group: GroupId,
    /// The last entry that the snapshot covers.
    pub id: EntryId,
    /// The receiver or the sender.
    pub direction: Direction,
    /// The bytes that have arrived.
    pub bytes_done: u64,
    /// The size of the snapshot in bytes.
    pub bytes: u64,
}

/// The transfers of one shard.
#[derive(Default)]
pub(crate) struct TransferFacts(RwLock<Vec<TransferStatus>>);

impl TransferFacts {
    pub(crate) fn set(&self, transfers: Vec<TransferStatus>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = transfers;
    }

    pub(crate) fn get(&self) -> Vec<TransferStatus> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

//! A node is a *guest* of a group while it has no replica there that stays: none at all, one that catches up, or one that is about to go.
//!
//! | a guest learns | from |
//! |---|---|
//! | the leader, and the size of the keys | the leader's [bulletins](crate::request::bulletin) |
//! | the events for its clients | portions of the leader's feed, for which it polls |
//! | the outcome of a write whose answer is lost | an inquiry at the next leader |

use raft::{GroupId, Index, NodeId, Time};

use super::forwarded::Target;
use crate::app::Dataset;
use crate::request::Routing;
use crate::request::bulletin::Bulletin;

/// What a guest knows of its group.
pub(crate) struct Guest {
    pub(super) group: GroupId,
    pub(crate) leader: Option<NodeId>,
    pub(crate) bulletin: Bulletin,
    pub(crate) heard_at: Time,
    /// This node's clients have had the events up to this entry. `None`: the node has just started, and begins at the first bulletin.
    pub(crate) told: Option<Index>,
    /// They have had the changes of keys among those.
    pub(super) has_changes: bool,
    pub(super) wants_state: bool,
    /// The node that has its poll, and since when.
    pub(super) polled: Option<(NodeId, Time)>,
}

impl Guest {
    /// Its group's share of the node's sums. The counts of work are those of its `own` replica.
    pub(crate) fn share(&self, own: Dataset) -> Dataset {
        let Dataset { bytes, expiring, awaited, can_spare, .. } = self.bulletin.dataset;
        Dataset { bytes, expiring, awaited, can_spare, ..own }
    }

    /// Where its requests go.
    pub(crate) fn target(&self) -> Option<Target> {
        let term = Some(self.bulletin.term).filter(|term| Routing::new(Some(*term), 0).has_request_id());
        Some(Target { node: self.leader?, term, is_guest: true })
    }
}

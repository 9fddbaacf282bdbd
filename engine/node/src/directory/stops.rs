//! The entries at which groups have stopped on this node, until shard 0 has told group 0.

use std::sync::{Mutex, PoisonError};

use raft::GroupId;

use crate::members::Stop;

/// At most one stop for each group.
#[derive(Default)]
pub(crate) struct Stops(Mutex<Vec<Stop>>);

impl Stops {
    /// Sets or clears a group's stop on this node, for shard 0 to report to group 0.
    pub(crate) fn set(&self, group: GroupId, stop: Option<Stop>) {
        let mut stops = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stops.retain(|known| known.at.group != group);
        stops.extend(stop);
    }

    /// Withdraws a group's stop in the start `boot`, as the group goes on without applying the entry.
    pub(crate) fn withdraw(&self, group: GroupId, boot: u64) {
        let mut stops = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stops.iter_mut().filter(|stop| stop.at.group == group).for_each(|stop| stop.taken_back = boot);
    }

    /// The stops on this node, to be reported to group 0.
    pub(crate) fn all(&self) -> Vec<Stop> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

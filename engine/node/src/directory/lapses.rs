//! The groups whose events do not reach this node's clients in time. The shard of each group reviews it, and
//! all fronts read the result.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use raft::GroupId;

use super::Directory;

/// The reason why a group's events have not reached this node's clients for some seconds, the gravest
/// first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lapse {
    /// The node hears the leader, and lacks entries that the leader has committed.
    Behind,
    /// The node hears no leader, although a quorum of the voters runs.
    NoLeader,
    /// Most voters are out of reach. They are dead, or go on beyond a partition.
    NoQuorum,
}

#[derive(Default)]
pub(super) struct Lapses(Mutex<BTreeMap<GroupId, Lapse>>);

impl Lapses {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupId, Lapse>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Directory {
    /// The groups whose events do not reach this node's clients in time.
    pub fn lapses(&self) -> BTreeMap<GroupId, Lapse> {
        let mut lapses = self.lapses.lock();
        lapses.retain(|group, _| self.groups.get(*group).is_some());
        lapses.clone()
    }

    /// Publishes the lapse of a group, or its end.
    pub(crate) fn set_lapse(&self, group: GroupId, lapse: Option<Lapse>) {
        match lapse {
            Some(lapse) => self.lapses.lock().insert(group, lapse),
            None => self.lapses.lock().remove(&group),
        };
    }
}

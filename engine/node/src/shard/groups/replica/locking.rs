//! Opens the [locks](crate::app::Locks) of a leader's application, so that they judge requests.

use net::ranges::RangeVersion;

use super::Replica;
use super::lock_state::Locking;
use crate::app::Status;
use crate::shard::groups::leader::LockTable;

impl Replica {
    /// Opens the locks for a leader's term. False: entries of earlier leaders, which may hold locks, are not applied yet.
    pub(crate) fn open_locks(&mut self) -> bool {
        let term = self.raft.term();
        if !self.has_open_locks()
            && (self.has_applied_all() || runtime::mutant!("locks.opened_early"))
            && let Some(version) = self.machine.with_locks(|locks| locks.open(term))
        {
            self.as_leader().set_locks(LockTable::OpenIn(term));
            self.range_version = version;
        }
        self.has_open_locks()
    }

    pub(crate) fn has_open_locks(&self) -> bool {
        self.leader().is_some_and(|leader| leader.locks() == LockTable::OpenIn(self.raft.term()))
    }

    /// Whether a leader knows if it has locks. The entries of earlier leaders may have begun the first slot move.
    #[inline]
    pub(crate) fn knows_locks(&mut self) -> bool {
        let term = self.raft.term();
        if !matches!(self.locking, Locking::LackingIn(known) if known != term) {
            return true;
        }
        let is_known = self.raft.term_at(self.raft.applied_index()) == Some(term);
        if is_known {
            self.locking = self.machine.with_locks(|_| Locking::Present).unwrap_or(Locking::LackingIn(term));
        }
        is_known
    }

    pub(crate) fn has_locks(&self) -> bool {
        self.locking == Locking::Present
    }

    /// Notes the locks that an applied entry has brought.
    pub(crate) fn follow_locks(&mut self, status: &Status) {
        if status.has_locks == Some(true) {
            self.locking = Locking::Present;
        }
    }

    /// Whether it leads, and some lock is held.
    pub(crate) fn is_locked(&self) -> bool {
        self.raft.is_leader()
            && self.has_locks()
            && self.machine.with_locks(|locks| locks.is_any_held()) == Some(true)
    }

    /// A leader's [newest prepared transaction](crate::app::Locks::newest_prepared). `None`: it does not know
    /// its locks now.
    pub(crate) fn newest_prepared(&mut self, grant_max: u64) -> Option<Option<u64>> {
        match (self.knows_locks(), self.has_locks()) {
            (true, false) => Some(None),
            (true, true) if self.has_open_locks() => {
                self.machine.with_locks(|locks| locks.newest_prepared(grant_max))
            }
            _ => None,
        }
    }

    pub(crate) fn range_version(&self) -> RangeVersion {
        self.range_version
    }
}

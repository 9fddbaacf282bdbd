//! Changes of a map with their conditions.

use raft::GroupId;

use super::bytes;
use super::command::{Clause, Commit};
use super::leases::Lease;
use super::locks::Lock;

/// Changes that happen together, or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "a batch does nothing until it is committed"]
pub struct Batch {
    pub(super) commit: Commit,
    pub(super) id: Option<Vec<u8>>,
    /// The groups of its leases.
    pub(super) groups: Vec<GroupId>,
}

impl Batch {
    /// One without changes.
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Only if a key has this value.
    pub fn require(mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Batch {
        self.commit.required.push((bytes(key), Some(bytes(value))));
        self
    }

    /// Only if there is no such key.
    pub fn require_missing(mut self, key: impl Into<Vec<u8>>) -> Batch {
        self.commit.required.push((bytes(key), None));
        self
    }

    /// Only if a key has this [revision](super::Map::get_with_revision). 0: only if there is no such key.
    pub fn require_revision(mut self, key: impl Into<Vec<u8>>, revision: u64) -> Batch {
        self.commit.clauses.push(Clause::Revision(bytes(key), revision));
        self
    }

    /// Only if this lock is still held.
    pub fn require_lock(mut self, lock: &Lock) -> Batch {
        self.commit.required.push(lock.lease().floor.condition());
        self.require_revision(lock.key.clone(), lock.lease().id())
    }

    /// Only if this lease lives. All keys that the batch puts are deleted when it ends.
    pub fn lease(mut self, lease: &Lease) -> Batch {
        self.commit.required.push(lease.floor.condition());
        self.commit.clauses.push(Clause::Leased(lease.id()));
        self.groups.push(lease.handle.group().id());
        self
    }

    /// Gives the batch an id, so that it can be repeated: see [`Handle::propose_once`](crate::Handle::propose_once).
    pub fn once(self, id: impl Into<Vec<u8>>) -> Batch {
        Batch { id: Some(id.into()), ..self }
    }

    /// The same, but a batch whose conditions do not hold leaves its id unused. So a loop that reads and compares can keep one id.
    pub fn once_if_applied(mut self, id: impl Into<Vec<u8>>) -> Batch {
        self.commit.clauses.push(Clause::SparesId);
        self.once(id)
    }

    /// Gives a key a value.
    pub fn put(mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Batch {
        self.commit.changes.push((bytes(key), Some(bytes(value))));
        self
    }

    /// Deletes a key, if it is there.
    pub fn delete(mut self, key: impl Into<Vec<u8>>) -> Batch {
        self.commit.changes.push((bytes(key), None));
        self
    }
}

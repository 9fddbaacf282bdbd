//! The seam below the handles: a node of this process, a connection to a cluster, or a test.

pub(crate) mod blocking;
pub mod feed;
pub mod hub;
pub mod tasks;

use std::panic::RefUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use machine::Key;
use machine::call::completion::Completion;
use machine::call::reading::{Hold, LocalSnapshot, Offered};
use machine::call::{CallAnswer, Fallback};
use raft::GroupId;

use feed::Subscription;
use tasks::Tasks;

/// How a request reaches its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// As a request of its link for that group.
    Group,
    /// As one for the range of a growing map that has this version.
    Range(u16),
    /// It is for several ranges, and goes to the coordinator of the group's shard.
    Across,
}

/// The id that a link has given a command whose outcome is unknown. With it the command can go to a new range, and is still applied
/// only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Doubt {
    pub(crate) slot: u32,
    pub(crate) sequence: u64,
}

impl Doubt {
    pub(crate) fn encode(self) -> Vec<u8> {
        (self.slot, self.sequence).to_key()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Doubt> {
        Key::decode(&mut bytes).map(|(slot, sequence)| Doubt { slot, sequence })
    }
}

/// A command or query on its way from a handle.
#[derive(Clone)]
pub struct Sending {
    /// The group that is asked.
    pub group: GroupId,
    /// How it gets there.
    pub way: Way,
    /// The [epoch](Link::epoch) of its route. `None`: it holds in any cluster.
    pub epoch: Option<u32>,
    /// An earlier sending of this command may have been applied.
    pub doubt: Option<Doubt>,
    /// It is a command.
    pub is_write: bool,
    /// It is for a [`Machine`](machine::Machine), so a command can take an id.
    pub is_typed: bool,
    /// It renews a lease, and goes before the calls that wait.
    pub is_urgent: bool,
    /// The command or query.
    pub bytes: Vec<u8>,
    /// Its form below feature level 3.
    pub fallback: Option<Arc<Fallback>>,
}

/// Gives a snapshot of at least this revision, if the replica in this process can.
pub type AwaitedSnapshot = Box<dyn Fn(u64) -> Option<Completion<LocalSnapshot>> + Send + Sync>;

/// The way to the groups of a cluster.
pub trait Link: std::any::Any + Send + Sync + RefUnwindSafe {
    /// Sends a request. Its answer is dropped if the other side has ended.
    fn call(&self, request: Sending) -> Completion<CallAnswer>;

    /// Subscribes to the changes under a prefix. The first note is a gap.
    fn subscribe(&self, group: GroupId, prefix: &[u8]) -> Subscription;

    /// Announces that a snapshot of a group will be taken. `None`: this process has no replica of it.
    fn demand_snapshot(&self, _group: GroupId, _offered: Offered) -> Option<AwaitedSnapshot> {
        None
    }

    /// Whether a replica in this process leads a group, as far as it knows.
    fn leads(&self, _group: GroupId) -> bool {
        false
    }

    /// Takes over a snapshot that the replica in this process holds.
    fn take_held(&self, _group: GroupId, _hold: Hold) -> Option<LocalSnapshot> {
        None
    }

    /// Whether the cluster may be below feature level 3.
    fn wants_fallback(&self) -> bool {
        false
    }

    /// Whether the cluster's map grows. `None`: only a refused call can show that.
    fn has_growing_map(&self) -> Option<bool> {
        Some(false)
    }

    /// Whether a node of this process knows that the first group has had its first change of range.
    fn has_grown_map(&self) -> bool {
        false
    }

    /// The doubt in its answer to a command whose range has changed. `None`: this sending has not been applied.
    fn doubt_in(&self, _answer: &[u8]) -> Option<Doubt> {
        None
    }

    /// Ends a doubt whose command is not sent again.
    fn give_up(&self, _doubt: Doubt) {}

    /// How often another cluster has answered in place of the one before, as after a restore.
    fn epoch(&self) -> u32 {
        0
    }

    /// The clock and the background work of its handles.
    fn tasks(&self) -> Tasks {
        Tasks::of_process()
    }
}

/// Locks a state that every step leaves whole, so that a panic elsewhere does no harm to it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

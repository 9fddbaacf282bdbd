//! The handle to one group.

mod events;
mod handle;
mod valve;

pub(crate) use events::{Eager, Watcher};
pub use events::{Event, Events};
pub use handle::Handle;
pub(crate) use handle::{OWN_ID_BYTES, no_answer};

use std::sync::Arc;

use machine::call::completion::Completion;
use machine::call::reading::Offered;
use machine::call::{CallAnswer, Outcome};
use raft::GroupId;

use crate::error::{ProposeError, QueryError};
use crate::link::feed::Subscription;
use crate::link::tasks::Tasks;
use crate::link::{AwaitedSnapshot, Link, Sending, Way};

/// The largest command, in bytes: what one entry holds.
pub const COMMAND_BYTES_MAX: usize = raft::COMMAND_BYTES_MAX;

/// The address of a link, and a group behind it.
pub(crate) type Identity = (usize, GroupId);

/// A handle to one group: cheap to clone, usable from any thread and any executor.
///
/// It works on every node of the cluster, whichever leads the group: requests are passed on to the leader,
/// and held for up to the engine's deadline (2 s) while there is none.
///
/// A burst is not refused: what a shard has no room for waits, in the order of the calls, for up to the deadline; from when it
/// is taken the deadline counts anew. Once the engine has stopped, every call is answered with `Dead`, at once.
#[derive(Clone)]
pub struct Group {
    id: GroupId,
    link: Arc<dyn Link>,
    uses_replica: bool,
}

impl std::fmt::Debug for Group {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("Group").field(&self.id.0).finish()
    }
}

impl Group {
    #[doc(hidden)]
    pub fn new(id: GroupId, link: Arc<dyn Link>) -> Group {
        Group { id, link, uses_replica: true }
    }

    /// A handle whose snapshots the leader holds, as a client's are. It is for the simulator, which has no clients.
    #[doc(hidden)]
    pub fn without_replica(self) -> Group {
        Group { uses_replica: false, ..self }
    }

    /// The handle to another group over the same link.
    #[doc(hidden)]
    #[must_use]
    pub fn sibling(&self, id: GroupId) -> Group {
        Group { id, ..self.clone() }
    }

    /// This group's number.
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// What its handles from one engine or client have in common.
    pub(crate) fn identity(&self) -> Identity {
        (Arc::as_ptr(&self.link).addr(), self.id)
    }

    /// Replicates `command` and applies it; the answer is what `StateMachine::apply` replied on the
    /// leader. When it returns `Ok`, the command is on the disks of a quorum and applied.
    ///
    /// The command is on its way when this returns, before the future is polled: many may be started at one moment and awaited
    /// later. They are applied in the order of the calls. Dropping the future does not take the command back.
    ///
    /// # Errors
    /// See [`ProposeError`]: each says whether the command may have been applied.
    pub fn propose<C: Into<Vec<u8>>>(
        &self,
        command: C,
    ) -> impl Future<Output = Result<Vec<u8>, ProposeError>> + Send + use<C> {
        let answer = self.write(command.into());
        async move { propose_result(answer?.await) }
    }

    /// [`Group::propose`] for plain threads: blocks until the answer is there.
    ///
    /// # Errors
    /// As [`Group::propose`].
    pub fn propose_blocking(&self, command: impl Into<Vec<u8>>) -> Result<Vec<u8>, ProposeError> {
        propose_result(self.write(command.into())?.wait())
    }

    /// Asks the state machine, linearizably: the answer reflects every command acknowledged before the call.
    ///
    /// # Errors
    /// See [`QueryError`]; a query may always be repeated.
    pub fn query<Q: Into<Vec<u8>>>(
        &self,
        query: Q,
    ) -> impl Future<Output = Result<Vec<u8>, QueryError>> + Send + use<Q> {
        let answer = self.call(false, query.into());
        async move { query_result(answer.await) }
    }

    /// [`Group::query`] for plain threads: blocks until the answer is there.
    ///
    /// # Errors
    /// As [`Group::query`].
    pub fn query_blocking(&self, query: impl Into<Vec<u8>>) -> Result<Vec<u8>, QueryError> {
        query_result(self.call(false, query.into()).wait())
    }

    fn write(&self, command: Vec<u8>) -> Result<Completion<CallAnswer>, ProposeError> {
        check_size(command.len(), 0).map(|()| self.call(true, command))
    }

    fn call(&self, is_write: bool, bytes: Vec<u8>) -> Completion<CallAnswer> {
        self.call_in_turn(Sending {
            group: self.id,
            way: Way::Group,
            epoch: None,
            doubt: None,
            is_write,
            is_typed: false,
            is_urgent: false,
            bytes,
            fallback: None,
        })
    }

    /// Its link, if that is of this type.
    pub(crate) fn link_as<L: Link>(&self) -> Option<&L> {
        (&*self.link as &dyn std::any::Any).downcast_ref()
    }

    pub(crate) fn subscribe(&self, prefix: &[u8]) -> Subscription {
        self.link.subscribe(self.id, prefix)
    }

    pub(crate) fn demand_snapshot(&self) -> Option<AwaitedSnapshot> {
        self.link_to_replicas()?.demand_snapshot(self.id, Offered::Latest)
    }

    /// Its link, if snapshots may be read from the replicas in this process.
    pub(crate) fn link_to_replicas(&self) -> Option<&dyn Link> {
        self.uses_replica.then_some(&*self.link)
    }

    pub(crate) fn tasks(&self) -> Tasks {
        self.link.tasks()
    }
}

/// Refuses a command that does not leave `spare` bytes of an entry.
fn check_size(bytes: usize, spare: usize) -> Result<(), ProposeError> {
    let bytes_max = COMMAND_BYTES_MAX - spare;
    if bytes > bytes_max { Err(ProposeError::TooLarge { bytes, bytes_max }) } else { Ok(()) }
}

pub(crate) fn propose_result(answer: Option<CallAnswer>) -> Result<Vec<u8>, ProposeError> {
    match answer {
        Some((Outcome::Done, bytes)) => Ok(bytes),
        Some((
            Outcome::NotLeader
            | Outcome::Refused
            | Outcome::Stopping
            | Outcome::TooLong
            | Outcome::Spans
            | Outcome::Outdated,
            _,
        )) => Err(ProposeError::Unavailable),
        Some((Outcome::Busy, _)) => Err(ProposeError::Overloaded),
        Some((Outcome::Unknown | Outcome::Failed, _)) => Err(ProposeError::Unknown),
        Some((Outcome::NoSpace, _)) => Err(ProposeError::NoSpace),
        Some((Outcome::NotKnown, _)) => Err(ProposeError::NotKnown),
        Some((Outcome::Stopped, _)) => Err(ProposeError::Stopped),
        None => Err(ProposeError::Dead),
    }
}

pub(crate) fn query_result(answer: Option<CallAnswer>) -> Result<Vec<u8>, QueryError> {
    match answer {
        Some((Outcome::Done, bytes)) => Ok(bytes),
        Some((Outcome::Failed, _)) => Err(QueryError::Panicked),
        Some((Outcome::Stopped, _)) => Err(QueryError::Stopped),
        Some((Outcome::Busy, _)) => Err(QueryError::Overloaded),
        Some((Outcome::Spans, _)) => Err(QueryError::SeveralRanges),
        Some(_) => Err(QueryError::Unavailable),
        None => Err(QueryError::Dead),
    }
}

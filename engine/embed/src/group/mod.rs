//! The handle to one group.

mod handle;

pub use handle::Handle;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use raft::{GroupId, Time};

use crate::error::{ProposeError, QueryError};
use node::base::completion::{Completion, completion};
use node::request::CallAnswer;
use node::request::calls::{Call, CallQueue};
use node::request::{Kind, Outcome};

/// The largest command, in bytes: what one entry holds.
pub const COMMAND_BYTES_MAX: usize = raft::COMMAND_BYTES_MAX;

/// The room in a query's buffer for its answer. Most answers fit, and come back in that buffer.
const ANSWER_BYTES: usize = 256;

/// A handle to one group of this engine: cheap to clone, usable from any thread and any executor.
///
/// It works on every node of the cluster, whichever leads the group: requests are passed on to the leader,
/// and held for up to the engine's deadline (2 s) while there is none.
///
/// A burst is not refused: what a shard has no room for waits, in the order of the calls, for up to the deadline; from when it
/// is taken the deadline counts anew. Once the engine has stopped, every call is answered with `Dead`, at once.
#[derive(Clone)]
pub struct Group {
    id: GroupId,
    calls: Arc<CallQueue>,
    deadline: Duration,
}

impl Group {
    pub(crate) fn new(id: GroupId, calls: Arc<CallQueue>, deadline: Duration) -> Group {
        Group { id, calls, deadline }
    }

    /// This group's number.
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// Replicates `command` and applies it; the answer is what [`crate::StateMachine::apply`] replied on the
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
        let answer = self
            .check_command(command.into())
            .and_then(|command| self.call(Kind::Write, command).ok_or(ProposeError::Dead));
        async move { propose_result(answer?.await) }
    }

    /// [`Group::propose`] for plain threads: blocks until the answer is there.
    ///
    /// # Errors
    /// As [`Group::propose`].
    pub fn propose_blocking(&self, command: impl Into<Vec<u8>>) -> Result<Vec<u8>, ProposeError> {
        let command = self.check_command(command.into())?;
        propose_result(self.call(Kind::Write, command).ok_or(ProposeError::Dead)?.wait())
    }

    /// Asks the state machine, linearizably: the answer reflects every command acknowledged before the call.
    ///
    /// # Errors
    /// See [`QueryError`]; a query may always be repeated.
    pub fn query<Q: Into<Vec<u8>>>(
        &self,
        query: Q,
    ) -> impl Future<Output = Result<Vec<u8>, QueryError>> + Send + use<Q> {
        let answer = self.call(Kind::Read, query.into()).ok_or(QueryError::Dead);
        async move { query_result(answer?.await) }
    }

    /// [`Group::query`] for plain threads: blocks until the answer is there.
    ///
    /// # Errors
    /// As [`Group::query`].
    pub fn query_blocking(&self, query: impl Into<Vec<u8>>) -> Result<Vec<u8>, QueryError> {
        query_result(self.call(Kind::Read, query.into()).ok_or(QueryError::Dead)?.wait())
    }

    fn check_command(&self, command: Vec<u8>) -> Result<Vec<u8>, ProposeError> {
        if command.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: command.len(), bytes_max: COMMAND_BYTES_MAX });
        }
        Ok(command)
    }

    /// Hands a call to the owning shard.
    pub(crate) fn call(&self, kind: Kind, mut bytes: Vec<u8>) -> Option<Completion<CallAnswer>> {
        if kind == Kind::Read {
            bytes.reserve(ANSWER_BYTES.saturating_sub(bytes.len()));
        }
        let (completer, answer) = completion();
        let deadline = Time(u64::try_from((runtime::now() + self.deadline).as_micros()).ok()?);
        let (group, patience) = (self.id, self.deadline);
        self.calls.push(Call { group, kind, bytes, deadline, patience, completer });
        Some(answer)
    }
}

fn propose_result(answer: Option<CallAnswer>) -> Result<Vec<u8>, ProposeError> {
    match answer {
        Some((Outcome::Done, bytes)) => Ok(bytes),
        Some((Outcome::NotLeader | Outcome::Refused | Outcome::Stopping | Outcome::TooLong, _)) => {
            Err(ProposeError::Unavailable)
        }
        Some((Outcome::Busy, _)) => Err(ProposeError::Overloaded),
        Some((Outcome::Unknown | Outcome::Failed, _)) => Err(ProposeError::Unknown),
        Some((Outcome::NoSpace, _)) => Err(ProposeError::NoSpace),
        Some((Outcome::NotKnown, _)) => Err(ProposeError::NotKnown),
        Some((Outcome::Stopped, _)) => Err(ProposeError::Stopped),
        None => Err(ProposeError::Dead),
    }
}

fn query_result(answer: Option<CallAnswer>) -> Result<Vec<u8>, QueryError> {
    match answer {
        Some((Outcome::Done, bytes)) => Ok(bytes),
        Some((Outcome::Failed, _)) => Err(QueryError::Panicked),
        Some((Outcome::Stopped, _)) => Err(QueryError::Stopped),
        Some((Outcome::Busy, _)) => Err(QueryError::Overloaded),
        Some(_) => Err(QueryError::Unavailable),
        None => Err(QueryError::Dead),
    }
}

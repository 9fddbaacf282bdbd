//! The errors of handles.

use machine::FormatError;

/// What both kinds of calls say of a cluster that is too old for them.
const LEVEL: &str = "update all nodes, then call Engine::upgrade or run `ringraft upgrade --to 3`";

/// What both kinds of calls say of the limits of their queue.
const OVERLOADED: &str = "more calls wait for this shard than it takes in time (at most 1048576, or 256 MiB, may); await some, and ask again";

/// Why a command was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// No leader took it within the deadline, or the engine stopped before one did. Surely not applied: ask again.
    #[error("not applied: the group has no leader now, or too much is waiting; ask again")]
    Unavailable,
    /// More calls wait than were taken within the deadline, or as many as may wait for one shard: a million, or 256 MiB. Surely
    /// not applied: await some of them, and ask again.
    #[error("not applied: {OVERLOADED}")]
    Overloaded,
    /// The group lost its quorum, or made no progress until the deadline, after the command was sent to its leader. It may or
    /// may not be applied; only a command that may be applied twice may be repeated blindly.
    #[error("outcome unknown: the command may or may not have been applied")]
    Unknown,
    /// The disk of the group's leader is full, or its log is at its cap. Surely not applied; queries are still answered,
    /// and commands again as soon as there is room.
    #[error("not applied: the disk of the group's leader is full, or its log is at its cap")]
    NoSpace,
    /// The state machine of the group's leader does not know the command: it is for another machine, or the version in force
    /// cannot read it or lacks a field that it sets. Not applied.
    #[error(
        "not applied: the state machine of the group's leader does not know this command or one of its fields, in the version that is in force"
    )]
    NotKnown,
    /// The group has stopped on every node that could lead it: `GroupStatus::stopped` says why. Not applied.
    #[error("not applied: the group has stopped; the status of its nodes says why")]
    Stopped,
    /// The command is larger than [`crate::COMMAND_BYTES_MAX`]. Not applied.
    #[error("the command has {bytes} bytes, the limit is {bytes_max}")]
    TooLarge {
        /// The command's size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// There is no such group.
    #[error("there is no group {0}")]
    NoSuchGroup(raft::GroupId),
    /// The engine has stopped, or its shard is dead. A command that was under way then may have been applied; one that is
    /// proposed later is not.
    #[error("the engine has stopped")]
    Dead,
    /// The command cannot be encoded. Not applied.
    #[error("not applied: the command cannot be encoded: {0}")]
    Encode(FormatError),
    /// The command **was applied**, but its reply could not be encoded, or is not of this program's type.
    #[error("the command was applied, but its reply cannot be read: {0}")]
    Reply(FormatError),
    /// The command needs feature level 3, and the cluster is below it. Not applied.
    #[error("not applied: feature level 3 is needed for {0}: {LEVEL}")]
    Level(FormatError),
}

impl ProposeError {
    /// True when asking again can succeed and cannot apply the command twice.
    pub fn is_retryable(&self) -> bool {
        matches!(self, ProposeError::Unavailable | ProposeError::Overloaded | ProposeError::NoSpace)
    }

    /// True when it is not known whether the command was applied.
    pub fn outcome_unknown(&self) -> bool {
        matches!(self, ProposeError::Unknown | ProposeError::Dead)
    }
}

/// Why a query was not answered. A query changes nothing, so it may always be asked again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// No leader was found within the deadline, or it was lost meanwhile: ask again.
    #[error("the group has no leader now; ask again")]
    Unavailable,
    /// The state machine panicked at this query. Its state is as it was.
    #[error("the state machine panicked at this query")]
    Panicked,
    /// The group has stopped on every node that could lead it: `GroupStatus::stopped` says why.
    #[error("the group has stopped; the status of its nodes says why")]
    Stopped,
    /// More calls wait than were taken within the deadline, or as many as may wait for one shard: a million, or 256 MiB. Await
    /// some of them, and ask again.
    #[error("{OVERLOADED}")]
    Overloaded,
    /// There is no such group.
    #[error("there is no group {0}")]
    NoSuchGroup(raft::GroupId),
    /// The engine has stopped, or its shard is dead.
    #[error("the engine has stopped")]
    Dead,
    /// The query cannot be encoded.
    #[error("the query cannot be encoded: {0}")]
    Encode(FormatError),
    /// The leader runs another machine, or a version that cannot read the query.
    #[error("the state machine of the group's leader does not know this query: {0}")]
    NotKnown(FormatError),
    /// The answer could not be encoded, or is not of this program's type.
    #[error("the answer cannot be read: {0}")]
    Answer(FormatError),
    /// The query needs feature level 3, and the cluster is below it.
    #[error("feature level 3 is needed for {0}: {LEVEL}")]
    Level(FormatError),
    /// The query is about several ranges of a growing map. A [`Map`](crate::Map) then goes another way.
    #[doc(hidden)]
    #[error("the map has split, so no single group answers this")]
    SeveralRanges,
}

impl QueryError {
    /// True when asking again can succeed.
    pub fn is_retryable(&self) -> bool {
        matches!(self, QueryError::Unavailable | QueryError::Overloaded)
    }

    /// Always false: a query changes nothing.
    pub fn outcome_unknown(&self) -> bool {
        false
    }
}

/// Why a watch has ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// A group keeps its last 65,536 entries with changes, or 64 MiB of them, unless a map [has another bound](crate::Map::set_history).
    /// A restore forgets them all. Ask for the present revision, read what there is, and watch after that
    /// revision.
    #[error("what changed up to revision {from} is not known any more")]
    TooOld {
        /// The first revision that one can watch after.
        from: u64,
    },
    /// The watch was to begin after a revision that the group has not reached, and would have left out the
    /// changes up to it. Go on as after [`WatchError::TooOld`].
    #[error("the revision to watch after is still to come: the present one is {present}")]
    StillToCome {
        /// The highest revision so far.
        present: u64,
    },
    /// The client has reached another cluster, as after a restore. Go on as after [`WatchError::TooOld`].
    #[error("another cluster answers now, as after a restore, and its revisions are not those of this watch")]
    OtherCluster,
    /// The group cannot be asked.
    #[error(transparent)]
    Read(#[from] QueryError),
}

/// A handle was asked for another machine than the cluster has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster's machine is {found:?}, not {wanted:?}")]
#[non_exhaustive]
pub struct WrongMachine {
    /// The name of the cluster's machine.
    pub found: String,
    /// The name of the handle's machine.
    pub wanted: &'static str,
}

impl WrongMachine {
    #[doc(hidden)]
    pub fn check<M: machine::Machine>(found: &str) -> Result<(), WrongMachine> {
        if found == M::NAME { Ok(()) } else { Err(WrongMachine { found: found.to_owned(), wanted: M::NAME }) }
    }
}

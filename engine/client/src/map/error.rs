//! The errors of the map.

use machine::{FormatError, VALUE_BYTES_MAX};

use super::command::{NoSum, OWN_KEY_BYTES_MAX};
use crate::error::{ProposeError, QueryError, WatchError};

/// Why the map did not do something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MapError {
    /// A change: the error says whether it may have been applied.
    #[error(transparent)]
    Write(#[from] ProposeError),
    /// A question, which may always be asked again.
    #[error(transparent)]
    Read(#[from] QueryError),
    /// A key is too long. Nothing was changed.
    #[error("a key has {0} bytes, the limit is {OWN_KEY_BYTES_MAX}")]
    KeyTooLong(usize),
    /// A value is too long. Nothing was changed.
    #[error("a value has {0} bytes, the limit is {VALUE_BYTES_MAX}")]
    ValueTooLong(usize),
    /// The keys of one batch, watch, transaction or snapshot lie in several ranges of a map that is spread. Nothing was changed.
    #[error(
        "the keys lie in several ranges of the map, or it needs all of them: a spread map serves that after grow_spread_map"
    )]
    SeveralRanges,
    /// As [`WatchError::TooOld`], or a [`Watch`](super::Watch) has met the deletion of a large range. Ask for [`Map::revision`](super::Map::revision), read what there is, and watch after that.
    #[error("what changed up to revision {from} is not known any more")]
    TooOld {
        /// The first revision that one can watch behind.
        from: u64,
    },
    /// As [`WatchError::StillToCome`].
    #[error("{}", WatchError::StillToCome { present: *present })]
    StillToCome {
        /// The highest revision so far.
        present: u64,
    },
    /// As [`WatchError::OtherCluster`].
    #[error("{}", WatchError::OtherCluster)]
    OtherCluster,
    /// A lease has ended, or was not renewed in time. Nothing was changed.
    #[error("the lease has ended")]
    LeaseLost,
    /// A row is not of the types of its table. Nothing was changed.
    #[error("a row of a table: {0}")]
    Row(#[from] FormatError),
    /// Another caller has changed what a transaction has read. Nothing was changed: run it again.
    #[error("not applied: what the transaction has read has changed since; run it again")]
    Conflict,
    /// A transaction was given up, since its reads had changed in each run. The last such read begins at this key. Nothing was changed.
    #[error(
        "not applied: the transaction had a conflict in each run, last at the key \"{}\"; does its closure write there through another thread or client, or take over 10 s?",
        front_of(.0)
    )]
    Starved(Vec<u8>),
    /// The snapshot of a read is gone. Take a new one, or run the transaction again.
    #[error("the snapshot has expired: {0}")]
    Expired(Expiry),
    /// An add has met a value that is no counter of its kind. Nothing was changed.
    #[error("cannot add to the key \"{}\": its value is no counter", front_of(.0))]
    NoCounter(Vec<u8>),
    /// The sum of an add is no `i64`. Nothing was changed.
    #[error("cannot add to the key \"{}\": the sum overflows an i64", front_of(.0))]
    Overflow(Vec<u8>),
    /// A closure of [`Map::transact`](super::Map::transact) has written to its map, or called `transact` on it. Neither that call nor the
    /// transaction has changed anything.
    #[error(
        "a closure of `transact` must write through its transaction, not through the map: it may run several times"
    )]
    InTransaction,
    /// A transaction writes too much. Nothing was changed.
    #[error(
        "a transaction may write 32 MiB, in which each change counts 8 bytes more than its key and value: use Map::load for more"
    )]
    TooLarge,
    /// A transaction writes a key with the prefix [`LOCKS`](super::LOCKS). Nothing was changed.
    #[error("the keys that begin with \\0locks/ belong to the map's locks")]
    KeyOfLocks,
    /// An [update](super::Update) has deleted a range of a table, whose rows it does not name.
    #[error("a range of this table was deleted: take the update's `cleared` first, or read the table anew")]
    RangeDeleted,
    /// The cluster is below feature level 4. Nothing was changed.
    #[error(
        "this call needs feature level 4: update all nodes, then call Engine::upgrade or run `ringraft upgrade --to 4`"
    )]
    Level,
}

/// Why a snapshot is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Expiry {
    /// It was the oldest when its node's snapshots exceeded their bounds.
    #[error("it was the oldest when the open snapshots exceeded their limit of memory, disk or number")]
    Revoked,
    /// The replica in this process has stopped, or is about to for a damaged file.
    #[error("its replica has stopped")]
    Stopped,
    /// The leader has changed, has revoked it, or has seen no read for a minute, or its range was merged away. A leader keeps no record of which.
    #[error(
        "the leader does not hold it, as after a change of leader, a merge of its range or a minute without a read"
    )]
    NotHeld,
    /// A closure of `transact` has gone on to a further range of a growing map, and what it had read has changed meanwhile.
    #[error("what its transaction had read has changed before that read a further range")]
    Changed,
    /// A scan was used after the commit of its transaction.
    #[error("its transaction has ended")]
    Ended,
}

fn front_of(key: &[u8]) -> impl std::fmt::Display {
    key[..key.len().min(64)].escape_ascii()
}

impl MapError {
    /// True when asking again can succeed and cannot apply a change twice.
    pub fn is_retryable(&self) -> bool {
        match self {
            MapError::Write(error) => error.is_retryable(),
            MapError::Read(error) => error.is_retryable(),
            MapError::Conflict | MapError::Starved(_) | MapError::Expired(_) => true,
            _ => false,
        }
    }

    /// True when the change may have been applied.
    pub fn outcome_unknown(&self) -> bool {
        matches!(self, MapError::Write(error) if error.outcome_unknown())
    }

    /// The error of a command that needs feature level 4.
    pub(super) fn of_dated(error: ProposeError) -> MapError {
        if let ProposeError::NotKnown | ProposeError::Level(_) = error {
            MapError::Level
        } else {
            error.into()
        }
    }

    pub(super) fn of_sum(key: &[u8], cause: NoSum) -> MapError {
        match cause {
            NoSum::NoCounter => MapError::NoCounter(key.to_vec()),
            NoSum::Overflow => MapError::Overflow(key.to_vec()),
        }
    }
}

impl From<WatchError> for MapError {
    fn from(error: WatchError) -> MapError {
        match error {
            WatchError::TooOld { from } => MapError::TooOld { from },
            WatchError::StillToCome { present } => MapError::StillToCome { present },
            WatchError::OtherCluster => MapError::OtherCluster,
            WatchError::Read(error) => MapError::Read(error),
        }
    }
}

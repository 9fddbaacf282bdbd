//! The errors of the map.

use machine::{FormatError, VALUE_BYTES_MAX};

use super::command::OWN_KEY_BYTES_MAX;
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
    /// The keys of one batch, or of one watch, lie in several ranges of a map that is spread. Nothing was changed.
    #[error("the keys lie in several ranges of the map")]
    SeveralRanges,
    /// As [`WatchError::TooOld`]. Ask for [`Map::revision`](super::Map::revision), read what there is, and watch after that.
    #[error("what changed up to entry {from} is not known any more")]
    TooOld {
        /// The first entry that one can watch behind.
        from: u64,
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
}

impl MapError {
    /// True when asking again can succeed and cannot apply a change twice.
    pub fn is_retryable(&self) -> bool {
        match self {
            MapError::Write(error) => error.is_retryable(),
            MapError::Read(error) => error.is_retryable(),
            _ => false,
        }
    }

    /// True when the change may have been applied.
    pub fn outcome_unknown(&self) -> bool {
        matches!(self, MapError::Write(error) if error.outcome_unknown())
    }
}

impl From<WatchError> for MapError {
    fn from(error: WatchError) -> MapError {
        match error {
            WatchError::TooOld { from } => MapError::TooOld { from },
            WatchError::OtherCluster => MapError::OtherCluster,
            WatchError::Read(error) => MapError::Read(error),
        }
    }
}

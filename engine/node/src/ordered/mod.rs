//! A program's [`Machine`], two functions over the store, as the [application](crate::app) of a replica.

pub mod adapter;
mod keys;
mod tx;

#[cfg(test)]
mod tests;

use raft::EntryId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use snapshot::NotYet;

pub use adapter::Ordered;
pub use keys::{KeyRange, Prefix};
pub use tx::{Items, Tx, View};

/// The longest key of the map, in bytes.
pub const KEY_BYTES_MAX: usize = snapshot::KEY_BYTES_MAX;

/// The longest value of the map, in bytes.
pub const VALUE_BYTES_MAX: usize = 16 << 20;

/// A group's state machine: two functions over an ordered map of bytes. [`Ordered`] wraps it for the engine.
///
/// Both must be deterministic: no clock, no randomness, no state outside the map. `self` is configuration, which must
/// be the same on all nodes.
pub trait Machine: 'static {
    /// The machine's name in data directories. A start on another machine's directory is refused and changes nothing.
    const NAME: &'static str;
    /// The version of the machine's commands and stored values. Raise it only when older releases could not read what
    /// this release writes: a downgrade is possible while the version stays the same.
    const VERSION: u32 = 1;

    /// The type of commands. A command that the leader's version does not know is refused before it enters the log.
    type Command: Serialize + DeserializeOwned;
    /// The reply to a command.
    type Reply: Serialize + DeserializeOwned;
    /// The type of queries.
    type Query: Serialize + DeserializeOwned;
    /// The answer to a query.
    type Answer: Serialize + DeserializeOwned;

    /// Carries out a command. Its changes appear together, or not at all if it returns [`NotYet`]: then it runs again.
    /// It may also run ahead of its turn, on an earlier state, to find what it reads: changes, reply and panic are dropped then.
    ///
    /// # Errors
    /// [`NotYet`], passed on from `tx`.
    fn apply(&self, entry: &Entry, command: Self::Command, tx: &mut Tx<'_>) -> Result<Self::Reply, NotYet>;

    /// Whether a command only takes data away. A full disk takes such commands and refuses all others, so a
    /// machine without any cannot be emptied there.
    fn only_removes(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// Answers a query from the current map.
    ///
    /// # Errors
    /// [`NotYet`], passed on from `view`.
    fn query(&self, query: Self::Query, view: &View<'_>) -> Result<Self::Answer, NotYet>;
}

/// The entry of the log that holds a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's term and index.
    pub id: EntryId,
    /// The time at which the leader accepted the command, in milliseconds since 1970. It never decreases.
    pub unix_ms: u64,
}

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

/// The state of one group: two functions over an ordered map from bytes to bytes. Wrapped in [`Ordered`] it is what the engine replicates.
///
/// Both must be deterministic: no clock, no randomness, no state but what is in the map. The value itself is configuration, alike on all nodes.
pub trait Machine: 'static {
    /// What data directories call this machine: a start on another one's directory is refused, and nothing in it is touched.
    const NAME: &'static str;
    /// The version of its commands and of what it puts into the map. Raise it when older releases could not read what this one writes, and
    /// only then: as long as it stays, the way back is open.
    const VERSION: u32 = 1;

    /// What is proposed. One that the leader's version does not know is refused before it is in the log.
    type Command: Serialize + DeserializeOwned;
    /// What becomes of it.
    type Reply: Serialize + DeserializeOwned;
    /// What is asked.
    type Query: Serialize + DeserializeOwned;
    /// What comes back.
    type Answer: Serialize + DeserializeOwned;

    /// Carries out a command. Its changes appear together, or not at all if it returns [`NotYet`]: then it runs again.
    /// It may also run ahead of its turn, on an earlier state, to find what it reads: changes, reply and panic are dropped then.
    ///
    /// # Errors
    /// [`NotYet`], as `tx` says it.
    fn apply(&self, entry: &Entry, command: Self::Command, tx: &mut Tx<'_>) -> Result<Self::Reply, NotYet>;

    /// Whether a command only takes data away. A full disk takes such commands and refuses all others, so a
    /// machine without any cannot be emptied there.
    fn only_removes(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// Answers a question about the map as it is.
    ///
    /// # Errors
    /// [`NotYet`], as `view` says it.
    fn query(&self, query: Self::Query, view: &View<'_>) -> Result<Self::Answer, NotYet>;
}

/// The entry of the log that holds a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Where it is.
    pub id: EntryId,
    /// When the leader took it in, in milliseconds since 1970. Never less than that of the entry before.
    pub unix_ms: u64,
}

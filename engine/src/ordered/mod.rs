//! State machines over an ordered map that the engine keeps: as large as the disk, saved, sent to peers and healed without a word of the
//! machine's.
//!
//! A machine is two functions. [`Machine::apply`] carries out a command on a [`Tx`], [`Machine::query`] answers from a [`View`]. Both read
//! with a `?`: what is not in memory yet is loaded meanwhile, no other group waits for it, and the function runs again.
//! Each `?` that misses costs one read of the disk; keys that are all asked for before the first `?` are loaded together.
//!
//! ```
//! use ringraft::{Engine, Entry, Machine, NotYet, Ordered, Tx, View};
//!
//! /// Counts words. The newest count of each stands under the word.
//! struct Words;
//!
//! impl Machine for Words {
//!     const NAME: &'static str = "words";
//!     type Command = String;
//!     type Reply = u64;
//!     type Query = String;
//!     type Answer = Vec<String>;
//!
//!     fn apply(&self, _entry: &Entry, word: String, tx: &mut Tx<'_>) -> Result<u64, NotYet> {
//!         let count = tx.get(&word)?.map_or(0, |count| u64::from_le_bytes(count.try_into().expect("8 bytes")));
//!         tx.put(word, (count + 1).to_le_bytes());
//!         Ok(count + 1)
//!     }
//!
//!     /// The first ten words that begin so.
//!     fn query(&self, prefix: String, view: &View<'_>) -> Result<Vec<String>, NotYet> {
//!         let words = view.prefix(&prefix).take(10);
//!         words.map(|word| Ok(String::from_utf8_lossy(word?.0).into_owned())).collect()
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Engine::local_cluster(1, |_group| Ordered::from(Words))?;
//! let words = cluster.machine::<Words>(1).ok_or("there is a group 1")?;
//! words.propose_blocking(&"raft".to_owned())?;
//! assert_eq!(words.propose_blocking(&"raft".to_owned())?, 2);
//! assert_eq!(words.query_blocking(&"ra".to_owned())?, ["raft"]);
//! # Ok(cluster.shutdown()?) }
//! ```

pub(crate) mod adapter;
mod handle;
mod keys;
mod tx;

#[cfg(test)]
mod tests;

use raft::EntryId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use snapshot::NotYet;

pub use adapter::Ordered;
pub use handle::Handle;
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

//! State machines over an ordered map that the engine keeps: as large as the disk, saved, sent to peers and healed without a word of the
//! machine's.
//!
//! A machine is two functions. [`Machine::apply`] carries out a command on a [`Tx`], [`Machine::query`] answers from a [`View`]. Both read
//! with a `?`: what is not in memory yet is loaded meanwhile, no other group waits for it, and the function runs again.
//! Each `?` that misses costs one read of the disk; keys that are all asked for before the first `?` are loaded together.
//!
//! ```
//! # use ringraft_embed as ringraft;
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

pub use client::Handle;
pub use machine::{
    Entry, Items, KEY_BYTES_MAX, KeyRange, Machine, Prefix, TIMER_BYTES_MAX, Tx, VALUE_BYTES_MAX, View,
};
pub use node::ordered::Ordered;

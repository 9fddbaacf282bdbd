//! The key-value machine: the keys of one group, one [`Kv`] each, on which the commands of [`redis`] work.
//!
//! A client's arguments become a [`Command`]; writes go through the group's log encoded and come back to
//! [`Kv::apply`](crate::compat::StateMachine::apply), reads run by [`Kv::read`]. Replies are RESP2 bytes.
//!
//! The keys stand in an [ordered map](snapshot::Store), by slot, 32-bit hash and key: see [`Position`].
//!
//! A program that embeds the engine finds the group of a key as the server does:
//!
//! ```no_run
//! use ringraft::Engine;
//! use ringraft::kv::{Command, Condition, SlotMap, key_slot};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let engine = Engine::builder(1, "./data").peer(1, "127.0.0.1:7101".parse()?).start_kv()?;
//! let slots = SlotMap::new(u16::try_from(engine.groups())?);
//! let group = |key: &[u8]| engine.group(slots.group(key_slot(key))).expect("every slot has a group");
//!
//! let set = Command::Set { key: b"hello", value: b"world", condition: Condition::Always, get: false };
//! assert_eq!(group(b"hello").propose_blocking(set.to_vec())?, b"+OK\r\n");
//! assert_eq!(group(b"hello").query_blocking(Command::Get { key: b"hello" }.to_vec())?, b"$5\r\nworld\r\n");
//! # Ok(()) }
//! ```

mod app;
mod counting;
mod counts;
mod databases;
pub mod entry;
mod eviction;
mod expiry;
mod function_counts;
mod keys;
mod machine;
mod parts;
mod released;
mod removals;
#[cfg(any(feature = "cli", feature = "simulation"))]
mod saved;
#[cfg(test)]
pub(crate) mod test_files;
#[cfg(test)]
pub(crate) mod tests;
mod usage;
mod watches;

/// Deprecated: the machine keeps its keys in an ordered map.
#[deprecated = "ringraft does not use it any more"]
pub mod item {
    pub use super::released::Item;
}

/// Deprecated: the machine keeps its keys in an ordered map.
#[deprecated = "ringraft does not use it any more"]
pub mod table {
    pub use super::released::{Positions, Table, bytes_of_saved};
}

pub use machine::Kv;
pub use redis::{
    Batch, Call, Command, Condition, DecodeError, KEY_BYTES_MAX, List, Position, SLOT_COUNT, SlotMap,
    VALUE_BYTES_MAX, codec, command, glob, hash, key_slot, slot,
};
#[cfg(feature = "cli")]
pub(crate) use saved::SavedKey;
#[cfg(any(feature = "cli", feature = "simulation"))]
pub(crate) use saved::SavedKeys;

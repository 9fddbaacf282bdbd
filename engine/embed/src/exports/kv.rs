//! The key-value machine: the keys of one group, one [`Kv`] each, on which the commands of [`redis`] work.
//!
//! A client's arguments become a [`Command`]; writes go through the group's log encoded and come back to
//! [`Kv::apply`](crate::StateMachine::apply), reads run by [`Kv::read`]. Replies are RESP2 bytes.
//!
//! The keys stand in an [ordered map](snapshot::Store), by slot, 32-bit hash and key: see [`Position`].
//!
//! A program that embeds the engine finds the group of a key as follows. If its groups split and merge, it takes
//! [`Engine::group_of_slot`](crate::Engine::group_of_slot) instead.
//!
//! ```no_run
//! # use ringraft_embed as ringraft;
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

pub use server::kv::{
    Batch, Call, Command, Condition, DecodeError, KEY_BYTES_MAX, Kv, List, Position, SLOT_COUNT, SlotMap,
    VALUE_BYTES_MAX, codec, command, entry, glob, hash, key_slot, slot,
};
#[expect(deprecated, reason = "they are released")]
pub use server::kv::{item, table};

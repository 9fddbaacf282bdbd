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
    VALUE_BYTES_MAX, key_slot,
};

/// Commands as bytes: what stands in the log.
pub mod codec {
    pub use server::kv::codec::{DecodeError, Reader, encode_batch, may_take_long, stamp};
    #[doc(hidden)]
    pub use server::kv::codec::{FirstKey, can_be_rehearsed, first_key, staged_id};
}

/// The commands of the key-value machine. They borrow their bytes from a request or from an entry.
pub mod command {
    pub use server::kv::command::{
        Batch, Call, Command, Condition, ELEMENT_BYTES_MAX, KEY_BYTES_MAX, List, ListIter, VALUE_BYTES_MAX,
    };
}

/// The saved form of keys and their values.
pub mod entry {
    pub use server::kv::entry::{Entry, Kind, restore_key, save_key};
}

/// The patterns of KEYS and SCAN.
pub mod glob {
    pub use server::kv::glob::matches;
}

/// Where a key stands in the order of the key space: by slot, then by a 32-bit hash, then by the key itself.
pub mod hash {
    pub use server::kv::hash::{Position, key_hash, sip13};
}

/// Deprecated: the machine keeps its keys in an ordered map.
#[deprecated = "ringraft does not use it any more"]
#[allow(deprecated, reason = "it is released")]
pub mod item {
    pub use server::kv::item::Item;
}

/// Hash slots: which of the 16384 a key belongs to, and which group owns it.
pub mod slot {
    pub use server::kv::slot::{Redirect, SLOT_COUNT, SlotMap, key_slot};
}

/// Deprecated: the machine keeps its keys in an ordered map.
#[deprecated = "ringraft does not use it any more"]
#[allow(deprecated, reason = "it is released")]
pub mod table {
    pub use server::kv::table::{Positions, Table, bytes_of_saved};
}

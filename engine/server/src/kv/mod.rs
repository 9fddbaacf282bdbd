//! The key-value machine: the keys of one group, one [`Kv`] each, on which the commands of [`redis`] work.
//!
//! Replicas call `app.rs`; commands call `keys.rs`. The keys are stored in an [ordered map](snapshot::Store), by slot,
//! 32-bit hash and key: see [`Position`].

mod app;
mod brief;
mod bundles;
mod cold_expiry;
mod counting;
mod counts;
mod databases;
mod decided_bundles;
mod drawing;
pub mod entry;
mod eviction;
mod expiring_pieces;
mod expiry;
mod function_counts;
mod keys;
pub(crate) mod ledger;
mod lending;
mod locks;
mod machine;
pub(crate) mod moving;
pub(crate) mod partitions;
mod parts;
mod pruning;
mod recent_keys;
mod released;
pub(crate) mod removals;
pub(crate) mod round;
mod sampling;
pub mod saved;
mod script_samples;
mod share;
mod stages;
mod strays;
#[cfg(test)]
pub(crate) mod tests;
mod time_entries;
mod usage;
mod walking;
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
#[doc(hidden)]
pub use round::bundled_commands;
pub use saved::{SavedKey, SavedKeys};

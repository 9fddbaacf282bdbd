//! The floor of a map's fencing tokens, which a restore raises to the time in microseconds since 1970.
//!
//! It is the value of a key that pages do not show. The commands of a lease require the value under which it was granted, so no lease
//! outlives a restore.

use serde_bytes::Bytes;

use super::request;
use crate::format::Format;

/// The name of the map's machine.
pub const MACHINE: &str = "map";
/// The key. The keys of locks begin with it.
pub const KEY: &[u8] = b"\0locks/";
/// The same among the keys of the machine.
pub const STORED_KEY: &[u8] = b"d\0locks/";

/// The floor that a value of the key stands for.
pub fn of(value: Option<&[u8]>) -> u64 {
    value.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes)
}

/// The entry with which a restore at this time ends the log of each group: a command with one change.
pub fn entry(unix_ms: u64) -> Vec<u8> {
    let (floor, none, mut bytes) =
        (unix_ms.saturating_mul(1000).to_le_bytes(), Vec::<()>::new(), request::command_header(MACHINE));
    let changes = vec![(Bytes::new(KEY), Some(Bytes::new(&floor)))];
    Format::Named.encode(&(&none, changes, &none), &mut bytes).expect("lists of bytes can be written");
    bytes
}

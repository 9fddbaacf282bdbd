//! The keys that the engine keeps among a machine's own. The machine sees none of them.

use super::key::Key;

/// They all begin so. No text does, and chance does not find thirteen bytes.
pub(crate) const START: &[u8] = b"\xff\xff\xff\xffringraft\0";
/// The first key behind them.
pub(crate) const END: &[u8] = b"\xff\xff\xff\xffringraft\x01";

/// The kinds of reserved keys, by the byte behind [`START`].
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Reserved {
    /// A piece of an entry's changes that has come with a move, by the move's number, the revision and the piece's number.
    Arrived = b'a',
    /// A piece of an entry's changes, by revision and number.
    History = b'h',
    /// A part of a prepared transaction's changes, by their id and its number.
    Piece = b'p',
    /// The reply to a command with an id, by day and id.
    Reply = b'r',
    /// The time of a timer, by its name.
    Timer = b't',
    /// A timer, by its time and name.
    Due = b'u',
}

impl Reserved {
    /// The key with this number and name.
    pub(crate) fn key(self, number: u64, name: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(START.len() + 9 + name.len());
        key.extend_from_slice(START);
        (self as u8, number).encode(&mut key);
        key.extend_from_slice(name);
        key
    }

    /// The key behind all of this kind.
    pub(crate) fn end(self) -> Vec<u8> {
        [START, &[self as u8 + 1]].concat()
    }

    /// The number and name in a key of any kind.
    pub(crate) fn parts(key: &[u8]) -> (u64, &[u8]) {
        let mut rest = key.get(START.len() + 1..).unwrap_or_default();
        (u64::decode(&mut rest).unwrap_or(u64::MAX), rest)
    }
}

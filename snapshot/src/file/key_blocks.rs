//! Key blocks repeat the keys of a file, each with the front and the length of its value. A walk that needs no more reads only them.

use crate::file::block_builder::{BlockBuilder, Shape, to_u32};
use crate::format::file::Encoding;

/// A key block has a value of up to this length whole, and of a longer one this front.
pub(crate) const WHOLE_BYTES_MAX: usize = 64;
const FRONT_BYTES: usize = 16;
/// A file gets key blocks if they are at most one part in this many of its items.
const PARTS_MIN: u64 = 6;
/// The builder gives them up once they exceed that part by this much.
const EXCESS_BYTES_MAX: u64 = 1 << 20;

/// The front of a value, and the length of all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Brief<'a> {
    /// At least 16 bytes, or all of a value of up to 64.
    pub front: &'a [u8],
    /// The length of the value.
    pub bytes: usize,
}

impl<'a> Brief<'a> {
    pub(crate) fn whole(value: &'a [u8]) -> Brief<'a> {
        Brief { front: value, bytes: value.len() }
    }

    /// What a key block has in place of a value.
    pub(crate) fn decode(stored: &'a [u8]) -> Brief<'a> {
        let (front, bytes) = stored.split_last_chunk().unwrap_or((&[], &[0; 4]));
        Brief { front, bytes: front.len().max(u32::from_le_bytes(*bytes) as usize) }
    }

    /// That form, in two pieces.
    pub(crate) fn encode(self) -> (&'a [u8], [u8; 4]) {
        (
            if self.bytes <= WHOLE_BYTES_MAX { self.front } else { &self.front[..FRONT_BYTES] },
            to_u32(self.bytes).to_le_bytes(),
        )
    }
}

/// A key block that waits for the end of the data blocks.
pub(crate) struct KeyBlock {
    pub first_key: Vec<u8>,
    pub stored: Vec<u8>,
    pub shape: Shape,
}

/// The key blocks of a file in the making.
#[derive(Default)]
pub(crate) struct KeyBlocks {
    open: BlockBuilder,
    closed: Vec<KeyBlock>,
    /// The bytes of their items, and of the whole items.
    bytes: u64,
    whole_bytes: u64,
}

impl KeyBlocks {
    /// Adds an item. False: the values are so short that the file does without key blocks.
    pub fn add(&mut self, key: &[u8], value: Brief<'_>, encoding: Encoding) -> bool {
        let (front, length) = value.encode();
        let bytes = front.len() + length.len();
        if !self.open.fits(key.len(), bytes) {
            self.close(encoding);
        }
        self.open.begin(key, bytes);
        self.open.extend(front);
        self.open.extend(&length);
        self.bytes += (key.len() + bytes) as u64;
        self.whole_bytes += (key.len() + value.bytes) as u64;
        self.bytes <= self.whole_bytes / PARTS_MIN + EXCESS_BYTES_MAX
    }

    fn close(&mut self, encoding: Encoding) {
        if self.open.items() > 0 {
            let (first_key, mut stored) = (self.open.first_key().to_vec(), Vec::new());
            let shape = self.open.close(encoding, |piece| stored.extend_from_slice(piece));
            self.closed.push(KeyBlock { first_key, stored, shape });
        }
    }

    /// The blocks, if they are worth their room.
    pub fn finish(mut self, encoding: Encoding) -> Vec<KeyBlock> {
        self.close(encoding);
        if self.bytes <= self.whole_bytes / PARTS_MIN { self.closed } else { Vec::new() }
    }
}

//! A data block in the making.

use crate::file::block::Item;
use crate::file::compression::compress;
use crate::file::hash::{key_hash, tag};
use crate::format::file::{
    BLOCK_BYTES, BLOCK_HEADER_BYTES, BLOCK_TRAILER_BYTES, BlockHeader, DIRECTORY_ITEM_BYTES,
    ITEM_HEADER_BYTES,
};
use crate::format::file::{Encoding, read_pod};

/// The items of the block being filled, and what its directory and its filter will say of them.
#[derive(Default)]
pub(crate) struct BlockBuilder {
    payload: Vec<u8>,
    offsets: Vec<u16>,
    hashes: Vec<u64>,
}

/// What the index says of a block beside its place.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub items: u16,
    pub plain_kib: u16,
}

impl BlockBuilder {
    /// What an item alone in its block makes it.
    pub fn bytes_of_one(key_bytes: usize, value_bytes: usize) -> usize {
        let frame = BLOCK_HEADER_BYTES + DIRECTORY_ITEM_BYTES + BLOCK_TRAILER_BYTES;
        frame + ITEM_HEADER_BYTES + key_bytes + value_bytes
    }

    /// Whether an item fits beside those that are there.
    pub fn fits(&self, key_bytes: usize, value_bytes: usize) -> bool {
        let before = self.payload.len() + self.offsets.len() * DIRECTORY_ITEM_BYTES;
        before + BlockBuilder::bytes_of_one(key_bytes, value_bytes) <= BLOCK_BYTES
    }

    pub fn items(&self) -> u16 {
        u16::try_from(self.offsets.len()).expect("a block is small")
    }

    pub fn held_bytes(&self) -> usize {
        self.payload.len()
    }

    /// Begins an item, which fits; its value is [added](BlockBuilder::extend) next.
    pub fn begin(&mut self, key: &[u8], value_bytes: usize) {
        self.offsets.push(u16::try_from(self.payload.len()).expect("a block of several items is small"));
        self.hashes.push(key_hash(key));
        self.payload.reserve(ITEM_HEADER_BYTES + key.len() + value_bytes);
        let ([a, b, c, d], [e, f, g, h]) = (length(key.len()), length(value_bytes));
        self.payload.extend_from_slice(&[a, b, c, d, e, f, g, h]);
        self.payload.extend_from_slice(key);
    }

    /// Adds a part of the value of the item begun last.
    pub fn extend(&mut self, part: &[u8]) {
        self.payload.extend_from_slice(part);
    }

    fn item(&self, offset: u16) -> Item<'_> {
        let (header, rest) = self.payload[usize::from(offset)..].split_at(ITEM_HEADER_BYTES);
        let [key_bytes, value_bytes] =
            read_pod::<[u32; 2]>(header).expect("two lengths").map(|bytes| bytes as usize);
        Item { key: &rest[..key_bytes], value: &rest[key_bytes..][..value_bytes] }
    }

    /// The key of its first item.
    pub fn first_key(&self) -> &[u8] {
        self.item(0).key
    }

    pub fn hashes(&self) -> &[u64] {
        &self.hashes
    }

    /// Ends the block: hands its bytes out in pieces, and is empty again.
    pub fn close(&mut self, encoding: Encoding, mut out: impl FnMut(&[u8])) -> Shape {
        let mut shape = Shape { items: self.items(), plain_kib: 0 };
        let bytes = BLOCK_HEADER_BYTES
            + self.offsets.len() * DIRECTORY_ITEM_BYTES
            + self.payload.len()
            + BLOCK_TRAILER_BYTES;
        if encoding.compresses()
            && let Some(stored) =
                compress(self.offsets.iter().map(|offset| self.item(*offset)), bytes, encoding)
        {
            shape.plain_kib =
                u16::try_from(bytes.div_ceil(1024)).expect("a larger block is written as it comes");
            out(&stored);
        } else {
            self.write_raw(out);
        }
        self.payload.clear();
        self.offsets.clear();
        self.hashes.clear();
        shape
    }

    fn write_raw(&self, mut out: impl FnMut(&[u8])) {
        let header = BlockHeader { payload_bytes: to_u32(self.payload.len()), items: self.items().into() };
        let tags: Vec<u8> = self.hashes.iter().map(|hash| tag(*hash)).collect();
        let mut hasher = crc32fast::Hasher::new();
        for piece in [bytemuck::bytes_of(&header), bytemuck::cast_slice(&self.offsets), &tags, &self.payload]
        {
            hasher.update(piece);
            out(piece);
        }
        out(&hasher.finalize().to_le_bytes());
    }
}

/// What stands in front of the value in a block of one item whose value is written as it comes.
pub(crate) fn front_of_one(key: &[u8], value_bytes: usize) -> Vec<u8> {
    let payload_bytes = to_u32(ITEM_HEADER_BYTES + key.len() + value_bytes);
    let hash = key_hash(key);

    let mut front = bytemuck::bytes_of(&BlockHeader { payload_bytes, items: 1 }).to_vec();
    front.extend_from_slice(&[0, 0, tag(hash)]);
    front.extend_from_slice(&length(key.len()));
    front.extend_from_slice(&length(value_bytes));
    front.extend_from_slice(key);
    front
}

pub(crate) fn to_u32(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("checked against the format's bounds")
}

fn length(bytes: usize) -> [u8; 4] {
    to_u32(bytes).to_le_bytes()
}

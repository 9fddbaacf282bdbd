//! Compressed blocks. They store lengths, keys and values apart, and no directory. Decompression makes an ordinary block of them,
//! so a lookup in a cached block costs the same in any file.

use std::borrow::Cow;
use std::cell::RefCell;

use crate::error::{Damage, ensure};
use crate::file::block::Item;
use crate::file::hash::{key_hash, tag};
use crate::format::file::{
    BLOCK_HEADER_BYTES, BLOCK_TRAILER_BYTES, BlockHeader, DIRECTORY_ITEM_BYTES, Encoding, ITEM_HEADER_BYTES,
    IndexEntry,
};

/// Higher levels gain little on blocks of this size.
const ZSTD_LEVEL: i32 = 1;
/// A block stays raw unless compression saves one part in this many.
const SAVED_PARTS_MAX: usize = 8;

thread_local! {
    static COMPRESSOR: RefCell<zstd::bulk::Compressor<'static>> = RefCell::new(zstd::bulk::Compressor::new(ZSTD_LEVEL).expect("the level exists"));
    static DECOMPRESSOR: RefCell<zstd::bulk::Decompressor<'static>> = RefCell::default();
}

/// The stored form of a block of `plain_bytes` with these items. `None`: it is to stay raw.
pub(crate) fn compress<'a>(
    items: impl Iterator<Item = Item<'a>> + Clone,
    plain_bytes: usize,
    encoding: Encoding,
) -> Option<Vec<u8>> {
    let (mut columns, mut keys, mut previous) =
        (Vec::with_capacity(plain_bytes), Vec::with_capacity(plain_bytes), &[][..]);
    for Item { key, value } in items.clone() {
        let shared = key.iter().zip(previous).take_while(|(one, other)| one == other).count();
        [shared, key.len() - shared, value.len()]
            .into_iter()
            .for_each(|length| put_length(&mut columns, length));
        keys.extend_from_slice(&key[shared..]);
        previous = key;
    }
    columns.extend_from_slice(&keys);
    items.for_each(|item| columns.extend_from_slice(item.value));
    let mut stored = vec![encoding as u8; 1 + lz4_flex::block::get_maximum_output_size(plain_bytes)];
    let bytes = match encoding {
        Encoding::Padded | Encoding::Raw => return None,
        Encoding::Lz4 => lz4_flex::block::compress_into(&columns, &mut stored[1..]).ok()?,
        Encoding::Zstd => {
            COMPRESSOR.with_borrow_mut(|zstd| zstd.compress_to_buffer(&columns, &mut stored[1..])).ok()?
        }
    };
    stored.truncate(1 + bytes);
    stored.extend(crc32fast::hash(&stored).to_le_bytes());
    (BLOCK_HEADER_BYTES + BLOCK_TRAILER_BYTES..plain_bytes - plain_bytes / SAVED_PARTS_MAX)
        .contains(&stored.len())
        .then_some(stored)
}

/// Verifies the checksum of a stored block, and decompresses it if it is compressed.
pub(crate) fn read<'a>(stored: &'a [u8], entry: &IndexEntry) -> Result<Cow<'a, [u8]>, Damage> {
    let at = entry.block_offset;
    let (covered, checksum) = stored.split_last_chunk().ok_or(Damage::new(at, "the block is cut off"))?;
    let is_sound =
        crc32fast::hash(covered).to_le_bytes() == *checksum || runtime::mutant!("snapshot.block_unverified");
    ensure(is_sound, at, "the block's checksum does not match")?;
    if !entry.is_compressed() {
        return Ok(stored.into());
    }
    runtime::mark!("cache.decompressed");
    let block = decompress(covered, entry.plain_bytes()).and_then(|columns| assemble(&columns, entry));
    block.map(Cow::Owned).ok_or(Damage::new(at, "the block cannot be decompressed"))
}

fn decompress(covered: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let ((encoding, compressed), mut columns) = (covered.split_first()?, vec![0; bytes_max]);
    let bytes = match Encoding::of(*encoding)? {
        Encoding::Padded | Encoding::Raw => return None,
        Encoding::Lz4 => lz4_flex::block::decompress_into(compressed, &mut columns).ok()?,
        Encoding::Zstd => DECOMPRESSOR
            .with_borrow_mut(|zstd| zstd.decompress_to_buffer(compressed, &mut columns[..]))
            .ok()?,
    };
    columns.truncate(bytes);
    Some(columns)
}

/// Makes a raw block of the columns. Its checksum is left zero.
fn assemble(columns: &[u8], entry: &IndexEntry) -> Option<Vec<u8>> {
    let (items, mut lengths, mut rest) = (usize::from(entry.items), columns, columns);
    let (mut keys_bytes, mut payload_bytes) = (0, 0);
    for _ in 0..items {
        let [shared, own, value] = take_lengths(&mut rest)?;
        (keys_bytes, payload_bytes) =
            (keys_bytes + own, payload_bytes + ITEM_HEADER_BYTES + shared + own + value);
    }
    let (mut keys, mut values) = rest.split_at_checked(keys_bytes)?;
    let payload_start = BLOCK_HEADER_BYTES + items * DIRECTORY_ITEM_BYTES;
    let bytes = Some(payload_start + payload_bytes + BLOCK_TRAILER_BYTES)
        .filter(|bytes| *bytes <= entry.plain_bytes())?;
    let mut block = Vec::with_capacity(bytes);
    block.extend_from_slice(bytemuck::bytes_of(&BlockHeader {
        payload_bytes: payload_bytes.try_into().ok()?,
        items: entry.items.into(),
    }));
    block.resize(payload_start, 0);
    let mut key = 0..0;
    for number in 0..items {
        let [shared, own, value] = take_lengths(&mut lengths).filter(|[shared, ..]| *shared <= key.len())?;
        let offset = u16::try_from(block.len() - payload_start).ok()?;
        block[BLOCK_HEADER_BYTES + 2 * number..][..2].copy_from_slice(&offset.to_le_bytes());
        block.extend_from_slice(bytemuck::bytes_of(&[
            u32::try_from(shared + own).ok()?,
            u32::try_from(value).ok()?,
        ]));
        block.extend_from_within(key.start..key.start + shared);
        block.extend_from_slice(keys.split_off(..own)?);
        key = block.len() - shared - own..block.len();
        block[BLOCK_HEADER_BYTES + 2 * items + number] = tag(key_hash(&block[key.clone()]));
        block.extend_from_slice(values.split_off(..value)?);
    }
    block.resize(bytes, 0);
    values.is_empty().then_some(block)
}

/// Appends a length as LEB128.
fn put_length(out: &mut Vec<u8>, mut length: usize) {
    while length >= 0x80 {
        out.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    out.push(length.to_le_bytes()[0]);
}

/// The three lengths of an item, each of at most three bytes.
fn take_lengths(bytes: &mut &[u8]) -> Option<[usize; 3]> {
    let mut take = || {
        let mut length = 0;
        for shift in [0, 7, 14] {
            let byte = *bytes.split_off_first()?;
            length |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(length);
            }
        }
        None
    };
    Some([take()?, take()?, take()?])
}

//! Which keys a block does not hold: split block Bloom filters as of the Parquet format (Putze, Sanders, Singler 2007; the
//! constants are Parquet's), each for one or many data blocks, so that a lookup of a key that is not there touches 32 bytes here and
//! none of the data. Up to one key in a hundred that is not there is taken for one that may be.

/// One block of a filter: eight words, in each of which a key has one bit.
pub(crate) const FILTER_BLOCK_BYTES: usize = 32;
/// How a version of the format makes its filters. In version 2 a lookup asks the filter before it searches the index, which
/// spares it most misses of the processor's caches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Filtering {
    /// One filter covers two to the power of this many data blocks.
    pub shift: u8,
    key_bits: u8,
}

impl Filtering {
    pub fn of(version: u32) -> Filtering {
        if version == 1 { Filtering { shift: 0, key_bits: 10 } } else { Filtering { shift: 7, key_bits: 14 } }
    }

    /// Whether a filter ends behind this many data blocks.
    pub fn ends_at(self, blocks: usize) -> bool {
        blocks.is_multiple_of(1 << self.shift)
    }

    /// How many blocks a filter of `items` items has.
    pub fn blocks(self, items: usize) -> usize {
        (items * usize::from(self.key_bits)).div_ceil(FILTER_BLOCK_BYTES * 8)
    }
}
const WORDS: usize = FILTER_BLOCK_BYTES / 4;
const SALTS: [u32; WORDS] =
    [0x47b6_137b, 0x4497_4d91, 0x8824_ad5b, 0xa2b7_289d, 0x7054_95c7, 0x2df1_424b, 0x9efc_4947, 0x5c6b_fb31];

/// Which of `count` blocks, by the upper half of the hash.
fn place(hash: u64, count: usize) -> usize {
    let scaled = ((hash >> 32) * count as u64) >> 32;
    usize::try_from(scaled).expect("below the count")
}

#[expect(clippy::cast_possible_truncation, reason = "the lower half of the hash")]
fn masks(hash: u64) -> [u32; WORDS] {
    SALTS.map(|salt| 1 << ((hash as u32).wrapping_mul(salt) >> 27))
}

/// Appends the filter of the keys with these hashes.
pub(crate) fn add_filter(filtering: Filtering, hashes: &[u64], out: &mut Vec<u8>) {
    let start = out.len();
    let count = filtering.blocks(hashes.len());
    out.resize(start + count * FILTER_BLOCK_BYTES, 0);
    for hash in hashes {
        let at = start + place(*hash, count) * FILTER_BLOCK_BYTES;
        for (word, mask) in out[at..at + FILTER_BLOCK_BYTES].as_chunks_mut().0.iter_mut().zip(masks(*hash)) {
            *word = (u32::from_le_bytes(*word) | mask).to_le_bytes();
        }
    }
}

/// The block of a filter that has the bits of one key.
#[derive(Clone, Copy)]
pub(crate) struct FilterBlock<'a>(&'a [u8]);

impl<'a> FilterBlock<'a> {
    /// Finds the block for the key with this hash, and does not read it.
    pub fn of(filter: &'a [u8], hash: u64) -> FilterBlock<'a> {
        let at = place(hash, filter.len() / FILTER_BLOCK_BYTES) * FILTER_BLOCK_BYTES;
        FilterBlock(filter.get(at..at + FILTER_BLOCK_BYTES).unwrap_or_default())
    }

    /// Whether that key may be in the filter's data blocks; false only if it is not.
    #[inline]
    pub fn may_hold(self, hash: u64) -> bool {
        let Some(words) = self.0.as_chunks().0.first_chunk::<WORDS>() else { return false }; // of no items
        let words = words.iter().copied().map(u32::from_le_bytes);
        // All of them, without a branch for each.
        words.zip(masks(hash)).fold(0, |missing, (word, mask)| missing | (!word & mask)) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::hash::key_hash;

    fn may_hold(filter: &[u8], hash: u64) -> bool {
        FilterBlock::of(filter, hash).may_hold(hash)
    }

    #[test]
    fn a_filter_holds_what_it_was_given_and_little_else() {
        for items in [1u32, 7, 25, 26, 100, 1000] {
            let hashes: Vec<u64> = (0..items).map(|key| key_hash(&key.to_le_bytes())).collect();
            let mut filter = vec![0xff; 3];
            add_filter(Filtering::of(1), &hashes, &mut filter);
            let filter = &filter[3..];
            assert_eq!(filter.len(), Filtering::of(1).blocks(items as usize) * FILTER_BLOCK_BYTES);
            assert!(hashes.iter().all(|hash| may_hold(filter, *hash)));
            let others = (items..items + 20_000).map(|key| key_hash(&key.to_le_bytes()));
            let wrong = others.filter(|hash| may_hold(filter, *hash)).count();
            assert!(wrong < 500, "{wrong} of 20,000 at {items} items");
        }
        assert!(!may_hold(&[], 77), "of no items");
    }
}

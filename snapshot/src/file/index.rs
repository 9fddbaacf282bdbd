//! The index: where each data block is, its first key and its filter.

use crate::error::{Damage, ensure};
use crate::file::filter::{FILTER_BLOCK_BYTES, FilterBlock, Filtering};
use crate::file::hash::prefix;
use crate::format::file::{
    BLOCK_BYTES_MAX, BLOCK_HEADER_BYTES, BLOCK_TRAILER_BYTES, Footer, INDEX_ENTRY_BYTES, IndexEntry,
    PAGE_BYTES, PREFIX_BYTES, align_up, read_pod,
};
use crate::format::file::{COMPRESSIBLE_BYTES_MAX, block_align};

/// The bytes of the index section, read in place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexView<'a> {
    /// The first keys' prefixes: what a search goes through first.
    prefixes: &'a [u8],
    entries: &'a [u8],
    keys: &'a [u8],
    /// The number of the blocks that are searched. The key blocks follow them.
    len: usize,
    filtering: Filtering,
}

impl<'a> IndexView<'a> {
    /// Splits `bytes`, the whole section, without looking at its content; None if it is cut off.
    pub fn new(bytes: &'a [u8], footer: &Footer) -> Option<IndexView<'a>> {
        if u64::try_from(bytes.len()).ok()? != footer.index_bytes {
            return None;
        }
        let blocks = usize::try_from(footer.blocks).ok()?;
        let (prefixes, rest) = bytes.split_at_checked(blocks.checked_mul(PREFIX_BYTES)?)?;
        let (entries, keys) = rest.split_at_checked(blocks.checked_mul(INDEX_ENTRY_BYTES)?)?;
        Some(IndexView {
            prefixes,
            entries,
            keys,
            filtering: Filtering::of(footer.version),
            len: blocks.checked_sub(footer.key_blocks as usize)?,
        })
    }

    /// Proves checksum, order and that the blocks follow each other without a gap: O(blocks), done once per
    /// opened file.
    pub fn check(&self, footer: &Footer) -> Result<(), Damage> {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(self.prefixes);
        hasher.update(self.entries);
        hasher.update(self.keys);
        let sum = hasher.finalize();
        ensure(sum == footer.index_checksum, footer.index_offset, "the index's checksum does not match")?;
        let mut block_offset = PAGE_BYTES as u64;
        let mut key_offset = 0;
        let mut items = 0u64;
        let (mut filter_start, mut filter_items) = (0, 0);
        let mut previous: &[u8] = &[];
        for number in 0..self.all_len() {
            let at = footer.index_offset + (self.prefixes.len() + number * INDEX_ENTRY_BYTES) as u64;
            let entry = self.entry(number);
            let block_bytes = u64::from(entry.block_bytes);
            let overhead = BLOCK_HEADER_BYTES + BLOCK_TRAILER_BYTES;
            let bounds = overhead as u64..=BLOCK_BYTES_MAX as u64;
            let is_next = u64::from(entry.filter_start) == filter_start;
            ensure(is_next, at, "the index's filters do not follow each other")?;
            let counted = if number < self.len { entry.items } else { 0 };
            filter_items += usize::from(counted);
            if self.filtering.ends_at(number + 1) || number + 1 == self.len {
                filter_start += self.filtering.blocks(std::mem::take(&mut filter_items)) as u64;
            }
            let is_bounded =
                !entry.is_compressed() || footer.version > 1 && entry.plain_bytes() <= COMPRESSIBLE_BYTES_MAX;
            ensure(
                is_bounded && bounds.contains(&block_bytes),
                at,
                "a block's length in the index is out of bounds",
            )?;
            ensure(entry.block_offset == block_offset, at, "the index's blocks do not follow each other")?;
            ensure(entry.key_offset == key_offset, at, "the index's keys do not follow each other")?;
            let key = self.checked_key(&entry).ok_or(Damage::new(at, "a key of the index is cut off"))?;
            ensure(previous <= key || number == self.len, at, "the index's keys are not in order")?;
            ensure(self.prefix(number) == prefix(key), at, "a prefix in the index is not that of its key")?;
            previous = key;
            key_offset += u64::from(entry.key_bytes);
            items += u64::from(counted);
            let next = align_up(block_offset + block_bytes, block_align(footer.version) as u64);
            block_offset = next.ok_or(Damage::new(at, "the index's blocks do not fit the file"))?;
        }
        let at = footer.index_offset;
        ensure(
            align_up(block_offset, PAGE_BYTES as u64) == Some(footer.index_offset),
            at,
            "the index's blocks do not fill the file",
        )?;
        ensure(key_offset == self.keys.len() as u64, at, "bytes follow the last key of the index")?;
        let filter_bytes = filter_start.checked_mul(FILTER_BLOCK_BYTES as u64);
        ensure(
            filter_bytes == Some(footer.filter_bytes),
            at,
            "the index's filters do not fill their section",
        )?;
        ensure(items == footer.items, at, "the index counts other items than the footer")
    }

    /// How many data blocks there are.
    pub fn len(&self) -> usize {
        self.len
    }

    /// The same with the key blocks.
    pub fn all_len(&self) -> usize {
        self.entries.len() / INDEX_ENTRY_BYTES
    }

    /// The index of the key blocks, which it numbers from 0.
    pub fn of_key_blocks(&self) -> IndexView<'a> {
        let (prefixes, entries) =
            (&self.prefixes[self.len * PREFIX_BYTES..], &self.entries[self.len * INDEX_ENTRY_BYTES..]);
        IndexView { prefixes, entries, len: self.all_len() - self.len, ..*self }
    }

    pub fn entry(&self, number: usize) -> IndexEntry {
        read_pod(&self.entries[number * INDEX_ENTRY_BYTES..]).expect("whole entries, number is in range")
    }

    fn checked_key(&self, entry: &IndexEntry) -> Option<&'a [u8]> {
        let start = usize::try_from(entry.key_offset).ok()?;
        let bytes = usize::try_from(entry.key_bytes).ok()?;
        self.keys.get(start..start.checked_add(bytes)?)
    }

    /// The first key of a block, of an index that passed `check`.
    pub fn key(&self, number: usize) -> &'a [u8] {
        self.checked_key(&self.entry(number)).expect("checked when the index was loaded")
    }

    fn prefix(&self, number: usize) -> u64 {
        read_pod(&self.prefixes[number * PREFIX_BYTES..]).expect("whole prefixes, number is in range")
    }

    /// The blocks that can hold items with `key`: from the last block that begins below it to the last that
    /// begins with it.
    pub fn candidates(&self, key: &[u8]) -> std::ops::Range<usize> {
        let below = self.below(key);
        let start = below.saturating_sub(1);
        // The keys are looked at where their fronts are equal only: they lie elsewhere.
        let begins = below < self.len() && self.prefix(below) == prefix(key) && self.key(below) == key;
        start..if begins { below + 1 } else { below }
    }

    /// The first block that can hold an item at or above `key`.
    pub fn lower_bound(&self, key: &[u8]) -> usize {
        self.below(key).saturating_sub(1)
    }

    /// How many blocks from the front begin below `key`.
    pub fn below(&self, key: &[u8]) -> usize {
        let wanted = prefix(key);
        let near = around(self.len(), wanted, |number| self.prefix(number));
        let mut low = partition(near, |number| self.prefix(number) < wanted);
        if low < self.len() && self.prefix(low) == wanted {
            let high = partition(low..self.len(), |number| self.prefix(number) == wanted);
            low = partition(low..high, |number| self.key(number) < key);
        }
        low
    }

    /// Whether block `number` may hold the key with this hash; `filters` is the filter section.
    pub fn may_hold(&self, filters: &[u8], number: usize, hash: u64) -> bool {
        self.filter_block(filters, number, hash).may_hold(hash)
    }

    fn filter_block<'f>(&self, filters: &'f [u8], number: usize, hash: u64) -> FilterBlock<'f> {
        let start = |number| {
            let start =
                usize::try_from(self.entry(number).filter_start).expect("checked: within the section");
            start * FILTER_BLOCK_BYTES
        };
        let number = number >> self.filtering.shift << self.filtering.shift;
        let next = number + (1 << self.filtering.shift);
        let end = if next < self.len() { start(next) } else { filters.len() };
        FilterBlock::of(&filters[start(number)..end], hash)
    }

    /// The part of the filters that tells whether the file may hold a key. `None`: each data block has a filter of its own.
    #[inline]
    pub fn filter_of_key<'f>(&self, filters: &'f [u8], key: &[u8], hash: u64) -> Option<FilterBlock<'f>> {
        let (shift @ 1.., Some(last), wanted) = (self.filtering.shift, self.len.checked_sub(1), prefix(key))
        else {
            return None;
        };
        let begins_by_key = |part: usize| {
            self.prefix(part << shift).cmp(&wanted).then_with(|| self.key(part << shift).cmp(key)).is_le()
        };
        Some(self.filter_block(
            filters,
            (partition(1..(last >> shift) + 1, begins_by_key) - 1) << shift,
            hash,
        ))
    }
}

/// Where the first of `len` ascending numbers is that is not below `wanted`, if it lies in this range, or else at its end.
///
/// Keys in the order of a hash, as those of the key-value machine, lie evenly. So this begins where the key would be then, which is
/// wrong by the root of their number, and goes on in ever larger steps: few lines of memory are looked at, which are what a search costs.
fn around(len: usize, wanted: u64, number: impl Fn(usize) -> u64) -> std::ops::Range<usize> {
    let Some(last) = len.checked_sub(1) else { return 0..0 };
    let (lowest, highest) = (number(0), number(last));
    if wanted <= lowest {
        return 0..0;
    }
    if wanted > highest {
        return len..len;
    }
    let guess = proportion(wanted - lowest, highest - lowest, last);
    let mut reach = 1 << (len.ilog2() / 2);
    let (mut start, mut end) = (0, last);
    if number(guess) < wanted {
        start = guess + 1;
        while start + reach < last {
            let at = start + reach;
            if number(at) >= wanted {
                end = at;
                break;
            }
            (start, reach) = (at + 1, reach * 4);
        }
    } else {
        end = guess;
        while reach < end {
            let at = end - reach;
            if number(at) < wanted {
                start = at + 1;
                break;
            }
            (end, reach) = (at, reach * 4);
        }
    }
    start..end
}

/// About `part` of `whole` of `len`, at most all of it.
fn proportion(part: u64, whole: u64, len: usize) -> usize {
    let shift = (u64::BITS - whole.leading_zeros()).saturating_sub(32);
    let (part, whole) = (part >> shift, (whole >> shift).max(1));
    let len32 = u64::try_from(len).unwrap_or(u64::MAX).min(u64::from(u32::MAX));
    usize::try_from(part * len32 / whole).map_or(len, |place| place.min(len))
}

/// The first number in `range` that does not hold; those that do come before all others.
fn partition(range: std::ops::Range<usize>, holds: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut left) = (range.start, range.len());
    while left > 0 {
        let half = left / 2;
        // Both as values, not as branches: which way it goes cannot be foreseen.
        let up = holds(low + half);
        low = if up { low + half + 1 } else { low };
        left = if up { left - half - 1 } else { half };
    }
    low
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn search(numbers: &[u64], wanted: u64) -> usize {
        partition(around(numbers.len(), wanted, |at| numbers[at]), |at| numbers[at] < wanted)
    }

    #[test]
    fn even_numbers_are_found_after_a_few_looks() {
        let hash = |number: u64| crate::file::hash::key_hash(&number.to_le_bytes());
        let mut numbers: Vec<u64> = (0..100_000).map(hash).collect();
        numbers.sort_unstable();
        let looks = std::cell::Cell::new(0);
        for wanted in (200_000..210_000).map(hash) {
            let look = |at: usize| {
                looks.set(looks.get() + 1);
                numbers[at]
            };
            let found = partition(around(numbers.len(), wanted, look), |at| look(at) < wanted);
            assert_eq!(found, numbers.partition_point(|number| *number < wanted));
        }
        assert!(looks.get() < 150_000, "17 for each, if the search began in the middle: {}", looks.get());
    }

    proptest! {
        #[test]
        fn any_numbers_are_found(
            mut numbers in prop::collection::vec(prop_oneof![0..50_u64, any::<u64>(), u64::MAX - 9..=u64::MAX], 0..300),
            others in prop::collection::vec(prop_oneof![0..50_u64, any::<u64>(), u64::MAX - 9..=u64::MAX], 9),
        ) {
            numbers.sort_unstable();
            for wanted in others.iter().chain(&numbers).copied() {
                prop_assert_eq!(search(&numbers, wanted), numbers.partition_point(|number| *number < wanted));
            }
        }
    }
}

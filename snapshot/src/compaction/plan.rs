//! Which files a flush merges with what it writes: few files to look into, few bytes written again.

use crate::format::file::{BLOCK_BYTES, PAGE_BYTES};
use crate::format::manifest::FILES_MAX;

/// What a file spends on an item beside its key and value: lengths, offset, tag and filter bits.
const ITEM_OVERHEAD_BYTES: usize = 12;

/// Which older files a flush merges into its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Merges {
    /// Only what the limit on the number of files demands: for a disk without room for more.
    Fewest,
    /// Those that are small beside what lies above them.
    #[default]
    BySize,
    /// All, so that no dead byte is left.
    All,
}

impl Merges {
    /// How many files, from the newest on, are merged with `changes_bytes` of changes.
    pub(crate) fn count(self, changes_bytes: u64, sizes: &[u64]) -> usize {
        match self {
            Merges::Fewest => sizes.len().saturating_sub(FILES_MAX - 1),
            Merges::BySize => merged_files(changes_bytes, sizes),
            Merges::All => sizes.len(),
        }
    }
}

/// About how many bytes of a file an item takes. One that shares its block with no other takes whole pages.
#[inline]
pub(crate) fn item_bytes(key: &[u8], value: &[u8]) -> u64 {
    let bytes = key.len() + value.len() + ITEM_OVERHEAD_BYTES;
    (if bytes > BLOCK_BYTES / 2 { bytes.next_multiple_of(PAGE_BYTES) } else { bytes }) as u64
}

/// The oldest file is written again once what lies above it is this part of it: so dead bytes are at most that part, and each
/// byte of a state is written again once per as much of change.
pub(crate) const OLDEST_PARTS: u64 = 4;

/// How many of a snapshot's files, from the newest on, `sizes` in bytes, are merged with `changes_bytes` of changes.
///
/// Each file between the newest and the oldest stays larger than all above it together, as the digits of a binary number: a byte
/// is written again at most as often as sizes double. There are never more than [`FILES_MAX`] files.
fn merged_files(changes_bytes: u64, sizes: &[u64]) -> usize {
    let mut bytes = changes_bytes;
    for (number, size) in sizes.iter().enumerate() {
        let is_oldest = number + 1 == sizes.len();
        let is_small = match is_oldest {
            true => *size / OLDEST_PARTS <= bytes,
            false => *size <= bytes,
        };
        let files_left = sizes.len() - number;
        if !is_small && files_left < FILES_MAX {
            return number;
        }
        bytes += size;
    }
    sizes.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_files_are_merged_and_large_ones_stay() {
        assert_eq!(merged_files(10, &[]), 0);
        assert_eq!(merged_files(10, &[100]), 0);
        assert_eq!(merged_files(25, &[100]), 1, "a quarter of the oldest");
        assert_eq!(merged_files(10, &[11, 1000]), 0);
        assert_eq!(merged_files(10, &[10, 1000]), 1);
        assert_eq!(merged_files(10, &[10, 20, 1000]), 2);
        assert_eq!(merged_files(10, &[10, 20, 40, 200]), 4, "80 bytes of changes are a part of 200");
    }

    #[test]
    fn there_are_never_too_many_files() {
        let doubling: Vec<u64> = (1..=8).map(|number| 100 << number).collect();
        assert_eq!(merged_files(1, &doubling), 1, "the newest, though it is larger");
        assert_eq!(merged_files(1, &doubling[1..]), 0);
    }

    /// Saves of equal size: how often each byte is written, and how many files there are.
    #[test]
    fn many_saves_write_each_byte_few_times() {
        let (mut sizes, mut written, saves) = (vec![1 << 20], 0_u64, 4000_u64);
        let each = 16 << 10;
        for _ in 0..saves {
            let merged = merged_files(each, &sizes);
            let mut bytes: u64 = each + sizes.drain(..merged).sum::<u64>();
            if sizes.is_empty() {
                bytes = 1 << 20; // all are overwrites of the same keys
            }
            written += bytes;
            sizes.insert(0, bytes);
            assert!(sizes.len() <= FILES_MAX, "{sizes:?}");
        }
        let times = written / (saves * each);
        assert!((5..=10).contains(&times), "each byte of change is written {times} times");
    }
}

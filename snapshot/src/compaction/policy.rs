//! Which runs are merged, and into what kind of files. All of it is pure: sizes in, a choice out.
//!
//! Sizes are plain bytes, and lists of runs begin with the newest.

use std::ops::Range;

use crate::format::file::{Encoding, ITEM_OVERHEAD_BYTES};
use crate::format::manifest::{FILES_MAX, Manifest, RELEASED_FILES_MAX, Run};

/// A flush writes the oldest run again once what lies above it is this part of it.
pub(crate) const OLDEST_PARTS: u64 = 4;
/// A compaction merges a tier: at least this many runs of a like size.
const TIER_RUNS: usize = 4;
/// Writers are slowed from this number of runs on. Flushes wait at the second.
const SLOWING_RUNS: usize = 20;
const RUNS_MAX: usize = 32;
/// In the released form, a compaction leaves this many places to the flushes that pass it.
const PLACES_FOR_FLUSHES: usize = 3;
/// A file is about one part in this many of its group, up to this size.
const FILES_OF_GROUP: u64 = 128;
const FILE_BYTES_MAX: u64 = 256 << 20;
/// A run of at least one part in this many of its group lives long enough to be worth Zstandard.
const ZSTD_PARTS: u64 = 16;

/// The files that a group may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Up to eight files of version 1, each a whole run.
    Released,
    /// Runs of bounded files.
    Raw,
    /// The same, compressed.
    Compressed,
}

impl Form {
    /// The most runs that a flush may leave.
    pub fn runs_max(self) -> usize {
        if self == Form::Released { RELEASED_FILES_MAX } else { RUNS_MAX }
    }

    /// The encoding of a flush.
    pub fn of_flush(self) -> Encoding {
        match self {
            Form::Released => Encoding::Padded,
            Form::Raw => Encoding::Raw,
            Form::Compressed => Encoding::Lz4,
        }
    }

    /// The encoding of a compaction of `bytes` in a group of `group_bytes`.
    pub fn of_compaction(self, bytes: u64, group_bytes: u64) -> Encoding {
        if self == Form::Compressed && bytes >= group_bytes / ZSTD_PARTS {
            Encoding::Zstd
        } else {
            self.of_flush()
        }
    }

    /// The size at which a compaction ends a file of this checkpoint.
    pub fn file_bytes(self, manifest: &Manifest, bytes_min: u64) -> u64 {
        let usual = (manifest.bytes() / FILES_OF_GROUP).min(FILE_BYTES_MAX).max(bytes_min);
        // A manifest has a limited number of files, and some are smaller than they could be.
        let least = manifest.bytes().saturating_mul(8).max(manifest.plain_bytes()) / FILES_MAX as u64;
        if self == Form::Released { u64::MAX } else { usual.max(least) }
    }
}

/// About the room that a compaction of these runs needs beside them: for the half-read file of each, for the newer files that wait
/// until such a file is passed, and for two of its own.
pub fn room_to_merge(runs: &[Run], file_bytes: u64) -> u64 {
    let (mut room, mut all, mut fewest_files) = (file_bytes.saturating_mul(2), 0, u64::MAX);
    for run in runs.iter().rev() {
        let (largest, bytes) =
            run.iter().fold((1, 0), |(largest, sum), file| (file.bytes.max(largest), sum + file.bytes));
        room = room.saturating_add(bytes.min(largest + bytes / fewest_files));
        (all, fewest_files) = (all + bytes, fewest_files.min(bytes / largest).max(1));
    }
    room.min(all)
}

/// The plain size of each run.
pub fn sizes_of(runs: &[Run]) -> Vec<u64> {
    runs.iter().map(|run| run.iter().map(|file| file.plain_bytes).sum()).collect()
}

/// How much the writers of a group with this many runs are slowed, in thousandths. Each run takes a fifth of what is left, so that
/// a slow machine also finds its rate well before its flushes wait.
pub fn pressure_of(runs: usize) -> u64 {
    1000 - (SLOWING_RUNS..runs.min(RUNS_MAX)).fold(1000, |left, _| left * 4 / 5)
}

/// About how many bytes of an uncompressed file an item takes.
#[inline]
pub(crate) fn item_bytes(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len() + ITEM_OVERHEAD_BYTES) as u64
}

/// Which runs are to be merged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Merges {
    /// Only what the limit on the number of runs demands: for a disk without room for more.
    Fewest,
    /// Those that are small beside what lies above them.
    #[default]
    BySize,
    /// All, so that no dead byte is left.
    All,
}

/// What a flush may merge into its own file. Larger merges are left to compactions.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    /// The most bytes.
    pub bytes: u64,
    /// The number of runs above those that compactions have.
    pub runs: usize,
    /// It goes beyond both if the checkpoint would otherwise have more runs than this form allows.
    pub form: Form,
}

impl Reach {
    /// That of a machine whose files no compaction merges.
    pub const ALL: Reach = Reach { bytes: u64::MAX, runs: usize::MAX, form: Form::Released };
}

impl Merges {
    /// How many runs a flush of `changes_bytes` merges. By size, each run but the oldest stays larger than all above it together.
    pub(crate) fn of_flush(self, changes_bytes: u64, sizes: &[u64], reach: Reach) -> usize {
        let mut bytes = 0;
        let is_merged = |(number, size): &(usize, &u64)| {
            let is_small =
                **size / if number + 1 == sizes.len() { OLDEST_PARTS } else { 1 } <= changes_bytes + bytes;
            bytes += **size;
            let is_wanted = self == Merges::All || self == Merges::BySize && is_small;
            is_wanted && bytes <= reach.bytes && *number < reach.runs
                || sizes.len() - number >= reach.form.runs_max()
        };
        sizes.iter().enumerate().take_while(is_merged).count()
    }

    /// The runs of the next compaction, among the `free` newest ones.
    pub fn of_compaction(self, sizes: &[u64], free: usize, form: Form) -> Option<Range<usize>> {
        let (oldest, upper) = sizes.split_last()?;
        let is_crowded = sizes.len() + 1 >= form.runs_max().min(SLOWING_RUNS);
        let times = if form == Form::Released { 1 } else { TIER_RUNS as u64 - 1 };
        let is_outgrown = upper.len() > 1 && upper.iter().sum::<u64>() / times >= *oldest;
        let chosen = match self {
            Merges::Fewest if !is_crowded => return None,
            Merges::All if free == sizes.len() => 0..free,
            Merges::BySize if free == sizes.len() && is_outgrown => 0..free,
            _ => {
                let sizes = &upper[..free.min(upper.len())];
                let pairs = (2..=sizes.len()).map(|end| end - 2..end).filter(|_| is_crowded);
                (0..sizes.len())
                    .find_map(|start| tier_from(sizes, start))
                    .or_else(|| pairs.min_by_key(|pair| sizes[pair.start] + sizes[pair.start + 1]))?
            }
        };
        // A long compaction would keep too many places, so its smallest runs are merged first.
        let excess = chosen.len().saturating_sub(form.runs_max() - PLACES_FOR_FLUSHES);
        Some(if excess > 0 { chosen.start..chosen.start + excess + 1 } else { chosen })
    }
}

/// The tier that begins with a run: none of its runs is over twice as large as all before it, or most of the tier.
pub(crate) fn tier_from(sizes: &[u64], start: usize) -> Option<Range<usize>> {
    let (mut largest, mut sum, mut end) = (sizes[start], 0, start);
    while let Some(size) = sizes.get(end).filter(|size| **size / 2 <= largest || **size <= sum / 2) {
        (largest, sum, end) = (largest.max(*size), sum + size, end + 1);
    }
    (end - start >= TIER_RUNS && largest <= sum / 2).then_some(start..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_merges_small_runs_within_its_reach() {
        let merged = |bytes, sizes: &[u64]| Merges::BySize.of_flush(bytes, sizes, Reach::ALL);
        assert_eq!([merged(10, &[]), merged(10, &[100]), merged(25, &[100])], [0, 0, 1]);
        assert_eq!(
            [merged(10, &[11, 1000]), merged(10, &[10, 20, 1000]), merged(10, &[10, 20, 40, 200])],
            [0, 2, 4]
        );
        for (reach, count) in [(Reach { bytes: 69, ..Reach::ALL }, 2), (Reach { runs: 1, ..Reach::ALL }, 1)] {
            assert_eq!(Merges::All.of_flush(10, &[10, 20, 40, 200], reach), count);
        }
        assert_eq!(
            Merges::Fewest.of_flush(1, &[100; 8], Reach { bytes: 0, ..Reach::ALL }),
            1,
            "no place is left"
        );
    }

    #[test]
    fn a_compaction_takes_a_tier_or_all_and_no_run_of_another() {
        let chosen = |sizes: &[u64], free| Merges::BySize.of_compaction(sizes, free, Form::Raw);
        assert_eq!(chosen(&[10, 10, 10, 40, 900], 5), None);
        assert_eq!(chosen(&[1, 10, 12, 9, 10, 40, 900], 7), Some(1..5));
        assert_eq!(chosen(&[10, 10, 10, 10, 12], 5), Some(0..5));
        assert_eq!(chosen(&[10, 10, 10, 10, 40], 3), None);
        assert_eq!(
            Merges::All.of_compaction(&[1, 5, 25, 125, 625, 3125, 99_999], 7, Form::Released),
            Some(0..3)
        );
    }

    #[test]
    fn ten_times_the_data_is_written_less_than_twice_more_in_few_runs() {
        for (flushes, times_max) in [(300, 6), (3000, 7), (30_000, 9)] {
            let (mut sizes, mut written, random) = (Vec::new(), 0, &mut fastrand::Rng::with_seed(1));
            for _ in 0..flushes {
                sizes.insert(0, random.u64(80..120));
                written += sizes[0];
                while let Some(runs) = Merges::BySize.of_compaction(&sizes, sizes.len(), Form::Raw) {
                    let bytes = sizes[runs.clone()].iter().sum();
                    sizes.splice(runs, [bytes]);
                    written += bytes;
                }
                assert_eq!(pressure_of(sizes.len()), 0);
            }
            assert!(written <= 100 * flushes * times_max, "{written} for {flushes}");
        }
    }
}

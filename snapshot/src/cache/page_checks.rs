//! Notices when the system takes back pages of resident blocks, as it does when memory is short. A shard that read one would wait for the disk.
//!
//! Each review checks the pages of a few blocks. Once a block is found lost, lookups check each raw block at their first use between two
//! reviews, and miss it if it is lost. A check is a system call, so they stop when no more losses are found.

use std::cell::Cell;
use std::sync::Arc;

use super::open_file::OpenFile;

/// The blocks that one review checks.
const SAMPLES: usize = 4;
/// Lookups check their blocks for this many reviews after a loss: ten seconds.
const CHECKED_REVIEWS: u32 = 100;
/// A prime, whose multiples spread the samples over a file.
const STRIDE: usize = 2_654_435_761;

/// The checks of one shard.
#[derive(Default)]
pub(super) struct PageChecks {
    samples: Cell<usize>,
    reviews_left: Cell<u32>,
}

impl PageChecks {
    /// Whether lookups check their blocks.
    pub fn are_on(&self) -> bool {
        self.reviews_left.get() > 0
    }

    /// Checks some blocks and begins the next period. Returns the number of blocks that were found lost since the last review.
    pub fn review(&self, files: &[Arc<OpenFile>]) -> u64 {
        let is_exposed =
            |open: &&Arc<OpenFile>| open.file.bytes().map().is_some() && open.file.blocks.bytes() > 0;
        let exposed = Vec::from_iter(files.iter().filter(is_exposed));
        for _ in (0..SAMPLES).take_while(|_| !exposed.is_empty()) {
            let sample = self.samples.replace(self.samples.get().wrapping_add(1));
            exposed[sample % exposed.len()].file.sample_pages((sample / exposed.len()).wrapping_mul(STRIDE));
        }
        let (were_on, lost) = (self.are_on(), files.iter().map(|open| open.file.pages.take_lost()).sum());
        self.reviews_left.update(|left| if lost > 0 { CHECKED_REVIEWS } else { left.saturating_sub(1) });
        if (were_on || self.are_on()) && !runtime::mutant!("cache.trusts_lost_pages") {
            files.iter().for_each(|open| open.file.blocks.begin_period(self.are_on()));
        }
        lost
    }
}

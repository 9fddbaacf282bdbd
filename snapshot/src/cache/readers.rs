//! Threads that read snapshots load blocks into a shard's cache themselves. The shard evicts for them at its next review.

use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::open_file::{Miss, OpenFile, of_items};
use crate::error::SnapshotError;
use crate::file::reader::{Access, Section};
use crate::format::file::BLOCK_BYTES;

/// What a shard shares with those threads.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// The bytes that they have asked the cache for since the last review, and the most that it gives them.
    pub(super) asked_bytes: AtomicU64,
    pub(super) granted_bytes: AtomicU64,
    pub(super) damage: Mutex<Option<SnapshotError>>,
}

impl Readers {
    /// Loads the blocks that a read has missed, and as much behind them as it has passed. Returns how the read goes on, or
    /// `None` at damage.
    pub(crate) fn load(&self, misses: Vec<Miss>, passed_bytes: usize, descending: bool) -> Option<Access> {
        let (ahead, mut access) = (passed_bytes / misses.len().max(1) / BLOCK_BYTES, Access::Resident);
        for miss in misses {
            let loaded = match miss {
                Miss::NotResident(open, block) if descending => {
                    self.load_blocks(&open, block.saturating_sub(ahead), block)
                }
                Miss::NotResident(open, block) => self.load_blocks(&open, block, block + ahead),
                Miss::Damaged(error) => Err(error),
            };
            match loaded {
                Ok(Access::Resident) => {}
                Ok(other) => access = other,
                Err(error) => {
                    self.damage.lock().ok()?.get_or_insert(error);
                    return None;
                }
            }
        }
        Some(access)
    }

    fn load_blocks(&self, open: &OpenFile, first: usize, last: usize) -> Result<Access, SnapshotError> {
        let (file, mut places) = (&open.file, Vec::new());
        if !file.has_section(Section::Index) {
            let _only_a_hint = file.bytes().read_ahead([file.sections_range()]);
            return file.index().map(|_| Access::Resident);
        }
        for block in (first..=last).filter(|block| !file.blocks.has(*block)) {
            places.extend(file.place(block)?.map(|place| (block, place)));
        }
        let _only_a_hint = file.bytes().read_ahead(places.iter().map(|(_, place)| place.range()));
        for (block, place) in places {
            if self.asked_bytes.fetch_add(place.charge(), Relaxed) >= self.granted_bytes.load(Relaxed) {
                return Ok(Access::Wait);
            }
            let raw = place.check(&file.bytes()[place.range()], file.path(), of_items(open.check))?;
            file.set_resident(block, &place, raw);
        }
        Ok(Access::Resident)
    }
}

//! The size of all keys, as the limit on the data sees it.
//!
//! A node learns at different times that one group has taken slots, and that another has given them. Meanwhile its groups have more
//! slots than there are, and the bytes that have come with slots do not count.
//!
//! A group whose size the node has not learnt since its start counts with no slots. So the sum is *complete*
//! exactly if its groups have all slots once.

use std::sync::atomic::{AtomicU64, Ordering};

use net::slot::SLOT_COUNT;

use crate::app::Dataset;

/// The reviews without doubled slots after which taken bytes are forgotten.
const CALM_REVIEWS: u32 = 10;

/// The sums over the groups of one shard.
#[derive(Default)]
pub(crate) struct DatasetSum {
    slots: u64,
    /// The bytes that have come with slots of late.
    taken_bytes: u64,
    calm_reviews: u32,
}

/// What a shard publishes of them.
#[derive(Default)]
pub(crate) struct DatasetFacts {
    /// The bytes above 16 bits of slots, so that both are of one moment.
    size: AtomicU64,
    taken_bytes: AtomicU64,
    eviction_bar: AtomicU64,
}

impl DatasetSum {
    /// Follows the change of a group.
    #[inline]
    pub(crate) fn follow(&mut self, before: &Dataset, now: &Dataset) {
        if before.slots != now.slots {
            self.slots = self.slots + u64::from(now.slots) - u64::from(before.slots);
            (self.taken_bytes, self.calm_reviews) =
                (self.taken_bytes.saturating_add(now.bytes.saturating_sub(before.bytes)), 0);
        }
    }

    pub(crate) fn review(&mut self, has_doubled_slots: bool) {
        self.calm_reviews = if has_doubled_slots { 0 } else { self.calm_reviews.saturating_add(1) };
        if self.calm_reviews >= CALM_REVIEWS {
            self.taken_bytes = 0;
        }
    }
}

impl DatasetFacts {
    pub(crate) fn publish(&self, sum: &DatasetSum, bytes: u64) {
        self.taken_bytes.store(sum.taken_bytes.min(bytes), Ordering::Relaxed);
        self.size.store(bytes.min(u64::MAX >> 16) << 16 | sum.slots.min(0xffff), Ordering::Release);
    }

    pub(crate) fn set_eviction_bar(&self, bar: u64) {
        self.eviction_bar.store(bar, Ordering::Relaxed);
    }

    pub(crate) fn eviction_bar(&self) -> u64 {
        self.eviction_bar.load(Ordering::Relaxed)
    }
}

/// The size of all keys, as a node knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatasetSize {
    /// The best figure.
    pub bytes: u64,
    /// The slots that it covers. More than all: some count twice.
    slots: u64,
}

impl DatasetSize {
    /// Whether it has the keys of each slot once.
    pub fn is_complete(self) -> bool {
        self.slots == u64::from(SLOT_COUNT) || runtime::mutant!("limit.trusts_any_sum")
    }

    pub(crate) fn has_doubled_slots(self) -> bool {
        self.slots > SLOT_COUNT.into() && !runtime::mutant!("moving.weighed_twice")
    }
}

/// The sum over all shards.
pub(super) fn total<'f>(shards: impl Iterator<Item = &'f DatasetFacts>) -> DatasetSize {
    let (mut sum, mut taken_bytes) = (DatasetSize { bytes: 0, slots: 0 }, 0_u64);
    for shard in shards {
        let size = shard.size.load(Ordering::Acquire);
        sum = DatasetSize { bytes: sum.bytes + (size >> 16), slots: sum.slots + (size & 0xffff) };
        taken_bytes = taken_bytes.saturating_add(shard.taken_bytes.load(Ordering::Relaxed));
    }
    DatasetSize {
        bytes: sum.bytes.saturating_sub(if sum.has_doubled_slots() { taken_bytes } else { 0 }),
        ..sum
    }
}

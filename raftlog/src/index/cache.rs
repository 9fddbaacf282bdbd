//! The entry cache. It keeps the batch buffers themselves, and evicts the oldest first.

use std::collections::VecDeque;

use raft::{GroupId, Index};
use runtime::Buffer;

use crate::{BatchSeq, disk::buffers::BufferPool};

/// Bytes kept even if no entry is known to be needed, for peers that ask late. This is a small part of the
/// CPU's cache, so that the buffers that are reused next stay in it too.
const KEPT_BYTES: u64 = 256 << 10;

/// Why entries are still needed, the most urgent last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// They have no known use.
    Nothing,
    /// A peer may lack them.
    Send,
    /// The state machine lacks them.
    Apply,
}

/// An issued batch, with the same bytes as on disk.
struct Batch {
    seq: BatchSeq,
    /// From the batch's header on.
    bytes: Buffer,
    /// The size of its allocation, which may exceed that of the batch.
    cost_bytes: u64,
    /// The last index of each record that may still be needed.
    last_entries: Vec<(GroupId, Index)>,
}

/// Issued batches, in order, bounded by bytes.
pub(crate) struct Cache {
    batches: VecDeque<Batch>,
    bytes: u64,
    bytes_max: u64,
}

impl Cache {
    pub(crate) fn new(bytes_max: u64) -> Cache {
        Cache { batches: VecDeque::new(), bytes: 0, bytes_max }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds batch `seq`, which is newer than all others. A batch without entries is not kept.
    pub(crate) fn insert(
        &mut self,
        seq: BatchSeq,
        bytes: Buffer,
        cost_bytes: u64,
        last_entries: Vec<(GroupId, Index)>,
    ) {
        if !last_entries.is_empty() {
            self.bytes += cost_bytes;
            self.batches.push_back(Batch { seq, bytes, cost_bytes, last_entries });
        }
    }

    /// The bytes of batch `seq`, from its header on, if it is cached.
    pub(crate) fn get(&self, seq: BatchSeq) -> Option<&Buffer> {
        let at = self.batches.binary_search_by_key(&seq, |batch| batch.seq).ok()?;
        Some(&self.batches[at].bytes)
    }

    /// Evicts the oldest batches into `pool`, until one must stay. A batch that is not durable always stays,
    /// since it cannot be read from disk. One that a peer lacks stays while the cache is within its bound.
    /// One with unapplied entries stays up to twice the bound.
    pub(crate) fn evict(
        &mut self,
        durable: BatchSeq,
        need: impl Fn(GroupId, Index) -> Need,
        pool: &mut BufferPool,
    ) {
        while self.bytes > KEPT_BYTES.min(self.bytes_max)
            && let Some(oldest) = self.batches.front_mut()
            && oldest.seq <= durable
        {
            let stays = match self.bytes {
                bytes if bytes > 2 * self.bytes_max => None,
                bytes if bytes > self.bytes_max => Some(Need::Apply),
                _ => Some(Need::Send),
            };
            if stays.is_some_and(|least| oldest.is_needed(least, &need)) {
                break;
            }
            self.bytes -= oldest.cost_bytes;
            if let Some(oldest) = self.batches.pop_front() {
                pool.put_if_unique(oldest.bytes);
            }
        }
    }
}

impl Batch {
    /// Whether an entry has a need of at least `least`. Forgets records without any need, to skip them next
    /// time.
    fn is_needed(&mut self, least: Need, need: impl Fn(GroupId, Index) -> Need) -> bool {
        while let Some((group, last)) = self.last_entries.last() {
            let needed = need(*group, *last);
            if needed >= least {
                return true;
            }
            if needed > Need::Nothing {
                // Keep this record: its lesser need counts again once the cache has room.
                return self.last_entries.iter().any(|(group, last)| need(*group, *last) >= least);
            }
            self.last_entries.pop();
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EACH: u64 = 1 << 20;

    fn filled() -> Cache {
        let mut cache = Cache::new(4 * EACH);
        for seq in 1..=9 {
            cache.insert(BatchSeq(seq), Buffer::copy_from(&[1]), EACH, vec![(GroupId(1), Index(seq))]);
        }
        cache
    }

    fn evict(cache: &mut Cache, durable: u64, need: impl Fn(Index) -> Need) -> u64 {
        cache.evict(BatchSeq(durable), |_, index| need(index), &mut BufferPool::default());
        cache.bytes() / EACH
    }

    #[test]
    fn undurable_batches_stay_whatever_the_bound() {
        let mut cache = filled();
        assert_eq!(evict(&mut cache, 1, |_| Need::Nothing), 8);
        assert!(cache.get(BatchSeq(1)).is_none() && cache.get(BatchSeq(2)).is_some());
    }

    #[test]
    fn what_nobody_needs_goes_at_once_but_for_the_newest() {
        assert_eq!(evict(&mut filled(), 9, |_| Need::Nothing), 0);
        let mut cache = Cache::new(4 * EACH);
        for seq in 1..=9 {
            let last_entries = vec![(GroupId(1), Index(seq))];
            cache.insert(BatchSeq(seq), Buffer::copy_from(&[1]), KEPT_BYTES / 2, last_entries);
        }
        evict(&mut cache, 9, |_| Need::Nothing);
        assert!(cache.get(BatchSeq(7)).is_none() && cache.get(BatchSeq(8)).is_some());
    }

    #[test]
    fn what_a_peer_lacks_stays_up_to_the_bound_and_the_unapplied_up_to_twice_that() {
        let mut cache = filled();
        assert_eq!(evict(&mut cache, 9, |_| Need::Apply), 8);
        assert_eq!(evict(&mut cache, 9, |index| if index < Index(4) { Need::Send } else { Need::Apply }), 6);
        assert_eq!(evict(&mut cache, 9, |_| Need::Send), 4);
        assert_eq!(
            evict(&mut cache, 9, |index| if index < Index(7) { Need::Nothing } else { Need::Send }),
            3
        );
        assert!(cache.get(BatchSeq(6)).is_none() && cache.get(BatchSeq(7)).is_some());
    }

    #[test]
    fn every_group_of_a_batch_counts() {
        let mut cache = Cache::new(20 * EACH);
        let last_entries = vec![(GroupId(1), Index(1)), (GroupId(2), Index(1)), (GroupId(3), Index(1))];
        cache.insert(BatchSeq(1), Buffer::copy_from(&[1]), 8 * EACH, last_entries);
        let needed = |group: u32| {
            move |asked: GroupId, _: Index| if asked.0 == group { Need::Apply } else { Need::Nothing }
        };
        let mut is_kept_for = |group| {
            cache.evict(BatchSeq(1), needed(group), &mut BufferPool::default());
            cache.get(BatchSeq(1)).is_some()
        };
        assert!(is_kept_for(3) && is_kept_for(2) && is_kept_for(1));
        assert!(!is_kept_for(4));
    }

    #[test]
    fn batches_without_entries_are_not_kept() {
        let mut cache = Cache::new(4096);
        cache.insert(BatchSeq(9), Buffer::copy_from(&[1]), 4096, Vec::new());
        assert!(cache.get(BatchSeq(9)).is_none());
        assert_eq!(cache.bytes(), 0);
    }
}

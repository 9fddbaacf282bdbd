//! The long replies that a node has made and its clients have not read.
//!
//! The size of a reply is known only when its command has run, and by then many more such commands may be in
//! the log. So the groups of all shards pause while the backlog is full, and the values stay in the store.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The most bytes of long answers between two shards. They show in no client's count until they arrive.
const CROSSING_BYTES_MAX: usize = 32 << 20;

/// The backlog of all shards.
#[derive(Default)]
pub struct ReplyBacklog {
    /// The shards whose clients have too much to read, and await further replies that may be long.
    full_shards: AtomicUsize,
    crossing_bytes: AtomicUsize,
}

impl ReplyBacklog {
    /// Counts a shard that has become full, or is full no more.
    pub fn count_shard(&self, is_full: bool) {
        if is_full {
            self.full_shards.fetch_add(1, Relaxed);
        } else {
            self.full_shards.fetch_sub(1, Relaxed);
        }
    }

    /// Whether the clients of some shard must read before they get further replies.
    #[inline]
    pub fn has_full_shard(&self) -> bool {
        self.full_shards.load(Relaxed) > 0
    }

    /// Counts a long answer that leaves for another shard.
    pub(crate) fn add_crossing(&self, bytes: usize) {
        self.crossing_bytes.fetch_add(bytes, Relaxed);
    }

    /// Counts the arrival of such an answer.
    pub(crate) fn remove_crossing(&self, bytes: usize) {
        self.crossing_bytes.fetch_sub(bytes, Relaxed);
    }

    /// Whether the groups must pause.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.has_full_shard() || self.crossing_bytes.load(Relaxed) > CROSSING_BYTES_MAX
    }
}

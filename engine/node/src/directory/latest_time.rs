//! The latest wall time that a shard of this node has used, or has heard of from another node.
//!
//! The agreed times of two shards differ by the error of their comparisons. With several groups each takes the latest, and tells it in
//! its frames. So a request that follows an answer of one group is not given an earlier time by another.

use std::sync::atomic::{AtomicU64, Ordering};

/// A time that is further ahead of a shard's own comes from clocks that have stepped, and does not count.
const ERROR_MS_MAX: u64 = 500;

/// In milliseconds since 1970. It is written about once in a millisecond.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(crate) struct LatestTime(AtomicU64);

impl LatestTime {
    /// The latest of itself, a shard's agreed time and a time that it has heard.
    pub(crate) fn join(&self, agreed_ms: u64, heard_ms: u64) -> u64 {
        let bounded = |ms: u64| if ms.wrapping_sub(agreed_ms) <= ERROR_MS_MAX { ms } else { agreed_ms };
        let joined = |known_ms| bounded(known_ms).max(bounded(heard_ms));
        let changed = |known_ms| Some(joined(known_ms)).filter(|ms| *ms != known_ms);
        let (Ok(known_ms) | Err(known_ms)) = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, changed);
        joined(known_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_goes_back_only_with_clocks_that_step() {
        let latest = LatestTime::default();
        let steps =
            [(9000, 0), (8990, 0), (8995, 9100), (9001, 70_000), (9200, 9150), (3000, 9200), (2990, 0)];
        assert_eq!(
            steps.map(|(agreed, heard)| latest.join(agreed, heard)),
            [9000, 9000, 9100, 9100, 9200, 3000, 3000]
        );
    }
}

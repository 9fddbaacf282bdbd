//! A bound of what a leader's unapplied entries add to a key, for the screening of writes.

use raft::Index;

use crate::app::GROWTH_PER_BYTE;

/// What the unapplied entries of a leader may add to the size of a key, in two generations.
#[derive(Default)]
pub(crate) struct Growth {
    /// That of the entries up to `older_to`.
    older: u64,
    older_to: Index,
    /// That of the entries behind them.
    newer: u64,
}

impl Growth {
    /// Forgets what is applied, in a log that ends at `last`.
    #[inline]
    pub(crate) fn settle(&mut self, applied: Index, last: Index) {
        if applied >= last {
            *self = Growth::default();
        } else if applied >= self.older_to {
            *self = Growth { older: self.newer, older_to: last, newer: 0 };
        }
    }

    /// Adds the growth of entries that were appended since the last `settle`.
    #[inline]
    pub(crate) fn add(&mut self, bytes: u64) {
        self.newer = self.newer.saturating_add(bytes);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.older.saturating_add(self.newer)
    }

    /// Notes that entries of `bytes` are about to be appended behind `last`.
    #[inline]
    pub(crate) fn append(&mut self, applied: Index, last: Index, bytes: u64) {
        self.settle(applied, last);
        self.add(bytes * GROWTH_PER_BYTE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_covers_every_unapplied_entry_and_forgets_the_applied() {
        let mut rng = fastrand::Rng::with_seed(1);
        let (mut growth, mut entries, mut applied) = (Growth::default(), Vec::new(), 0);
        let index = |count: usize| Index(count as u64);
        for _ in 0..2000 {
            let bytes = rng.u64(1..100);
            growth.append(index(applied), index(entries.len()), bytes);
            entries.push(bytes * GROWTH_PER_BYTE);
            applied = rng.usize(applied.max(entries.len().saturating_sub(10))..=entries.len());
            growth.settle(index(applied), index(entries.len()));
            let since = |from: usize| entries[from..].iter().sum::<u64>();
            assert!(
                (since(applied)..=since(applied.saturating_sub(12))).contains(&(growth.older + growth.newer))
            );
        }
    }
}

//! A bound of what a leader's unapplied entries add to a key, for the screening of writes.

use raft::Index;

use crate::app::{GROWTH_PER_BYTE, Results};

/// What some entries may make of the keys.
#[derive(Default)]
pub(crate) struct Bounds {
    /// The most that they add to any key.
    pub(crate) bytes: u64,
    pub(crate) results: Results,
}

impl Bounds {
    pub(crate) fn add_result(&mut self, key: u64, bytes: u64) {
        let known = self.results.entry(key).or_default();
        *known = bytes.max(*known);
    }

    #[inline]
    fn clear(&mut self) {
        self.bytes = 0;
        if !self.results.is_empty() {
            self.results = Results::default();
        }
    }
}

/// The bounds of a leader's unapplied entries, in two generations.
#[derive(Default)]
pub(crate) struct Growth {
    /// Those of the entries up to `older_to`.
    older: Bounds,
    older_to: Index,
    /// Those of the entries behind them.
    newer: Bounds,
}

impl Growth {
    /// Forgets what is applied, in a log that ends at `last`.
    #[inline]
    pub(crate) fn settle(&mut self, applied: Index, last: Index) {
        if applied >= last {
            self.older.clear();
            self.newer.clear();
            self.older_to = Index::ZERO;
        } else if applied >= self.older_to {
            std::mem::swap(&mut self.older, &mut self.newer);
            self.newer.clear();
            self.older_to = last;
        }
    }

    /// Adds the growth of entries that were appended since the last `settle`.
    #[inline]
    pub(crate) fn add(&mut self, bytes: u64) {
        self.newer.bytes = self.newer.bytes.saturating_add(bytes);
    }

    /// The same with their results.
    pub(crate) fn add_bounds(&mut self, Bounds { bytes, results }: Bounds) {
        self.add(bytes);
        self.newer.results.reserve(results.len());
        results.into_iter().for_each(|(key, bytes)| self.newer.add_result(key, bytes));
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.older.bytes.saturating_add(self.newer.bytes)
    }

    /// Its results, and those of some entries that are to follow.
    pub(crate) fn results_with<'r>(&'r self, next: &'r Bounds) -> [&'r Results; 3] {
        [&self.older.results, &self.newer.results, &next.results]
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
            let results = Results::from_iter([(entries.len() as u64, bytes * GROWTH_PER_BYTE)]);
            growth.add_bounds(Bounds { bytes: 0, results });
            entries.push(bytes * GROWTH_PER_BYTE);
            applied = rng.usize(applied.max(entries.len().saturating_sub(10))..=entries.len());
            growth.settle(index(applied), index(entries.len()));
            let since = |from: usize| entries[from..].iter().sum::<u64>();
            assert!((since(applied)..=since(applied.saturating_sub(12))).contains(&growth.bytes()));
            let none = Bounds::default();
            let pending = crate::app::Pending { growth: 0, results: &growth.results_with(&none) };
            assert!((applied..entries.len()).all(|at| pending.result_of(at as u64) == entries[at]));
            assert!(pending.results.iter().all(|some| some.len() <= 22));
        }
    }
}

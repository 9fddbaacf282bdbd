//! The borrowed stretches of something that has numbered items: the parts of a value, or the keys of a database.

use std::cell::Cell;
use std::collections::BTreeMap;

/// Items by number, and the stretches of numbers in which no item is missing.
#[derive(Default)]
pub(super) struct Ranges<T> {
    pub(super) items: BTreeMap<u64, T>,
    /// The last number of each stretch, by its first. Stretches do not touch.
    known: BTreeMap<u64, u64>,
    /// The last pass that has missed an item, and the count of such passes.
    misses: Cell<(u32, u32)>,
}

impl<T> Ranges<T> {
    /// Notes that all items from `first` to `last` are there.
    pub(super) fn cover(&mut self, mut first: u64, mut last: u64) {
        while let Some((&from, &to)) = self.known.range(..=last.saturating_add(1)).next_back()
            && to.saturating_add(1) >= first
        {
            self.known.remove(&from);
            (first, last) = (first.min(from), last.max(to));
        }
        self.known.insert(first, last);
    }

    /// The first number from `from` on that is not known.
    pub(super) fn gap(&self, from: u64) -> Option<u64> {
        match self.known.range(..=from).next_back() {
            Some((_, last)) if *last >= from => last.checked_add(1),
            _ => Some(from),
        }
    }

    /// The items from a number on. At the first gap it calls `miss`, and ends.
    pub(super) fn walk(&self, from: u64, miss: impl FnOnce(u64)) -> impl Iterator<Item = (u64, &T)> {
        let gap = self.gap(from);
        let known =
            self.items.range(from..).take_while(move |(number, _)| gap.is_none_or(|gap| **number < gap));
        let end = std::iter::once_with(move || gap.map(miss)).filter_map(|_| None);
        known.map(|(number, item)| (*number, item)).chain(end)
    }

    /// Notes a miss. For the first one of its pass it returns how many passes have had one.
    pub(super) fn count_miss(&self, pass: u32) -> Option<u32> {
        let (last, count) = self.misses.get();
        (last != pass).then(|| self.misses.replace((pass, count + 1)).1 + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_walk_misses_only_when_it_reaches_a_gap() {
        let mut ranges = Ranges { items: [(2, 'a'), (7, 'b'), (12, 'c')].into(), ..Ranges::default() };
        [(0, 3), (6, 9), (4, 5), (12, u64::MAX)]
            .into_iter()
            .for_each(|(first, last)| ranges.cover(first, last));
        let missed = Cell::new(None);
        let walk =
            |from, most| (ranges.walk(from, |at| missed.set(Some(at))).take(most).count(), missed.take());
        assert_eq!(
            [walk(0, 2), walk(0, 3), walk(11, 1), walk(12, 5)],
            [(2, None), (2, Some(10)), (0, Some(11)), (1, None)]
        );
    }
}

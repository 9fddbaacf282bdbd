//! The borrowed stretches of something that has numbered items: the parts of a value, or the keys of a database.

use std::collections::BTreeMap;

/// Items by number, and the stretches of numbers in which no item is missing.
#[derive(Default)]
pub(super) struct Ranges<T> {
    pub(super) items: BTreeMap<u64, T>,
    /// The last number of each stretch, by its first. Stretches do not touch.
    known: BTreeMap<u64, u64>,
    /// The last fetch that was asked for a missing item, and the count of such fetches.
    misses: (u32, u32),
}

/// What follows a number.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next<T> {
    Item(u64, T),
    /// It is not known from this number on.
    Gap(u64),
    End,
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

    /// The first item from a number on.
    pub(super) fn next(&self, from: u64) -> Next<T>
    where
        T: Clone,
    {
        let gap = self.gap(from);
        match self.items.range(from..).next().filter(|(number, _)| gap.is_none_or(|gap| **number < gap)) {
            Some((number, item)) => Next::Item(*number, item.clone()),
            None => gap.map_or(Next::End, Next::Gap),
        }
    }

    /// Notes a miss. For the first one of its fetch it returns how many fetches have had one.
    pub(super) fn count_miss(&mut self, fetch: u32) -> Option<u32> {
        let (last, count) = self.misses;
        (last != fetch).then(|| self.misses = (fetch, count.saturating_add(1)))?;
        Some(self.misses.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_behind_a_gap_is_not_the_next() {
        let mut ranges = Ranges { items: [(2, 'a'), (7, 'b'), (12, 'c')].into(), ..Ranges::default() };
        [(0, 3), (6, 9), (4, 5), (12, u64::MAX)]
            .into_iter()
            .for_each(|(first, last)| ranges.cover(first, last));
        assert_eq!(
            [3, 8, 11, 12, 13].map(|from| ranges.next(from)),
            [Next::Item(7, 'b'), Next::Gap(10), Next::Gap(11), Next::Item(12, 'c'), Next::End]
        );
    }
}

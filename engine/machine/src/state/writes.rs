//! The writes of one entry, as its machine made them. They do not depend on how a replica stores its keys.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use super::ranges::Span;

/// Deleted ranges, and then single keys.
#[derive(Debug, Default)]
pub struct Writes {
    /// The first key of each deleted range, and the key behind it if there is one. No two overlap.
    pub cleared: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Keys with their new values. `None`: the key is deleted.
    pub keys: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

pub(super) static NO_WRITES: Writes = Writes { cleared: BTreeMap::new(), keys: BTreeMap::new() };

impl Writes {
    /// The value that these writes give a key, if they concern it.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let is_cleared = || {
            let before = self.cleared.range::<[u8], _>((Unbounded, Included(key))).next_back();
            before.is_some_and(|(_, end)| end.as_deref().is_none_or(|end| key < end))
        };
        self.keys.get(key).map(Option::as_deref).or_else(|| is_cleared().then_some(None))
    }

    /// The deleted ranges that overlap a span, descending.
    pub(super) fn cleared_in<'w>(
        &'w self,
        span: &'w Span,
    ) -> impl Iterator<Item = (&'w [u8], Option<&'w [u8]>)> {
        let before =
            self.cleared.range::<[u8], _>((Unbounded, span.end.as_deref().map_or(Unbounded, Excluded)));
        let ranges = before.rev().map(|(start, end)| (&start[..], end.as_deref()));
        ranges.take_while(|(_, end)| end.is_none_or(|end| *span.start < *end))
    }

    /// Deletes the keys from `start` up to `end`.
    #[doc(hidden)]
    pub fn clear(&mut self, start: Vec<u8>, end: Option<Vec<u8>>) {
        let mut span = Span { start, end };
        if span.is_empty() {
            return;
        }
        remove_range(&mut self.keys, &span);
        let overlapping: Vec<_> = self.cleared_in(&span).map(|(start, _)| start.to_vec()).collect();
        for start in overlapping {
            let end = self.cleared.remove(&start).flatten();
            span = span.hull(Span { start, end });
        }
        self.cleared.insert(span.start, span.end);
    }

    /// Adds the writes that followed these.
    pub(crate) fn append(&mut self, later: Writes) {
        later.cleared.into_iter().for_each(|(start, end)| self.clear(start, end));
        self.keys.extend(later.keys);
    }

    /// Makes the writes in a map in memory.
    pub fn commit(self, keys: &mut BTreeMap<Vec<u8>, Vec<u8>>) {
        self.cleared.into_iter().for_each(|(start, end)| remove_range(keys, &Span { start, end }));
        for (key, value) in self.keys {
            match value {
                Some(value) => keys.insert(key, value),
                None => keys.remove(&key),
            };
        }
    }
}

fn remove_range<V>(keys: &mut BTreeMap<Vec<u8>, V>, span: &Span) {
    while let Some(key) = keys.range::<[u8], _>(span.ends()).next().map(|(key, _)| key.clone()) {
        keys.remove(&key);
    }
}

//! A revision for each key. It names a moment of a map whose ranges count their revisions apart.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::ranges::Span;

/// Ascending keys, each with the revision that holds from there on. Before the first it is 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Marks(Vec<(ByteBuf, u64)>);

impl Marks {
    /// One revision for all keys.
    pub fn uniform(revision: u64) -> Marks {
        Marks(Vec::from_iter((revision > 0).then(|| (ByteBuf::new(), revision))))
    }

    /// Whether it has 0 for all keys.
    pub fn is_zero(&self) -> bool {
        self.0.is_empty()
    }

    /// The revision of a key.
    pub fn at(&self, key: &[u8]) -> u64 {
        self.0[..self.count_up_to(key)].last().map_or(0, |(_, revision)| *revision)
    }

    /// The lowest revision in a span.
    pub fn lowest_in(&self, span: &Span) -> u64 {
        self.within(span).map(|(_, revision)| revision).min().unwrap_or(u64::MAX)
    }

    /// The spans of the keys whose revision is below one, ascending.
    pub fn below(&self, revision: u64) -> Vec<Span> {
        let mut spans = Vec::<Span>::new();
        for (key, own) in self.within(&Span::ALL) {
            match spans.last_mut().filter(|last| last.end.is_none()) {
                Some(last) if own >= revision => last.end = Some(key.to_vec()),
                None if own < revision => spans.push(Span { start: key.to_vec(), end: None }),
                _ => {}
            }
        }
        spans
    }

    /// The marks of a span, with 0 for the keys before it.
    #[must_use]
    pub fn clipped(&self, span: &Span) -> Marks {
        Marks(self.within(span).map(|(key, revision)| (key.to_vec().into(), revision)).collect())
    }

    /// Raises the keys of a span to at least a revision.
    pub fn raise(&mut self, span: &Span, revision: u64) {
        if span.is_empty() {
            return;
        }
        for key in [&span.start].into_iter().chain(&span.end) {
            let count = self.count_up_to(key);
            if self.0[..count].last().is_none_or(|(last, _)| last != key) {
                self.0.insert(count, (key.clone().into(), self.at(key)));
            }
        }
        let mut before = 0;
        self.0.retain_mut(|(key, own)| {
            *own = if span.contains(key) { revision.max(*own) } else { *own };
            std::mem::replace(&mut before, *own) != *own
        });
    }

    fn count_up_to(&self, key: &[u8]) -> usize {
        self.0.partition_point(|(start, _)| start[..] <= *key)
    }

    fn within<'m>(&'m self, span: &'m Span) -> impl Iterator<Item = (&'m [u8], u64)> {
        let later = self.0[self.count_up_to(&span.start)..].iter().map(|(key, own)| (&key[..], *own));
        let all = [(&span.start[..], self.at(&span.start))].into_iter().chain(later);
        all.take_while(|(key, _)| span.contains(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_agree_with_a_revision_for_each_key() {
        let (mut marks, mut model) = (Marks::uniform(2), [2; 8]);
        for step in 0..200_u8 {
            let (start, end, revision) = (step % 7, step % 9, u64::from(step / 16 + step % 5));
            let span = Span { start: vec![start], end: (end < 8).then(|| vec![end]) };
            marks.raise(&span, revision);
            (start..end).for_each(|key| model[usize::from(key)] = revision.max(model[usize::from(key)]));
            assert_eq!(Vec::from_iter((0..8).map(|key| marks.at(&[key]))), model);
            let is_below = |key| marks.below(revision).iter().any(|span| span.contains(&[key]));
            assert!((0..8).all(|key| is_below(key) == (model[usize::from(key)] < revision)));
            let lowest = (start..end).map(|key| model[usize::from(key)]).min().unwrap_or(u64::MAX);
            assert_eq!([marks.lowest_in(&span), marks.clipped(&span).lowest_in(&span)], [lowest; 2]);
        }
        marks.raise(&Span::ALL, 99);
        assert_eq!(marks, Marks::uniform(99));
    }
}

//! Ranges of keys, as programs write them: `"a".."b"`, `key..`, `..`.

use std::ops::{Bound, Range, RangeFrom, RangeFull, RangeInclusive, RangeTo, RangeToInclusive};

/// The lower and the upper bound of a range of keys.
pub type Ends<'k> = (Bound<&'k [u8]>, Bound<&'k [u8]>);

/// A range of keys: any standard range over a type that is `AsRef<[u8]>`.
pub trait KeyRange {
    /// The lower and the upper bound.
    fn ends(&self) -> (Bound<&[u8]>, Bound<&[u8]>);
}

macro_rules! ranges {
    ($($type:ty: |$range:ident| $from:expr, $to:expr;)*) => { $(
        impl<K: AsRef<[u8]>> KeyRange for $type {
            fn ends(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
                let $range = self;
                ($from, $to)
            }
        }
    )* };
}

ranges! {
    Range<K>: |range| Bound::Included(range.start.as_ref()), Bound::Excluded(range.end.as_ref());
    RangeInclusive<K>: |range| Bound::Included(range.start().as_ref()), Bound::Included(range.end().as_ref());
    RangeFrom<K>: |range| Bound::Included(range.start.as_ref()), Bound::Unbounded;
    RangeTo<K>: |range| Bound::Unbounded, Bound::Excluded(range.end.as_ref());
    RangeToInclusive<K>: |range| Bound::Unbounded, Bound::Included(range.end.as_ref());
    (Bound<K>, Bound<K>): |range| range.0.as_ref().map(K::as_ref), range.1.as_ref().map(K::as_ref);
}

impl KeyRange for RangeFull {
    fn ends(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (Bound::Unbounded, Bound::Unbounded)
    }
}

/// The keys from `start` up to, and without, `end`. `None`: all that follow.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct Span {
    /// The first key.
    #[serde(with = "serde_bytes")]
    pub start: Vec<u8>,
    /// The key behind the last.
    #[serde(with = "serde_bytes")]
    pub end: Option<Vec<u8>>,
}

impl Span {
    /// All keys.
    pub const ALL: Span = Span { start: Vec::new(), end: None };
    /// No key.
    pub const NONE: Span = Span { start: Vec::new(), end: Some(Vec::new()) };

    /// The span of one key.
    pub fn of_key(key: &[u8]) -> Span {
        Span { start: key.to_vec(), end: Some([key, &[0]].concat()) }
    }

    /// The keys that another span has too.
    #[must_use]
    pub fn and(&self, other: &Span) -> Span {
        let end = self.end.iter().chain(&other.end).min();
        Span { start: (&self.start).max(&other.start).clone(), end: end.cloned() }
    }

    /// The least span that has its keys and those of another.
    #[must_use]
    pub fn hull(self, other: Span) -> Span {
        Span {
            start: self.start.min(other.start),
            end: self.end.zip(other.end).map(|(one, other)| one.max(other)),
        }
    }

    /// The span of a range, without the empty key, which belongs to the engine.
    pub fn of((from, to): Ends<'_>) -> Span {
        let start = match from {
            Bound::Unbounded | Bound::Included([]) => vec![0],
            Bound::Included(key) => key.to_vec(),
            Bound::Excluded(key) => [key, &[0]].concat(),
        };
        let end = match to {
            Bound::Unbounded => None,
            Bound::Included(key) => Some([key, &[0]].concat()),
            Bound::Excluded(key) => Some(key.to_vec()),
        };
        Span { start, end }
    }

    /// Whether it has this key.
    pub fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Whether it can have no key.
    pub fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }

    /// Its bounds.
    pub fn ends(&self) -> Ends<'_> {
        (Bound::Included(&self.start), self.end.as_deref().map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// The parts that lie outside some ascending spans, ascending.
    pub fn without(&self, holes: &[(&[u8], Option<&[u8]>)]) -> Vec<Span> {
        let starts = [Some(&self.start[..])].into_iter().chain(holes.iter().map(|(_, end)| *end));
        let ends = holes.iter().map(|(start, _)| Some(*start)).chain([None]);
        let part = |(start, end): (Option<&[u8]>, Option<&[u8]>)| {
            let (start, end) = (start?.max(&self.start), end.into_iter().chain(self.end.as_deref()).min());
            end.is_none_or(|end| start < end)
                .then(|| Span { start: start.to_vec(), end: end.map(<[u8]>::to_vec) })
        };
        starts.zip(ends).filter_map(part).collect()
    }
}

/// The range of the keys with a prefix.
#[derive(Clone, Debug)]
pub struct Prefix {
    first: Vec<u8>,
    /// The first key after the range. `None`: the range has no upper bound.
    end: Option<Vec<u8>>,
}

impl Prefix {
    /// The range of the keys that begin with `prefix`.
    pub fn new(prefix: impl AsRef<[u8]>) -> Prefix {
        let prefix = prefix.as_ref();
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
        let end = last.map(|last| {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end
        });
        Prefix { first: prefix.to_vec(), end }
    }
}

impl KeyRange for Prefix {
    fn ends(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (Bound::Included(&self.first), self.end.as_deref().map_or(Bound::Unbounded, Bound::Excluded))
    }
}

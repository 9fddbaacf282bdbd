//! Ranges of keys, as programs write them: `"a".."b"`, `key..`, `..`.

use std::ops::{Bound, Range, RangeFrom, RangeFull, RangeInclusive, RangeTo, RangeToInclusive};

use snapshot::Ends;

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

/// Excludes the empty key from a range, as that key belongs to the engine.
pub(super) fn own_keys<'k>((from, to): Ends<'k>) -> Ends<'k> {
    let from = match from {
        Bound::Unbounded | Bound::Included([]) => Bound::Excluded(&[][..]),
        from => from,
    };
    (from, to)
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

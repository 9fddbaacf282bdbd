//! What a request or a transaction needs of a group's locks.
//!
//! An application names its keys in one of two ways. *Numbers* are short, and *spans* can cover a range. A number never meets a span.

use smallvec::SmallVec;

use crate::pack::{self, Pack};

/// Up to this many keys are cheaper to insert into a sorted claim than to sort in.
const INSERTED_MAX: usize = 16;

/// The bits of a claim's second number. Spans need feature level 4.
const IS_WHOLE: u8 = 1;
const HAS_SPANS: u8 = 2;

/// A range of keys, in the order of their bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Its first key.
    pub start: Vec<u8>,
    /// The first key behind it. `None`: it has no end.
    pub end: Option<Vec<u8>>,
}

impl Span {
    /// That of one key.
    pub fn of_key(key: &[u8]) -> Span {
        Span { start: key.to_vec(), end: Some([key, &[0]].concat()) }
    }

    fn ends_behind(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| key < end)
    }

    fn is_empty(&self) -> bool {
        !self.ends_behind(&self.start)
    }
}

/// Some keys of a group, or the whole group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// They are only read.
    pub is_shared: bool,
    /// It covers all keys, and the state that belongs to no key.
    pub is_whole: bool,
    /// The numbers of keys.
    pub numbers: SmallVec<u64, 4>,
    /// The ranges of keys.
    pub spans: Vec<Span>,
}

impl Claim {
    /// An exclusive one on a whole group.
    pub fn whole() -> Claim {
        Claim { is_whole: true, ..Claim::default() }
    }

    /// Whether it names nothing.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count() == 0
    }

    /// Its numbers and spans. The whole group counts as one.
    #[inline]
    pub fn count(&self) -> usize {
        usize::from(self.is_whole) + self.numbers.len() + self.spans.len()
    }

    /// Adds what another claim names, in any order.
    #[inline]
    pub fn append(&mut self, other: &Claim) {
        self.is_whole |= other.is_whole;
        self.numbers.extend_from_slice_copy(&other.numbers);
        self.spans.extend_from_slice(&other.spans);
    }

    /// The same claim with its keys ascending, and each of them once.
    #[must_use]
    pub fn sorted(mut self) -> Claim {
        self.sort();
        self
    }

    fn sort(&mut self) {
        self.numbers.sort();
        self.numbers.dedup();
        self.spans.retain(|span| !span.is_empty());
        self.spans.sort_by(|one, other| one.start.cmp(&other.start));
        self.spans.dedup_by(|next, span| {
            let overlaps = span.ends_behind(&next.start);
            if overlaps && span.end.as_ref().is_some_and(|end| next.ends_behind(end)) {
                span.end = next.end.take();
            }
            overlaps
        });
    }

    /// Adds another claim to a [sorted](Claim::sorted) one, which stays so.
    pub fn add(&mut self, other: &Claim) {
        // A script that waits for its keys adds a few at a time.
        if other.count() == other.numbers.len() && other.count() <= INSERTED_MAX {
            for number in &other.numbers {
                if let Err(at) = self.numbers.binary_search(number) {
                    self.numbers.insert(at, *number);
                }
            }
        } else {
            self.append(other);
            self.sort();
        }
    }

    /// Whether a [sorted](Claim::sorted) claim excludes another.
    #[inline]
    pub fn excludes(&self, other: &Claim) -> bool {
        let shares_key = || {
            other.numbers.iter().any(|number| self.numbers.binary_search(number).is_ok())
                || other.spans.iter().any(|span| self.meets(span))
        };
        !(self.is_shared && other.is_shared) && (self.is_whole || other.is_whole || shares_key())
    }

    fn meets(&self, span: &Span) -> bool {
        let first = self.spans.partition_point(|own| !own.ends_behind(&span.start));
        !span.is_empty() && self.spans.get(first).is_some_and(|own| span.ends_behind(&own.start))
    }

    /// Appends its bytes. A span without an end has an empty string in that place.
    pub fn put(&self, out: &mut Vec<u8>) {
        let mut spans = self.spans.iter().filter(|span| !span.is_empty()).peekable();
        let bits = if self.is_whole { IS_WHOLE } else { 0 } | spans.peek().map_or(0, |_| HAS_SPANS);
        pack::put_numbers(out, [self.is_shared.into(), bits.into(), 8 * self.numbers.len() as u64]);
        self.numbers.iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
        if bits & HAS_SPANS != 0 {
            pack::put(
                out,
                &pack::of(spans.flat_map(|span| [&span.start[..], span.end.as_deref().unwrap_or_default()])),
            );
        }
    }

    /// Reads what [`Claim::put`] wrote.
    pub fn take(pack: &mut Pack<'_>) -> Option<Claim> {
        let (is_shared, bits) = (pack.flag()?, pack.number::<u8>()?);
        let numbers = pack.next()?.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
        let span = |(start, end): (&[u8], &[u8])| Span {
            start: start.into(),
            end: (!end.is_empty()).then(|| end.into()),
        };
        let spans =
            if bits & HAS_SPANS == 0 { Vec::new() } else { Pack(pack.next()?).pairs().map(span).collect() };
        Some(Claim { is_shared, is_whole: bits & IS_WHOLE != 0, numbers, spans })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_on_ranges_exclude_each_other_exactly_if_they_share_a_key() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut draw = || {
            let mut span = |_| {
                let start = rng.u8(..30);
                Span {
                    start: vec![start],
                    end: (rng.u8(..12) > 0).then(|| vec![(start + rng.u8(..6)).saturating_sub(1)]),
                }
            };
            Claim { spans: (0..3).map(&mut span).collect(), ..Claim::default() }
        };
        let has = |claim: &Claim, key| {
            claim.spans.iter().any(|span| span.start[0] <= key && span.ends_behind(&[key]))
        };
        for _ in 0..5000 {
            let (first, second, other, mut bytes) = (draw(), draw(), draw(), Vec::new());
            let mut held = first.clone().sorted();
            held.add(&second);
            let shares_key = (0..40).any(|key| (has(&first, key) || has(&second, key)) && has(&other, key));
            other.put(&mut bytes);
            let received = Claim::take(&mut Pack(&bytes)).unwrap();
            assert_eq!(
                [&other, &received].map(|other| held.excludes(other)),
                [shares_key; 2],
                "{held:?} {other:?}"
            );
        }
    }

    #[test]
    fn the_bytes_of_a_claim_are_pinned() {
        let of_number = Claim { is_shared: true, numbers: [7].into_iter().collect(), ..Claim::default() };
        let of_key = Claim { spans: vec![Span::of_key(b"k")], ..Claim::default() };
        let mut bytes = Vec::new();
        [Claim::whole(), of_number, of_key].iter().for_each(|claim| claim.put(&mut bytes));
        assert_eq!(bytes, b"\0\x01\0\x01\0\x08\x07\0\0\0\0\0\0\0\0\x02\0\x05\x01k\x02k\0");
    }
}

//! Sorted sets: a sequence of scores with their members and, once that is large, a dictionary of the members' scores.

use std::ops::Range;

use smallvec::SmallVec;

use super::dictionary::{Dictionary, first_number};
use super::sequence::Sequence;
use super::{Collection, End, Extent};
use crate::base::pack::Pack;
use crate::data::keyspace::{Keyspace, Parts, Type};

const SIGN: u64 = 1 << 63;

/// The number of members whose scores come into the processor's caches together.
const POPS_PREFETCHED: usize = 16;
/// Hashing a longer member costs more than its prefetch saves.
const PREFETCHED_BYTES_MAX: usize = 128;

/// A score and a member, as bytes that sort as they do. A byte of the score has seven of its bits and says whether more
/// follow, so round numbers are short.
fn encode(score: f64, member: &[u8]) -> SmallVec<u8, 64> {
    let magnitude = score.abs().to_bits();
    let mut bits = if score < 0.0 { SIGN - magnitude } else { SIGN + magnitude };
    let (mut entry, mut len) = ([0; 64], 0);
    while bits != 0 {
        entry[len] = (bits >> 56) as u8 & 0xfe | u8::from(bits << 7 != 0);
        (bits, len) = (bits << 7, len + 1);
    }
    let Some(rest) = entry[len..].get_mut(..member.len()) else {
        return [&entry[..len], member].concat().into();
    };
    rest.copy_from_slice(member);
    SmallVec::inline_with_length(entry, len + member.len())
}

/// The bytes of an entry's score, and its member.
fn split(entry: &[u8]) -> (&[u8], &[u8]) {
    entry.split_at(entry.iter().position(|byte| byte & 1 == 0).map_or(0, |last| last + 1))
}

fn decode(entry: &[u8]) -> (&[u8], f64) {
    let (score, member) = split(entry);
    let bits = score.iter().rev().fold(0, |bits, byte| bits >> 7 | u64::from(byte & 0xfe) << 56);
    let magnitude = f64::from_bits(bits.abs_diff(SIGN));
    (member, if bits < SIGN { -magnitude } else { magnitude })
}

/// Members in the order of their scores, which are never NaN.
#[derive(Clone, Debug, Default)]
pub struct SortedSet {
    extent: Extent,
    order: Sequence,
    /// Empty while the order is searched instead.
    scores: Dictionary,
}

impl Collection for SortedSet {
    const TYPE: Type = Type::SortedSet;

    fn decode(pack: &mut Pack<'_>) -> Option<SortedSet> {
        let (extent, order) = (Extent::decode(pack)?, Sequence::decode(pack)?);
        let scores = if pack.0.is_empty() { Dictionary::default() } else { Dictionary::decode(pack)? };
        Some(SortedSet { extent, order, scores })
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = self.extent.encode(self.order.inline_bytes() + self.scores.inline_bytes());
        self.order.encode(&mut out);
        if self.is_indexed() {
            self.scores.encode(&mut out);
        }
        out
    }

    fn len(&self) -> usize {
        self.order.len()
    }
}

impl SortedSet {
    /// A new one of members that all differ.
    pub fn build<M: AsRef<[u8]>>(
        keys: &mut dyn Keyspace,
        members: impl IntoIterator<Item = (M, f64)>,
    ) -> SortedSet {
        let members = members.into_iter().inspect(|_| runtime::pulse::work(2));
        let mut entries: Vec<_> = members.map(|(member, score)| encode(score, member.as_ref())).collect();
        entries.sort_unstable_by(crate::base::limits::pulsing(Ord::cmp));
        let mut set = SortedSet::default();
        set.order.splice(
            &mut set.extent.writer(keys),
            0..0,
            entries.into_iter().inspect(|_| runtime::pulse::work(2)),
        );
        set.index_if_large(keys);
        set
    }

    fn is_indexed(&self) -> bool {
        self.scores.len() > 0
    }

    fn index_if_large(&mut self, keys: &mut dyn Keyspace) {
        if self.order.is_small() {
            return;
        }
        let entries = crate::base::pack::of(self.order.range(self.extent.reader(keys), 0..self.len(), false));
        for (score, member) in Pack(&entries).map(split) {
            self.scores.set(&mut self.extent.writer(keys), member, score);
        }
    }

    /// The score of a member.
    pub fn score(&self, parts: &dyn Parts, member: &[u8]) -> Option<f64> {
        let parts = self.extent.reader(parts);
        let entry = match self.is_indexed() {
            true => self.scores.get(parts, member),
            false => self.order.range(parts, 0..self.len(), false).find(|entry| split(entry).1 == member),
        };
        Some(decode(entry?).1)
    }

    /// How many members stand before this score with this member. With an empty member: how many have a lower score.
    pub fn rank(&self, parts: &dyn Parts, score: f64, member: &[u8]) -> usize {
        self.order.rank(self.extent.reader(parts), &encode(score, member))
    }

    /// How many members sort before a string. That has a meaning where members ascend with their ranks, as with equal scores.
    pub fn rank_by_member(&self, parts: &dyn Parts, member: &[u8]) -> usize {
        if let Some(score) = self.only_score(parts) {
            return self.order.rank(self.extent.reader(parts), &[score, member].concat());
        }
        self.order.bisect(self.extent.reader(parts), |entry| split(entry).1 < member)
    }

    /// The bytes of the score that all members of a large set have, if there is one. The order can then be searched by member.
    fn only_score<'a>(&'a self, parts: &'a dyn Parts) -> Option<&'a [u8]> {
        let score_at = |rank| Some(split(self.order.get(self.extent.reader(parts), rank)?).0);
        let first = self.is_indexed().then(|| score_at(0))??;
        (score_at(self.len().checked_sub(1)?)? == first).then_some(first)
    }

    /// How many members have at most this score.
    pub fn rank_behind(&self, parts: &dyn Parts, score: f64) -> usize {
        if score == f64::INFINITY {
            return self.len();
        }
        self.order.rank_behind(self.extent.reader(parts), &encode(score, b""))
    }

    /// The members of some ranks with their scores, from one end on.
    pub fn range<'a>(
        &'a self,
        parts: &'a dyn Parts,
        ranks: Range<usize>,
        from: End,
    ) -> impl Iterator<Item = (&'a [u8], f64)> {
        self.order.range(self.extent.reader(parts), ranks, from == End::Back).map(decode)
    }

    /// All members with their scores.
    pub fn iter<'a>(&'a self, parts: &'a dyn Parts) -> impl Iterator<Item = (&'a [u8], f64)> {
        self.range(parts, 0..self.len(), End::Front)
    }

    /// The next cursor, and about `count` members from this one on.
    pub fn scan<'a>(
        &'a self,
        parts: &'a dyn Parts,
        cursor: u64,
        count: usize,
    ) -> (u64, Vec<(&'a [u8], f64)>) {
        if !self.is_indexed() {
            return (0, self.iter(parts).collect());
        }
        let (next, found) = self.scores.scan(self.extent.reader(parts), cursor, count);
        (next, found.into_iter().map(|(member, score)| (member, decode(score).1)).collect())
    }

    /// Gives a member a score. `old` is its [score](Self::score) until now.
    pub fn set(&mut self, keys: &mut dyn Keyspace, member: &[u8], old: Option<f64>, score: f64) {
        if let Some(old) = old.filter(|_| !runtime::mutant!("types.old_score_stays")) {
            self.order.remove_sorted(&mut self.extent.writer(keys), &encode(old, member));
        }
        let entry = encode(score, member);
        self.order.insert_sorted(&mut self.extent.writer(keys), &entry);
        if self.is_indexed() {
            self.scores.set(&mut self.extent.writer(keys), member, split(&entry).0);
        } else {
            self.index_if_large(keys);
        }
    }

    /// Removes a member, and answers whether it was there.
    pub fn remove(&mut self, keys: &mut dyn Keyspace, member: &[u8]) -> bool {
        let Some(score) = self.score(keys, member) else { return false };
        let parts = &mut self.extent.writer(keys);
        self.scores.remove(parts, member);
        self.order.remove_sorted(parts, &encode(score, member));
        true
    }

    /// Removes `member`, which stands at an end. Now and then it prefetches the scores that the next pops remove.
    pub(crate) fn pop(&mut self, keys: &mut dyn Keyspace, end: End, member: &[u8]) {
        let (ranks, parts) = (end.ranks(1, self.len()), &mut self.extent.writer(keys));
        self.scores.remove(parts, member);
        self.order.remove(parts, ranks);
        if self.is_indexed() && self.len().is_multiple_of(POPS_PREFETCHED) {
            let next = self.range(keys, end.ranks(POPS_PREFETCHED, self.len()), end);
            let short = next.take_while(|(member, _)| member.len() <= PREFETCHED_BYTES_MAX);
            keys.prefetch_parts(self.extent.id, &mut short.map(|(member, _)| first_number(member)));
        }
    }

    /// Removes the members of some ranks.
    pub fn remove_range(&mut self, keys: &mut dyn Keyspace, ranks: Range<usize>) {
        let mut left = ranks.clone();
        while self.is_indexed() && !left.is_empty() {
            let members = self.range(keys, left.clone(), End::Front).map(|(member, _)| member);
            let members = crate::base::pack::of(super::extent::slice(members, |member| member.len()));
            if members.is_empty() {
                break; // their pages are not in memory
            }
            for member in Pack(&members) {
                self.scores.remove(&mut self.extent.writer(keys), member);
                left.start += 1;
            }
        }
        self.order.remove(&mut self.extent.writer(keys), ranks);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_come_back_and_sort_as_their_bytes() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut scores = vec![f64::NEG_INFINITY, f64::INFINITY, 0.0, f64::MAX, 5e-324, -5e-324];
        scores.extend((-300..300).map(f64::from));
        scores.extend((0..5000).map(|_| f64::from_bits(rng.u64(..))).filter(|score| !score.is_nan()));
        scores.sort_by(f64::total_cmp);
        scores.dedup();
        for pair in scores.windows(2) {
            assert!(encode(pair[0], b"\xff\xff") < encode(pair[1], b""), "{pair:?}");
            assert_eq!(decode(&encode(pair[0], b"m")), (&b"m"[..], pair[0]));
        }
        assert_eq!(encode(-0.0, b""), encode(0.0, b""));
    }

    #[test]
    fn members_that_ascend_are_ranked_with_one_score_as_with_many() {
        let members = Vec::from_iter((0..600).map(|number| format!("{}{number:03}", "m".repeat(30))));
        for step in [0.0, 1.0] {
            let mut keys = crate::test_keys::TestKeys::default();
            let set = SortedSet::build(&mut keys, members.iter().zip((0..).map(|at| step * f64::from(at))));
            assert_eq!(set.only_score(&keys).is_some(), step == 0.0);
            for (rank, member) in members.iter().enumerate() {
                assert_eq!(set.rank_by_member(&keys, member.as_bytes()), rank);
                assert_eq!(set.rank_by_member(&keys, format!("{member}\0").as_bytes()), rank + 1);
            }
            assert_eq!([&b""[..], b"z"].map(|member| set.rank_by_member(&keys, member)), [0, 600]);
        }
    }
}

//! The store's form of the keys that the running requests use, so that each is hashed and copied once.

use std::ops::Range;

use super::hash::Position;

/// A search passes this many keys, since a request may not look its key up.
const SEARCHED: usize = 3;
/// A longer key is not prefetched, and so takes no memory here beyond its own request.
const PREFETCHED_BYTES_MAX: usize = 256;

/// The prefetched keys in the order of their requests, and behind them the last other key that was used.
#[derive(Debug, Default)]
pub(super) struct RecentKeys {
    /// Each key, behind eight bytes that end with its saved position.
    bytes: Vec<u8>,
    keys: Vec<RecentKey>,
    prefetched: usize,
    /// The places of the last prefetched key that was used, and of the last key of either kind.
    reached: usize,
    last: usize,
}

#[derive(Debug)]
struct RecentKey {
    name: Range<usize>,
    space: u16,
    position: Position,
}

impl RecentKeys {
    /// The position of a key in a space, and its key of the map.
    #[inline(always)] // its result would travel through memory
    pub(super) fn locate(&mut self, space: u16, key: &[u8]) -> (Position, &[u8]) {
        if !self.has_at(self.last, space, key) {
            self.last = self.find(space, key);
        }
        let found = &self.keys[self.last];
        (found.position, self.map_key(found))
    }

    /// Forgets all keys.
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.keys.clear();
        (self.prefetched, self.reached, self.last) = (0, 0, 0);
    }

    /// Adds the key of a coming request.
    #[inline]
    pub(super) fn expect(&mut self, space: u16, key: &[u8]) {
        if key.len() <= PREFETCHED_BYTES_MAX && !self.has_at(self.keys.len().wrapping_sub(1), space, key) {
            self.push(space, key);
            self.prefetched = self.keys.len();
        }
    }

    /// The keys of the map that are expected.
    pub(super) fn expected(&self) -> impl Iterator<Item = &[u8]> {
        self.keys[..self.prefetched].iter().map(|key| self.map_key(key))
    }

    /// Expects the same keys once more.
    pub(super) fn rewind(&mut self) {
        (self.reached, self.last) = (0, 0);
    }

    fn find(&mut self, space: u16, key: &[u8]) -> usize {
        if self.prefetched > 0 {
            let mut ahead = self.reached + 1..self.prefetched.min(self.reached + 1 + SEARCHED);
            if let Some(at) = ahead.find(|at| self.has_at(*at, space, key)) {
                self.reached = at;
                return at;
            }
            // A command on two keys turns from one to the other.
            let other = if self.last == self.reached { self.prefetched } else { self.reached };
            if self.has_at(other, space, key) {
                return other;
            }
        }
        self.keys.truncate(self.prefetched);
        self.bytes.truncate(self.keys.last().map_or(0, |last| last.name.end));
        self.push(space, key);
        self.prefetched
    }

    #[inline(always)] // a call costs as much as the copying
    #[expect(clippy::big_endian_bytes, reason = "keys are compared as bytes")]
    fn push(&mut self, space: u16, key: &[u8]) {
        let position = Position::of(key).within(space);
        self.bytes.extend_from_slice(&position.cursor().to_be_bytes());
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        self.keys.push(RecentKey { name: start..self.bytes.len(), space, position });
    }

    #[inline(always)] // a call costs as much as the work
    fn has_at(&self, at: usize, space: u16, key: &[u8]) -> bool {
        self.keys
            .get(at)
            .is_some_and(|own| own.space == space && snapshot::is_same(&self.bytes[own.name.clone()], key))
    }

    #[inline]
    fn map_key(&self, key: &RecentKey) -> &[u8] {
        &self.bytes[key.name.start - key.position.to_saved_start().1..key.name.end]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::entry::map_key;

    #[test]
    fn each_key_is_located_whatever_was_expected() {
        let (mut rng, mut recent) = (fastrand::Rng::with_seed(1), RecentKeys::default());
        let mut draw = || (rng.u16(..2), [rng.u8(..2)].repeat([0, 3, 9, 20, 300][rng.usize(..5)]));
        for round in 0..500 {
            recent.clear();
            (0..round % 9).map(|_| draw()).for_each(|(space, key)| recent.expect(space, &key));
            for (space, key) in (0..20).map(|_| draw()) {
                let position = Position::of(&key).within(space);
                assert_eq!(recent.locate(space, &key), (position, &map_key(position, &key)[..]));
                assert!(recent.keys.len() <= recent.prefetched + 1);
            }
        }
    }
}

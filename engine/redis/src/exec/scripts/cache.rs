//! A bounded cache of scripts by name.

use foldhash::HashMap;

use crate::base::sha::{Sha, sha_of};

/// The scripts in a cache.
const LEN_MAX: usize = 10_000;

#[derive(Debug)]
struct Cached<V> {
    value: V,
    bytes: usize,
    /// The count of uses at its last use.
    used_at: u64,
}

/// A cache of at most `BYTES_MAX`, from which the least recently used scripts go.
#[derive(Debug)]
pub(super) struct Cache<V, const BYTES_MAX: usize> {
    all: HashMap<Sha, Cached<V>>,
    bytes: usize,
    uses: u64,
    /// The script that was used last.
    last: Option<Sha>,
}

impl<V, const BYTES_MAX: usize> Default for Cache<V, BYTES_MAX> {
    fn default() -> Self {
        Cache { all: HashMap::default(), bytes: 0, uses: 0, last: None }
    }
}

impl<V, const BYTES_MAX: usize> Cache<V, BYTES_MAX> {
    pub(super) fn contains(&self, sha: &Sha) -> bool {
        self.all.contains_key(sha)
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// The name of a text. A client of EVAL sends the same text again and again, and comparing is faster than hashing.
    pub(super) fn name_of(&self, text: &[u8], text_of: impl Fn(&V) -> &[u8]) -> Sha {
        let is_it = |sha: &Sha| self.all.get(sha).is_some_and(|cached| text_of(&cached.value) == text);
        self.last.filter(is_it).unwrap_or_else(|| sha_of(text))
    }

    /// The script of a name, which counts as used.
    pub(super) fn get(&mut self, sha: &Sha) -> Option<&V> {
        let cached = self.all.get_mut(sha)?;
        (self.uses, self.last) = (self.uses + 1, Some(*sha));
        cached.used_at = self.uses;
        Some(&cached.value)
    }

    /// Adds a script that is not there, and answers the names of those that made room for it.
    pub(super) fn insert(&mut self, sha: Sha, value: V, bytes: usize) -> Vec<Sha> {
        let mut gone = Vec::new();
        if self.len() >= LEN_MAX || self.bytes + bytes > BYTES_MAX {
            let mut by_use: Vec<(u64, Sha)> =
                self.all.iter().map(|(sha, cached)| (cached.used_at, *sha)).collect();
            by_use.sort_unstable();
            // An eighth goes at once, so that sorting is rare.
            for (_, sha) in by_use {
                if self.len() <= LEN_MAX / 8 * 7 && self.bytes + bytes <= BYTES_MAX / 8 * 7 {
                    break;
                }
                self.bytes -= self.all.remove(&sha).map_or(0, |cached| cached.bytes);
                gone.push(sha);
            }
        }
        (self.bytes, self.uses) = (self.bytes + bytes, self.uses + 1);
        self.all.insert(sha, Cached { value, bytes, used_at: self.uses });
        gone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_go_at_either_bound() {
        let name = |number: usize| sha_of(&number.to_le_bytes());
        for (bytes, len_max) in [(1, LEN_MAX), (1000, 100)] {
            let mut cache = Cache::<usize, 100_000>::default();
            for number in 0..2 * len_max {
                cache.insert(name(number), number, bytes);
                assert_eq!(cache.get(&name(0)), Some(&0));
                assert!(cache.len() <= len_max);
            }
            assert_eq!(cache.get(&name(len_max / 2)), None);
            assert!((len_max / 4 * 5..2 * len_max).all(|number| cache.get(&name(number)).is_some()));
        }
    }
}

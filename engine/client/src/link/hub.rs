//! The watchers of one replica, by their prefixes. A change costs only the watchers that it concerns.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, Mutex};

use machine::call::changes::{News, RANGE_CHANGED, Written};

use super::feed::{Feed, Note, Subscription};
use super::lock;
use crate::error::QueryError;

/// The watchers of one replica.
#[derive(Clone, Default)]
pub struct Hub(Arc<Mutex<Watchers>>);

#[derive(Default)]
struct Watchers {
    /// By prefix and number.
    feeds: BTreeMap<Vec<u8>, BTreeMap<u64, Feed>>,
    /// The number of watchers by the length and the checksum of their prefix. It spares most keys the search in `feeds`.
    checksums: BTreeMap<usize, HashMap<u32, usize>>,
    count: u64,
    /// The last revision that was published.
    revision: u64,
    is_closed: bool,
}

impl Hub {
    /// Adds a watcher.
    pub fn subscribe(&self, prefix: &[u8]) -> Subscription {
        let (hub, prefix, feed) = (self.clone(), prefix.to_vec(), Feed::default());
        let mut watchers = lock(&self.0);
        feed.push(if watchers.is_closed { Note::End(QueryError::Dead.into()) } else { Note::Gap(0) });
        watchers.count += 1;
        let number = watchers.count;
        watchers.feeds.entry(prefix.clone()).or_default().insert(number, feed.clone());
        *watchers.checksums.entry(prefix.len()).or_default().entry(crc32fast::hash(&prefix)).or_default() +=
            1;
        Subscription::new(feed, move || lock(&hub.0).remove(&prefix, number))
    }

    /// Gives each watcher the changes under its prefix.
    pub fn publish(&self, news: &News) {
        let mut watchers = lock(&self.0);
        if news.has_gap {
            watchers.tell_all(&Note::Gap(watchers.revision));
        }
        for (revision, changes) in news.entries.iter().filter(|_| !watchers.feeds.is_empty()) {
            if changes == RANGE_CHANGED {
                watchers.tell_all(&Note::Gap(*revision));
                continue;
            }
            let mut by_prefix: BTreeMap<&[u8], Vec<u8>> = BTreeMap::new();
            for change in Written::decode_all(changes) {
                watchers.each_prefix(change, |prefix| change.encode(by_prefix.entry(prefix).or_default()));
            }
            for (prefix, changes) in by_prefix {
                let note = Note::Changes(*revision, changes.into());
                watchers.feeds[prefix].values().for_each(|feed| feed.push(note.clone()));
            }
        }
        watchers.revision = news.entries.last().map_or(watchers.revision, |(revision, _)| *revision);
    }

    /// Whether it has any watcher.
    pub fn is_watched(&self) -> bool {
        !lock(&self.0).feeds.is_empty()
    }

    /// The revision up to which all feeds have their notes.
    pub fn revision(&self) -> u64 {
        lock(&self.0).revision
    }

    /// Ends all watches, and those that come later.
    pub fn close(&self) {
        let mut watchers = lock(&self.0);
        watchers.is_closed = true;
        watchers.tell_all(&Note::End(QueryError::Dead.into()));
    }
}

impl Watchers {
    fn remove(&mut self, prefix: &[u8], number: u64) {
        if self.feeds.get_mut(prefix).is_some_and(|feeds| feeds.remove(&number).is_some() && feeds.is_empty())
        {
            self.feeds.remove(prefix);
        }
        let (counts, checksum) = (self.checksums.entry(prefix.len()).or_default(), crc32fast::hash(prefix));
        match counts.remove(&checksum) {
            Some(count @ 2..) => drop(counts.insert(checksum, count - 1)),
            _ if counts.is_empty() => drop(self.checksums.remove(&prefix.len())),
            _ => {}
        }
    }

    fn tell_all(&self, note: &Note) {
        self.feeds.values().flat_map(BTreeMap::values).for_each(|feed| feed.push(note.clone()));
    }

    /// Finds the watched prefixes that a change concerns.
    fn each_prefix<'w>(&'w self, change: Written<'_>, mut take: impl FnMut(&'w [u8])) {
        let (Written::Key(key, _) | Written::Cleared(key, _)) = change;
        if let Written::Cleared(..) = change {
            let later =
                self.feeds.range::<[u8], _>((Excluded(key), Unbounded)).map(|(prefix, _)| &prefix[..]);
            later.take_while(|prefix| change.concerns(prefix)).for_each(&mut take);
        }
        let (mut hasher, mut hashed) = (crc32fast::Hasher::new(), 0);
        for (&len, counts) in self.checksums.range(..=key.len()) {
            hasher.update(&key[std::mem::replace(&mut hashed, len)..len]);
            if counts.contains_key(&hasher.clone().finalize())
                && let Some((prefix, _)) = self.feeds.get_key_value(&key[..len])
            {
                take(prefix);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_finds_just_the_prefixes_that_it_concerns() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut draw = || (0..random.u8(..5)).map(|_| random.u8(..3)).collect::<Vec<u8>>();
        for _ in 0..1000 {
            let hub = Hub::default();
            let subscriptions: Vec<_> = (0..12).map(|_| hub.subscribe(&draw())).collect();
            let (key, end) = (draw(), draw());
            for change in [Written::Key(&key, None), Written::Cleared(&key, (end > key).then_some(&end))] {
                let (watchers, mut found) = (lock(&hub.0), Vec::new());
                watchers.each_prefix(change, |prefix| found.push(prefix));
                found.sort_unstable();
                assert_eq!(
                    found,
                    watchers.feeds.keys().filter(|prefix| change.concerns(prefix)).collect::<Vec<_>>()
                );
            }
            drop(subscriptions);
            let watchers = lock(&hub.0);
            assert!(watchers.feeds.is_empty() && watchers.checksums.is_empty());
        }
    }
}

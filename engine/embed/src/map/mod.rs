//! A replicated key-value map for Rust programs, in the order of its keys.
//!
//! ```
//! # use ringraft_embed as ringraft;
//! use ringraft::{Batch, Engine, Map, Prefix};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Engine::local_cluster(1, Map::machine)?;
//! let map = Map::new(cluster.group(1));
//! map.put("user/7", "ada").wait()?;                      // on a plain thread; `.await` in a task
//! assert!(map.compare_and_set("user/7", Some(b"ada"), Some(b"grace")).wait()?);
//! let moved = Batch::new().require("user/7", "grace").delete("user/7").put("user/8", "grace");
//! assert!(map.commit(moved).wait()?);
//! assert_eq!(map.page(Prefix::new("user/"), 10).wait()?, [(b"user/8".to_vec(), b"grace".to_vec())]);
//!
//! let mut watch = map.watch("user/", 0);
//! let changes = watch.changes().wait()?;
//! assert_eq!(changes[0], (b"user/7".to_vec(), None));
//! # Ok(cluster.shutdown()?) }
//! ```
//!
//! Everything is linearizable, from any node. A map lives in one group, or is [spread](Map::spread) over several by ranges of keys: then a batch
//! has its keys in one range, and a page that crosses ranges is not of one moment.

mod answer;
mod machine;
mod pause;

#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raft::GroupId;
use serde_bytes::ByteBuf;

use crate::error::{ProposeError, QueryError};
use crate::group::Group;
use crate::group::Handle;
use machine::{Commit, Found, OWN_KEY_BYTES_MAX, Question};
use node::ordered::{KeyRange, Ordered, VALUE_BYTES_MAX};

pub use answer::Answer;
pub use machine::MapMachine;

/// The pause of a watch between two looks: first this, then ever longer.
const LOOK_AGAIN: Duration = Duration::from_millis(5);
const LOOK_AGAIN_MAX: Duration = Duration::from_millis(100);

/// A key with its value.
pub type Item = (Vec<u8>, Vec<u8>);

/// A key with the value that it has now; `None`: it was deleted.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

/// Why the map did not do something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MapError {
    /// A change: the error says whether it may have been applied.
    #[error(transparent)]
    Write(#[from] ProposeError),
    /// A question, which may always be asked again.
    #[error(transparent)]
    Read(#[from] QueryError),
    /// A key is too long. Nothing was changed.
    #[error("a key has {0} bytes, the limit is {OWN_KEY_BYTES_MAX}")]
    KeyTooLong(usize),
    /// A value is too long. Nothing was changed.
    #[error("a value has {0} bytes, the limit is {VALUE_BYTES_MAX}")]
    ValueTooLong(usize),
    /// The keys of one batch, or of one watch, lie in several ranges of a map that is spread. Nothing was changed.
    #[error("the keys lie in several ranges of the map")]
    SeveralRanges,
    /// The map knows the changes of its last 65,536 entries. Ask for [`Map::last_entry`], read what there is, and watch
    /// behind that entry.
    #[error("what changed up to entry {from} is not known any more")]
    TooOld {
        /// The first entry that one can watch behind.
        from: u64,
    },
}

/// Changes that happen together, or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "a batch does nothing until it is committed"]
pub struct Batch(Commit);

impl Batch {
    /// One without changes.
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Only if a key has this value.
    pub fn require(mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Batch {
        self.0.required.push((bytes(key), Some(bytes(value))));
        self
    }

    /// Only if there is no such key.
    pub fn require_missing(mut self, key: impl Into<Vec<u8>>) -> Batch {
        self.0.required.push((bytes(key), None));
        self
    }

    /// Gives a key a value.
    pub fn put(mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Batch {
        self.0.changes.push((bytes(key), Some(bytes(value))));
        self
    }

    /// Deletes a key, if it is there.
    pub fn delete(mut self, key: impl Into<Vec<u8>>) -> Batch {
        self.0.changes.push((bytes(key), None));
        self
    }
}

fn bytes(bytes: impl Into<Vec<u8>>) -> ByteBuf {
    ByteBuf::from(bytes)
}

/// A handle to the map: cheap to clone, usable from any thread and any executor, on every node.
#[derive(Clone)]
pub struct Map {
    /// Each with its first key, ascending; the first begins with the smallest of all.
    ranges: Vec<(Vec<u8>, Handle<MapMachine>)>,
}

impl Map {
    /// The state machine of its groups: what an engine is started with.
    pub fn machine(_group: GroupId) -> Ordered<MapMachine> {
        MapMachine.into()
    }

    /// A map in one group.
    pub fn new(group: Group) -> Map {
        Map { ranges: vec![(Vec::new(), Handle::new(group))] }
    }

    /// A map over several groups: each has the keys from its own first one up to that of the next. Name the same ranges in each program and for
    /// ever: keys do not move. The range in front begins with the smallest key, whatever is said.
    ///
    /// # Panics
    /// Without any range.
    pub fn spread(ranges: impl IntoIterator<Item = (Vec<u8>, Group)>) -> Map {
        let mut ranges: Vec<_> =
            ranges.into_iter().map(|(first, group)| (first, Handle::new(group))).collect();
        ranges.sort_by(|(one, _), (other, _)| one.cmp(other));
        ranges.first_mut().expect("a map has at least one range").0.clear();
        Map { ranges }
    }

    fn place(&self, key: &[u8]) -> Result<usize, MapError> {
        if key.len() > OWN_KEY_BYTES_MAX {
            return Err(MapError::KeyTooLong(key.len()));
        }
        Ok(self.range_of(key))
    }

    fn range_of(&self, key: &[u8]) -> usize {
        self.ranges.partition_point(|(first, _)| first.as_slice() <= key) - 1
    }

    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Answer<Option<Vec<u8>>> {
        let key = key.as_ref();
        let asked = self.place(key).map(|place| self.ranges[place].1.query(&Question::Get(bytes(key))));
        Answer::new(async move {
            match asked?.await? {
                Found::Value(value) => Ok(value.map(ByteBuf::into_vec)),
                _ => Err(QueryError::Panicked.into()),
            }
        })
    }

    /// Gives a key a value.
    pub fn put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Answer<()> {
        self.change(Batch::new().put(key, value))
    }

    /// Deletes a key, if it is there.
    pub fn delete(&self, key: impl Into<Vec<u8>>) -> Answer<()> {
        self.change(Batch::new().delete(key))
    }

    fn change(&self, batch: Batch) -> Answer<()> {
        let done = self.commit(batch);
        Answer::new(async move { done.await.map(drop) })
    }

    /// Gives a key another value, or none, if it has the one `expected` (`None`: it is not there). False: it has another, and nothing has
    /// changed.
    pub fn compare_and_set(
        &self,
        key: impl Into<Vec<u8>>,
        expected: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Answer<bool> {
        let key = bytes(key);
        let required = vec![(key.clone(), expected.map(bytes))];
        self.commit(Batch(Commit { required, changes: vec![(key, value.map(bytes))] }))
    }

    /// Makes all changes of a batch at one moment. False: something that it requires does not hold, and nothing has changed.
    pub fn commit(&self, batch: Batch) -> Answer<bool> {
        let keys = batch.0.required.iter().chain(&batch.0.changes).map(|(key, value)| match value {
            Some(value) if value.len() > VALUE_BYTES_MAX => Err(MapError::ValueTooLong(value.len())),
            _ => self.place(key),
        });
        let place = keys.collect::<Result<Vec<usize>, _>>().and_then(|places| match places.first() {
            Some(first) if places.iter().all(|place| place == first) => Ok(*first),
            Some(_) => Err(MapError::SeveralRanges),
            None => Ok(0),
        });
        let done = place.map(|place| self.ranges[place].1.propose(&batch.0));
        Answer::new(async move { Ok(done?.await?) })
    }

    /// The first keys of a range with their values, ascending, at most `limit`. The next page begins behind the last key:
    /// `(Bound::Excluded(last), Bound::Unbounded)`.
    ///
    /// A [`Prefix`](crate::Prefix) is a range, too. A page of more than 8 MiB is read in parts, each of one moment.
    pub fn page(&self, range: impl KeyRange, limit: usize) -> Answer<Vec<Item>> {
        self.walk(&range, false, limit)
    }

    /// The last keys of a range, descending.
    pub fn page_back(&self, range: impl KeyRange, limit: usize) -> Answer<Vec<Item>> {
        self.walk(&range, true, limit)
    }

    fn walk(&self, range: &impl KeyRange, descending: bool, limit: usize) -> Answer<Vec<Item>> {
        let (from, to) = range.ends();
        let place = |end, open| match end {
            Bound::Included(key) | Bound::Excluded(key) => self.range_of(key),
            Bound::Unbounded => open,
        };
        let ranges = self.ranges.get(place(from, 0)..=place(to, self.ranges.len() - 1)).unwrap_or_default();
        // The group that is asked stands last.
        let mut groups: Vec<Handle<MapMachine>> = ranges.iter().map(|(_, group)| group.clone()).collect();
        if !descending {
            groups.reverse();
        }
        let mut ends = [from.map(bytes), to.map(bytes)];
        let question =
            move |[from, to]: [Bound<ByteBuf>; 2], limit| Question::Page(from, to, descending, limit);
        // On its way at once, as all that is asked of a group.
        let mut asked = groups.last().map(|group| group.query(&question(ends.clone(), limit)));
        Answer::new(async move {
            let mut page = Vec::new();
            while let Some(answer) = asked.take() {
                let Found::Page(more) = answer.await? else { return Err(QueryError::Panicked.into()) };
                page.extend(more.items());
                match page.last().filter(|_| more.is_full()) {
                    Some((last, _)) => ends[usize::from(descending)] = Bound::Excluded(bytes(last.clone())),
                    None => drop(groups.pop()),
                }
                if page.len() < limit {
                    asked =
                        groups.last().map(|group| group.query(&question(ends.clone(), limit - page.len())));
                }
            }
            Ok(page)
        })
    }

    /// The entry of the last change in the range that has `key`. A watch behind it misses nothing that later reads do not see.
    pub fn last_entry(&self, key: impl AsRef<[u8]>) -> Answer<u64> {
        let asked = self.ranges[self.range_of(key.as_ref())].1.query(&Question::LastEntry);
        Answer::new(async move {
            match asked.await? {
                Found::LastEntry(index) => Ok(index),
                _ => Err(QueryError::Panicked.into()),
            }
        })
    }

    /// Watches the keys with a prefix, from behind an entry of the log on; 0: from the beginning. Only within one range of a map that is spread.
    pub fn watch(&self, prefix: impl Into<Vec<u8>>, after: u64) -> Watch {
        let prefix = prefix.into();
        // A range that begins within the prefix parts its keys.
        let is_parted =
            self.ranges.iter().any(|(first, _)| first.len() > prefix.len() && first.starts_with(&prefix));
        let place = if is_parted { Err(MapError::SeveralRanges) } else { self.place(&prefix) };
        let group = place.map(|place| self.ranges[place].1.clone());
        Watch { group, prefix, seen: Arc::new(AtomicU64::new(after)) }
    }
}

/// Changes of a map, as they come.
pub struct Watch {
    group: Result<Handle<MapMachine>, MapError>,
    prefix: Vec<u8>,
    /// The entry up to which all changes were given out.
    seen: Arc<AtomicU64>,
}

impl Watch {
    /// The next changes, at least one: each key once, with the value that it has by now, or none if it is deleted. It asks the group again and again,
    /// up to every 100 ms, while there is none.
    ///
    /// An answer that is dropped loses nothing: the next one has its changes, too.
    pub fn changes(&mut self) -> Answer<Vec<Change>> {
        let (group, prefix, seen) = (self.group.clone(), self.prefix.clone(), Arc::clone(&self.seen));
        Answer::new(async move { next_changes(&group?, &prefix, &seen).await })
    }

    /// The entry up to which all changes were given out: where another watch can go on.
    pub fn seen(&self) -> u64 {
        self.seen.load(Ordering::Relaxed)
    }
}

async fn next_changes(
    group: &Handle<MapMachine>,
    prefix: &[u8],
    seen: &AtomicU64,
) -> Result<Vec<Change>, MapError> {
    let (mut rest, mut from) = (LOOK_AGAIN, (seen.load(Ordering::Relaxed).saturating_add(1), 0));
    let (mut changes, mut known) = (Vec::new(), HashSet::new());
    loop {
        let (more, next) = match group.query(&Question::Changes(bytes(prefix), from)).await? {
            Found::Changes(more, next) => (more, next),
            Found::TooOld(from) => return Err(MapError::TooOld { from }),
            _ => return Err(QueryError::Panicked.into()),
        };
        let more = more.into_iter().filter(|(key, _)| known.insert(key.clone()));
        changes.extend(more.map(|(key, value)| (key.into_vec(), value.map(ByteBuf::into_vec))));
        // A batch is given out whole.
        if let (index, 0) = next {
            seen.store(index - 1, Ordering::Relaxed);
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
        if std::mem::replace(&mut from, next) == next {
            pause::pause(rest).await;
            rest = (rest * 2).min(LOOK_AGAIN_MAX);
        }
    }
}

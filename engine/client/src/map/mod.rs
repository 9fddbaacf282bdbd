//! A replicated key-value map in the order of its keys, with transactions, snapshots, revisions, leases, locks, elections and watches.
//!
//! Everything is linearizable, from any node. A map lives in one group, or is [spread](Map::spread) over several by ranges of keys: then a batch
//! has its keys in one range, each range has revisions of its own, and a page that crosses ranges is not of one moment.

mod answer;
mod batch;
mod command;
mod error;
mod keys;
mod leases;
mod load;
mod locks;
mod machine;
mod ranges;
mod reading;
mod spanning;
mod table;
mod transaction;
mod updates;
mod watch;

use std::ops::Bound;

use ::machine::{FormatError, KeyRange, VALUE_BYTES_MAX};
use futures_util::future::OptionFuture;
use serde_bytes::ByteBuf;

use crate::error::QueryError;
use crate::group::{Group, Handle};
use command::{Clause, Commit, OWN_KEY_BYTES_MAX};
use machine::{Found, Question};

pub use answer::Answer;
pub use batch::Batch;
pub use error::{Expiry, MapError};
pub use leases::Lease;
pub use load::LoadError;
pub use locks::{Holder, LOCKS, Lock};
pub use machine::MapMachine;
#[cfg(feature = "node")]
#[doc(hidden)]
pub use ranges::Coordination;
#[doc(hidden)]
pub use ranges::Router;
pub use reading::{Cursor, Iter, ReadTable, Reader, Scan, Snapshot};
pub use table::{MapTable, RowChanges};
pub use transaction::{Transaction, WriteTable};
pub use updates::{Update, Updates};
pub use watch::Watch;

/// A key with its value.
pub type Item = (Vec<u8>, Vec<u8>);

/// A key with the value that it has now; `None`: it was deleted.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

fn wrong_answer() -> MapError {
    QueryError::Answer(FormatError::new("it answers another question")).into()
}

fn bytes(bytes: impl Into<Vec<u8>>) -> ByteBuf {
    ByteBuf::from(bytes)
}

/// A range of a handle: its first key, and its group.
type OwnRange = (Vec<u8>, Handle<MapMachine>);

/// The place of the range that has a key.
fn range_of(ranges: &[OwnRange], key: &[u8]) -> usize {
    ranges.partition_point(|(first, _)| first.as_slice() <= key) - 1
}

/// A handle to the map: cheap to clone, usable from any thread and any executor, on every node.
#[derive(Clone, Debug)]
pub struct Map {
    /// They ascend, and the first begins with the smallest key of all.
    ranges: Vec<OwnRange>,
    queues: transaction::Queues,
    poller: transaction::Poller,
}

impl Map {
    /// The state machine of its groups: what an engine is started with.
    #[cfg(feature = "node")]
    pub fn machine(_group: raft::GroupId) -> node::ordered::Ordered<MapMachine> {
        MapMachine.into()
    }

    /// A map in one group.
    pub fn new(group: Group) -> Map {
        Map::spread([(Vec::new(), group)])
    }

    /// A map over several groups: each has the keys from its own first one up to that of the next. Name the same ranges in each program and for
    /// ever: keys move only after `Engine::grow_spread_map`. The range in front begins with the smallest key, whatever is said.
    ///
    /// # Panics
    /// Without any range.
    pub fn spread(ranges: impl IntoIterator<Item = (Vec<u8>, Group)>) -> Map {
        let mut ranges: Vec<_> =
            ranges.into_iter().map(|(first, group)| (first, Handle::new(group))).collect();
        ranges.sort_by(|(one, _), (other, _)| one.cmp(other));
        ranges.first_mut().expect("a map has at least one range").0.clear();
        Map { ranges, queues: Default::default(), poller: Default::default() }
    }

    /// The ranges that a call is planned by. Once a spread map grows, its first group stands for all.
    #[inline]
    fn ranges(&self) -> &[OwnRange] {
        let is_whole = self.ranges.len() == 1 || Router::has_grown(self.ranges[0].1.group());
        if is_whole { &self.ranges[..1] } else { &self.ranges }
    }

    fn place(&self, key: &[u8]) -> Result<&Handle<MapMachine>, MapError> {
        if key.len() > OWN_KEY_BYTES_MAX {
            return Err(MapError::KeyTooLong(key.len()));
        }
        Ok(self.group_of(key))
    }

    fn group_of(&self, key: &[u8]) -> &Handle<MapMachine> {
        &self.ranges[range_of(self.ranges(), key)].1
    }

    /// The group that stands for all keys, unless the map is spread. An idle client may have to ask whether it still is.
    fn whole(&self) -> impl Future<Output = Result<Handle<MapMachine>, MapError>> + Send + use<> {
        let (first, is_whole) = (self.ranges[0].1.clone(), self.ranges().len() == 1);
        async move {
            let is_whole = is_whole || Box::pin(Router::finds_growth(first.group())).await?;
            is_whole.then_some(first).ok_or(MapError::SeveralRanges)
        }
    }

    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Answer<Option<Vec<u8>>> {
        let key = key.as_ref();
        let asked = self.place(key).map(|group| group.query(&Question::Get(bytes(key))));
        Answer::new(async move {
            match asked?.await? {
                Found::Value(value) => Ok(value.map(ByteBuf::into_vec)),
                _ => Err(wrong_answer()),
            }
        })
    }

    /// The value of a key, and the revision of its last change. That is 0 for a missing key, and 1 for one that was put below
    /// feature level 3.
    pub fn get_with_revision(&self, key: impl AsRef<[u8]>) -> Answer<(Option<Vec<u8>>, u64)> {
        let asked = self.place(key.as_ref()).map(|group| group.query(&Question::Dated(bytes(key.as_ref()))));
        Answer::new(async move {
            match asked?.await? {
                Found::Dated(value, revision) => Ok((value.map(ByteBuf::into_vec), revision)),
                _ => Err(wrong_answer()),
            }
        })
    }

    /// Gives a key a value. If that keeps a [transaction](Map::transact) from committing, it waits for the
    /// transaction, for at most 10 s. The same holds for deletions, batches and loads.
    pub fn put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Answer<()> {
        self.change(Batch::new().put(key, value))
    }

    /// Deletes a key, if it is there.
    pub fn delete(&self, key: impl Into<Vec<u8>>) -> Answer<()> {
        self.change(Batch::new().delete(key))
    }

    fn change(&self, batch: Batch) -> Answer<()> {
        let done = self.send(&batch);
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
        let commit = Commit { required, changes: vec![(key, value.map(bytes))], clauses: Vec::new() };
        self.commit(Batch { commit, ..Batch::new() })
    }

    /// Makes all changes of a batch at one moment. False: something that it requires does not hold, and nothing has changed.
    pub fn commit(&self, batch: Batch) -> Answer<bool> {
        let done = self.send(&batch);
        Answer::new(async move { Ok(done.await?.1) })
    }

    /// Sends a batch. The answer is its revision, and whether its conditions hold.
    fn send(&self, batch: &Batch) -> impl Future<Output = Result<(u64, bool), MapError>> + Send + use<> {
        let sent = self.check(batch).and_then(|group| {
            transaction::check_outside(group.group())?;
            let delay = transaction::delay_of(group.group(), &batch.commit);
            let done = group.write(batch.id.as_deref(), &batch.commit);
            // A spread map has no transactions.
            if self.ranges().len() == 1 {
                self.poller.note_write(group);
            }
            Ok((delay, done))
        });
        let error = if batch.commit.needs_dating() { MapError::of_dated } else { MapError::from };
        // It is not sent after that, since later writes may have passed it. The next such batch is.
        let asking = matches!(sent, Err(MapError::SeveralRanges)).then(|| Box::pin(self.whole()));
        async move {
            OptionFuture::from(asking).await;
            let (delay, done) = sent?;
            let result = done.await;
            if let (Some(delay), Ok((_, true))) = (delay, &result) {
                delay.await;
            }
            result.map_err(error)
        }
    }

    /// [`Map::commit`], which answers the revision of the changes. `None`: nothing has changed.
    pub fn write(&self, mut batch: Batch) -> Answer<Option<u64>> {
        batch.commit.clauses.push(Clause::Dated);
        let done = self.send(&batch);
        Answer::new(async move { done.await.map(|(revision, holds)| holds.then_some(revision)) })
    }

    /// Bounds the history, from which watches catch up, to this many bytes of changes. With 0 there is none, and a watch ends with
    /// [`MapError::TooOld`] as soon as it would have to catch up. All replicas keep the bound, and so do backups.
    pub fn set_history(&self, bytes: u64) -> Answer<()> {
        let all = self.ranges().iter().map(|(_, group)| group.propose(&Commit::of(Clause::History(bytes))));
        let all = futures_util::future::try_join_all(all);
        Answer::new(async move { all.await.map(drop).map_err(MapError::of_dated) })
    }

    /// The group of a batch whose keys and values are within the limits.
    fn check(&self, Batch { commit, groups, .. }: &Batch) -> Result<&Handle<MapMachine>, MapError> {
        let dated = commit.clauses.iter().filter_map(|clause| match clause {
            Clause::Revision(key, _) => Some((key, &None)),
            _ => None,
        });
        let (ranges, mut found, key_bytes_max) = (self.ranges(), None, commit.key_bytes_max());
        for (key, value) in commit
            .required
            .iter()
            .filter(|(key, _)| key != LOCKS)
            .chain(&commit.changes)
            .map(|(key, value)| (key, value))
            .chain(dated)
        {
            let range = range_of(ranges, key);
            match value {
                Some(value) if value.len() > VALUE_BYTES_MAX => {
                    return Err(MapError::ValueTooLong(value.len()));
                }
                _ if key.len() > key_bytes_max => return Err(MapError::KeyTooLong(key.len())),
                _ if *found.get_or_insert(range) != range => return Err(MapError::SeveralRanges),
                _ => {}
            }
        }
        let group = &self.ranges[found.unwrap_or(0)].1;
        if groups.iter().all(|id| *id == group.group().id()) || Router::has_grown(group.group()) {
            Ok(group)
        } else {
            Err(MapError::SeveralRanges)
        }
    }

    /// The first keys of a range with their values, ascending, at most `limit`. The next page begins behind the last key:
    /// `(Bound::Excluded(last), Bound::Unbounded)`.
    ///
    /// A [`Prefix`](crate::Prefix) is a range, too. A page of more than 8 MiB is read in parts, each of one moment.
    /// A [snapshot](Map::snapshot) gives any number of pages of one moment.
    pub fn page(&self, range: impl KeyRange, limit: usize) -> Answer<Vec<Item>> {
        self.walk(&range, false, limit)
    }

    /// The last keys of a range, descending.
    pub fn page_back(&self, range: impl KeyRange, limit: usize) -> Answer<Vec<Item>> {
        self.walk(&range, true, limit)
    }

    fn walk(&self, range: &impl KeyRange, descending: bool, limit: usize) -> Answer<Vec<Item>> {
        let ((from, to), all) = (range.ends(), self.ranges());
        let place = |end, open| match end {
            Bound::Included(key) | Bound::Excluded(key) => range_of(all, key),
            Bound::Unbounded => open,
        };
        let ranges = all.get(place(from, 0)..=place(to, all.len() - 1)).unwrap_or_default();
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
        let (queues, poller) = (self.queues.clone(), self.poller.clone());
        Answer::new(async move {
            let mut page = Vec::new();
            while let Some(answer) = asked.take() {
                let more = match answer.await {
                    Ok(Found::Page(more)) => more,
                    Err(QueryError::SeveralRanges) => {
                        let map = Map {
                            ranges: Vec::from_iter(groups.pop().map(|own| (Vec::new(), own))),
                            queues,
                            poller,
                        };
                        page.extend(map.page_over_ranges(ends.into(), descending, limit - page.len()).await?);
                        break;
                    }
                    other => return Err(other.map_or_else(MapError::from, |_| wrong_answer())),
                };
                page.extend(more.items());
                groups.pop_if(|_| !more.is_full());
                // Once a spread map grows, each of its groups answers for all keys.
                if let Some((last, _)) = page.last().filter(|_| !groups.is_empty()) {
                    ends[usize::from(descending)] = Bound::Excluded(bytes(last.clone()));
                }
                if page.len() < limit {
                    asked =
                        groups.last().map(|group| group.query(&question(ends.clone(), limit - page.len())));
                }
            }
            Ok(page)
        })
    }

    /// The entry of the last change in the range that has `key`. [`Watch::changes`] behind it misses nothing that later reads do not see.
    pub fn last_entry(&self, key: impl AsRef<[u8]>) -> Answer<u64> {
        let group = self.group_of(key.as_ref()).clone();
        let asked = group.query(&Question::LastEntry);
        Answer::new(async move {
            match asked.await {
                Ok(Found::LastEntry(index)) => Ok(index),
                Err(QueryError::SeveralRanges) => spanning::revision(&group).await,
                other => Err(other.map_or_else(MapError::from, |_| wrong_answer())),
            }
        })
    }

    /// The present revision. A watch after it misses nothing that later reads do not see.
    pub fn revision(&self) -> Answer<u64> {
        self.revision_beside("")
    }

    /// [`Map::revision`] of the range that has `key`, in a map that is spread.
    pub fn revision_beside(&self, key: impl AsRef<[u8]>) -> Answer<u64> {
        let group = self.group_of(key.as_ref()).clone();
        let asked = group.revision();
        Answer::new(async move {
            match asked.await {
                Err(QueryError::SeveralRanges) => spanning::revision(&group).await,
                revision => Ok(revision?),
            }
        })
    }
}

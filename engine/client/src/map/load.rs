//! Bulk loads: batches, of which only a few are under way at a time.

use std::collections::{HashSet, VecDeque};
use std::pin::pin;

use futures_util::future::{Either, join_all, select};
use futures_util::{FutureExt, Stream, StreamExt, TryFutureExt, stream};
use machine::VALUE_BYTES_MAX;

use super::command::Commit;
use super::{Answer, Batch, Item, Map, MapError, Router, range_of};
use crate::error::ProposeError;

/// A batch ends with this many keys or bytes. That is about a millisecond of its group's time.
const BATCH_KEYS: usize = 1024;
const BATCH_BYTES: usize = 256 << 10;
/// The most batches under way.
const WINDOW: usize = 16;
/// A batch that finds no leader, or a busy one, is sent this often.
const SENDINGS_MAX: u32 = 8;

/// Why a bulk load has ended early.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the load has ended after {loaded} items: {cause}")]
#[non_exhaustive]
pub struct LoadError {
    /// This many of the first items are stored. Some of the next may be too, and loading them again does no harm.
    pub loaded: u64,
    /// The error of the next item or batch.
    pub cause: MapError,
}

impl From<LoadError> for MapError {
    fn from(error: LoadError) -> MapError {
        error.cause
    }
}

impl Map {
    /// Puts any number of keys as fast as the map takes them, and returns their number. It is not atomic. It takes the next items
    /// only as earlier ones are stored, so it needs little memory.
    ///
    /// # Errors
    /// [`LoadError`].
    pub async fn load<K: Into<Vec<u8>>, V: Into<Vec<u8>>>(
        &self,
        items: impl IntoIterator<Item = (K, V)>,
    ) -> Result<u64, LoadError> {
        self.load_stream(stream::iter(items)).await
    }

    /// [`Map::load`] from a stream. Whenever that makes it wait, it sends what it has.
    ///
    /// # Errors
    /// [`LoadError`].
    pub async fn load_stream<K: Into<Vec<u8>>, V: Into<Vec<u8>>>(
        &self,
        items: impl Stream<Item = (K, V)>,
    ) -> Result<u64, LoadError> {
        self.load_items(items.map(|(key, value)| Ok((key.into(), value.into())))).await
    }

    /// Sends a sorted batch. Each range gets its keys as a batch of its own, since no load is atomic.
    fn send_apart(&self, batch: &Batch) -> Answer<()> {
        let (ranges, routes) = (self.ranges(), Router::of(self.ranges[0].1.group()).map(Router::routes));
        if ranges.len() == 1 && routes.is_none() {
            return Answer::new(self.send(batch).map_ok(drop));
        }
        let place = |key: &[u8]| (range_of(ranges, key), routes.as_ref().map(|routes| routes.of(key)));
        let parts = batch.commit.changes.chunk_by(|(one, _), (next, _)| place(one) == place(next));
        let commit = |changes: &[_]| Commit { changes: changes.to_vec(), ..Commit::default() };
        let all =
            join_all(parts.map(|changes| self.send(&Batch { commit: commit(changes), ..Batch::new() })));
        Answer::new(async move { all.await.into_iter().try_for_each(|answer| answer.map(drop)) })
    }

    pub(super) async fn load_items(
        &self,
        items: impl Stream<Item = Result<Item, MapError>>,
    ) -> Result<u64, LoadError> {
        let mut load =
            Load { map: self, batch: Batch::new(), bytes: 0, under_way: VecDeque::new(), loaded: 0 };
        load.run(items).await.map(|()| load.loaded).map_err(|cause| LoadError { loaded: load.loaded, cause })
    }
}

struct Load<'m> {
    map: &'m Map,
    /// The batch in the making, and its size.
    batch: Batch,
    bytes: usize,
    under_way: VecDeque<(Answer<()>, Batch)>,
    loaded: u64,
}

impl Load<'_> {
    async fn run(&mut self, items: impl Stream<Item = Result<Item, MapError>>) -> Result<(), MapError> {
        let mut items = pin!(items);
        let result = loop {
            let item = match items.next().now_or_never() {
                Some(item) => item,
                None => {
                    self.send(WINDOW).await?;
                    self.await_item(&mut items).await?
                }
            };
            let (key, value) =
                match item.map(|item| item.and_then(|item| self.map.place(&item.0).map(|_| item))) {
                    Some(Ok((_, value))) if value.len() > VALUE_BYTES_MAX => {
                        break Err(MapError::ValueTooLong(value.len()));
                    }
                    Some(Ok(item)) => item,
                    Some(Err(error)) => break Err(error),
                    None => break Ok(()),
                };
            if self.bytes >= BATCH_BYTES || self.batch.commit.changes.len() >= BATCH_KEYS {
                self.send((WINDOW * 2 * BATCH_BYTES / self.bytes.max(1)).clamp(1, WINDOW)).await?;
            }
            self.bytes += key.len() + value.len();
            self.batch.commit.changes.push((key.into(), Some(value.into())));
        };
        self.send(0).await.and(result)
    }

    /// Waits for the next item, and meanwhile deals with the answers that come.
    async fn await_item<T>(
        &mut self,
        items: &mut (impl Stream<Item = T> + Unpin),
    ) -> Result<Option<T>, MapError> {
        while let Some((oldest, _)) = self.under_way.front_mut() {
            let answer = match select(&mut *oldest, items.next()).await {
                Either::Left((answer, _)) => answer,
                Either::Right((item, _)) => return Ok(item),
            };
            *oldest = Answer::new(std::future::ready(answer));
            self.send(self.under_way.len() - 1).await?;
        }
        Ok(items.next().await)
    }

    /// Sends the batch in the making, and waits until at most `window` are under way.
    async fn send(&mut self, window: usize) -> Result<(), MapError> {
        let mut batch = std::mem::take(&mut self.batch);
        if !batch.commit.changes.is_empty() {
            // Each replica would have to sort them otherwise.
            batch.commit.changes.sort_by(|(one, _), (other, _)| one.cmp(other));
            self.under_way.push_back((self.map.send_apart(&batch), batch));
            self.bytes = 0;
        }
        while self.under_way.len() > window
            && let Some((answer, _)) = self.under_way.front_mut()
        {
            let answer = answer.await;
            let done = if answer.is_ok() { 1 } else { self.under_way.len() };
            let items: usize =
                self.under_way.range(..done).map(|(_, batch)| batch.commit.changes.len()).sum();
            match answer {
                Ok(()) => drop(self.under_way.pop_front()),
                Err(error) => self.recover(error).await?,
            }
            self.loaded += items as u64;
        }
        Ok(())
    }

    /// Stores all batches under way after the first has failed with `error`, if that may pass.
    async fn recover(&mut self, mut error: MapError) -> Result<(), MapError> {
        let (mut left, mut later_keys) = (Vec::new(), HashSet::new());
        while let Some((answer, mut batch)) = self.under_way.pop_back() {
            let is_stored = !self.under_way.is_empty() && answer.await.is_ok();
            // A later batch may be stored already, and an older value must not follow it.
            batch.commit.changes.retain(|(key, _)| !later_keys.contains(key));
            later_keys.extend(batch.commit.changes.iter().map(|(key, _)| key.clone()));
            left.extend((!is_stored && !batch.commit.changes.is_empty()).then_some(batch));
        }
        for _ in 1..SENDINGS_MAX {
            if !matches!(error, MapError::Write(ProposeError::Unavailable | ProposeError::Overloaded)) {
                break;
            }
            self.map.ranges[0].1.group().tasks().back_off().await;
            let answers = Vec::from_iter(left.iter().map(|batch| self.map.send_apart(batch)));
            let answers = join_all(answers).await;
            let mut has_failed = answers.iter().map(Result::is_err);
            left.retain(|_| has_failed.next() == Some(true));
            let Some(next) = answers.into_iter().find_map(Result::err) else { return Ok(()) };
            error = next;
        }
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use machine::call::completion::{Completion, completion};
    use machine::call::{CallAnswer, Outcome};
    use raft::GroupId;

    use super::*;
    use crate::link::feed::Subscription;
    use crate::link::{Link, Sending};
    use crate::map::MapMachine;
    use crate::{Group, Test, wait};

    /// Refuses the first write, and passes the others on to a group.
    struct BusyOnce(Group, AtomicBool);

    impl Link for BusyOnce {
        fn call(&self, request: Sending) -> Completion<CallAnswer> {
            let (caller, answer) = completion();
            caller.complete(match self.1.swap(true, Relaxed) {
                true => (Outcome::Done, self.0.propose_blocking(request.bytes).unwrap()),
                false => (Outcome::Busy, Vec::new()),
            });
            answer
        }

        fn subscribe(&self, _: GroupId, prefix: &[u8]) -> Subscription {
            self.0.subscribe(prefix)
        }
    }

    #[test]
    fn a_refused_batch_puts_no_older_value_behind_a_later_one() {
        let test = Test::new(MapMachine);
        let busy = Map::new(Group::new(GroupId(1), Arc::new(BusyOnce(test.group(), false.into()))));
        let others = (0..BATCH_KEYS).map(|number| (number.to_string(), ""));
        let items = [("key".to_owned(), "old")].into_iter().chain(others).chain([("key".to_owned(), "new")]);
        assert_eq!(wait(busy.load(items)), Ok(BATCH_KEYS as u64 + 2));
        let map = Map::new(test.group());
        assert_eq!(map.page("".., 9999).wait().unwrap().len(), BATCH_KEYS + 1);
        map.put("key", "last").wait().unwrap();
        let mut watch = map.watch("key", 0);
        let values = [(); 2].map(|()| wait(watch.recv()).unwrap().changes.remove(0).1);
        assert_eq!(values, [Some("new".into()), Some("last".into())]);
    }
}

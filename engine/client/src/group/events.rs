//! A watch as a stream. Its node pushes changes as it applies them. After a gap, the watch catches up from the group's history.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use futures_util::stream::{self, BoxStream, Peekable, Stream, StreamExt};
use machine::call::changes::Written;
use machine::{FormatError, KEY_BYTES_MAX, Machine};

use super::handle::Handle;
use crate::error::{QueryError, WatchError};
use crate::link::feed::{Note, Subscription};
use crate::link::lock;
use crate::link::tasks::Tasks;

/// What one entry has changed under the prefix of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The entry's revision. Another watch can go on after it. If the prefix spans ranges of a growing map, it is the revision up to
    /// which all of them have given their changes, and a watch that goes on after it can repeat some.
    pub revision: u64,
    /// The ranges that were deleted first, each from a key up to and without another. `None`: all keys that follow. The watch of a map has none.
    pub cleared: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// Keys in their order, each with the value that the entry gave it. `None`: it is deleted.
    pub changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Event {
    pub(crate) fn decode(revision: u64, changes: &[u8]) -> Event {
        let mut event = Event { revision, ..Event::default() };
        for change in Written::decode_all(changes) {
            match change {
                Written::Key(key, value) => event.changes.push((key.to_vec(), value.map(<[u8]>::to_vec))),
                Written::Cleared(start, end) => event.cleared.push((start.to_vec(), end.map(<[u8]>::to_vec))),
            }
        }
        event
    }
}

/// Every change under a prefix, once and in order, as a `Stream`. It waits through changes of leader and times without a quorum,
/// and ends after its first error.
pub struct Events {
    stream: Eager<Result<Event, WatchError>>,
    ended: Option<WatchError>,
}

/// The stream of a watch. Until the program reads it, a background task looks for its first event, so that the history does not
/// move past it.
pub(crate) struct Eager<T>(Arc<Mutex<Reading<T>>>);

struct Reading<T> {
    stream: Peekable<BoxStream<'static, T>>,
    has_reader: bool,
}

impl<T: Send + 'static> Eager<T> {
    pub(crate) fn new(stream: BoxStream<'static, T>, tasks: &Tasks) -> Eager<T> {
        let reading = Arc::new(Mutex::new(Reading { stream: stream.peekable(), has_reader: false }));
        let shared = Arc::downgrade(&reading);
        tasks.spawn(std::future::poll_fn(move |context| {
            let Some(shared) = shared.upgrade() else { return Poll::Ready(()) };
            let Reading { stream, has_reader: false } = &mut *lock(&shared) else { return Poll::Ready(()) };
            Pin::new(stream).poll_peek(context).map(drop)
        }));
        Eager(reading)
    }
}

impl<T> Stream for Eager<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut reading = lock(&self.0);
        reading.has_reader = true;
        reading.stream.poll_next_unpin(context)
    }
}

impl<T> std::fmt::Debug for Eager<T> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Eager")
    }
}

impl Events {
    pub(super) fn new<M: Machine>(handle: Handle<M>, prefix: Vec<u8>, seen: u64) -> Events {
        let (tasks, watcher) = (handle.group().tasks(), Watcher::new(handle, prefix, seen));
        let stream = stream::unfold(watcher, async |mut watcher| Some((watcher.next().await, watcher)));
        Events { stream: Eager::new(stream.boxed(), &tasks), ended: None }
    }

    /// The next event. A future that is dropped loses none.
    ///
    /// # Errors
    /// [`WatchError`], now and in every later call.
    pub async fn recv(&mut self) -> Result<Event, WatchError> {
        self.next()
            .await
            .unwrap_or_else(|| Err(self.ended.clone().expect("the stream ends only after an error")))
    }
}

impl Stream for Events {
    type Item = Result<Event, WatchError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.ended.is_some() {
            return Poll::Ready(None);
        }
        let next = ready!(self.stream.poll_next_unpin(context));
        self.ended = next.as_ref().and_then(|next| next.as_ref().err().cloned());
        Poll::Ready(next)
    }
}

impl std::fmt::Debug for Events {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Events").field("ended", &self.ended).finish_non_exhaustive()
    }
}

/// The watch of one group.
pub(crate) struct Watcher<M> {
    handle: Handle<M>,
    prefix: Vec<u8>,
    notes: Subscription,
    /// The revision after which it has begun. The first note is a gap, so a leader checks it before any
    /// event.
    after: u64,
    /// All changes up to this revision are given out, or `ready`.
    seen: u64,
    /// The notes cover the changes after this revision, and the history is asked for those before.
    goal: u64,
    ready: VecDeque<(u64, Vec<u8>)>,
}

impl<M: Machine> Watcher<M> {
    pub(crate) fn new(handle: Handle<M>, mut prefix: Vec<u8>, after: u64) -> Watcher<M> {
        prefix.truncate(KEY_BYTES_MAX + 1);
        let notes = handle.group().subscribe(&prefix);
        Watcher {
            handle,
            prefix,
            notes,
            after,
            seen: after.min(u64::MAX - 1),
            goal: 0,
            ready: VecDeque::new(),
        }
    }

    /// After an error: the revision up to which it has given out all changes.
    pub(crate) fn seen(&self) -> u64 {
        self.seen
    }

    pub(crate) async fn next(&mut self) -> Result<Event, WatchError> {
        if !M::WATCHED.is_some_and(|all| self.prefix.starts_with(all) || all.starts_with(&self.prefix)) {
            return Err(
                QueryError::NotKnown(FormatError::new("Machine::WATCHED leaves out this prefix")).into()
            );
        }
        loop {
            if let Some((revision, changes)) = self.ready.pop_front() {
                return Ok(Event::decode(revision, &changes));
            }
            if self.seen < self.goal {
                self.catch_up().await?;
                continue;
            }
            match self.notes.next().await {
                Note::Changes(revision, changes) if revision > self.seen => {
                    self.seen = revision;
                    return Ok(Event::decode(revision, &changes));
                }
                Note::Changes(..) => {}
                Note::Gap(covered) => (self.seen, self.goal) = (self.seen.max(covered), u64::MAX),
                Note::End(error) => return Err(error),
            }
        }
    }

    async fn catch_up(&mut self) -> Result<(), WatchError> {
        match self.handle.history(&self.prefix, self.seen).await {
            Ok((present, _)) if present < self.after => return Err(WatchError::StillToCome { present }),
            Ok((_, page)) if self.seen < page.forgotten => {
                return Err(WatchError::TooOld { from: page.forgotten });
            }
            Ok((revision, page)) => {
                (self.goal, self.seen) = (self.goal.min(revision), self.seen.max(page.reaches));
                self.ready = page.entries.into();
            }
            Err(error) if error.is_retryable() => self.handle.group().tasks().back_off().await,
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

//! The watch of a map: every change as a stream, or the keys that have changed since the last look.

use std::collections::HashSet;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use futures_util::{Stream, StreamExt, TryFutureExt};
use machine::{Marks, Prefix};

use super::keys::{own, span_of};
use super::machine::{Found, Question};
use super::ranges::following::{Followed, follow};
use super::{Answer, Change, Map, MapError, MapMachine, Router, bytes, wrong_answer};
use crate::error::{QueryError, WatchError};
use crate::group::{Eager, Event, Handle};
use crate::link::feed::Note;
use crate::link::lock;

/// The changes of a map under a prefix, as they come. As a `Stream` it is like [`Events`](crate::Events).
#[derive(Debug)]
pub struct Watch {
    group: Result<Handle<MapMachine>, MapError>,
    prefix: Vec<u8>,
    seen: Arc<Seen>,
    /// The stream. [`Watch::changes`] drops it.
    events: Option<Eager<Followed>>,
    /// The stream has given the error in `group`.
    has_ended: bool,
    /// Its prefix spans ranges of a spread map, so it serves only if that has begun to grow.
    is_parted: bool,
}

/// How far a watch has given out the changes.
#[derive(Debug)]
struct Seen {
    /// All up to this revision.
    revision: AtomicU64,
    /// The revision after which the watch has begun, until [`Watch::changes`] has seen the map reach it. Then
    /// 0.
    unchecked: AtomicU64,
    /// Once a growing map has split: those of each key up to its own.
    marks: Mutex<Marks>,
    /// The stream of [`Watch::changes`] in such a map. A new one for each call would let the quickest range win every time.
    of_ranges: Mutex<Option<Eager<Followed>>>,
}

impl Seen {
    fn follow(&self, group: &Handle<MapMachine>, prefix: &[u8], is_parted: bool) -> Eager<Followed> {
        let (after, marks) = (self.revision.load(Ordering::Relaxed), lock(&self.marks).clone());
        if !is_parted {
            return follow(group, prefix, after, &marks);
        }
        let (tasks, group, prefix) = (group.group().tasks(), group.clone(), prefix.to_vec());
        let events = async move {
            let grows = loop {
                match Router::finds_growth(group.group()).await {
                    Err(error) if error.is_retryable() => group.group().tasks().back_off().await,
                    found => break found?,
                }
            };
            grows
                .then(|| follow(&group, &prefix, after, &marks))
                .ok_or(WatchError::Read(QueryError::SeveralRanges))
        };
        Eager::new(events.try_flatten_stream().boxed(), &tasks)
    }

    /// Refuses a first revision that is still to come. The stream of a map that has split checks that itself.
    async fn check_reached(&self, group: &Handle<MapMachine>) -> Result<(), MapError> {
        let after @ 1.. = self.unchecked.load(Ordering::Relaxed) else { return Ok(()) };
        match group.revision().await {
            Ok(present) if present < after => return Err(MapError::StillToCome { present }),
            Ok(_) | Err(QueryError::SeveralRanges | QueryError::Level(_)) => {}
            Err(error) => return Err(error.into()),
        }
        self.unchecked.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Takes the next item of such a stream.
    fn note(&self, prefix: &[u8], next: Option<Followed>) -> Result<Event, MapError> {
        let (event, marks) = match next.expect("it is not polled after its error") {
            Err(WatchError::Read(QueryError::SeveralRanges)) => return Err(MapError::SeveralRanges),
            next => next?,
        };
        let (mut event, keys) = (of_program(event)?, || span_of(&Prefix::new(own(prefix))));
        // Programs go on from an event's revision, so it must not pass the changes that other ranges have still to give.
        event.revision = marks.as_ref().map_or(event.revision, |marks| marks.lowest_in(&keys()));
        self.revision.store(event.revision, Ordering::Relaxed);
        marks.into_iter().for_each(|marks| *lock(&self.marks) = marks);
        Ok(event)
    }
}

impl Map {
    /// Watches the keys with a prefix after a [revision](Map::revision); 0: from the beginning. A revision
    /// that is still to come gives [`MapError::StillToCome`]. In a map that is spread and does not grow, the
    /// prefix must lie within one range.
    pub fn watch(&self, prefix: impl Into<Vec<u8>>, after: u64) -> Watch {
        let prefix = prefix.into();
        // A range that begins within the prefix parts its keys.
        let is_parted =
            self.ranges().iter().any(|(first, _)| first.len() > prefix.len() && first.starts_with(&prefix));
        let group = if is_parted { Ok(self.ranges[0].1.clone()) } else { self.place(&prefix).cloned() };
        let seen = Arc::new(Seen {
            revision: after.into(),
            unchecked: after.into(),
            marks: Mutex::default(),
            of_ranges: Mutex::default(),
        });
        let events = group.as_ref().ok().map(|group| seen.follow(group, &prefix, is_parted));
        Watch { group, prefix, seen, events, has_ended: false, is_parted }
    }
}

impl Watch {
    /// The next event of the stream. A future that is dropped loses none.
    ///
    /// # Errors
    /// [`MapError`], now and in every later call.
    pub async fn recv(&mut self) -> Result<Event, MapError> {
        std::future::poll_fn(|context| self.poll_event(context)).await
    }

    /// The next changes, at least one: each key once, with the value that it has by now, or none if it is deleted. Unlike the
    /// stream, this works below feature level 3.
    ///
    /// An answer that is dropped loses nothing: the next one has its changes, too.
    pub fn changes(&mut self) -> Answer<Vec<Change>> {
        self.events = None;
        let (group, prefix, seen) = (self.group.clone(), self.prefix.clone(), Arc::clone(&self.seen));
        let is_parted = self.is_parted;
        Answer::new(async move {
            let group = group?;
            if is_parted && !Router::finds_growth(group.group()).await? {
                return Err(MapError::SeveralRanges);
            }
            seen.check_reached(&group).await?;
            match next_changes(&group, &prefix, &seen.revision).await {
                Err(MapError::Read(QueryError::SeveralRanges)) => {
                    let next = std::future::poll_fn(|context| {
                        let mut events = lock(&seen.of_ranges);
                        let next = ready!(
                            events
                                .get_or_insert_with(|| seen.follow(&group, &prefix, false))
                                .poll_next_unpin(context)
                        );
                        Poll::Ready(seen.note(&prefix, next).inspect_err(|_| *events = None))
                    });
                    Ok(next.await?.changes)
                }
                changes => changes,
            }
        })
    }

    /// The revision up to which all changes were given out: where another watch can go on.
    pub fn seen(&self) -> u64 {
        self.seen.revision.load(Ordering::Relaxed)
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Result<Event, MapError>> {
        let group = self.group.as_ref().map_err(MapError::clone)?;
        let begin = || {
            lock(&self.seen.of_ranges)
                .take()
                .unwrap_or_else(|| self.seen.follow(group, &self.prefix, self.is_parted))
        };
        let next = ready!(self.events.get_or_insert_with(begin).poll_next_unpin(context));
        let next = self.seen.note(&self.prefix, next).inspect_err(|error| self.group = Err(error.clone()));
        Poll::Ready(next)
    }
}

impl Stream for Watch {
    type Item = Result<Event, MapError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.poll_event(context));
        Poll::Ready((!std::mem::replace(&mut self.has_ended, next.is_err())).then_some(next))
    }
}

/// Takes the machine's prefix off the keys of an event. Released programs expect no deleted range, so they must read anew.
fn of_program(mut event: Event) -> Result<Event, MapError> {
    event.changes.iter_mut().for_each(|(key, _)| drop(key.drain(..key.len().min(1))));
    if event.cleared.is_empty() { Ok(event) } else { Err(MapError::TooOld { from: event.revision }) }
}

async fn next_changes(
    group: &Handle<MapMachine>,
    prefix: &[u8],
    seen: &AtomicU64,
) -> Result<Vec<Change>, MapError> {
    let notes = group.group().subscribe(&own(prefix));
    loop {
        match notes.next().await {
            Note::Changes(revision, changes) if seen.load(Ordering::Relaxed) < revision => {
                let event = of_program(Event::decode(revision, &changes))?;
                if seen.fetch_max(revision, Ordering::Relaxed) < revision {
                    return Ok(event.changes);
                }
            }
            Note::Changes(..) => {}
            Note::Gap(covered) => {
                seen.fetch_max(covered, Ordering::Relaxed);
                let changes = changes_so_far(group, prefix, seen).await?;
                if !changes.is_empty() {
                    return Ok(changes);
                }
            }
            Note::End(error) => return Err(error.into()),
        }
    }
}

/// Asks the group for the next changes. Without any, `seen` has reached the last entry before the call.
async fn changes_so_far(
    group: &Handle<MapMachine>,
    prefix: &[u8],
    seen: &AtomicU64,
) -> Result<Vec<Change>, MapError> {
    let last = group.query(&Question::LastEntry);
    let mut from = (seen.load(Ordering::Relaxed).saturating_add(1), 0);
    let Found::LastEntry(last) = last.await? else { return Err(wrong_answer()) };
    let (mut changes, mut known) = (Vec::new(), HashSet::new());
    // A batch is given out whole.
    while from.1 > 0 || changes.is_empty() && from.0 <= last {
        let (more, next) = match group.query(&Question::Changes(bytes(prefix), from)).await? {
            Found::Changes(more, next) => (more, next),
            Found::TooOld(from) => return Err(MapError::TooOld { from }),
            _ => return Err(wrong_answer()),
        };
        let more = more.into_iter().filter(|(key, _)| known.insert(key.clone()));
        changes.extend(more.map(|(key, value)| (key.into_vec(), value.map(serde_bytes::ByteBuf::into_vec))));
        if next.1 == 0 {
            seen.store(next.0 - 1, Ordering::Relaxed);
        }
        if std::mem::replace(&mut from, next) == next {
            break;
        }
    }
    Ok(changes)
}

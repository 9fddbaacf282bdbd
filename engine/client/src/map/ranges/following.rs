//! The changes under a prefix of a map, through all splits and merges.
//!
//! Each piece of the prefix has a *follower* at its range. When that range changes, new followers take the keys over where it has stopped.

use std::collections::VecDeque;

use futures_util::stream::{self, AbortHandle, BoxStream, FuturesUnordered, SelectAll, StreamExt};
use machine::call::changes::{RangePage, unseen, within};
use machine::call::{reply, request};
use machine::{FormatError, Marks, Prefix, Span};

use super::Router;
use super::routes::Route;
use crate::error::{QueryError, WatchError};
use crate::group::{Eager, Event, Handle, Watcher, no_answer};
use crate::link::Link;
use crate::link::feed::{Note, Subscription};
use crate::map::keys::{DATA, own, span_of, span_under};
use crate::map::machine::MapMachine;

/// An event with the machine's keys. Once the map has split, the revisions that its watcher has then seen come with it.
pub(in crate::map) type Followed = Result<(Event, Option<Marks>), WatchError>;

/// The events under a program's prefix after a revision, and after the `marks` of a moment of several ranges.
pub(in crate::map) fn follow(
    map: &Handle<MapMachine>,
    prefix: &[u8],
    after: u64,
    marks: &Marks,
) -> Eager<Followed> {
    let (map, prefix, tasks, mut marks) = (map.clone(), prefix.to_vec(), map.group().tasks(), marks.clone());
    let whole = marks.is_zero().then(|| Watcher::new(map.clone(), own(&prefix), after));
    marks.raise(&Span::ALL, after);
    let state = (whole, None::<Followers>, map, prefix, after, marks);
    let events = stream::unfold(state, async |(mut whole, mut ranges, map, prefix, after, mut marks)| {
        let next = loop {
            match (&mut whole, &mut ranges, map.group().link_as::<Router>()) {
                (Some(watcher), ..) => match watcher.next().await {
                    Err(WatchError::Read(QueryError::SeveralRanges)) => {
                        marks.raise(&Span::ALL, watcher.seen())
                    }
                    // The home has answered for the keys of locks, and the revision may be that of another
                    // range.
                    Err(WatchError::StillToCome { .. }) if Router::has_grown(map.group()) => {}
                    next => break next.map(|event| (event, None)),
                },
                (_, Some(followers), _) => break followers.next().await,
                (_, _, Some(router)) => {
                    ranges = Some(Followers::new(router.clone(), &prefix, std::mem::take(&mut marks)));
                    if let Err(error) = check_reached(router, &prefix, after).await {
                        break Err(error);
                    }
                }
                (_, _, None) => break Err(WatchError::OtherCluster),
            }
            whole = None;
        };
        Some((next, (whole, ranges, map, prefix, after, marks)))
    });
    Eager::new(events.boxed(), &tasks)
}

/// Refuses a revision that no range has reached. An idle range lags behind the revisions of the others.
async fn check_reached(router: &Router, prefix: &[u8], revision: u64) -> Result<(), WatchError> {
    loop {
        match highest_revision(router, prefix, revision).await {
            Ok(present) if present < revision => return Err(WatchError::StillToCome { present }),
            Ok(_) => return Ok(()),
            Err(error) if error.is_retryable() => router.tasks().back_off().await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// The highest revision of all ranges, or the first one that is `enough`. The range of `key` is asked first.
async fn highest_revision(router: &Router, key: &[u8], enough: u64) -> Result<u64, QueryError> {
    let (routes, mut highest, mut failure) = (router.routes(), 0_u64, None);
    let ask = |route: Route| {
        let (router, query) = (router.clone(), request::history::<MapMachine>(b"", u64::MAX));
        async move {
            match router.ask_for_bytes(Ok(route), query).await? {
                Some(answer) => Ok(reply::open(&answer).map_err(no_answer)?.0),
                None => router.await_change(route).await.and(Err(QueryError::Unavailable)),
            }
        }
    };
    let own = routes.of(key);
    for round in [vec![own], Vec::from_iter(routes.all().filter(|route| *route != own))] {
        let mut answers = FuturesUnordered::from_iter(round.into_iter().map(&ask));
        while highest < enough
            && let Some(answer) = answers.next().await
        {
            answer.map_or_else(|error| failure = Some(error), |revision| highest = highest.max(revision));
        }
    }
    failure.filter(|_| highest < enough).map_or(Ok(highest), Err)
}

/// What a follower has found.
enum Step {
    /// These keys of the machine have had no further changes up to this revision.
    Reached(Span, u64, Vec<u8>),
    /// The range of these keys of the program has changed.
    Outdated(Span),
    Failed(WatchError),
}

struct Followers {
    router: Router,
    prefix: Vec<u8>,
    /// What the watcher has been given.
    seen: Marks,
    steps: SelectAll<BoxStream<'static, Step>>,
    /// The program's keys of each follower.
    all: Vec<(Span, Route, AbortHandle)>,
}

impl Followers {
    fn new(router: Router, prefix: &[u8], seen: Marks) -> Followers {
        let mut followers =
            Followers { router, prefix: own(prefix), seen, steps: SelectAll::new(), all: Vec::new() };
        followers.cover(&span_of(&Prefix::new(prefix)));
        followers
    }

    /// Starts followers for some keys. Each takes over those of its neighbours in the same range.
    fn cover(&mut self, keys: &Span) {
        for (mut keys, route) in self.router.routes().pieces(keys) {
            let touches = |one: &Span, other: &Span| one.end.as_ref() == Some(&other.start);
            while let Some(place) = self
                .all
                .iter()
                .position(|(own, at, _)| *at == route && (touches(own, &keys) || touches(&keys, own)))
            {
                let (own, _, follower) = self.all.swap_remove(place);
                follower.abort();
                keys = keys.hull(own);
            }
            let (router, stored) = (self.router.clone(), span_under(DATA, &keys));
            let (notes, seen) = (router.subscribe(route.group(), &self.prefix), self.seen.clipped(&stored));
            let follower = Follower {
                router,
                route,
                keys: keys.clone(),
                stored,
                notes,
                seen,
                goal: 0,
                ready: VecDeque::new(),
            };
            let steps =
                stream::unfold(follower, async |mut follower| Some((follower.next().await, follower)));
            let (steps, handle) = stream::abortable(steps);
            self.steps.push(steps.boxed());
            self.all.push((keys, route, handle));
        }
    }

    async fn next(&mut self) -> Followed {
        loop {
            match self.steps.next().await {
                Some(Step::Reached(keys, revision, changes)) => {
                    self.seen.raise(&keys, revision);
                    if !changes.is_empty() {
                        return Ok((Event::decode(revision, &changes), Some(self.seen.clone())));
                    }
                }
                Some(Step::Outdated(keys)) => {
                    self.all
                        .extract_if(.., |(own, ..)| *own == keys)
                        .for_each(|(.., follower)| follower.abort());
                    self.cover(&keys);
                }
                Some(Step::Failed(error)) => return Err(error),
                None => std::future::pending().await, // no key is as long as the prefix
            }
        }
    }
}

struct Follower {
    router: Router,
    route: Route,
    /// The program's keys, and the same as the machine has them.
    keys: Span,
    stored: Span,
    notes: Subscription,
    /// All changes up to these revisions are given out, or `ready`.
    seen: Marks,
    /// The notes cover the changes after this revision, and the history is asked for those before.
    goal: u64,
    ready: VecDeque<Step>,
}

impl Follower {
    async fn next(&mut self) -> Step {
        loop {
            if let Some(step) = self.ready.pop_front() {
                return step;
            }
            if self.seen.lowest_in(&self.stored) < self.goal {
                match self.catch_up().await {
                    Err(WatchError::Read(error)) if error.is_retryable() => {
                        self.router.tasks().back_off().await
                    }
                    Err(error) => return Step::Failed(error),
                    Ok(()) => {}
                }
                continue;
            }
            match self.notes.next().await {
                Note::Changes(revision, changes) => self.reach(self.stored.clone(), revision, &changes),
                Note::Gap(covered) => {
                    self.reach(self.stored.clone(), covered, &[]);
                    self.goal = u64::MAX;
                }
                Note::End(error) => return Step::Failed(error),
            }
        }
    }

    fn reach(&mut self, keys: Span, revision: u64, changes: &[u8]) {
        let changes = within(changes, &keys);
        let new = if machine::mutant!("growing.watch_repeats") {
            changes
        } else {
            unseen(&changes, revision, &self.seen)
        };
        self.seen.raise(&keys, revision);
        self.ready.push_back(Step::Reached(keys, revision, new));
    }

    async fn catch_up(&mut self) -> Result<(), WatchError> {
        let query = request::range_history::<MapMachine>(&self.stored, &self.seen);
        let Some(answer) = self.router.ask_for_bytes(Ok(self.route), query).await? else {
            self.router.await_change(self.route).await?;
            self.ready.push_back(Step::Outdated(self.keys.clone()));
            return Ok(());
        };
        let (revision, page) = reply::open(&answer).map_err(no_answer)?;
        let RangePage { keys, page } =
            RangePage::decode(page).ok_or_else(|| QueryError::Answer(FormatError::new("it is cut off")))?;
        if self.seen.lowest_in(&keys) < page.forgotten {
            return Err(WatchError::TooOld { from: page.forgotten });
        }
        self.goal = self.goal.min(revision);
        page.entries.iter().for_each(|(revision, changes)| self.reach(keys.clone(), *revision, changes));
        self.reach(keys, page.reaches, &[]);
        Ok(())
    }
}

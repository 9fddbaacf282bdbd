//! A snapshot of a growing map: a *cut*, which is one snapshot of each range, all of one moment.
//!
//! The cut of a closure of `transact` begins empty, and gets ranges as it reads them. To read a further one it is taken anew,
//! which counts only if all that it has read so far is unchanged. If it has read only keys that are there, its second range needs no locks: it
//! takes that range alone, and then has the first one check those reads.
//!
//! The cut of any transaction is also taken anew if a leader no longer holds its part, as after a merge or a move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use futures_util::future::{join_all, try_join_all};
use futures_util::lock::OwnedMutexGuard;
use machine::call::reading::{Course, Offered, Page, Reading};
use machine::call::request;
use machine::format::Format;
use machine::{MISSING, Marks, Span};
use serde_bytes::ByteBuf;

use super::Cursor;
use super::range_snapshot::{RangeSnapshot, Routed, demand_of_follower};
use super::source::Dated;
use super::turns::Turns;
use crate::link::lock;
use crate::map::command::{Checked, Clause, Commit, Priority, Reads};
use crate::map::keys::{DATA, behind, span_under};
use crate::map::machine::{Found, MapMachine, Question};
use crate::map::ranges::routes::{Ask, Held, Route, Routes};
use crate::map::{Expiry, LOCKS, MapError, wrong_answer};

/// How often a read has its cut taken anew because a leader no longer holds a part.
const RENEWALS_MAX: usize = 4;

/// The ranges of a growing map that a snapshot has from its beginning.
#[derive(Clone)]
pub(in crate::map) enum Scope {
    /// All, at a moment that never changes.
    Snapshot,
    /// All, for a transaction.
    All,
    /// None. Its first read takes those of these keys along, which an earlier attempt has needed.
    AsRead(Vec<Span>),
}

pub(super) struct Cut {
    map: Routed,
    pieces: Mutex<Pieces>,
    /// All that it has fetched, while it may be taken anew. Its reads then take turns.
    fetched: Option<Turns<Reads, Result<Page, MapError>>>,
}

/// Some keys of the program, and the snapshot of their range. The home can have two pieces.
struct Piece {
    keys: Span,
    snapshot: Arc<RangeSnapshot>,
}

struct Pieces {
    held: Arc<[Piece]>,
    /// The keys that it has needed.
    wanted: Vec<Span>,
    /// The revisions of the range that it has left for its second one.
    left: Marks,
}

/// The program's keys in a span of the machine's.
fn of_program(Span { start, end }: &Span) -> Span {
    let end = end.as_ref().and_then(|end| end.strip_prefix(&[DATA]));
    Span { start: start.get(1..).unwrap_or_default().to_vec(), end: end.map(<[u8]>::to_vec) }
}

fn place_of(held: &[Piece], key: &[u8]) -> Option<usize> {
    held.partition_point(|piece| *piece.keys.start <= *key)
        .checked_sub(1)
        .filter(|place| held[*place].keys.contains(key))
}

impl Cut {
    pub(super) async fn open(map: Routed, scope: Scope) -> Result<Cut, MapError> {
        let has_all = !matches!(scope, Scope::AsRead(_));
        let (wanted, fetched) = match scope {
            Scope::Snapshot => (Vec::new(), None),
            Scope::All => (Vec::new(), Some(Turns::new(Reads::default()))),
            Scope::AsRead(wanted) => (wanted, Some(Turns::new(Reads::default()))),
        };
        let cut = Cut {
            map,
            pieces: Pieces { held: Arc::new([]), wanted, left: Marks::default() }.into(),
            fetched,
        };
        if has_all {
            cut.take(vec![Span::ALL], None).await?;
        }
        Ok(cut)
    }

    pub(super) fn cursor(&self) -> Cursor {
        let Pieces { held, left, .. } = &*lock(&self.pieces);
        let mut marks = left.clone();
        held.iter()
            .for_each(|piece| marks.raise(&span_under(DATA, &piece.keys), piece.snapshot.hold.revision));
        Cursor { floor: held.first().map_or(0, |first| first.snapshot.hold.floor), revision: 0, marks }
    }

    pub(super) fn wanted(&self) -> Vec<Span> {
        lock(&self.pieces).wanted.clone()
    }

    fn held(&self) -> Arc<[Piece]> {
        Arc::clone(&lock(&self.pieces).held)
    }

    /// Takes it anew, with the ranges of further keys.
    async fn take(&self, more: Vec<Span>, fetched: Option<&Reads>) -> Result<(), MapError> {
        lock(&self.pieces).wanted.extend(more.iter().cloned());
        let (before, Cursor { floor, marks, .. }) = (self.held(), self.cursor());
        let reads = fetched.filter(|_| !before.is_empty() && !machine::mutant!("growing.cut_not_checked"));
        let reads = reads.map(|reads| Box::new(Reads { at: (floor, 0), marks, ..reads.clone() }));
        if let Some(reads) = reads.as_ref().filter(|_| !more.is_empty())
            && self.turn_to(&more, &before, reads).await?
        {
            return Ok(());
        }
        let spans =
            Vec::from_iter(self.wanted().into_iter().chain(before.iter().map(|piece| piece.keys.clone())));
        let held = loop {
            let routes = self.map.1.routes();
            let Some(route) = routes.of_spans(&spans).filter(|_| reads.is_none()) else {
                break self.take_under_locks(&routes, spans, reads).await?;
            };
            match self.take_alone(&routes, route).await? {
                Some(held) => break held,
                None => self.map.1.await_change(route).await?,
            }
        };
        lock(&self.pieces).held = held;
        Ok(())
    }

    /// The pieces of one range. `None`: that has changed.
    async fn take_alone(&self, routes: &Routes, route: Route) -> Result<Option<Arc<[Piece]>>, MapError> {
        Ok(RangeSnapshot::open(&self.map, route).await?.map(Arc::new).map(|snapshot| {
            let own = routes.pieces(&Span::ALL).into_iter().filter(|(_, own)| *own == route);
            own.map(|(keys, _)| Piece { keys, snapshot: Arc::clone(&snapshot) }).collect()
        }))
    }

    /// Leaves its first range for the one that has `more` keys. False: it is beyond that, or its reads or the ranges do not allow it.
    ///
    /// The check waits for each transaction that holds a key of the reads, so it meets all that the new snapshot has a part of.
    async fn turn_to(&self, more: &[Span], before: &[Piece], reads: &Reads) -> Result<bool, MapError> {
        let (routes, first) = (self.map.1.routes(), before[0].snapshot.route);
        let is_first =
            lock(&self.pieces).left.is_zero() && before.iter().all(|own| own.snapshot.route == first);
        // Another key could come and go between the snapshot and the check, which would not show.
        let are_present = reads.spans.is_empty() && reads.keys.iter().all(|(_, is_there)| *is_there)
            || machine::mutant!("growing.absence_checked_late");
        let Some(second) = routes.of_spans(more).filter(|_| is_first && are_present) else {
            return Ok(false);
        };
        let Some(held) = self.take_alone(&routes, second).await? else { return Ok(false) };
        let check = Commit::of(Clause::Reads(Box::new(reads.clone()), Priority::New));
        let Ok(query) = request::query::<MapMachine>(Format::Named, &Question::Check(check.into(), 0)) else {
            return Ok(false);
        };
        match self.map.1.ask(Ok(first), query).await? {
            Some((_, Found::Checked(Checked::Holds(_)))) => {
                let mut pieces = lock(&self.pieces);
                (pieces.held, pieces.left) = (held, reads.marks.clone());
                Ok(true)
            }
            Some(_) => Err(MapError::Expired(Expiry::Changed)),
            None => Ok(false),
        }
    }

    /// Has a coordinator make the leaders hold the ranges of some spans. A cut of the whole map prefers the followers in this process.
    async fn take_under_locks(
        &self,
        routes: &Routes,
        spans: Vec<Span>,
        reads: Option<Box<Reads>>,
    ) -> Result<Arc<[Piece]>, MapError> {
        let demand =
            |route: Route| Some((route.group(), demand_of_follower(&self.map.0, route, Offered::Each)?));
        let is_whole = spans.contains(&Span::ALL);
        let mut demands = BTreeMap::from_iter(routes.all().filter(|_| is_whole).filter_map(demand));
        let first = spans.first().map_or(routes.home, |span| routes.of(&span.start));
        let answer = self.map.1.ask::<Option<Vec<Held>>>(Err(first.group()), Ask::Cut(spans, reads).encode());
        let held = answer.await?.ok_or_else(wrong_answer)?.1.ok_or(MapError::Expired(Expiry::Changed))?;
        let holds = BTreeMap::from_iter(held.iter().map(|own| (own.route, own.hold)));
        let all = holds.into_iter().map(|(route, hold)| {
            RangeSnapshot::held(&self.map, route, hold).at_follower(demands.remove(&route.group()))
        });
        let all = join_all(Vec::from_iter(all)).await;
        let all = BTreeMap::from_iter(all.into_iter().map(|own| (own.route, Arc::new(own))));
        Ok(held
            .into_iter()
            .map(|own| Piece { keys: own.keys, snapshot: Arc::clone(&all[&own.route]) })
            .collect())
    }

    async fn read_at(&self, piece: &Piece, reading: Reading) -> Result<Page, MapError> {
        piece.snapshot.read(&self.map.0, reading).await
    }

    /// The value of a key of the machine, if it can be had without waiting.
    pub(super) fn get_now(&self, key: &[u8]) -> Option<Dated> {
        let mut fetched = match &self.fetched {
            Some(fetched) => Some(fetched.try_lock()?),
            None => None,
        };
        let (held, own) = (self.held(), key.strip_prefix(&[DATA])?);
        let found = held[place_of(&held, own)?].snapshot.get_now(key)?;
        fetched.iter_mut().for_each(|fetched| fetched.keys.push((ByteBuf::from(own), found.0.is_some())));
        Some(found)
    }

    pub(super) async fn read(self: &Arc<Cut>, reading: Reading) -> Result<Page, MapError> {
        let Some(turns) = &self.fetched else { return self.read_in_turn(reading, None).await };
        let cut = Arc::clone(self);
        let read = async move |mut fetched: OwnedMutexGuard<Reads>| {
            cut.read_in_turn(reading, Some(&mut fetched)).await
        };
        turns.run(&self.map.0.group().tasks(), read).await
    }

    async fn read_in_turn(
        &self,
        reading: Reading,
        mut fetched: Option<&mut Reads>,
    ) -> Result<Page, MapError> {
        let mut renewals = 0..RENEWALS_MAX;
        loop {
            let page = match &reading {
                Reading::Keys(keys) => self.read_keys(keys, fetched.as_deref_mut()).await,
                Reading::Range(span, course, limit) => {
                    self.read_span(of_program(span), (*course, *limit), fetched.as_deref_mut()).await
                }
            };
            let is_lost = matches!(page, Err(MapError::Expired(Expiry::NotHeld)));
            match fetched.as_deref().filter(|_| is_lost && renewals.next().is_some()) {
                Some(fetched) if self.take(Vec::new(), Some(fetched)).await.is_ok() => {}
                _ => return page,
            }
        }
    }

    /// The first of some keys. Each has one byte in front of its program's key.
    async fn read_keys(&self, keys: &[ByteBuf], fetched: Option<&mut Reads>) -> Result<Page, MapError> {
        let held = self.held();
        if keys.iter().any(|key| place_of(&held, &key[1..]).is_none()) {
            let mut spans = Vec::from_iter(keys.iter().map(|key| Span::of_key(&key[1..])));
            if spans.len() > self.map.1.routes().all().count() {
                spans = Vec::from_iter(spans.into_iter().reduce(Span::hull));
            }
            self.take(spans, fetched.as_deref()).await?;
        }
        let (held, mut asked) = (self.held(), BTreeMap::<usize, Vec<ByteBuf>>::new());
        let places = Option::<Vec<_>>::from_iter(keys.iter().map(|key| place_of(&held, &key[1..])));
        let places = places.ok_or_else(wrong_answer)?;
        places.iter().zip(keys).for_each(|(place, key)| asked.entry(*place).or_default().push(key.clone()));
        let reads = asked.into_iter().map(async |(place, keys)| {
            self.read_at(&held[place], Reading::Keys(keys)).await.map(|page| (place, page))
        });
        let (pages, mut page, mut found) = (try_join_all(reads).await?, Page::default(), Vec::new());
        let mut rows: BTreeMap<_, _> = pages.iter().map(|(place, page)| (*place, page.rows())).collect();
        for (key, row) in keys.iter().zip(places.iter().map_while(|place| rows.get_mut(place)?.next())) {
            row.encode(&mut page.rows);
            found.extend(key.strip_prefix(&[DATA]).map(|key| (ByteBuf::from(key), row.revision != MISSING)));
        }
        fetched.into_iter().for_each(|fetched| fetched.keys.append(&mut found));
        Ok(page)
    }

    /// The first keys of a span, from the first piece that has any.
    async fn read_span(
        &self,
        mut rest: Span,
        (course, limit): (Course, usize),
        mut fetched: Option<&mut Reads>,
    ) -> Result<Page, MapError> {
        while !rest.is_empty() {
            let is_front =
                |keys: &Span| if course.descending { keys.end == rest.end } else { keys.start == rest.start };
            let held = self.held();
            let mut pieces = held.iter().map(|piece| (piece, piece.keys.and(&rest)));
            let Some((piece, mut keys)) = pieces.find(|(_, keys)| !keys.is_empty() && is_front(keys)) else {
                let mut pieces = self.map.1.routes().pieces(&rest);
                if course.descending {
                    pieces.reverse();
                }
                // Each further range has all taken anew, so a long scan doubles their number at once.
                let count = BTreeSet::from_iter(held.iter().map(|piece| piece.snapshot.route)).len().max(1);
                let more = pieces.into_iter().take(count).map(|(keys, _)| keys);
                self.take(more.collect(), fetched.as_deref()).await?;
                continue;
            };
            let mut page =
                self.read_at(piece, Reading::Range(span_under(DATA, &keys), course, limit)).await?;
            match (page.last.as_ref().map(|last| last.get(1..).unwrap_or_default()), course.descending) {
                (Some(last), true) => keys.start = last.to_vec(),
                (Some(last), false) => keys.end = Some(behind(last)),
                (None, _) => {}
            }
            let count =
                page.rows().filter(|row| !row.key.get(1..).unwrap_or_default().starts_with(LOCKS)).count();
            fetched.iter_mut().for_each(|fetched| fetched.spans.push((keys.clone(), count as u64)));
            rest = match keys.end {
                _ if course.descending => Span { end: Some(keys.start), ..rest },
                Some(start) => Span { start, ..rest },
                None => Span::NONE,
            };
            if page.last.is_none() && !rest.is_empty() {
                page.last = page.rows().last().map(|row| ByteBuf::from(row.key));
            }
            if page.last.is_some() || rest.is_empty() {
                return Ok(page);
            }
        }
        Ok(Page::default())
    }
}

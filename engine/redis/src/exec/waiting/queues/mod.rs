//! The blocked clients of one group, in the order in which they came.

pub(super) mod across;

use std::collections::{BTreeMap, BTreeSet};

use net::resp::reply;

use super::{News, PLENTY, WAITS, Want, Wants};
use crate::base::dialect::Dialect;
use crate::base::limits::DATABASES;
use crate::base::pack::{self, Pack, put_number};
use crate::data::keyspace::Keyspace;
use crate::data::types::{Collection, KeyIn, Stream, StreamId};
use crate::entry::command::Call;
use crate::entry::wait::{Home, Wait, Waiter, WaiterAction};
use crate::exec::work::{attempt_call, wants_of};

/// The time after which a turn lapses. It is longer than an election takes.
const TURN_MS: u64 = 3000;

/// The most waiters at the front of a queue that have their turn at once.
const TURNS_MAX: usize = 64;

/// The most bytes of the encoded queues, which stand in the head of each checkpoint.
const BYTES_MAX: usize = 4 << 20;
/// The most bytes of keys in all places. In memory each place has its own copies.
const KEY_BYTES_MAX: usize = 64 << 20;
/// Added to the database of an encoded place that shares its keys.
const SHARES_KEYS: u8 = 64;
const TOO_MANY: &str = "ERR the blocked clients of a group take more than 4 MiB with their keys";

type Ticket = u64;
type ByWant = BTreeMap<Want, BTreeSet<Ticket>>;
type Key = (u8, Vec<u8>);

/// The queues of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OfKey {
    all: ByWant,
    /// The waiters whose turn has not come. Only they are looked at after an entry, so waking all of them is linear.
    uncalled: ByWant,
    /// How often places that share their keys name this one.
    sharers: usize,
}

impl OfKey {
    fn has_consumers(&self) -> bool {
        matches!(self.all.last_key_value(), Some((Want::EntryFor(_), _)))
    }
}

/// What the current entry has changed of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Touched {
    /// Its value has changed, and not by a waiter. A waiter changes no consumer group but its own.
    any_group: bool,
    /// The queues that a waiter has joined, left or taken from.
    wants: BTreeSet<Want>,
}

fn dequeue(queues: &mut ByWant, want: &Want, ticket: Ticket) {
    if queues.get_mut(want).is_some_and(|queue| queue.remove(&ticket) && queue.is_empty()) {
        queues.remove(want);
    }
}

/// A waiter with what it waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    waiter: Waiter,
    db: u8,
    wants: Vec<(Vec<u8>, Want)>,
    /// When its turn lapses; 0: it is not its turn.
    lapses_ms: u64,
    /// In a checkpoint it names a key by its number, if an earlier such place has the key.
    shares_keys: bool,
}

/// The queues of all keys. Only entries of the log change them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Queues {
    places: BTreeMap<Ticket, Place>,
    epochs: BTreeMap<Home, u64>,
    /// Indexes of the places: by waiter, by database and key, by the end of their turn.
    tickets: BTreeMap<Waiter, Ticket>,
    queues: BTreeMap<u8, BTreeMap<Vec<u8>, OfKey>>,
    turns: BTreeSet<(u64, Ticket)>,
    bytes: usize,
    key_bytes: usize,
    /// The number of keys on which a consumer of a group waits.
    streams: usize,
    /// Keys whose value or queue the current entry has changed.
    touched: BTreeMap<Key, Touched>,
    news: Vec<(Waiter, News)>,
}

impl Queues {
    /// Whether no client waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// On how many keys clients wait, and on how many of them consumers of a group.
    pub fn awaited(&self) -> [u64; 2] {
        [self.queues.values().map(BTreeMap::len).sum(), self.streams].map(|count| count as u64)
    }

    /// The awaited keys of all databases.
    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.queues.values().flat_map(BTreeMap::keys).map(Vec::as_slice)
    }

    /// When the next turn lapses.
    pub fn due_ms(&self) -> u64 {
        self.turns.first().map_or(u64::MAX, |(at, _)| *at)
    }

    /// The value of a key has changed.
    pub fn touch(&mut self, db: u8, key: &[u8]) {
        if self.queues.get(&db).is_some_and(|keys| keys.contains_key(key)) {
            self.touched.entry((db, key.to_vec())).or_default().any_group = true;
        }
    }

    /// Any value may have changed.
    pub fn touch_all(&mut self) {
        for (db, keys) in &self.queues {
            keys.keys().for_each(|key| self.touched.entry((*db, key.clone())).or_default().any_group = true);
        }
    }

    /// Applies an entry about a waiter. False: this version does not know its command, and nothing was done.
    pub fn apply(&mut self, keys: &mut dyn Keyspace, wait: &Wait<'_>, out: &mut Vec<u8>) -> bool {
        let Wait { time_ms, waiter, epoch, ref step, shares_keys } = *wait;
        let wants = match step {
            WaiterAction::Attempt(_, call) => wants_of(call),
            WaiterAction::Leave | WaiterAction::Fence => Some(Wants::default()),
        };
        let Some(wants) = wants else { return false };
        keys.advance(time_ms);
        let is_void = epoch < self.raise_epoch(waiter.home, epoch);
        match step {
            WaiterAction::Attempt(..) if is_void => {
                out.push(WAITS);
                self.news.push((waiter, News::Turn));
            }
            WaiterAction::Attempt(ticket, call) => {
                let of_keys = wants.keys.iter().map(|(key, want)| (key.to_vec(), want.clone())).collect();
                let place = Place { waiter, db: call.db, wants: of_keys, lapses_ms: 0, shares_keys };
                self.attempt(keys, place, *ticket, call, out);
                if self.tickets.contains_key(&waiter)
                    && let Some(ms) = wants.claims_in_ms(keys, call.db)
                {
                    put_number(out, ms);
                }
            }
            WaiterAction::Leave => {
                self.remove(waiter);
                reply::ok(out);
            }
            WaiterAction::Fence => {
                self.news.push((waiter, News::Fenced(epoch)));
                reply::ok(out);
            }
        }
        true
    }

    /// Answers the epoch of a home. A new start of a node ends the waiters of its other starts.
    fn raise_epoch(&mut self, home: Home, epoch: u64) -> u64 {
        if !self.epochs.contains_key(&home) {
            let is_former = |other: Home| (other.node, other.shard) == (home.node, home.shard);
            self.epochs.retain(|other, _| !is_former(*other));
            self.dismiss(is_former);
        }
        let known = self.epochs.entry(home).or_default();
        *known = epoch.max(*known);
        *known
    }

    fn attempt(
        &mut self,
        keys: &mut dyn Keyspace,
        mut place: Place,
        ticket: Ticket,
        call: &Call<'_>,
        out: &mut Vec<u8>,
    ) {
        let mut ticket = Some(ticket).filter(|ticket| *ticket != 0 && !self.places.contains_key(ticket));
        if let Some((known, old)) = self.remove(place.waiter) {
            (ticket, place.wants) = (Some(known), old.wants);
        }
        let start = out.len();
        match self.skipped_keys(keys, &place, ticket, call.dialect()) {
            Ok(skipped) => attempt_call(call, keys, &skipped, out),
            Err(words) => reply::error(out, format_args!("{words}")),
        }
        call.for_each_key(|db, key| {
            self.touched.entry((db, key.to_vec())).or_default();
        });
        if matches!(&out[start..], b"*-1\r\n" | b"$-1\r\n") {
            out.truncate(start);
            if self.has_room_for(&place) {
                let ticket = ticket.unwrap_or_else(|| keys.draw());
                let ticket = if runtime::mutant!("waiting.last_is_first") { !ticket } else { ticket };
                return self.enqueue(keys, ticket, place, out);
            }
            reply::error(out, format_args!("{TOO_MANY}"));
        }
        self.news.push((place.waiter, News::Served(out[start..].to_vec())));
    }

    fn has_room_for(&self, place: &Place) -> bool {
        let of_key = |key: &Vec<u8>| self.queues.get(&place.db)?.get(key);
        let is_new =
            |key: &&Vec<u8>| place.shares_keys && of_key(key).is_none_or(|of_key| of_key.sharers == 0);
        let new_bytes: usize =
            place.wants.iter().map(|(key, _)| key).filter(is_new).map(|key| shared_bytes(key)).sum();
        self.bytes + place.bytes() + new_bytes <= BYTES_MAX
            && self.key_bytes + place.key_bytes() <= KEY_BYTES_MAX
    }

    /// For each key of an attempt: whether the command passes it over.
    fn skipped_keys(
        &self,
        keys: &dyn Keyspace,
        place: &Place,
        ticket: Option<Ticket>,
        dialect: Dialect,
    ) -> Result<Vec<bool>, &'static str> {
        let is_skipped = |(key, want): &(Vec<u8>, Want)| {
            let queue = self.queues.get(&place.db).and_then(|keys| keys.get(key)?.all.get(want));
            let supply = || want.supply(keys, (place.db, key));
            let Some(ticket) = ticket else {
                // A newcomer takes what the waiters leave over. Else a queue would never drain under load.
                return Ok(queue
                    .is_some_and(|queue| supply().is_ok_and(|supply| (1..=queue.len()).contains(&supply))));
            };
            let is_first = queue.and_then(BTreeSet::first).is_none_or(|first| ticket < *first);
            match supply() {
                // The command itself says what is gone.
                Err(_) if dialect.is_8() => Ok(false),
                supply => supply.map(|supply| supply == 0 || supply != PLENTY && !is_first),
            }
        };
        place.wants.iter().map(is_skipped).collect()
    }

    fn enqueue(&mut self, keys: &dyn Keyspace, ticket: Ticket, mut place: Place, out: &mut Vec<u8>) {
        runtime::mark!("waiting.enqueued");
        out.push(WAITS);
        put_number(out, ticket);
        for (key, want) in &mut place.wants {
            if let Want::EntryBehind(id) = want {
                id.get_or_insert_with(|| Stream::open(keys, (place.db, key)).unwrap_or_default().last_id)
                    .put(out);
            }
            self.touched.entry((place.db, key.clone())).or_default().wants.insert(want.clone());
        }
        self.insert(ticket, place);
    }

    fn insert(&mut self, ticket: Ticket, place: Place) {
        for (key, want) in &place.wants {
            let of_key = self.queues.entry(place.db).or_default().entry(key.clone()).or_default();
            self.streams += usize::from(matches!(want, Want::EntryFor(_)) && !of_key.has_consumers());
            of_key.all.entry(want.clone()).or_default().insert(ticket);
            if place.shares_keys {
                self.bytes += if of_key.sharers == 0 { shared_bytes(key) } else { 0 };
                of_key.sharers += 1;
            }
            if place.lapses_ms == 0 {
                of_key.uncalled.entry(want.clone()).or_default().insert(ticket);
            }
        }
        self.turns.extend((place.lapses_ms > 0).then_some((place.lapses_ms, ticket)));
        self.tickets.insert(place.waiter, ticket);
        self.bytes += place.bytes();
        self.key_bytes += place.key_bytes();
        self.places.insert(ticket, place);
    }

    fn remove(&mut self, waiter: Waiter) -> Option<(Ticket, Place)> {
        let ticket = self.tickets.remove(&waiter)?;
        let place = self.places.remove(&ticket)?;
        self.turns.remove(&(place.lapses_ms, ticket));
        self.bytes -= place.bytes();
        self.key_bytes -= place.key_bytes();
        let of_db = self.queues.entry(place.db).or_default();
        for (key, want) in &place.wants {
            let Some(of_key) = of_db.get_mut(key) else { continue };
            let had_consumers = of_key.has_consumers();
            dequeue(&mut of_key.all, want, ticket);
            self.streams -= usize::from(had_consumers && !of_key.has_consumers());
            dequeue(&mut of_key.uncalled, want, ticket);
            if place.shares_keys {
                of_key.sharers -= 1;
                // A place that names a key twice empties its queue at the first.
                self.bytes -=
                    if of_key.sharers == 0 || of_key.all.is_empty() { shared_bytes(key) } else { 0 };
            }
            if of_key.all.is_empty() {
                of_db.remove(key);
            } else {
                self.touched.entry((place.db, key.clone())).or_default().wants.insert(want.clone());
            }
        }
        self.queues.retain(|_, keys| !keys.is_empty());
        Some((ticket, place))
    }

    /// Removes the waiters of homes that seem dead. Those that live come back with their tickets.
    fn dismiss(&mut self, is_dead: impl Fn(Home) -> bool) {
        let dead: Vec<Waiter> = self.tickets.keys().copied().filter(|waiter| is_dead(waiter.home)).collect();
        for waiter in dead {
            self.remove(waiter);
            self.news.push((waiter, News::Turn));
        }
    }

    /// Removes the waiters of keys that have gone to another group. They try again there, with their tickets.
    pub fn dismiss_for(&mut self, has_gone: impl Fn(&[u8]) -> bool) {
        let places = self.places.values().filter(|place| place.wants.iter().any(|(key, _)| has_gone(key)));
        for waiter in Vec::from_iter(places.map(|place| place.waiter)) {
            self.remove(waiter);
            self.news.push((waiter, News::Moved));
        }
    }

    /// Whether [`settle`](Self::settle) has something to do at this time.
    #[inline]
    pub fn is_unsettled(&self, now_ms: u64) -> bool {
        !self.touched.is_empty() || !self.news.is_empty() || self.due_ms() <= now_ms
    }

    /// Ends an entry: turns lapse and begin. Answers the news that the entry brought.
    pub fn settle(&mut self, keys: &dyn Keyspace) -> Vec<(Waiter, News)> {
        while let Some((_, ticket)) = self.turns.first().filter(|(at, _)| *at <= keys.now_ms()) {
            runtime::mark!("waiting.turn_lapsed");
            let node = self.places[ticket].waiter.home.node;
            self.dismiss(|home| home.node == node);
        }
        let mut called = BTreeSet::new();
        for ((db, key), touched) in std::mem::take(&mut self.touched) {
            self.find_turns(keys, (db, &key), &touched, &mut called);
        }
        for ticket in called {
            let Some(place) = self.places.get_mut(&ticket).filter(|place| place.lapses_ms == 0) else {
                continue;
            };
            place.lapses_ms = keys.now_ms().saturating_add(TURN_MS);
            self.turns.insert((place.lapses_ms, ticket));
            self.news.push((place.waiter, News::Turn));
            for (key, want) in &place.wants {
                if let Some(of_key) = self.queues.get_mut(&place.db).and_then(|keys| keys.get_mut(key)) {
                    dequeue(&mut of_key.uncalled, want, ticket);
                }
            }
        }
        std::mem::take(&mut self.news)
    }

    /// Adds the waiters of a key whose turn has come to `called`.
    fn find_turns(
        &self,
        keys: &dyn Keyspace,
        at: KeyIn<'_>,
        touched: &Touched,
        called: &mut BTreeSet<Ticket>,
    ) {
        let Some(OfKey { all, uncalled, .. }) = self.queues.get(&at.0).and_then(|keys| keys.get(at.1)) else {
            return;
        };
        let home = |ticket: &Ticket| self.places[ticket].waiter.home;
        // Answers whether the key has anything for this queue.
        let mut call = |want: &Want| {
            let Some(waiting) = uncalled.get(want) else { return false };
            let supply = want.supply(keys, at).unwrap_or(PLENTY);
            if supply == PLENTY {
                called.extend(waiting);
            } else {
                // The attempts of one home come in order.
                let queue = &all[want];
                let front = queue.iter().take(supply.min(TURNS_MAX));
                called.extend(front.take_while(|ticket| Some(home(ticket)) == queue.first().map(home)));
            }
            supply > 0
        };
        call(&Want::Element);
        call(&Want::Member);
        // Readers stand in the order of their ids: the stream has nothing for those behind one that gets nothing.
        let first_group = Want::EntryFor(Vec::new());
        let _all = uncalled.range(&Want::EntryBehind(None)..&first_group).all(|(want, _)| call(want));
        let mut groups = uncalled.range(&first_group..).map(|(want, _)| want).peekable();
        // A stream that has expired is gone for every group, though no entry has touched it.
        let is_gone = || !matches!(Stream::find(keys, at), Ok(Some(_)));
        if groups.peek().is_some() && (touched.any_group || is_gone()) {
            groups.for_each(|want| _ = call(want));
        } else {
            touched.wants.range(&first_group..).for_each(|want| _ = call(want));
        }
    }

    /// The form in a checkpoint: the homes with their epochs, then the places.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_number(&mut out, self.epochs.len() as u64);
        self.epochs.iter().for_each(|(home, epoch)| Waiter { home: *home, number: *epoch }.put(&mut out));
        let mut shared = BTreeMap::new();
        for (ticket, place) in &self.places {
            put_number(&mut out, *ticket);
            place.put(&mut shared, &mut out);
        }
        out
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> Option<Queues> {
        let (mut pack, mut queues) = (Pack(bytes), Queues::default());
        for _ in 0..pack.number::<usize>()? {
            let Waiter { home, number: epoch } = Waiter::take(&mut pack)?;
            queues.epochs.insert(home, epoch);
        }
        let mut shared = Vec::new();
        while !pack.0.is_empty() {
            let (ticket, place) = (pack.number()?, Place::take(&mut shared, &mut pack)?);
            let is_known = queues.places.contains_key(&ticket) || queues.tickets.contains_key(&place.waiter);
            if is_known || queues.key_bytes + place.key_bytes() > KEY_BYTES_MAX {
                return None;
            }
            queues.insert(ticket, place);
        }
        Some(queues)
    }
}

impl Waiter {
    fn put(self, out: &mut Vec<u8>) {
        let Home { node, shard, start } = self.home;
        [node, shard.into(), start, self.number].into_iter().for_each(|number| put_number(out, number));
    }

    fn take(pack: &mut Pack<'_>) -> Option<Waiter> {
        let home = Home { node: pack.number()?, shard: pack.number()?, start: pack.number()? };
        Some(Waiter { home, number: pack.number()? })
    }
}

/// The bytes of a shared key in a checkpoint, beyond the 4 that each place counts for it.
fn shared_bytes(key: &[u8]) -> usize {
    1 + key.len()
}

impl Place {
    fn key_bytes(&self) -> usize {
        self.wants.iter().map(|(key, _)| key.len()).sum()
    }

    /// No less than its encoded form takes, without the keys that it shares.
    fn bytes(&self) -> usize {
        let bytes = |want: &Want| match want {
            Want::Element | Want::Member => 0,
            Want::EntryBehind(_) => 20,
            Want::EntryFor(name) => 4 + name.len(),
        };
        let own_keys = if self.shares_keys { 0 } else { self.key_bytes() };
        60 + own_keys + self.wants.iter().map(|(_, want)| 4 + bytes(want)).sum::<usize>()
    }

    /// A shared key is its number among the `shared` ones, from 1, or 0 and its bytes if it is a new one.
    fn put<'p>(&'p self, shared: &mut BTreeMap<&'p [u8], u64>, out: &mut Vec<u8>) {
        self.waiter.put(out);
        [
            (self.db + if self.shares_keys { SHARES_KEYS } else { 0 }).into(),
            self.lapses_ms,
            self.wants.len() as u64,
        ]
        .into_iter()
        .for_each(|number| put_number(out, number));
        for (key, want) in &self.wants {
            let number = self.shares_keys.then(|| shared.get(&key[..]).copied().unwrap_or(0));
            number.into_iter().for_each(|number| put_number(out, number));
            if number == Some(0) {
                shared.insert(key, shared.len() as u64 + 1);
            }
            if number.is_none_or(|number| number == 0) {
                pack::put(out, key);
            }
            match want {
                Want::Element => out.push(0),
                Want::Member => out.push(1),
                Want::EntryBehind(id) => {
                    out.push(2);
                    id.unwrap_or_default().put(out);
                }
                Want::EntryFor(name) => {
                    out.push(3);
                    pack::put(out, name);
                }
            }
        }
    }

    fn take<'b>(shared: &mut Vec<&'b [u8]>, pack: &mut Pack<'b>) -> Option<Place> {
        let (waiter, marked) = (Waiter::take(pack)?, pack.number::<u8>()?);
        let (db, shares_keys) =
            (Some(marked & !SHARES_KEYS).filter(|db| *db < DATABASES)?, marked >= SHARES_KEYS);
        let mut place = Place { waiter, db, lapses_ms: pack.number()?, wants: Vec::new(), shares_keys };
        let mut key_bytes = 0;
        for _ in 0..pack.number::<usize>()? {
            let key = match if shares_keys { pack.number::<usize>()? } else { 0 } {
                0 => pack.next().inspect(|key| shared.extend(shares_keys.then_some(*key)))?,
                number => *shared.get(number - 1)?,
            };
            key_bytes += key.len();
            let key = (key_bytes <= KEY_BYTES_MAX).then(|| key.to_vec())?;
            let want = match pack.number::<u8>()? {
                0 => Want::Element,
                1 => Want::Member,
                2 => Want::EntryBehind(Some(StreamId::take(pack)?)),
                3 => Want::EntryFor(pack.next()?.to_vec()),
                _ => return None,
            };
            place.wants.push((key, want));
        }
        Some(place)
    }
}

//! What a transaction has borrowed, as the base of a rehearsal. A look at anything else is a *miss*, and becomes a need.

use std::cell::{Cell, RefCell};
use std::num::NonZeroU64;
use std::ops::Range;
use std::rc::Rc;

use foldhash::{HashMap, HashSet};
use net::level::{Feature, Level};
use net::steps::Grant;
use raft::GroupId;
use runtime::pulse;

use super::guesses::Guesses;
use super::loans::{Arena, Clocks, Depth, Loans, NEW_IDS, PLACE_BITS, Source};
use super::needs::{Need, Needs, PASSED_KEY_BYTES, STEP_BYTES, for_each_loan};
use super::ranges::Next;
use crate::base::hash::{Position, sip13};
use crate::base::limits::Limits;
use crate::base::slot::{SLOT_COUNT, key_slot};
use crate::data::keyspace::{Expires, KeysAt, Keyspace, Parts, Sieve, Sifted, Type, Usage, Value, Watched};
use crate::data::scripts::StoredScripts;
use crate::entry::claim::lock_number;
use crate::exec::scripts::Budget;

/// The bytes that the first miss of a walk fetches.
const WINDOW_BYTES: usize = 2 << 10;

/// Lookups in a large value fetch other parts ahead while all loans take less than this, and than a quarter of a request's memory.
const AHEAD_BYTES_MAX: u64 = 16 << 20;

/// A transaction's time follows that of its groups for this many passes. A script may name its keys by the time.
const TIMED_PASSES: u32 = 4;

const LENT_USAGE: Feature = Feature { what: "the use of a key in another group", needs: Level(4) };
const SIFTED_WALKS: Feature = Feature { what: "a group that matches its keys for another", needs: Level(4) };

/// Fetches for a pass that waits.
pub trait Fetch {
    /// Gets the loans for all [needs](Borrowed::needs), and pauses the running task meanwhile. False: the attempt cannot go on.
    fn fetch(&self, borrowed: &Borrowed<'_>) -> bool;
}

/// Something that is not borrowed. Keys go by their lock numbers.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Miss {
    Key(u64, Depth),
    Usage(u64),
    Len(u8),
    /// An id, and the number of a part or of a walk's first one.
    Part(u64, u64),
    Parts(u64, u64),
    /// A database, the hash of a sieve, and a cursor.
    Keys(u8, u64, u64),
    Libraries,
    Scripts(u64),
}

/// The keys of all groups, as far as a transaction has borrowed them.
pub struct Borrowed<'a> {
    pub(super) map: crate::Ranges,
    limits: Limits,
    seed: u64,
    /// The cluster's feature level.
    pub level: Level,
    arena: &'a Arena,
    fetcher: &'a dyn Fetch,
    pub(super) loans: RefCell<Loans<'a>>,
    /// Those of the loans, as of the start of the pass.
    pub(super) libraries: Rc<[u8]>,
    pub(super) scripts: StoredScripts,
    /// The number of slots that each watch must have keys of. A slot move may have lost some.
    pub(super) watched_slots: HashMap<u64, usize>,
    /// What must be fetched next, or locked before the changes are made.
    pub needs: RefCell<Needs>,
    /// The keys that are claimed, by their lock numbers, with what was asked of them. Blind writes of plain commands are left out.
    asked: RefCell<HashMap<u64, Depth>>,
    /// The misses since the last fetch, and the count of the fetches.
    pub(super) missed: RefCell<HashSet<Miss>>,
    fetches: Cell<u32>,
    /// All groups are claimed whole.
    is_whole: Cell<bool>,
    /// What the running command reads, and the least that any command must.
    pub(super) depth: Cell<Depth>,
    pub(super) depth_min: Cell<Depth>,
    pub(super) passes: u32,
    /// The count of this pass's random numbers.
    pub(super) randoms: Cell<u64>,
    /// While a pass waits for what it misses: the time of its scripts.
    pub(super) waiting: Option<Rc<Budget>>,
    /// This pass has gone on after a miss.
    pub(super) is_guess: Cell<bool>,
    pub(super) guesses: RefCell<Guesses>,
}

impl<'a> Borrowed<'a> {
    /// Nothing yet but `libraries`, behind their digest. Passes with the same `seed` draw the same numbers.
    pub fn new(
        (arena, fetcher): (&'a Arena, &'a dyn Fetch),
        map: crate::Ranges,
        limits: Limits,
        seed: u64,
        libraries: (u64, Rc<[u8]>),
    ) -> Borrowed<'a> {
        let mut loans = Loans::default();
        loans.libraries = libraries;
        Borrowed {
            map,
            limits,
            seed,
            level: Level::FIRST,
            arena,
            fetcher,
            libraries: Rc::clone(&loans.libraries.1),
            scripts: loans.scripts.clone(),
            loans: RefCell::new(loans),
            watched_slots: HashMap::default(),
            needs: RefCell::default(),
            asked: RefCell::default(),
            missed: RefCell::default(),
            fetches: Cell::new(0),
            is_whole: Cell::new(false),
            depth: Cell::new(Depth::Value),
            depth_min: Cell::new(Depth::Name),
            passes: 0,
            randoms: Cell::new(0),
            waiting: None,
            is_guess: Cell::new(false),
            guesses: RefCell::default(),
        }
    }

    /// About the memory of its loans.
    pub fn bytes(&self) -> usize {
        self.loans.borrow().bytes
    }

    /// The passes so far.
    pub fn passes(&self) -> u32 {
        self.passes
    }

    /// The misses that the last pass has left to be fetched.
    pub fn misses(&self) -> usize {
        self.missed.borrow().len()
    }

    /// The transaction's time.
    pub fn clocks(&self) -> Clocks {
        self.loans.borrow().clocks.clone()
    }

    /// The transaction's time by the wall clock.
    pub fn wall_ms(&self) -> u64 {
        self.loans.borrow().clocks.reading().0
    }

    /// Whether a borrowed key has expired since its time was `then_ms`.
    pub fn has_expired_since(&self, then_ms: u64) -> bool {
        let (loans, now_ms) = (self.loans.borrow(), self.wall_ms());
        let mut all = loans.databases.values().flat_map(|database| database.keys.values().flatten());
        then_ms < now_ms && all.any(|loan| loan.ends_by(now_ms) && !loan.ends_by(then_ms))
    }

    /// The libraries, behind their digest.
    pub fn digested_libraries(&self) -> (u64, Rc<[u8]>) {
        self.loans.borrow().libraries.clone()
    }

    /// The keys that the leaders have added to the claims, each with its group.
    pub fn watched_numbers(&self) -> Vec<(GroupId, u64)> {
        let loans = self.loans.borrow();
        let watched = loans.watches.values().flatten().flatten();
        watched.map(|Watched { db, key, .. }| (self.group_of(key), lock_number(*db, key))).collect()
    }

    /// Takes a group's answer to a Lock with some needs. `None`: it is malformed.
    pub fn take_answer(&self, group: GroupId, needs: Vec<u8>, answer: Vec<u8>) -> Option<()> {
        let (needs, answer) = (self.arena.keep(needs), self.arena.keep(answer));
        let ((grant, lent), loans) = (Grant::split(answer)?, &mut *self.loans.borrow_mut());
        loans.clocks.note(group, grant, self.passes < TIMED_PASSES && self.waiting.is_none());
        let end_slot = self.map.slots(group).end;
        let mut source = Source { group, end_slot, arena: self.arena, needs: &mut self.needs.borrow_mut() };
        let left = for_each_loan(needs, lent, |need, loan| loans.take(&mut source, need, loan))?;
        loans.bytes += left.len();
        source.needs.put_back(group, left);
        Some(())
    }

    #[inline]
    pub(super) fn group_of(&self, key: &[u8]) -> GroupId {
        self.map.group(key_slot(key))
    }

    /// Claims a key and asks for as much of it, unless that has been done.
    pub(super) fn ask_for(&self, db: u8, key: &[u8], depth: Depth) {
        let number = lock_number(db, key);
        if self.asked.borrow().get(&number) < Some(&depth) {
            self.ask_again(number, db, key, depth);
        }
    }

    fn ask_again(&self, number: u64, db: u8, key: &[u8], depth: Depth) {
        pulse::work(4);
        let is_new = self.asked.borrow_mut().insert(number, depth).is_none();
        let (group, mut needs) = (self.group_of(key), self.needs.borrow_mut());
        if is_new && !(self.passes > 0 && runtime::mutant!("borrowing.undeclared_not_locked")) {
            needs.claim(group).numbers.push(number);
        }
        if depth > Depth::Name {
            needs.add(group, Need::Key { db, is_outline: depth == Depth::Outline, key });
        }
    }

    /// Asks how a key is used. That comes before the key itself, whose loan is a use.
    pub(super) fn ask_for_usage(&self, db: u8, key: &[u8]) {
        if self.level >= LENT_USAGE.needs {
            self.needs.borrow_mut().add(self.group_of(key), Need::Usage { db, key });
        }
    }

    /// Claims all groups whole.
    pub(super) fn claim_all(&self) {
        if !self.is_whole.replace(true) {
            self.map.all().for_each(|group| self.needs.borrow_mut().claim(group).is_whole = true);
        }
    }

    /// Notes a miss, and returns whether it is new.
    pub(super) fn is_new_miss(&self, miss: Miss) -> bool {
        self.missed.borrow_mut().insert(miss)
    }

    /// Forgets the misses, since all of them are fetched.
    pub(super) fn end_fetch(&self) {
        self.missed.borrow_mut().clear();
        self.fetches.update(|count| count.wrapping_add(1));
    }

    /// Waits for what was missed, if this pass does so. False: the rest of the pass is a guess.
    pub(super) fn await_misses(&self) -> bool {
        let reading = || self.loans.borrow().clocks.reading();
        let goes_on = self.waiting.as_ref().filter(|_| !self.is_guess.get()).is_some_and(|budget| {
            runtime::mark!("borrowing.waits");
            let before = reading();
            if !budget.excluding(|| self.fetcher.fetch(self)) {
                self.guesses.borrow_mut().stop();
                return false;
            }
            self.end_fetch();
            // The first grant of a group can move the time, which all calls of a pass share.
            reading() == before
        });
        self.is_guess.set(!goes_on);
        self.guesses.borrow_mut().has_missed |= !goes_on;
        goes_on
    }

    /// What stands under a key.
    ///
    /// # Errors
    /// It is not borrowed to the depth of the running command, and has been asked for.
    #[inline]
    pub(super) fn look_up(&self, db: u8, key: &[u8]) -> Result<Option<Value<'a>>, ()> {
        let (depth, loans) = (self.depth.get().max(self.depth_min.get()), self.loans.borrow());
        match loans.key(db, key) {
            Some(Some(loan)) if loan.depth >= depth => {
                let expires = loan.value.expires.map(|at| at.saturating_add(loans.clocks.reading().1));
                Ok(Some(Value { expires, ..loan.value }))
            }
            Some(None) => Ok(None),
            _ if depth == Depth::Name => Ok(None),
            _ => {
                // Two keys can have one number, so a key that is missing after a fetch is asked for again.
                let number = lock_number(db, key);
                self.is_new_miss(Miss::Key(number, depth)).then(|| self.ask_again(number, db, key, depth));
                Err(())
            }
        }
    }

    /// Asks for a part, or for those of a walk. The more fetches a value has taken, the more of it comes with the next.
    fn miss_parts(&self, place: usize, miss: Miss) {
        let loans = &mut *self.loans.borrow_mut();
        let has_room = (loans.bytes as u64) < AHEAD_BYTES_MAX.min(self.limits.memory_bytes / 4);
        let large = &mut loans.large[place];
        let misses = large.parts.count_miss(self.fetches.get()).map(|count| count.min(20));
        let ask = |from, bytes: usize| {
            let bytes = bytes.min(if has_room { STEP_BYTES } else { STEP_BYTES / 16 });
            self.needs.borrow_mut().add(large.group, Need::Parts { id: large.id, from, bytes });
        };
        match (miss, misses) {
            (Miss::Parts(_, from), Some(count)) => ask(from, WINDOW_BYTES << (count * 3 / 2)),
            (Miss::Parts(_, from), None) => ask(from, WINDOW_BYTES / 8),
            (Miss::Part(_, number), _) => {
                ask(number, 0);
                if let (Some(count @ 4..), Some(first), true) = (misses, large.parts.gap(0), has_room) {
                    ask(first, WINDOW_BYTES << (count * 2 / 3));
                }
            }
            _ => unreachable!("the others are no parts"),
        }
    }

    /// Asks for the keys from a cursor on: in its group at first, and in all later groups if the walk goes on.
    fn miss_keys(&self, db: u8, sieve: &[u8], from: u64) {
        self.claim_all();
        let loans = &mut *self.loans.borrow_mut();
        let order = loans.order(db, sieve);
        let earlier = order.count_miss(self.fetches.get()).map_or(0, |count| count - 1);
        let (first_bytes, is_long) = match Sieve::decode(sieve).map(|sieve| sieve.count) {
            None => (WINDOW_BYTES, earlier > 0),
            Some(Some(count)) => (WINDOW_BYTES + PASSED_KEY_BYTES * count as usize, earlier > 0),
            Some(None) => (STEP_BYTES, true),
        };
        let bytes = (first_bytes << (2 * earlier.min(5))).min(STEP_BYTES);
        for group in self.map.all() {
            let slots = self.map.slots(group);
            let gap = order.gap(from.max(Position::slot_start(slots.start).cursor()));
            if let Some(gap) = gap.filter(|gap| *gap < Position::slot_start(slots.end).cursor())
                && (gap == from || is_long)
            {
                self.needs.borrow_mut().add(group, Need::Walk { db, from: gap, bytes, sieve });
            }
        }
    }

    /// The items that `next` finds from a number on. It has asked for a gap that it meets, and the walk ends there unless it waits.
    fn walk_by<T>(&self, from: u64, next: impl Fn(u64) -> Next<T>) -> impl Iterator<Item = (u64, T)> {
        let mut from = Some(from);
        std::iter::from_fn(move || {
            loop {
                match next(from?) {
                    Next::Item(number, item) => {
                        from = number.checked_add(1);
                        return Some((number, item));
                    }
                    Next::Gap(gap) => from = self.await_misses().then_some(gap),
                    Next::End => from = None,
                }
            }
        })
    }

    /// The keys of a database from a position on, as far as they pass an encoded sieve.
    fn keys_from(
        &self,
        db: u8,
        from: Position,
        sieve: Vec<u8>,
    ) -> impl Iterator<Item = Sifted<'_>> + use<'_, 'a> {
        let next = move |cursor| {
            let next = self.loans.borrow_mut().order(db, &sieve).next(cursor);
            match next {
                Next::Gap(gap) if gap >= Position::slot_start(SLOT_COUNT).cursor() => return Next::End,
                Next::Gap(gap) if self.is_new_miss(Miss::Keys(db, sip13(&sieve), gap)) => {
                    self.miss_keys(db, &sieve, gap)
                }
                _ => {}
            }
            next
        };
        self.walk_by(from.cursor(), next).map(|(cursor, (keys, passed))| Sifted {
            position: Position::from_cursor(cursor),
            keys: KeysAt::from(&keys[..]),
            passed,
        })
    }
}

impl Parts for Borrowed<'_> {
    fn part(&self, id: u64, number: u64) -> Option<&[u8]> {
        let place = self.loans.borrow().place_of(id)?;
        loop {
            {
                let parts = &self.loans.borrow().large[place].parts;
                let found = parts.items.get(&number).copied();
                if found.is_some() || parts.gap(number) != Some(number) {
                    return found;
                }
            }
            let miss = Miss::Part(id, number);
            self.is_new_miss(miss).then(|| self.miss_parts(place, miss));
            self.await_misses().then_some(())?;
        }
    }

    fn parts(&self, id: u64, from: u64) -> Box<dyn Iterator<Item = (u64, &[u8])> + '_> {
        let Some(place) = self.loans.borrow().place_of(id) else { return Box::new(std::iter::empty()) };
        Box::new(self.walk_by(from, move |number| {
            let next: Next<&[u8]> = self.loans.borrow().large[place].parts.next(number);
            if let Next::Gap(gap) = next {
                let miss = Miss::Parts(id, gap);
                self.is_new_miss(miss).then(|| self.miss_parts(place, miss));
            }
            next
        }))
    }

    fn alias(&self, id: u64, drawn: u64) -> Option<u64> {
        self.loans
            .borrow()
            .place_of(id)
            .map(|_| (id % (1 << PLACE_BITS)) | (drawn - self.drawn()) << PLACE_BITS)
    }
}

/// The changing methods of a key space that only rehearsals stand on.
macro_rules! unchanging {
    ($($name:ident($($type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $name(&mut self, $(_: $type),*) $(-> $result)? {
            unreachable!("a rehearsal does not change its base")
        })*
    };
}

impl Keyspace for Borrowed<'_> {
    fn now_ms(&self) -> u64 {
        let (wall_ms, ahead_ms) = self.loans.borrow().clocks.reading();
        wall_ms.saturating_add(ahead_ms)
    }

    fn ahead_ms(&self) -> u64 {
        self.loans.borrow().clocks.reading().1
    }

    fn peek(&self, db: u8, key: &[u8]) -> Option<Value<'_>> {
        loop {
            match self.look_up(db, key) {
                Ok(found) => return found,
                Err(()) => self.await_misses().then_some(())?,
            }
        }
    }

    fn usage(&self, db: u8, key: &[u8]) -> Usage {
        loop {
            let known = self.loans.borrow().databases.get(&db).and_then(|own| own.usages.get(key).copied());
            if known.is_some() || self.level < LENT_USAGE.needs {
                return known.unwrap_or(Usage::Unknown);
            }
            self.is_new_miss(Miss::Usage(lock_number(db, key))).then(|| self.ask_for_usage(db, key));
            if !self.await_misses() {
                return Usage::Unknown;
            }
        }
    }

    fn limits(&self) -> Limits {
        self.limits
    }

    fn drawn(&self) -> u64 {
        NEW_IDS + (self.seed >> 3)
    }

    fn libraries(&self) -> &Rc<[u8]> {
        &self.libraries
    }

    fn scripts(&self) -> &StoredScripts {
        &self.scripts
    }

    /// A count depends on what the earlier writes of the pass have replaced, so a miss of it ends in another pass.
    fn len(&self, db: u8) -> usize {
        let len = self.loans.borrow().databases.get(&db).and_then(|database| database.len);
        if len.is_none() && self.is_new_miss(Miss::Len(db)) {
            self.is_guess.set(true);
            self.depth_min.set(Depth::Outline);
            self.claim_all();
            self.map.all().for_each(|group| self.needs.borrow_mut().add(group, Need::Len { db }));
        }
        len.unwrap_or(0)
    }

    fn walk(&self, db: u8, from: Position) -> Box<dyn Iterator<Item = (Position, KeysAt<'_>)> + '_> {
        Box::new(self.keys_from(db, from, Vec::new()).map(|found| (found.position, found.keys)))
    }

    fn sift(
        &self,
        db: u8,
        from: Position,
        sieve: Sieve<'_>,
    ) -> Option<Box<dyn Iterator<Item = Sifted<'_>> + '_>> {
        (self.level >= SIFTED_WALKS.needs).then(|| Box::new(self.keys_from(db, from, sieve.encode())) as _)
    }

    fn random(&self) -> u64 {
        sip13(&self.seed.wrapping_add(self.randoms.replace(self.randoms.get() + 1)).to_le_bytes())
    }

    fn slots(&self) -> Range<u16> {
        0..SLOT_COUNT
    }

    /// Only RANDOMKEY asks, so the keys count as evenly spread from a random slot on.
    fn slot_len(&self, slot: u16) -> usize {
        let (len, offset) = (self.len(0), (self.seed & 0x3fff) as u16);
        let before = |slot: u16| len.saturating_mul((slot + offset).into()) / usize::from(SLOT_COUNT);
        before(slot + 1) - before(slot)
    }

    fn watched(&self, token: u64) -> Option<Vec<Watched>> {
        let (loans, ahead_ms) = (self.loans.borrow(), self.ahead_ms());
        let converted = |one: &Watched| Watched {
            expires: one.expires.map(|at| at.saturating_add(ahead_ms)),
            ..one.clone()
        };
        let watched = loans.watches.get(&token)?.as_ref()?;
        let slots = std::collections::BTreeSet::from_iter(watched.iter().map(|one| key_slot(&one.key)));
        let is_whole =
            slots.len() >= *self.watched_slots.get(&token)? || runtime::mutant!("moving.lost_watch_holds");
        is_whole.then(|| watched.iter().map(converted).collect())
    }

    unchanging! {
        advance(u64);
        remove_expired();
        put_value(u8, &[u8], Type, &[u8], Expires);
        write_at(u8, &[u8], usize, &[u8]) -> Option<usize>;
        expire(u8, &[u8], Option<NonZeroU64>) -> bool;
        remove(u8, &[u8]) -> bool;
        put_part(u64, u64, Option<&[u8]>);
        draw() -> u64;
        set_libraries(&[u8]);
        set_scripts(StoredScripts);
        clear(Option<u8>);
        swap(u8, u8);
    }
}

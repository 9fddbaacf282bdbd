//! What a transaction has borrowed, as the base of a rehearsal. A look at anything else is a *miss*, and becomes a need.
//!
//! Each group has its own ids of parts, so a borrowed value gets its place in a list as its id. Each group also has its own distance
//! from the wall clock, so the deadlines of keys are converted to the least of those.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::Range;
use std::rc::Rc;

use foldhash::{HashMap, HashSet};
use net::level::{Feature, Level};
use raft::GroupId;
use runtime::pulse;
use smallvec::SmallVec;

use super::needs::{Need, Needs, STEP_BYTES, Window, numbered};
use super::ranges::Ranges;

use crate::base::hash::{Position, sip13};
use crate::base::limits::Limits;
use crate::base::pack::Pack;
use crate::base::slot::{SLOT_COUNT, key_slot};
use crate::data::keyspace::{Expires, KeysAt, Keyspace, Parts, Type, Usage, Value, Watched};
use crate::data::scripts::StoredScripts;
use crate::data::types::Extent;
use crate::entry::claim::lock_number;
use crate::entry::step::Grant;

/// The ids of new values begin here. Below it the low bits of an id are a place in [`Borrowed::large`], counted from 1, and the
/// others tell the copies of that value apart.
pub(super) const NEW_IDS: u64 = 1 << 62;
pub(super) const PLACE_BITS: u32 = 24;

/// The bytes that the first miss of a walk fetches.
const WINDOW_BYTES: usize = 2 << 10;

/// What a loan takes in memory beside its bytes.
const LOAN_BYTES: usize = 96;

/// A transaction's time follows that of its groups for this many passes. A script may name its keys by the time.
const TIMED_PASSES: u32 = 4;

const LENT_USAGE: Feature = Feature { what: "the use of a key in another group", needs: Level(4) };

pub(super) type Key = SmallVec<[u8; 32]>;

/// How much of a key a command reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Depth {
    /// Nothing: it replaces the value.
    Name,
    /// Its type and its deadline.
    Outline,
    Value,
}

struct Loan {
    kind: Type,
    bytes: Key,
    /// By the wall clock.
    expires: Option<NonZeroU64>,
    depth: Depth,
}

/// A borrowed value that has parts.
pub(super) struct Large {
    pub(super) group: GroupId,
    /// Its id there.
    pub(super) id: u64,
    pub(super) key: (u8, Key),
    pub(super) parts: Ranges<Vec<u8>>,
}

#[derive(Default)]
struct Database {
    /// `None`: the key does not exist.
    keys: HashMap<Key, Option<Loan>>,
    /// The keys by their cursors.
    order: Ranges<SmallVec<[Key; 1]>>,
    len: Option<usize>,
    usages: HashMap<Key, Usage>,
}

/// The keys of all groups, as far as a transaction has borrowed them.
pub struct Borrowed {
    pub(super) map: crate::Ranges,
    limits: Limits,
    seed: u64,
    /// The cluster's feature level.
    pub level: Level,
    /// The count of this pass's random numbers.
    pub(super) randoms: Cell<u64>,
    wall_ms: u64,
    /// For each group that has granted a lock: how far its time is ahead of the wall clock.
    aheads: BTreeMap<GroupId, u64>,
    ahead_ms: u64,
    /// Some of those are above the least.
    pub(super) has_uneven_times: bool,
    databases: BTreeMap<u8, Database>,
    pub(super) large: Vec<Large>,
    places: HashMap<(GroupId, u64), usize>,
    /// `None`: some group does not have the watch intact.
    watches: HashMap<u64, Option<Vec<Watched>>>,
    /// The number of slots that each watch must have keys of. A slot move may have lost some.
    pub(super) watched_slots: HashMap<u64, usize>,
    /// The loans of [`Need::Skips`], joined.
    pub(super) skips: HashMap<Vec<u8>, Vec<u8>>,
    /// The libraries, behind their digest.
    pub libraries: (u64, Rc<[u8]>),
    pub(super) scripts: StoredScripts,
    /// What must be fetched before the next pass, or locked before the changes are made.
    pub needs: RefCell<Needs>,
    /// The keys that are claimed, by their lock numbers, with what was asked of them. Blind writes of plain commands are left out.
    asked: RefCell<HashMap<u64, Depth>>,
    /// The misses of this pass: an id, a number in it, and whether a walk has missed.
    pub(super) missed: RefCell<HashSet<(u64, u64, bool)>>,
    /// All groups are claimed whole.
    is_whole: Cell<bool>,
    /// What the running command reads, and the least that any command must.
    pub(super) depth: Cell<Depth>,
    pub(super) depth_min: Cell<Depth>,
    pub(super) passes: u32,
    /// This pass has had a miss.
    pub(super) is_guess: Cell<bool>,
    /// The calls that scripts may make after that miss.
    pub(super) guesses_left: Cell<u64>,
    pub(super) misses_before_call: Cell<usize>,
    /// The last true reply that a script has had to each command.
    pub(super) last_replies: RefCell<BTreeMap<&'static str, Vec<u8>>>,
    bytes: usize,
}

impl Borrowed {
    /// Nothing yet. Passes with the same `seed` draw the same numbers.
    pub fn new(map: crate::Ranges, limits: Limits, seed: u64, libraries: (u64, Rc<[u8]>)) -> Borrowed {
        Borrowed {
            map,
            limits,
            seed,
            level: Level::FIRST,
            randoms: Cell::new(0),
            wall_ms: 0,
            aheads: BTreeMap::new(),
            ahead_ms: u64::MAX,
            has_uneven_times: false,
            databases: BTreeMap::new(),
            large: Vec::new(),
            places: HashMap::default(),
            watches: HashMap::default(),
            watched_slots: HashMap::default(),
            skips: HashMap::default(),
            libraries,
            scripts: StoredScripts::default(),
            needs: RefCell::default(),
            asked: RefCell::default(),
            missed: RefCell::default(),
            is_whole: Cell::new(false),
            depth: Cell::new(Depth::Value),
            depth_min: Cell::new(Depth::Name),
            passes: 0,
            is_guess: Cell::new(false),
            guesses_left: Cell::new(0),
            misses_before_call: Cell::new(0),
            last_replies: RefCell::default(),
            bytes: 0,
        }
    }

    /// About the memory of its loans.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The passes so far.
    pub fn passes(&self) -> u32 {
        self.passes
    }

    /// The transaction's time in the terms of a group.
    pub fn time_ms(&self, group: GroupId) -> u64 {
        self.wall_ms.saturating_add(self.ahead_of(group))
    }

    /// How far that is ahead of the wall clock.
    pub fn ahead_of(&self, group: GroupId) -> u64 {
        self.aheads.get(&group).copied().unwrap_or(0)
    }

    /// A deadline of a group by the wall clock.
    fn on_wall(&self, group: GroupId, at_ms: u64) -> Option<NonZeroU64> {
        NonZeroU64::new(at_ms.saturating_sub(self.ahead_of(group)).max(at_ms.min(1)))
    }

    #[inline]
    pub(super) fn group_of(&self, key: &[u8]) -> GroupId {
        self.map.group(key_slot(key))
    }

    /// Takes the time of a grant.
    pub fn note_grant(&mut self, group: GroupId, grant: Grant) {
        if self.aheads.insert(group, grant.ahead_ms).is_none() || self.passes < TIMED_PASSES {
            self.wall_ms = self.wall_ms.max(grant.time_ms.saturating_sub(grant.ahead_ms));
        }
        self.has_uneven_times |= self.aheads.len() > 1 && grant.ahead_ms != self.ahead_ms;
        self.ahead_ms = self.ahead_ms.min(grant.ahead_ms);
    }

    /// Claims a key, and asks for as much of it.
    pub(super) fn ask_for(&self, db: u8, key: &[u8], depth: Depth) {
        pulse::work(4);
        let (number, mut asked) = (lock_number(db, key), self.asked.borrow_mut());
        let before = asked.get(&number).copied();
        // Two keys can have one number, so a key that is missing after a fetch is asked for again.
        let is_repeated =
            || self.passes == 0 || depth == Depth::Name || !self.is_new_miss((0, number, false));
        if is_repeated() && before >= Some(depth) {
            return;
        }
        asked.insert(number, depth);
        let (group, mut needs) = (self.group_of(key), self.needs.borrow_mut());
        if before.is_none() && !(self.passes > 0 && runtime::mutant!("borrowing.undeclared_not_locked")) {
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

    /// Notes a miss, and returns whether this pass has not had it yet.
    fn is_new_miss(&self, name: (u64, u64, bool)) -> bool {
        self.is_guess.set(true);
        self.missed.borrow_mut().insert(name)
    }

    /// Takes a group's loan. `None`: it is malformed.
    pub fn take_loan(&mut self, group: GroupId, need: Need<'_>, loan: &[u8]) -> Option<()> {
        pulse::work(4 + loan.len() as u64 / 64);
        self.bytes += LOAN_BYTES + loan.len();
        let pack = &mut Pack(loan);
        match need {
            Need::Key { db, key, .. } if loan.is_empty() => {
                self.databases.entry(db).or_default().keys.insert(Key::from_slice(key), None);
            }
            Need::Key { db, key, .. } => {
                let id = self.take_value(group, db, key, pack)?;
                if !pack.0.is_empty() {
                    self.take_parts(group, (id, 0, 0), Window::decode(pack.0)?)?;
                }
            }
            Need::Parts { id, from, bytes } => {
                self.take_parts(group, (id, from, bytes), Window::decode(loan)?)?
            }
            Need::Walk { db, from, bytes } => {
                self.take_walk(group, (db, from, bytes), Window::decode(loan)?)?
            }
            Need::Len { db } => {
                let len = self.databases.entry(db).or_default().len.get_or_insert(0);
                *len = len.saturating_add(pack.number()?);
            }
            Need::Usage { db, key } => {
                _ = self
                    .databases
                    .entry(db)
                    .or_default()
                    .usages
                    .insert(Key::from_slice(key), Usage::take(pack)?)
            }
            Need::Watch { token } => self.take_watch(group, token, pack)?,
            Need::Libraries { .. } if loan.is_empty() => {}
            Need::Libraries { .. } => self.libraries = (pack.number()?, pack.0.into()),
            Need::Scripts { .. } => self.scripts.add_encoded(pack)?,
            Need::Skips { attempt } => {
                let joined = self.skips.entry(attempt.to_vec()).or_insert_with(|| loan.to_vec());
                joined.iter_mut().zip(loan).for_each(|(all, one)| *all |= one);
            }
            Need::Answer { .. } => return None,
        }
        Some(())
    }

    /// Returns the id that the value's parts have in its group.
    fn take_value(&mut self, group: GroupId, db: u8, key: &[u8], pack: &mut Pack<'_>) -> Option<u64> {
        let (kind, expires) = (Type::of(pack.number()?)?, self.on_wall(group, pack.number()?));
        let (depth, bytes) = (if pack.flag()? { Depth::Outline } else { Depth::Value }, pack.next()?);
        let id = Value { kind, bytes, expires }.extent().id;
        let bytes = if id == 0 {
            Key::from_slice(bytes)
        } else {
            let place = *self.places.entry((group, id)).or_insert(self.large.len());
            let large = || Large { group, id, key: (db, Key::from_slice(key)), parts: Ranges::default() };
            self.large.extend((place == self.large.len()).then(large));
            Extent::renumbered(bytes, place as u64 + 1).into()
        };
        let known = self.databases.entry(db).or_default().keys.entry(Key::from_slice(key)).or_default();
        if known.as_ref().is_none_or(|known| known.depth < depth) {
            *known = Some(Loan { kind, bytes, expires, depth });
        }
        Some(id)
    }

    fn take_parts(
        &mut self,
        group: GroupId,
        (id, from, bytes): (u64, u64, usize),
        window: Window<'_>,
    ) -> Option<()> {
        let parts = &mut self.large[*self.places.get(&(group, id))?].parts;
        for (number, part) in numbered(window.items) {
            pulse::work(2);
            parts.items.insert(number, part.to_vec());
        }
        parts.cover(from, window.last);
        if let Some(from) = parts.gap(from).filter(|_| bytes > STEP_BYTES) {
            self.needs.get_mut().add(group, Need::Parts { id, from, bytes: bytes - STEP_BYTES });
        }
        Some(())
    }

    fn take_walk(
        &mut self,
        group: GroupId,
        (db, from, bytes): (u8, u64, usize),
        window: Window<'_>,
    ) -> Option<()> {
        for (cursor, item) in numbered(window.items) {
            let (pack, mut keys) = (&mut Pack(item), SmallVec::new());
            while let Some(key) = pack.next() {
                pulse::work(8);
                self.bytes += 2 * LOAN_BYTES;
                self.take_value(group, db, key, pack)?;
                keys.push(Key::from_slice(key));
            }
            self.databases.entry(db).or_default().order.items.insert(cursor, keys);
        }
        let last = match self.map.slots(group).end {
            SLOT_COUNT => window.last,
            end => window.last.min(Position::slot_start(end).cursor() - 1),
        };
        self.databases.entry(db).or_default().order.cover(from, last);
        if let Some(from) = window.last.checked_add(1).filter(|_| bytes > STEP_BYTES) {
            self.needs.get_mut().add(group, Need::Walk { db, from, bytes: bytes - STEP_BYTES });
        }
        Some(())
    }

    fn take_watch(&mut self, group: GroupId, token: u64, pack: &mut Pack<'_>) -> Option<()> {
        let mut all =
            self.watches.remove(&token).unwrap_or(Some(Vec::new())).filter(|_| pack.flag().is_some());
        while let Some(all) = all.as_mut().filter(|_| !pack.0.is_empty()) {
            let (db, expires) = (pack.db()?, self.on_wall(group, pack.number()?));
            all.push(Watched { db, key: pack.next()?.to_vec(), expires });
        }
        self.watches.insert(token, all);
        Some(())
    }

    /// The keys that the leaders have added to the claims, each with its group.
    pub fn watched_numbers(&self) -> impl Iterator<Item = (GroupId, u64)> {
        let watched = self.watches.values().flatten().flatten();
        watched.map(|Watched { db, key, .. }| (self.group_of(key), lock_number(*db, key)))
    }

    /// The borrowed value that has an id, or whose copy has it.
    pub(super) fn large_of(&self, id: u64) -> Option<&Large> {
        let place = usize::try_from(id % (1 << PLACE_BITS)).ok()?.checked_sub(1)?;
        self.large.get(place).filter(|_| id < NEW_IDS)
    }

    /// Asks for the parts from a number on. Each further pass that misses a part fetches more, so that few passes reach all.
    fn miss_parts(&self, id: u64, large: &Large, from: u64, is_walk: bool) {
        if !self.is_new_miss((id, from, is_walk)) {
            return;
        }
        let ask =
            |from, bytes| self.needs.borrow_mut().add(large.group, Need::Parts { id: large.id, from, bytes });
        let misses = large.parts.count_miss(self.passes).map(|count| count.min(40));
        match misses {
            Some(count) if is_walk => ask(from, WINDOW_BYTES << (count * 3 / 2).min(30)),
            _ => ask(from, if is_walk { WINDOW_BYTES / 8 } else { 0 }),
        }
        if let (Some(count @ 4..), Some(first), false) = (misses, large.parts.gap(0), is_walk) {
            ask(first, WINDOW_BYTES << (count * 2 / 3));
        }
    }

    /// Asks for the keys from a cursor on: in its group at first, and in all later groups if the walk goes on.
    fn miss_keys(&self, db: u8, order: Option<&Ranges<SmallVec<[Key; 1]>>>, from: u64) {
        if !self.is_new_miss((NEW_IDS + u64::from(db), from, true)) {
            return;
        }
        self.claim_all();
        let misses = order.and_then(|order| order.count_miss(self.passes)).unwrap_or(0);
        for group in self.map.all() {
            let slots = self.map.slots(group);
            let start = from.max(Position::slot_start(slots.start).cursor());
            let gap = order.map_or(Some(start), |order| order.gap(start));
            if let Some(gap) = gap.filter(|gap| *gap < Position::slot_start(slots.end).cursor())
                && (gap == from || misses > 0)
            {
                let bytes = WINDOW_BYTES << (2 * misses).min(20);
                self.needs.borrow_mut().add(group, Need::Walk { db, from: gap, bytes });
            }
        }
    }

    fn in_own_time(&self, at: Option<NonZeroU64>) -> Option<NonZeroU64> {
        at.map(|at| at.saturating_add(self.ahead_ms))
    }
}

impl Parts for Borrowed {
    fn part(&self, id: u64, number: u64) -> Option<&[u8]> {
        let large = self.large_of(id)?;
        let found = large.parts.items.get(&number);
        if found.is_none() && large.parts.gap(number) == Some(number) {
            self.miss_parts(id, large, number, false);
        }
        found.map(Vec::as_slice)
    }

    fn parts(&self, id: u64, from: u64) -> Box<dyn Iterator<Item = (u64, &[u8])> + '_> {
        let Some(large) = self.large_of(id) else { return Box::new(std::iter::empty()) };
        let parts = large.parts.walk(from, move |gap| self.miss_parts(id, large, gap, true));
        Box::new(parts.map(|(number, part)| (number, &part[..])))
    }

    fn alias(&self, id: u64, drawn: u64) -> Option<u64> {
        self.large_of(id).map(|_| (id % (1 << PLACE_BITS)) | (drawn - self.drawn()) << PLACE_BITS)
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

impl Keyspace for Borrowed {
    fn now_ms(&self) -> u64 {
        self.wall_ms.saturating_add(self.ahead_ms)
    }

    fn ahead_ms(&self) -> u64 {
        self.ahead_ms
    }

    fn peek(&self, db: u8, key: &[u8]) -> Option<Value<'_>> {
        let depth = self.depth.get().max(self.depth_min.get());
        match self.databases.get(&db).and_then(|database| database.keys.get(key)) {
            Some(Some(loan)) if loan.depth >= depth => {
                return Some(Value {
                    kind: loan.kind,
                    bytes: &loan.bytes,
                    expires: self.in_own_time(loan.expires),
                });
            }
            Some(None) => {}
            _ if depth == Depth::Name => {}
            _ => self.ask_for(db, key, depth),
        }
        None
    }

    fn usage(&self, db: u8, key: &[u8]) -> Usage {
        let known = self.databases.get(&db).and_then(|database| database.usages.get(key));
        if known.is_none()
            && self.level >= LENT_USAGE.needs
            && self.is_new_miss((0, lock_number(db, key), true))
        {
            self.ask_for_usage(db, key);
        }
        known.copied().unwrap_or(Usage::Unknown)
    }

    fn limits(&self) -> Limits {
        self.limits
    }

    fn drawn(&self) -> u64 {
        NEW_IDS + (self.seed >> 3)
    }

    fn libraries(&self) -> &Rc<[u8]> {
        &self.libraries.1
    }

    fn scripts(&self) -> &StoredScripts {
        &self.scripts
    }

    fn len(&self, db: u8) -> usize {
        let len = self.databases.get(&db).and_then(|database| database.len);
        if len.is_none() && self.is_new_miss((NEW_IDS + u64::from(db), 0, false)) {
            self.depth_min.set(Depth::Outline); // a count depends on what the writes replace
            self.claim_all();
            self.map.all().for_each(|group| self.needs.borrow_mut().add(group, Need::Len { db }));
        }
        len.unwrap_or(0)
    }

    fn walk(&self, db: u8, from: Position) -> Box<dyn Iterator<Item = (Position, KeysAt<'_>)> + '_> {
        let order = self.databases.get(&db).map(|database| &database.order);
        match order {
            _ if from >= Position::slot_start(SLOT_COUNT) => {}
            None => self.miss_keys(db, None, from.cursor()),
            Some(known) => {
                let found = known.walk(from.cursor(), move |gap| self.miss_keys(db, order, gap));
                return Box::new(found.map(|(cursor, keys)| {
                    (Position::from_cursor(cursor), keys.iter().map(Key::as_slice).collect())
                }));
            }
        }
        Box::new(std::iter::empty())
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
        let converted = |one: &Watched| Watched { expires: self.in_own_time(one.expires), ..one.clone() };
        let watched = self.watches.get(&token)?.as_ref()?;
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

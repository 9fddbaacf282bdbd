//! A rehearsal: a throw-away overlay that shows a group's keys after commands that are not in its log.

use std::borrow::Cow;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::Range;
use std::rc::Rc;

use foldhash::fast::RandomState;
use indexmap::IndexMap;
use runtime::pulse;
use smallvec::SmallVec;

use crate::base::errors::Stop;
use crate::base::events::{Class, Events};
use crate::base::glob;
use crate::base::hash::Position;
use crate::base::limits::{DATABASES, Limits};
use crate::data::keyspace::{Expires, KeysAt, Keyspace, Parts, Sieve, Sifted, Type, Usage, Value, Watched};
use crate::data::patched::Patched;
use crate::data::scripts::StoredScripts;
use crate::entry::command::Command;
use crate::entry::wait::WaiterAction;
use crate::exec::work::{execute, execute_call};

/// Reads what a command would read, and changes nothing.
pub fn rehearse(keys: &dyn Keyspace, command: &Command<'_>) {
    rehearse_within(keys, command, u64::MAX);
}

/// The same, up to about `units_max` of [work](pulse::work).
pub fn rehearse_within(keys: &dyn Keyspace, command: &Command<'_>, units_max: u64) {
    let (out, work_until) = (&mut Vec::new(), pulse::counted().saturating_add(units_max));
    let at = |unix_ms| Rehearsal { work_until, ..Rehearsal::new(keys, unix_ms) };
    let _is_known = match command.with_limits().0 {
        Command::Wait(wait) => match &wait.step {
            WaiterAction::Attempt(_, call) => execute_call(call, &mut at(wait.time_ms), out),
            WaiterAction::Leave | WaiterAction::Fence => true,
        },
        _ => execute(&mut at(0), command, out),
    };
}

/// The keys of a group under an overlay of changes. A leader decides commands on it.
pub struct Rehearsal<'k> {
    base: &'k dyn Keyspace,
    now_ms: u64,
    /// The running command sees all times this much later. The times within a borrowed hash or stream are those of its own group.
    pub(crate) shift_ms: u64,
    databases: [Database<'k>; DATABASES as usize],
    /// Changed parts, by id and number; `None`: removed.
    parts: BTreeMap<(u64, u64), Option<Vec<u8>>>,
    /// Long stretches of removed parts that walks have met, and jump from then on: the last number, by id and first number.
    removed: RefCell<BTreeMap<(u64, u64), u64>>,
    drawn: u64,
    libraries: Rc<[u8]>,
    scripts: StoredScripts,
    /// How often something was changed.
    changes: u64,
    /// A lookup has skipped a key that expired after the log's time, or has found a hash with an expired field.
    missed_expired: Cell<bool>,
    /// Its commands would do the same at any time before this one.
    holds_until_ms: Cell<u64>,
    /// The memory that the changes take, here or in a replica that applies them.
    taken_bytes: u64,
    /// What they may take with the request that runs.
    allowed_bytes: u64,
    /// The [count of work](pulse::counted) that the request may reach.
    work_until: u64,
    /// The events that it records, where no replica will run its commands.
    pub(crate) wanted_events: Events,
    pub(crate) events: Vec<(&'static str, u8, Key)>,
}

/// What a changed key, and a changed part, take beside their bytes.
const KEY_BYTES: u64 = 256;
const PART_BYTES: u64 = 96;

/// The [work](pulse::work) of finding or changing one of them.
const LOOKUP_UNITS: u64 = 6;

/// The number of removed parts in a row from which a jump is cheaper than a walk.
const STRETCH_PARTS_MIN: usize = 8;

/// What has changed of a database.
struct Database<'k> {
    /// The database of the base that lies below it. `None`: it was emptied.
    base: Option<u8>,
    /// `None`: the key was removed.
    changed: IndexMap<Key, Option<Kept<'k>>, RandomState>,
    /// The same keys by their positions, from the first walk on.
    order: OnceCell<BTreeMap<Position, Vec<Key>>>,
    added: usize,
    removed: usize,
}

type Key = SmallVec<u8, 32>;

struct Kept<'k> {
    kind: Type,
    value: Patched<'k>,
    expires: Option<NonZeroU64>,
}

impl Kept<'_> {
    fn as_value(&self) -> Value<'_> {
        Value { kind: self.kind, bytes: self.value.bytes(), expires: self.expires }
    }
}

impl<'k> Database<'k> {
    fn new(base: Option<u8>) -> Database<'k> {
        Database { base, changed: IndexMap::default(), order: OnceCell::new(), added: 0, removed: 0 }
    }

    fn order(&self) -> &BTreeMap<Position, Vec<Key>> {
        self.order.get_or_init(|| {
            let mut order = BTreeMap::<_, Vec<_>>::new();
            for key in self.changed.keys() {
                pulse::work(LOOKUP_UNITS);
                order.entry(Position::of(key)).or_default().push(key.clone());
            }
            order
        })
    }
}

impl<'k> Rehearsal<'k> {
    /// An empty overlay on `base` at a time.
    pub fn new(base: &'k dyn Keyspace, unix_ms: u64) -> Rehearsal<'k> {
        let mut number = 0..DATABASES;
        let databases = std::array::from_fn(|_| Database::new(number.next()));
        let now_ms = unix_ms.max(base.now_ms());
        Rehearsal {
            base,
            now_ms,
            shift_ms: 0,
            databases,
            parts: BTreeMap::new(),
            removed: RefCell::default(),
            drawn: base.drawn(),
            libraries: Rc::clone(base.libraries()),
            scripts: base.scripts().clone(),
            changes: 0,
            missed_expired: Cell::new(false),
            holds_until_ms: Cell::new(u64::MAX),
            taken_bytes: 0,
            allowed_bytes: base.limits().memory_bytes,
            work_until: u64::MAX,
            wanted_events: Events::default(),
            events: Vec::new(),
        }
    }

    /// How often something was changed.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Each changed key: its database, the database of the base below that, its name and its value.
    pub(crate) fn changed_keys(&self) -> impl Iterator<Item = (u8, Option<u8>, &[u8], Option<Value<'_>>)> {
        (0..).zip(&self.databases).flat_map(|(db, database)| {
            database
                .changed
                .iter()
                .map(move |(key, kept)| (db, database.base, &key[..], kept.as_ref().map(Kept::as_value)))
        })
    }

    /// The changed parts of a value. A removed one is empty.
    pub(crate) fn changed_parts(&self, id: u64) -> impl Iterator<Item = (u64, &[u8])> {
        let parts = self.parts.range((id, 0)..=(id, u64::MAX));
        parts.map(|((_, number), part)| (*number, part.as_deref().unwrap_or_default()))
    }

    /// The memory that the changes take.
    pub(crate) fn taken_bytes(&self) -> u64 {
        self.taken_bytes
    }

    /// Gives the next request its own allowance of memory.
    pub(crate) fn begin_request(&mut self) {
        self.allowed_bytes = self.taken_bytes.saturating_add(self.base.limits().memory_bytes);
    }

    /// Whether the request has exceeded its memory or its work. All parts are absent from then on, so that its command
    /// soon ends. Its result is void.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.taken_bytes > self.allowed_bytes || pulse::counted() > self.work_until
    }

    /// Hands out whether a lookup has skipped a key that has expired though the log does not say so yet.
    pub(crate) fn take_missed_expired(&self) -> bool {
        self.missed_expired.take()
    }

    /// The first time at which its commands could have had another result: a key that they have seen expires, or they have asked for the time.
    pub(crate) fn holds_until_ms(&self) -> u64 {
        self.holds_until_ms.get()
    }

    /// Whether nothing has changed that is watched under a number.
    pub(crate) fn is_unchanged(&self, token: u64) -> bool {
        let is_as_before = |watched: &Watched| {
            let database = &self.databases[usize::from(watched.db)];
            let is_touched = database.changed.contains_key(&watched.key[..]);
            database.base == Some(watched.db) && !is_touched && self.is_alive(watched.expires)
        };
        self.base.watched(token).is_some_and(|watched| watched.iter().all(is_as_before))
    }

    fn is_alive(&self, expires: Option<NonZeroU64>) -> bool {
        let Some(at_ms) = expires.map(u64::from) else { return true };
        if at_ms > self.now_ms {
            self.holds_until_ms.update(|until_ms| until_ms.min(at_ms));
        }
        at_ms > self.now_ms
    }

    /// A deadline as the running command sees it.
    fn shifted(&self, at: Option<NonZeroU64>) -> Option<NonZeroU64> {
        at.map(|at| at.saturating_add(self.shift_ms))
    }

    fn unshifted(&self, at: Option<NonZeroU64>) -> Option<NonZeroU64> {
        at.and_then(|at| NonZeroU64::new(at.get().saturating_sub(self.shift_ms).max(1)))
    }

    /// What was written under a key. `None`: it is as in the base. `Some(None)`: it is gone.
    fn kept(&self, db: u8, key: &[u8]) -> Option<Option<&Kept<'k>>> {
        pulse::work(LOOKUP_UNITS);
        let changed = self.databases[usize::from(db)].changed.get(key)?;
        Some(changed.as_ref().filter(|kept| self.is_alive(kept.expires)))
    }

    /// The value of a key that is still there.
    fn find(&self, db: u8, key: &[u8], is_use: bool) -> Option<Value<'_>> {
        let value = match self.kept(db, key) {
            None => self.of_base(self.databases[usize::from(db)].base?, key, is_use)?,
            Some(kept) => {
                // The caller may go through the whole value, as the base assumes too.
                pulse::work(kept.filter(|_| is_use).map_or(0, |kept| kept.value.len() as u64 / 64));
                kept?.as_value()
            }
        };
        Some(Value { expires: self.shifted(value.expires), ..value })
    }

    fn of_base(&self, base: u8, key: &[u8], is_use: bool) -> Option<Value<'k>> {
        let value = if is_use { self.base.value(base, key) } else { self.base.peek(base, key) }?;
        if !self.is_alive(value.expires) {
            self.missed_expired.set(true);
            return None;
        }
        if !self.is_alive(self.unshifted(value.field_deadline())) {
            self.missed_expired.set(true);
        }
        Some(value)
    }

    fn set(&mut self, db: u8, key: &[u8], was_there: bool, value: Option<Kept<'k>>) {
        let is_there = value.is_some();
        let bytes =
            |value: &Option<Kept<'_>>| -> u64 { value.as_ref().map_or(0, |kept| kept.value.len() as u64) };
        self.changes += 1;
        let database = &mut self.databases[usize::from(db)];
        database.added += usize::from(is_there && !was_there);
        database.removed += usize::from(was_there && !is_there);
        let new_bytes = bytes(&value);
        match database.changed.insert(Key::from(key), value) {
            Some(old) => self.taken_bytes += new_bytes.saturating_sub(bytes(&old)),
            None => {
                self.taken_bytes += KEY_BYTES + key.len() as u64 + new_bytes;
                if let Some(order) = database.order.get_mut() {
                    order.entry(Position::of(key)).or_default().push(Key::from(key));
                }
            }
        }
    }

    /// What stands under a key that exists, to be changed. A replica may copy it for that, so its memory counts.
    fn edit(&mut self, db: u8, key: &[u8]) -> Option<&mut Kept<'k>> {
        if let Some(kept) = self.kept(db, key) {
            kept?;
        } else {
            let Value { kind, bytes, expires } =
                self.of_base(self.databases[usize::from(db)].base?, key, false)?;
            self.set(db, key, true, Some(Kept { kind, value: Patched::new(Cow::Borrowed(bytes)), expires }));
        }
        self.changes += 1;
        self.databases[usize::from(db)].changed.get_mut(key)?.as_mut()
    }

    /// Takes out the known stretch of removed parts around a number: its first and last number.
    fn take_stretch(&self, id: u64, number: u64) -> Option<(u64, u64)> {
        let mut removed = self.removed.borrow_mut();
        let (&(_, first), &last) = removed.range((id, 0)..=(id, number)).next_back()?;
        (number <= last).then(|| removed.remove(&(id, first)))?.map(|last| (first, last))
    }

    /// A walk of the base from a position on, with the changes of its database.
    fn merge<'s>(
        &'s self,
        db: u8,
        from: Position,
        base: impl Iterator<Item = Sifted<'s>>,
    ) -> impl Iterator<Item = Sifted<'s>> {
        let changed = self.databases[usize::from(db)].order().range(from..).map(|(position, _)| *position);
        let (mut base, mut changed) = (base.peekable(), changed.peekable());
        std::iter::from_fn(move || {
            let next = [base.peek().map(|next| next.position), changed.peek().copied()];
            let position = next.into_iter().flatten().min()?;
            pulse::work(1);
            changed.next_if(|next| *next == position);
            let of_base = base.next_if(|next| next.position == position);
            let (keys, passed) = of_base.map(|found| (found.keys, found.passed)).unwrap_or_default();
            Some(Sifted { position, keys: self.at(db, position, keys), passed })
        })
    }

    /// The keys at a position of a database of which some may have changed.
    fn at<'s>(&'s self, db: u8, position: Position, base: KeysAt<'s>) -> KeysAt<'s> {
        let database = &self.databases[usize::from(db)];
        let is_left = |key: &&[u8]| {
            let of_base = || database.base.and_then(|base| self.of_base(base, key, false)).is_some();
            !database.changed.contains_key(*key) && of_base()
        };
        let mut keys: KeysAt<'_> = base.into_iter().filter(is_left).collect();
        for key in database.order().get(&position).into_iter().flatten() {
            if database.changed[key].as_ref().is_some_and(|kept| self.is_alive(kept.expires)) {
                keys.push(key);
            }
        }
        keys.sort_unstable();
        keys
    }
}

impl Parts for Rehearsal<'_> {
    fn alias(&self, id: u64, drawn: u64) -> Option<u64> {
        self.base.alias(id, drawn).filter(|_| self.changed_parts(id).next().is_none())
    }

    fn part(&self, id: u64, number: u64) -> Option<&[u8]> {
        if self.is_exhausted() {
            return None;
        }
        pulse::work(LOOKUP_UNITS);
        self.parts.get(&(id, number)).map_or_else(|| self.base.part(id, number), Option::as_deref)
    }

    fn parts(&self, id: u64, from: u64) -> Box<dyn Iterator<Item = (u64, &[u8])> + '_> {
        if self.is_exhausted() {
            return Box::new(std::iter::empty());
        }
        let seek = move |from| {
            (self.base.parts(id, from).peekable(), self.parts.range((id, from)..=(id, u64::MAX)).peekable())
        };
        let (mut base, mut changed) = seek(from);
        Box::new(std::iter::from_fn(move || {
            let (mut first, mut last, mut passed) = (u64::MAX, 0, 0);
            let found = loop {
                pulse::work(1);
                let end = base.peek().map_or(u64::MAX, |(number, _)| *number);
                let Some((&(_, number), part)) = changed.next_if(|((_, number), _)| *number <= end) else {
                    break base.next();
                };
                base.next_if(|(hidden, _)| *hidden == number);
                if let Some(part) = part {
                    break Some((number, &part[..]));
                }
                (first, last, passed) = (first.min(number), number, passed + 1);
                if let Some((from, to)) = self.take_stretch(id, number) {
                    (first, passed) = (first.min(from), STRETCH_PARTS_MIN);
                    (base, changed) = seek(to);
                }
            };
            if passed >= STRETCH_PARTS_MIN {
                self.removed.borrow_mut().insert((id, first), last);
            }
            found.filter(|_| pulse::counted() <= self.work_until)
        }))
    }
}

impl Keyspace for Rehearsal<'_> {
    fn now_ms(&self) -> u64 {
        self.holds_until_ms.set(self.now_ms.saturating_add(1));
        self.now_ms.saturating_add(self.shift_ms)
    }

    fn ahead_ms(&self) -> u64 {
        self.base.ahead_ms().saturating_add(self.shift_ms)
    }

    fn advance(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms.saturating_sub(self.shift_ms));
    }

    fn remove_expired(&mut self) {}

    fn peek(&self, db: u8, key: &[u8]) -> Option<Value<'_>> {
        self.find(db, key, false)
    }

    fn value(&self, db: u8, key: &[u8]) -> Option<Value<'_>> {
        self.find(db, key, true)
    }

    fn read_at(&self, db: u8, key: &[u8], offset: usize, part: &mut [u8]) -> Result<Option<usize>, Stop> {
        let base = self.databases[usize::from(db)].base;
        match (self.kept(db, key), base) {
            (Some(Some(kept)), _) if kept.kind != Type::String => {
                let string = self.string(db, key)?.unwrap_or_default();
                string.read_at(self, offset, part);
                Ok(Some(string.length()))
            }
            (Some(Some(kept)), _) => {
                kept.value.read_at(offset, part);
                Ok(Some(kept.value.len()))
            }
            (None, Some(base)) if self.of_base(base, key, false).is_some() => {
                self.base.read_at(base, key, offset, part)
            }
            _ => {
                part.fill(0);
                Ok(None)
            }
        }
    }

    fn prefetch(&self, db: u8, keys: &[&[u8]]) {
        self.databases[usize::from(db)].base.inspect(|base| self.base.prefetch(*base, keys));
    }

    fn limits(&self) -> Limits {
        self.base.limits()
    }

    fn exists(&self, db: u8, key: &[u8]) -> bool {
        self.expires(db, key).is_some()
    }

    fn expires(&self, db: u8, key: &[u8]) -> Option<Option<NonZeroU64>> {
        Some(self.shifted(match self.kept(db, key) {
            Some(kept) => kept?.expires,
            None => self.of_base(self.databases[usize::from(db)].base?, key, false)?.expires,
        }))
    }

    fn put_value(&mut self, db: u8, key: &[u8], kind: Type, bytes: &[u8], expires: Expires) {
        let before = self.expires(db, key);
        let expires = self.unshifted(expires.or_before(|| before.flatten()));
        if before.is_none() {
            self.notify(Class::New, "new", db, key);
        }
        pulse::work(bytes.len() as u64 / 64);
        self.set(
            db,
            key,
            before.is_some(),
            Some(Kept { kind, value: Patched::new(bytes.to_vec().into()), expires }),
        );
    }

    fn put_part(&mut self, id: u64, number: u64, part: Option<&[u8]>) {
        self.changes += 1;
        if self.is_exhausted() {
            return;
        }
        if part.is_some() {
            self.take_stretch(id, number);
        }
        let bytes = part.map_or(0, <[u8]>::len) as u64;
        pulse::work(LOOKUP_UNITS + bytes / 64);
        self.taken_bytes += match self.parts.insert((id, number), part.map(<[u8]>::to_vec)) {
            Some(old) => bytes.saturating_sub(old.map_or(0, |old| old.len() as u64)),
            None => PART_BYTES + bytes,
        };
    }

    fn draw(&mut self) -> u64 {
        self.changes += 1;
        self.drawn += 1;
        self.drawn
    }

    fn id_of(&self, drawn: u64) -> u64 {
        self.base.id_of(drawn)
    }

    fn drawn(&self) -> u64 {
        self.drawn
    }

    fn notify(&mut self, class: Class, event: &'static str, db: u8, key: &[u8]) {
        if self.wanted_events.wants(class) {
            self.taken_bytes += PART_BYTES + key.len() as u64;
            self.events.push((event, db, Key::from(key)));
        }
    }

    fn replaced_type(&self, db: u8, key: &[u8]) -> Option<Type> {
        self.wanted_events.has_replacements().then(|| Some(self.peek(db, key)?.kind))?
    }

    fn scripts(&self) -> &StoredScripts {
        &self.scripts
    }

    fn set_scripts(&mut self, scripts: StoredScripts) {
        self.changes += 1;
        self.scripts = scripts;
    }

    fn libraries(&self) -> &Rc<[u8]> {
        &self.libraries
    }

    fn set_libraries(&mut self, libraries: &[u8]) {
        self.changes += 1;
        self.libraries = libraries.into();
    }

    fn write_at(&mut self, db: u8, key: &[u8], offset: usize, part: &[u8]) -> Option<usize> {
        let value = &mut self.edit(db, key).filter(|kept| kept.kind == Type::String)?.value;
        let before = value.len();
        value.write_at(offset, part);
        let len = value.len();
        pulse::work((len - before + part.len()) as u64 / 64);
        self.taken_bytes += (len - before) as u64;
        Some(len)
    }

    fn expire(&mut self, db: u8, key: &[u8], at_ms: Option<NonZeroU64>) -> bool {
        let at_ms = self.unshifted(at_ms);
        self.edit(db, key).map(|kept| kept.expires = at_ms).is_some()
    }

    fn remove(&mut self, db: u8, key: &[u8]) -> bool {
        let is_there = self.expires(db, key).is_some();
        if is_there {
            self.set(db, key, true, None);
        }
        is_there
    }

    fn clear(&mut self, db: Option<u8>) {
        self.changes += 1;
        match db {
            Some(db) => self.databases[usize::from(db)] = Database::new(None),
            None => self.databases = std::array::from_fn(|_| Database::new(None)),
        }
    }

    fn swap(&mut self, a: u8, b: u8) {
        self.changes += 1;
        self.databases.swap(a.into(), b.into());
    }

    fn len(&self, db: u8) -> usize {
        let database = &self.databases[usize::from(db)];
        let of_base = database.base.map_or(0, |base| self.base.len(base));
        (of_base + database.added).saturating_sub(database.removed)
    }

    fn walk(&self, db: u8, from: Position) -> Box<dyn Iterator<Item = (Position, KeysAt<'_>)> + '_> {
        let base = self.databases[usize::from(db)].base.map(|base| self.base.walk(base, from));
        let base = base.into_iter().flatten().map(|(position, keys)| Sifted { position, keys, passed: 0 });
        Box::new(self.merge(db, from, base).map(|found| (found.position, found.keys)))
    }

    fn sift(
        &self,
        db: u8,
        from: Position,
        sieve: Sieve<'_>,
    ) -> Option<Box<dyn Iterator<Item = Sifted<'_>> + '_>> {
        let below = self.databases[usize::from(db)].base?;
        if let Some(base) = self.base.sift(below, from, sieve) {
            return Some(Box::new(self.merge(db, from, base)));
        }
        // The merge looks each key up again, so it gets only those that match. A SCAN must count the others too.
        sieve.count.is_none().then_some(())?;
        let pattern = sieve.pattern.to_vec();
        let matching = self
            .base
            .walk(below, from)
            .filter(move |(_, keys)| keys.iter().any(|key| glob::matches(&pattern, key)));
        Some(Box::new(self.merge(
            db,
            from,
            matching.map(|(position, keys)| Sifted { position, keys, passed: 0 }),
        )))
    }

    fn usage(&self, db: u8, key: &[u8]) -> Usage {
        self.base.usage(db, key)
    }

    fn random(&self) -> u64 {
        self.base.random()
    }

    fn slots(&self) -> Range<u16> {
        self.base.slots()
    }

    fn count_keys(&self) {
        self.base.count_keys();
    }

    fn slot_len(&self, slot: u16) -> usize {
        if self.databases[0].base == Some(0) { self.base.slot_len(slot) } else { 0 }
    }

    fn watched(&self, token: u64) -> Option<Vec<Watched>> {
        self.base.watched(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_keys::TestKeys;

    #[test]
    fn a_walk_passes_only_the_removed_parts_on_its_way() {
        let mut keys = TestKeys::default();
        (0..10_000).for_each(|number| keys.put_part(1, 2 * number, Some(b"old")));
        let mut rehearsal = Rehearsal::new(&keys, 0);
        (0..5000).for_each(|number| rehearsal.put_part(1, 4 * number, None));
        [3, 6, 30_000].into_iter().for_each(|number| rehearsal.put_part(1, number, Some(b"new")));
        let before = pulse::counted();
        let first: Vec<_> = rehearsal.parts(1, 0).take(4).collect();
        assert_eq!(first, [(2, &b"old"[..]), (3, b"new"), (6, b"new"), (10, b"old")]);
        assert_eq!(pulse::counted() - before, 4 + 3, "a step for each part, also a removed one");
        assert_eq!(rehearsal.parts(1, 0).count(), 5002);
    }

    #[test]
    fn a_stretch_of_removed_parts_is_jumped_until_a_part_comes_into_it() {
        let mut keys = TestKeys::default();
        (0..=1000).for_each(|number| keys.put_part(1, number, Some(b"old")));
        let mut rehearsal = Rehearsal::new(&keys, 0);
        (1..1000).for_each(|number| rehearsal.put_part(1, number, None));
        let numbers = |of: &Rehearsal<'_>, from| of.parts(1, from).map(|part| part.0).collect::<Vec<_>>();
        assert_eq!(numbers(&rehearsal, 500), [1000]);
        assert_eq!(numbers(&rehearsal, 0), [0, 1000]);
        let before = pulse::counted();
        assert_eq!(numbers(&rehearsal, 0), [0, 1000]);
        assert!(pulse::counted() - before < 10);
        rehearsal.put_part(1, 700, Some(b"new"));
        assert_eq!(numbers(&rehearsal, 0), [0, 700, 1000]);
    }
}

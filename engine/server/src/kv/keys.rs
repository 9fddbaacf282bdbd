//! The keys as commands see them.

use std::num::NonZeroU64;
use std::ops::{Bound, Range};
use std::rc::Rc;

use redis::events::Class;
use redis::notice::{Event, Notice};
use redis::types::StoredString;
use redis::{Expires, KeysAt, Keyspace, Limits, Stop, Type, Value, Watched};
use runtime::pulse;
use snapshot::PARTITIONS;
use snapshot::{NotYet, Spot, ValueMut};

use super::counting::{Change, Weight};
use super::drawing::Drawing;
use super::entry::{head, head_bytes, map_key, saved_value};
use super::hash::Position;
use super::machine::{Kv, TOUCHED_MAX};
use super::partitions::partition_of;
use super::parts::{Owned, PARTS};

/// The [work](pulse::work) of finding a key or a part, with its share of the command.
pub(super) const LOOKUP_UNITS: u64 = 8;
/// The work of one step of a walk.
pub(super) const STEP_UNITS: u64 = 2;

/// The work of reading or copying `bytes`.
#[inline]
pub(super) fn units_of(bytes: usize) -> u64 {
    bytes as u64 / 64
}

/// A value whose end may be missing.
#[derive(Clone, Copy)]
pub(super) struct Brief<'a> {
    pub(super) front: Value<'a>,
    missing_bytes: usize,
}

impl<'a> Brief<'a> {
    pub(super) fn of(stored: snapshot::Brief<'a>) -> Option<Brief<'a>> {
        Some(Brief { front: saved_value(stored.front)?, missing_bytes: stored.bytes - stored.front.len() })
    }

    /// Whether its key has expired by a time.
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        self.front.expires.is_some_and(|at| at.get() <= now_ms)
    }
}

/// What a write replaces that has found the `saved` value under its key, and what that value owns.
#[inline(always)] // its result would travel through memory
fn replacing(key: &[u8], saved: Option<&[u8]>) -> (Change, Owned) {
    match saved.and_then(saved_value) {
        Some(old) => {
            let (weight, owned) = Owned::weighed(key, old);
            (Change::Was(weight), owned)
        }
        None => (Change::New, Owned::default()),
    }
}

impl Keyspace for Kv {
    fn now_ms(&self) -> u64 {
        self.databases.now_ms
    }

    fn ahead_ms(&self) -> u64 {
        self.databases.ahead_ms
    }

    fn advance(&mut self, now_ms: u64) {
        if now_ms > self.databases.now_ms {
            self.databases.now_ms = now_ms;
        }
    }

    fn remove_expired(&mut self) {
        self.remove_due(None);
    }

    fn note_expired_fields(&mut self, count: usize) {
        self.statistics.expired_fields += count as u64;
    }

    fn peek(&self, db: u8, key: &[u8]) -> Option<Value<'_>> {
        pulse::work(LOOKUP_UNITS);
        Some(self.found(db, key)?.1)
    }

    fn value(&self, db: u8, key: &[u8]) -> Option<Value<'_>> {
        let found = self.used(db, key);
        pulse::work(LOOKUP_UNITS + units_of(found.map_or(0, |found| found.bytes.len())));
        found
    }

    fn read_at(
        &self,
        db: u8,
        key: &[u8],
        offset: usize,
        part: &mut [u8],
    ) -> Result<Option<usize>, redis::Stop> {
        let string = self.used(db, key).map(StoredString::of).transpose()?;
        pulse::work(LOOKUP_UNITS + units_of(part.len()));
        string.unwrap_or_default().read_at(self, offset, part);
        Ok(string.map(StoredString::length))
    }

    fn prefetch(&self, db: u8, keys: &[&[u8]]) {
        self.store.touch(keys.iter().take(TOUCHED_MAX).map(|key| self.spot_of_key(db, key)).collect());
    }

    #[inline]
    fn limits(&self) -> Limits {
        self.limits.get()
    }

    fn usage(&self, db: u8, key: &[u8]) -> redis::Usage {
        let position = self.databases.position(db, key);
        self.eviction.usages(|usages| usages.last = Some(position)); // a loan that follows is no use
        self.usage_at(position)
    }

    fn put_value(&mut self, db: u8, key: &[u8], kind: Type, bytes: &[u8], expires: Expires) {
        pulse::work(LOOKUP_UNITS + units_of(bytes.len()));
        let may_expire = self.databases.first_due != Position::END;
        let expires = expires.or_before(|| may_expire.then(|| self.value(db, key)?.expires)?);
        self.changed(db, key);
        let (position, located) = self.recent_keys.get_mut().locate(self.databases.space(db), key);
        let (weight, owned) = Owned::weighed(key, Value { kind, bytes, expires });
        let seen = self
            .store
            .put(located, (&head(kind, expires), bytes), |seen| seen.map(|saved| replacing(key, saved)));
        let (before, old) = seen.unwrap_or_else(|NotYet| self.replacing_cold(position, key));
        if old != owned {
            self.set_owned(&map_key(position, key), old, owned);
            if old.id != 0 && old.id != owned.id {
                self.discard(old.id);
            }
        }
        let had_expired = matches!(before, Change::Was(old) if !self.databases.is_alive(old.expires));
        if had_expired {
            self.notify(Class::Expired, "expired", db, key);
        }
        if had_expired || before == Change::New {
            self.notify(Class::New, "new", db, key);
        }
        self.count(db, position, before, Some(weight));
        self.note_use(position);
        self.eviction.writes += 1;
    }

    fn put_part(&mut self, id: u64, number: u64, part: Option<&[u8]>) {
        self.write_part(id, number, part);
    }

    fn splice_part(&mut self, id: u64, number: u64, range: Range<usize>, with: &[u8]) {
        self.change_part(id, number, range, with);
    }

    fn draw(&mut self) -> u64 {
        let drawn = self.drawn().saturating_add(1);
        match (&mut self.databases.counters, self.drawing) {
            (Some(counters), Drawing::InSection(partition)) => counters.0[partition] = drawn,
            (Some(counters), Drawing::Alone(_)) => counters.0.fill(drawn),
            (None, _) => {}
        }
        self.databases.drawn = self.databases.drawn.max(drawn);
        drawn
    }

    fn drawn(&self) -> u64 {
        match (&self.databases.counters, self.drawing) {
            (Some(counters), Drawing::InSection(partition))
                if !runtime::mutant!("round.shares_one_counter") =>
            {
                counters.0[partition]
            }
            _ => self.databases.drawn,
        }
    }

    fn aim_ids(&mut self, db: u8, key: &[u8]) {
        if let (Some(_), Drawing::Alone(partition), ..=redis::KEY_BYTES_MAX) =
            (&self.databases.counters, &mut self.drawing, key.len())
        {
            *partition =
                partition_of(self.recent_keys.get_mut().locate(self.databases.space(db), key).0.slot());
        }
    }

    fn id_of(&self, drawn: u64) -> u64 {
        let (Drawing::Alone(partition) | Drawing::InSection(partition)) = self.drawing;
        if self.databases.counters.is_some() {
            drawn.wrapping_mul(PARTITIONS as u64) + partition as u64
        } else {
            drawn
        }
    }

    #[inline]
    fn notify(&mut self, class: Class, name: &'static str, db: u8, key: &[u8]) {
        if self.tuning.settings.events.wants(class) {
            self.notices.push(Notice::Event(Event {
                name: name.into(),
                db,
                key: key.to_vec(),
                place: None,
                term: self.entry.term,
            }));
        }
    }

    #[inline]
    fn replaced_type(&self, db: u8, key: &[u8]) -> Option<Type> {
        self.tuning.settings.events.has_replacements().then(|| Some(self.peek(db, key)?.kind))?
    }

    fn scripts(&self) -> &redis::StoredScripts {
        &self.databases.scripts
    }

    fn set_scripts(&mut self, scripts: redis::StoredScripts) {
        self.group.export.get_mut().iter_mut().for_each(|export| export.note_code());
        self.notices.push(Notice::Scripts(scripts.clone()));
        self.databases.scripts = scripts;
    }

    fn libraries(&self) -> &Rc<[u8]> {
        &self.databases.libraries
    }

    fn set_libraries(&mut self, libraries: &[u8]) {
        self.group.export.get_mut().iter_mut().for_each(|export| export.note_code());
        self.databases.libraries = libraries.into();
    }

    fn write_at(&mut self, db: u8, key: &[u8], offset: usize, part: &[u8]) -> Option<usize> {
        pulse::work(LOOKUP_UNITS);
        let (position, old) = self.found(db, key).filter(|(_, old)| old.kind == Type::String)?;
        let (head_bytes, before) = (head_bytes(old.expires), Weight::of(key, old));
        pulse::work(units_of(part.len() + offset.saturating_sub(old.bytes.len())));
        let bytes = before.bytes + (offset + part.len()).saturating_sub(old.bytes.len()) as u64;
        self.count(db, position, Change::Was(before), Some(Weight { bytes, ..before }));
        self.changed(db, key);
        let written = self.store.change(&map_key(position, key), |mut value| {
            value.write_at(head_bytes + offset, part);
            value.bytes().len() - head_bytes
        });
        written.ok().flatten()
    }

    fn expire(&mut self, db: u8, key: &[u8], at_ms: Option<NonZeroU64>) -> bool {
        pulse::work(LOOKUP_UNITS);
        let Some((position, old)) = self.found(db, key) else { return false };
        let (kind, before) = (old.kind, Weight::of(key, old));
        self.note_use(position);
        self.changed(db, key);
        let change =
            |mut value: ValueMut<'_>| value.splice(0..head_bytes(before.expires), &head(kind, at_ms));
        let _changed = self.store.change(&map_key(position, key), change);
        self.count(db, position, Change::Was(before), Some(Weight { expires: at_ms, ..before }));
        true
    }

    fn remove(&mut self, db: u8, key: &[u8]) -> bool {
        let Some(at) = self.remove_key(db, self.position_of(db, key), key) else { return false };
        let is_there = self.databases.is_alive(at);
        if is_there {
            self.changed(db, key)
        } else {
            self.has_expired(db, key)
        }
        is_there
    }

    fn detach(&mut self, db: u8, key: &[u8]) {
        self.unlink(db, self.position_of(db, key), key);
        self.changed(db, key);
    }

    fn clear(&mut self, db: Option<u8>) {
        self.all_changed();
        self.notices.push(Notice::Flushed { db, index: self.entry.index });
        // A replica whose other databases are empty clears its whole store, so no replica keeps a stage.
        self.close_stages(|_, _| !runtime::mutant!("stage.outlives_flush"));
        self.touch_watched(|of| db.is_none_or(|db| db == of));
        // An estimated count may miss the keys of other databases.
        let has_others =
            db.is_some_and(|db| self.counts.len_of(db) < self.counts.len() || !self.is_counted());
        let has_arrived = db.is_some_and(|db| self.void_move_of(db));
        let has_others = has_others || db.is_some() && self.arrival_mut().is_some();
        if !has_others {
            self.void_move();
        }
        if !has_others && !self.group.keeps_parts {
            return self.clear_all();
        }
        for db in db.map_or(0..redis::DATABASES, |db| db..db + 1) {
            if has_arrived || self.counts.len_of(db) > 0 || !self.is_counted() {
                self.forget_count();
                self.counts.clear(Some(db));
                self.databases.drop_space(db);
            }
        }
    }

    fn swap(&mut self, a: u8, b: u8) {
        self.void_move();
        self.all_changed();
        let is_one = |db| db == a || db == b;
        self.touch_watched(is_one);
        self.databases.swap(a, b);
        self.touch_watched(is_one);
        self.forget_count();
        self.counts.swap(a, b);
    }

    fn len(&self, db: u8) -> usize {
        self.with_counts(|counts| counts.len_of(db))
    }

    fn count_keys(&self) {
        self.count_for_request();
    }

    fn walk(&self, db: u8, from: Position) -> Box<dyn Iterator<Item = (Position, KeysAt<'_>)> + '_> {
        self.walk_database(db, from)
    }

    fn random(&self) -> u64 {
        self.random.set(self.random.get() + 1);
        // Seeds that count up make a generator repeat its remainders.
        redis::hash::sip13(&self.random.get().to_le_bytes())
    }

    fn slots(&self) -> Range<u16> {
        self.counts.slots()
    }

    fn slot_of_nth(&self, before: usize) -> Option<u16> {
        self.with_counts(|counts| counts.slot_of_nth(before))
    }

    fn slot_len(&self, slot: u16) -> usize {
        self.with_counts(|counts| counts.slot_len(slot))
    }

    fn watch(
        &self,
        previous: Option<u64>,
        token: u64,
        db: u8,
        keys: &mut dyn Iterator<Item = &[u8]>,
    ) -> Result<(), Stop> {
        let changes_at = |value: Value<'_>| value.expires.into_iter().chain(value.field_deadline()).min();
        let watched =
            |key: &[u8]| Watched { db, key: key.to_vec(), expires: self.peek(db, key).and_then(changes_at) };
        let keys = keys.map(watched).collect();
        // A probe runs ahead of its turn, and a query that missed a block has not seen every deadline.
        if self.store.drops_result() {
            return Ok(());
        }
        Ok(self.group.watches.borrow_mut().add(previous, token, keys)?)
    }

    fn unwatch(&self, token: u64) {
        if !self.store.drops_result() {
            self.group.watches.borrow_mut().remove(token);
        }
    }

    fn watched(&self, token: u64) -> Option<Vec<Watched>> {
        self.group.watches.borrow().get(token)
    }
}

impl Kv {
    /// What a write has replaced whose key's block was not resident. That block is usually loaded ahead where
    /// no write may be blind, but it can leave the cache again.
    #[inline(never)]
    fn replacing_cold(&self, position: Position, key: &[u8]) -> (Change, Owned) {
        let map_key = map_key(position, key);
        match self.reads_replaced_values() {
            true => replacing(key, self.store.replaced(&map_key)),
            false => (Change::Unknown, self.owned(&map_key)),
        }
    }

    /// The position of a key that the running command may have looked up.
    pub(super) fn position_of(&self, db: u8, key: &[u8]) -> Position {
        self.recent_keys.borrow_mut().locate(self.databases.space(db), key).0
    }

    /// Where the store has a key.
    #[inline]
    pub(super) fn spot_of_key(&self, db: u8, key: &[u8]) -> Spot {
        self.store.spot(&map_key(self.databases.position(db, key), key))
    }

    /// The value of a key. Records the use of the key, for eviction.
    #[inline(always)] // its result would travel through memory
    fn used(&self, db: u8, key: &[u8]) -> Option<Value<'_>> {
        let (position, value) = self.found(db, key)?;
        self.note_use(position);
        Some(value)
    }

    /// The position and the value of a key, unless it has expired.
    #[inline(always)] // its result would travel through memory
    fn found(&self, db: u8, key: &[u8]) -> Option<(Position, Value<'_>)> {
        let mut recent_keys = self.recent_keys.borrow_mut();
        let (position, map_key) = recent_keys.locate(self.databases.space(db), key);
        let stored = self.store.get(map_key).ok()?;
        let found = stored.and_then(saved_value).filter(|found| self.databases.is_alive(found.expires));
        self.last_found.set(Some(found.is_some()));
        Some((position, found?))
    }

    #[inline]
    fn note_use(&self, position: Position) {
        self.eviction.usages(|usages| usages.touch(position, &self.tuning));
    }

    /// Tells watchers, waiters and caches of a key's change.
    #[inline]
    pub(super) fn changed(&mut self, db: u8, key: &[u8]) {
        self.group.watches.get_mut().touch(db, key);
        self.databases.queues.touch(db, key);
        self.note_for_export(db, key);
        if self.tuning.tells_changes {
            self.notices.push(Notice::Changed(key.to_vec(), self.writer));
        }
    }

    /// Reports the removal of an expired key. Watches are left alone, as they know the key's deadline.
    pub(super) fn has_expired(&mut self, db: u8, key: &[u8]) {
        self.statistics.expired_total += 1;
        self.databases.queues.touch(db, key);
        self.note_for_export(db, key);
        self.notices.extend(self.tuning.tells_changes.then(|| Notice::Changed(key.to_vec(), None)));
        self.notify(Class::Expired, "expired", db, key);
    }

    #[inline]
    fn note_for_export(&mut self, db: u8, key: &[u8]) {
        if let Some(export) = self.group.export.get_mut() {
            export.note_key(db, key);
        }
    }

    fn all_changed(&mut self) {
        self.databases.queues.touch_all();
        self.notices.extend(self.tuning.tells_changes.then_some(Notice::AllChanged));
    }

    /// Breaks the watches of the existing keys in the databases that `is_wanted` selects.
    fn touch_watched(&mut self, is_wanted: impl Fn(u8) -> bool) {
        if self.group.watches.get_mut().is_empty() {
            return;
        }
        let watched = self.group.watches.get_mut().keys(is_wanted);
        for (db, key) in watched.into_iter().filter(|(db, key)| self.expires(*db, key).is_some()) {
            self.group.watches.borrow_mut().touch(db, &key);
        }
    }

    /// The value of a key, expired or not. `None` also for a block that is not in memory; the answer is then dropped.
    pub(super) fn stored(&self, position: Position, key: &[u8]) -> Option<Value<'_>> {
        pulse::work(LOOKUP_UNITS);
        self.store.get(&map_key(position, key)).ok().flatten().and_then(saved_value)
    }

    /// Removes a key. Returns its deadline, if the key existed.
    pub(super) fn remove_key(
        &mut self,
        db: u8,
        position: Position,
        key: &[u8],
    ) -> Option<Option<NonZeroU64>> {
        let (before, id) = self.unlink(db, position, key)?;
        if id != 0 {
            self.discard(id);
        }
        Some(before)
    }

    /// Like `remove_key`, but keeps the value's parts and also returns their id.
    fn unlink(&mut self, db: u8, position: Position, key: &[u8]) -> Option<(Option<NonZeroU64>, u64)> {
        let (before, owned) = self.stored(position, key).map(|value| Owned::weighed(key, value))?;
        self.unlink_weighed(db, position, key, (before, owned));
        Some((before.expires, owned.id))
    }

    /// The same for a key that has been weighed.
    pub(super) fn unlink_weighed(
        &mut self,
        db: u8,
        position: Position,
        key: &[u8],
        (before, owned): (Weight, Owned),
    ) {
        self.eviction.usages(|usages| usages.forget(position));
        let map_key = map_key(position, key);
        // The parts of a large value count when they are deleted.
        self.store.delete_sized(&map_key, (owned.id == 0).then_some(before.bytes));
        self.set_owned(&map_key, owned, Owned::default());
        self.count(db, position, Change::Was(before), None);
    }

    /// The keys, or the deadlines, from a position on, each with when it expires.
    pub(super) fn all_from(
        &self,
        from: Position,
    ) -> impl Iterator<Item = (Position, &[u8], Option<NonZeroU64>)> {
        self.briefs_from(from).map(|(position, key, brief)| (position, key, brief.front.expires))
    }

    /// The keys, or the deadlines, from a position on, each with its value.
    pub(super) fn values_from(&self, from: Position) -> impl Iterator<Item = (Position, &[u8], Value<'_>)> {
        let found = self.store.range((Bound::Included(&from.to_saved()), self.end_of_walk(from)), false);
        found.map_while(Result::ok).filter_map(|(key, value)| {
            pulse::work(STEP_UNITS);
            let (position, key) = Position::from_saved(key)?;
            Some((position, key, saved_value(value)?))
        })
    }

    /// The same with only the fronts of long values, which spares reading them from the disk.
    pub(super) fn briefs_from(&self, from: Position) -> impl Iterator<Item = (Position, &[u8], Brief<'_>)> {
        self.briefs_until(from, self.end_of_walk(from))
    }

    /// The same up to an end.
    pub(super) fn briefs_until<'a>(
        &'a self,
        from: Position,
        end: Bound<&[u8]>,
    ) -> impl Iterator<Item = (Position, &'a [u8], Brief<'a>)> + use<'a> {
        let found = self.store.briefs((Bound::Included(&from.to_saved()), end));
        found.map_while(Result::ok).filter_map(|(key, value)| {
            pulse::work(STEP_UNITS);
            let (position, key) = Position::from_saved(key)?;
            Some((position, key, Brief::of(value)?))
        })
    }

    /// The same for a range, and with `None` for each deleted key, so that the work of a step is bounded.
    pub(super) fn briefs_and_tombstones<'a>(
        &'a self,
        Range { start, end }: Range<Position>,
    ) -> impl Iterator<Item = (Position, &'a [u8], Option<Brief<'a>>)> + use<'a> {
        let found = self
            .store
            .briefs_and_tombstones((Bound::Included(&start.to_saved()), Bound::Excluded(&end.to_saved())));
        found.map_while(Result::ok).filter_map(|(key, value)| {
            let (position, key) = Position::from_saved(key)?;
            Some((position, key, value.and_then(Brief::of)))
        })
    }

    fn end_of_walk(&self, from: Position) -> Bound<&'static [u8]> {
        if from < Position::DEADLINES && self.databases.may_have_owners() {
            Bound::Excluded(&[PARTS])
        } else {
            Bound::Unbounded
        }
    }

    /// The weight of a key. Only a value with parts is read. `None`: its block is not in memory.
    pub(super) fn weight_of(
        &self,
        position: Position,
        key: &[u8],
        Brief { front, missing_bytes }: Brief<'_>,
    ) -> Option<Weight> {
        if missing_bytes > 0 && front.kind != Type::String && front.bytes.first() != Some(&0) {
            return Some(Weight::of(key, self.stored(position, key)?));
        }
        let weight = Weight::of(key, front);
        Some(Weight { bytes: weight.bytes + missing_bytes as u64, ..weight })
    }

    /// The same, and what its value owns.
    pub(super) fn weighed(
        &self,
        position: Position,
        key: &[u8],
        brief: Brief<'_>,
    ) -> Option<(Weight, Owned)> {
        if brief.missing_bytes == 0 {
            return Some(Owned::weighed(key, brief.front));
        }
        let owned = if brief.front.kind == Type::String {
            Owned::default()
        } else {
            self.owned(&map_key(position, key))
        };
        Some((self.weight_of(position, key, brief)?, owned))
    }
}

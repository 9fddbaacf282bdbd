//! The keys as commands see them.

use std::num::NonZeroU64;
use std::ops::{Bound, Range};

use redis::{Expires, KeysAt, Keyspace, Watched};
use snapshot::{NotYet, ValueMut};

use super::counting::Change;
use super::entry::{Found, head_bytes, map_key, saved_value, string_head};
use super::hash::Position;
use super::machine::Kv;

impl Keyspace for Kv {
    fn now_ms(&self) -> u64 {
        self.databases.now_ms
    }

    fn advance(&mut self, now_ms: u64) {
        if now_ms > self.databases.now_ms {
            self.databases.now_ms = now_ms;
        }
    }

    fn remove_expired(&mut self) {
        self.remove_some_expired();
    }

    fn get(&self, db: u8, key: &[u8]) -> Option<&[u8]> {
        self.found(self.databases.position(db, key), key).map(|found| found.value)
    }

    fn expires(&self, db: u8, key: &[u8]) -> Option<Option<NonZeroU64>> {
        self.found(self.databases.position(db, key), key).map(|found| found.expires)
    }

    fn put(&mut self, db: u8, key: &[u8], value: &[u8], expires: Expires) {
        let position = self.databases.position(db, key);
        let expires = match expires {
            Expires::Never => None,
            Expires::At(at) => Some(at),
            Expires::AsBefore => self.found(position, key).and_then(|found| found.expires),
        };
        self.watches.get_mut().touch(db, key);
        let before =
            self.store.put(&map_key(position, key), (&string_head(expires), value), |seen| match seen {
                Ok(Some(value)) => Change::Was(saved_value(value).and_then(|found| found.expires)),
                Ok(None) => Change::New,
                Err(NotYet) => Change::Unknown,
            });
        self.count(db, position, before, Some(expires));
    }

    fn write_at(&mut self, db: u8, key: &[u8], offset: usize, part: &[u8]) -> Option<usize> {
        let position = self.databases.position(db, key);
        let head_bytes = head_bytes(self.found(position, key)?.expires);
        self.watches.get_mut().touch(db, key);
        let written = self.store.change(&map_key(position, key), |mut value| {
            value.write_at(head_bytes + offset, part);
            value.bytes().len() - head_bytes
        });
        written.ok().flatten()
    }

    fn expire(&mut self, db: u8, key: &[u8], at_ms: Option<NonZeroU64>) -> bool {
        let position = self.databases.position(db, key);
        let Some(before) = self.found(position, key).map(|found| found.expires) else { return false };
        self.watches.get_mut().touch(db, key);
        let change = |mut value: ValueMut<'_>| value.splice(0..head_bytes(before), &string_head(at_ms));
        let _changed = self.store.change(&map_key(position, key), change);
        self.count(db, position, Change::Was(before), Some(at_ms));
        true
    }

    fn remove(&mut self, db: u8, key: &[u8]) -> bool {
        let is_there = self
            .take_away(db, self.databases.position(db, key), key)
            .is_some_and(|at| self.databases.is_alive(at));
        if is_there {
            self.watches.get_mut().touch(db, key);
        }
        is_there
    }

    fn clear(&mut self, db: Option<u8>) {
        self.touch_watched(|of| db.is_none_or(|db| db == of));
        match db {
            // An estimate may not know of the keys of another one.
            Some(db) if self.counts.len_of(db) < self.counts.len() || !self.is_counted() => {
                if self.counts.len_of(db) > 0 || !self.is_counted() {
                    self.forget_count();
                    self.counts.clear(Some(db));
                    self.databases.drop_space(db);
                }
            }
            _ => self.clear_all(),
        }
    }

    fn swap(&mut self, a: u8, b: u8) {
        let is_one = |db| db == a || db == b;
        self.touch_watched(is_one);
        self.databases.swap(a, b);
        self.touch_watched(is_one);
        self.forget_count();
        self.counts.swap(a, b);
    }

    fn len(&self, db: u8) -> usize {
        self.ask_for_count();
        self.counts.len_of(db)
    }

    fn walk(&self, db: u8, from: Position) -> Box<dyn Iterator<Item = (Position, KeysAt<'_>)> + '_> {
        let end = Position::slot_start(redis::SLOT_COUNT);
        if from >= end {
            return Box::new(std::iter::empty());
        }
        let space = self.databases.space(db);
        let mut found = self.all_from(from.within(space)).peekable();
        Box::new(std::iter::from_fn(move || {
            let position = found.peek().map(|next| next.0).filter(|next| *next < end.within(space))?;
            let mut keys = KeysAt::new();
            while let Some((_, key, expires)) = found.next_if(|next| next.0 == position) {
                if self.databases.is_alive(expires) {
                    keys.push(key);
                }
            }
            Some((position.in_order(), keys))
        }))
    }

    fn random(&self) -> u64 {
        self.random.set(self.random.get() + 1);
        self.random.get()
    }

    fn slots(&self) -> Range<u16> {
        self.counts.slots()
    }

    fn slot_len(&self, slot: u16) -> usize {
        self.counts.slot_len(slot)
    }

    fn watch(&self, token: u64, db: u8, keys: &mut dyn Iterator<Item = &[u8]>) {
        for key in keys {
            let expires = self.expires(db, key).flatten();
            self.watches.borrow_mut().add(token, Watched { db, key: key.to_vec(), expires });
        }
    }

    fn watched(&self, token: u64) -> Option<Vec<Watched>> {
        self.watches.borrow().get(token)
    }
}

impl Kv {
    /// Keys of some databases change that are there.
    fn touch_watched(&mut self, is_wanted: impl Fn(u8) -> bool) {
        if self.watches.get_mut().is_empty() {
            return;
        }
        let watched = self.watches.get_mut().keys(is_wanted);
        for (db, key) in watched.into_iter().filter(|(db, key)| self.expires(*db, key).is_some()) {
            self.watches.borrow_mut().touch(db, &key);
        }
    }

    /// What stands under a key, expired or not. Nothing, if that is not in memory yet: then the answer is dropped.
    pub(super) fn stored(&self, position: Position, key: &[u8]) -> Option<Found<'_>> {
        self.store.get(&map_key(position, key)).ok().flatten().and_then(saved_value)
    }

    /// What stands under a key, unless it has expired.
    fn found(&self, position: Position, key: &[u8]) -> Option<Found<'_>> {
        self.stored(position, key).filter(|found| self.databases.is_alive(found.expires))
    }

    /// Takes a key away. Answers when it expired, if it was there.
    pub(super) fn take_away(&mut self, db: u8, position: Position, key: &[u8]) -> Option<Option<NonZeroU64>> {
        let before = self.stored(position, key)?.expires;
        self.store.delete(&map_key(position, key));
        self.count(db, position, Change::Was(before), None);
        Some(before)
    }

    /// The keys from a position on, each with when it expires; deadlines follow them.
    pub(super) fn all_from(
        &self,
        from: Position,
    ) -> impl Iterator<Item = (Position, &[u8], Option<NonZeroU64>)> {
        let found = self.store.range((Bound::Included(&from.to_saved()), Bound::Unbounded), false);
        found.map_while(Result::ok).filter_map(|(key, value)| {
            let (position, key) = Position::from_saved(key)?;
            Some((position, key, saved_value(value)?.expires))
        })
    }
}

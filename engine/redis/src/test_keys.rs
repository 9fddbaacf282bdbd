//! Keys in sorted maps, for tests.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::ops::Range;
use std::rc::Rc;

use crate::base::hash::Position;
use crate::data::keyspace::{Expires, KeysAt, Keyspace, Parts, Type, Value, Watched};
use crate::entry::command::{Call, List};

type Place = (u8, Position, Vec<u8>);

#[derive(Default)]
pub(crate) struct TestKeys {
    pub(crate) now_ms: u64,
    pub(crate) keys: BTreeMap<Place, (Type, Vec<u8>, Option<NonZeroU64>)>,
    /// Those of deleted values stay.
    pub(crate) parts: BTreeMap<(u64, u64), Vec<u8>>,
    /// What is watched under the number 7.
    pub(crate) watched: Vec<Watched>,
    drawn: u64,
    libraries: Rc<[u8]>,
    scripts: crate::StoredScripts,
}

fn place(db: u8, key: &[u8]) -> Place {
    (db, Position::of(key), key.to_vec())
}

impl TestKeys {
    /// The group's reply to a command whose words are parted by spaces.
    pub(crate) fn run(&mut self, line: &str) -> String {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        String::from_utf8_lossy(&self.call(&args)).into_owned()
    }

    /// The group's reply to a command.
    pub(crate) fn call(&mut self, args: &[&[u8]]) -> Vec<u8> {
        let row = crate::front::table::find(args[0]).unwrap();
        let ((number, work), mut out) = (row.work.unwrap(), Vec::new());
        if let Err(words) = crate::exec::work::check(crate::Dialect::Redis8, row.name, work, args) {
            return format!("-{words}\r\n").into_bytes();
        }
        let call = Call::writing(crate::Dialect::Redis8, 0, number, List::slice(&args[1..]));
        assert!(crate::exec::work::execute_call(&call, self, &mut out));
        out
    }

    fn all(&self, db: u8) -> impl Iterator<Item = &Place> {
        self.keys.keys().filter(move |(of, _, key)| *of == db && self.exists(db, key))
    }
}

impl Parts for TestKeys {
    fn part(&self, id: u64, number: u64) -> Option<&[u8]> {
        self.parts.get(&(id, number)).map(Vec::as_slice)
    }
    fn parts(&self, id: u64, from: u64) -> Box<dyn Iterator<Item = (u64, &[u8])> + '_> {
        Box::new(
            self.parts.range((id, from)..=(id, u64::MAX)).map(|((_, number), part)| (*number, &part[..])),
        )
    }
}

impl Keyspace for TestKeys {
    fn now_ms(&self) -> u64 {
        self.now_ms
    }
    fn advance(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
    }
    fn remove_expired(&mut self) {}
    fn peek(&self, db: u8, key: &[u8]) -> Option<Value<'_>> {
        let (kind, bytes, expires) = self.keys.get(&place(db, key))?;
        expires.is_none_or(|at| at.get() > self.now_ms).then_some(Value {
            kind: *kind,
            bytes,
            expires: *expires,
        })
    }
    fn put_value(&mut self, db: u8, key: &[u8], kind: Type, bytes: &[u8], expires: Expires) {
        let at = expires.or_before(|| self.expires(db, key).flatten());
        self.keys.insert(place(db, key), (kind, bytes.to_vec(), at));
    }
    fn write_at(&mut self, db: u8, key: &[u8], offset: usize, part: &[u8]) -> Option<usize> {
        self.peek(db, key).filter(|value| value.kind == Type::String)?;
        let (_, value, _) = self.keys.get_mut(&place(db, key))?;
        value.resize(value.len().max(offset + part.len()), 0);
        value[offset..offset + part.len()].copy_from_slice(part);
        Some(value.len())
    }
    fn expire(&mut self, db: u8, key: &[u8], at_ms: Option<NonZeroU64>) -> bool {
        self.exists(db, key) && self.keys.get_mut(&place(db, key)).map(|(_, _, at)| *at = at_ms).is_some()
    }
    fn remove(&mut self, db: u8, key: &[u8]) -> bool {
        self.exists(db, key) && self.keys.remove(&place(db, key)).is_some()
    }
    fn put_part(&mut self, id: u64, number: u64, part: Option<&[u8]>) {
        match part {
            Some(part) => self.parts.insert((id, number), part.to_vec()),
            None => self.parts.remove(&(id, number)),
        };
    }
    fn draw(&mut self) -> u64 {
        self.drawn += 1;
        self.drawn
    }
    fn drawn(&self) -> u64 {
        self.drawn
    }
    fn scripts(&self) -> &crate::StoredScripts {
        &self.scripts
    }

    fn set_scripts(&mut self, scripts: crate::StoredScripts) {
        self.scripts = scripts;
    }

    fn libraries(&self) -> &Rc<[u8]> {
        &self.libraries
    }
    fn set_libraries(&mut self, libraries: &[u8]) {
        self.libraries = libraries.into();
    }
    fn clear(&mut self, db: Option<u8>) {
        self.keys.retain(|(of, ..), _| db.is_some_and(|db| *of != db));
    }
    fn swap(&mut self, a: u8, b: u8) {
        let other = |db| if db == a || db == b { a + b - db } else { db };
        let keys = std::mem::take(&mut self.keys).into_iter();
        self.keys = keys.map(|((db, position, key), value)| ((other(db), position, key), value)).collect();
    }
    fn len(&self, db: u8) -> usize {
        self.all(db).count()
    }
    fn walk(&self, db: u8, from: Position) -> Box<dyn Iterator<Item = (Position, KeysAt<'_>)> + '_> {
        let keys = self.all(db).filter(move |(_, position, _)| *position >= from);
        Box::new(keys.map(|(_, position, key)| (*position, KeysAt::inline([key]))))
    }
    fn random(&self) -> u64 {
        4
    }
    fn slots(&self) -> Range<u16> {
        0..crate::SLOT_COUNT
    }
    fn slot_len(&self, slot: u16) -> usize {
        self.all(0).filter(|(_, position, _)| position.slot() == slot).count()
    }
    fn watched(&self, token: u64) -> Option<Vec<Watched>> {
        (token == 7).then(|| self.watched.clone())
    }
}

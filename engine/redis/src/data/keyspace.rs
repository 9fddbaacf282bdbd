//! What commands see of a group's keys.

use std::num::NonZeroU64;
use std::ops::Range;
use std::rc::Rc;

use smallvec::SmallVec;

use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::base::hash::Position;
use crate::base::limits::{Limits, VALUE_BYTES_MAX};
use crate::base::pack::Pack;
use crate::data::types::{Extent, Hash, LargeString, StoredString};

/// The most bytes of all function libraries together. They stand in the head of each checkpoint.
pub const LIBRARIES_BYTES_MAX: usize = 8 << 20;

/// What a key takes in memory besides its bytes and those of its value: their lengths, its place in a table, and what is left free there.
const BESIDES_BYTES: u64 = 32;

/// The type of a value, as its number in files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
#[expect(missing_docs, reason = "Redis's types")]
pub enum Type {
    String = 1,
    Hash = 4,
    List = 5,
    Set = 6,
    SortedSet = 7,
    Stream = 8,
    /// A string in parts. It needs feature level 3.
    LargeString = 10,
}

impl Type {
    /// The type of a number.
    #[inline]
    pub fn of(number: u8) -> Option<Type> {
        Some(match number {
            1 => Type::String,
            4 => Type::Hash,
            5 => Type::List,
            6 => Type::Set,
            7 => Type::SortedSet,
            8 => Type::Stream,
            10 => Type::LargeString,
            _ => return None,
        })
    }

    /// Its name, its class of events, and Redis's names for its small and its large form.
    fn row(self) -> (&'static str, Class, [&'static str; 2]) {
        match self {
            Type::String | Type::LargeString => ("string", Class::String, ["raw", "raw"]),
            Type::Hash => ("hash", Class::Hash, ["listpack", "hashtable"]),
            Type::List => ("list", Class::List, ["quicklist", "quicklist"]),
            Type::Set => ("set", Class::Set, ["hashtable", "hashtable"]),
            Type::SortedSet => ("zset", Class::SortedSet, ["listpack", "skiplist"]),
            Type::Stream => ("stream", Class::Stream, ["stream", "stream"]),
        }
    }

    /// What TYPE calls it.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// The class of its commands' keyspace events.
    pub fn class(self) -> Class {
        self.row().1
    }

    /// What OBJECT ENCODING calls a value with or without parts.
    pub(crate) fn encoding(self, has_parts: bool) -> &'static str {
        self.row().2[usize::from(has_parts)]
    }
}

/// What stands under a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Value<'k> {
    /// Its type.
    pub kind: Type,
    /// A small string, the head of a large one, or an encoded [collection](crate::data::types::Collection).
    pub bytes: &'k [u8],
    /// When it expires, in milliseconds since 1970.
    pub expires: Option<NonZeroU64>,
}

impl<'k> Value<'k> {
    /// Its bytes.
    ///
    /// # Errors
    /// It has another type.
    #[inline]
    pub fn bytes_of(self, kind: Type) -> Result<&'k [u8], Stop> {
        if self.kind == kind { Ok(self.bytes) } else { Err(crate::base::errors::WRONG_TYPE.into()) }
    }

    /// Its parts.
    #[inline]
    pub fn extent(self) -> Extent {
        match self.kind {
            Type::String => Extent::default(),
            _ => Extent::decode(&mut Pack(self.bytes)).unwrap_or_default(),
        }
    }

    /// The earliest deadline of a field, if it is a hash with one.
    #[inline]
    pub fn field_deadline(self) -> Option<NonZeroU64> {
        self.outline().1
    }

    /// Its [parts](Self::extent) and the [deadline of a field](Self::field_deadline), from one pass over its head.
    #[inline(always)] // a string then costs one comparison
    pub fn outline(self) -> (Extent, Option<NonZeroU64>) {
        let pack = &mut Pack(self.bytes);
        let extent = if self.kind == Type::String { None } else { Extent::decode(pack) };
        let has_fields = extent.is_some() && self.kind == Type::Hash;
        (extent.unwrap_or_default(), if has_fields { Hash::first_deadline(pack) } else { None })
    }

    /// About how much memory it takes with its parts, the key's name aside.
    #[inline]
    pub fn memory_bytes(self) -> u64 {
        self.memory_bytes_with(self.extent())
    }

    /// The memory of the value and of the parts in `extent`. It saves decoding the extent again.
    #[inline]
    pub fn memory_bytes_with(self, extent: Extent) -> u64 {
        extent.bytes.saturating_add(self.bytes.len() as u64 + BESIDES_BYTES)
    }
}

/// Fills `part` with `bytes` from an offset on, and with zeros beyond their end.
#[inline]
pub(crate) fn copy_from(bytes: &[u8], offset: usize, part: &mut [u8]) {
    let bytes = bytes.get(offset..).unwrap_or_default();
    let (known, beyond) = part.split_at_mut(bytes.len().min(part.len()));
    known.copy_from_slice(&bytes[..known.len()]);
    beyond.fill(0);
}

/// The parts of large values: byte strings by the value's id and a number.
pub trait Parts {
    /// One part.
    fn part(&self, id: u64, number: u64) -> Option<&[u8]>;

    /// The parts of a value from a number on, ascending.
    fn parts(&self, id: u64, from: u64) -> Box<dyn Iterator<Item = (u64, &[u8])> + '_>;

    /// The part that stands `count` places behind the first of [those](Parts::parts).
    fn nth_part(&self, id: u64, from: u64, count: usize) -> Option<(u64, &[u8])> {
        self.parts(id, from).nth(count)
    }

    /// Another id under which the parts of a value can be read, where a copy needs no more than that. It is made of a drawn number.
    fn alias(&self, _id: u64, _drawn: u64) -> Option<u64> {
        None
    }

    /// Fetches some parts into the processor's caches, where that is worth it.
    fn prefetch_parts(&self, _id: u64, _numbers: &mut dyn Iterator<Item = u64>) {}
}

/// The keys at one position, sorted: nearly always one.
pub type KeysAt<'k> = SmallVec<&'k [u8], 1>;

/// The keys that a walk is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sieve<'p> {
    /// What they match.
    pub pattern: &'p [u8],
    /// The walk ends when it has passed about this many keys of any name. `None`: it passes all.
    pub count: Option<u32>,
}

impl<'p> Sieve<'p> {
    /// Its bytes, which are never empty.
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        crate::base::pack::put_number(&mut out, self.count.unwrap_or(0).into());
        out.extend_from_slice(self.pattern);
        out
    }

    pub(crate) fn decode(bytes: &'p [u8]) -> Option<Sieve<'p>> {
        let mut pack = Pack(bytes);
        Some(Sieve { count: Some(pack.number()?).filter(|count| *count > 0), pattern: pack.0 })
    }
}

/// A position of a walk through a [`Sieve`].
#[derive(Debug)]
pub struct Sifted<'k> {
    /// Where it is.
    pub position: Position,
    /// Its keys. All that match are among them.
    pub keys: KeysAt<'k>,
    /// The positions that were left out just before it.
    pub passed: u32,
}

/// When a value that is written expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Expires {
    /// Never.
    #[default]
    Never,
    /// When the value did that it takes the place of.
    AsBefore,
    /// At this time, in milliseconds since 1970.
    At(NonZeroU64),
}

impl Expires {
    /// The time, given that of the value before.
    #[inline]
    pub fn or_before(self, before: impl FnOnce() -> Option<NonZeroU64>) -> Option<NonZeroU64> {
        match self {
            Expires::Never => None,
            Expires::At(at) => Some(at),
            Expires::AsBefore => before(),
        }
    }
}

/// How a key is used, as far as the eviction policy asks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Usage {
    /// Nothing is noted.
    Unknown,
    /// Milliseconds since its last use.
    Idle(u64),
    /// Redis's logarithmic counter.
    Frequency(u8),
}

impl Usage {
    /// Appends its kind and its number.
    pub fn put(self, out: &mut Vec<u8>) {
        crate::base::pack::put_numbers(
            out,
            match self {
                Usage::Unknown => [0, 0],
                Usage::Idle(ms) => [1, ms],
                Usage::Frequency(count) => [2, count.into()],
            },
        );
    }

    /// Reads them.
    pub fn take(pack: &mut crate::base::pack::Pack<'_>) -> Option<Usage> {
        Some(match (pack.number::<u8>()?, pack.number::<u64>()?) {
            (1, ms) => Usage::Idle(ms),
            (2, count) => Usage::Frequency(count.try_into().ok()?),
            _ => Usage::Unknown,
        })
    }
}

/// A key that is watched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Watched {
    /// Its database.
    pub db: u8,
    /// The key.
    pub key: Vec<u8>,
    /// When it or one of its fields expires, if it was there and does: then it changes.
    pub expires: Option<NonZeroU64>,
}

/// The keys of one group, in databases.
///
/// Time is what the group's log says it is. A key that has expired by then is not there, whether its memory was freed or not.
pub trait Keyspace: Parts {
    /// The time, in milliseconds since 1970. It never goes back.
    fn now_ms(&self) -> u64;

    /// How far that time is ahead of the wall clock, since clocks were set back. Stored times are the group's: a client's
    /// absolute time gets this added on the way in, and taken off on the way out.
    fn ahead_ms(&self) -> u64 {
        0
    }

    /// What the wall clock shows at a time of the group.
    fn to_wall_ms(&self, group_ms: u64) -> u64 {
        group_ms.saturating_sub(self.ahead_ms())
    }

    /// The group's time at a time of the wall clock.
    fn to_group_ms(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_add(self.ahead_ms())
    }

    /// Advances the group's time to that of an entry.
    fn advance(&mut self, now_ms: u64);

    /// Frees the memory of some of the keys that have expired.
    fn remove_expired(&mut self);

    /// Counts expired fields that were removed, for INFO.
    fn note_expired_fields(&mut self, _count: usize) {}

    /// What stands under a key, for a look at its type or its expiry.
    fn peek(&self, db: u8, key: &[u8]) -> Option<Value<'_>>;

    /// The same for a command that reads its bytes.
    fn value(&self, db: u8, key: &[u8]) -> Option<Value<'_>> {
        self.peek(db, key)
    }

    /// The string under a key.
    ///
    /// # Errors
    /// The key has another type.
    #[inline(always)] // the path of every GET
    fn string(&self, db: u8, key: &[u8]) -> Result<Option<StoredString<'_>>, Stop> {
        self.value(db, key).map(StoredString::of).transpose()
    }

    /// Fills `part` with the bytes of a key's string from an offset on, and with zeros beyond its end. Answers its length.
    ///
    /// # Errors
    /// The key has another type.
    fn read_at(&self, db: u8, key: &[u8], offset: usize, part: &mut [u8]) -> Result<Option<usize>, Stop> {
        let string = self.string(db, key)?;
        string.unwrap_or_default().read_at(self, offset, part);
        Ok(string.map(StoredString::length))
    }

    /// Fetches what stands under some keys into the processor's caches, so that their lookups do not wait one after another.
    fn prefetch(&self, db: u8, keys: &[&[u8]]) {
        let _ = (db, keys);
    }

    /// What the command that runs may take: its node's limits for a read or a rehearsal, and else those of its entry.
    fn limits(&self) -> Limits {
        Limits::RELEASED
    }

    /// The string under a key; `None` also for another type.
    fn get(&self, db: u8, key: &[u8]) -> Option<StoredString<'_>> {
        self.string(db, key).ok().flatten()
    }

    /// Whether there is such a key.
    fn exists(&self, db: u8, key: &[u8]) -> bool {
        self.peek(db, key).is_some()
    }

    /// When a key expires, if it does; `None`: there is no such key.
    fn expires(&self, db: u8, key: &[u8]) -> Option<Option<NonZeroU64>> {
        self.peek(db, key).map(|value| value.expires)
    }

    /// Puts a value under a key. The parts of the value before go, unless they are this one's.
    fn put_value(&mut self, db: u8, key: &[u8], kind: Type, bytes: &[u8], expires: Expires);

    /// Puts a string under a key.
    #[inline]
    fn put(&mut self, db: u8, key: &[u8], value: &[u8], expires: Expires) {
        if value.len() > VALUE_BYTES_MAX {
            return LargeString::new(self, value).put(self, (db, key), expires);
        }
        self.put_value(db, key, Type::String, value, expires);
    }

    /// Writes into the small string under a key, from an offset on; it grows with zeros as far as it must. Answers its length, or `None`
    /// if there is no such string.
    fn write_at(&mut self, db: u8, key: &[u8], offset: usize, part: &[u8]) -> Option<usize>;

    /// Sets when a key expires. False: there is no such key.
    fn expire(&mut self, db: u8, key: &[u8], at_ms: Option<NonZeroU64>) -> bool;

    /// Takes a key away. Answers whether it was there.
    fn remove(&mut self, db: u8, key: &[u8]) -> bool;

    /// The same with the event `del`.
    fn delete(&mut self, db: u8, key: &[u8]) -> bool {
        let was_there = self.remove(db, key);
        if was_there {
            self.notify(Class::Generic, "del", db, key);
        }
        was_there
    }

    /// Takes a key away and leaves its parts: its value goes to another key.
    fn detach(&mut self, db: u8, key: &[u8]) {
        self.remove(db, key);
    }

    /// Sets or removes a part.
    fn put_part(&mut self, id: u64, number: u64, part: Option<&[u8]>);

    /// Puts other bytes in the place of some in a part that the command has just read.
    fn splice_part(&mut self, id: u64, number: u64, range: Range<usize>, with: &[u8]) {
        let new = self.part(id, number).map(|old| [&old[..range.start], with, &old[range.end..]].concat());
        self.put_part(id, number, new.as_deref());
    }

    /// The next number of a counter that is alike on every replica and starts at 1: for ids, tickets and seeds.
    fn draw(&mut self) -> u64;

    /// The last number that was drawn.
    fn drawn(&self) -> u64;

    /// Names the key for which the next ids are drawn.
    fn aim_ids(&mut self, _db: u8, _key: &[u8]) {}

    /// The id for parts that a drawn number gives.
    fn id_of(&self, drawn: u64) -> u64 {
        drawn
    }

    /// A new id for parts.
    fn draw_id(&mut self) -> u64 {
        let drawn = self.draw();
        self.id_of(drawn)
    }

    /// Tells of a keyspace event, if this node wants those of its class.
    fn notify(&mut self, class: Class, event: &'static str, db: u8, key: &[u8]) {
        let _ = (class, event, db, key);
    }

    /// Tells `new` for a key that is about to be replaced by a command for which Redis deletes it first.
    fn notify_renewed(&mut self, db: u8, key: &[u8]) {
        if self.peek(db, key).is_some() {
            self.notify(Class::New, "new", db, key);
        }
    }

    /// The type of a key that is about to be replaced, if this node tells of that. Only events may depend on it.
    fn replaced_type(&self, _db: u8, _key: &[u8]) -> Option<Type> {
        None
    }

    /// Tells that a value of [that type](Self::replaced_type) has been replaced.
    #[cold]
    fn notify_replaced(&mut self, old: Type, db: u8, key: &[u8]) {
        self.notify(Class::Overwritten, "overwritten", db, key);
        if self.replaced_type(db, key).is_some_and(|new| new.name() != old.name()) {
            self.notify(Class::TypeChanged, "type_changed", db, key);
        }
    }

    /// What this replica has noted of a key's use. It must not be written.
    fn usage(&self, db: u8, key: &[u8]) -> Usage {
        let _ = (db, key);
        Usage::Unknown
    }

    /// The libraries of functions, encoded. They belong to no database.
    fn libraries(&self) -> &Rc<[u8]>;

    /// Replaces them by at most [`LIBRARIES_BYTES_MAX`].
    fn set_libraries(&mut self, libraries: &[u8]);

    /// The stored scripts. They belong to no database.
    fn scripts(&self) -> &crate::data::scripts::StoredScripts;

    /// Replaces them.
    fn set_scripts(&mut self, scripts: crate::data::scripts::StoredScripts);

    /// Takes away all keys of a database, or of all.
    fn clear(&mut self, db: Option<u8>);

    /// Two databases change their names.
    fn swap(&mut self, a: u8, b: u8);

    /// How many keys a database has, those that have expired and are not removed yet among them. Where not all are in memory it is an
    /// estimate.
    fn len(&self, db: u8) -> usize;

    /// The keys of a database from a position on, in its order. A position may have none.
    fn walk(&self, db: u8, from: Position) -> Box<dyn Iterator<Item = (Position, KeysAt<'_>)> + '_>;

    /// The same without most of the keys that do not pass a sieve. `None`: that is no cheaper than a walk.
    fn sift(
        &self,
        _db: u8,
        _from: Position,
        _sieve: Sieve<'_>,
    ) -> Option<Box<dyn Iterator<Item = Sifted<'_>> + '_>> {
        None
    }

    /// A number that differs from call to call, for answers. What it leads to must not be written.
    fn random(&self) -> u64;

    /// The slots whose keys stand here.
    fn slots(&self) -> Range<u16>;

    /// Makes [`len`](Self::len) and [`slot_len`](Self::slot_len) exact, which may be long work. Without it
    /// they may be estimates.
    fn count_keys(&self) {}

    /// How many keys of database 0 a slot has.
    fn slot_len(&self, slot: u16) -> usize;

    /// The slot of the key of database 0 that has `before` keys before it, by these counts.
    fn slot_of_nth(&self, mut before: usize) -> Option<u16> {
        self.slots().find(|slot| before.checked_sub(self.slot_len(*slot)).map(|rest| before = rest).is_none())
    }

    /// Notes under a number whether one of these keys changes, or one of the watch `previous`. No other replica knows of it.
    ///
    /// # Errors
    /// The keys exceed the limit.
    fn watch(
        &self,
        previous: Option<u64>,
        token: u64,
        db: u8,
        keys: &mut dyn Iterator<Item = &[u8]>,
    ) -> Result<(), Stop> {
        let _ = (previous, token, db, keys);
        Ok(())
    }

    /// Drops the watch of a number.
    fn unwatch(&self, token: u64) {
        let _ = token;
    }

    /// The keys that are watched under a number. `None`: one has changed, or this replica does not know the number.
    fn watched(&self, token: u64) -> Option<Vec<Watched>>;
}

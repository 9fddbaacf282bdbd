//! The commands of the key-value machine. They borrow their bytes from a request or from an entry.

use std::ops::Range;

use crate::base::dialect::Dialect;
use crate::base::hash::Position;
use crate::base::limits::{DATABASES, Limits};
pub use crate::base::limits::{ELEMENT_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::entry::codec::Reader;
use crate::entry::stage::Stage;
use crate::entry::wait::{Wait, WaiterAction};
use crate::spec::{Mark, Registry, Specs};
use smallvec::SmallVec;

/// One command on the keys of one group. Writes go through the log as [`encode`](Self::encode) writes them and
/// come back by [`decode`](Self::decode); reads run as they are, or encoded where they must wait or travel.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the fields are the arguments of the command of that name")]
pub enum Command<'a> {
    /// SET, and GETSET with `get`.
    Set { key: &'a [u8], value: &'a [u8], condition: Condition, get: bool },
    /// SETNX: as SET NX, but answers 1 or 0.
    SetNx { key: &'a [u8], value: &'a [u8] },
    /// GETDEL.
    GetDel { key: &'a [u8] },
    /// MSET; keys and values by turns.
    MSet { pairs: List<'a> },
    /// DEL and UNLINK.
    Del { keys: List<'a> },
    /// APPEND.
    Append { key: &'a [u8], value: &'a [u8] },
    /// SETRANGE; the offset is not negative.
    SetRange { key: &'a [u8], offset: u64, value: &'a [u8] },
    /// INCR, DECR, INCRBY, DECRBY.
    IncrBy { key: &'a [u8], by: i64 },
    /// FLUSHALL and FLUSHDB, for the keys of this group.
    Flush,
    /// GET.
    Get { key: &'a [u8] },
    /// MGET.
    MGet { keys: List<'a> },
    /// EXISTS and TOUCH.
    Exists { keys: List<'a> },
    /// TYPE.
    Type { key: &'a [u8] },
    /// STRLEN.
    StrLen { key: &'a [u8] },
    /// GETRANGE and SUBSTR.
    GetRange { key: &'a [u8], start: i64, end: i64 },
    /// SCAN of this group's keys from `cursor` on, looking at about `count` of them. After the last one it
    /// answers `then` as the next cursor: the first of the group that follows, or 0.
    Scan { cursor: u64, then: u64, count: u32, pattern: Option<&'a [u8]>, kind: Option<&'a [u8]> },
    /// KEYS.
    Keys { pattern: &'a [u8] },
    /// RANDOMKEY: answers an array of how many keys there are and, if any, one of them, picked by `seed`.
    RandomKey { seed: u64 },
    /// DBSIZE.
    DbSize,
    /// CLUSTER COUNTKEYSINSLOT.
    SlotLen { slot: u16 },
    /// CLUSTER GETKEYSINSLOT.
    SlotKeys { slot: u16, count: u32 },
    /// Any command of the table.
    Call(Call<'a>),
    /// Several of them, as one: a transaction.
    Batch(Batch<'a>),
    /// A command that the group's leader [decides](crate::Decider).
    Run(Call<'a>),
    /// An EXEC that the leader decides, if no key of the watch has changed. Watch 0 has no keys.
    Exec { watch: u64, batch: Batch<'a> },
    /// An encoded `Run` or `Exec` whose scripts have the rights of a user, and may find memory full.
    Restricted { user: &'a [u8], is_out_of_memory: bool, command: &'a [u8] },
    /// An encoded `Run`, `Exec` or `Restricted` whose answer [carries](crate::Carrying) its scripts' commands. It
    /// needs feature level 3.
    Monitored { command: &'a [u8] },
    /// `Time`, and the keys that the leader evicts, each behind a byte for its database. With `is_volatile` a
    /// key that has lost its deadline stays.
    Evict { ms: u64, is_volatile: bool, keys: List<'a> },
    /// `Time`, and hashes that lose some of their expired fields, named as for `Evict`. It needs feature level 3.
    Prune { ms: u64, keys: List<'a> },
    /// Advances the group's clock. A leader proposes it when a key expires.
    Time { ms: u64 },
    /// The same, but it removes all expired keys of a range of deadlines or of keys, which may be empty, and answers their number.
    /// The positions of keys have the number of their database as their space. It needs feature level 4.
    Expire { ms: u64, range: Range<Position> },
    /// The group's time is `ms`, and runs `ahead_ms` ahead of the wall clock from here on. It needs feature level 3.
    Shift { ms: u64, ahead_ms: u64 },
    /// A `Call`, `Batch` or `Wait` whose calls may each answer `reply_bytes`. With `is_muted` their replies are dropped: the
    /// leader has them from its rehearsal. It needs feature level 3.
    Limited { reply_bytes: usize, is_muted: bool, command: Box<Command<'a>> },
    /// A step of a request that is larger than one entry. It needs feature level 3.
    Stage(Stage<'a>),
    /// Has the leader decide the request that fills a stage. It needs feature level 3.
    Staged { id: u64 },
    /// An action of a blocked client.
    Wait(Box<Wait<'a>>),
    /// A decided reply, which waits for the proof that its leader still leads.
    Answer { reply: &'a [u8] },
    /// WATCH: the leader notes under this number whether one of the keys changes.
    Watch { token: u64, db: u8, keys: List<'a> },
    /// A later WATCH of a transaction: the watch `previous`, if the leader has it, gets these keys and the new number.
    WatchMore { previous: u64, token: u64, db: u8, keys: List<'a> },
    /// Ends a watch.
    Unwatch { token: u64 },
}

/// The bits of a call's number that name its dialect. [`Dialect::Redis8Rounded`] has both.
pub(crate) const DIALECT_BITS: u16 = 0b11 << 14;
/// The one of these that [`Dialect::Redis8`] has.
const REDIS_8: u16 = 1 << 15;

/// A command by its number in the [table](crate::table).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Call<'a> {
    /// The time, in milliseconds since 1970, that the leader [stamped](crate::codec::stamp).
    pub time_ms: u64,
    /// Whether it may write.
    pub writes: bool,
    /// The database.
    pub db: u8,
    /// Which command. The two highest bits name the [dialect](Call::dialect), and lookups ignore them.
    pub number: u16,
    /// The arguments behind its name.
    pub args: List<'a>,
}

impl<'a> Call<'a> {
    /// A call that may write, before it has its time.
    pub fn writing(dialect: Dialect, db: u8, number: u16, args: List<'a>) -> Call<'a> {
        let bits = match dialect {
            Dialect::Redis7 => 0,
            Dialect::Redis8 => REDIS_8,
            Dialect::Redis8Rounded => DIALECT_BITS,
        };
        Call { time_ms: 0, writes: true, db, number: number | bits, args }
    }

    /// The release of Redis that it follows.
    #[inline]
    pub fn dialect(&self) -> Dialect {
        match self.number {
            ..REDIS_8 => Dialect::Redis7,
            REDIS_8..DIALECT_BITS => Dialect::Redis8,
            DIALECT_BITS.. => Dialect::Redis8Rounded,
        }
    }

    /// Its key and its first field or member, if it looks that up in a hash or a set.
    pub fn field(&self) -> Option<(&'a [u8], &'a [u8])> {
        let mut args = self.args.iter();
        args.next().zip(args.nth(Registry::spec(self.number)?.field_at?))
    }

    /// The name, left empty, and the arguments.
    pub(crate) fn words(&self) -> SmallVec<&'a [u8], 8> {
        std::iter::once(&b""[..]).chain(self.args.iter()).collect()
    }

    /// Whether its command has a mark.
    pub(crate) fn is(&self, mark: Mark) -> bool {
        Registry::spec(self.number).is_some_and(|spec| spec.is(mark))
    }

    /// Whether it replaces its key's value unread.
    pub(crate) fn overwrites(&self) -> bool {
        Registry::spec(self.number).and_then(|spec| spec.overwrites).is_some_and(|test| test(&self.words()))
    }

    /// Names each of its keys, with its database.
    #[doc(hidden)]
    pub fn for_each_key(&self, mut name: impl FnMut(u8, &'a [u8])) {
        let Some(spec) = Registry::spec(self.number) else { return };
        if spec.keys.is_one() && spec.other_database.is_none() {
            return self.args.iter().take(1).for_each(|key| name(self.db, key));
        }
        let args = self.words();
        let other = spec.other_database.and_then(|find| find(&args));
        for at in Registry::called(self.number, &args).unwrap_or(spec).keys.places(&args) {
            name(self.db, args[at]);
            other.into_iter().for_each(|db| name(db, args[at]));
        }
    }
}

/// Several commands that take effect as one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch<'a> {
    /// The time, in milliseconds since 1970, that the leader stamped.
    pub time_ms: u64,
    pub(crate) len: usize,
    pub(crate) bytes: &'a [u8],
}

impl<'a> Batch<'a> {
    /// How many they are.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Each of them.
    pub fn calls(&self) -> impl Iterator<Item = Call<'a>> + use<'a> {
        let mut reader = Reader::new(self.bytes);
        std::iter::from_fn(move || reader.call(true).ok())
    }
}

impl Command<'_> {
    /// Whether the group's leader [decides](crate::Decider) it, and logs only what it writes.
    pub fn is_run(&self) -> bool {
        matches!(
            self,
            Command::Run(_)
                | Command::Exec { .. }
                | Command::Restricted { .. }
                | Command::Monitored { .. }
                | Command::Staged { .. }
        )
    }

    /// Whether it is a form of release 0.1 that cannot make or answer a long string.
    #[inline]
    pub(crate) fn needs_small_string(&self) -> bool {
        use Command::{Append, GetDel, Set, SetRange};
        matches!(self, Set { get: true, .. } | GetDel { .. } | Append { .. } | SetRange { .. })
    }

    /// Whether it may change the state and so goes through the log.
    pub fn is_write(&self) -> bool {
        use Command::{Append, Batch, Call, Del, Flush, GetDel, IncrBy, MSet, Set, SetNx, SetRange, Time};
        if let Call(call) = self {
            return call.writes;
        }
        matches!(
            self,
            Set { .. }
                | SetNx { .. }
                | GetDel { .. }
                | MSet { .. }
                | Del { .. }
                | Append { .. }
                | SetRange { .. }
                | IncrBy { .. }
                | Flush
                | Batch(_)
                | Time { .. }
                | Command::Expire { .. }
                | Command::Shift { .. }
                | Command::Wait(_)
                | Command::Stage(_)
                | Command::Limited { .. }
                | Command::Evict { .. }
                | Command::Prune { .. }
        )
    }
}

impl<'a> Command<'a> {
    /// The command without the limit around it, and the limits that hold while it is applied.
    #[inline]
    pub fn with_limits(&self) -> (&Command<'a>, Limits) {
        match self {
            Command::Limited { reply_bytes, command, .. } => (command, Limits::of_entry(*reply_bytes)),
            command => (command, Limits::RELEASED),
        }
    }

    /// Names each key that it may change, with its database, and says whether it reads what is there.
    pub fn for_each_written(&self, mut name: impl FnMut(u8, &'a [u8], bool)) {
        let mut of_call = |call: &Call<'a>| {
            let is_read = !call.overwrites();
            call.for_each_key(|db, key| name(db, key, is_read));
        };
        match self.with_limits().0 {
            Command::Call(call) if call.writes => of_call(call),
            Command::Batch(batch) => batch.calls().for_each(|call| of_call(&call)),
            Command::Wait(wait) => {
                if let WaiterAction::Attempt(_, call) = &wait.step {
                    of_call(call);
                }
            }
            Command::Set { key, condition, get, .. } => {
                name(0, key, *condition != Condition::Always || *get);
            }
            Command::MSet { pairs } => pairs.pairs().for_each(|(key, _)| name(0, key, false)),
            Command::SetNx { key, .. }
            | Command::Append { key, .. }
            | Command::SetRange { key, .. }
            | Command::IncrBy { key, .. }
            | Command::GetDel { key } => name(0, key, true),
            Command::Evict { keys, .. } | Command::Prune { keys, .. } => {
                keys.in_databases().for_each(|(db, key)| name(db, key, true))
            }
            Command::Del { keys } => keys.iter().for_each(|key| name(0, key, true)),
            _ => {}
        }
    }

    /// Whether it has a list of keys or calls that is long enough to be prefetched.
    #[doc(hidden)]
    #[inline]
    pub fn has_several_keys(&self) -> bool {
        match self {
            Command::MSet { pairs } => pairs.len() > 4,
            Command::Del { keys } | Command::MGet { keys } | Command::Exists { keys } => keys.len() > 2,
            Command::Batch(batch) => batch.len() > 2,
            Command::Call(call) => {
                call.args.len() > 4 && Registry::spec(call.number).is_some_and(|spec| spec.keys.is_list())
            }
            Command::Evict { .. } | Command::Prune { .. } | Command::Limited { .. } => true,
            _ => false,
        }
    }

    /// Names each key that it reads or writes, with its database. A walk over all keys names none.
    pub fn for_each_key(&self, mut name: impl FnMut(u8, &'a [u8])) {
        match self {
            Command::Get { key }
            | Command::Type { key }
            | Command::StrLen { key }
            | Command::GetRange { key, .. } => name(0, key),
            Command::MGet { keys } | Command::Exists { keys } => keys.iter().for_each(|key| name(0, key)),
            Command::Call(call) | Command::Run(call) => call.for_each_key(name),
            Command::Exec { batch, .. } => batch.calls().for_each(|call| call.for_each_key(&mut name)),
            Command::Watch { db, keys, .. } | Command::WatchMore { db, keys, .. } => {
                keys.iter().for_each(|key| name(*db, key));
            }
            write => write.for_each_written(|db, key, _is_read| name(db, key)),
        }
    }
}

/// When SET takes effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Condition {
    /// In any case.
    #[default]
    Always,
    /// NX: if the key does not exist.
    Absent,
    /// XX: if the key exists.
    Present,
}

/// Several arguments of a command: all in a row, some of a client's, or encoded ones.
#[derive(Clone, Debug)]
pub struct List<'a>(Items<'a>);

#[derive(Clone, Debug)]
enum Items<'a> {
    Slice(&'a [&'a [u8]]),
    Picked(&'a [&'a [u8]], SmallVec<u32, 4>),
    Encoded(&'a [u8], usize),
}

impl<'a> List<'a> {
    /// All of these arguments.
    pub fn slice(args: &'a [&'a [u8]]) -> Self {
        Self(Items::Slice(args))
    }

    /// Those of `args` that `picked` names, in its order.
    ///
    /// # Panics
    /// If there is no such argument.
    pub fn picked(args: &'a [&'a [u8]], picked: SmallVec<u32, 4>) -> Self {
        assert!(picked.iter().all(|&at| (at as usize) < args.len()), "picked arguments exist");
        Self(Items::Picked(args, picked))
    }

    /// `len` encoded arguments; the decoder has walked through them once.
    pub(crate) fn encoded(bytes: &'a [u8], len: usize) -> Self {
        Self(Items::Encoded(bytes, len))
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        match &self.0 {
            Items::Slice(args) => args.len(),
            Items::Picked(_, picked) => picked.len(),
            Items::Encoded(_, len) => *len,
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The arguments in order.
    pub fn iter(&self) -> ListIter<'_, 'a> {
        match &self.0 {
            Items::Slice(args) => ListIter::Slice(args.iter()),
            Items::Picked(args, picked) => ListIter::Picked(args, picked.iter()),
            Items::Encoded(bytes, _) => ListIter::Encoded(Reader::new(bytes)),
        }
    }

    /// The keys of an `Evict` or a `Prune`, with their databases.
    pub fn in_databases(&self) -> impl Iterator<Item = (u8, &'a [u8])> {
        self.iter()
            .filter_map(<[u8]>::split_first)
            .map(|(db, key)| (*db, key))
            .filter(|(db, _)| *db < DATABASES)
    }

    /// The arguments two by two.
    pub fn pairs(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let mut items = self.iter();
        std::iter::from_fn(move || Some((items.next()?, items.next()?)))
    }
}

impl PartialEq for List<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for List<'_> {}

/// The arguments of a [`List`] in order.
#[derive(Clone, Debug)]
pub enum ListIter<'l, 'a> {
    #[doc(hidden)]
    Slice(std::slice::Iter<'a, &'a [u8]>),
    #[doc(hidden)]
    Picked(&'a [&'a [u8]], std::slice::Iter<'l, u32>),
    #[doc(hidden)]
    Encoded(Reader<'a>),
}

impl<'a> Iterator for ListIter<'_, 'a> {
    type Item = &'a [u8];

    #[inline(always)] // a loop then looks at the variant once
    fn next(&mut self) -> Option<&'a [u8]> {
        match self {
            Self::Slice(args) => args.next().copied(),
            Self::Picked(args, picked) => picked.next().map(|&at| args[at as usize]),
            Self::Encoded(reader) => reader.bytes().ok(),
        }
    }
}

//! What Redis adds to the [messages of a slot move](node::moves::steps). Each is a [pack] of its fields, in their order.

use std::num::NonZeroU64;
use std::ops::Range;

use net::steps::{Step, TransactionId};
use node::moves::Move;
use node::moves::steps::{put_slots, take_slots};
use redis::pack::{self, Pack, put_number, put_numbers};
use redis::{DATABASES, Type, Usage, Value};

/// A read of what only a leader has in its memory. All but the first need [`FINER_STEPS`](node::moves::steps::FINER_STEPS), as do the
/// records `Flushed` and `Usage`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aside<'a> {
    /// Gives the leader the watches of the keys that have come. They hold once the slots are its own.
    Watch { shift_ms: i64, watches: &'a [u8] },
    /// Answers the [ends](redis::Ranking::ends) of the leader's ranks. A transaction that publishes also sends it, and `AwaitRanks`.
    LastRanks,
    /// Has the leader's next messages wait for these encoded ranks.
    AwaitRanks(&'a [u8]),
    /// Gives a new leader the use of keys that the former one has recorded.
    Usages(&'a [u8]),
}

impl<'a> Aside<'a> {
    pub(crate) fn encode(self) -> Vec<u8> {
        match self {
            Aside::Watch { shift_ms, watches } => {
                let mut out = Vec::new();
                put_numbers(&mut out, [5, shift_ms.cast_unsigned()]);
                [&out, watches].concat()
            }
            Aside::LastRanks => vec![7],
            Aside::AwaitRanks(ends) => [&[8], ends].concat(),
            Aside::Usages(bytes) => [&[9], bytes].concat(),
        }
    }

    /// Calls `send` with the step that carries it.
    pub(crate) fn as_step(self, id: TransactionId, send: impl FnOnce(&Step<'_>)) {
        Move::Own(&self.encode()).as_step(id, send);
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Aside<'a>> {
        let pack = &mut Pack(bytes);
        Some(match pack.number::<u8>()? {
            5 => Aside::Watch { shift_ms: pack.number::<u64>()?.cast_signed(), watches: pack.0 },
            7 => Aside::LastRanks,
            8 => Aside::AwaitRanks(pack.0),
            9 => Aside::Usages(pack.0),
            _ => return None,
        })
    }
}

/// The sums over some keys that a group does not keep by slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sums {
    pub(super) is_estimate: bool,
    /// For each database: the keys with a deadline, and the bytes of all keys.
    pub(super) databases: [(u64, u64); DATABASES as usize],
}

impl Sums {
    fn put(&self, out: &mut Vec<u8>) {
        put_number(out, self.is_estimate.into());
        self.databases.iter().for_each(|(expiring, bytes)| put_numbers(out, [*expiring, *bytes]));
    }

    fn take(pack: &mut Pack<'_>) -> Option<Sums> {
        let mut sums = Sums { is_estimate: pack.flag()?, ..Sums::default() };
        for database in &mut sums.databases {
            *database = (pack.number()?, pack.number()?);
        }
        Some(sums)
    }
}

/// The end of a group's [holdings](node::moves::steps::Holdings).
pub(crate) struct Own<'a> {
    /// The sums of the keys that have come ahead of their slots.
    pub(crate) arrived: Sums,
    /// The watches of the slots that it is giving away.
    pub(crate) watches: &'a [u8],
}

impl Own<'_> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.arrived.put(&mut out);
        out.extend_from_slice(self.watches);
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Own<'_>> {
        let pack = &mut Pack(bytes);
        Some(Own { arrived: Sums::take(pack)?, watches: pack.0 })
    }
}

/// The [change](redis::cross_group::Change::Slots) by which slots go to the group in which their keys have arrived. Without
/// slots only the versions change, which ends every step that is under way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Handing {
    /// The id of the steps that have sent the keys.
    pub(crate) id: TransactionId,
    pub(crate) slots: Range<u16>,
    /// The last number that the giving group has drawn. Its waiters bring their tickets along.
    pub(crate) drawn: u64,
    pub(crate) sums: Sums,
}

impl Handing {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.id.put(&mut out);
        put_slots(&mut out, &self.slots);
        put_number(&mut out, self.drawn);
        self.sums.put(&mut out);
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Handing> {
        let pack = &mut Pack(bytes);
        Some(Handing {
            id: TransactionId::take(pack)?,
            slots: take_slots(pack)?,
            drawn: pack.number()?,
            sums: Sums::take(pack)?,
        })
    }
}

/// One piece of the state that moves. Each begins with its kind, a database and a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Record<'a> {
    /// A key's value. With `is_new` none of its parts has been sent; else it keeps those that the key has.
    Put {
        db: u8,
        key: &'a [u8],
        value: Value<'a>,
        is_new: bool,
    },
    Remove {
        db: u8,
        key: &'a [u8],
    },
    /// A part of a key's value. An empty one is absent.
    Part {
        db: u8,
        key: &'a [u8],
        number: u64,
        part: &'a [u8],
    },
    Libraries(&'a [u8]),
    Scripts(&'a [u8]),
    /// The giving group has flushed this database, so the earlier records of it are void.
    Flushed {
        db: u8,
    },
    /// How the key of the record before is used.
    Usage(Usage),
}

/// Whether some records have a hash with the deadline of a field.
pub(crate) fn have_field_deadlines(records: &[u8]) -> bool {
    let mut rest = Pack(records);
    std::iter::from_fn(|| Record::take(&mut rest))
        .any(|record| matches!(record, Record::Put { value, .. } if value.field_deadline().is_some()))
}

impl<'a> Record<'a> {
    /// Its kind, its database and its first string.
    fn start(self) -> (u8, u8, &'a [u8]) {
        match self {
            Record::Put { db, key, .. } => (0, db, key),
            Record::Remove { db, key } => (1, db, key),
            Record::Part { db, key, .. } => (2, db, key),
            Record::Libraries(bytes) => (3, 0, bytes),
            Record::Scripts(bytes) => (4, 0, bytes),
            Record::Flushed { db } => (5, db, &[]),
            Record::Usage(_) => (6, 0, &[]),
        }
    }

    /// Its database and its key, if it has one.
    pub(super) fn key(self) -> Option<(u8, &'a [u8])> {
        let (_, db, key) = self.start();
        matches!(self, Record::Put { .. } | Record::Remove { .. } | Record::Part { .. }).then_some((db, key))
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        let (kind, db, string) = self.start();
        out.extend([kind, db]);
        pack::put(out, string);
        match self {
            Record::Put { value, is_new, .. } => {
                put_numbers(out, [value.kind as u64, value.expires.map_or(0, u64::from)]);
                pack::put(out, value.bytes);
                put_number(out, is_new.into());
            }
            Record::Part { number, part, .. } => {
                put_number(out, number);
                pack::put(out, part);
            }
            Record::Usage(usage) => usage.put(out),
            Record::Remove { .. } | Record::Flushed { .. } | Record::Libraries(_) | Record::Scripts(_) => {}
        }
    }

    pub(super) fn take(pack: &mut Pack<'a>) -> Option<Record<'a>> {
        let (kind, db, key) =
            (pack.number::<u8>()?, pack.number().filter(|db| *db < DATABASES)?, pack.next()?);
        Some(match kind {
            0 => {
                let (kind, expires) = (Type::of(pack.number()?)?, NonZeroU64::new(pack.number()?));
                Record::Put {
                    db,
                    key,
                    value: Value { kind, expires, bytes: pack.next()? },
                    is_new: pack.flag()?,
                }
            }
            1 => Record::Remove { db, key },
            2 => Record::Part { db, key, number: pack.number()?, part: pack.next()? },
            3 => Record::Libraries(key),
            4 => Record::Scripts(key),
            5 => Record::Flushed { db },
            6 => Record::Usage(Usage::take(pack)?),
            _ => return None,
        })
    }
}

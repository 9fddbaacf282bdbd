//! The steps of a slot move, their answers, and the records that carry keys. Each is a [pack] of its fields, in their order.

use std::num::NonZeroU64;
use std::ops::Range;

use net::level::{Feature, Level};
use net::ranges::RangeVersion;
use redis::cross_group::answers::YES;
use redis::cross_group::{Step, StepAction, TransactionId};
use redis::pack::{self, Pack, put_number, put_numbers};
use redis::{DATABASES, SLOT_COUNT, Type, Usage, Value};

/// The deadlines of fields move as they are, so the times of the two groups may differ by this much at most. Logs depend on it.
pub(crate) const SAME_TIME_MS: u64 = 1000;

/// The steps `TakeByDatabase`, `LastRanks`, `AwaitRanks` and `Usages`, and the records `Flushed` and `Usage`.
pub(crate) const FINER_STEPS: Feature = Feature { what: "a step that outlives a flush", needs: Level(4) };

pub(super) fn put_slots(out: &mut Vec<u8>, slots: &Range<u16>) {
    put_numbers(out, [slots.start.into(), slots.end.into()]);
}

pub(super) fn take_slots(pack: &mut Pack<'_>) -> Option<Range<u16>> {
    Some(pack.number()?..pack.number()?).filter(|slots| slots.start <= slots.end && slots.end <= SLOT_COUNT)
}

/// A step. Those of one attempt to move some slots have one id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Move<'a> {
    /// A read that answers the group's [`Holdings`].
    Look,
    /// The group begins to note what changes in some slots, and with `with_code` in its functions and scripts.
    Give { version: RangeVersion, slots: Range<u16>, with_code: bool },
    /// The group drops what has come ahead before, and awaits the keys of some slots. Without slots it only drops.
    Take { version: RangeVersion, slots: Range<u16> },
    /// The same, and the flush of one database ends only its part of the step.
    TakeByDatabase { version: RangeVersion, slots: Range<u16> },
    /// A read that answers what is [`Left`], and about `bytes` of records. Rounds count from 1.
    Export { round: u64, bytes: usize },
    /// Stores records, whose deadlines are `shift_ms` later in this group. Rounds count from 1.
    Fill { round: u64, shift_ms: i64, records: &'a [u8] },
    /// A read that gives the leader the watches of the keys that have come. They hold once the slots are its own.
    Watch { shift_ms: i64, watches: &'a [u8] },
    /// A read that answers the [ends](redis::Ranking::ends) of the leader's ranks. A transaction that publishes also sends it, and `AwaitRanks`.
    LastRanks,
    /// A read that has the leader's next messages wait for these encoded ranks.
    AwaitRanks(&'a [u8]),
    /// A read that gives a new leader the use of keys that the former one has recorded.
    Usages(&'a [u8]),
}

impl<'a> Move<'a> {
    /// Calls `send` with the step that carries it.
    pub(crate) fn as_step(&self, id: TransactionId, send: impl FnOnce(&Step<'_>)) {
        let out = &mut Vec::new();
        match *self {
            Move::Look => out.push(0),
            Move::LastRanks => out.push(7),
            Move::AwaitRanks(ends) => *out = [&[8], ends].concat(),
            Move::Usages(bytes) => *out = [&[9], bytes].concat(),
            Move::Give { version, ref slots, with_code } => {
                put_numbers(
                    out,
                    [1, version.0.into(), slots.start.into(), slots.end.into(), with_code.into()],
                );
            }
            Move::Take { version, ref slots } => {
                put_numbers(out, [2, version.0.into(), slots.start.into(), slots.end.into()])
            }
            Move::TakeByDatabase { version, ref slots } => {
                put_numbers(out, [6, version.0.into(), slots.start.into(), slots.end.into()])
            }
            Move::Export { round, bytes } => put_numbers(out, [3, round, bytes as u64]),
            Move::Fill { round, shift_ms, records } => {
                put_numbers(out, [4, round, shift_ms.cast_unsigned()]);
                out.extend_from_slice(records);
            }
            Move::Watch { shift_ms, watches } => {
                put_numbers(out, [5, shift_ms.cast_unsigned()]);
                out.extend_from_slice(watches);
            }
        }
        let is_write = matches!(
            self,
            Move::Give { .. } | Move::Take { .. } | Move::TakeByDatabase { .. } | Move::Fill { .. }
        );
        send(&Step::new(id, StepAction::Move { is_write, bytes: out }));
    }

    pub(in crate::kv) fn decode(bytes: &'a [u8]) -> Option<Move<'a>> {
        let pack = &mut Pack(bytes);
        Some(match pack.number::<u8>()? {
            0 => Move::Look,
            1 => Move::Give {
                version: RangeVersion(pack.number()?),
                slots: take_slots(pack)?,
                with_code: pack.flag()?,
            },
            2 => Move::Take { version: RangeVersion(pack.number()?), slots: take_slots(pack)? },
            3 => Move::Export { round: pack.number()?, bytes: pack.number()? },
            4 => Move::Fill {
                round: pack.number()?,
                shift_ms: pack.number::<u64>()?.cast_signed(),
                records: pack.0,
            },
            5 => Move::Watch { shift_ms: pack.number::<u64>()?.cast_signed(), watches: pack.0 },
            6 => Move::TakeByDatabase { version: RangeVersion(pack.number()?), slots: take_slots(pack)? },
            7 => Move::LastRanks,
            8 => Move::AwaitRanks(pack.0),
            9 => Move::Usages(pack.0),
            _ => return None,
        })
    }
}

/// What an export has left to send. Its byte stands in the answer, between the yes and the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Left {
    /// Keys or parts that were never sent.
    Unsent,
    /// Only what has changed since it was sent.
    Changed,
    Nothing,
}

impl Left {
    /// That of an answer, and its records.
    pub(crate) fn split(answer: &[u8]) -> Option<(Left, &[u8])> {
        let (left, records) = answer.strip_prefix(YES)?.split_first()?;
        Some((*[Left::Unsent, Left::Changed, Left::Nothing].get(usize::from(*left))?, records))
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

/// A group as its leader has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holdings {
    pub(crate) version: RangeVersion,
    pub(crate) slots: Range<u16>,
    /// Its time, and how far that is ahead of the wall clock.
    pub(crate) time_ms: u64,
    pub(crate) ahead_ms: u64,
    /// The last number that it has drawn.
    pub(crate) drawn: u64,
    /// The size of its keys.
    pub(crate) bytes: u64,
    /// It remembers a transaction.
    pub(crate) has_records: bool,
    /// Keys have come ahead of their slots, or are still to be freed.
    pub(crate) has_hidden_keys: bool,
    /// The sums of the first kind.
    pub(crate) arrived: Sums,
    /// The watches of the slots that it is giving away.
    pub(crate) watches: Vec<u8>,
}

impl Holdings {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(YES);
        put_number(out, self.version.0.into());
        put_slots(out, &self.slots);
        put_numbers(
            out,
            [
                self.time_ms,
                self.ahead_ms,
                self.drawn,
                self.bytes,
                self.has_records.into(),
                self.has_hidden_keys.into(),
            ],
        );
        self.arrived.put(out);
        out.extend_from_slice(&self.watches);
    }

    pub(crate) fn decode(answer: &[u8]) -> Option<Holdings> {
        let pack = &mut Pack(answer.strip_prefix(YES)?);
        Some(Holdings {
            version: RangeVersion(pack.number()?),
            slots: take_slots(pack)?,
            time_ms: pack.number()?,
            ahead_ms: pack.number()?,
            drawn: pack.number()?,
            bytes: pack.number()?,
            has_records: pack.flag()?,
            has_hidden_keys: pack.flag()?,
            arrived: Sums::take(pack)?,
            watches: pack.0.to_vec(),
        })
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

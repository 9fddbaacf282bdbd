//! The messages of a move, and their answers. Each is a [pack](net::pack) of its fields, in their order.

use std::ops::Range;

use machine::Span;
use net::level::{Feature, Level};
use net::pack::{Pack, put_number, put_numbers};
use net::ranges::RangeVersion;
use net::slot::SLOT_COUNT;
use net::steps::answers::YES;
use net::steps::{Step, StepAction, TransactionId};

/// What a boundary in a growing map divides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// The requests of the last moments.
    Work = 0,
    /// The bytes of the keys and values.
    Size = 1,
}

/// The times of two groups count as the same while they differ by this much at most. Logs depend on it.
pub const SAME_TIME_MS: u64 = 1000;

/// [`Move::Take`] with `outlives_flush`, and what the application adds with it.
pub const FINER_STEPS: Feature = Feature { what: "a step that outlives a flush", needs: Level(4) };

/// Appends a range of slots.
pub fn put_slots(out: &mut Vec<u8>, slots: &Range<u16>) {
    put_numbers(out, [slots.start.into(), slots.end.into()]);
}

/// Reads one.
pub fn take_slots(pack: &mut Pack<'_>) -> Option<Range<u16>> {
    Some(pack.number()?..pack.number()?).filter(|slots| slots.start <= slots.end && slots.end <= SLOT_COUNT)
}

fn take_keys(pack: &mut Pack<'_>) -> Option<Span> {
    Some(Span { start: pack.next()?.to_vec(), end: pack.next().map(<[u8]>::to_vec) })
}

/// A message to one of the two groups. Those of one attempt to move some slots have one id.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants name their fields")]
pub enum Move<'a> {
    /// A read that answers the group's [`Holdings`].
    Look,
    /// The group begins to note what changes in some slots, and with `with_keyless` in its state that belongs to no key.
    Give { version: RangeVersion, slots: Range<u16>, with_keyless: bool },
    /// The group drops what has come ahead before, and awaits the keys of some slots. Without slots it only drops. With
    /// `outlives_flush` the flush of a part of the state ends only that part of the step.
    Take { version: RangeVersion, slots: Range<u16>, outlives_flush: bool },
    /// A read that answers what is [`Left`], and about `bytes` of records. Rounds count from 1.
    Export { round: u64, bytes: usize },
    /// A read in place of the first exports, when the keys travel in an extract. From the first one on, an export has only what changes.
    /// Something is [`Left::Unsent`] until the extract may be made. It counts as a round of the export.
    Survey { round: u64 },
    /// Stores records, whose deadlines are `shift_ms` later in this group. Rounds count from 1.
    Fill { round: u64, shift_ms: i64, records: &'a [u8] },
    /// As `Give`, for a range of a map's keys. Without keys it only ends what it has noted.
    GiveKeys { version: RangeVersion, keys: Span },
    /// As `Take`, for such a range.
    TakeKeys { version: RangeVersion, keys: Span },
    /// A read that answers a key behind the yes. About `share` of 65,536 parts of the range lie before it.
    Boundary { measure: Measure, share: u16 },
    /// A read of the application's own. It begins with the number 5, with 7 to 9, or with one from 14 on.
    Own(&'a [u8]),
}

impl<'a> Move<'a> {
    /// Calls `send` with the step that carries it.
    pub fn as_step(&self, id: TransactionId, send: impl FnOnce(&Step<'_>)) {
        let out = &mut Vec::new();
        match *self {
            Move::Look => out.push(0),
            Move::Give { version, ref slots, with_keyless } => {
                put_numbers(out, [1, version.0.into()]);
                put_slots(out, slots);
                out.push(with_keyless.into());
            }
            Move::Take { version, ref slots, outlives_flush } => {
                put_numbers(out, [if outlives_flush { 6 } else { 2 }, version.0.into()]);
                put_slots(out, slots);
            }
            Move::Export { round, bytes } => put_numbers(out, [3, round, bytes as u64]),
            Move::Survey { round } => put_numbers(out, [10, round]),
            Move::Fill { round, shift_ms, records } => {
                put_numbers(out, [4, round, shift_ms.cast_unsigned()]);
                out.extend_from_slice(records);
            }
            Move::GiveKeys { version, ref keys } | Move::TakeKeys { version, ref keys } => {
                put_numbers(
                    out,
                    [if matches!(self, Move::GiveKeys { .. }) { 11 } else { 12 }, version.0.into()],
                );
                [&keys.start].into_iter().chain(&keys.end).for_each(|key| net::pack::put(out, key));
            }
            Move::Boundary { measure, share } => put_numbers(out, [13, share.into(), measure as u64]),
            Move::Own(bytes) => out.extend_from_slice(bytes),
        }
        let is_write = !matches!(
            self,
            Move::Look | Move::Export { .. } | Move::Survey { .. } | Move::Boundary { .. } | Move::Own(_)
        );
        send(&Step::new(id, StepAction::Move { is_write, bytes: out }));
    }

    /// Reads the bytes of such a step.
    pub fn decode(bytes: &'a [u8]) -> Option<Move<'a>> {
        let pack = &mut Pack(bytes);
        Some(match pack.number::<u8>()? {
            0 => Move::Look,
            1 => Move::Give {
                version: RangeVersion(pack.number()?),
                slots: take_slots(pack)?,
                with_keyless: pack.flag()?,
            },
            kind @ (2 | 6) => Move::Take {
                version: RangeVersion(pack.number()?),
                slots: take_slots(pack)?,
                outlives_flush: kind == 6,
            },
            3 => Move::Export { round: pack.number()?, bytes: pack.number()? },
            4 => Move::Fill {
                round: pack.number()?,
                shift_ms: pack.number::<u64>()?.cast_signed(),
                records: pack.0,
            },
            10 => Move::Survey { round: pack.number()? },
            11 => Move::GiveKeys { version: RangeVersion(pack.number()?), keys: take_keys(pack)? },
            12 => Move::TakeKeys { version: RangeVersion(pack.number()?), keys: take_keys(pack)? },
            13 => Move::Boundary {
                share: pack.number()?,
                measure: *[Measure::Work, Measure::Size].get(pack.number::<usize>()?)?,
            },
            _ => Move::Own(bytes),
        })
    }
}

/// Whether a step adds no data, so that a full disk takes it. Those that cancel a move are such steps.
pub fn only_removes(step: &Step<'_>) -> bool {
    let StepAction::Move { bytes, .. } = step.action else { return step.only_removes() };
    match Move::decode(bytes).filter(|_| !runtime::mutant!("moving.cancel_needs_room")) {
        Some(Move::Take { slots, .. }) => slots.is_empty(),
        Some(Move::GiveKeys { keys, .. } | Move::TakeKeys { keys, .. }) => keys.is_empty(),
        _ => false,
    }
}

/// What an export has left to send. Its byte stands in the answer, between the yes and the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    /// Something that was never sent, or fewer changes than a round before.
    Unsent,
    /// Changes of what it has sent, on which the round may not have gained.
    Changed,
    /// The target group has all.
    Nothing,
}

impl Left {
    /// That of an answer, and its records.
    pub fn split(answer: &[u8]) -> Option<(Left, &[u8])> {
        let (left, records) = answer.strip_prefix(YES)?.split_first()?;
        Some((*[Left::Unsent, Left::Changed, Left::Nothing].get(usize::from(*left))?, records))
    }
}

/// A group as its leader has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holdings {
    /// The version of its range.
    pub version: RangeVersion,
    /// That range. A map's group does not know its slots.
    pub slots: Range<u16>,
    /// Its time.
    pub time_ms: u64,
    /// How far that is ahead of the wall clock.
    pub ahead_ms: u64,
    /// The last number that it has drawn.
    pub drawn: u64,
    /// The size of its keys.
    pub bytes: u64,
    /// It remembers a transaction.
    pub has_records: bool,
    /// Keys have come ahead of their slots, or are still to be freed.
    pub has_hidden_keys: bool,
    /// What the application needs for the cutover.
    pub own: Vec<u8>,
}

impl Holdings {
    /// Appends the answer to a [`Move::Look`].
    pub fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(YES);
        put_number(out, self.version.0.into());
        put_slots(out, &self.slots);
        put_numbers(out, [self.time_ms, self.ahead_ms, self.drawn, self.bytes]);
        out.extend([self.has_records, self.has_hidden_keys].map(u8::from));
        out.extend_from_slice(&self.own);
    }

    pub(super) fn decode(answer: &[u8]) -> Option<Holdings> {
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
            own: pack.0.to_vec(),
        })
    }
}

//! Commands as bytes: what stands in the log.
//!
//! One byte of operation, then its arguments in order: byte strings as length and bytes, lists as count and byte
//! strings, lengths and counts as LEB128 (7 bits per byte, low ones first, shortest form only), numbers as 8 bytes
//! little-endian, flags as one byte. Operations below 64 write, others only read. A number, once given, keeps its
//! meaning for ever; a new meaning takes a new number.
//!
//! Operations 1 to 9 and 64 to 75 are the forms of release 0.1 (`v1.rs`). From feature level 2 on, any
//! command of the [table](crate::table) stands in a log as a [call](Call): database, number, arguments.
//! Operations 10 to 14, 18, 19 and 76 begin with the time, which the leader [stamps](stamp). Keys expire only by the
//! time in the log; the time of a question serves to say how long they have left.

mod reader;
mod v1;
mod writer;

pub use reader::Reader;
use smallvec::SmallVec;
use writer::{Length, Rest, Write};

use crate::base::args::is;
use crate::base::hash::Position;
use crate::base::limits::DATABASES;
use crate::entry::command::{Batch, Call, Command, Condition};
use crate::entry::stage::{Splice, Stage, StageAction};
use crate::spec::{Cost, Flag, Mark, Registry, Specs};

/// Bytes are not a command of this version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// A newer version wrote an operation that this one does not know.
    #[error("unknown operation {0}")]
    Unknown(u8),
    /// The operation is known, its arguments are not as they should be.
    #[error("malformed command at byte {offset}")]
    Malformed {
        /// Where in the command.
        offset: usize,
    },
}

pub(crate) mod op {
    pub use super::v1::op::*;

    pub const TIME: u8 = 10;
    pub const CALL: u8 = 11;
    pub const BATCH: u8 = 12;
    pub const WAIT: u8 = 13;
    pub const EVICT: u8 = 14;
    /// The last one of release 0.2 that begins with the time.
    pub const TIMED_LAST: u8 = 14;
    pub const LIMITED: u8 = 15;
    pub const SHIFT: u8 = 16;
    pub const PRUNE: u8 = 17;
    pub const STAGE: u8 = 18;
    /// A [step](net::steps::Step), which is no command.
    pub const STEP: u8 = net::steps::STEP;
    // The engine's bundles begin with 20 and 81, and their pieces that remove expired keys with 21.
    pub const EXPIRE: u8 = 22;
    /// The first one that no log has: a leader decides these, and logs what they write.
    pub const RUN: u8 = 32;
    pub const EXEC: u8 = 33;
    pub const RESTRICTED: u8 = 34;
    pub const MONITORED: u8 = 35;
    pub const STAGED: u8 = 36;
    pub const ASK: u8 = 76;
    pub const ANSWER: u8 = 77;
    pub const WATCH: u8 = 78;
    pub const WATCH_MORE: u8 = 79;
    pub const UNWATCH: u8 = 80;
}

/// What a [limit](Command::Limited) adds before its command: the operation, a flag and a number.
pub(crate) const LIMITED_BYTES: usize = 10;

/// The number in the table of an encoded call that writes.
#[inline]
pub(crate) fn call_number(command: &[u8]) -> Option<u16> {
    let [op::CALL, _, _, _, _, _, _, _, _, _db, low, high, ..] = *command else { return None };
    Some(u16::from_le_bytes([low, high]))
}

/// Whether a write has an operation that a leader [screens](crate::screen).
#[inline]
pub(crate) fn needs_screening(command: &[u8]) -> bool {
    matches!(command, [op::SET_RANGE | op::CALL | op::BATCH | op::WAIT, ..])
}

/// Whether a leader's rehearsal of a write has the effect that its entry will have: it changes only keys, at the leader's time.
#[doc(hidden)]
pub fn can_be_rehearsed(write: &[u8]) -> bool {
    matches!(
        write,
        [op::SET | op::SET_NX | op::GET_DEL | op::M_SET | op::DEL | op::APPEND | op::INCR_BY, ..]
            | [op::CALL | op::BATCH, 0, 0, 0, 0, 0, 0, 0, 0, ..]
    )
}

/// The stage of an encoded [`Command::Staged`].
#[inline]
#[doc(hidden)]
pub fn staged_id(command: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(command.strip_prefix(&[op::STAGED])?.try_into().ok()?))
}

/// Whether one command for a leader may stand around another. `Monitored` comes before `Restricted`, and each comes once.
pub(crate) fn wraps_once(outer: &[u8], inner: &[u8]) -> bool {
    outer.first() > inner.first()
}

/// What a request looks up first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub struct FirstKey<'a> {
    /// The database.
    pub db: u8,
    /// The key.
    pub key: &'a [u8],
    /// The field or member that it looks up in the key's hash or set.
    pub field: Option<&'a [u8]>,
}

/// Reads the first key from the front of a request, for prefetching. The request is neither decoded nor checked.
#[inline(always)] // its result would travel through memory
#[doc(hidden)]
pub fn first_key(request: &[u8]) -> Option<FirstKey<'_>> {
    let of_string = |rest| Some(FirstKey { db: 0, key: Reader::new(rest).bytes().ok()?, field: None });
    let call = match request {
        [op::SET, _, rest @ ..]
        | [op::GET | op::TYPE | op::STR_LEN | op::GET_RANGE, rest @ ..]
        | [op::SET_NX | op::GET_DEL | op::APPEND | op::SET_RANGE | op::INCR_BY, rest @ ..]
        | [op::M_SET | op::DEL | op::M_GET | op::EXISTS, 1..0x80, rest @ ..] => return of_string(rest),
        [op::CALL | op::ASK, _, _, _, _, _, _, _, _, call @ ..]
        | [op::BATCH, _, _, _, _, _, _, _, _, 1..0x80, call @ ..] => call,
        [op::RUN, _, _, _, _, _, _, _, _, db @ ..DATABASES, _, _, 3..0x80, args @ ..] => {
            // A script or its name, the number of keys, the keys.
            let mut args = Reader::new(args);
            let key = std::iter::from_fn(|| args.bytes().ok()).nth(2)?;
            return Some(FirstKey { db: *db, key, field: None });
        }
        _ => return None,
    };
    let [db @ ..DATABASES, low, high, 1..0x80, ref args @ ..] = *call else { return None };
    let (spec, mut args) = (Registry::spec(u16::from_le_bytes([low, high]))?, Reader::new(args));
    for _ in 1..spec.keys.first_place()? {
        args.bytes().ok()?;
    }
    let key = args.bytes().ok()?;
    let field = spec.field_at.and_then(|at| std::iter::from_fn(|| args.bytes().ok()).nth(at));
    Some(FirstKey { db, key, field })
}

/// A longer command may have arguments enough to take long.
const BRIEF_BYTES_MAX: usize = 1024;
/// The most calls of a batch that is brief.
const BRIEF_CALLS_MAX: u8 = 3;

/// Whether a command or query may take long. False for the operations on one string or a few elements, and for those
/// that only count.
#[inline]
pub fn may_take_long(request: &[u8]) -> bool {
    match *request {
        [op::SET | op::SET_NX | op::GET_DEL | op::APPEND | op::SET_RANGE | op::INCR_BY, ..]
        | [op::GET | op::GET_RANGE | op::TYPE | op::STR_LEN, ..]
        | [op::DEL | op::EXISTS, 1, ..]
        | [op::DB_SIZE | op::SLOT_LEN | op::ANSWER, ..] => false,
        [op::CALL | op::ASK, _, _, _, _, _, _, _, _, _db, low, high, args, ..] => {
            let call = || Reader::new(&request[9..]).call(true).ok();
            request.len() > BRIEF_BYTES_MAX || !is_brief(u16::from_le_bytes([low, high]), args.into(), call)
        }
        [op::BATCH, _, _, _, _, _, _, _, _, count @ ..=BRIEF_CALLS_MAX, ref calls @ ..] => {
            request.len() > BRIEF_BYTES_MAX || !are_brief(count, calls)
        }
        _ => true,
    }
}

/// The longest linear read that a small value makes brief.
const LINEAR_BYTES_MAX: usize = 256;
/// The most keys of an MGET that short strings make brief.
const FEW_STRINGS_MAX: u8 = 16;

/// The key of a short read whose work grows only with the size of that key's value.
#[inline]
#[doc(hidden)]
pub fn key_of_linear_read(request: &[u8]) -> Option<FirstKey<'_>> {
    let [op::ASK, _, _, _, _, _, _, _, _, _db, low, high, ..] = *request else { return None };
    let is_linear = Registry::spec(u16::from_le_bytes([low, high]))?.is(Mark::ReadsLinearly);
    (is_linear && request.len() <= LINEAR_BYTES_MAX).then(|| first_key(request))?
}

/// Whether a request is an MGET of few keys.
#[inline]
#[doc(hidden)]
pub fn reads_few_strings(request: &[u8]) -> bool {
    matches!(request, [op::M_GET, ..=FEW_STRINGS_MAX, ..]) && request.len() <= BRIEF_BYTES_MAX
}

/// Whether a call needs no task, by its command's number and its count of arguments. Only a SET is decoded.
#[inline]
fn is_brief<'a>(number: u16, args: usize, call: impl FnOnce() -> Option<Call<'a>>) -> bool {
    Registry::spec(number).is_some_and(|spec| match (spec.cost, args) {
        _ if (1..=spec.brief_args_max).contains(&args) => true,
        (Cost::Gives | Cost::Shifts | Cost::ExtendsBytes, _) | (Cost::ExtendsBits, ..=3) => true,
        // An XADD of four arguments has one field, and does not trim.
        (Cost::Light, _) | (Cost::Pops, 1) | (Cost::Edits, 2) | (Cost::MayTrim, 4) => spec.has(Flag::Fast),
        (Cost::MayGiveString, _) => call().is_some_and(|set| !set.args.iter().skip(2).any(reads_old_string)),
        _ => false,
    })
}

/// Whether an option of SET answers or compares the old string, which may be large.
fn reads_old_string(option: &[u8]) -> bool {
    is(option, "GET") || option.get(..2).is_some_and(|start| is(start, "IF"))
}

/// Whether the calls of a batch need no task. None may answer an element, since those can be large.
fn are_brief(count: u8, calls: &[u8]) -> bool {
    let mut calls = Reader::new(calls);
    let gives = |number| {
        Registry::spec(number).is_none_or(|spec| {
            matches!(spec.cost, Cost::Gives | Cost::Shifts | Cost::Pops | Cost::Takes | Cost::Unknown)
        })
    };
    (0..count).all(|_| {
        calls.call(true).is_ok_and(|call| {
            is_brief(call.number, call.args.len(), || Some(call.clone())) && !gives(call.number)
        })
    })
}

/// Writes the time into a command that has an empty place for it. Returns whether it has a place.
pub fn stamp(command: &mut [u8], unix_ms: u64) -> bool {
    let is_limited = command.len() > LIMITED_BYTES && command[0] == op::LIMITED;
    let command = &mut command[if is_limited { LIMITED_BYTES } else { 0 }..];
    let [op::TIME..=op::TIMED_LAST | op::STAGE | op::STEP | op::RUN | op::EXEC | op::ASK, place @ ..] =
        command
    else {
        return false;
    };
    let Some(place) = place.first_chunk_mut() else { return false };
    // A leader's decision depends on the time that it saw.
    if *place == [0; 8] {
        *place = unix_ms.to_le_bytes();
    }
    true
}

/// The time of an entry that is a [`Command::Time`].
#[inline]
#[doc(hidden)]
pub fn time_of(entry: &[u8]) -> Option<u64> {
    let [op::TIME, ms @ ..] = entry else { return None };
    ms.try_into().ok().map(u64::from_le_bytes)
}

/// Several calls as one command.
pub fn encode_batch<'a>(calls: impl ExactSizeIterator<Item = Call<'a>>) -> Vec<u8> {
    encode_calls(&[op::BATCH, 0, 0, 0, 0, 0, 0, 0, 0], calls)
}

/// Several calls for a leader to decide, if no key of the watch has changed. Watch 0 has no keys.
pub(crate) fn encode_exec<'a>(watch: u64, calls: impl ExactSizeIterator<Item = Call<'a>>) -> Vec<u8> {
    encode_calls(&[&[op::EXEC, 0, 0, 0, 0, 0, 0, 0, 0][..], &watch.to_le_bytes()].concat(), calls)
}

fn encode_calls<'a>(head: &[u8], calls: impl ExactSizeIterator<Item = Call<'a>>) -> Vec<u8> {
    let (calls, mut length) = (calls.collect::<SmallVec<_, 8>>(), Length(head.len()));
    length.length(calls.len());
    calls.iter().for_each(|call| length.call(call));
    let mut out = Vec::with_capacity(length.0);
    out.put(head);
    out.length(calls.len());
    calls.iter().for_each(|call| out.call(call));
    out
}

/// Writes strings one after the other.
pub(crate) fn put_strings(out: &mut Vec<u8>, strings: &[&[u8]]) {
    out.strings(strings);
}

/// Most calls fit in this many bytes, and then take one allocation.
const CALL_BYTES_USUAL: usize = 128;

/// Calls that become a [batch](Batch) one after the other.
#[derive(Debug, Default)]
pub(crate) struct Calls<'r> {
    len: usize,
    splice: Splice<'r>,
}

impl<'r> Calls<'r> {
    /// For the calls of a staged request. Their batch is [spliced](Calls::spliced).
    pub(crate) fn of_staged(request: &'r [u8]) -> Calls<'r> {
        Calls { len: 0, splice: Splice::of(request) }
    }

    pub(crate) fn add(&mut self, call: &Call<'_>) {
        self.len += 1;
        self.splice.own.reserve(CALL_BYTES_USUAL);
        if self.splice.is_plain() { self.splice.own.call(call) } else { self.splice.call(call) }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.splice.bytes()
    }

    /// Their [muted batch](Calls::muted_batch) as an entry that refers to the stage `id`.
    pub(crate) fn spliced(&self, id: u64, time_ms: u64, reply_bytes: usize) -> Option<Vec<u8>> {
        let splice = self.splice.encode(&self.muted_batch(time_ms, reply_bytes)?);
        Some(Command::Stage(Stage { time_ms, id, action: StageAction::Apply(&splice) }).to_vec())
    }

    /// Their batch at `time_ms`. `None`: there are no calls.
    pub(crate) fn batch(&self, time_ms: u64) -> Option<Vec<u8>> {
        self.command(time_ms).map(|command| command.to_vec())
    }

    /// Like `batch`, for replicas that drop the replies. Each reply may have `reply_bytes`.
    pub(crate) fn muted_batch(&self, time_ms: u64, reply_bytes: usize) -> Option<Vec<u8>> {
        let command = Box::new(self.command(time_ms)?);
        Some(Command::Limited { reply_bytes, is_muted: true, command }.to_vec())
    }

    pub(crate) fn at(&self, time_ms: u64) -> Batch<'_> {
        Batch { time_ms, len: self.len, bytes: &self.splice.own }
    }

    fn command(&self, time_ms: u64) -> Option<Command<'_>> {
        (self.len > 0).then_some(Command::Batch(self.at(time_ms)))
    }
}

impl<'a> Command<'a> {
    /// How many bytes [`encode`](Self::encode) writes.
    #[inline]
    pub fn encoded_bytes(&self) -> usize {
        let mut length = Length(0);
        match self {
            // The most frequent commands are measured without a call.
            Self::Call(call) => length.timed_call(call),
            Self::Get { key } => length.op_strings(op::GET, &[key]),
            Self::Set { .. } => self.write_v1(&mut length),
            _ => self.write(&mut length),
        }
        length.0
    }

    /// Encodes into `out`, straight from where the arguments stand.
    ///
    /// # Panics
    /// If `out` is not exactly [`encoded_bytes`](Self::encoded_bytes) long.
    pub fn encode(&self, out: &mut [u8]) {
        let mut rest = Rest(out);
        match self {
            Self::Call(call) => rest.timed_call(call),
            Self::Get { key } => rest.op_strings(op::GET, &[key]),
            Self::Set { .. } => self.write_v1(&mut rest),
            _ => self.write(&mut rest),
        }
        assert!(rest.0.is_empty(), "room for a command is exactly its size");
    }

    /// The encoded form in a buffer of its own, for commands that must wait or travel.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.encoded_bytes());
        self.write(&mut out);
        out
    }

    #[inline(never)] // or `encoded_bytes` would save its registers for a SET, too
    fn write(&self, out: &mut impl Write) {
        match self {
            Self::Time { ms } => out.op_number(op::TIME, *ms),
            Self::Expire { ms, range } => {
                out.op_number(op::EXPIRE, *ms);
                [range.start, range.end].iter().for_each(|end| out.put(&end.cursor().to_le_bytes()));
            }
            Self::Shift { ms, ahead_ms } => {
                out.op_number(op::SHIFT, *ms);
                out.put(&ahead_ms.to_le_bytes());
            }
            Self::Call(call) => out.timed_call(call),
            Self::Batch(batch) => {
                out.put(&[op::BATCH]);
                out.batch(batch);
            }
            Self::Run(call) => {
                out.op_number(op::RUN, call.time_ms);
                out.call(call);
            }
            Self::Exec { watch, batch } => {
                out.op_number(op::EXEC, batch.time_ms);
                out.put(&watch.to_le_bytes());
                out.length(batch.len);
                out.put(batch.bytes);
            }
            Self::Stage(stage) => out.stage(stage),
            Self::Staged { id } => out.op_number(op::STAGED, *id),
            Self::Wait(wait) => out.wait(wait),
            Self::Limited { reply_bytes, is_muted, command } => out.limited(*reply_bytes, *is_muted, command),
            Self::Evict { ms, is_volatile, keys } => {
                out.op_number(op::EVICT, *ms);
                out.op_list((*is_volatile).into(), keys);
            }
            Self::Prune { ms, keys } => {
                out.op_number(op::PRUNE, *ms);
                out.list(keys);
            }
            Self::Monitored { command } => out.op_strings(op::MONITORED, &[command]),
            Self::Restricted { user, is_out_of_memory, command } => {
                out.put(&[op::RESTRICTED, (*is_out_of_memory).into()]);
                out.strings(&[user, command]);
            }
            Self::Answer { reply } => out.op_strings(op::ANSWER, &[reply]),
            Self::Watch { token, db, keys } => {
                out.op_number(op::WATCH, *token);
                out.put(&[*db]);
                out.list(keys);
            }
            Self::WatchMore { previous, token, db, keys } => {
                out.op_number(op::WATCH_MORE, *previous);
                out.put(&token.to_le_bytes());
                out.put(&[*db]);
                out.list(keys);
            }
            Self::Unwatch { token } => out.op_number(op::UNWATCH, *token),
            released => released.write_v1(out),
        }
    }

    /// The command behind an encoded form, borrowed from it. All of its bounds are checked here.
    ///
    /// # Errors
    /// The bytes are no command of this version: see [`DecodeError`].
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        // The most frequent commands are read without a call.
        match bytes {
            [op::SET, 0, rest @ ..] => {
                let reader = &mut Reader::new(rest);
                if let (Ok(key), Ok(value), true) = (reader.bytes(), reader.bytes(), reader.is_empty()) {
                    return Ok(Self::Set { key, value, condition: Condition::Always, get: false });
                }
            }
            [op::GET, len @ ..0x80, key @ ..] if usize::from(*len) == key.len() => {
                return Ok(Self::Get { key });
            }
            [op::CALL | op::ASK, ..] => return Self::decode_call(bytes),
            _ => {}
        }
        Self::decode_other(bytes)
    }

    fn decode_call(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let (writes, time_ms) = (reader.byte()? == op::CALL, u64::from_le_bytes(reader.array()?));
        let call = Call { time_ms, ..reader.call(writes)? };
        if reader.is_empty() { Ok(Self::Call(call)) } else { Err(reader.malformed()) }
    }

    fn decode_other(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let op = reader.byte()?;
        let command = match op {
            op::TIME => Self::Time { ms: u64::from_le_bytes(reader.array()?) },
            op::EXPIRE => {
                let (ms, start, end) = (reader.number()?, reader.number()?, reader.number()?);
                Self::Expire { ms, range: Position::from_cursor(start)..Position::from_cursor(end) }
            }
            op::SHIFT => Self::Shift { ms: reader.number()?, ahead_ms: reader.number()? },
            op::BATCH => {
                let time_ms = u64::from_le_bytes(reader.array()?);
                Self::Batch(reader.batch(time_ms)?)
            }
            op::RUN => {
                let time_ms = u64::from_le_bytes(reader.array()?);
                Self::Run(Call { time_ms, ..reader.call(true)? })
            }
            op::EXEC => {
                let (time_ms, watch) =
                    (u64::from_le_bytes(reader.array()?), u64::from_le_bytes(reader.array()?));
                Self::Exec { watch, batch: reader.batch(time_ms)? }
            }
            op::STAGE => Self::Stage(reader.stage()?),
            op::STAGED => Self::Staged { id: reader.number()? },
            op::LIMITED => reader.limited()?,
            op::WAIT => Self::Wait(Box::new(reader.wait()?)),
            op::EVICT => {
                Self::Evict { ms: reader.number()?, is_volatile: reader.flag()?, keys: reader.list()? }
            }
            op::PRUNE => Self::Prune { ms: reader.number()?, keys: reader.list()? },
            op::MONITORED => Self::Monitored { command: reader.bytes()? },
            op::RESTRICTED => Self::Restricted {
                is_out_of_memory: reader.flag()?,
                user: reader.bytes()?,
                command: reader.bytes()?,
            },
            op::ANSWER => Self::Answer { reply: reader.bytes()? },
            op::WATCH => Self::Watch { token: reader.number()?, db: reader.db()?, keys: reader.list()? },
            op::WATCH_MORE => {
                let (previous, token) = (reader.number()?, reader.number()?);
                Self::WatchMore { previous, token, db: reader.db()?, keys: reader.list()? }
            }
            op::UNWATCH => Self::Unwatch { token: reader.number()? },
            _ => Self::decode_v1(op, reader)?,
        };
        if reader.rest.is_empty() { Ok(command) } else { Err(reader.malformed()) }
    }
}

#[cfg(test)]
mod tests;

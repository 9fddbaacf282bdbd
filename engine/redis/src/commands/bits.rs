//! Strings as bits: bit 0 is the highest one of the first byte.

use net::resp::{parse_integer, reply};

use crate::base::answer::count;
use crate::base::args::text;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::base::limits::VALUE_BYTES_MAX;
use crate::data::keyspace::{Expires, Keyspace};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{ExtendsBits, Light, Stores};
use crate::spec::Keys;

pub(super) const fn row(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    super::on_key(name, arity, flags, key_flags).family("bitmap", "@bitmap")
}

pub(super) const ROWS: &[Row] = &[
    row("bitcount", -2, "readonly", "RO access")
        .since("2.6.0", "How many bits are set")
        .work(23, Light, bit_count),
    row("bitop", -4, "write denyoom", "OW update; RO access")
        .on(Keys::BEHIND_ONE)
        .since("2.6.0", "Sets a key to what a logical operation makes of others")
        .work(26, Stores, bit_op),
    row("bitpos", -3, "readonly", "RO access")
        .since("2.8.7", "Where the first set or clear bit is")
        .work(27, Light, bit_pos),
    row("getbit", 3, "readonly fast", "RO access").since("2.2.0", "One bit").work(28, Light, get_bit),
    row("setbit", 4, "write denyoom", "RW access update")
        .since("2.2.0", "Sets or clears a bit and answers what it was")
        .short()
        .work(29, ExtendsBits, set_bit),
];

const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";

/// Redis takes offsets below this one.
const OFFSETS: u64 = 1 << 32;

/// The place of the first of some `bits`. Those that a command `writes` must lie within the longest string.
pub(super) fn offset(
    job: &Job<'_>,
    (text, factor): (&[u8], u64),
    bits: u64,
    writes: bool,
) -> Result<u64, Stop> {
    let number = parse_integer(text).and_then(|number| u64::try_from(number).ok());
    let first = number.and_then(|number| number.checked_mul(factor)).filter(|first| *first < OFFSETS);
    let (first, bits_max) = (first.ok_or(BAD_OFFSET)?, 8 * VALUE_BYTES_MAX as u64);
    if first + bits > bits_max {
        if writes {
            let mib = VALUE_BYTES_MAX >> 20;
            return Err(
                format!("{BAD_OFFSET}: a string has at most {mib} MiB, which are {bits_max} bits").into()
            );
        }
        job.needs(3)?;
    }
    Ok(first)
}

/// The byte of a bit, and the bit's place in it.
fn byte_of(bit: u64) -> (usize, u32) {
    let byte = usize::try_from(bit / 8).expect("an offset has 32 bits");
    (byte, 7 - u32::try_from(bit % 8).expect("below 8"))
}

/// A byte of a string; 0 beyond its end.
fn byte_at(keys: &dyn Keyspace, (db, key): (u8, &[u8]), offset: usize) -> Result<u8, Stop> {
    let mut byte = [0];
    keys.read_at(db, key, offset, &mut byte).map(|_| byte[0])
}

fn get_bit(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (byte, place) = byte_of(offset(job, (job.args[2], 1), 1, false)?);
    let (keys, out) = job.read()?;
    let byte = byte_at(keys, (db, key), byte)?;
    reply::integer(out, (byte >> place & 1).into());
    Ok(())
}

fn set_bit(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (byte, place) = byte_of(offset(job, (job.args[2], 1), 1, true)?);
    let bit = match job.args[3] {
        b"0" => 0,
        b"1" => 1,
        _ => return Err("ERR bit is not an integer or out of range".into()),
    };
    let (keys, out) = job.write()?;
    let before = byte_at(keys, (db, key), byte)?;
    let after = before & !(1 << place) | bit << place;
    write_bytes(keys, (db, key), byte, &[after]);
    keys.notify(Class::String, "setbit", db, key);
    reply::integer(out, (before >> place & 1).into());
    Ok(())
}

/// Writes into the string under a key, which is made if it is not there.
pub(super) fn write_bytes(keys: &mut dyn Keyspace, (db, key): (u8, &[u8]), offset: usize, bytes: &[u8]) {
    if keys.write_at(db, key, offset, bytes).is_none() {
        keys.put(db, key, b"", Expires::Never);
        keys.write_at(db, key, offset, bytes);
    }
}

/// Some bits of a value, by arguments as BITCOUNT and BITPOS have them: start, end, and what they count.
struct Range {
    start: i64,
    end: i64,
    in_bits: bool,
}

impl Range {
    fn parse(job: &Job<'_>, start: usize) -> Result<Range, Stop> {
        let number = |at: usize, default| if at < job.args.len() { job.integer(at) } else { Ok(default) };
        let range = Range {
            start: number(start, 0)?,
            end: number(start + 1, -1)?,
            in_bits: job.is(start + 2, "BIT"),
        };
        let is_known = job.args.len() <= start + 2 || range.in_bits || job.is(start + 2, "BYTE");
        if is_known && job.args.len() <= start + 3 { Ok(range) } else { Err("ERR syntax error".into()) }
    }

    /// The first bit and the last one, of a value of so many bytes; `None`: there is none.
    fn of(&self, bytes: usize) -> Option<(u64, u64)> {
        let bits = i64::try_from(bytes * 8).expect("a value is far below 2^60 bytes");
        let (len, bits_each) = if self.in_bits { (bits, 1) } else { (bits / 8, 8) };
        let from_front = |at: i64| if at < 0 { at.saturating_add(len).max(0) } else { at };
        let (start, end) = (from_front(self.start), from_front(self.end).min(len - 1));
        let bit = |at: i64| u64::try_from(at).expect("not negative");
        (start <= end).then(|| (bit(start * bits_each), bit(end * bits_each + bits_each - 1)))
    }
}

/// The bytes that hold these bits, with all others in them cleared; and how many bits stand before them.
fn cut(value: &[u8], (first, last): (u64, u64), fill: u8) -> (Vec<u8>, u64) {
    let ((from, high), (to, low)) = (byte_of(first), byte_of(last));
    let mut bytes = value[from..=to].to_vec();
    let outside = |byte: &mut u8, mask: u8| *byte = *byte & mask | fill & !mask;
    outside(&mut bytes[0], u8::MAX >> (7 - high));
    outside(bytes.last_mut().expect("one byte at least"), u8::MAX << low);
    (bytes, first / 8 * 8)
}

fn bit_count(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    if job.args.len() == 3 {
        return Err("ERR syntax error".into());
    }
    let range = Range::parse(job, 2)?;
    let (keys, out) = job.read()?;
    let value = keys.string(db, key)?.unwrap_or_default();
    // BITPOS cuts such a range to the value first, and may find something.
    let is_reversed = range.start < 0 && range.end < 0 && range.start > range.end;
    let range = range.of(value.len()).filter(|_| !is_reversed);
    let ones = |bytes: &[u8]| bytes.iter().map(|byte| byte.count_ones() as usize).sum();
    count(out, range.map_or(0, |bits| ones(&cut(value, bits, 0).0)));
    Ok(())
}

fn bit_pos(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let wanted = match job.integer(2)? {
        0 => false,
        1 => true,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    let (range, has_end) = (Range::parse(job, 3)?, job.args.len() > 4);
    let (keys, out) = job.read()?;
    let Some(value) = keys.string(db, key)? else {
        reply::integer(out, if wanted { -1 } else { 0 });
        return Ok(());
    };
    let Some(bits) = range.of(value.len()) else {
        reply::integer(out, -1);
        return Ok(());
    };
    // What is not wanted, and all outside, as clear bits.
    let invert = if wanted { 0 } else { u8::MAX };
    let (bytes, before) = cut(value, bits, invert);
    let found = bytes.iter().position(|byte| byte ^ invert != 0);
    let found = found.map(|at| before + at as u64 * 8 + u64::from((bytes[at] ^ invert).leading_zeros()));
    let behind = (!wanted && !has_end).then_some(value.len() as u64 * 8);
    reply::integer(out, found.or(behind).map_or(-1, u64::cast_signed));
    Ok(())
}

/// Turns the first source of BITOP, which is as long as the longest, into the result.
type Combine = fn(&mut [u8], &[&[u8]]);

/// Combines `result` with one source after the other. A shorter source ends in zeros.
fn fold(result: &mut [u8], sources: &[&[u8]], combine: impl Fn(u8, u8) -> u8) {
    for source in sources {
        runtime::pulse::work(result.len() as u64 / 64);
        let (within, beyond) = result.split_at_mut(source.len());
        within.iter_mut().zip(*source).for_each(|(byte, other)| *byte = combine(*byte, *other));
        beyond.iter_mut().for_each(|byte| *byte = combine(*byte, 0));
    }
}

fn union(len: usize, sources: &[&[u8]]) -> Vec<u8> {
    let mut union = vec![0; len];
    fold(&mut union, sources, |a, b| a | b);
    union
}

fn exactly_one(once: &mut [u8], others: &[&[u8]]) {
    let mut seen = once.to_vec();
    for source in others {
        runtime::pulse::work(source.len() as u64 / 64);
        for ((once, seen), byte) in once.iter_mut().zip(&mut seen).zip(*source) {
            (*once, *seen) = (*once & !byte | byte & !*seen, *seen | byte);
        }
    }
}

fn bit_op(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, into) = (job.db, job.key(2)?);
    let (name, sources) = (text(job.args[1]).to_ascii_uppercase(), &job.args[3..]);
    let combine: Combine = match &name[..] {
        "NOT" if sources.len() > 1 => {
            return Err("ERR BITOP NOT must be called with a single source key.".into());
        }
        "DIFF" | "DIFF1" | "ANDOR" if sources.len() < 2 => {
            return Err(format!("ERR BITOP {name} must be called with at least two source keys.").into());
        }
        "NOT" => |first, _| first.iter_mut().for_each(|byte| *byte = !*byte),
        "AND" => |first, others| fold(first, others, |a, b| a & b),
        "OR" => |first, others| fold(first, others, |a, b| a | b),
        "XOR" => |first, others| fold(first, others, |a, b| a ^ b),
        "DIFF" => |first, others| fold(first, others, |a, b| a & !b),
        "DIFF1" => |first, others| fold(first, &[&union(first.len(), others)], |a, b| !a & b),
        "ANDOR" => |first, others| fold(first, &[&union(first.len(), others)], |a, b| a & b),
        "ONE" => exactly_one,
        _ => return Err("ERR syntax error".into()),
    };
    if !matches!(&name[..], "NOT" | "AND" | "OR" | "XOR") {
        job.needs(3)?;
    }
    (3..job.args.len()).try_for_each(|at| job.key(at).map(drop))?;
    let (keys, out) = job.write()?;
    let sources = sources.iter().map(|key| keys.string(db, key).map(Option::unwrap_or_default));
    let sources = sources.collect::<Result<Vec<_>, _>>()?;
    let (mut result, len) =
        (sources[0].to_vec(), sources.iter().map(|source| source.len()).max().unwrap_or(0));
    result.resize(len, 0);
    combine(&mut result, &sources[1..]);
    if result.is_empty() {
        keys.delete(db, into);
    } else {
        crate::exec::strings::store(keys, (db, into), &result, Expires::Never);
    }
    count(out, len);
    Ok(())
}

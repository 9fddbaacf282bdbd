//! Strings as bits: bit 0 is the highest one of the first byte.

use net::resp::{parse_integer, reply};

use crate::base::answer::count;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::base::limits::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::exec::strings::write_bytes;
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{ExtendsBits, Light, Stores};
use crate::spec::{Keys, Mark};

pub(super) const fn row(name: &'static str, arity: i8, flags: &'static str, key_flags: &'static str) -> Row {
    super::on_key(name, arity, flags, key_flags).family("bitmap", "@bitmap")
}

pub(super) const ROWS: &[Row] = &[
    row("bitcount", -2, "readonly", "RO access")
        .since("2.6.0", "How many bits are set")
        .mark(Mark::ReadsLinearly)
        .short()
        .work(23, Light, bit_count),
    row("bitop", -4, "write denyoom", "OW update; RO access")
        .on(Keys::BEHIND_ONE)
        .since("2.6.0", "Sets a key to what a logical operation makes of others")
        .work(26, Stores(1), super::bitop::bit_op),
    row("bitpos", -3, "readonly", "RO access")
        .since("2.8.7", "Where the first set or clear bit is")
        .mark(Mark::ReadsLinearly)
        .short()
        .work(27, Light, bit_pos),
    row("getbit", 3, "readonly fast", "RO access").since("2.2.0", "One bit").short().work(28, Light, get_bit),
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
    let bytes_max = if job.dialect().is_8() { STRING_BYTES_MAX } else { VALUE_BYTES_MAX };
    let (first, bits_max) = (first.ok_or(BAD_OFFSET)?, 8 * bytes_max as u64);
    if first + bits > bits_max {
        if writes {
            let mib = bytes_max >> 20;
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

fn get_bit(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (byte, place) = byte_of(offset(job, (job.args[2], 1), 1, false)?);
    let (keys, out) = job.read()?;
    let mut found = [0];
    keys.read_at(db, key, byte, &mut found)?;
    reply::integer(out, (found[0] >> place & 1).into());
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
    let (dialect, mut found) = (job.dialect(), [0]);
    let (keys, out) = job.write()?;
    let len = keys.read_at(db, key, byte, &mut found)?.unwrap_or(0);
    let after = found[0] & !(1 << place) | bit << place;
    if after != found[0] || byte >= len || !dialect.is_8() {
        write_bytes(keys, dialect, ((db, key), len), byte, &[after]);
        keys.notify(Class::String, "setbit", db, key);
    }
    reply::integer(out, (found[0] >> place & 1).into());
    Ok(())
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

/// The first and the last byte of some bits, each with the mask of its bits that lie before or behind them.
fn edges((first, last): (u64, u64)) -> [(usize, u8); 2] {
    let ((from, high), (to, low)) = (byte_of(first), byte_of(last));
    [(from, !(u8::MAX >> (7 - high))), (to, !(u8::MAX << low))]
}

fn bit_count(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    if job.args.len() == 3 && !job.dialect().is_8() {
        return Err("ERR syntax error".into());
    }
    let range = Range::parse(job, 2)?;
    let (keys, out) = job.read()?;
    let value = keys.string(db, key)?.unwrap_or_default();
    // BITPOS cuts such a range to the value first, and may find something.
    let is_reversed = range.start < 0 && range.end < 0 && range.start > range.end;
    let ones = |edges @ [(from, _), (to, _)]: [(usize, u8); 2]| {
        edges.into_iter().fold(value.count_ones(keys, from..to + 1), |ones, (at, outside)| {
            let mut byte = [0];
            value.read_at(keys, at, &mut byte);
            ones.saturating_sub((byte[0] & outside).count_ones() as usize)
        })
    };
    count(out, range.of(value.length()).filter(|_| !is_reversed).map(edges).map_or(0, ones));
    Ok(())
}

/// BITPOS passes this many bytes at a time.
const SEARCHED_BYTES: usize = 512;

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
    let Some(bits) = range.of(value.length()) else {
        reply::integer(out, -1);
        return Ok(());
    };
    // What is not wanted, and all outside, as clear bits.
    let invert = if wanted { 0 } else { u8::MAX };
    let [(from, before), (to, behind)] = edges(bits);
    let outside = |at| (if at == from { before } else { 0 }) | (if at == to { behind } else { 0 });
    let search = |(start, window): (usize, &[u8])| {
        // The compiler makes this pass many times faster than the search.
        if window.iter().fold(0, |any, byte| any | (byte ^ invert)) == 0 {
            return Ok(());
        }
        let mut bytes = (start..).zip(window).map(|(at, byte)| (at, (byte ^ invert) & !outside(at)));
        bytes.find(|(_, byte)| *byte != 0).map_or(Ok(()), Err)
    };
    let search = value.each_window(keys, from..to + 1, |start, window| {
        (start..).step_by(SEARCHED_BYTES).zip(window.chunks(SEARCHED_BYTES)).try_for_each(search)
    });
    let found = search.err().map(|(at, byte)| at as u64 * 8 + u64::from(byte.leading_zeros()));
    let behind = (!wanted && !has_end).then_some(value.length() as u64 * 8);
    reply::integer(out, found.or(behind).map_or(-1, u64::cast_signed));
    Ok(())
}

//! BITFIELD: integers of any width at any bit of a string.

use net::resp::{Proto, parse_integer, reply};

use super::bits::{offset, row};
use crate::NOT_AN_INTEGER;
use crate::base::args::is;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::data::keyspace::Keyspace;
use crate::exec::strings::{length, write_bytes};
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::{ExtendsBits, Light};

pub(super) const ROWS: &[Row] = &[
    row("bitfield", -2, "write denyoom", "RW access update variable_flags")
        .since("3.2.0", "Reads, sets and adds to integers within a string")
        .narrower_key_flags(reading_flags)
        .reading_twin(25)
        .brief_up_to(7)
        .work(24, ExtendsBits, |job| {
            let fields = parse(job)?;
            write(job, &fields)
        }),
    row("bitfield_ro", -2, "readonly fast", "RO access")
        .since("6.0.0", "Reads integers within a string")
        .work(25, Light, |job| {
            let fields = parse(job)?;
            if fields.iter().any(|field| !matches!(field.change, Change::None)) {
                return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
            }
            read(job, &fields)
        }),
];

/// What an integer does that does not fit.
#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum Change {
    None,
    Set(i64),
    Add(i64),
}

/// An integer within a string, and what is done with it.
struct Field {
    change: Change,
    overflow: Overflow,
    is_signed: bool,
    bits: u32,
    offset: u64,
}

fn parse(job: &Job<'_>) -> Result<Vec<Field>, Stop> {
    let (mut fields, mut overflow, mut at) = (Vec::new(), Overflow::Wrap, 2);
    while at < job.args.len() {
        let left = job.args.len() - at - 1;
        if job.is(at, "OVERFLOW") && left >= 1 {
            overflow = match job.args[at + 1].to_ascii_uppercase().as_slice() {
                b"WRAP" => Overflow::Wrap,
                b"SAT" => Overflow::Saturate,
                b"FAIL" => Overflow::Fail,
                _ => return Err("ERR Invalid OVERFLOW type specified".into()),
            };
            at += 2;
            continue;
        }
        let (takes, change): (usize, fn(i64) -> Change) = match job.args[at].to_ascii_uppercase().as_slice() {
            b"GET" => (2, |_| Change::None),
            b"SET" => (3, Change::Set),
            b"INCRBY" => (3, Change::Add),
            _ => return Err("ERR syntax error".into()),
        };
        if left < takes {
            return Err("ERR syntax error".into());
        }
        let (is_signed, bits) = kind(job.args[at + 1])?;
        let (text, factor) = match job.args[at + 2] {
            [b'#', number @ ..] => (number, u64::from(bits)),
            number => (number, 1),
        };
        let offset = offset(job, (text, factor), bits.into(), takes == 3)?;
        let number = if takes == 3 { parse_integer(job.args[at + 3]).ok_or(NOT_AN_INTEGER)? } else { 0 };
        fields.push(Field { change: change(number), overflow, is_signed, bits, offset });
        at += 1 + takes;
    }
    Ok(fields)
}

/// Whether a type has a sign, and its bits.
fn kind(text: &[u8]) -> Result<(bool, u32), Stop> {
    let (is_signed, bits, bits_max) = match text {
        [b'i', bits @ ..] => (true, bits, 64),
        [b'u', bits @ ..] => (false, bits, 63),
        _ => (false, &b""[..], 0),
    };
    let bits = parse_integer(bits).and_then(|bits| u32::try_from(bits).ok());
    bits.filter(|bits| (1..=bits_max).contains(bits)).map(|bits| (is_signed, bits)).ok_or_else(|| {
        "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
            .into()
    })
}

impl Field {
    /// The bytes it lies in: the first one, and the one behind the last.
    fn bytes(&self) -> (usize, usize) {
        let byte = |bit: u64| usize::try_from(bit / 8).expect("an offset has 32 bits");
        (byte(self.offset), byte(self.offset + u64::from(self.bits) - 1) + 1)
    }

    /// How many bits of its last byte stand behind it.
    fn behind(&self) -> u32 {
        u32::try_from(7 - (self.offset + u64::from(self.bits) - 1) % 8).expect("below 8")
    }

    fn mask(&self) -> u128 {
        (1 << self.bits) - 1
    }

    /// The bytes as one number.
    fn window(&self, keys: &dyn Keyspace, (db, key): (u8, &[u8])) -> Result<u128, Stop> {
        let ((from, to), mut bytes) = (self.bytes(), [0; 9]);
        let bytes = &mut bytes[..to - from];
        keys.read_at(db, key, from, bytes)?;
        Ok(bytes.iter().fold(0, |number, byte| number << 8 | u128::from(*byte)))
    }

    fn read(&self, window: u128) -> i128 {
        let bits = (window >> self.behind() & self.mask()).cast_signed();
        if self.is_signed && bits >> (self.bits - 1) == 1 { bits - (1 << self.bits) } else { bits }
    }

    /// What becomes of a number that is to stand there; `None`: it does not fit.
    fn fit(&self, number: i128) -> Option<i128> {
        let (least, most) = match self.is_signed {
            true => (-(1 << (self.bits - 1)), (1 << (self.bits - 1)) - 1),
            false => (0, (1 << self.bits) - 1),
        };
        match self.overflow {
            _ if (least..=most).contains(&number) => Some(number),
            Overflow::Fail => None,
            Overflow::Saturate => Some(number.clamp(least, most)),
            Overflow::Wrap => {
                let bits = number & self.mask().cast_signed();
                Some(if bits > most { bits - (1 << self.bits) } else { bits })
            }
        }
    }

    /// The bytes with a number written into them.
    fn written(&self, window: u128, number: i128) -> Vec<u8> {
        let (from, to) = self.bytes();
        let bits = (number.cast_unsigned() & self.mask()) << self.behind();
        let window = window & !(self.mask() << self.behind()) | bits;
        let byte = |place: usize| u8::try_from(window >> (8 * place) & 0xff).expect("8 bits");
        (0..to - from).rev().map(byte).collect()
    }
}

fn integer(out: &mut Vec<u8>, number: i128) {
    reply::integer(out, i64::try_from(number).expect("no type has more than 64 bits"));
}

fn read(job: &mut Job<'_>, fields: &[Field]) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (keys, out) = job.read()?;
    keys.read_at(db, key, 0, &mut [])?;
    reply::array_header(out, fields.len());
    fields
        .iter()
        .try_for_each(|field| field.window(keys, (db, key)).map(|window| integer(out, field.read(window))))
}

fn write(job: &mut Job<'_>, fields: &[Field]) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let writes = fields.iter().filter(|field| !matches!(field.change, Change::None));
    let Some(end) = writes.map(|field| field.bytes().1).max() else { return read(job, fields) };
    let dialect = job.dialect();
    let (keys, out) = job.write()?;
    let mut len = length(keys, (db, key))?;
    // The string is long enough from the first field on, whatever comes of it.
    if len < end {
        len = write_bytes(keys, dialect, ((db, key), len), end - 1, &[0]);
    }
    keys.notify(Class::String, "setbit", db, key);
    reply::array_header(out, fields.len());
    for field in fields {
        let window = field.window(keys, (db, key))?;
        let before = field.read(window);
        let asked = match field.change {
            Change::None => {
                integer(out, before);
                continue;
            }
            Change::Set(number) if field.is_signed => i128::from(number),
            Change::Set(number) => i128::from(number.cast_unsigned()),
            Change::Add(number) => before + i128::from(number),
        };
        match field.fit(asked) {
            None => reply::null(out, Proto::Resp2),
            Some(after) => {
                let bytes = field.written(window, after);
                write_bytes(keys, dialect, ((db, key), len), field.bytes().0, &bytes);
                integer(out, if matches!(field.change, Change::Set(_)) { before } else { after });
            }
        }
    }
    Ok(())
}

/// The flags of the key of a BITFIELD that only reads.
fn reading_flags(args: &[&[u8]]) -> Option<&'static str> {
    (!args.iter().skip(2).any(|arg| is(arg, "SET") || is(arg, "INCRBY"))).then_some("RO access")
}

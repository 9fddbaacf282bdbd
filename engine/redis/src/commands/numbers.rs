//! Numbers in strings.

use net::resp::{parse_integer, reply};

use crate::base::args::{NOT_A_FLOAT, float};
use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::events::Class;
use crate::base::floats::hexadecimal;
use crate::data::keyspace::Expires;
use crate::data::types::StoredString;
use crate::entry::command::Command;
use crate::exec::strings::add;
use crate::exec::work::Job;
use crate::front::table::Row;
use crate::spec::Cost::Light;

const fn changes(name: &'static str, arity: i8, since: &'static str, summary: &'static str) -> Row {
    super::on_key(name, arity, "write denyoom fast", "RW access update")
        .hints("@string", "")
        .short()
        .about("string", since, summary)
}

pub(super) const ROWS: &[Row] = &[
    changes("decr", 2, "1.0.0", "Takes one from the integer of a key")
        .work(2, Light, |job| add_to(job, -1))
        .plain(|args| Some(Command::IncrBy { key: args[1], by: -1 })),
    changes("decrby", 3, "1.0.0", "Takes a number from the integer of a key")
        .work(3, Light, |job| {
            let by = job.integer(2)?.checked_neg().ok_or("ERR decrement would overflow")?;
            add_to(job, by)
        })
        .plain(|args| Some(Command::IncrBy { key: args[1], by: parse_integer(args[2])?.checked_neg()? })),
    changes("incr", 2, "1.0.0", "Adds one to the integer of a key")
        .work(9, Light, |job| add_to(job, 1))
        .plain(|args| Some(Command::IncrBy { key: args[1], by: 1 })),
    changes("incrby", 3, "1.0.0", "Adds a number to the integer of a key")
        .work(10, Light, |job| {
            let by = job.integer(2)?;
            add_to(job, by)
        })
        .plain(|args| Some(Command::IncrBy { key: args[1], by: parse_integer(args[2])? })),
    changes("incrbyfloat", 3, "2.6.0", "Adds a number with a fraction to that of a key").work(
        11,
        Light,
        add_fraction,
    ),
];

fn add_to(job: &mut Job<'_>, by: i64) -> Result<(), Stop> {
    let (db, key) = (job.db, job.key(1)?);
    let (keys, out) = job.write()?;
    add(keys, (db, key), by, out)
}

const NO_NUMBER: &str = "ERR increment would produce NaN or Infinity";

fn add_fraction(job: &mut Job<'_>) -> Result<(), Stop> {
    let (db, key, by) = (job.db, job.key(1)?, Decimal::increment(job.dialect(), job.args[2], NO_NUMBER)?);
    let (keys, out) = job.write()?;
    let sum = by.added_to(keys.string(db, key)?.map(StoredString::for_parsing), NOT_A_FLOAT)?;
    keys.put(db, key, sum.as_bytes(), Expires::AsBefore);
    keys.notify(Class::String, "incrbyfloat", db, key);
    reply::bulk(out, sum.as_bytes());
    Ok(())
}

/// A decimal fraction. Redis adds in binary with 64 bits, which decimals of up to 17 places survive unharmed; so these are added as they
/// are written. What is too large for that is added in binary.
#[derive(Clone, Copy, Debug)]
pub(super) enum Decimal {
    /// In units of 10^-17.
    Exact(i128),
    Large(f64),
}

const PLACES: i64 = 17;
const UNIT: i128 = 10_i128.pow(17);
/// As many whole digits as Redis's numbers have.
const EXACT_UNITS_MAX: u128 = 10_u128.pow(17 + 19);

impl Decimal {
    const ZERO: Decimal = Decimal::Exact(0);

    /// What a command is to add. An infinity is refused in these words.
    pub(super) fn increment(dialect: Dialect, arg: &[u8], infinite: &'static str) -> Result<Decimal, Stop> {
        let in_hex = || Decimal::parse(hexadecimal(arg).filter(|_| dialect.is_8())?.to_string().as_bytes());
        Decimal::parse(arg).or_else(in_hex).ok_or_else(|| {
            if float(arg).is_some_and(f64::is_infinite) { infinite } else { NOT_A_FLOAT }.into()
        })
    }

    /// The sum with a value. One that is no number is refused in these words.
    pub(super) fn added_to(self, value: Option<&[u8]>, no_number: &'static str) -> Result<String, Stop> {
        let before = value.map_or(Some(Decimal::ZERO), Decimal::parse).ok_or(no_number)?;
        Ok(before.plus(self).ok_or(NO_NUMBER)?.to_string())
    }

    /// As C's `strtold` reads it, all of it and without blanks; no infinity.
    fn parse(text: &[u8]) -> Option<Decimal> {
        let text = std::str::from_utf8(text).ok().filter(|text| text.len() <= 5120)?;
        let is_number = |byte: u8| byte.is_ascii_digit() || matches!(byte, b'+' | b'-' | b'.' | b'e' | b'E');
        if !text.bytes().all(is_number) {
            return None;
        }
        let number: f64 = text.parse().ok().filter(|number: &f64| number.is_finite())?;
        Some(Decimal::exact(text).map_or(Decimal::Large(number), Decimal::Exact))
    }

    fn exact(text: &str) -> Option<i128> {
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
        let places =
            i64::from(exponent.parse::<i32>().ok()?) + PLACES - i64::try_from(fraction.len()).ok()?;
        let units = digits.checked_mul(10_i128.checked_pow(u32::try_from(places).ok()?)?)?;
        (units.unsigned_abs() < EXACT_UNITS_MAX).then_some(units)
    }

    fn to_f64(self) -> f64 {
        match self {
            #[expect(clippy::cast_precision_loss, reason = "as near as it gets")]
            Decimal::Exact(units) => units as f64 / UNIT as f64,
            Decimal::Large(number) => number,
        }
    }

    fn plus(self, other: Decimal) -> Option<Decimal> {
        if let (Decimal::Exact(a), Decimal::Exact(b)) = (self, other) {
            return Some(Decimal::Exact(a + b));
        }
        let sum = self.to_f64() + other.to_f64();
        sum.is_finite().then_some(Decimal::Large(sum))
    }
}

impl std::fmt::Display for Decimal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = match *self {
            Decimal::Exact(units) => {
                let sign = if units < 0 { "-" } else { "" };
                let units = units.unsigned_abs();
                let unit = UNIT.unsigned_abs();
                format!("{sign}{}.{:017}", units / unit, units % unit)
            }
            Decimal::Large(number) => format!("{number:.17}"),
        };
        let text = text.trim_end_matches('0').trim_end_matches('.');
        f.write_str(if text == "-0" { "0" } else { text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(a: &str, b: &str) -> Option<String> {
        Some(Decimal::parse(a.as_bytes())?.plus(Decimal::parse(b.as_bytes())?)?.to_string())
    }

    #[test]
    fn fractions_are_added_as_they_are_written() {
        for (a, b, expected) in [
            ("10.50", "0.1", "10.6"),
            ("3", "1.1", "4.1"),
            ("1.5", "-1.5", "0"),
            ("-0.0", "0", "0"),
            ("17179869184", "1.5", "17179869185.5"),
            ("5.0e3", "2.0e2", "5200"),
            ("9999999999999999999", "1", "10000000000000000000"),
            ("1e300", "1", &format!("{:.0}", 1e300)),
        ] {
            assert_eq!(sum(a, b).as_deref(), Some(expected), "{a} + {b}");
        }
        for wrong in ["", " 1", "1 ", "x", "inf", "nan", "1\0", "0x10", "1e999", "--1"] {
            assert!(Decimal::parse(wrong.as_bytes()).is_none(), "{wrong:?}");
        }
        assert_eq!(sum("1.7e308", "1.7e308"), None);
    }
}

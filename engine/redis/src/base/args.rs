//! Arguments that the commands of several types share, with Redis's words for wrong ones.

use std::ops::Range;
use std::time::Duration;

use net::resp::parse_integer;

use crate::base::dialect::Dialect;
use crate::base::errors::{NOT_AN_INTEGER, SYNTAX, Stop};
use crate::base::floats::hexadecimal;
use crate::base::limits::{DATABASES, ELEMENT_BYTES_MAX};

pub(crate) const NOT_A_FLOAT: &str = "ERR value is not a valid float";
pub(crate) const NOT_POSITIVE: &str = "ERR value is out of range, must be positive";

/// Whether an argument is a word, in any case.
pub(crate) fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// An argument within an error's words.
pub(crate) fn text(arg: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(&arg[..arg.len().min(1024)])
}

pub(crate) fn integer(arg: &[u8]) -> Result<i64, Stop> {
    parse_integer(arg).ok_or(NOT_AN_INTEGER.into())
}

/// A database by its number.
pub(crate) fn database(number: &[u8]) -> Result<u8, Stop> {
    let number = parse_integer(number).ok_or(NOT_AN_INTEGER)?;
    let number = u8::try_from(number).ok().filter(|number| *number < DATABASES);
    number.ok_or("ERR DB index is out of range".into())
}

/// An integer whose negative is one, too.
pub(crate) fn symmetric(arg: &[u8]) -> Result<i64, Stop> {
    let words = "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
    Some(integer(arg)?).filter(|number| *number != i64::MIN).ok_or(words.into())
}

/// An integer of at least `least`; else these words.
pub(crate) fn at_least(arg: &[u8], least: usize, words: &'static str) -> Result<usize, Stop> {
    let number = parse_integer(arg).and_then(|number| usize::try_from(number).ok());
    number.filter(|number| *number >= least).ok_or(words.into())
}

/// How far an integer is from 0.
pub(crate) fn magnitude(number: i64) -> usize {
    usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX)
}

/// A number with a fraction, or an infinity that is spelled out. Never NaN.
pub(crate) fn float(arg: &[u8]) -> Option<f64> {
    let number: f64 = std::str::from_utf8(arg).ok()?.parse().ok()?;
    let mut digits = arg.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
    let is_out_of_range =
        (number == 0.0 || number.is_infinite()) && digits.any(|byte| matches!(byte, b'1'..=b'9'));
    (!number.is_nan() && !is_out_of_range).then_some(number)
}

/// A float as a dialect reads it. Redis 8 also has hexadecimal numbers.
pub(crate) fn float_in(dialect: Dialect, arg: &[u8]) -> Option<f64> {
    float(arg).or_else(|| hexadecimal(arg).filter(|_| dialect.is_8()))
}

/// The ranks from `first` to `last` among `len` elements. Negative ones count from the end; what lies outside is cut.
pub(crate) fn ranks(first: i64, last: i64, len: usize) -> Range<usize> {
    let start = if first < 0 { len.saturating_sub(magnitude(first)) } else { magnitude(first) };
    let end = if last < 0 {
        (len + 1).saturating_sub(magnitude(last))
    } else {
        magnitude(last).saturating_add(1).min(len)
    };
    if start < end { start..end } else { 0..0 }
}

/// Refuses strings that are too long to be one element together.
pub(crate) fn element(strings: &[&[u8]]) -> Result<(), Stop> {
    if strings.iter().map(|string| string.len() + 4).sum::<usize>() > ELEMENT_BYTES_MAX {
        return Err("ERR element exceeds maximum allowed size (16 MiB)".into());
    }
    Ok(())
}

/// A timeout in seconds; `None`: for ever.
pub(crate) fn timeout(dialect: Dialect, arg: &[u8]) -> Result<Option<Duration>, Stop> {
    let seconds = float_in(dialect, arg).ok_or("ERR timeout is not a float or out of range")?;
    if seconds < 0.0 {
        return Err("ERR timeout is negative".into());
    }
    let timeout = Duration::try_from_secs_f64(seconds)
        .ok()
        .filter(|timeout| i64::try_from(timeout.as_millis()).is_ok());
    Ok((seconds > 0.0).then_some(timeout.ok_or("ERR timeout is out of range")?))
}

/// A timeout in milliseconds.
pub(crate) fn timeout_ms(arg: &[u8]) -> Result<Duration, Stop> {
    let ms = parse_integer(arg).ok_or("ERR timeout is not an integer or out of range")?;
    Ok(Duration::from_millis(u64::try_from(ms).map_err(|_| "ERR timeout is negative")?))
}

/// The options of a command that are not read yet.
pub(crate) struct Options<'s, 'a>(pub(crate) &'s [&'a [u8]]);

impl<'a> Options<'_, 'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes a word if it comes next, with the `N` arguments behind it.
    pub(crate) fn take<const N: usize>(&mut self, word: &str) -> Option<[&'a [u8]; N]> {
        let (_, rest) = self.0.split_first().filter(|(first, _)| is(first, word))?;
        let (values, rest) = rest.split_first_chunk()?;
        self.0 = rest;
        Some(*values)
    }

    /// Takes a word if it comes next.
    pub(crate) fn flag(&mut self, word: &str) -> bool {
        self.take::<0>(word).is_some()
    }

    /// Refuses whatever is left.
    pub(crate) fn end(&self) -> Result<(), Stop> {
        if self.is_empty() { Ok(()) } else { Err(SYNTAX.into()) }
    }
}

/// A cursor as Redis reads it, which is as C's `strtoul` does: a sign is welcome, and nothing at all is 0.
pub(crate) fn cursor(text: &[u8]) -> Result<u64, Stop> {
    const INVALID: &str = "ERR invalid cursor";
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        [] => return Ok(0),
        digits => (false, digits),
    };
    if digits.is_empty() {
        return Err(INVALID.into());
    }
    let value = digits.iter().try_fold(0_u64, |value, &digit| {
        let digit = digit.is_ascii_digit().then(|| u64::from(digit - b'0'))?;
        value.checked_mul(10)?.checked_add(digit)
    });
    let value = value.ok_or(INVALID)?;
    Ok(if negative { value.wrapping_neg() } else { value })
}

//! The operations on strings that the forms of release 0.1 and the commands of the table share.

use net::resp::{INTEGER_BYTES_MAX, Proto, format_integer, parse_integer, reply};

use crate::base::answer::{count, value};
use crate::base::errors::{NOT_AN_INTEGER, Stop, TOO_LONG};
use crate::base::events::Class;
use crate::base::limits::VALUE_BYTES_MAX;
use crate::data::keyspace::{Expires, Keyspace};
use crate::data::types::KeyIn;
use crate::entry::command::Condition;

pub(crate) const OVERFLOW: &str = "ERR increment or decrement would overflow";

/// Puts a string under a key, and tells of it.
#[inline(always)] // the path of every SET
pub(crate) fn store(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): KeyIn<'_>,
    value: &[u8],
    expires: Expires,
) {
    let old = keys.replaced_type(db, key);
    keys.put(db, key, value, expires);
    if let Some(old) = old {
        keys.notify_replaced(old, db, key);
    }
    keys.notify(Class::String, "set", db, key);
    if let Expires::At(_) = expires {
        keys.notify(Class::Generic, "expire", db, key);
    }
}

/// What every SET does.
pub(crate) fn put(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): KeyIn<'_>,
    new: &[u8],
    condition: Condition,
    get: bool,
    expires: Expires,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    if get {
        value(keys.string(db, key)?, out);
    }
    let holds = match condition {
        Condition::Always => true,
        Condition::Absent => !keys.exists(db, key),
        Condition::Present => keys.exists(db, key),
    };
    if holds {
        store(keys, (db, key), new, expires);
    }
    if !get {
        if holds { reply::ok(out) } else { reply::null(out, Proto::Resp2) }
    }
    Ok(())
}

pub(crate) fn put_new(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): KeyIn<'_>,
    value: &[u8],
    out: &mut Vec<u8>,
) {
    let absent = !keys.exists(db, key);
    if absent {
        store(keys, (db, key), value, Expires::Never);
    }
    reply::integer(out, i64::from(absent));
}

pub(crate) fn get_and_delete(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): KeyIn<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    value(keys.string(db, key)?, out);
    keys.delete(db, key);
    Ok(())
}

pub(crate) fn append_to(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): KeyIn<'_>,
    value: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let before = keys.read_at(db, key, 0, &mut [])?.unwrap_or(0);
    if before + value.len() > VALUE_BYTES_MAX {
        return Err(TOO_LONG.into());
    }
    if keys.write_at(db, key, before, value).is_none() {
        keys.put(db, key, value, Expires::Never);
    }
    keys.notify(Class::String, "append", db, key);
    count(out, before + value.len());
    Ok(())
}

pub(crate) fn write_range(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): KeyIn<'_>,
    offset: u64,
    value: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let before = keys.read_at(db, key, 0, &mut [])?;
    if value.is_empty() {
        count(out, before.unwrap_or(0));
        return Ok(());
    }
    let end = usize::try_from(offset).ok().and_then(|offset| offset.checked_add(value.len()));
    let end = end.filter(|&end| end <= VALUE_BYTES_MAX).ok_or(TOO_LONG)?;
    if before.is_none() {
        keys.put(db, key, b"", Expires::Never);
    }
    let len = keys.write_at(db, key, end - value.len(), value);
    keys.notify(Class::String, "setrange", db, key);
    count(out, len.expect("the key was put above"));
    Ok(())
}

/// The bytes `start..=end` of a value; negative numbers count from its end, and what lies outside is cut.
pub(crate) fn range(value: &[u8], start: i64, end: i64) -> &[u8] {
    &value[offsets(value.len(), start, end)]
}

/// Where those bytes stand in a value of `len` bytes.
pub(crate) fn offsets(len: usize, start: i64, end: i64) -> std::ops::Range<usize> {
    let len = i64::try_from(len).expect("a value is far below 2^63 bytes");
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from_front = |at: i64| if at < 0 { (len + at).max(0) } else { at };
    let (start, end) = (from_front(start.max(-len)), from_front(end.max(-len)).min(len - 1));
    if start > end {
        return 0..0;
    }
    let at = |at: i64| usize::try_from(at).expect("within the value");
    at(start)..at(end) + 1
}

/// What every command does that adds an integer.
pub(crate) fn add(
    keys: &mut (impl Keyspace + ?Sized),
    (db, key): KeyIn<'_>,
    by: i64,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let before = match keys.string(db, key)? {
        None => 0,
        Some(value) => parse_integer(value).ok_or(NOT_AN_INTEGER)?,
    };
    let after = before.checked_add(by).ok_or(OVERFLOW)?;
    keys.put(db, key, format_integer(after, &mut [0; INTEGER_BYTES_MAX]), Expires::AsBefore);
    keys.notify(Class::String, "incrby", db, key);
    reply::integer(out, after);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_cut_to_the_value() {
        let cases: [(i64, i64, &[u8]); 12] = [
            (0, 3, b"This"),
            (0, -1, b"This is"),
            (-2, -1, b"is"),
            (5, 100, b"is"),
            (7, 100, b""),
            (3, 2, b""),
            (-1, -2, b""),
            (-100, 3, b"This"),
            (-100, -100, b"T"),
            (i64::MIN, i64::MAX, b"This is"),
            (i64::MAX, i64::MIN, b""),
            (0, i64::MIN, b"T"),
        ];
        for (start, end, expected) in cases {
            assert_eq!(range(b"This is", start, end), expected, "{start}..={end}");
            assert_eq!(range(b"", start, end), b"");
        }
    }
}

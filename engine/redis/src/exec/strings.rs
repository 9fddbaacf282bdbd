//! The operations on strings that the forms of release 0.1 and the commands of the table share.

use std::ops::Range;

use net::resp::{INTEGER_BYTES_MAX, Proto, format_integer, parse_integer, reply};

use crate::base::answer::{Room, count, header};
use crate::base::dialect::Dialect;
use crate::base::errors::{NOT_AN_INTEGER, Stop};
use crate::base::events::Class;
use crate::base::limits::check_string;
use crate::data::keyspace::{Expires, Keyspace};
use crate::data::types::{KeyIn, LargeString, SMALL_STRING_BYTES_MAX, StoredString};
use crate::entry::command::Condition;

pub(crate) const OVERFLOW: &str = "ERR increment or decrement would overflow";

/// What a bulk string has beside its bytes, at most.
const BULK_FRAME_BYTES: usize = 16;

/// Answers a string, or that there is none. One that is too long for a reply is refused before any work.
#[inline(always)] // the path of every GET
pub(crate) fn answer(
    keys: &(impl Keyspace + ?Sized),
    string: Option<StoredString<'_>>,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    match string {
        Some(StoredString::Small(bytes)) => reply::bulk(out, bytes),
        Some(large) => return answer_range(keys, large, 0..large.length(), out),
        None => reply::null(out, Proto::Resp2),
    }
    Ok(())
}

/// Answers a range of a string that may be long.
#[cold]
fn answer_range(
    keys: &(impl Keyspace + ?Sized),
    string: StoredString<'_>,
    range: Range<usize>,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    if range.len() + BULK_FRAME_BYTES > keys.limits().reply_bytes {
        return Err(keys.limits().too_long().into());
    }
    out.reserve(range.len() + BULK_FRAME_BYTES);
    header(out, b'$', range.len());
    string.append_to(keys, range, out);
    out.extend_from_slice(b"\r\n");
    Ok(())
}

/// Answers the strings of some keys, and a null for each other key.
pub(crate) fn get_each<'a>(
    keys: &(impl Keyspace + ?Sized),
    db: u8,
    mut names: impl Iterator<Item = &'a [u8]>,
    room: Room,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    names.try_for_each(|key| {
        let string = keys.get(db, key);
        room.expect(out, string.map_or(0, StoredString::length))?;
        answer(keys, string, out)?;
        room.check(out)
    })
}

/// What GETRANGE does.
pub(crate) fn read_range(
    keys: &dyn Keyspace,
    (db, key): KeyIn<'_>,
    start: i64,
    end: i64,
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let wanted = offsets(length(keys, (db, key))?, start, end);
    if wanted.len() > SMALL_STRING_BYTES_MAX {
        return answer_range(keys, keys.string(db, key)?.unwrap_or_default(), wanted, out);
    }
    let mut part = vec![0; wanted.len()];
    keys.read_at(db, key, wanted.start, &mut part)?;
    reply::bulk(out, &part);
    Ok(())
}

/// The length of a key's string; 0 for a missing key.
pub(crate) fn length(keys: &dyn Keyspace, (db, key): KeyIn<'_>) -> Result<usize, Stop> {
    Ok(keys.read_at(db, key, 0, &mut [])?.unwrap_or(0))
}

/// Puts a string under a key, and tells of it.
#[inline(always)] // the path of every SET
pub(crate) fn store(keys: &mut (impl Keyspace + ?Sized), at: KeyIn<'_>, value: &[u8], expires: Expires) {
    store_by(keys, at, expires, |keys| keys.put(at.0, at.1, value, expires));
}

/// Tells of the string that `put` puts under a key.
#[inline(always)] // the path of every SET
pub(crate) fn store_by<K: Keyspace + ?Sized>(
    keys: &mut K,
    (db, key): KeyIn<'_>,
    expires: Expires,
    put: impl FnOnce(&mut K),
) {
    let old = keys.replaced_type(db, key);
    put(keys);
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
        answer(keys, keys.string(db, key)?, out)?;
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
    answer(keys, keys.string(db, key)?, out)?;
    keys.delete(db, key);
    Ok(())
}

/// Writes into a key's string of `len` bytes, which is made if it is not there. Returns its new length.
pub(crate) fn write_bytes(
    keys: &mut dyn Keyspace,
    dialect: Dialect,
    ((db, key), len): (KeyIn<'_>, usize),
    offset: usize,
    bytes: &[u8],
) -> usize {
    let len = len.max(offset + bytes.len());
    let may_be_small = len <= SMALL_STRING_BYTES_MAX || !dialect.probed("small_string").is_8();
    if may_be_small && keys.write_at(db, key, offset, bytes).is_some() {
        return len;
    }
    let mut large = match keys.get(db, key).unwrap_or_default() {
        StoredString::Large(large) => large,
        StoredString::Small(_) if may_be_small => {
            keys.put(db, key, b"", Expires::Never);
            keys.write_at(db, key, offset, bytes);
            return len;
        }
        StoredString::Small(old) => {
            let old = old.to_vec();
            LargeString::new(keys, &old)
        }
    };
    large.write_at(keys, offset, bytes);
    large.put(keys, (db, key), Expires::AsBefore);
    len
}

pub(crate) fn append_to(
    keys: &mut dyn Keyspace,
    dialect: Dialect,
    at: KeyIn<'_>,
    value: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let len = length(keys, at)?;
    check_string(dialect, len + value.len())?;
    count(out, write_bytes(keys, dialect, (at, len), len, value));
    keys.notify(Class::String, "append", at.0, at.1);
    Ok(())
}

pub(crate) fn write_range(
    keys: &mut dyn Keyspace,
    dialect: Dialect,
    at: KeyIn<'_>,
    offset: u64,
    value: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let (len, offset) = (length(keys, at)?, usize::try_from(offset).unwrap_or(usize::MAX));
    if value.is_empty() {
        count(out, len);
        return Ok(());
    }
    check_string(dialect, offset.saturating_add(value.len()))?;
    count(out, write_bytes(keys, dialect, (at, len), offset, value));
    keys.notify(Class::String, "setrange", at.0, at.1);
    Ok(())
}

/// The bytes `start..=end` of a string of `len` bytes. Negative numbers count from its end, and what lies outside is cut.
fn offsets(len: usize, start: i64, end: i64) -> Range<usize> {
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
        Some(value) => parse_integer(value.for_parsing()).ok_or(NOT_AN_INTEGER)?,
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

    fn range(value: &[u8], start: i64, end: i64) -> &[u8] {
        &value[offsets(value.len(), start, end)]
    }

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

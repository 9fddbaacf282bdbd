//! Replies of groups that the commands of several types share.

use net::resp::{INTEGER_BYTES_MAX, Proto, format_integer, reply};

use crate::base::dialect::Dialect;
use crate::base::errors::Stop;
use crate::base::floats::shortest;
use crate::base::limits::{Limits, pulsing_slices};

/// The shortest bulk string.
pub(crate) const BULK_BYTES_MIN: usize = b"$0\r\n\r\n".len();

/// Up to where a reply may fill its buffer, and what memory its command may take. A command that takes elements away
/// writes its reply first, so that a refusal loses none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    end: usize,
    pub(crate) limits: Limits,
    pub(crate) dialect: Dialect,
}

impl Room {
    /// For a reply behind what a buffer has.
    #[inline]
    pub(crate) fn behind(out: &[u8], limits: Limits) -> Room {
        Room { end: out.len() + limits.reply_bytes, limits, dialect: Dialect::default() }
    }

    /// For the reply to a call in a dialect.
    #[inline]
    pub(crate) fn speaking(self, dialect: Dialect) -> Room {
        Room { dialect, ..self }
    }

    pub(crate) fn less(self, bytes: usize) -> Room {
        Room { end: self.end - bytes, ..self }
    }

    #[inline]
    pub(crate) fn check(self, out: &[u8]) -> Result<(), Stop> {
        self.expect(out, 0)
    }

    /// Refuses a reply before its work, if at least `bytes` are still to come and do not fit.
    #[inline]
    pub(crate) fn expect(self, out: &[u8], bytes: usize) -> Result<(), Stop> {
        if out.len().saturating_add(bytes) > self.end { Err(self.limits.too_long().into()) } else { Ok(()) }
    }

    /// Refuses work on `count` items that take `bytes_each` of memory, unless they fit.
    #[inline]
    pub(crate) fn reserve(self, count: usize, bytes_each: usize) -> Result<(), Stop> {
        self.limits.reserve(count.saturating_mul(bytes_each) as u64)
    }

    /// Collects items as long as memory allows. `bytes_of` says what an item takes until its command ends.
    pub(crate) fn collect<T>(
        self,
        items: impl IntoIterator<Item = T>,
        bytes_of: impl Fn(&T) -> usize,
    ) -> Result<Vec<T>, Stop> {
        let (mut all, mut bytes) = (Vec::new(), 0);
        for item in items {
            runtime::pulse::work(2);
            bytes += bytes_of(&item) as u64;
            self.limits.reserve(bytes)?;
            all.push(item);
        }
        Ok(all)
    }

    /// Writes each item, as long as there is room.
    pub(crate) fn each<T>(
        self,
        out: &mut Vec<u8>,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Vec<u8>, T),
    ) -> Result<(), Stop> {
        items.into_iter().try_for_each(|item| {
            runtime::pulse::work(1);
            write(out, item);
            self.check(out)
        })
    }

    /// Writes `len` members of a sorted set, with or without their scores.
    pub(crate) fn members<'m>(
        self,
        out: &mut Vec<u8>,
        len: usize,
        members: impl IntoIterator<Item = (&'m [u8], f64)>,
        with_scores: bool,
    ) -> Result<(), Stop> {
        self.expect(out, len.saturating_mul(BULK_BYTES_MIN))?;
        header(out, if with_scores { crate::base::proto::PAIRS } else { b'*' }, len);
        self.each(out, members, |out, (member, value)| {
            reply::bulk(out, member);
            if with_scores {
                score(out, Some(value), self.dialect);
            }
        })
    }
}

/// Writes a header of any kind.
pub(crate) fn header(out: &mut Vec<u8>, kind: u8, len: usize) {
    let at = out.len();
    reply::array_header(out, len);
    out[at] = kind;
}

/// Writes the null array.
pub(crate) fn no_array(out: &mut Vec<u8>) {
    reply::null_array(out, Proto::Resp2);
}

/// Writes a count of things in memory.
pub(crate) fn count(out: &mut Vec<u8>, count: usize) {
    reply::integer(out, i64::try_from(count).expect("memory holds less than 2^63 of anything"));
}

/// Writes a number, or a null.
pub(crate) fn number(out: &mut Vec<u8>, number: Option<impl TryInto<i64>>) {
    match number {
        Some(number) => reply::integer(out, number.try_into().unwrap_or(i64::MAX)),
        None => reply::null(out, Proto::Resp2),
    }
}

/// Writes a score, or a null.
pub(crate) fn score(out: &mut Vec<u8>, score: Option<f64>, dialect: Dialect) {
    match score {
        #[expect(clippy::cast_possible_truncation, reason = "it is a whole number")]
        Some(whole) if whole.fract() == 0.0 && whole.abs() < 1e17 => {
            out.push(b',');
            out.extend_from_slice(format_integer(whole as i64, &mut [0; INTEGER_BYTES_MAX]));
            out.extend_from_slice(b"\r\n");
        }
        Some(score) if dialect.probed("score").is_8() => {
            out.push(b',');
            out.extend_from_slice(&shortest(score));
            out.extend_from_slice(b"\r\n");
        }
        Some(score) => reply::double(out, score, Proto::Resp3),
        None => reply::null(out, Proto::Resp2),
    }
}

/// Writes the name of a map's field. Its value follows.
pub(crate) fn field<'o>(out: &'o mut Vec<u8>, name: &str) -> &'o mut Vec<u8> {
    reply::bulk(out, name.as_bytes());
    out
}

/// Answers a value, or that there is none.
pub(crate) fn value(value: Option<&[u8]>, out: &mut Vec<u8>) {
    match value {
        Some(value) => reply::bulk(out, value),
        None => reply::null(out, net::resp::Proto::Resp2),
    }
}

/// Writes a bulk string whose copying may take long.
pub(crate) fn long_bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    header(out, b'$', bytes.len());
    out.reserve(bytes.len() + 2);
    pulsing_slices(bytes).chain([&b"\r\n"[..]]).for_each(|slice| out.extend_from_slice(slice));
}

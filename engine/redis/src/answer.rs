//! Replies of groups that the commands of several types share.

use net::resp::{INTEGER_BYTES_MAX, Proto, format_integer, reply};

use crate::work::{RESULT_BYTES_MAX, Stop, TOO_MUCH};

/// Up to where a reply may fill its buffer. A command that takes elements away writes its reply first, so that a refusal
/// loses none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room(usize);

impl Room {
    /// For a reply behind what a buffer has.
    pub(crate) fn behind(out: &[u8]) -> Room {
        Room(out.len() + RESULT_BYTES_MAX)
    }

    pub(crate) fn less(self, bytes: usize) -> Room {
        Room(self.0 - bytes)
    }

    #[inline]
    pub(crate) fn check(self, out: &[u8]) -> Result<(), Stop> {
        if out.len() > self.0 { Err(TOO_MUCH.into()) } else { Ok(()) }
    }

    /// Writes each item, as long as there is room.
    pub(crate) fn each<T>(
        self,
        out: &mut Vec<u8>,
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Vec<u8>, T),
    ) -> Result<(), Stop> {
        items.into_iter().try_for_each(|item| {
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
        header(out, if with_scores { crate::proto::PAIRS } else { b'*' }, len);
        self.each(out, members, |out, (member, value)| {
            reply::bulk(out, member);
            if with_scores {
                score(out, Some(value));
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

/// Writes a number, or a null.
pub(crate) fn number(out: &mut Vec<u8>, number: Option<impl TryInto<i64>>) {
    match number {
        Some(number) => reply::integer(out, number.try_into().unwrap_or(i64::MAX)),
        None => reply::null(out, Proto::Resp2),
    }
}

/// Writes a score, or a null.
pub(crate) fn score(out: &mut Vec<u8>, score: Option<f64>) {
    match score {
        #[expect(clippy::cast_possible_truncation, reason = "it is a whole number")]
        Some(whole) if whole.fract() == 0.0 && whole.abs() < 1e17 => {
            out.push(b',');
            out.extend_from_slice(format_integer(whole as i64, &mut [0; INTEGER_BYTES_MAX]));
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

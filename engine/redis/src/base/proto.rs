//! Replies of groups in the protocol of a connection. Groups answer in RESP2, but for what only RESP3 has a name for: maps, sets,
//! fractions, truth values and large numbers. Two headers are our own, for replies whose shape differs between the protocols.

use std::collections::VecDeque;
use std::ops::Range;

use net::resp::{Proto, reply};

/// The header of a number of pairs: an array of twice the length in RESP2, and one of pairs in RESP3.
pub(crate) const PAIRS: u8 = b'&';
/// The header of a number of names with a reply each: an array of pairs in RESP2, and a map in RESP3.
pub(crate) const NAMED: u8 = b'^';

/// Appends a whole reply of a group as `proto` has it: in RESP3 the null string and the null array are the null; RESP2 has arrays, strings
/// and integers for what it has no name for.
#[inline]
pub fn to_proto(reply: &[u8], proto: Proto, out: &mut Vec<u8>) {
    if is_plain_scalar(reply, proto) {
        return out.extend_from_slice(reply);
    }
    Conversion::new(proto).append(reply, out, usize::MAX);
}

#[inline]
fn is_plain_scalar(reply: &[u8], proto: Proto) -> bool {
    matches!((proto, reply), (_, [] | [b'+' | b'-' | b':', ..]) | (Proto::Resp2, [b'$', ..]))
}

/// Whether a reply of a group surely is the same in `proto`.
#[inline]
pub(crate) fn is_plain(reply: &[u8], proto: Proto) -> bool {
    is_plain_scalar(reply, proto) || plain_bytes(reply) == reply.len()
}

/// The bytes of the strings, integers and heads of arrays at the front, which are the same in both protocols.
fn plain_bytes(reply: &[u8]) -> usize {
    let mut rest = reply;
    while let [b'$' | b'*', b'0'..=b'9', ..] | [b':', ..] = rest
        && let Some((_, behind)) = split(rest)
    {
        rest = behind;
    }
    reply.len() - rest.len()
}

/// The state of a conversion between two slices. The heads of nested replies follow each other, so one pass is enough.
#[derive(Debug)]
struct Conversion {
    proto: Proto,
    /// Pairs that are still to get a header.
    pairs: usize,
    /// How many bytes are left where the next pair begins.
    pair_at: usize,
    /// The next bytes that are copied unchanged.
    unchanged: usize,
}

impl Conversion {
    fn new(proto: Proto) -> Conversion {
        Conversion { proto, pairs: 0, pair_at: 0, unchanged: 0 }
    }

    /// Converts the start of `rest` until `out` has about `end` bytes, and returns what is left.
    fn append<'r>(&mut self, mut rest: &'r [u8], out: &mut Vec<u8>, end: usize) -> &'r [u8] {
        while !rest.is_empty() && out.len() < end {
            if self.unchanged == 0 {
                let before_pair =
                    if self.pairs > 0 { rest.len().saturating_sub(self.pair_at) } else { rest.len() };
                self.unchanged = plain_bytes(&rest[..before_pair.min(end - out.len())]);
            }
            if self.unchanged == 0 {
                rest = self.convert_next(rest, out);
            }
            let (copied, behind) = rest.split_at(self.unchanged.min(end.saturating_sub(out.len())));
            out.extend_from_slice(copied);
            (self.unchanged, rest) = (self.unchanged - copied.len(), behind);
        }
        rest
    }

    /// Converts the first element and returns the bytes behind it, or notes that it stays as it is.
    fn convert_next<'r>(&mut self, rest: &'r [u8], out: &mut Vec<u8>) -> &'r [u8] {
        let Some((element, behind)) = split(rest) else {
            self.unchanged = rest.len();
            return rest;
        };
        if self.pairs > 0 && rest.len() == self.pair_at {
            reply::array_header(out, 2);
            let second = split_whole(rest).and_then(|(_, second)| split_whole(second));
            (self.pairs, self.pair_at) = (self.pairs - 1, second.map_or(0, |(_, next)| next.len()));
        }
        let (proto, len) = (self.proto, || length(element).unwrap_or(0));
        match (proto, element[0]) {
            (Proto::Resp3, _) if matches!(element, b"$-1\r\n" | b"*-1\r\n") => reply::null(out, proto),
            (Proto::Resp3, PAIRS) | (Proto::Resp2, NAMED) => {
                reply::array_header(out, len());
                (self.pairs, self.pair_at) = (len(), behind.len());
            }
            (_, b'%' | PAIRS | NAMED) => reply::map_header(out, len(), proto),
            (Proto::Resp2, b'~') => reply::set_header(out, len(), proto),
            (Proto::Resp2, b',' | b'(') => reply::bulk(out, &element[1..element.len() - 2]),
            (Proto::Resp2, b'#') => reply::integer(out, i64::from(element[1] == b't')),
            (Proto::Resp2, b'_') => reply::null(out, proto),
            (Proto::Resp2, b'=') => {
                reply::bulk(out, body(element).and_then(|text| text.get(4..)).unwrap_or_default())
            }
            _ => {
                self.unchanged = element.len();
                return rest;
            }
        }
        behind
    }
}

/// A reply that stays in the buffers that it came in, and is converted as [`to_proto`] does it, a slice at a time.
/// So it needs its memory once, and no step takes long.
#[derive(Debug)]
pub struct LongReply {
    buffers: Vec<Vec<u8>>,
    /// The bytes that are still to come, in their order. Those of one buffer ascend.
    spans: VecDeque<Span>,
    bytes: usize,
    conversion: Conversion,
}

/// Whole elements of a reply: the number of their buffer, and their place in it.
pub(crate) type Span = (usize, Range<usize>);

impl LongReply {
    /// The whole reply of a group.
    pub fn new(reply: Vec<u8>, proto: Proto) -> LongReply {
        LongReply::of_spans([(0, 0..reply.len())].into(), vec![reply], proto)
    }

    pub(crate) fn of_spans(spans: VecDeque<Span>, buffers: Vec<Vec<u8>>, proto: Proto) -> LongReply {
        let bytes = buffers.iter().map(Vec::len).sum();
        LongReply { buffers, spans, bytes, conversion: Conversion::new(proto) }
    }

    /// A reply that is in the connection's protocol already.
    pub(crate) fn converted(reply: Vec<u8>, proto: Proto) -> LongReply {
        let conversion = Conversion { unchanged: reply.len(), ..Conversion::new(proto) };
        LongReply { conversion, ..LongReply::new(reply, proto) }
    }

    /// The bytes that it holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends the next slice, of about `bytes` bytes. True: it was the last one.
    pub fn append_slice(&mut self, out: &mut Vec<u8>, bytes: usize) -> bool {
        let end = out.len() + bytes;
        while let Some((number, span)) = self.spans.front_mut() {
            let buffer = &mut self.buffers[*number];
            span.start = span.end - self.conversion.append(&buffer[span.clone()], out, end).len();
            if span.start < span.end {
                return false;
            }
            if span.end == buffer.len() {
                self.bytes -= std::mem::take(buffer).len();
            }
            self.spans.pop_front();
        }
        (self.buffers, self.bytes) = (Vec::new(), 0);
        true
    }
}

/// The length that a header gives; 0 for a null.
fn length(header: &[u8]) -> Option<usize> {
    let len = net::resp::parse_integer(header.get(1..header.len() - 2)?)?;
    Some(u32::try_from(len.max(0)).ok()? as usize)
}

/// Splits off the first element: a line, or a string with its bytes. Of an array only the head.
#[inline(always)] // its result would travel through memory
pub(crate) fn split(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let digit = |byte: u8| usize::from(byte & 15);
    reply.split_at_checked(match *reply {
        [b'$', ones @ b'0'..=b'9', b'\r', b'\n', ..] => b"$0\r\n\r\n".len() + digit(ones),
        [b'$', tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
            b"$10\r\n\r\n".len() + 10 * digit(tens) + digit(ones)
        }
        _ => element_bytes(reply)?,
    })
}

fn element_bytes(reply: &[u8]) -> Option<usize> {
    let line_bytes = reply.windows(2).position(|pair| pair == b"\r\n")? + 2;
    let mut bytes = line_bytes;
    if matches!(reply[0], b'$' | b'=') {
        let length = net::resp::parse_integer(&reply[1..line_bytes - 2])?;
        if let Ok(length) = usize::try_from(length) {
            bytes = line_bytes.checked_add(length)?.checked_add(2)?;
        }
    }
    Some(bytes)
}

/// Splits off a whole reply, with all that is nested in it.
pub(crate) fn split_whole(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let (mut left, mut rest) = (1_usize, reply);
    while left > 0 {
        let (element, behind) = split(rest)?;
        let nested = match *element.first()? {
            b'*' | b'~' => length(element)?,
            b'%' | PAIRS | NAMED => length(element)?.checked_mul(2)?,
            _ => 0,
        };
        (left, rest) = ((left - 1).checked_add(nested)?, behind);
    }
    Some(reply.split_at(reply.len() - rest.len()))
}

/// What a bulk string holds.
pub(crate) fn bulk(reply: &[u8]) -> Option<&[u8]> {
    body(reply.strip_prefix(b"$")?)
}

/// What stands between the first line and the last line end.
fn body(reply: &[u8]) -> Option<&[u8]> {
    let header = reply.iter().position(|byte| *byte == b'\n')? + 1;
    reply.get(header..reply.len().checked_sub(2)?)
}

/// The elements of an array of strings, integers or nulls; `None` if the reply is something else, or claims more
/// elements than there are bytes.
pub(crate) fn array(reply: &[u8]) -> Option<(usize, &[u8])> {
    let (head, body) = split(reply)?;
    let len = net::resp::parse_integer(head.strip_prefix(b"*")?.strip_suffix(b"\r\n")?)?;
    let len = usize::try_from(len).ok().filter(|len| *len <= body.len())?;
    Some((len, body))
}

/// The integer that a reply is.
pub(crate) fn integer(reply: &[u8]) -> Option<i64> {
    net::resp::parse_integer(reply.strip_prefix(b":")?.strip_suffix(b"\r\n")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resp3(reply: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        to_proto(reply, Proto::Resp3, &mut out);
        out
    }

    #[test]
    fn a_long_reply_is_the_same_in_slices_of_any_size() {
        let reply = b"*5\r\n&2\r\n$1\r\na\r\n,1.5\r\n$9\r\n&1\r\n$-1\r\n\r\n,2\r\n^1\r\n$1\r\ns\r\n*2\r\n$-1\r\n#t\r\n~0\r\n=6\r\ntxt:hi\r\n$5\r\nab";
        for proto in [Proto::Resp2, Proto::Resp3] {
            let mut whole = Vec::new();
            to_proto(reply, proto, &mut whole);
            assert_ne!(whole, reply);
            for bytes in 1..reply.len() {
                let (mut long, mut slices) = (LongReply::new(reply.to_vec(), proto), Vec::new());
                let mut is_done = false;
                while !is_done {
                    let before = slices.len();
                    is_done = long.append_slice(&mut slices, bytes);
                    assert!(slices.len() - before < bytes + 16, "at most one converted element more");
                }
                assert_eq!((&slices, long.bytes()), (&whole, 0), "{bytes} at a time");
            }
        }
    }

    #[test]
    fn nulls_become_resp3_nulls_and_nothing_else_changes() {
        assert_eq!(resp3(b"$-1\r\n"), b"_\r\n");
        assert_eq!(resp3(b"*-1\r\n"), b"_\r\n");
        assert_eq!(
            resp3(b"*3\r\n$1\r\na\r\n$-1\r\n$5\r\n$-1\r\n\r\n"),
            b"*3\r\n$1\r\na\r\n_\r\n$5\r\n$-1\r\n\r\n"
        );
        assert_eq!(resp3(b"*2\r\n$1\r\n0\r\n*1\r\n$-1\r\n"), b"*2\r\n$1\r\n0\r\n*1\r\n_\r\n");
        for same in [&b"+OK\r\n"[..], b":1\r\n", b"-ERR x\r\n", b"$0\r\n\r\n", b"*0\r\n", b"$5\r\nab", b""] {
            assert_eq!(resp3(same), same);
        }
        let resp2 = |reply: &[u8]| {
            let mut out = Vec::new();
            to_proto(reply, Proto::Resp2, &mut out);
            out
        };
        assert_eq!(resp2(b"$-1\r\n"), b"$-1\r\n");
        let nested = b"*2\r\n%2\r\n$1\r\na\r\n:1\r\n$3\r\n%9\n\r\n~0\r\n$-1\r\n";
        assert_eq!(
            resp3(nested),
            &nested[..nested.len() - 5].iter().chain(b"_\r\n").copied().collect::<Vec<_>>()[..]
        );
        assert_eq!(resp2(nested), b"*2\r\n*4\r\n$1\r\na\r\n:1\r\n$3\r\n%9\n\r\n*0\r\n$-1\r\n");
    }
}

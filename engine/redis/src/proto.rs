//! Replies of groups in the protocol of a connection. Groups answer in RESP2, but for what only RESP3 has a name for: maps, sets,
//! fractions, truth values and large numbers. Two headers are our own, for replies whose shape differs between the protocols.

use net::resp::{Proto, reply};

/// The header of so many pairs: an array of twice the length in RESP2, and one of pairs in RESP3.
pub(crate) const PAIRS: u8 = b'&';
/// The header of so many names with a reply each: an array of pairs in RESP2, and a map in RESP3.
pub(crate) const NAMED: u8 = b'^';

/// Appends a whole reply of a group as `proto` has it: in RESP3 the null string and the null array are the null; RESP2 has arrays, strings
/// and integers for what it has no name for.
pub fn to_proto(reply: &[u8], proto: Proto, out: &mut Vec<u8>) {
    let lacks = |[a, b, c]: [u8; 3]| memchr::memchr3(a, b, c, reply).is_none();
    let is_plain = match (proto, reply.first()) {
        (_, None | Some(b'+' | b'-' | b':')) | (Proto::Resp2, Some(b'$')) => true,
        (Proto::Resp2, _) => [*b"%~,", *b"(#_", [b'=', PAIRS, NAMED]].into_iter().all(lacks),
        (Proto::Resp3, _) => lacks([b'-', PAIRS, NAMED]),
    };
    if is_plain {
        return out.extend_from_slice(reply);
    }
    // The heads of nested replies follow each other, so one pass over them is enough.
    let mut rest = reply;
    // Pairs that are still to get a header, and how many bytes are left where the next one begins.
    let (mut pairs, mut pair_at) = (0, 0);
    while let Some((element, behind)) = split(rest) {
        if pairs > 0 && rest.len() == pair_at {
            reply::array_header(out, 2);
            let second = split_whole(rest).and_then(|(_, second)| split_whole(second));
            (pairs, pair_at) = (pairs - 1, second.map_or(0, |(_, next)| next.len()));
        }
        let len = || length(element).unwrap_or(0);
        match (proto, element[0]) {
            (Proto::Resp3, _) if matches!(element, b"$-1\r\n" | b"*-1\r\n") => reply::null(out, proto),
            (Proto::Resp3, PAIRS) | (Proto::Resp2, NAMED) => {
                reply::array_header(out, len());
                (pairs, pair_at) = (len(), behind.len());
            }
            (_, b'%' | PAIRS | NAMED) => reply::map_header(out, len(), proto),
            (Proto::Resp2, b'~') => reply::set_header(out, len(), proto),
            (Proto::Resp2, b',' | b'(') => reply::bulk(out, &element[1..element.len() - 2]),
            (Proto::Resp2, b'#') => reply::integer(out, i64::from(element[1] == b't')),
            (Proto::Resp2, b'_') => reply::null(out, proto),
            (Proto::Resp2, b'=') => {
                reply::bulk(out, body(element).and_then(|text| text.get(4..)).unwrap_or_default())
            }
            _ => out.extend_from_slice(element),
        }
        rest = behind;
    }
    out.extend_from_slice(rest);
}

/// The length that a header gives; 0 for a null.
fn length(header: &[u8]) -> Option<usize> {
    let len = net::resp::parse_integer(header.get(1..header.len() - 2)?)?;
    Some(u32::try_from(len.max(0)).ok()? as usize)
}

/// Splits off the first element: a line, or a string with its bytes. Of an array only the head.
pub(crate) fn split(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let line_bytes = reply.windows(2).position(|pair| pair == b"\r\n")? + 2;
    let mut bytes = line_bytes;
    if matches!(reply[0], b'$' | b'=') {
        let length = net::resp::parse_integer(&reply[1..line_bytes - 2])?;
        if let Ok(length) = usize::try_from(length) {
            bytes = line_bytes.checked_add(length)?.checked_add(2)?;
        }
    }
    reply.split_at_checked(bytes)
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

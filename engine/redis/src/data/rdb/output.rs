//! Writes the numbers and strings of the RDB format.
#![expect(clippy::big_endian_bytes, reason = "the RDB format has them")]

use super::StreamId;

/// A number in the encoding of lengths.
pub(crate) fn number(out: &mut Vec<u8>, number: u64) {
    let bytes = number.to_be_bytes();
    match number {
        0..0x40 => out.push(bytes[7]),
        0x40..0x4000 => out.extend([0x40 | bytes[6], bytes[7]]),
        0x4000..0x1_0000_0000 => out.extend([0x80].iter().chain(&bytes[4..])),
        _ => out.extend([0x81].iter().chain(&bytes)),
    }
}

pub(crate) fn string(out: &mut Vec<u8>, text: &[u8]) {
    number(out, text.len() as u64);
    out.extend_from_slice(text);
}

/// An id as two numbers.
pub(super) fn id(out: &mut Vec<u8>, id: StreamId) {
    number(out, id.ms);
    number(out, id.seq);
}

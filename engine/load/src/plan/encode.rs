//! Requests as bytes, without an allocation per request.

use super::values::RandomValues;
use std::ops::Range;
use tool::connection::resp;

/// Fills `out` with the digits of `number`, leading zeros included.
///
/// # Panics
/// When `number` has more digits than there is room for.
pub(crate) fn digits(out: &mut [u8], number: u64) {
    out.fill(b'0');
    digits_over_zeros(out, number);
}

/// [`digits`] for an `out` that is filled with `0` already.
pub(crate) fn digits_over_zeros(out: &mut [u8], number: u64) {
    let mut rest = number;
    for digit in out.iter_mut().rev() {
        if rest == 0 {
            return;
        }
        *digit = b'0' + u8::try_from(rest % 10).expect("a digit");
        rest /= 10;
    }
    assert_eq!(rest, 0, "{number} has more than {} digits", out.len());
}

/// Appends a word of a command.
pub(crate) fn word(out: &mut Vec<u8>, bytes: &[u8]) {
    resp::header(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// A value of random letters and digits.
pub(crate) fn value(bytes: usize, seed: u64) -> Vec<u8> {
    let mut rng = fastrand::Rng::with_seed(seed);
    (0..bytes).map(|_| u8::try_from(rng.alphanumeric()).expect("ASCII")).collect()
}

/// Builds GET and SET of keys that all have one length.
#[derive(Debug, Clone)]
pub(crate) struct Encoder {
    get: Vec<u8>,
    set: Vec<u8>,
    /// From the end of a SET's key to the end of the request: the value with its frame.
    value: Vec<u8>,
    /// The byte range of the value itself within `value`.
    body: Range<usize>,
}

impl Encoder {
    pub(crate) fn new(key_bytes: usize, value_bytes: usize, seed: u64) -> Encoder {
        let mut get = b"*2\r\n$3\r\nGET\r\n".to_vec();
        resp::header(&mut get, b'$', key_bytes);
        let mut set = b"*3\r\n$3\r\nSET\r\n".to_vec();
        resp::header(&mut set, b'$', key_bytes);
        let mut value = b"\r\n".to_vec();
        resp::header(&mut value, b'$', value_bytes);
        let start = value.len();
        value.extend(self::value(value_bytes, seed));
        let body = start..value.len();
        value.extend_from_slice(b"\r\n");
        Encoder { get, set, value, body }
    }

    pub(crate) fn get(&self, out: &mut Vec<u8>, key: &[u8]) {
        out.extend_from_slice(&self.get);
        out.extend_from_slice(key);
        out.extend_from_slice(b"\r\n");
    }

    pub(crate) fn set(&self, out: &mut Vec<u8>, key: &[u8]) {
        out.extend_from_slice(&self.set);
        out.extend_from_slice(key);
        out.extend_from_slice(&self.value);
    }

    /// Appends a SET with a newly drawn value.
    pub(crate) fn set_random(
        &self,
        out: &mut Vec<u8>,
        key: &[u8],
        values: &RandomValues,
        rng: &mut fastrand::Rng,
    ) {
        out.extend_from_slice(&self.set);
        out.extend_from_slice(key);
        out.extend_from_slice(b"\r\n");
        values.append_word(out, rng);
    }

    /// The value that the next [`set`](Encoder::set) writes.
    pub(crate) fn value_mut(&mut self) -> &mut [u8] {
        &mut self.value[self.body.clone()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_what_the_codec_says() {
        let mut encoder = Encoder::new(5, 3, 1);
        encoder.value_mut().copy_from_slice(b"abc");
        let (mut out, mut expected) = (Vec::new(), Vec::new());
        encoder.set(&mut out, b"key:7");
        encoder.get(&mut out, b"key:7");
        resp::encode(&mut expected, &[b"SET", b"key:7", b"abc"]);
        resp::encode(&mut expected, &[b"GET", b"key:7"]);
        assert_eq!(out, expected);
    }

    #[test]
    fn digits_are_padded() {
        let mut out = [b'x'; 5];
        digits(&mut out, 120);
        assert_eq!(&out, b"00120");
    }

    #[test]
    #[should_panic(expected = "more than 2 digits")]
    fn too_many_digits_are_a_bug() {
        digits(&mut [0; 2], 100);
    }
}

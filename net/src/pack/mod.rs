//! Packs: numbers and byte strings one behind the other. A number is LEB128; a string stands behind its length.

use std::num::NonZeroUsize;

/// Appends a number.
#[inline]
pub fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    out.push((number & 0x7f) as u8);
}

/// Appends several numbers.
#[inline]
pub fn put_numbers<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    numbers.into_iter().for_each(|number| put_number(out, number));
}

/// Appends a string.
#[inline]
pub fn put(out: &mut Vec<u8>, string: &[u8]) {
    put_number(out, string.len() as u64);
    out.extend_from_slice(string);
}

/// The pack of some strings.
pub fn of<S: AsRef<[u8]>>(strings: impl IntoIterator<Item = S>) -> Vec<u8> {
    let mut out = Vec::new();
    for string in strings {
        out.reserve(string.as_ref().len() + 16);
        put(&mut out, string.as_ref());
    }
    out
}

/// The items of a pack in which each string stands behind a number.
pub fn numbered(items: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    let mut pack = Pack(items);
    std::iter::from_fn(move || Some((pack.number()?, pack.next()?)))
}

/// A number whose first byte says that more follow, and the count of its bytes.
fn long_number(bytes: &[u8]) -> Option<(u64, NonZeroUsize)> {
    // The length of a small collection has two bytes, and every write reads it three times.
    if let [low, high @ ..0x80, ..] = bytes {
        return Some((u64::from(low & 0x7f) | u64::from(*high) << 7, NonZeroUsize::new(2)?));
    }
    let mut number = 0;
    for (at, byte) in bytes.iter().enumerate().take(u64::BITS.div_ceil(7) as usize) {
        number |= u64::from(byte & 0x7f) << (7 * at);
        if *byte < 0x80 {
            return Some((number, NonZeroUsize::new(at + 1)?));
        }
    }
    None
}

/// The unread rest of a pack. As an iterator it yields strings.
#[derive(Clone, Debug, Default)]
pub struct Pack<'a>(pub &'a [u8]);

impl<'a> Pack<'a> {
    /// The next number; `None`: the pack is cut short, or the number does not fit.
    #[inline(always)] // a loop then keeps the pack in registers
    pub fn number<N: TryFrom<u64>>(&mut self) -> Option<N> {
        let number;
        (number, self.0) = match self.0 {
            [short @ ..0x80, rest @ ..] => (u64::from(*short), rest),
            long => {
                let (number, bytes) = long_number(long)?;
                (number, &long[bytes.get()..])
            }
        };
        N::try_from(number).ok()
    }

    /// The next number as a truth value.
    #[inline]
    pub fn flag(&mut self) -> Option<bool> {
        self.number::<u8>().map(|number| number != 0)
    }

    /// The strings two by two.
    pub fn pairs(mut self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        std::iter::from_fn(move || Some((self.next()?, self.next()?)))
    }

    /// How many bytes the next `count` strings take.
    pub fn bytes_of(mut self, count: usize) -> usize {
        let before = self.0.len();
        self.by_ref().take(count).for_each(drop);
        before - self.0.len()
    }
}

impl<'a> Iterator for Pack<'a> {
    type Item = &'a [u8];

    #[inline(always)] // a loop then keeps the pack in registers
    fn next(&mut self) -> Option<&'a [u8]> {
        let len = self.number()?;
        let (string, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(string)
    }
}

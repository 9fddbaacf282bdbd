//! Where a key stands in the order of the key space: by slot, then by a 32-bit hash, then by the key itself.
//!
//! The hash is part of the snapshot format and of SCAN's cursors, so it is fixed for ever: SipHash-1-3 with a
//! zero key. A keyed-quality hash although the key is public: it has no shortcut to many keys of one hash, so
//! that a client would have to try 2^32 keys for each collision it wants.

use crate::base::slot::key_slot;
use smallvec::SmallVec;

/// A place in the order of what a group holds. Its highest two bits say what stands there:
///
/// | bits | what | then |
/// |---|---|---|
/// | 00 | a key of space 0 | 16 zeros, the slot (14 bits), the hash (32) |
/// | 01 | a key of another space | the space (16), the slot (14), the hash (32) |
/// | 10 | kept for the elements of large values | the value's number (62), then their own order |
/// | 11 | a deadline | milliseconds since 1970 (42), some bits of the key's place (20) |
///
/// A space holds the keys of one database: [`Kv`](../ringraft/kv/struct.Kv.html) says which. Space 0 is all that the first release knows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Position(u64);

const KEY_BITS: u32 = 46;
const OTHER_SPACE: u64 = 1 << 62;
const DEADLINE: u64 = 3 << 62;
const DEADLINE_BITS: u32 = 20;
/// The latest deadline that is told from later ones: in the year 2109.
const DEADLINE_MS_MAX: u64 = (1 << 42) - 1;

impl Position {
    /// The place of `key` in space 0.
    #[inline]
    pub fn of(key: &[u8]) -> Self {
        Self(u64::from(key_slot(key)) << 32 | u64::from(key_hash(key)))
    }

    /// The place in another space that this one of space 0 has in its own.
    pub const fn within(self, space: u16) -> Self {
        if space == 0 { self } else { Self(OTHER_SPACE + ((space as u64) << KEY_BITS) + self.0) }
    }

    /// The place of a deadline of the key at `of`.
    pub fn deadline(at_ms: u64, of: Position) -> Self {
        let some_bits = of.0 & ((1 << DEADLINE_BITS) - 1);
        Self(DEADLINE | at_ms.min(DEADLINE_MS_MAX) << DEADLINE_BITS | some_bits)
    }

    /// The time of a deadline, in milliseconds since 1970.
    pub const fn deadline_ms(self) -> u64 {
        (self.0 & !DEADLINE) >> DEADLINE_BITS
    }

    /// Before the first deadline, and behind all keys.
    pub const DEADLINES: Position = Position(DEADLINE);
    /// Behind all there is.
    pub const END: Position = Position(u64::MAX);

    /// The space of a key; `None`: no key stands there.
    pub fn space(self) -> Option<u16> {
        match self.0 >> 62 {
            0 => Some(0),
            1 => Some(u16::try_from(self.0 >> KEY_BITS & 0xffff).expect("16 bits")),
            _ => None,
        }
    }

    /// The same place in space 0.
    pub const fn in_order(self) -> Self {
        Self(self.0 & ((1 << KEY_BITS) - 1))
    }

    /// The first place of a slot. `16384` gives the end of the key space.
    pub const fn slot_start(slot: u16) -> Self {
        Self((slot as u64) << 32)
    }

    /// The place that a cursor names. Any number is one; beyond the last slot nothing is found.
    pub const fn from_cursor(cursor: u64) -> Self {
        Self(cursor)
    }

    /// The number of this place, as SCAN's cursor.
    pub const fn cursor(self) -> u64 {
        self.0
    }

    /// The place just behind this one.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The slot, or 16384 for every place of space 0 beyond the last slot.
    pub fn slot(self) -> u16 {
        match self.0 >> 62 {
            1 => self.in_order().slot(),
            _ => (self.0 >> 32).min(16_384) as u16,
        }
    }

    /// Six bytes that compare as the places of space 0 do.
    #[expect(clippy::big_endian_bytes, reason = "keys of a save are compared as bytes")]
    pub fn to_sort_bytes(self) -> [u8; 6] {
        let [_, _, rest @ ..] = self.0.to_be_bytes();
        rest
    }

    /// The place behind [`to_sort_bytes`](Self::to_sort_bytes).
    #[expect(clippy::big_endian_bytes, reason = "keys of a save are compared as bytes")]
    pub fn from_sort_bytes(bytes: [u8; 6]) -> Self {
        let [a, b, c, d, e, f] = bytes;
        Self(u64::from_be_bytes([0, 0, a, b, c, d, e, f]))
    }

    /// Bytes that compare as all places do: six in space 0, and eight elsewhere.
    pub fn to_saved(self) -> SmallVec<u8, 8> {
        let (bytes, len) = self.to_saved_start();
        SmallVec::from(&bytes[..len])
    }

    /// The first of the eight are the bytes that compare as all places do, as many as the number says.
    #[expect(clippy::big_endian_bytes, reason = "keys of a save are compared as bytes")]
    pub fn to_saved_start(self) -> ([u8; 8], usize) {
        if self.0 < OTHER_SPACE { ((self.0 << 16).to_be_bytes(), 6) } else { (self.0.to_be_bytes(), 8) }
    }

    /// Which byte of a saved key ends with the upper six bits of its slot, by its first byte.
    #[doc(hidden)]
    pub const fn place_of_slot(first: u8) -> usize {
        if first < 0x40 { 0 } else { 2 }
    }

    /// The place at the front of a saved key, and what follows it.
    #[expect(clippy::big_endian_bytes, reason = "keys of a save are compared as bytes")]
    pub fn from_saved(bytes: &[u8]) -> Option<(Self, &[u8])> {
        if *bytes.first()? < 0x40 {
            let (place, rest) = bytes.split_first_chunk()?;
            return Some((Self::from_sort_bytes(*place), rest));
        }
        let (place, rest) = bytes.split_first_chunk()?;
        Some((Self(u64::from_be_bytes(*place)), rest))
    }
}

/// The 32-bit hash that orders the keys of a slot.
#[expect(clippy::cast_possible_truncation, reason = "the low half is what is wanted")]
pub fn key_hash(key: &[u8]) -> u32 {
    sip13(key) as u32
}

/// SipHash-1-3 of `bytes` under the zero key.
// It is written out because `siphasher` takes more instructions for keys of whole words.
pub fn sip13(bytes: &[u8]) -> u64 {
    // The constants of the algorithm: "somepseudorandomlygeneratedbytes".
    let mut v =
        [0x736f_6d65_7073_6575_u64, 0x646f_7261_6e64_6f6d, 0x6c79_6765_6e65_7261, 0x7465_6462_7974_6573];
    let (words, rest) = bytes.as_chunks();
    for word in words {
        let word = u64::from_le_bytes(*word);
        v[3] ^= word;
        round(&mut v);
        v[0] ^= word;
    }
    let last = rest.iter().rfold(0, |last, byte| last << 8 | u64::from(*byte)) | (bytes.len() as u64) << 56;
    v[3] ^= last;
    round(&mut v);
    v[0] ^= last;
    v[2] ^= 0xff;
    for _ in 0..3 {
        round(&mut v);
    }
    v[0] ^ v[1] ^ v[2] ^ v[3]
}

#[inline]
fn round(v: &mut [u64; 4]) {
    v[0] = v[0].wrapping_add(v[1]);
    v[1] = v[1].rotate_left(13) ^ v[0];
    v[0] = v[0].rotate_left(32);
    v[2] = v[2].wrapping_add(v[3]);
    v[3] = v[3].rotate_left(16) ^ v[2];
    v[0] = v[0].wrapping_add(v[3]);
    v[3] = v[3].rotate_left(21) ^ v[0];
    v[2] = v[2].wrapping_add(v[1]);
    v[1] = v[1].rotate_left(17) ^ v[2];
    v[2] = v[2].rotate_left(32);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hash::Hasher;

    #[test]
    fn hash_is_siphash_1_3_as_the_standard_library_computes_it() {
        let bytes: Vec<u8> = (0..=255).collect();
        for len in 0..=bytes.len() {
            let mut hasher = std::hash::DefaultHasher::new();
            hasher.write(&bytes[..len]);
            assert_eq!(sip13(&bytes[..len]), hasher.finish(), "{len} bytes");
        }
    }

    #[test]
    fn hash_is_pinned_because_saved_files_are_ordered_by_it() {
        assert_eq!(sip13(b""), 0xd1fb_a762_150c_532c);
        assert_eq!(key_hash(b"foo"), 0x01c9_73fa);
        assert_eq!(Position::of(b"foo").slot(), 12182);
    }

    #[test]
    fn sort_bytes_order_as_positions_do() {
        let mut rng = fastrand::Rng::with_seed(7);
        for _ in 0..1000 {
            let (a, b) = (Position(rng.u64(..1 << 46)), Position(rng.u64(..1 << 46)));
            assert_eq!(a.cmp(&b), a.to_sort_bytes().cmp(&b.to_sort_bytes()));
            assert_eq!(Position::from_sort_bytes(a.to_sort_bytes()), a);
        }
        assert_eq!(Position::from_cursor(u64::MAX).slot(), 16_384);
    }

    #[test]
    fn all_places_are_saved_in_their_order() {
        let key = Position::of(b"foo");
        let places = [
            key,
            Position::slot_start(16_383),
            key.within(1),
            Position::slot_start(16_383).within(1),
            key.within(2),
            key.within(u16::MAX),
            Position::DEADLINES,
            Position::deadline(1_700_000_000_000, key),
            Position::deadline(1_700_000_000_001, key.within(1)),
            Position::deadline(u64::MAX, key),
            Position::END,
        ];
        for pair in places.windows(2) {
            assert!(pair[0] < pair[1] && pair[0].to_saved() < pair[1].to_saved(), "{pair:?}");
        }
        for place in places {
            let saved = [&place.to_saved()[..], b"rest"].concat();
            assert_eq!(Position::from_saved(&saved), Some((place, &b"rest"[..])));
        }
        assert_eq!(key.within(7).space(), Some(7));
        assert_eq!((key.within(7).slot(), key.within(7).in_order()), (key.slot(), key));
        assert_eq!(Position::deadline(1_700_000_000_000, key).deadline_ms(), 1_700_000_000_000);
        assert_eq!(
            (Position::from_saved(b""), Position::from_saved(b"\0"), Position::from_saved(b"\x40abc")),
            (None, None, None)
        );
    }
}

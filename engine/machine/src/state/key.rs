//! Typed keys, whose bytes sort as their values do.

#![expect(clippy::big_endian_bytes, reason = "keys sort as their numbers do")]

/// A key of a [`Table`](crate::Table): an integer, `bool`, `String`, bytes, or a tuple of up to four of these.
pub trait Key: Sized {
    /// Appends bytes that sort as the keys do. The bytes of no key begin with those of another one.
    fn encode(&self, out: &mut Vec<u8>);

    /// Takes a key from the front of `bytes`.
    fn decode(bytes: &mut &[u8]) -> Option<Self>;

    /// The bytes of this key alone.
    fn to_key(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        bytes
    }

    /// Reads what [`Key::to_key`] gave.
    fn from_key(mut bytes: &[u8]) -> Option<Self> {
        Self::decode(&mut bytes).filter(|_| bytes.is_empty())
    }
}

/// The first elements of the tuple `K`, as a shorter tuple.
pub trait KeyPrefix<K>: Key {}

macro_rules! integers {
    ($($type:ty),*) => { $(
        impl Key for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&(self ^ <$type>::MIN).to_be_bytes());
            }

            fn decode(bytes: &mut &[u8]) -> Option<Self> {
                Some(<$type>::from_be_bytes(Key::decode(bytes)?) ^ <$type>::MIN)
            }
        }
    )* };
}

integers!(u8, u16, u32, u64, u128, i8, i16, i32, i64, i128);

impl<const N: usize> Key for [u8; N] {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        bytes.split_off(..N)?.try_into().ok()
    }
}

impl Key for bool {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        u8::decode(bytes).map(|byte| byte != 0)
    }
}

/// Appends bytes and a zero. A zero among them becomes 1 1, and a one becomes 1 2.
pub(super) fn encode_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.reserve(bytes.len() + 1);
    for byte in bytes {
        if *byte < 2 { out.extend([1, byte + 1]) } else { out.push(*byte) }
    }
    out.push(0);
}

impl Key for Vec<u8> {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_bytes(self, out);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut key = Vec::new();
        loop {
            match u8::decode(bytes)? {
                0 => return Some(key),
                1 => key.push(u8::decode(bytes)?.checked_sub(1)?),
                byte => key.push(byte),
            }
        }
    }
}

impl Key for String {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_bytes(self.as_bytes(), out);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        String::from_utf8(Key::decode(bytes)?).ok()
    }
}

macro_rules! tuples {
    ($(($($type:ident $at:tt),*))*) => { $(
        impl<$($type: Key),*> Key for ($($type,)*) {
            fn encode(&self, _out: &mut Vec<u8>) {
                $(self.$at.encode(_out);)*
            }

            fn decode(_bytes: &mut &[u8]) -> Option<Self> {
                Some(($($type::decode(_bytes)?,)*))
            }
        }
    )* };
}

tuples!(() (A 0) (A 0, B 1) (A 0, B 1, C 2) (A 0, B 1, C 2, D 3));

impl<K> KeyPrefix<K> for () {}
impl<A: Key, B> KeyPrefix<(A, B)> for (A,) {}
impl<A: Key, B, C> KeyPrefix<(A, B, C)> for (A,) {}
impl<A: Key, B, C, D> KeyPrefix<(A, B, C, D)> for (A,) {}
impl<A: Key, B: Key, C> KeyPrefix<(A, B, C)> for (A, B) {}
impl<A: Key, B: Key, C, D> KeyPrefix<(A, B, C, D)> for (A, B) {}
impl<A: Key, B: Key, C: Key, D> KeyPrefix<(A, B, C, D)> for (A, B, C) {}

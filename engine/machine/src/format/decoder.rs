//! Reads the named format.

use serde::de::value::{BorrowedStrDeserializer, MapAccessDeserializer};
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::{
    BYTES, DEPTH_MAX, END, F32, F64, FALSE, FormatError, LIST, MAP, NEGATIVE, NONE, Reading, SOME, TEXT,
    TRUE, UNIT, UNSIGNED,
};

type Decoded<T> = Result<T, FormatError>;

pub(super) struct Decoder<'b> {
    pub(super) rest: &'b [u8],
    pub(super) depth: usize,
    pub(super) reading: Reading,
}

fn cut_off() -> FormatError {
    FormatError::new("the value is cut off")
}

impl<'b> Decoder<'b> {
    #[inline]
    pub(super) fn of(bytes: &'b [u8]) -> Decoder<'b> {
        Decoder { rest: bytes, depth: 0, reading: Reading::Whole }
    }

    #[inline]
    fn take<const N: usize>(&mut self) -> Decoded<[u8; N]> {
        let (first, rest) = self.rest.split_first_chunk().ok_or_else(cut_off)?;
        self.rest = rest;
        Ok(*first)
    }

    /// Takes the next byte if it is `tag`.
    #[inline]
    pub(super) fn takes(&mut self, tag: u8) -> bool {
        self.rest.strip_prefix(&[tag]).map(|rest| self.rest = rest).is_some()
    }

    fn number(&mut self) -> Decoded<u128> {
        let mut number = 0;
        for shift in (0..u128::BITS).step_by(7) {
            let [byte] = self.take()?;
            number |= u128::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(FormatError::new("a number has more than 128 bits"))
    }

    pub(super) fn bytes(&mut self) -> Decoded<&'b [u8]> {
        let len = usize::try_from(self.number()?).unwrap_or(usize::MAX);
        self.rest.split_off(..len).ok_or_else(cut_off)
    }

    fn text(&mut self) -> Decoded<&'b str> {
        std::str::from_utf8(self.bytes()?).map_err(FormatError::new)
    }

    fn deeper<T>(&mut self, read: impl FnOnce(&mut Self) -> Decoded<T>) -> Decoded<T> {
        self.depth += 1;
        let value = if self.depth > DEPTH_MAX { Err(FormatError::too_deep()) } else { read(self) };
        self.depth -= 1;
        value
    }

    /// Reads the inside of a list or map, and its end.
    fn inside<T>(&mut self, read: impl FnOnce(&mut Self) -> Decoded<T>) -> Decoded<T> {
        let value = self.deeper(read)?;
        self.takes(END)
            .then_some(value)
            .ok_or_else(|| FormatError::new("the value has more elements than its type"))
    }

    /// Gives the next value to a visitor.
    fn visit<V: Visitor<'b>>(&mut self, visitor: V) -> Decoded<V::Value> {
        match self.take::<1>()?[0] {
            small @ ..UNSIGNED => visitor.visit_u64(small.into()),
            UNSIGNED => {
                let number = self.number()?;
                match u64::try_from(number) {
                    Ok(number) => visitor.visit_u64(number),
                    Err(_) => visitor.visit_u128(number),
                }
            }
            NEGATIVE => {
                let number = !self.number()?.cast_signed();
                match i64::try_from(number) {
                    Ok(number) => visitor.visit_i64(number),
                    Err(_) => visitor.visit_i128(number),
                }
            }
            F32 => visitor.visit_f32(f32::from_le_bytes(self.take()?)),
            F64 => visitor.visit_f64(f64::from_le_bytes(self.take()?)),
            truth @ (FALSE | TRUE) => visitor.visit_bool(truth == TRUE),
            NONE => visitor.visit_none(),
            SOME => self.deeper(|inner| visitor.visit_some(inner)),
            UNIT => visitor.visit_unit(),
            TEXT => visitor.visit_borrowed_str(self.text()?),
            BYTES => visitor.visit_borrowed_bytes(self.bytes()?),
            LIST => self.inside(|elements| visitor.visit_seq(elements)),
            MAP => self.inside(|pairs| visitor.visit_map(pairs)),
            tag => Err(FormatError::new(format_args!("no value begins with the byte {tag}"))),
        }
    }

    /// Takes the bytes of the next value.
    pub(super) fn skip(&mut self) -> Option<&'b [u8]> {
        let before = self.rest;
        self.visit(IgnoredAny).ok().map(|_| &before[..before.len() - self.rest.len()])
    }
}

/// Defines the methods with which a type asks for a value of a known kind.
macro_rules! visit {
    ($($method:ident($($unused:ty),*))*) => { $(
        #[inline]
        fn $method<V: Visitor<'b>>(self, $(_: $unused,)* visitor: V) -> Decoded<V::Value> {
            self.visit(visitor)
        }
    )* };
}

impl<'b> Deserializer<'b> for &mut Decoder<'b> {
    type Error = FormatError;

    /// A type asks so for a value that it skips, or that it buffers and may skip later.
    fn deserialize_any<V: Visitor<'b>>(self, visitor: V) -> Decoded<V::Value> {
        self.reading = Reading::Loose;
        self.visit(visitor)
    }

    fn deserialize_option<V: Visitor<'b>>(self, visitor: V) -> Decoded<V::Value> {
        if self.takes(NONE) {
            return visitor.visit_none();
        }
        self.takes(SOME);
        self.deeper(|inner| visitor.visit_some(inner))
    }

    fn deserialize_newtype_struct<V: Visitor<'b>>(self, _: &str, visitor: V) -> Decoded<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'b>>(self, _: &str, _: &[&str], visitor: V) -> Decoded<V::Value> {
        if self.takes(TEXT) {
            visitor.visit_enum(BorrowedStrDeserializer::new(self.text()?))
        } else if self.takes(MAP) {
            self.inside(|pair| visitor.visit_enum(MapAccessDeserializer::new(pair)))
        } else {
            self.visit(visitor)
        }
    }

    serde::forward_to_deserialize_any! { <V: Visitor<'b>> ignored_any }

    visit! {
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_unit() deserialize_unit_struct(&str) deserialize_identifier()
        deserialize_seq() deserialize_tuple(usize) deserialize_tuple_struct(&str, usize)
        deserialize_map() deserialize_struct(&str, &[&str])
    }
}

impl<'b> SeqAccess<'b> for Decoder<'b> {
    type Error = FormatError;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'b>>(&mut self, seed: S) -> Decoded<Option<S::Value>> {
        if self.rest.first() == Some(&END) { Ok(None) } else { seed.deserialize(self).map(Some) }
    }
}

impl<'b> MapAccess<'b> for Decoder<'b> {
    type Error = FormatError;

    fn next_key_seed<S: DeserializeSeed<'b>>(&mut self, seed: S) -> Decoded<Option<S::Value>> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'b>>(&mut self, seed: S) -> Decoded<S::Value> {
        seed.deserialize(self)
    }
}

//! Writes the named format.

use serde::ser::{self, Serialize, Serializer};

use super::{
    BYTES, DEPTH_MAX, END, F32, F64, FALSE, FormatError, LIST, MAP, NEGATIVE, NONE, SOME, TEXT, TRUE, UNIT,
    UNSIGNED,
};

type Written = Result<(), FormatError>;

/// The writer of one value, or of the elements of a list or map.
pub(super) struct Encoder<'o> {
    pub(super) out: &'o mut Vec<u8>,
    pub(super) depth: usize,
}

impl Encoder<'_> {
    #[inline]
    fn bytes(&mut self, bytes: &[u8]) -> Written {
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    fn number(&mut self, tag: u8, mut number: u128) -> Written {
        self.out.push(tag);
        while number >= 0x80 {
            self.out.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.bytes(&number.to_le_bytes()[..1])
    }

    #[inline]
    fn write<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        value.serialize(Encoder { out: self.out, depth: self.depth })
    }

    /// Goes one level deeper behind `tag`.
    #[inline]
    fn open(mut self, tag: &[u8]) -> Result<Self, FormatError> {
        self.bytes(tag)?;
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err(FormatError::too_deep()) } else { Ok(self) }
    }

    /// Begins a variant with content: a map with one name.
    fn variant(self, name: &str) -> Result<Self, FormatError> {
        let mut map = self.open(&[MAP])?;
        map.write(name).map(|()| map)
    }
}

macro_rules! widen {
    ($wide:ident: $($method:ident($type:ty)),*) => { $(
        #[inline]
        fn $method(self, number: $type) -> Written {
            self.$wide(number.into())
        }
    )* };
}

// It counts as readable by people, because serde says so to all that stands in a tagged or flattened type.
impl Serializer for Encoder<'_> {
    type Ok = ();
    type Error = FormatError;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    widen!(serialize_u128: serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64));
    widen!(serialize_i128: serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64));

    #[inline]
    fn serialize_u128(mut self, number: u128) -> Written {
        match u8::try_from(number) {
            Ok(small @ ..UNSIGNED) => self.bytes(&[small]),
            _ => self.number(UNSIGNED, number),
        }
    }

    fn serialize_i128(mut self, number: i128) -> Written {
        match u128::try_from(number) {
            Ok(number) => self.serialize_u128(number),
            Err(_) => self.number(NEGATIVE, (!number).cast_unsigned()),
        }
    }

    fn serialize_bool(mut self, value: bool) -> Written {
        self.bytes(&[if value { TRUE } else { FALSE }])
    }

    fn serialize_f32(mut self, number: f32) -> Written {
        self.out.push(F32);
        self.bytes(&number.to_le_bytes())
    }

    fn serialize_f64(mut self, number: f64) -> Written {
        self.out.push(F64);
        self.bytes(&number.to_le_bytes())
    }

    fn serialize_char(self, letter: char) -> Written {
        self.serialize_str(letter.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(mut self, text: &str) -> Written {
        self.number(TEXT, text.len() as u128)?;
        self.bytes(text.as_bytes())
    }

    fn serialize_bytes(mut self, bytes: &[u8]) -> Written {
        self.number(BYTES, bytes.len() as u128)?;
        self.bytes(bytes)
    }

    fn serialize_none(mut self) -> Written {
        self.bytes(&[NONE])
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        let (start, mut inner) = (self.out.len(), self.open(&[])?);
        inner.write(value)?;
        if matches!(inner.out.get(start), Some(&(NONE | SOME | UNIT))) {
            inner.out.insert(start, SOME);
        }
        Ok(())
    }

    fn serialize_unit(mut self) -> Written {
        self.bytes(&[UNIT])
    }

    fn serialize_unit_struct(self, _: &str) -> Written {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &str, _: u32, name: &str) -> Written {
        self.serialize_str(name)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Written {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        name: &str,
        value: &T,
    ) -> Written {
        let mut map = self.variant(name)?;
        map.write(value)?;
        map.bytes(&[END])
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, FormatError> {
        self.open(&[LIST])
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, FormatError> {
        self.open(&[LIST])
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Self, FormatError> {
        self.open(&[LIST])
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, name: &str, _: usize) -> Result<Self, FormatError> {
        self.variant(name)?.open(&[LIST])
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, FormatError> {
        self.open(&[MAP])
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Self, FormatError> {
        self.open(&[MAP])
    }

    fn serialize_struct_variant(self, _: &str, _: u32, name: &str, _: usize) -> Result<Self, FormatError> {
        self.variant(name)?.open(&[MAP])
    }
}

/// Implements serde's traits for the inside of lists and maps, each with the bytes that end it.
macro_rules! elements {
    ($($trait:ident: $($method:ident($($name:ident)?)),* => $end:expr;)*) => { $(
        impl ser::$trait for Encoder<'_> {
            type Ok = ();
            type Error = FormatError;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Written {
                $(self.write($name)?;)?
                self.write(value)
            })*

            fn end(mut self) -> Written {
                self.bytes(&$end)
            }
        }
    )* };
}

elements! {
    SerializeSeq: serialize_element() => [END];
    SerializeTuple: serialize_element() => [END];
    SerializeTupleStruct: serialize_field() => [END];
    SerializeTupleVariant: serialize_field() => [END, END];
    SerializeMap: serialize_key(), serialize_value() => [END];
    SerializeStruct: serialize_field(name) => [END];
    SerializeStructVariant: serialize_field(name) => [END, END];
}

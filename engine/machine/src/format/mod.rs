//! The *named format*: serde's data model with the names of fields and variants. FORMAT.md has its bytes.
//!
//! It is our own because MessagePack, CBOR and JSON all read `Some(None)` and `Some(())` as `None`, which would change the
//! commands of released machines without a word.

mod decoder;
mod dropped;
mod encoder;
#[cfg(test)]
mod tests;
mod unordered;

use std::fmt::Display;

use postcard::{DecodeError, DeserializerError, SerializerError};
use serde::{Deserialize, Serialize};

pub(crate) use self::dropped::read_whole;
pub(crate) use self::unordered::are_alike;

/// Smaller bytes stand for themselves, as numbers.
const UNSIGNED: u8 = 240;
const NEGATIVE: u8 = 241;
const F32: u8 = 242;
const F64: u8 = 243;
const FALSE: u8 = 244;
const TRUE: u8 = 245;
const NONE: u8 = 246;
const SOME: u8 = 247;
const UNIT: u8 = 248;
const TEXT: u8 = 249;
const BYTES: u8 = 250;
const LIST: u8 = 251;
const MAP: u8 = 252;
const END: u8 = 253;

/// The deepest nesting of a value, which bounds the stack that a stranger's bytes can take.
const DEPTH_MAX: usize = 256;

/// Why a value was not encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FormatError(Box<str>);

impl FormatError {
    #[doc(hidden)]
    #[cold]
    pub fn new(cause: impl Display) -> FormatError {
        // serde quotes the input, which may be megabytes long.
        FormatError(cause.to_string().chars().take(400).collect::<String>().into())
    }

    /// Puts an error of postcard into words. Its own texts are the names of its variants.
    pub(crate) fn of_postcard_reader<P, F>(error: DeserializerError<P, F>) -> FormatError {
        FormatError::new(match &error {
            DeserializerError::Decode(DecodeError::Pop(_)) => "the bytes end before the value",
            DeserializerError::Custom(error) => error.message().unwrap_or_default(),
            DeserializerError::UnsupportedDeserAny
            | DeserializerError::UnsupportedDeserIdent
            | DeserializerError::UnsupportedDeserIgnoredAny => "the type needs a format with names",
            _ => "the bytes are of another type",
        })
    }

    /// The same for an error in writing to memory.
    fn of_postcard_writer<P, F>(error: SerializerError<P, F>) -> FormatError {
        FormatError::new(match &error {
            SerializerError::Custom(error) => error.message().unwrap_or_default(),
            _ => "the length of a list or map is not known in advance",
        })
    }

    fn too_deep() -> FormatError {
        FormatError::new(format_args!("the value is nested more than {DEPTH_MAX} deep"))
    }
}

impl serde::ser::Error for FormatError {
    fn custom<T: Display>(cause: T) -> FormatError {
        FormatError::new(cause)
    }
}

impl serde::de::Error for FormatError {
    fn custom<T: Display>(cause: T) -> FormatError {
        FormatError::new(cause)
    }
}

/// The two encodings of a machine's types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// That of release 0.2.0, which clusters below feature level 3 use. It has no names.
    Postcard,
    /// The named format.
    Named,
}

/// How a type has read a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// It has asked for each part by its kind.
    Whole,
    /// It has skipped or buffered some part, and so may have [dropped] a field.
    Loose,
}

impl Format {
    /// Appends a value.
    ///
    /// # Errors
    /// The type refuses, or this format cannot hold it. A part of the value may have been appended.
    pub fn encode<T: Serialize + ?Sized>(self, value: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        match self {
            Format::Named => value.serialize(encoder::Encoder { out, depth: 0 }),
            Format::Postcard => postcard::to_extend(value, out).map_err(FormatError::of_postcard_writer),
        }
    }

    /// Reads a value that fills `bytes`.
    ///
    /// # Errors
    /// The bytes are not of this type.
    pub fn decode<'b, T: Deserialize<'b>>(self, bytes: &'b [u8]) -> Result<T, FormatError> {
        self.read(bytes).map(|(value, _)| value)
    }

    /// [`Format::decode`], which also says how the type has read the value.
    #[inline]
    pub(crate) fn read<'b, T: Deserialize<'b>>(self, bytes: &'b [u8]) -> Result<(T, Reading), FormatError> {
        let mut decoder = decoder::Decoder::of(bytes);
        let (value, rest) = match self {
            Format::Named => (T::deserialize(&mut decoder)?, decoder.rest),
            Format::Postcard => postcard::take_from_bytes(bytes).map_err(FormatError::of_postcard_reader)?,
        };
        if rest.is_empty() {
            Ok((value, decoder.reading))
        } else {
            Err(FormatError::new("bytes are left behind the value"))
        }
    }
}

/// The string of bytes with which a named value begins, within any lists. The rest of the value is not read.
pub(crate) fn first_bytes(value: &[u8]) -> Option<&[u8]> {
    let start = value.iter().position(|tag| !matches!(*tag, LIST | END))?;
    decoder::Decoder::of(value[start..].strip_prefix(&[BYTES])?).bytes().ok()
}

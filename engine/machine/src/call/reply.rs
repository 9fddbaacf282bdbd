//! The bytes of replies and answers. In postcard they are the value alone.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::take;
use crate::format::{Format, FormatError};

const VALUE: u8 = 0;
const UNREADABLE: u8 = 1;
const NOT_KNOWN: u8 = 2;

/// Why a command with a [place](super::request::Place) was not applied. Its byte is the whole reply.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Misplaced {
    /// The write before it has not been applied, so its client sends it again.
    Early = 3,
    /// Its lane has gone past it, so it is never applied.
    Late = 4,
}

impl Misplaced {
    /// `None`: it is any other reply.
    pub fn decode(reply: &[u8]) -> Option<Misplaced> {
        [Misplaced::Early, Misplaced::Late].into_iter().find(|own| reply == [*own as u8])
    }
}

/// Why a reply has no value.
#[derive(Debug)]
pub enum NoValue {
    /// The request was carried out, but its result could not be encoded or decoded.
    Unreadable(FormatError),
    /// The leader's machine does not know the query.
    NotKnown(FormatError),
}

impl NoValue {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (kind, cause) = match self {
            NoValue::Unreadable(cause) => (UNREADABLE, cause),
            NoValue::NotKnown(cause) => (NOT_KNOWN, cause),
        };
        out.push(kind);
        out.extend(cause.to_string().bytes());
    }
}

/// Begins a named reply that has a value.
pub(crate) fn begin(revision: u64, out: &mut Vec<u8>) {
    out.push(VALUE);
    out.extend(revision.to_le_bytes());
}

#[doc(hidden)]
pub fn encode(format: Format, revision: u64, value: &impl Serialize, out: &mut Vec<u8>) {
    let start = out.len();
    if format == Format::Named {
        begin(revision, out);
    }
    if let Err(cause) = format.encode(value, out) {
        out.truncate(start);
        if format == Format::Named {
            NoValue::Unreadable(cause).encode(out);
        }
    }
}

/// The revision and the value's bytes in a named reply.
///
/// # Errors
/// [`NoValue`].
pub fn open(mut bytes: &[u8]) -> Result<(u64, &[u8]), NoValue> {
    let cause = |bytes| FormatError::new(String::from_utf8_lossy(bytes));
    let foreign = || NoValue::Unreadable(FormatError::new("the group has another kind of machine"));
    match take(&mut bytes) {
        Some([VALUE]) => Ok((u64::from_le_bytes(take(&mut bytes).ok_or_else(foreign)?), bytes)),
        Some([UNREADABLE]) => Err(NoValue::Unreadable(cause(bytes))),
        Some([NOT_KNOWN]) => Err(NoValue::NotKnown(cause(bytes))),
        _ => Err(foreign()),
    }
}

/// The revision and the value in a reply. In postcard the revision is 0.
///
/// # Errors
/// [`NoValue`].
pub fn decode<T: DeserializeOwned>(format: Format, bytes: &[u8]) -> Result<(u64, T), NoValue> {
    if format == Format::Postcard {
        let cause = |error| format!("below feature level 3 replies are postcard, which says: {error}");
        let value = postcard::from_bytes(bytes)
            .map_err(FormatError::of_postcard_reader)
            .map_err(|error| NoValue::Unreadable(FormatError::new(cause(error))))?;
        return Ok((0, value));
    }
    let (revision, bytes) = open(bytes)?;
    Ok((revision, format.decode(bytes).map_err(NoValue::Unreadable)?))
}

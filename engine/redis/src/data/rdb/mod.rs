//! Redis's RDB format: files, and the payloads of DUMP and FUNCTION DUMP.
//!
//! A value passes as a sequence of [`Element`]s, so a value of any size needs little memory. [`File`] and [`Payload`] read elements,
//! [`each_element`] takes them from a stored value, [`Encoder`] makes a payload of them, [`FileWriter`] a file, and
//! [`Rebuild`] commands.

mod codes;
mod encoder;
mod extensions;
mod file;
pub(crate) mod input;
mod lzf;
pub(crate) mod output;
mod packed;
mod payload;
mod rebuild;
pub(crate) mod replay;
mod roaring;
pub(crate) mod stored;
mod streams;
mod url;
mod values;
mod writer;

pub use encoder::{Encoder, Flavour, Format};
pub use extensions::MEMBER_DEADLINE;
pub use file::{File, Key, Record, begins_as_file};
pub use packed::ItemLengths;
pub use payload::Payload;
pub use rebuild::Rebuild;
pub use replay::{REPLAY, Replay};
pub use stored::each_element;
pub use url::Url;
pub use writer::{Elements, Encoded, FileWriter};

use std::num::NonZeroU64;

use crate::data::types::{Activity, StreamId};

/// What errors say of a stream with an element that [is disputed](Element::is_disputed).
pub const DISPUTED: &str = "has a string of a size at which a server crashes on the data of another version";

/// A part of a value. A stream is its entries, then its state, then each group with its consumers, each followed by its pending entries.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Element<'a> {
    /// A whole string.
    String(&'a [u8]),
    /// A window of a long string: its bytes, their offset, and the string's length. All windows come, in their order.
    Window(&'a [u8], usize, usize),
    /// The next item of a list.
    Item(&'a [u8]),
    /// A member of a set.
    Member(&'a [u8]),
    /// A member of a sorted set, and its score.
    Scored(&'a [u8], f64),
    /// A field of a hash, its value, and when it expires.
    Field(&'a [u8], &'a [u8], Option<NonZeroU64>),
    /// The next entry of a stream, with fields and values in turn.
    Entry(StreamId, &'a [&'a [u8]]),
    /// The counters of a stream.
    State(StreamState),
    /// A consumer group: its name, the last id delivered, and how many entries it has read, if that is known.
    Group(&'a [u8], StreamId, Option<u64>),
    /// A consumer of the last group, and its times.
    Consumer(&'a [u8], Activity),
    /// An entry that the last consumer has not acknowledged.
    Pending(StreamId, Delivery),
}

/// The counters of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StreamState {
    /// The highest id ever added.
    pub last: StreamId,
    /// The highest id that XDEL has removed.
    pub max_deleted: StreamId,
    /// How many entries were ever added.
    pub added: u64,
}

/// The deliveries of a pending entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The time of the last one, in milliseconds since 1970.
    pub at_ms: u64,
    /// How many there were.
    pub count: u64,
}

impl Element<'_> {
    /// Whether its bytes depend on [`ItemLengths`].
    pub fn is_disputed(&self) -> bool {
        matches!(self, Element::Entry(_, words) if words.iter().any(|word| ItemLengths::disputed_strings().contains(&word.len())))
    }

    /// The bytes of its strings, and eight for each number.
    pub fn bytes(&self) -> usize {
        match self {
            Element::String(text)
            | Element::Window(text, ..)
            | Element::Item(text)
            | Element::Member(text) => text.len(),
            Element::Scored(name, _) | Element::Consumer(name, _) => name.len() + 8,
            Element::Field(field, value, _) => field.len() + value.len(),
            Element::Entry(_, words) => 16 + words.iter().map(|word| word.len()).sum::<usize>(),
            Element::State(_) => 40,
            Element::Group(name, ..) => name.len() + 24,
            Element::Pending(..) => 32,
        }
    }
}

/// Takes the elements of a value.
pub type Sink<'s, E> = dyn FnMut(Element<'_>) -> Result<(), E> + 's;

/// Why RDB data cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RdbError {
    /// The bytes break the format.
    #[error("damaged RDB data: {0}")]
    Damaged(&'static str),
    /// The bytes hold something that ringraft cannot store.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// The file or the connection has failed.
    #[error(transparent)]
    Io(std::io::Error),
}

#[cfg(test)]
mod tests;

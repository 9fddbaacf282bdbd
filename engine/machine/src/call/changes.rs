//! The changes of one entry, as its history keeps them and watches get them.

use super::{put_sized, take, take_sized};
pub use crate::state::{HistoryPage, Past};
use crate::state::{Marks, Span, Writes, reserved};

/// One change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written<'b> {
    /// A key has a value, or is deleted.
    Key(&'b [u8], Option<&'b [u8]>),
    /// The keys from the first up to the second are deleted. `None`: all that follow.
    Cleared(&'b [u8], Option<&'b [u8]>),
}

impl<'b> Written<'b> {
    /// Whether it may change a key with this prefix.
    pub fn concerns(self, prefix: &[u8]) -> bool {
        match self {
            Written::Key(key, _) => key.starts_with(prefix),
            Written::Cleared(start, end) => {
                start.starts_with(prefix) || start < prefix && end.is_none_or(|end| prefix < end)
            }
        }
    }

    /// Its kind and its two fields.
    pub(crate) fn fields(self) -> (u8, &'b [u8], &'b [u8]) {
        let (kind, first, second) = match self {
            Written::Key(key, value) => (0, key, value),
            Written::Cleared(start, end) => (2, start, end),
        };
        (kind + u8::from(second.is_some()), first, second.unwrap_or_default())
    }

    /// Appends it to a list.
    pub fn encode(self, out: &mut Vec<u8>) {
        let (kind, first, second) = self.fields();
        out.reserve(9 + first.len() + second.len());
        out.push(kind);
        put_sized(out, first);
        put_sized(out, second);
    }

    /// Appends the change of the key that is the byte `first` followed by `rest`.
    #[doc(hidden)]
    pub fn encode_key(first: u8, rest: &[u8], value: Option<&[u8]>, out: &mut Vec<u8>) {
        out.push(value.is_some().into());
        out.extend(u32::try_from(1 + rest.len()).unwrap_or(u32::MAX).to_le_bytes());
        out.push(first);
        out.extend_from_slice(rest);
        put_sized(out, value.unwrap_or_default());
    }

    /// Reads a list.
    pub fn decode_all(mut bytes: &'b [u8]) -> impl Iterator<Item = Written<'b>> {
        std::iter::from_fn(move || {
            let ([kind], first) = (take(&mut bytes)?, take_sized(&mut bytes)?);
            let second = (kind % 2 == 1).then_some(take_sized(&mut bytes)?);
            Some(if kind < 2 { Written::Key(first, second) } else { Written::Cleared(first, second) })
        })
    }

    /// All of an entry's writes, in the order in which they take effect.
    pub(crate) fn all_of(writes: &'b Writes) -> impl Iterator<Item = Written<'b>> {
        let cleared = writes.cleared.iter().map(|(start, end)| Written::Cleared(start, end.as_deref()));
        cleared.chain(writes.keys.iter().map(|(key, value)| Written::Key(key, value.as_deref())))
    }
}

/// Encodes the changes to a machine's own keys with a prefix.
pub(crate) fn encode_under<'b>(prefix: &[u8], changes: impl Iterator<Item = Written<'b>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let wanted =
        changes.filter(|change| change.concerns(prefix) && !change.fields().1.starts_with(reserved::START));
    wanted.for_each(|change| change.encode(&mut bytes));
    bytes
}

/// The changes to the keys of a span.
#[doc(hidden)]
pub fn within(changes: &[u8], span: &Span) -> Vec<u8> {
    let mut out = Vec::new();
    add_within(changes, span, &mut out);
    out
}

/// Appends the same.
pub(crate) fn add_within(changes: &[u8], span: &Span, out: &mut Vec<u8>) {
    for change in Written::decode_all(changes) {
        match change {
            Written::Key(key, _) if span.contains(key) => change.encode(out),
            Written::Key(..) => {}
            Written::Cleared(start, end) => {
                let cleared = span.and(&Span { start: start.to_vec(), end: end.map(<[u8]>::to_vec) });
                if !cleared.is_empty() {
                    Written::Cleared(&cleared.start, cleared.end.as_deref()).encode(out);
                }
            }
        }
    }
}

/// The changes of a revision that a reader has not `seen`.
#[doc(hidden)]
pub fn unseen(changes: &[u8], revision: u64, seen: &Marks) -> Vec<u8> {
    seen.below(revision).iter().flat_map(|span| within(changes, span)).collect()
}

/// What a replica has applied since it last told its watchers.
#[derive(Debug, Default)]
pub struct News {
    /// Its state came from a checkpoint, so earlier changes were not told.
    pub has_gap: bool,
    /// The revision and the encoded changes of each entry that has some.
    pub entries: Vec<(u64, Vec<u8>)>,
}

/// Longer changes of an entry do not travel to a node without a replica. Its watchers ask for them.
const RELAYED_BYTES_MAX: usize = 256 << 10;

#[doc(hidden)]
impl News {
    /// The bytes of an entry for a node without a replica: its revision in 8, and its changes.
    pub fn encode_entry((revision, changes): &(u64, Vec<u8>)) -> Vec<u8> {
        match changes.len() {
            ..=RELAYED_BYTES_MAX => [&revision.to_le_bytes(), &changes[..]].concat(),
            // The watchers have all changes before this entry.
            _ => [&(revision - 1).to_le_bytes(), RANGE_CHANGED].concat(),
        }
    }

    /// Reads such bytes.
    pub fn decode_entry(mut bytes: &[u8]) -> Option<(u64, Vec<u8>)> {
        Some((u64::from_le_bytes(take(&mut bytes)?), bytes.to_vec()))
    }
}

/// Stands for the changes of an entry that has changed the range of its group, and for those that are too long to relay. Its watchers must ask the group anew.
#[doc(hidden)]
pub const RANGE_CHANGED: &[u8] = &[u8::MAX];

/// A page of the history of some keys of a range.
#[doc(hidden)]
#[derive(Debug)]
pub struct RangePage {
    /// The machine's keys that it is about.
    pub keys: Span,
    pub page: HistoryPage,
}

impl RangePage {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        Written::Cleared(&self.keys.start, self.keys.end.as_deref()).encode(out);
        self.page.encode(out);
    }

    pub fn decode(mut bytes: &[u8]) -> Option<RangePage> {
        let ([kind], start, end) = (take(&mut bytes)?, take_sized(&mut bytes)?, take_sized(&mut bytes)?);
        let keys = Span { start: start.to_vec(), end: (kind % 2 == 1).then(|| end.to_vec()) };
        Some(RangePage { keys, page: HistoryPage::decode(bytes)? })
    }
}

impl HistoryPage {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend([self.forgotten, self.reaches].into_iter().flat_map(u64::to_le_bytes));
        for (revision, changes) in &self.entries {
            out.extend(revision.to_le_bytes());
            put_sized(out, changes);
        }
    }

    /// Reads an answer.
    pub fn decode(mut bytes: &[u8]) -> Option<HistoryPage> {
        let number = |bytes: &mut &[u8]| take(bytes).map(u64::from_le_bytes);
        let mut page =
            HistoryPage { forgotten: number(&mut bytes)?, reaches: number(&mut bytes)?, entries: Vec::new() };
        while !bytes.is_empty() {
            page.entries.push((number(&mut bytes)?, take_sized(&mut bytes)?.to_vec()));
        }
        Some(page)
    }
}

//! Finds a field whose value a type drops when it reads a named value.
//!
//! serde reads a type with `tag`, `untagged` or `flatten` through a buffer, so the decoder does not learn
//! which fields it skips. The search therefore encodes what was read. A sent field that is missing or differs
//! there is a *suspect*, which may also be an alias or a converted value. It is dropped if the type reads the
//! same with nonsense in its place.

use std::collections::BTreeMap;

use serde::Serialize;

use super::decoder::Decoder;
use super::{
    BYTES, END, F32, F64, FALSE, Format, FormatError, LIST, MAP, NONE, Reading, TEXT, UNIT, are_alike,
};

/// A number that most types refuse, and that changes the value of the others.
const NONSENSE: [u8; 9] = [F64, 1, 2, 3, 4, 5, 6, 7, 0xc8];
/// The most suspects that are tried. Each costs a decoding, and every key of a converted map can be one.
const SUSPECTS_MAX: usize = 64;

/// The first value of each suspect, by whether the encoding has such a field, its depth and its name.
type Suspects<'s> = BTreeMap<(bool, usize, &'s [u8]), &'s [u8]>;

/// Reads a value, and refuses it if `read` drops the value of a field. An unknown field may be zero, false,
/// `None` or empty, since its default cannot be known.
#[inline]
pub(crate) fn read_whole<T: Serialize>(
    sent: &[u8],
    read: impl Fn(&[u8]) -> Result<(T, Reading), FormatError>,
) -> Result<T, FormatError> {
    let (value, reading) = read(sent)?;
    if reading == Reading::Loose {
        check(sent, &encoded(&value), &|bytes| read(bytes).ok().map(|(other, _)| encoded(&other)))?;
    }
    Ok(value)
}

/// The bytes of a value. They are empty if it cannot be encoded, which makes all sent fields suspects.
fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    Format::Named.encode(value, &mut bytes).map(|()| bytes).unwrap_or_default()
}

/// Tries the suspects of a sent value. `kept` is the encoding of what was read, and `reread` gives that for
/// other bytes.
fn check(sent: &[u8], kept: &[u8], reread: &dyn Fn(&[u8]) -> Option<Vec<u8>>) -> Result<(), FormatError> {
    let mut suspects = Suspects::new();
    add_suspects(sent, kept, 0, &mut suspects);
    for ((.., name), value) in suspects {
        let start = value.as_ptr().addr() - sent.as_ptr().addr();
        let changed = [&sent[..start], &NONSENSE, &sent[start + value.len()..]].concat();
        if reread(&changed).is_some_and(|other| are_alike(&other, kept)) {
            let name = Format::Named.decode::<&str>(name).unwrap_or_default();
            return Err(FormatError::new(format_args!("this version does not know the field {name:?}")));
        }
    }
    Ok(())
}

/// The recursion is bounded, since the decoder has read `sent`.
fn add_suspects<'s>(sent: &'s [u8], kept: &[u8], depth: usize, suspects: &mut Suspects<'s>) {
    if sent == kept {
        return;
    }
    let mut others = elements(LIST, kept);
    for element in elements(LIST, sent) {
        add_suspects(element, others.next().unwrap_or_default(), depth + 1, suspects);
    }
    let others = BTreeMap::from_iter(pairs(kept));
    for (name, value) in pairs(sent) {
        let other = others.get(name).copied();
        let is_suspect = match (value, other) {
            (_, None) => !is_empty(value),
            ([MAP, ..], Some([MAP, ..])) => false, // their own fields tell
            (_, Some(other)) => value != other,
        };
        if is_suspect {
            suspects.entry((other.is_some(), depth, name)).or_insert(value);
            if suspects.len() > SUSPECTS_MAX {
                suspects.pop_last();
            }
        }
        add_suspects(value, other.unwrap_or_default(), depth + 1, suspects);
    }
}

/// The values within a value that begins with `tag`. Any other value has none.
fn elements(tag: u8, value: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut decoder = Decoder::of(value.strip_prefix(&[tag]).unwrap_or(&[END]));
    std::iter::from_fn(move || if decoder.takes(END) { None } else { decoder.skip() })
}

/// The keys of a map, each with its value.
fn pairs(value: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut all = elements(MAP, value);
    std::iter::from_fn(move || Some((all.next()?, all.next()?)))
}

/// Whether a value is zero, false, `None` or empty.
fn is_empty(value: &[u8]) -> bool {
    match value {
        [0 | FALSE | NONE | UNIT] | [TEXT | BYTES, 0] | [LIST | MAP, END] => true,
        [F32 | F64, number @ ..] => number.iter().all(|byte| *byte == 0),
        _ => false,
    }
}

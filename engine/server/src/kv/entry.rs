//! The saved form of keys and their values.

use std::num::NonZeroU64;

use redis::{Type, Value};
use smallvec::SmallVec;

use super::hash::Position;
use super::strays::GUARD_MARK;
use node::compat::RestoreError;

/// The types of the first release; [`Type`] has all. The numbers are saved; 2 and 3 mark the counts and the databases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Kind {
    /// A deleted key, which hides the key in older layers. Saved only in files that lie over other files.
    Tombstone = 0,
    /// A string.
    String = 1,
}

/// The value that is saved under a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// Its type.
    pub kind: Kind,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: Option<NonZeroU64>,
    /// The bytes of a string; an empty string is a value.
    pub value: Vec<u8>,
}

/// A key of the map, in most cases without an allocation.
pub(super) type MapKey = SmallVec<u8, 64>;

/// The bytes in front of a saved value: its type, flags and deadline.
pub(super) type Head = SmallVec<u8, 10>;

/// How many bytes the head of an entry takes.
pub(super) fn head_bytes(expires: Option<NonZeroU64>) -> usize {
    if expires.is_some() { 10 } else { 2 }
}

/// The map's key for a key at `position`.
pub(super) fn map_key(position: Position, key: &[u8]) -> MapKey {
    let (place, at) = position.to_saved_start();
    let len = at + key.len();
    let mut out = [0; 64];
    out[..place.len()].copy_from_slice(&place);
    if let Some(rest) = out.get_mut(at..len) {
        rest.copy_from_slice(key);
        return MapKey::inline_with_length(out, len);
    }
    let mut long = Vec::with_capacity(len);
    long.extend_from_slice(&place[..at]);
    long.extend_from_slice(key);
    MapKey::from_vec(long)
}

/// The head of an entry.
#[inline]
pub(super) fn head(kind: Type, expires: Option<NonZeroU64>) -> Head {
    let mut head = [kind as u8, u8::from(expires.is_some()), 0, 0, 0, 0, 0, 0, 0, 0];
    head[2..].copy_from_slice(&expires.map_or(0, NonZeroU64::get).to_le_bytes());
    Head::inline_with_length(head, head_bytes(expires))
}

/// Saved flag: eight bytes of expiry follow the flags.
const HAS_EXPIRY: u8 = 1;

impl Entry {
    /// A string without expiry.
    pub fn string(value: &[u8]) -> Self {
        Self { kind: Kind::String, expires_ms: None, value: value.to_vec() }
    }

    /// Whether a key with this entry exists.
    pub fn is_live(&self) -> bool {
        self.kind != Kind::Tombstone
    }

    /// Appends the saved form: the head, then the value.
    pub fn save(&self, out: &mut Vec<u8>) {
        save_head(self.kind, self.expires_ms, out);
        out.extend_from_slice(&self.value);
    }

    /// Decodes the saved form.
    ///
    /// # Errors
    /// The bytes are cut short, or have a type or flags that this version does not know.
    pub fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        let (kind, expires_ms, value) = parse(bytes)?;
        Ok(Self { kind, expires_ms, value: value.to_vec() })
    }
}

/// Appends the head of an entry's saved form: type, flags, expiry if flagged (8 bytes, little-endian).
pub(super) fn save_head(kind: Kind, expires_ms: Option<NonZeroU64>, out: &mut Vec<u8>) {
    out.push(kind as u8);
    match expires_ms {
        None => out.push(0),
        Some(at) => {
            out.push(HAS_EXPIRY);
            out.extend_from_slice(&at.get().to_le_bytes());
        }
    }
}

/// Takes a saved form apart, as [`Entry::restore`] does.
fn parse(bytes: &[u8]) -> Result<(Kind, Option<NonZeroU64>, &[u8]), RestoreError> {
    let (&[kind, flags], rest) =
        bytes.split_first_chunk().ok_or_else(|| RestoreError::new("entry without type and flags"))?;
    let kind = match kind {
        0 => Kind::Tombstone,
        1 => Kind::String,
        other => return Err(RestoreError::new(format!("entry of unknown type {other}"))),
    };
    let (expires_ms, value) = match flags {
        0 => (None, rest),
        HAS_EXPIRY => {
            let (at, value) =
                rest.split_first_chunk().ok_or_else(|| RestoreError::new("entry ends in its expiry"))?;
            let at = NonZeroU64::new(u64::from_le_bytes(*at));
            (Some(at.ok_or_else(|| RestoreError::new("entry with expiry 0"))?), value)
        }
        other => return Err(RestoreError::new(format!("entry with unknown flags {other:#04x}"))),
    };
    if kind == Kind::Tombstone && !value.is_empty() {
        return Err(RestoreError::new("deleted entry with a value"));
    }
    Ok((kind, expires_ms, value))
}

/// The value in a saved form, of any type; None for a deleted key.
#[inline]
pub(super) fn saved_value(bytes: &[u8]) -> Option<Value<'_>> {
    match bytes {
        [kind, 0, bytes @ ..] => Some(Value { kind: Type::of(*kind)?, bytes, expires: None }),
        [kind, HAS_EXPIRY, rest @ ..] => {
            let (at, bytes) = rest.split_first_chunk()?;
            Some(Value {
                kind: Type::of(*kind)?,
                bytes,
                expires: Some(NonZeroU64::new(u64::from_le_bytes(*at))?),
            })
        }
        _ => None,
    }
}

/// Like `saved_value`, with an error for a malformed saved form.
pub(super) fn checked_value(bytes: &[u8]) -> Result<Option<Value<'_>>, RestoreError> {
    saved_value(bytes).map_or_else(|| parse(bytes).map(|_| None), |value| Ok(Some(value)))
}

/// Appends a key's saved form, which sorts by its place and the key: six or eight bytes of position, then the key.
pub fn save_key(position: Position, key: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&position.to_saved());
    out.extend_from_slice(key);
}

/// Decodes a saved key. For a deadline, the result holds the position of the key that expires.
///
/// # Errors
/// The bytes are cut short, or their position is not that of the key.
pub fn restore_key(bytes: &[u8]) -> Result<(Position, &[u8]), RestoreError> {
    let (position, key) =
        Position::from_saved(bytes).ok_or_else(|| RestoreError::new("key without position"))?;
    let is_its_own = match position.space() {
        Some(space) => position == Position::of(key).within(space),
        None => {
            let of = Position::from_saved(key)
                .filter(|(of, rest)| of.space().is_some() && (rest.is_empty() || *rest == GUARD_MARK));
            of.is_some_and(|(of, _)| position == Position::deadline(position.deadline_ms(), of))
        }
    };
    if is_its_own {
        Ok((position, key))
    } else {
        Err(RestoreError::new("key stands at a position that is not its own"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn saved_entries_come_back(value: Vec<u8>, expires: u64) {
            let entry = Entry { expires_ms: NonZeroU64::new(expires), ..Entry::string(&value) };
            let mut bytes = Vec::new();
            entry.save(&mut bytes);
            prop_assert_eq!(Entry::restore(&bytes), Ok(entry));
        }

        #[test]
        fn any_bytes_restore_or_are_refused(bytes: Vec<u8>) {
            let _ = Entry::restore(&bytes);
            let _ = restore_key(&bytes);
        }

        #[test]
        fn saved_keys_come_back_and_wrong_positions_are_refused(key: Vec<u8>, at in 0_usize..6) {
            let mut bytes = Vec::new();
            save_key(Position::of(&key), &key, &mut bytes);
            prop_assert_eq!(restore_key(&bytes), Ok((Position::of(&key), key.as_slice())));
            bytes[at] ^= 1;
            prop_assert!(restore_key(&bytes).is_err());
        }
    }

    #[test]
    fn saved_form_is_pinned() {
        let mut bytes = Vec::new();
        Entry::string(b"bar").save(&mut bytes);
        assert_eq!(bytes, b"\x01\x00bar");
        bytes.clear();
        Entry { expires_ms: NonZeroU64::new(258), ..Entry::string(b"") }.save(&mut bytes);
        assert_eq!(bytes, b"\x01\x01\x02\x01\0\0\0\0\0\0");
        assert!(Entry::restore(b"\x02\x00bar").is_err());
        assert!(Entry::restore(b"\x01\x02bar").is_err());
        assert!(Entry::restore(b"\x01").is_err());
    }
}

//! The keys of the map's machine. Their first bytes are:
//!
//! | byte | rest of the key | value |
//! |---|---|---|
//! | `d` | a program's key | its value. From feature level 4 on, the store has its revision with it |
//! | `r` | a program's key that is undated or leased | its revision; with a lease also the lease and the key's number in that entry |
//! | `g` | a lease | its time in milliseconds. A timer with the lease's id as its name ends it |
//! | `k` | a lease, a revision, a number | the key that was put then. It counts only if the key's `r` and its revision agree |
//! | `a` | a lease of a growing map | empty: the lease has keys in other ranges |
//! | `e` | such a lease | empty: it has ended, and some range may still have its keys |
//! | `l`, `m`, `t` | | in a map from before level 4, the keys that the last entries have changed: see `changed.rs` |
//! | `w` | | the reservations of transactions: see `reservations.rs` |

use std::ops::Bound;

use machine::{KEY_BYTES_MAX, KeyRange, Prefix, Span};

use super::LOCKS;

pub(super) const DATA: u8 = b'd';
pub(super) const REVISION: u8 = b'r';
pub(super) const GRANTED: u8 = b'g';
pub(super) const LEASED: u8 = b'k';
pub(super) const ABROAD: u8 = b'a';
pub(super) const ENDED: u8 = b'e';
pub(super) const RESERVED: &[u8] = b"w";

/// The machine's key for a program's key.
pub(super) fn own(key: &[u8]) -> Vec<u8> {
    [&[DATA], key].concat()
}

pub(super) fn revision_key(key: &[u8]) -> Vec<u8> {
    [&[REVISION], key].concat()
}

/// The first key behind this one.
pub(super) fn behind(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// A range of programs' keys as a span. Bounds that are longer than any key are cut.
pub(super) fn span_of(range: &impl KeyRange) -> Span {
    let mut span = Span::of(range.ends());
    if let Bound::Unbounded | Bound::Included([]) = range.ends().0 {
        span.start.clear();
    }
    span.end.iter_mut().chain([&mut span.start]).for_each(|key| key.truncate(KEY_BYTES_MAX));
    span
}

/// The machine's keys with this first byte for a span of programs' keys.
pub(super) fn span_under(first: u8, Span { start, end }: &Span) -> Span {
    let under = |key: &[u8]| [&[first], key].concat();
    Span { start: under(start), end: Some(end.as_deref().map_or_else(|| vec![first + 1], under)) }
}

/// The parts of a span beside the keys of locks, which transactions neither see nor delete. None is empty.
pub(super) fn without_locks(span: &Span) -> Vec<Span> {
    span.without(&[(LOCKS, lock_keys().end.as_deref())])
}

pub(super) fn lock_keys() -> Span {
    span_of(&Prefix::new(LOCKS))
}

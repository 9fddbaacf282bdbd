//! The lists of the keys that the last entries have changed, for [`Watch::changes`](crate::map::Watch::changes). They have no
//! values, so they reach further back than the group's history where values are large.
//!
//! Only a map from before feature level 4 has them, until its program bounds the history. Any other answers from the history.

use std::collections::HashSet;

use machine::call::changes::{Past, Written};
use machine::{Dating, Key, NotYet, Span, Tx, View};
use serde_bytes::ByteBuf;

use super::{ANSWER_BYTES, Found};
use crate::map::command::Pair;
use crate::map::keys::own;

/// The lists begin so, before their [`Place`].
const CHANGED: u8 = b'l';
/// The large ranges that an entry has deleted stand behind this and its index.
const CLEARED: u8 = b'm';
/// The number of entries before the last change whose lists are kept.
const HISTORY: u64 = 65_536;
/// The number of entries between two removals of older lists.
const DROPPED_AT_ONCE: u64 = 1024;
/// Holds the first entry whose lists are kept.
const KEPT_FROM: &[u8] = b"t";
/// Keys of one list: the longest fit one value.
const LIST_KEYS: usize = 128;
/// The most changed keys that one answer to a watch looks at.
const LOOKED_AT_MAX: usize = 4096;

/// A change in the history: the index of its entry, and its number there.
pub(super) type Place = (u64, usize);

/// The key of the list that has a change.
fn list_at((index, number): Place) -> Vec<u8> {
    (CHANGED, index, (number / LIST_KEYS) as u64).to_key()
}

fn index_of(bytes: &[u8]) -> u64 {
    u64::from_key(bytes).unwrap_or(0)
}

pub(super) fn has_lists(dating: Dating) -> bool {
    dating.since > 0 && dating.history_bytes.is_none()
}

fn is_listed(tx: &Tx<'_>) -> bool {
    tx.growth.is_none() && tx.dated.as_ref().is_none_or(|dated| has_lists(dated.dating))
}

/// Drops all lists.
pub(super) fn forget(tx: &mut Tx<'_>) -> Result<(), NotYet> {
    if is_listed(tx) { tx.delete_range([CHANGED]..[CLEARED + 1]) } else { Ok(()) }
}

/// Lists the range with this number among those that an entry deletes.
pub(super) fn note_cleared(index: u64, number: u64, span: &Span, tx: &mut Tx<'_>) {
    if is_listed(tx) {
        tx.put((CLEARED, index, number).to_key(), postcard::to_vec(span).expect("two keys can be written"));
    }
}

/// The number of an entry's next change.
pub(super) fn count(index: u64, tx: &Tx<'_>) -> Result<usize, NotYet> {
    let last = tx.range_back(list_at((index, 0))..list_at((index + 1, 0))).next().transpose()?;
    Ok(last.map_or(0, |(key, _)| (usize::try_from(index_of(&key[9..])).unwrap_or(0) + 1) * LIST_KEYS))
}

/// Lists the keys of some changes of an entry, from the number `first` on.
pub(super) fn note(index: u64, first: usize, changes: &[Pair], tx: &mut Tx<'_>) -> Result<(), NotYet> {
    if !is_listed(tx) {
        return Ok(());
    }
    if index >= tx.get(KEPT_FROM)?.map_or(0, index_of) + HISTORY + DROPPED_AT_ONCE {
        tx.delete_range(list_at((0, 0))..list_at((index - HISTORY, 0)))?;
        if tx.dated.is_some() {
            tx.delete_range(vec![CLEARED]..(CLEARED, index - HISTORY).to_key())?;
        }
        tx.put(KEPT_FROM, (index - HISTORY).to_key());
    }
    for (number, some) in (first..).step_by(LIST_KEYS).zip(changes.chunks(LIST_KEYS)) {
        let keys: Vec<&ByteBuf> = some.iter().map(|(key, _)| key).collect();
        tx.put(list_at((index, number)), postcard::to_vec(&keys).expect("a list of keys can be written"));
    }
    Ok(())
}

/// The entry of the last change.
pub(super) fn last_entry(view: &View<'_>) -> Result<u64, NotYet> {
    let last = view.range_back([CHANGED]..[CHANGED + 1]).next().transpose()?;
    let dropped = view.get(KEPT_FROM)?.map_or(0, index_of);
    Ok(last.map_or(dropped, |(key, _)| index_of(&key[1..9])))
}

/// The keys under a prefix that have changed from a place on, with their present values.
pub(super) fn changes(prefix: &[u8], from: Place, view: &View<'_>) -> Result<Found, NotYet> {
    let kept_from = view.get(KEPT_FROM)?.map_or(0, index_of);
    if from.0 < kept_from {
        return Ok(Found::TooOld(kept_from - 1));
    }
    for cleared in view.range((CLEARED, from.0).to_key()..vec![CLEARED + 1]) {
        let (key, span) = cleared?;
        let Span { start, end } = postcard::from_bytes(span).expect("spans are written by `apply`");
        if Written::Cleared(&start, end.as_deref()).concerns(prefix) {
            return Ok(Found::TooOld(index_of(&key[1..9])));
        }
    }
    let (mut found, mut looked_at, mut next) = (Vec::new(), 0, from);
    for list in view.range(list_at(from)..vec![CHANGED + 1]) {
        let (key, keys) = list?;
        let (index, first) =
            (index_of(&key[1..9]), usize::try_from(index_of(&key[9..])).unwrap_or(0) * LIST_KEYS);
        // An answer that begins within a batch ends with it.
        if looked_at >= LOOKED_AT_MAX || from.1 > 0 && index > from.0 {
            next = (index, first);
            break;
        }
        let keys: Vec<&[u8]> = postcard::from_bytes(keys).expect("lists are written by `apply`");
        looked_at += keys.len();
        let wanted = (first..)
            .map(|number| (index, number))
            .zip(keys)
            .filter(|(place, key)| *place >= from && key.starts_with(prefix));
        found.extend(wanted);
        next = (index + 1, 0);
    }
    with_values(found, next, view)
}

/// The same from the history. That does not name the keys of a large deleted range, so a watch ends there.
pub(super) fn from_history(
    prefix: &[u8],
    from: Place,
    view: &View<'_>,
    past: &Past<'_>,
) -> Result<Found, NotYet> {
    let after = from.0.saturating_sub(1);
    let page = (past.page)(&own(prefix), after)?;
    if after < page.forgotten {
        return Ok(Found::TooOld(page.forgotten));
    }
    let (mut found, mut next) = (Vec::new(), from.max((page.reaches + 1, 0)));
    for (index, changes) in &page.entries {
        let key_of = |change| if let Written::Key([_, key @ ..], _) = change { Some(key) } else { None };
        match Option::<Vec<_>>::from_iter(Written::decode_all(changes).map(key_of)) {
            Some(keys) if found.len() < LOOKED_AT_MAX && (from.1 == 0 || *index == from.0) => {
                found.extend((0..).map(|number| (*index, number)).zip(keys).skip(from.1))
            }
            None if found.is_empty() => return Ok(Found::TooOld(*index)),
            _ => {
                next = (*index, 0);
                break;
            }
        }
    }
    with_values(found, next, view)
}

/// The first of these keys with their present values, each once. `next` is the place behind all.
fn with_values(keys: Vec<(Place, &[u8])>, next: Place, view: &View<'_>) -> Result<Found, NotYet> {
    let found = Vec::from_iter(keys.into_iter().map(|(place, key)| (place, key, view.get(own(key)))));
    let (mut changed, mut known, mut bytes) = (Vec::new(), HashSet::new(), 0);
    for (place, key, value) in found.into_iter().filter(|(_, key, _)| known.insert(*key)) {
        if bytes >= ANSWER_BYTES {
            return Ok(Found::Changes(changed, place));
        }
        bytes += key.len() + value?.map_or(0, <[u8]>::len);
        changed.push((ByteBuf::from(key), value?.map(ByteBuf::from)));
    }
    Ok(Found::Changes(changed, next))
}

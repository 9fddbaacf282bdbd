//! The lists of the keys that the last entries have changed, for [`Watch::changes`](super::Watch::changes). They have no
//! values, so they reach further back than the group's history where values are large.

use std::collections::HashSet;

use machine::{Key, NotYet, Tx, View};
use serde_bytes::ByteBuf;

use super::command::Pair;
use super::machine::{ANSWER_BYTES, Found};
use super::writing::own;

/// The lists begin so, before their [`Place`].
const CHANGED: u8 = b'l';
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

/// The number of an entry's next change.
pub(super) fn count(index: u64, tx: &Tx<'_>) -> Result<usize, NotYet> {
    let last = tx.range_back(list_at((index, 0))..list_at((index + 1, 0))).next().transpose()?;
    Ok(last.map_or(0, |(key, _)| (usize::try_from(index_of(&key[9..])).unwrap_or(0) + 1) * LIST_KEYS))
}

/// Lists the keys of some changes of an entry, from the number `first` on.
pub(super) fn note(index: u64, first: usize, changes: &[Pair], tx: &mut Tx<'_>) -> Result<(), NotYet> {
    if index >= tx.get(KEPT_FROM)?.map_or(0, index_of) + HISTORY + DROPPED_AT_ONCE {
        tx.delete_range(list_at((0, 0))..list_at((index - HISTORY, 0)))?;
        tx.put(KEPT_FROM, (index - HISTORY).to_key());
    }
    for (number, some) in (first..).step_by(LIST_KEYS).zip(changes.chunks(LIST_KEYS)) {
        let keys: Vec<&ByteBuf> = some.iter().map(|(key, _)| key).collect();
        tx.put(list_at((index, number)), postcard::to_stdvec(&keys).expect("a list of keys can be written"));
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
        found.extend(wanted.map(|(place, key)| (place, key, view.get(own(key)))));
        next = (index + 1, 0);
    }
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

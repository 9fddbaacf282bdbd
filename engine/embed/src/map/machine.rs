//! The map's own machine: keys with their values, and which keys the last entries changed.

use std::collections::HashSet;
use std::ops::Bound;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use node::ordered::{Entry, KEY_BYTES_MAX, Machine, Tx, View};
use snapshot::NotYet;

/// Programs' keys begin so in the ordered map.
const DATA: u8 = b'd';
/// So do the lists of keys that entries changed, before their [`Place`].
const CHANGED: u8 = b'l';

/// The number of entries before the last change whose lists are kept.
pub(super) const HISTORY: u64 = 65_536;
/// The number of entries between two removals of older lists.
const DROPPED_AT_ONCE: u64 = 1024;
/// Holds the first entry whose lists are kept.
const KEPT_FROM: &[u8] = b"t";
/// Keys of one list: the longest fit one value.
const LIST_KEYS: usize = 128;
/// The most changed keys that one answer to a watch looks at.
const LOOKED_AT_MAX: usize = 4096;
/// An answer ends with the key that brings it to this size. The handle asks for the rest.
const ANSWER_BYTES: usize = 8 << 20;

/// The room that a page reserves for each key. Growing it step by step is a large part of its time.
const USUAL_ITEM_BYTES: usize = 192;

/// A change in the history: the index of its entry, and its number there.
pub(super) type Place = (u64, usize);

/// The longest key of a program.
pub(super) const OWN_KEY_BYTES_MAX: usize = KEY_BYTES_MAX - 1;

pub(super) type Key = ByteBuf;
pub(super) type Value = ByteBuf;

/// A key with its value; `None`: there is no such key.
pub(super) type Pair = (Key, Option<Value>);

/// Replicates a map.
pub struct MapMachine;

/// All changes, if all that is required holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    pub(super) required: Vec<Pair>,
    pub(super) changes: Vec<Pair>,
}

/// What is asked.
#[derive(Debug, Serialize, Deserialize)]
pub enum Question {
    /// The value of a key.
    Get(Key),
    /// A page of a range, ascending or descending.
    Page(Bound<Key>, Bound<Key>, bool, usize),
    /// What has changed under a prefix from a place on.
    Changes(Key, Place),
    /// The entry of the last change.
    LastEntry,
}

/// What is answered.
#[derive(Debug, Serialize, Deserialize)]
pub enum Found {
    /// To [`Question::Get`].
    Value(Option<Value>),
    /// To [`Question::Page`].
    Page(Page),
    /// The keys that have changed with their values as they are now, and the place to go on from.
    Changes(Vec<Pair>, Place),
    /// To [`Question::LastEntry`].
    LastEntry(u64),
    /// The changes up to this entry are forgotten. Later ones are known.
    TooOld(u64),
}

/// Keys with their values, one behind the other in one piece of memory: the lengths of both, 4 bytes each, then both.
#[derive(Debug, Serialize, Deserialize)]
pub struct Page(ByteBuf);

impl Page {
    fn push(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            let length = u32::try_from(part.len()).expect("an entry of the log holds it");
            self.0.extend_from_slice(&length.to_le_bytes());
        }
        self.0.extend_from_slice(key);
        self.0.extend_from_slice(value);
    }

    /// Whether it may have ended for its bytes.
    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= ANSWER_BYTES
    }

    /// Each with memory of its own.
    pub(super) fn items(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        let mut rest = self.0.as_slice();
        std::iter::from_fn(move || {
            let (lengths, parts) = rest.split_first_chunk::<8>()?;
            let length = |at: usize| {
                u32::from_le_bytes([lengths[at], lengths[at + 1], lengths[at + 2], lengths[at + 3]]) as usize
            };
            let (key, parts) = parts.split_at_checked(length(0))?;
            let (value, behind) = parts.split_at_checked(length(4))?;
            rest = behind;
            Some((key.to_vec(), value.to_vec()))
        })
    }
}

fn own(key: &[u8]) -> Vec<u8> {
    [&[DATA], key].concat()
}

/// A number as a part of a key.
#[expect(clippy::big_endian_bytes, reason = "keys sort as the numbers do")]
fn sorted(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// The key of the list that has a change.
fn list_at((index, number): Place) -> Vec<u8> {
    [&[CHANGED][..], &sorted(index), &sorted((number / LIST_KEYS) as u64)].concat()
}

fn index_of(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_be_bytes)
}

/// A range of programs' keys among all.
fn own_range(from: Bound<Key>, to: Bound<Key>) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
    let from = match from {
        Bound::Unbounded => Bound::Included(vec![DATA]),
        from => from.map(|key| own(&key)),
    };
    let to = match to {
        Bound::Unbounded => Bound::Excluded(vec![DATA + 1]),
        to => to.map(|key| own(&key)),
    };
    (from, to)
}

impl Machine for MapMachine {
    const NAME: &'static str = "map";
    type Command = Commit;
    type Reply = bool;
    type Query = Question;
    type Answer = Found;

    fn only_removes(commit: &Commit) -> bool {
        commit.changes.iter().all(|(_, value)| value.is_none())
    }

    /// False: something required does not hold, and nothing has changed.
    fn apply(&self, entry: &Entry, commit: Commit, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
        // All are asked for before the first `?`, so that one round loads them.
        let found: Vec<_> = commit.required.iter().map(|(key, _)| tx.get(own(key))).collect();
        for (found, (_, value)) in found.into_iter().zip(&commit.required) {
            if found? != value.as_ref().map(|value| value.as_slice()) {
                return Ok(false);
            }
        }
        let (index, kept_from) = (entry.id.index.0, tx.get(KEPT_FROM)?.map_or(0, index_of));
        if index >= kept_from + HISTORY + DROPPED_AT_ONCE {
            tx.delete_range(list_at((0, 0))..list_at((index - HISTORY, 0)))?;
            tx.put(KEPT_FROM, sorted(index - HISTORY));
        }
        for (number, some) in (0..).step_by(LIST_KEYS).zip(commit.changes.chunks(LIST_KEYS)) {
            let keys: Vec<&Key> = some.iter().map(|(key, _)| key).collect();
            tx.put(
                list_at((index, number)),
                postcard::to_stdvec(&keys).expect("a list of keys can be written"),
            );
        }
        for (key, value) in commit.changes {
            match value {
                Some(value) => tx.put(own(&key), value),
                None => tx.delete(own(&key)),
            }
        }
        Ok(true)
    }

    fn query(&self, question: Question, view: &View<'_>) -> Result<Found, NotYet> {
        match question {
            Question::Get(key) => Ok(Found::Value(view.get(own(&key))?.map(ByteBuf::from))),
            Question::Page(from, to, descending, limit) => {
                let range = own_range(from, to);
                let items = if descending { view.range_back(range) } else { view.range(range) };
                let mut page = Page(ByteBuf::with_capacity(limit.min(256) * USUAL_ITEM_BYTES));
                for item in items.take(limit) {
                    let (key, value) = item?;
                    page.push(&key[1..], value);
                    if page.is_full() {
                        break;
                    }
                }
                Ok(Found::Page(page))
            }
            Question::Changes(prefix, from) => changes(&prefix, from, view),
            Question::LastEntry => {
                let last = view.range_back([CHANGED]..[CHANGED + 1]).next().transpose()?;
                let dropped = view.get(KEPT_FROM)?.map_or(0, index_of);
                Ok(Found::LastEntry(last.map_or(dropped, |(key, _)| index_of(&key[1..9]))))
            }
        }
    }
}

fn changes(prefix: &[u8], from: Place, view: &View<'_>) -> Result<Found, NotYet> {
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
        changed.push((Key::from(key), value?.map(Value::from)));
    }
    Ok(Found::Changes(changed, next))
}

//! The map's machine, and its queries.

mod changed;
mod footprints;
mod reservations;
mod transactions;
mod writing;

use std::ops::Bound;

use machine::call::changes::Past;
use machine::call::token_floor;
use machine::{Entry, Footprint, Key as _, Machine, NotYet, Span, Tx, View};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use self::changed::Place;
pub(super) use self::reservations::{RESERVATIONS_MAX, RESERVED_MAX, Reservations, spans_of};
use super::keys::{DATA, ENDED, own};
use crate::map::command::{Checked, Commit, Pair};

/// An answer ends with the key that brings it to this size. The handle asks for the rest.
pub(super) const ANSWER_BYTES: usize = 8 << 20;

/// The room that a page reserves for each key. Growing it step by step is a large part of its time.
const USUAL_ITEM_BYTES: usize = 192;

type Key = ByteBuf;
type Value = ByteBuf;

/// Replicates a map.
#[derive(Clone, Copy, Debug, Default)]
pub struct MapMachine;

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
    /// The value of a key with its revision.
    Dated(#[serde(serialize_with = "only_named")] Key),
    /// The reservations of transactions.
    Reservations(#[serde(serialize_with = "only_named")] ()),
    /// What would become of a range's part of a command, at this time in milliseconds since 1970.
    Check(Box<Commit>, u64),
    /// The first leases from this one on that have ended, and may still have keys in some range.
    Ended(u64),
    /// What keeps a group of a spread map from becoming the range with these keys.
    Misfit(Span),
}

/// Refuses postcard, which is for clusters whose leaders may be of release 0.2.0.
fn only_named<S: serde::Serializer>(value: &impl Serialize, format: S) -> Result<S::Ok, S::Error> {
    if format.is_human_readable() {
        value.serialize(format)
    } else {
        Err(serde::ser::Error::custom("revisions need feature level 3"))
    }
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
    /// To [`Question::Dated`].
    Dated(Option<Value>, u64),
    /// To [`Question::Reservations`].
    Reservations(Reservations),
    /// To [`Question::Check`].
    Checked(Checked),
    /// To [`Question::Ended`].
    Ended(Vec<u64>),
    /// To [`Question::Misfit`].
    Misfit(Option<Misfit>),
}

/// What a range of a growing map cannot have.
#[derive(Debug, Serialize, Deserialize)]
pub enum Misfit {
    /// A key of another range.
    Key(Key),
    /// A lease, unless it is the home.
    Lease,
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
    const NAME: &'static str = token_floor::MACHINE;
    const WATCHED: Option<&'static [u8]> = Some(&[DATA]);
    const IS_DATED: bool = true;
    const CHORES: Option<&'static [u8]> = Some(&[ENDED]);
    type Command = Commit;
    type Reply = bool;
    type Query = Question;
    type Answer = Found;

    fn only_removes(commit: &Commit) -> bool {
        !commit.grants()
            && commit.adds().next().is_none()
            && commit.changes.iter().all(|(_, value)| value.is_none())
    }

    fn needs_dating(commit: &Commit) -> bool {
        commit.needs_dating()
    }

    fn footprint(commit: &Commit) -> Footprint {
        footprints::of_command(commit)
    }

    fn footprint_of_query(question: &Question) -> Footprint {
        footprints::of_query(question)
    }

    fn stored_spans(keys: &Span) -> Vec<Span> {
        footprints::stored_spans(keys)
    }

    const COMPANIONS: Option<u8> = Some(super::keys::LEASED);

    fn companion(key: &[u8], value: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        footprints::tie_beside(key, value)
    }

    /// False: something required does not hold, and nothing has changed.
    fn apply(&self, entry: &Entry, commit: Commit, tx: &mut Tx<'_>) -> Result<bool, NotYet> {
        writing::commit(entry, commit, tx)
    }

    fn on_timer(&self, entry: &Entry, lease: &[u8], tx: &mut Tx<'_>) -> Result<(), NotYet> {
        writing::expire(entry, u64::from_key(lease).expect("only leases have timers"), tx)
    }

    fn query(&self, question: Question, view: &View<'_>) -> Result<Found, NotYet> {
        match question {
            Question::Get(key) => Ok(Found::Value(view.get(own(&key))?.map(ByteBuf::from))),
            Question::Page(from, to, descending, limit) => {
                let range = own_range(from, to);
                let items = if descending { view.range_back(range) } else { view.range(range) };
                let mut page = Page(ByteBuf::with_capacity(limit.min(256) * USUAL_ITEM_BYTES));
                for item in items
                    .filter(|item| !matches!(item, Ok((key, _)) if key[1..] == *token_floor::KEY))
                    .take(limit)
                {
                    let (key, value) = item?;
                    page.push(&key[1..], value);
                    if page.is_full() {
                        break;
                    }
                }
                Ok(Found::Page(page))
            }
            Question::Changes(prefix, from) => changed::changes(&prefix, from, view),
            Question::LastEntry => changed::last_entry(view).map(Found::LastEntry),
            Question::Reservations(()) => reservations::stored(view).map(Found::Reservations),
            Question::Check(..) => Ok(Found::Checked(Checked::Fails)),
            Question::Ended(first) => writing::ended_leases(first, view).map(Found::Ended),
            Question::Misfit(keys) => footprints::misfit(&keys, view).map(Found::Misfit),
            Question::Dated(key) => {
                let (value, revision) = (view.get(own(&key)), writing::revision_of(view, &key));
                Ok(Found::Dated(value?.map(ByteBuf::from), revision?))
            }
        }
    }

    fn query_dated(&self, question: Question, view: &View<'_>, past: &Past<'_>) -> Result<Found, NotYet> {
        match question {
            Question::Changes(prefix, from) if past.is_range || !changed::has_lists(past.dating) => {
                changed::from_history(&prefix, from, view, past)
            }
            Question::LastEntry => Ok(Found::LastEntry(past.dating.last_change)),
            Question::Check(commit, unix_ms) => {
                transactions::check(&commit, (past.dating, unix_ms), view).map(Found::Checked)
            }
            other => self.query(other, view),
        }
    }
}

//! What a runner does for a [range](Growth) of a growing map: its cutovers, and a history that follows its keys.

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use super::history::History;
use super::stored_history::{self, Entries, Item};
use super::{Head, Runner, SavedRunner, Versions};
use crate::call::changes::{RangePage, within};
use crate::call::request::Logged;
use crate::definition::Machine;
use crate::format::{Format, FormatError};
use crate::state::reserved::Reserved;
use crate::state::{Arrival, Cutover, Growth, Inflow, Key, Keys, Marks, NotYet, Span, Standing, Writes};

/// A group keeps the histories of at most this many arrivals.
const ARRIVALS_MAX: usize = 64;

/// Stands in the key of an arrival's tail where a piece has its number.
pub(super) const ARRIVED_TAIL: u64 = u64::MAX;

/// The key of an item of the history that has come with a move.
pub(super) fn arrived_key(number: u64, revision: u64, piece: u64) -> Vec<u8> {
    Reserved::Arrived.key(number, &(revision, piece).to_key())
}

/// The keys of the replies to commands with ids.
pub fn reply_keys() -> Span {
    Span { start: Reserved::Reply.key(0, b""), end: Some(Reserved::Reply.end()) }
}

/// The key of a part of a value that a transaction sends ahead.
pub fn piece_key(id: u64, number: u64) -> Vec<u8> {
    Reserved::Piece.key(id, &number.to_key())
}

/// The version of the range in what [`Runner::save`] has written.
///
/// # Errors
/// The bytes are something else.
pub fn saved_version(saved: &[u8]) -> Result<u16, FormatError> {
    let SavedRunner(head, ..) = Format::Named.decode(saved)?;
    Ok(head.growth.map_or(0, |growth| growth.version))
}

fn clear_arrived(number: u64, writes: &mut Writes) {
    writes.clear(arrived_key(number, 0, 0), Some(arrived_key(number, u64::MAX, 0)));
}

impl Growth {
    /// Drops the arrivals that `is_over` chooses, with the changes that no other one has.
    fn drop_arrivals(&mut self, writes: &mut Writes, is_over: impl FnMut(&mut Arrival) -> bool) {
        for Arrival { number, .. } in Vec::from_iter(self.arrivals.extract_if(.., is_over)) {
            if self.arrivals.iter().all(|other| other.number != number) {
                clear_arrived(number, writes);
            }
        }
    }
}

impl Head {
    /// That of a group which becomes a range with these keys at an entry.
    fn grown(&self, keys: Span, inflow: Option<Inflow>, index: u64, version: u32) -> Head {
        let dating = Logged { is_dated: true, ..Logged::empty(version) };
        let growth = Growth { keys, version: 0, changed_at: 0, inflow, arrivals: vec![], drawn: 0 };
        Head { growth: Some(Arc::new(growth)), ..self.after(index, &dating) }
    }

    /// Drops the arrivals that are older than all of the group's own history.
    pub(super) fn forget_arrivals(&mut self, writes: &mut Writes) {
        let (forgotten, Some(growth)) = (self.history.forgotten(), &mut self.growth) else { return };
        if growth.arrivals.first().is_some_and(|oldest| oldest.at < forgotten) {
            Arc::make_mut(growth).drop_arrivals(writes, |arrival| arrival.at < forgotten);
        }
    }
}

#[doc(hidden)]
impl<M: Machine> Runner<M> {
    /// Its state as a range, from its first move on.
    pub fn growth(&self) -> Option<&Growth> {
        self.head.growth.as_deref()
    }

    /// The same, to be changed.
    pub fn growth_mut(&mut self) -> Option<&mut Growth> {
        self.head.growth.as_mut().map(Arc::make_mut)
    }

    /// Makes the group a range with these keys, unless it is one. `index` is that of the entry.
    pub fn begin_growth(&mut self, keys: Span, index: u64, versions: Versions) {
        if self.head.growth.is_none() {
            self.head = self.head.grown(keys, None, index, self.version(versions));
        }
    }

    /// What an empty runner would [save](Runner::save) if the keys of a move had come with its first entry.
    pub fn saved_with(&self, inflow: Inflow, versions: Versions) -> Vec<u8> {
        self.save_as(&self.head.grown(Span::NONE, Some(inflow), 1, self.version(versions)))
    }

    /// How it stands. `forgotten` is that of its export.
    pub fn standing(&self, forgotten: u64) -> Standing {
        Standing {
            keys: self.growth().map_or(Span::ALL, |growth| growth.keys.clone()),
            revision: self.head.revision,
            unix_ms: self.head.unix_ms,
            forgotten,
            dated_since: self.head.dating.map_or(0, |dating| dating.since),
            history_bytes: self.head.dating.and_then(|dating| dating.history_bytes),
        }
    }

    /// Awaits other keys, and returns the writes that drop those which have come so far.
    pub fn replace_inflow(&mut self, inflow: Option<Inflow>) -> Writes {
        let mut writes = Writes::default();
        if let Some(old) = self.growth_mut().and_then(|growth| std::mem::replace(&mut growth.inflow, inflow))
        {
            M::stored_spans(&old.keys).into_iter().for_each(|span| writes.clear(span.start, span.end));
            clear_arrived(old.attempt.1, &mut writes);
        }
        writes
    }

    /// Gives or takes the keys of a move, and returns the writes of that. `version` is the range's next one.
    pub fn cut_over(&mut self, cutover: &Cutover, version: u16) -> Writes {
        let Cutover { inflow: Inflow { attempt, keys, .. }, source, .. } = cutover;
        let is_source = self.growth().is_some_and(|growth| growth.keys.contains(&keys.start));
        let mut writes =
            if keys.is_empty() || is_source { self.replace_inflow(None) } else { Writes::default() };
        let (Some(growth), Some(dating)) = (&mut self.head.growth, &mut self.head.dating) else {
            return writes;
        };
        let (growth, revision) = (Arc::make_mut(growth), cutover.revision.max(self.head.revision + 1));
        if is_source && !keys.is_empty() {
            growth.keys.end = Some(keys.start.clone());
            M::stored_spans(keys).into_iter().for_each(|span| writes.clear(span.start, span.end));
            let left = Self::watched_spans(keys);
            growth.drop_arrivals(&mut writes, |arrival| {
                if let Some(gone) = left.iter().find(|gone| !gone.and(&arrival.keys).is_empty()) {
                    arrival.keys.end = Some(gone.start.clone());
                }
                arrival.keys.is_empty()
            });
        } else if !keys.is_empty() {
            let start = if growth.keys.is_empty() { &keys.start } else { &growth.keys.start };
            (growth.keys, growth.inflow) = (Span { start: start.clone(), end: keys.end.clone() }, None);
            let arrival =
                |keys| Arrival { keys, number: attempt.1, forgotten: source.forgotten, at: revision };
            growth.arrivals.extend(Self::watched_spans(keys).into_iter().map(arrival));
            (dating.since, dating.history_bytes) =
                (dating.since.max(source.dated_since), source.history_bytes);
            // The ids that have come are filed by the source's days.
            self.head.unix_ms = self.head.unix_ms.max(source.unix_ms);
        }
        cutover.adopted.iter().for_each(|keys| growth.keys = keys.clone());
        if let Some(surplus) = growth.arrivals.iter().rev().nth(ARRIVALS_MAX) {
            let at = surplus.at;
            growth.drop_arrivals(&mut writes, |arrival| arrival.at <= at);
            self.head.history.forget_up_to(at);
        }
        (growth.version, growth.changed_at) = (version, revision);
        (self.head.revision, dating.last_change) = (revision, revision);
        writes
    }

    /// The machine's keys that watches see, for some keys of the program.
    pub fn watched_spans(keys: &Span) -> Vec<Span> {
        let mut spans = M::stored_spans(keys);
        spans.retain(|span| M::WATCHED.is_some_and(|prefix| span.start.starts_with(prefix)));
        spans
    }

    /// The next changes to the machine's keys in a span, after the revisions that a reader has `seen`. They may be of a part of the span.
    ///
    /// # Errors
    /// [`NotYet`].
    pub fn history_of(&self, keys: &dyn Keys, span: &Span, seen: &Marks) -> Result<RangePage, NotYet> {
        let mut arrivals = self.growth().into_iter().flat_map(|growth| &growth.arrivals);
        let unseen = arrivals.find(|arrival| seen.lowest_in(&arrival.keys.and(span)) < arrival.at);
        let span = unseen.map_or_else(|| span.clone(), |arrival| arrival.keys.and(span));
        let after = seen.lowest_in(&span);
        let (entries, bounds) = match unseen {
            Some(arrival) => (arrived_entries(keys, arrival, after), (arrival.forgotten, arrival.at)),
            None => (
                History::entries(keys, &self.tail, after),
                (self.head.history.forgotten(), self.head.revision),
            ),
        };
        let entries = if after < bounds.0 { Box::new(std::iter::empty()) } else { entries };
        let page = stored_history::page(keys, entries, bounds, |changes| within(changes, &span))?;
        Ok(RangePage { keys: span, page })
    }
}

/// The entries that have come with an arrival, after a revision.
pub(super) fn arrived_entries<'k>(keys: &'k dyn Keys, arrival: &Arrival, after: u64) -> Entries<'k> {
    let ends = [after + 1, u64::MAX].map(|revision| arrived_key(arrival.number, revision, 0));
    let items = keys.walk((Included(&ends[0]), Excluded(&ends[1])), false).map(|item| {
        item.map(|(key, value)| match <(u64, u64)>::decode(&mut Reserved::parts(key).1) {
            Some((revision, piece)) if piece != ARRIVED_TAIL => Item::Piece(revision, value),
            _ => Item::Tail(value),
        })
    });
    stored_history::entries(items, after)
}
